//! Converts lines of the hand-written `.evt` format (docs/connectors/formats.md) to JSON.
//!
//! ```text
//! # comment
//! BATCH 1500
//! @100ms SensorReading { sensor: "a", t: 21.5, note: dry and warm }
//! Login("u1", true)
//! {"event_type":"A","data":{"i":1}}
//! ```
//! Lines are converted one at a time; the caller tracks time offsets across lines. Invariant: the output is valid JSON,
//! unless the line was already JSON, which is copied unchanged.

use crate::value::text::write_json_string;
use std::collections::HashSet;

const NS_PER_MS: i64 = 1_000_000;

/// The classification of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineContent<'t> {
    /// Empty, or a comment.
    Nothing,
    /// `BATCH n`: the offset of the events below, ns.
    Batch(i64),
    /// An event: its `@offset` in ns, if any, and the rest of the line.
    Event(Option<i64>, &'t str),
}

/// Classifies a line, ignoring surrounding whitespace. Returns `None` if it is invalid.
pub fn content(line: &str) -> Option<LineContent<'_>> {
    if line.is_empty() || line.starts_with('#') || line.starts_with("//") {
        return Some(LineContent::Nothing);
    }
    if let Some(offset) = line.strip_prefix("BATCH").and_then(batch) {
        return Some(LineContent::Batch(offset));
    }
    let Some(rest) = line.strip_prefix('@') else { return Some(LineContent::Event(None, line)) };
    let (offset, event) = rest.split_once([' ', '\t'])?;
    let digits = offset.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &offset[digits.len()..] {
        "" | "ms" => NS_PER_MS,
        "s" => 1_000 * NS_PER_MS,
        "m" => 60_000 * NS_PER_MS,
        _ => return None,
    };
    Some(LineContent::Event(Some(whole_number(digits)?.checked_mul(unit)?), event.trim_start()))
}

/// Parses the milliseconds after `BATCH` into ns.
fn batch(rest: &str) -> Option<i64> {
    let offset = rest.strip_prefix([' ', '\t'])?.trim();
    whole_number(offset.strip_suffix(';').unwrap_or(offset).trim_end())?.checked_mul(NS_PER_MS)
}

/// Parses `\d+` as an i64.
fn whole_number(digits: &str) -> Option<i64> {
    let all = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if all { digits.parse().ok() } else { None }
}

/// Writes an event as `{"event_type":…,"data":{…}}`, nested at most `levels` deep. JSON input is copied unchanged and
/// validated later. Returns `None` if the text is not an event; the output must then be discarded.
///
/// ```
/// use rarog_plan::evt::write_event;
///
/// let mut json = String::new();
/// write_event(&mut json, "Login { user: ann, ok: true }", 64);
/// assert_eq!(json, r#"{"event_type":"Login","data":{"user":"ann","ok":true}}"#);
/// ```
pub fn write_event(out: &mut String, event: &str, levels: u32) -> Option<JsonEvent> {
    let event = event.strip_suffix(';').map_or(event, str::trim_end);
    if event.starts_with('{') {
        out.push_str(event);
        return Some(JsonEvent { too_deep: false });
    }
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let name_end = event.find(|c| !is_name(c))?;
    let (name, rest) = event.split_at(name_end);
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let rest = rest.trim_start();
    let close = match rest.chars().next()? {
        '{' => '}',
        '(' => ')',
        _ => return None,
    };
    out.push_str("{\"event_type\":\"");
    out.push_str(name);
    out.push_str("\",\"data\":{");
    let mut fields = FieldCursor { text: &rest[1..], close, levels, arrays: ArrayStarts::default() };
    let written = fields.write(out);
    if fields.arrays.too_deep {
        return Some(JsonEvent { too_deep: true });
    }
    written?;
    out.push_str("}}");
    Some(JsonEvent { too_deep: false })
}

/// The result of converting an event to JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JsonEvent {
    /// An array exceeded the nesting limit and must not be treated as a string. The output must be discarded.
    pub too_deep: bool,
}

/// Memoizes failed array parses in a line. A `[` may also start a bare string, which only becomes clear at the end of
/// the line and forces backtracking. Without this, a line with many brackets would take exponential time.
#[derive(Default)]
struct ArrayStarts {
    /// Whether an array exceeded the nesting limit.
    too_deep: bool,
    /// The start of each element in the open arrays, as the remaining length of the line.
    open: Vec<usize>,
    /// Element starts in unterminated arrays. Parsing from one of them always reaches the end of the line.
    unterminated: HashSet<usize>,
}

/// A cursor over an event's remaining fields.
struct FieldCursor<'t> {
    text: &'t str,
    close: char,
    /// The maximum bracket nesting.
    levels: u32,
    arrays: ArrayStarts,
}

impl<'t> FieldCursor<'t> {
    fn write(&mut self, out: &mut String) -> Option<()> {
        let mut count = 0;
        loop {
            self.text = self.text.trim_start();
            if self.text.is_empty() || self.skip(self.close) {
                return self.text.trim_end().is_empty().then_some(());
            }
            if count > 0 {
                out.push(',');
            }
            match self.close {
                '}' => self.key(out)?,
                _ => out.push_str(&format!("\"field_{count}\"")),
            }
            out.push(':');
            self.value(out, 3)?;
            count += 1;
            self.text = self.text.trim_start();
            if !self.skip(',') && !self.text.is_empty() && !self.text.starts_with(self.close) {
                return None;
            }
        }
    }

    fn skip(&mut self, character: char) -> bool {
        match self.text.strip_prefix(character) {
            Some(rest) => {
                self.text = rest;
                true
            }
            None => false,
        }
    }

    /// Parses a bare or quoted key and its colon.
    fn key(&mut self, out: &mut String) -> Option<()> {
        if let Some((key, rest)) = quoted(self.text) {
            self.text = rest.trim_start().strip_prefix(':')?;
            write_json_string(out, &key);
            return Some(());
        }
        let (key, rest) = self.text.split_once(':')?;
        let key = key.trim();
        if key.is_empty() || key.contains([',', '{', '}', '[', ']', '(', ')', '"', '\'']) {
            return None;
        }
        self.text = rest;
        write_json_string(out, key);
        Some(())
    }

    /// Converts a value at nesting level `depth` of the output JSON.
    fn value(&mut self, out: &mut String, depth: u32) -> Option<()> {
        self.text = self.text.trim_start();
        if self.text.starts_with('[') && (self.array(out, depth).is_some() || self.arrays.too_deep) {
            return (!self.arrays.too_deep).then_some(());
        }
        if let Some((text, rest)) = quoted(self.text)
            && self.is_end(rest)
        {
            self.text = rest;
            write_json_string(out, &text);
            return Some(());
        }
        let (text, rest) = self.bare();
        self.text = rest;
        match text {
            "true" | "false" | "null" => out.push_str(text),
            "nil" => out.push_str("null"),
            _ => match number(text) {
                Some(number) => out.push_str(&number),
                None => write_json_string(out, text),
            },
        }
        Some(())
    }

    /// Returns whether `rest` starts with a value terminator.
    fn is_end(&self, rest: &str) -> bool {
        let rest = rest.trim_start();
        rest.is_empty() || rest.starts_with([',', self.close])
    }

    /// Converts an array. Restores the input and output if the text is not one.
    fn array(&mut self, out: &mut String, depth: u32) -> Option<()> {
        let before = self.text;
        let written = out.len();
        let arrays = std::mem::take(&mut self.arrays);
        let open = arrays.open.len();
        let mut inside = FieldCursor { text: &self.text[1..], close: ']', levels: self.levels, arrays };
        let items = inside.items(out, depth);
        let rest = inside.text;
        self.arrays = inside.arrays;
        if items.is_none() {
            self.arrays.unterminated.extend(&self.arrays.open[open..]);
        }
        self.arrays.open.truncate(open);
        let done = items.filter(|()| self.is_end(rest));
        match done {
            Some(()) => self.text = rest,
            None => {
                self.text = before;
                out.truncate(written);
            }
        }
        done
    }

    fn items(&mut self, out: &mut String, depth: u32) -> Option<()> {
        if depth > self.levels {
            self.arrays.too_deep = true;
            return None;
        }
        out.push('[');
        let mut count = 0;
        loop {
            self.text = self.text.trim_start();
            if self.skip(']') {
                out.push(']');
                return Some(());
            }
            if count > 0 {
                out.push(',');
            }
            if self.arrays.unterminated.contains(&self.text.len()) {
                return None;
            }
            self.arrays.open.push(self.text.len());
            self.value(out, depth + 1)?;
            count += 1;
            self.text = self.text.trim_start();
            if !self.skip(',') && !self.text.starts_with(']') {
                return None;
            }
        }
    }

    /// Splits off the text before the next top-level comma or closing bracket.
    fn bare(&self) -> (&'t str, &'t str) {
        let mut open = 0_u32;
        for (at, character) in self.text.char_indices() {
            match character {
                ',' if open == 0 => return self.cut(at),
                c if c == self.close && open == 0 => return self.cut(at),
                '{' | '[' | '(' => open += 1,
                '}' | ']' | ')' => open = open.saturating_sub(1),
                _ => {}
            }
        }
        self.cut(self.text.len())
    }

    fn cut(&self, at: usize) -> (&'t str, &'t str) {
        let (text, rest) = self.text.split_at(at);
        (text.trim_end(), rest)
    }
}

/// Parses a quoted string and also returns the remaining input. Decodes the newline, tab and carriage return escapes.
/// Any other `\c` is `c`.
fn quoted(text: &str) -> Option<(String, &str)> {
    let quote = text.chars().next().filter(|c| matches!(c, '"' | '\''))?;
    let mut out = String::new();
    let mut characters = text.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => out.push(match characters.next()?.1 {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            }),
            c if c == quote => return Some((out, &text[at + 1..])),
            c => out.push(c),
        }
    }
    None
}

/// Normalizes an int or float to JSON syntax.
fn number(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.find(['e', 'E']) {
        Some(at) => (&unsigned[..at], Some(&unsigned[at + 1..])),
        None => (unsigned, None),
    };
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let mantissa_fits = match mantissa.split_once('.') {
        Some((whole, fraction)) => digits(whole) && digits(fraction),
        None => digits(mantissa),
    };
    let exponent_fits = exponent.is_none_or(|exponent| digits(exponent.strip_prefix(['-', '+']).unwrap_or(exponent)));
    if !mantissa_fits || !exponent_fits {
        return None;
    }
    let zeros = unsigned.len() - unsigned.trim_start_matches('0').len();
    // JSON forbids leading zeros, except in `0` and `0.5`.
    let from = if unsigned[zeros..].starts_with(|c: char| c.is_ascii_digit()) { zeros } else { zeros - 1 };
    let sign = if text.starts_with('-') { "-" } else { "" };
    Some(format!("{sign}{}", &unsigned[from..]))
}
