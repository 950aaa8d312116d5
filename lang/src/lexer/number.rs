//! Scans and parses number and duration literals. An out-of-range literal is an error (E0103 or E0104), and is never
//! silently converted to another type.

use super::token::TokenKind;
use crate::value::time::{parse_duration, unit_ns};

/// An invalid numeric literal.
#[derive(Debug, PartialEq, Eq)]
pub struct NumberError {
    /// E0103 or E0104.
    pub code: &'static str,
    pub message: String,
    /// How to fix it.
    pub help: String,
}

fn digits(bytes: &[u8], from: usize) -> usize {
    from + bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count()
}

fn word(bytes: &[u8], from: usize) -> usize {
    from + bytes[from..].iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count()
}

/// Returns the end of an exponent such as `e5` or `E+5`, if one starts at `from`.
fn exponent(bytes: &[u8], from: usize) -> Option<usize> {
    if !matches!(bytes.get(from), Some(b'e' | b'E')) {
        return None;
    }
    let sign = usize::from(matches!(bytes.get(from + 1), Some(b'+' | b'-')));
    let end = digits(bytes, (from + 1 + sign).min(bytes.len()));
    (end > from + 1 + sign).then_some(end)
}

/// Scans the number at the start of `text`. Returns the token's length, and its kind or an error.
pub fn scan(text: &str) -> (usize, Result<TokenKind, NumberError>) {
    let bytes = text.as_bytes();
    let whole = digits(bytes, 0);
    let mut end = whole;
    let mut kind = TokenKind::Int;
    if bytes.get(end) == Some(&b'.') && bytes.get(end + 1).is_some_and(u8::is_ascii_digit) {
        end = digits(bytes, end + 1);
        kind = TokenKind::Float;
    }
    if let Some(after) = exponent(bytes, end) {
        end = after;
        kind = TokenKind::Float;
    }
    let stop = word(bytes, end);
    let tail = &text[end..stop];
    if tail.is_empty() {
        return (end, check(kind, &text[..end]));
    }
    if hex_digits(&text[..stop]).is_some() {
        return (stop, check(TokenKind::Int, &text[..stop]));
    }
    if kind == TokenKind::Int && unit_ns(tail).is_some() {
        return (stop, duration(&text[..stop]).map(|_| TokenKind::Duration));
    }
    (stop, Err(malformed(&text[..stop], kind, tail)))
}

fn hex_digits(text: &str) -> Option<&str> {
    let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"))?;
    (!digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(digits)
}

fn check(kind: TokenKind, text: &str) -> Result<TokenKind, NumberError> {
    match kind {
        TokenKind::Int => int(text).map(|_| TokenKind::Int),
        _ => float(text).map(|_| TokenKind::Float),
    }
}

fn malformed(text: &str, kind: TokenKind, tail: &str) -> NumberError {
    let number =
        |help: &str| NumberError { code: "E0103", message: format!("malformed number {text}"), help: help.into() };
    let known = unit_ns(tail).is_some();
    if tail.starts_with('_') {
        return number("write the digits without _");
    }
    if tail.starts_with(['e', 'E']) && tail[1..].bytes().all(|byte| byte.is_ascii_digit() || byte == b'_') {
        return number("digits must follow the e, as in 1e5");
    }
    if kind == TokenKind::Float {
        return number(if known {
            "a duration is a whole number and a unit: 1500ms instead of 1.5s"
        } else {
            "put a space or an operator after the number"
        });
    }
    if text.starts_with('0') && tail.starts_with(['x', 'X', 'b', 'B', 'o', 'O']) {
        return number("numbers are decimal, or hexadecimal as in 0xff");
    }
    let several = tail.bytes().any(|byte| byte.is_ascii_digit());
    NumberError {
        code: "E0104",
        message: format!("unknown duration unit {tail}"),
        help: if several {
            "a duration has one unit: 90m instead of 1h30m".into()
        } else {
            "the units are ns, us, ms, s, m, h, d".into()
        },
    }
}

/// Parses an INT token, up to 2^63. The lexer accepts 2^63 only after `-`.
pub fn int(text: &str) -> Result<u64, NumberError> {
    let value = hex_digits(text).map_or_else(|| text.parse(), |digits| u64::from_str_radix(digits, 16));
    value.ok().filter(|value| *value <= 1 << 63).ok_or_else(|| int_out_of_range(text))
}

/// Builds E0103 for an integer that overflows i64.
pub fn int_out_of_range(text: &str) -> NumberError {
    NumberError {
        code: "E0103",
        message: format!("integer {} is out of range", shortened(text)),
        help: "integers go from -9223372036854775808 to 9223372036854775807; write a float, such as 1e20, for more"
            .into(),
    }
}

/// The value of a FLOAT token.
pub fn float(text: &str) -> Result<f64, NumberError> {
    text.parse().ok().filter(|value: &f64| value.is_finite()).ok_or_else(|| NumberError {
        code: "E0103",
        message: format!("number {} is out of range", shortened(text)),
        help: "floats go up to 1.7976931348623157e308".into(),
    })
}

/// The value of a DUR token in ns.
pub fn duration(text: &str) -> Result<i64, NumberError> {
    parse_duration(text).ok_or_else(|| NumberError {
        code: "E0104",
        message: format!("duration {} is out of range", shortened(text)),
        help: "durations go up to 9223372036854775807ns, about 292 years".into(),
    })
}

/// Elides the middle of a long literal.
fn shortened(text: &str) -> String {
    match text.len() {
        0..=40 => text.into(),
        length => format!("{}…{}", &text[..20], &text[length - 10..]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(text: &str) -> (usize, Result<TokenKind, &'static str>) {
        let (end, kind) = scan(text);
        (end, kind.map_err(|fault| fault.code))
    }

    #[test]
    fn token_lengths_and_kinds() {
        let cases = [
            ("12", 2, Ok(TokenKind::Int)),
            ("1..5", 1, Ok(TokenKind::Int)),
            ("1.5.x", 3, Ok(TokenKind::Float)),
            ("1.x", 1, Ok(TokenKind::Int)),
            ("1e5", 3, Ok(TokenKind::Float)),
            ("1.5E-3)", 6, Ok(TokenKind::Float)),
            ("5s)", 2, Ok(TokenKind::Duration)),
            ("5ms", 3, Ok(TokenKind::Duration)),
            ("9223372036854775808", 19, Ok(TokenKind::Int)),
            ("9223372036854775809", 19, Err("E0103")),
            ("1e400", 5, Err("E0103")),
            ("9223372036854775807ns", 21, Ok(TokenKind::Duration)),
            ("9223372036854775808ns", 21, Err("E0104")),
            ("106752d", 7, Err("E0104")),
            ("5sec", 4, Err("E0104")),
            ("1h30m", 5, Err("E0104")),
            ("1.5s", 4, Err("E0103")),
            ("0x1F", 4, Ok(TokenKind::Int)),
            ("0x1G", 4, Err("E0103")),
            ("0x8000000000000001", 18, Err("E0103")),
            ("1_000", 5, Err("E0103")),
            ("1e", 2, Err("E0103")),
            ("1e+", 2, Err("E0103")),
        ];
        for (text, end, expected) in cases {
            assert_eq!(kind(text), (end, expected), "{text}");
        }
    }

    #[test]
    fn duration_values() {
        assert_eq!(duration("90s").ok(), Some(90_000_000_000));
        assert_eq!(duration("1d").ok(), Some(86_400_000_000_000));
        assert_eq!(duration("7us").ok(), Some(7_000));
    }
}
