//! Parsing of timestamps and durations (docs/language/time.md). Formatting is in [`super::text`].
//!
//! Parsing is strict: the whole string must match, and the value must fit in i64 nanoseconds.

use crate::value::Value;

pub use rarog_connector_kinds::duration::{parse_duration, unit_ns};

const NS_PER_MS: i64 = 1_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

/// Parses an RFC 3339 timestamp with a zone into ns since the epoch. Fractional digits after the ninth are dropped.
/// Second 60 is accepted where a leap second can occur, and maps to the following second.
pub fn parse_rfc3339(text: &[u8]) -> Option<i64> {
    let (date, rest) = text.split_at_checked(10)?;
    let (separator, rest) = rest.split_first()?;
    let days = parse_date(date)?;
    if !matches!(separator, b'T' | b't' | b' ') {
        return None;
    }
    let (clock, rest) = parse_clock(rest)?;
    instant(days, clock, parse_zone(rest)?)
}

/// Parses a timestamp literal after its `@`: `YYYY-MM-DD[Thh:mm:ss[.f{1,9}][Z|±hh:mm]]`. The default zone is UTC.
pub fn parse_timestamp_literal(text: &str) -> Option<i64> {
    let (date, rest) = text.as_bytes().split_at_checked(10)?;
    let days = parse_date(date)?;
    let Some((separator, rest)) = rest.split_first() else { return instant(days, TimeOfDay::default(), 0) };
    let (clock, rest) = parse_clock(rest)?;
    let zone = if rest.is_empty() { 0 } else { parse_zone(rest)? };
    let plain = *separator == b'T' && rest != b"z" && clock.digits <= 9 && !clock.leap;
    plain.then(|| instant(days, clock, zone)).flatten()
}

/// A time of day: seconds, nanoseconds, and how many digits the fraction had.
#[derive(Clone, Copy, Default)]
struct TimeOfDay {
    second: i64,
    ns: i64,
    digits: usize,
    leap: bool,
}

fn two_digits(text: &[u8], at: usize) -> Option<i64> {
    let tens = text.get(at)?.wrapping_sub(b'0');
    let ones = text.get(at + 1)?.wrapping_sub(b'0');
    (tens < 10 && ones < 10).then(|| i64::from(tens) * 10 + i64::from(ones))
}

/// Parses `YYYY-MM-DD` into days since the epoch. `text` must be ten bytes long.
#[inline(always)]
fn parse_date(text: &[u8]) -> Option<i64> {
    if text[4] != b'-' || text[7] != b'-' {
        return None;
    }
    let year = two_digits(text, 0)? * 100 + two_digits(text, 2)?;
    let month = two_digits(text, 5)?;
    let day = two_digits(text, 8)?;
    ((1..=12).contains(&month) && (1..=days_in_month(year, month)).contains(&day))
        .then(|| days_from_civil(year, month, day))
}

fn days_in_month(year: i64, month: i64) -> i64 {
    match month {
        2 if year % 4 == 0 && (year % 100 != 0 || year % 400 == 0) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Days from 1970-01-01 to a day of the proleptic Gregorian calendar, from the year 0 on.
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    // One era is added, so that all terms are unsigned.
    let year = (year + 400 - i64::from(month <= 2)) as u32;
    let month = (if month <= 2 { month + 9 } else { month - 3 }) as u32;
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5;
    i64::from(days) + day - 1 - 146_097 - 719_468
}

/// The value of each fractional digit of a second.
const DIGIT_NS: [i64; 9] = [100_000_000, 10_000_000, 1_000_000, 100_000, 10_000, 1_000, 100, 10, 1];

/// Parses `hh:mm:ss[.f+]` and also returns the remaining input.
#[inline(always)]
fn parse_clock(text: &[u8]) -> Option<(TimeOfDay, &[u8])> {
    let (clock, mut rest) = text.split_at_checked(8)?;
    let hour = two_digits(clock, 0)?;
    let minute = two_digits(clock, 3)?;
    let second = two_digits(clock, 6)?;
    if clock[2] != b':' || clock[5] != b':' || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let mut ns = 0;
    let mut digits = 0;
    if let Some((b'.', fraction)) = rest.split_first() {
        while let Some(digit @ b'0'..=b'9') = fraction.get(digits) {
            ns += i64::from(digit - b'0') * DIGIT_NS.get(digits).unwrap_or(&0);
            digits += 1;
        }
        if digits == 0 {
            return None;
        }
        rest = &fraction[digits..];
    }
    Some((TimeOfDay { second: hour * 3600 + minute * 60 + second, ns, digits, leap: second == 60 }, rest))
}

/// Parses `Z` or `±hh:mm` into a UTC offset in seconds.
fn parse_zone(text: &[u8]) -> Option<i64> {
    let (sign, offset) = text.split_first()?;
    if matches!(sign, b'Z' | b'z') {
        return offset.is_empty().then_some(0);
    }
    let hour = two_digits(offset, 0)?;
    let minute = two_digits(offset, 3)?;
    if offset.len() != 5 || offset[2] != b':' || hour > 23 || minute > 59 {
        return None;
    }
    match sign {
        b'+' => Some(hour * 3600 + minute * 60),
        b'-' => Some(-(hour * 3600 + minute * 60)),
        _ => None,
    }
}

fn instant(days: i64, clock: TimeOfDay, zone: i64) -> Option<i64> {
    let seconds = days * SECONDS_PER_DAY + clock.second - zone;
    if clock.leap && seconds.rem_euclid(SECONDS_PER_DAY) != 0 {
        return None;
    }
    let ns = i128::from(seconds) * 1_000_000_000 + i128::from(clock.ns);
    i64::try_from(ns).ok()
}

/// Converts epoch milliseconds to ns. Returns `None` if the value is negative or overflows i64.
pub fn from_epoch_ms(ms: i64) -> Option<i64> {
    if ms < 0 { None } else { ms.checked_mul(NS_PER_MS) }
}

/// Converts an RFC 3339 string with a zone, or an int of epoch milliseconds, to ns since the epoch.
pub fn readable_time(value: &Value) -> Option<i64> {
    match value {
        Value::Time(ns) => Some(*ns),
        Value::Int(ms) => from_epoch_ms(*ms),
        Value::Str(text) => parse_rfc3339(text.as_bytes()),
        _ => None,
    }
}

/// Parses a duration as databases write it: `-1 days +02:30:00.5`, or `P1DT2H30M` in ISO 8601. A day has 24 hours. Years
/// and months have no fixed length, so they must be zero.
pub fn parse_interval(text: &str) -> Option<i64> {
    let ns = match text.split_once('P') {
        Some(("", parts)) => iso_interval(parts)?,
        Some(("-", parts)) => -iso_interval(parts)?,
        _ => days_and_clock(text)?,
    };
    ns.try_into().ok()
}

fn iso_interval(text: &str) -> Option<i128> {
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let [years, months, weeks, days] = designated(date, ['Y', 'M', 'W', 'D'])?;
    let [hours, minutes, seconds] = designated(time, ['H', 'M', 'S'])?;
    let ns = (7 * weeks + days) * i128::from(SECONDS_PER_DAY) + (60 * hours + minutes) * 60 + seconds;
    (years == 0 && months == 0 && date.len() + time.len() > 0).then_some(ns)
}

/// Returns the [`billionths`] before each letter. The letters are optional, but must be in this order.
fn designated<const N: usize>(mut text: &str, letters: [char; N]) -> Option<[i128; N]> {
    let mut counts = [0; N];
    for (count, letter) in counts.iter_mut().zip(letters) {
        if let Some((number, rest)) = text.split_once(letter) {
            *count = billionths(number)?;
            text = rest;
        }
    }
    text.is_empty().then_some(counts)
}

fn days_and_clock(text: &str) -> Option<i128> {
    let days = |count: &str| Some(billionths(count)? * i128::from(SECONDS_PER_DAY));
    match text.split(' ').collect::<Vec<_>>()[..] {
        [time] => clock(time),
        [count, "day" | "days"] => days(count),
        [count, "day" | "days" | "day," | "days,", time] => Some(days(count)? + clock(time)?),
        _ => None,
    }
}

/// Parses `H:MM:SS`, with an optional sign and fraction.
fn clock(text: &str) -> Option<i128> {
    let [hours, minutes, seconds] = text.split(':').collect::<Vec<_>>()[..] else { return None };
    let below_sixty = |part: &str| match part.split('.').next()?.as_bytes() {
        [b'0'..=b'5', _] => billionths(part),
        _ => None,
    };
    let ns = (60 * billionths(hours)?.abs() + below_sixty(minutes)?) * 60 + below_sixty(seconds)?;
    Some(if text.starts_with('-') { -ns } else { ns })
}

/// Parses a decimal number with up to nine places, and multiplies it by 10⁹.
fn billionths(number: &str) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.len() > 9 || whole.parse::<i64>().is_err() {
        return None;
    }
    format!("{whole}{fraction:0<9}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::text::to_text;
    use proptest::prelude::*;

    fn read(text: &str) -> Option<i64> {
        parse_rfc3339(text.as_bytes())
    }

    #[test]
    fn parses_intervals() {
        for (text, expected) in [
            ("00:01:30", "90s"),
            ("-00:00:00.5", "-500ms"),
            ("100:00:00", "100h"),
            ("3 days", "3d"),
            ("1 day 02:00:00", "26h"),
            ("-1 days +02:00:00", "-22h"),
            ("1 day -00:30:00", "1410m"),
            ("-1 day, 23:00:00", "-1h"),
            ("P0Y0M3DT4H0M0.000001S", "273600000001us"),
            ("P1W", "7d"),
            ("-PT1.5M", "-90s"),
            ("P-1DT2H", "-22h"),
        ] {
            assert_eq!(parse_interval(text), Some(parse_duration(expected).expect("it is valid")), "{text}");
        }
        let far = "9223372036854775807 days";
        for text in ["", "P", "PT", "P1M", "1 mon 2 days", "1 year", "1:30", "1:60:00", "0:0:0", "PT1S1H", "PT.S", far]
        {
            assert_eq!(parse_interval(text), None, "{text}");
        }
    }

    #[test]
    fn parses_rfc3339() {
        const S: i64 = 1_000_000_000;
        for (text, ns) in [
            ("1970-01-01T00:00:05Z", 5 * S),
            ("1970-01-01t00:00:05z", 5 * S),
            ("1970-01-01 00:00:05+00:00", 5 * S),
            ("2024-01-15T12:00:59.5+02:00", 1_705_312_859_500_000_000),
            ("2024-01-15T04:30:59.5-05:30", 1_705_312_859_500_000_000),
            ("1969-12-31T23:59:59.999999999Z", -1),
            ("1970-01-01T00:00:00.0000000019Z", 1),
            ("2000-02-29T00:00:00-00:00", 951_782_400 * S),
            ("1990-12-31T23:59:60Z", 662_688_000 * S),
            ("1990-12-31T15:59:60-08:00", 662_688_000 * S),
            ("2262-04-11T23:47:16.854775807Z", i64::MAX),
            ("1677-09-21T00:12:43.145224192Z", i64::MIN),
        ] {
            assert_eq!(read(text), Some(ns), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_rfc3339() {
        for text in [
            "",
            "2024",
            "2024-01-15",
            "2024-01-15T10:00:00",
            "2024-01-15T10:00Z",
            "2024-1-15T10:00:00Z",
            "2024-01-15T10:00:00.Z",
            "2024-13-15T10:00:00Z",
            "2024-00-15T10:00:00Z",
            "2024-01-32T10:00:00Z",
            "2023-02-29T10:00:00Z",
            "1900-02-29T10:00:00Z",
            "2024-01-15T24:00:00Z",
            "2024-01-15T10:60:00Z",
            "2024-01-15T10:00:61Z",
            "2024-01-15T10:00:60Z",
            "2024-01-15T10:00:00+0200",
            "2024-01-15T10:00:00+2:00",
            "2024-01-15T10:00:00+24:00",
            "2024-01-15T10:00:00+02:60",
            "2024-01-15T10:00:00+02:00x",
            "2024-01-15T10:00:00ZZ",
            "2024-01-15T10:00:00Z ",
            " 2024-01-15T10:00:00Z",
            "+2024-01-15T10:00:00Z",
            "2024-01-15_10:00:00Z",
            "2024/01/15T10:00:00Z",
            "2024-01-15T10.00.00Z",
            "2262-04-11T23:47:16.854775808Z",
            "1677-09-21T00:12:43.145224191Z",
            "9999-12-31T23:59:59Z",
            "0000-01-01T00:00:00Z",
            "２024-01-15T10:00:00Z",
            "1705312859500",
            "2024-01-15T10:00:00é",
        ] {
            assert_eq!(read(text), None, "{text:?}");
        }
    }

    #[test]
    fn literal_time_and_zone_are_optional() {
        let second = 1_000_000_000;
        let cases = [
            ("1970-01-01", Some(0)),
            ("1970-01-01T00:00:05Z", Some(5 * second)),
            ("1970-01-01T00:00:05", Some(5 * second)),
            ("1970-01-01T02:00:00+02:00", Some(0)),
            ("1969-12-31T22:30:00-01:30", Some(0)),
            ("1969-12-31T23:59:59.5Z", Some(-second / 2)),
            ("2024-01-15", Some(1_705_276_800 * second)),
            ("2000-02-29T12:00:00.123456789Z", Some(951_825_600 * second + 123_456_789)),
            ("2262-04-11T23:47:16.854775807Z", Some(i64::MAX)),
            ("2262-04-11T23:47:16.854775808Z", None),
            ("1677-09-21T00:12:43.145224192Z", Some(i64::MIN)),
            ("0001-01-01", None),
            ("2024-13-01", None),
            ("2023-02-29", None),
            ("2024-1-15", None),
            ("2024-01-15T", None),
            ("2024-01-15T10:00", None),
            ("2024-01-15T24:00:00", None),
            ("2024-01-15T10:00:60", None),
            ("2024-01-15T10:00:00.", None),
            ("2024-01-15T10:00:00.1234567890", None),
            ("2024-01-15Z", None),
            ("2024-01-15T10:00:00+2", None),
            ("2024-01-15T10:00:00Zx", None),
            ("", None),
            ("1970-01-01t00:00:01Z", None),
            ("1970-01-01T00:00:01z", None),
            ("1970-01-01 00:00:01Z", None),
            ("1990-12-31T23:59:60Z", None),
            ("2024-01-15Té", None),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_timestamp_literal(text), expected, "{text}");
        }
    }

    #[test]
    fn epoch_millis_range() {
        assert_eq!(readable_time(&Value::Int(0)), Some(0));
        assert_eq!(readable_time(&Value::Int(9_223_372_036_854)), Some(9_223_372_036_854_000_000));
        assert_eq!(readable_time(&Value::Int(9_223_372_036_855)), None);
        assert_eq!(readable_time(&Value::Int(-1)), None);
        assert_eq!(readable_time(&Value::Float(1.0)), None);
        assert_eq!(readable_time(&Value::Null), None);
    }

    #[test]
    fn parses_durations() {
        for (text, ns) in [
            ("5s", 5_000_000_000),
            ("1500ms", 1_500_000_000),
            ("007us", 7_000),
            ("0d", 0),
            ("-2m", -120_000_000_000),
            ("9223372036854775807ns", i64::MAX),
            ("-9223372036854775808ns", i64::MIN),
            ("3h", 10_800_000_000_000),
        ] {
            assert_eq!(parse_duration(text), Some(ns), "{text}");
        }
        for bad in [
            "",
            "s",
            "5",
            "5 s",
            "5S",
            "5sec",
            "1.5s",
            "1h30m",
            "+5s",
            "--5s",
            "-",
            "9223372036854775808ns",
            "106752d",
            "99999999999999999999999999999999999999999999s",
            "５s",
            " 5s",
        ] {
            assert_eq!(parse_duration(bad), None, "{bad:?}");
        }
    }

    proptest! {
        #[test]
        fn time_round_trips(ns in any::<i64>()) {
            prop_assert_eq!(read(&to_text(&Value::Time(ns))), Some(ns));
        }

        #[test]
        fn duration_round_trips(ns in any::<i64>(), unit in prop::sample::select(vec![1, 1_000, 1_000_000, 60_000_000_000_i64])) {
            let ns = ns / unit * unit;
            prop_assert_eq!(parse_duration(&to_text(&Value::Duration(ns))), Some(ns));
        }

        #[test]
        fn parsers_do_not_panic(text in ".{0,40}", digits in "[0-9TZ:+. -]{0,40}") {
            let _ = (read(&text), read(&digits), parse_timestamp_literal(&digits), parse_duration(&text));
        }
    }
}
