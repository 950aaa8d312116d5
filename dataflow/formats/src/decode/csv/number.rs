//! Converts numbers in spreadsheet and locale formats to JSON numbers.
//!
//! Invariant: no digit is lost. An ambiguous number stays a string, unless the column is declared numeric.

use super::DecimalMark;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::borrow::Cow;

/// Returns the field as a JSON number if it is unambiguously one. `007`, `+49 30 1234` and integers of more than 64
/// bits are strings.
pub(super) fn inferred(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    if !cell.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
        return None;
    }
    let has_comma = cell.contains(',');
    if is_code(cell) {
        return None;
    }
    if is_json_number(cell) {
        let is_ambiguous = mark == DecimalMark::Comma && is_grouped(cell, '.');
        return (!is_ambiguous && (has_fraction(cell) || cell.parse::<i64>().is_ok())).then_some(Cow::Borrowed(cell));
    }
    let is_ambiguous = mark == DecimalMark::Unknown && is_grouped(cell, ',');
    if has_comma && mark != DecimalMark::Point && !is_ambiguous {
        let number = cell.replacen(',', ".", 1);
        if is_json_number(&number) {
            return Some(Cow::Owned(number));
        }
    }
    // With both separators the number is unambiguous.
    if has_comma && cell.contains('.') { ungrouped(cell, mark).map(Cow::Owned) } else { None }
}

/// Returns whether the text is digits around one E, such as `12E4`, which is more likely an identifier than a number.
pub(in crate::decode) fn is_code(text: &str) -> bool {
    let (digits, others) = text.split_once(['e', 'E']).unwrap_or_default();
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_digits(digits) && is_digits(others)
}

/// Converts a spreadsheet serial date (days since the end of 1899) to a local time.
pub(super) fn serial_date(number: &str) -> String {
    /// The Unix epoch as a serial date.
    const EPOCH_DAY: i64 = 25_569;
    const DAY_SECONDS: f64 = 86_400.0;
    let (day, part) = number.split_once('.').unwrap_or((number, "0"));
    let days = day.parse::<i64>().unwrap_or(EPOCH_DAY) - EPOCH_DAY;
    // Spreadsheets write enough digits for seconds.
    let seconds = (format!("0.{part}").parse::<f64>().unwrap_or(0.0) * DAY_SECONDS).round() as i64;
    let time = to_text(&Value::Time((days * 86_400 + seconds) * 1_000_000_000));
    time.trim_end_matches('Z').to_owned()
}

/// Parses a field of an integer column, where a mark before three digits is a thousands separator.
pub(super) fn integer(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    let group = ['.', ','].into_iter().find(|group| is_grouped(cell, *group));
    group.map(|group| Cow::Owned(cell.replace(group, ""))).or_else(|| declared(cell, mark))
}

/// Like [`integer`], but `mark` separates decimals.
pub(super) fn integer_with_mark(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    let decimal = if mark == DecimalMark::Comma { ',' } else { '.' };
    if cell.matches(decimal).count() == 1 { declared(cell, mark) } else { integer(cell, mark) }
}

/// Parses a field of a numeric column. With a decimal comma, `1.234` is 1234.
pub(super) fn declared(cell: &str, mark: DecimalMark) -> Option<Cow<'_, str>> {
    inferred(cell, mark).or_else(|| {
        let cell = cell.replace('\u{2212}', "-");
        ungrouped(cell.strip_prefix('+').unwrap_or(&cell), mark).map(Cow::Owned)
    })
}

/// Removes the thousands separators from a number.
fn ungrouped(cell: &str, mark: DecimalMark) -> Option<String> {
    let by_comma = match mark {
        DecimalMark::Comma => true,
        DecimalMark::Point => false,
        DecimalMark::Unknown => cell.rfind(',') > cell.rfind('.'),
    };
    let (decimal, group) = if by_comma { (',', '.') } else { ('.', ',') };
    let (whole, fraction) = cell.split_once(decimal).unwrap_or((cell, ""));
    // Includes two non-breaking spaces, and the apostrophes that Swiss spreadsheets use.
    let group = [group, ' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}'].into_iter().find(|group| whole.contains(*group));
    let whole = match group {
        Some(group) if is_grouped(whole, group) => whole.replace(group, ""),
        Some(_) => return None,
        None => whole.to_string(),
    };
    let number = match (whole.as_str(), fraction) {
        (_, "") => whole,
        // Databases leave out the zero of `.5`.
        ("" | "-", _) => format!("{whole}0.{fraction}"),
        _ => format!("{whole}.{fraction}"),
    };
    is_json_number(&number).then_some(number)
}

/// `-?(0|[1-9]\d*)(.\d+)?([eE][+-]?\d+)?`
pub(super) fn is_json_number(text: &str) -> bool {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    let whole = whole.strip_prefix('-').unwrap_or(whole);
    let is_whole = digits(whole) && (whole.len() == 1 || !whole.starts_with('0'));
    is_whole && digits(fraction) && digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent))
}

fn has_fraction(number: &str) -> bool {
    number.contains(['.', 'e', 'E'])
}

/// Returns whether the text has `group` as a thousands separator, like `1.234` or `12.345.678`.
pub(super) fn is_grouped(text: &str, group: char) -> bool {
    let mut groups = text.strip_prefix('-').unwrap_or(text).split(group);
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let first = groups.next().unwrap_or_default();
    let mut rest = groups.peekable();
    let is_first = (1..=3).contains(&first.len()) && is_digits(first) && !first.starts_with('0');
    is_first && rest.peek().is_some() && rest.all(|group| group.len() == 3 && is_digits(group))
}
