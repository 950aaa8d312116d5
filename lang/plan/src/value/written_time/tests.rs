//! Tests for parsing timestamps in all notations.

use super::TimeProblem::{Digits, Form, Format, Negative, Range, Serial, Zone};
use super::*;
use crate::value::Value;
use crate::value::text::to_text;
use proptest::prelude::*;

const BERLIN: &str = "Europe/Berlin";

fn reader(unit: Option<TimeUnit>, zone: Option<&str>, format: Option<&str>) -> TimeReader {
    let notation = TimeNotation { unit, zone: zone.map(Arc::from), format: format.map(Arc::from) };
    TimeReader::try_from(notation).expect("valid notation")
}

fn shown(ns: Result<i64, TimeProblem>) -> Result<String, TimeProblem> {
    ns.map(|ns| to_text(&Value::Time(ns)).to_string())
}

#[test]
fn zone_abbreviations_select_the_occurrence() {
    let times = reader(None, Some(BERLIN), Some("%a %b %e %H:%M:%S %Z %Y"));
    for (text, expected) in [
        ("Sun Oct 25 02:30:00 CEST 2026", Ok("2026-10-25T00:30:00Z")),
        ("Sun Oct 25 02:30:00 CET 2026", Ok("2026-10-25T01:30:00Z")),
        ("Sun Oct 25 02:30:00 UTC 2026", Ok("2026-10-25T02:30:00Z")),
        ("Sun Oct 25 02:30:00 EST 2026", Err(Format)),
        ("Sun Oct 25 02:30:00 2026", Err(Format)),
        ("Sun Mar 29 02:30:00 CET 2026", Err(Format)),
    ] {
        assert_eq!(shown(times.text(text)), expected.map(String::from), "{text}");
    }
}

#[test]
fn explicit_and_inferred_units() {
    use TimeUnit::{Microseconds, Milliseconds, Nanoseconds, Seconds};
    for (unit, number, expected) in [
        (None, "0", Ok("1970-01-01T00:00:00Z")),
        (None, "1500", Ok("1970-01-01T00:00:01.500Z")),
        (None, "99999999", Ok("1970-01-02T03:46:39.999Z")),
        (None, "100000000", Ok("1973-03-03T09:46:40Z")),
        (None, "1675439271", Ok("2023-02-03T15:47:51Z")),
        (None, "1675439271.25", Ok("2023-02-03T15:47:51.250Z")),
        (None, "1.675439271e9", Ok("2023-02-03T15:47:51Z")),
        (None, "99999999999", Err(Range)),
        (None, "100000000000", Ok("1973-03-03T09:46:40Z")),
        (None, "1612881528123", Ok("2021-02-09T14:38:48.123Z")),
        (None, "1612881528123.4567899", Ok("2021-02-09T14:38:48.123456789Z")),
        (None, "9223372036854", Ok("2262-04-11T23:47:16.854Z")),
        (None, "9223372036855", Err(Range)),
        (None, "1707225270445123", Ok("2024-02-06T13:14:30.445123Z")),
        (None, "1680417104877454555", Ok("2023-04-02T06:31:44.877454555Z")),
        (None, "9223372036854775808", Err(Range)),
        (None, "1e400", Err(Range)),
        (None, "0e999999999999", Ok("1970-01-01T00:00:00Z")),
        (None, "-1", Err(Negative)),
        (None, "-0.5", Err(Negative)),
        (None, "-1000000000", Ok("1938-04-24T22:13:20Z")),
        (Some(Seconds), "1500", Ok("1970-01-01T00:25:00Z")),
        (Some(Seconds), "-0.5", Ok("1969-12-31T23:59:59.500Z")),
        (Some(Seconds), "1675439271.1234567891234567891234567891234", Ok("2023-02-03T15:47:51.123456789Z")),
        (Some(Milliseconds), "1675439271", Ok("1970-01-20T09:23:59.271Z")),
        (Some(Milliseconds), "1612881528123", Ok("2021-02-09T14:38:48.123Z")),
        (Some(Microseconds), "7", Ok("1970-01-01T00:00:00.000007Z")),
        (Some(Nanoseconds), "1680417104877454555.9", Ok("2023-04-02T06:31:44.877454555Z")),
    ] {
        let reader = reader(unit, None, None);
        let expected = expected.map(String::from);
        assert_eq!(shown(reader.number(number)), expected, "{number}");
        assert_eq!(shown(reader.text(&format!(" {number} "))), expected, "{number} as text");
        if let Ok(int) = number.parse() {
            assert_eq!(shown(reader.int(int)), expected, "{number} as int");
        }
    }
}

#[test]
fn parses_rfc3339_variants() {
    let without = TimeReader::default();
    let with = reader(None, Some(BERLIN), None);
    for (text, expected) in [
        ("2023-01-10T22:55:31Z", "2023-01-10T22:55:31Z"),
        ("2023-01-10T22:55:31+0100", "2023-01-10T21:55:31Z"),
        ("2023-01-10T22:55:31+01", "2023-01-10T21:55:31Z"),
        ("2023-01-10 22:55:31 +01:00", "2023-01-10T21:55:31Z"),
        ("2023-01-10 22:55:31 -0530", "2023-01-11T04:25:31Z"),
        ("2023-01-10 22:55:31 UTC", "2023-01-10T22:55:31Z"),
        ("2023-01-10T22:55:31gmt", "2023-01-10T22:55:31Z"),
        ("2023-01-10 22:55:31 Z", "2023-01-10T22:55:31Z"),
        ("2023-01-10T22:55Z", "2023-01-10T22:55:00Z"),
        ("2023-01-10T22:55:31,123Z", "2023-01-10T22:55:31.123Z"),
        ("20230110T225531Z", "2023-01-10T22:55:31Z"),
        ("2023-01-10T22:55:31+01:00[Europe/Berlin]", "2023-01-10T21:55:31Z"),
        ("2023-07-10T22:55:31[Europe/Berlin]", "2023-07-10T20:55:31Z"),
        ("  2023-01-10T22:55:31Z\n", "2023-01-10T22:55:31Z"),
    ] {
        assert_eq!(shown(without.text(text)).as_deref(), Ok(expected), "{text}");
        assert_eq!(shown(with.text(text)).as_deref(), Ok(expected), "{text} beside a zone");
    }
}

#[test]
fn local_times_need_a_zone() {
    let without = TimeReader::default();
    let with = reader(None, Some(BERLIN), None);
    for (text, expected) in [
        ("2023-08-20T11:09:07", "2023-08-20T09:09:07Z"),
        ("2022-12-31 05:33:33", "2022-12-31T04:33:33Z"),
        ("2022-12-31 05:33", "2022-12-31T04:33:00Z"),
        ("2022-12-31 05:33:33.5", "2022-12-31T04:33:33.500Z"),
        ("2023-08-20", "2023-08-19T22:00:00Z"),
        // 24:00 is the end of the day, even of a 25-hour day.
        ("2023-08-20T24:00:00", "2023-08-20T22:00:00Z"),
        ("2023-10-29 24:00", "2023-10-29T23:00:00Z"),
        // Clocks go back from 3:00 to 2:00 on this day. The earlier instant is used.
        ("2023-10-29T02:30:00", "2023-10-29T00:30:00Z"),
        // Clocks go forward from 2:00 to 3:00. The offset before the change is used.
        ("2023-03-26T02:30:00", "2023-03-26T01:30:00Z"),
    ] {
        assert_eq!(without.text(text), Err(Zone), "{text}");
        assert_eq!(shown(with.text(text)).as_deref(), Ok(expected), "{text}");
    }
    assert_eq!(
        shown(reader(None, Some("-03:30"), None).text("2023-08-20T11:09")).as_deref(),
        Ok("2023-08-20T14:39:00Z")
    );
}

#[test]
fn invalid_times_are_rejected() {
    let reader = reader(None, Some(BERLIN), None);
    for (text, problem) in [
        ("", Form),
        ("soon", Form),
        ("11:09:07", Form),
        ("10.01.2023 22:55", Form),
        ("2023/01/10 22:55", Form),
        ("2023-02-29T10:00:00", Form),
        ("2023-01-10T24:00:01", Form),
        ("2023-01-10T24:01", Form),
        ("2023-01-10T22:55:60Z", Form),
        ("2023-01-10T22:55:31+01:00 UTC", Form),
        ("2023-01-10T22:55:31+02:00[Europe/Berlin]", Form),
        ("2023-01-10T22:55:31[Europe/Berln]", Form),
        ("9999-12-31T23:59:59", Range),
        ("1612881528,123", Form),
        ("0x60", Form),
        ("é", Form),
        ("20230110", Digits("%Y%m%d")),
        ("202301102255", Digits("%Y%m%d%H%M")),
        ("2026050110", Digits("%Y%m%d%H")),
        ("46143.41667", Serial),
        ("20230110225531", Digits("%Y%m%d%H%M%S")),
    ] {
        assert_eq!(reader.text(text), Err(problem), "{text:?}");
    }
    // Not a valid date, so it is parsed as a number.
    assert_eq!(shown(reader.text("20231310")).as_deref(), Ok("1970-01-01T05:37:11.310Z"));
}

#[test]
fn custom_format_parses_strings_and_numbers() {
    let german = reader(None, Some(BERLIN), Some("%d.%m.%Y %H:%M"));
    assert_eq!(shown(german.text("20.08.2023 11:09")).as_deref(), Ok("2023-08-20T09:09:00Z"));
    assert_eq!(shown(german.text("31.08.2023 24:00")).as_deref(), Ok("2023-08-31T22:00:00Z"));
    assert_eq!(shown(german.text("2023-08-20T11:09:07Z")).as_deref(), Ok("2023-08-20T11:09:07Z"));
    assert_eq!(shown(german.number("1675439271")).as_deref(), Ok("2023-02-03T15:47:51Z"));
    for text in ["20.08.2023 11:09:07", "08/20/2023 11:09", "1675439271", "2023-08-20T11:09:07", ""] {
        assert_eq!(german.text(text), Err(Format), "{text}");
    }
    let digits = reader(None, Some("UTC"), Some("%Y%m%d%H%M%S"));
    assert_eq!(shown(digits.text("20230110225531")).as_deref(), Ok("2023-01-10T22:55:31Z"));
    assert_eq!(shown(digits.number("20230110225531")).as_deref(), Ok("2023-01-10T22:55:31Z"));
    assert_eq!(shown(digits.int(20230110225531)).as_deref(), Ok("2023-01-10T22:55:31Z"));
    assert_eq!(digits.int(1612881528123), Err(Format));
    let with_unit = reader(Some(TimeUnit::Milliseconds), Some("UTC"), Some("%Y%m%d"));
    assert_eq!(shown(with_unit.int(1612881528123)).as_deref(), Ok("2021-02-09T14:38:48.123Z"));
    let mail = reader(None, None, Some("%a, %d %b %Y %H:%M:%S %z"));
    assert_eq!(shown(mail.text("Tue, 10 Jan 2023 22:55:31 +0100")).as_deref(), Ok("2023-01-10T21:55:31Z"));
}

#[test]
fn invalid_notations_are_rejected() {
    for (zone, format, part) in [
        (Some("Europe/Berln"), None, "unknown time zone"),
        (None, Some("%d.%m.%Y %H:%M"), "time_zone:"),
        (Some(BERLIN), Some("dd.MM.yyyy HH:mm"), "date"),
        (Some(BERLIN), Some("%H:%M"), "date"),
        (Some(BERLIN), Some("%d.%m.%Y %I:%M"), "is ambiguous"),
        (Some(BERLIN), Some("%Y-%m-%d %J"), "J"),
        (None, Some("%Y-%m-%d %H:%M %Z"), "time_zone:"),
        (Some(BERLIN), Some("%"), "%"),
        (Some(BERLIN), Some(""), "date"),
    ] {
        let notation = TimeNotation { unit: None, zone: zone.map(Arc::from), format: format.map(Arc::from) };
        let reason = TimeReader::try_from(notation).expect_err("invalid notation");
        assert!(reason.contains(part), "{format:?}: {reason}");
    }
}

proptest! {
    #[test]
    fn round_trips_in_all_decimal_units(ns in any::<i64>(), unit in prop::sample::select(TimeUnit::NAMES[1..].to_vec())) {
        let (_, unit) = unit;
        let scale = 10_i128.pow(unit.size().1);
        let whole = i128::from(ns).div_euclid(scale);
        let fraction = i128::from(ns).rem_euclid(scale);
        prop_assume!(whole >= 0);
        let number = format!("{whole}.{fraction:0width$}", width = unit.size().1.max(1) as usize);
        prop_assert_eq!(reader(Some(unit), None, None).number(&number), Ok(ns));
    }

    #[test]
    fn reader_does_not_panic(text in ".{0,40}", digits in "[0-9TZ:+. eE\\[\\]UTC-]{0,40}") {
        let format = reader(None, Some(BERLIN), Some("%d.%m.%Y %H:%M%.f"));
        let plain = reader(None, Some(BERLIN), None);
        let _ = (format.text(&text), format.text(&digits), plain.text(&text), plain.text(&digits), plain.number(&digits));
    }
}

#[test]
fn a_time_without_a_year_is_the_latest_that_is_not_in_the_future() {
    for (format, text, now, expected) in [
        ("%b %e %T", "Dec 31 23:59:59", "2027-01-01T00:00:05Z", "2026-12-31T22:59:59Z"),
        ("%b %e %T", "Jan  1 00:00:01", "2026-12-31T23:00:00Z", "2026-12-31T23:00:01Z"),
        ("%b %e %T", "Jan  1 00:00:01", "2026-12-29T00:00:00Z", "2025-12-31T23:00:01Z"),
        ("%b %e %T", "Feb 29 12:00:00", "2027-06-01T00:00:00Z", "2024-02-29T11:00:00Z"),
        ("%a %m-%d %R %z", "Sun 06-01 12:00 +0000", "2027-06-02T00:00:00Z", "2025-06-01T12:00:00Z"),
    ] {
        let notation = TimeNotation { unit: None, zone: Some("Europe/Berlin".into()), format: Some(format.into()) };
        let reader = TimeReader::try_from(notation).expect("the year is optional");
        let (mut parts, _) = parse_format(format, text).expect("it matches");
        let time = reader.in_recent_year(&mut parts, None, 0, now.parse().expect("it is RFC 3339"));
        assert_eq!(time, parse_rfc3339(expected.as_bytes()), "{text} at {now}");
    }
}

#[test]
fn fixed_formats_agree_with_the_general_parser() {
    let formats = ["%d/%b/%Y:%H:%M:%S %z", "%d-%m-%Y %H:%M:%S%.3f", "%F %T%.f%z", "%Y%m%d%H%M", "%z %d.%m.%Y  %H:%M"];
    let mut fast = 0;
    for seed in rarog_testkit::random::seeds(0..4000, "RAROG_CASES") {
        let mut random = rarog_testkit::Random::scrambled(seed);
        let format = random.pick(&formats);
        let notation = TimeNotation { unit: None, zone: Some("Europe/Berlin".into()), format: Some(format.into()) };
        let reader = TimeReader::try_from(notation).unwrap();
        // Both changes of daylight saving time, and a leap day.
        let second = random.pick(&[1_774_742_400, 1_792_886_400, 1_709_164_800]) + random.below(14_400) as i64;
        let time = Timestamp::from_nanosecond(i128::from(second) * 1_000_000_000 + 250_000_000).unwrap();
        let zone = time_zone::find(random.pick(&["UTC", "Asia/Kolkata", "America/Lima"])).unwrap();
        let mut text = strtime::format(format, &time.to_zoned_datetime(zone)).unwrap().into_bytes();
        for _ in 0..random.below(3) {
            let at = random.below(text.len());
            text[at] = random.pick(b"012345679 -+.:J");
        }
        let text = String::from_utf8(text).unwrap();
        if let Some(ns) = reader.of_fixed_format(&text) {
            assert_eq!(reader.formatted(format, &text, 0), Some(ns), "{text} as {format}");
            fast += 1;
        }
    }
    assert!(fast > 1000, "{fast}");
}
