//! Parses durations such as `500ms` and `7d`, for programs, records, connector parameters and options.

use std::time::Duration;

const NS_PER_MS: i64 = 1_000_000;

/// Returns the length of a duration unit in ns.
pub fn unit_ns(unit: &str) -> Option<i64> {
    Some(match unit {
        "ns" => 1,
        "us" => 1_000,
        "ms" => NS_PER_MS,
        "s" => 1_000 * NS_PER_MS,
        "m" => 60_000 * NS_PER_MS,
        "h" => 3_600_000 * NS_PER_MS,
        "d" => 86_400_000 * NS_PER_MS,
        _ => return None,
    })
}

/// Parses a duration of the form `-?\d+(ns|us|ms|s|m|h|d)`.
pub fn parse_duration(text: &str) -> Option<i64> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let unit_at = digits.find(|c: char| !c.is_ascii_digit()).filter(|at| *at > 0)?;
    // A count that overflows i128 is out of range anyway.
    let count: i128 = digits[..unit_at].parse().ok()?;
    let ns = count.checked_mul(unit_ns(&digits[unit_at..])?.into())?;
    i64::try_from(if negative { -ns } else { ns }).ok()
}

/// Like [`parse_duration`], for a duration that is not negative.
pub fn parse(text: &str) -> Option<Duration> {
    parse_duration(text)?.try_into().ok().map(Duration::from_nanos)
}
