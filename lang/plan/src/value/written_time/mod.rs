//! Parses timestamps as devices and exports write them: numbers in any unit, RFC 3339 and its variants, or a format
//! that the program specifies.
//!
//! ```text
//! 1675439271.25               a number: in the specified unit, else one inferred from its magnitude
//! 2023-01-10 22:55:31 +0100   RFC 3339, with the usual deviations
//! 2023-08-20T11:09:07         a local time: requires a specified zone
//! 20.08.2023 11:09            requires a specified format
//! ```
//! Invariant: digits are never rounded, and ambiguous input is rejected.

mod fixed_format;

use super::text::is_number;
use super::time::parse_rfc3339;
use crate::time_zone;
use fixed_format::FixedFormat;
use jiff::civil::{Date, DateTime, Time, date};
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::fmt::temporal::{DateTimeParser, Pieces};
use jiff::tz::{Disambiguation, Offset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ToSpan};
use serde::{Deserialize, Serialize};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

const NS_PER_MS: i64 = 1_000_000;
/// Numbers from this one (in 1973) to [`LAST_MS`] are milliseconds, unless a unit is specified.
const FIRST_MS: i64 = 100_000_000_000;
/// The largest representable time, in epoch milliseconds.
const LAST_MS: i64 = i64::MAX / NS_PER_MS;
/// The number of significant digits that are parsed, which is more than any timestamp has.
const DIGITS: usize = 30;
/// The years that timestamps cover completely.
const YEARS: RangeInclusive<i16> = 1678..=2261;
/// 0001-01-01 and 9999-12-31 in any time zone, in seconds since the epoch.
const OPEN_END_SECONDS: [RangeInclusive<i128>; 2] =
    [-62_135_856_000..=-62_135_510_400, 253_402_128_000..=253_402_387_200];

/// How far a time without a year may be ahead of the wall clock before it belongs to an earlier year.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_hours(24);
/// No zone repeats a longer span of local time.
const MAX_REPEATED: SignedDuration = SignedDuration::from_hours(24);
/// 29 February recurs within this many years.
const YEARS_BACK: i16 = 8;

/// The unit of numeric timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum TimeUnit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
    Days,
}

/// The timestamp format of an event type, as far as the program specifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TimeNotation {
    /// Unit of numbers. With `None` it is inferred from their magnitude.
    pub unit: Option<TimeUnit>,
    /// Zone of local times; see [`time_zone::find`].
    pub zone: Option<Arc<str>>,
    /// `strptime` format of strings.
    pub format: Option<Arc<str>>,
}

/// An error while parsing a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeProblem {
    /// The value is neither a string nor a number.
    Kind,
    /// The format is not recognized.
    Form,
    /// The value does not match the specified format.
    Format,
    /// The value is a local time, and no zone is specified.
    Zone,
    /// The number could also be a date in this all-digit format.
    Digits(&'static str),
    /// The number could also be a spreadsheet serial date.
    Serial,
    /// A small negative number, as sent by devices that do not know the time.
    Negative,
    /// The value overflows 64-bit nanoseconds.
    Range,
}

/// Parses timestamps in one notation.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(try_from = "TimeNotation", into = "TimeNotation")]
pub struct TimeReader {
    notation: TimeNotation,
    zone: Option<TimeZone>,
    fixed_format: Option<FixedFormat>,
    /// Whether the format produces only digits, so that it also applies to numbers.
    reads_digits: bool,
    lacks_year: bool,
    /// Whether there is a custom format, or a unit other than milliseconds.
    is_unusual: bool,
    /// See [`TimeReader::with_open_ends`].
    has_open_ends: bool,
    occurrence: Occurrence,
}

/// How to read a local time that occurs twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Occurrence {
    #[default]
    First,
    Second,
}

impl TimeUnit {
    /// All units by name, spelled as in durations.
    pub const NAMES: [(&str, TimeUnit); 5] = [
        ("d", TimeUnit::Days),
        ("s", TimeUnit::Seconds),
        ("ms", TimeUnit::Milliseconds),
        ("us", TimeUnit::Microseconds),
        ("ns", TimeUnit::Nanoseconds),
    ];

    /// Infers a number's unit from its magnitude. Small numbers, as used in tests and simulations, are milliseconds.
    fn from_magnitude(number: i128) -> TimeUnit {
        match number.unsigned_abs() {
            100_000_000..100_000_000_000 => TimeUnit::Seconds,
            0..100_000_000_000_000 => TimeUnit::Milliseconds,
            100_000_000_000_000..100_000_000_000_000_000 => TimeUnit::Microseconds,
            100_000_000_000_000_000.. => TimeUnit::Nanoseconds,
        }
    }

    /// The nanoseconds in one unit, as a factor and a power of ten.
    fn size(self) -> (i64, u32) {
        match self {
            TimeUnit::Days => (864, 11),
            TimeUnit::Seconds => (1, 9),
            TimeUnit::Milliseconds => (1, 6),
            TimeUnit::Microseconds => (1, 3),
            TimeUnit::Nanoseconds => (1, 0),
        }
    }
}

impl TimeNotation {
    /// Returns the `.from` parameters that specify this notation, if any.
    pub fn parameters(&self) -> Option<String> {
        let unit = TimeUnit::NAMES.iter().find(|(_, unit)| Some(*unit) == self.unit).map(|(name, _)| *name);
        let given = [("time_unit", unit), ("time_zone", self.zone.as_deref()), ("time_format", self.format.as_deref())];
        let shown: Vec<String> =
            given.iter().filter_map(|(name, value)| value.map(|value| format!("{name}: {value:?}"))).collect();
        (!shown.is_empty()).then(|| shown.join(", "))
    }
}

impl TryFrom<TimeNotation> for TimeReader {
    type Error = String;

    /// Returns an error message if the zone or format is invalid.
    fn try_from(notation: TimeNotation) -> Result<TimeReader, String> {
        let zone = match &notation.zone {
            Some(name) => Some(time_zone::find(name).ok_or_else(|| format!("unknown time zone {name:?}"))?),
            None => None,
        };
        let checked = notation.format.as_deref().map(|format| check_format(format, zone.is_some())).transpose()?;
        let (written, lacks_year) = checked.unzip();
        let is_digits = |text: String| text.bytes().all(|byte| byte.is_ascii_digit());
        let reads_digits = notation.unit.is_none() && written.is_some_and(is_digits);
        let is_unusual = notation.format.is_some() || !matches!(notation.unit, None | Some(TimeUnit::Milliseconds));
        Ok(TimeReader {
            fixed_format: notation.format.as_deref().and_then(FixedFormat::new),
            notation,
            zone,
            reads_digits,
            lacks_year: lacks_year == Some(true),
            is_unusual,
            has_open_ends: false,
            occurrence: Occurrence::First,
        })
    }
}

impl From<TimeReader> for TimeNotation {
    fn from(reader: TimeReader) -> TimeNotation {
        reader.notation
    }
}

impl TimeReader {
    /// Sets whether to recognize the sentinel dates that databases use for open-ended periods, such as 9999-12-31.
    pub fn with_open_ends(self, has_open_ends: bool) -> TimeReader {
        TimeReader { has_open_ends, ..self }
    }

    /// Sets how to read a local time that occurs twice.
    pub fn with_occurrence(self, occurrence: Occurrence) -> TimeReader {
        TimeReader { occurrence, ..self }
    }

    fn in_zone(&self, zone: &TimeZone, local: DateTime) -> Result<Timestamp, jiff::Error> {
        zone.to_ambiguous_timestamp(local).disambiguate(match self.occurrence {
            Occurrence::First => Disambiguation::Compatible,
            Occurrence::Second => Disambiguation::Later,
        })
    }

    /// Returns whether an invalid timestamp is a sentinel for an unbounded start or end.
    pub fn is_open_end(&self, text: &str) -> bool {
        let text = text.trim();
        let formatted = self.notation.format.as_deref().and_then(|format| parse_format(format, text).ok()?.0.year());
        let year = formatted.or_else(|| Some(text.get(..10)?.parse::<Date>().ok()?.year()));
        let in_seconds = |number: i128| number.saturating_mul(if self.counts_days() { 86_400 } else { 1 });
        let is_beyond = year.is_some_and(|year| !YEARS.contains(&year))
            || text.parse().map(in_seconds).is_ok_and(is_open_end_number);
        self.has_open_ends && (is_beyond || matches!(text, "infinity" | "-infinity"))
    }

    /// Converts a local time, given as if it were in UTC. Without a specified zone, it is in UTC.
    pub fn local(&self, ns: i64) -> Option<i64> {
        let Some(zone) = &self.zone else { return Some(ns) };
        let local = Offset::UTC.to_datetime(Timestamp::from_nanosecond(ns.into()).ok()?);
        in_range(self.in_zone(zone, local).ok()?).ok()
    }

    pub fn has_zone(&self) -> bool {
        self.zone.is_some()
    }

    /// Returns a period around a time in which none is the first occurrence of a local time. Shortly before the offset
    /// changes, it does not contain that time.
    pub fn unrepeated_around(&self, ns: i64) -> Range<i64> {
        let (Some(zone), Ok(time)) = (&self.zone, Timestamp::from_nanosecond(ns.into())) else {
            return i64::MIN..i64::MAX;
        };
        let start = zone.preceding(time).next().and_then(|change| in_range(change.timestamp()).ok());
        let end = zone.following(time).next().and_then(|change| in_range(change.timestamp() - MAX_REPEATED).ok());
        start.unwrap_or(i64::MIN)..end.unwrap_or(i64::MAX)
    }

    /// Returns whether the local time at this time occurs again.
    pub fn occurs_again(&self, ns: i64) -> bool {
        let (Some(zone), Ok(time)) = (&self.zone, Timestamp::from_nanosecond(ns.into())) else { return false };
        zone.to_ambiguous_timestamp(zone.to_datetime(time)).later().is_ok_and(|later| later > time)
    }

    /// Returns whether numbers are days since 1970-01-01.
    pub fn counts_days(&self) -> bool {
        self.notation.unit == Some(TimeUnit::Days)
    }

    /// Returns whether a JSON value is a number, possibly in quotes, whose unit is inferred from its magnitude.
    pub fn infers_unit(&self, json: &str) -> bool {
        let is_formatted = if json.starts_with('"') { self.notation.format.is_some() } else { self.reads_digits };
        self.notation.unit.is_none() && !is_formatted && decimal(json.trim_matches('"').trim()).is_some()
    }

    /// Returns whether RFC 3339 strings and present-day epoch milliseconds have their default meaning.
    pub fn is_usual(&self) -> bool {
        !self.is_unusual
    }

    /// Converts epoch milliseconds from 1973 on. Valid only if [`TimeReader::is_usual`].
    #[inline(always)]
    pub fn usual_int(number: i64) -> Option<i64> {
        (FIRST_MS..=LAST_MS).contains(&number).then(|| number * NS_PER_MS)
    }

    /// Converts an integer to a timestamp.
    #[inline(always)]
    pub fn int(&self, number: i64) -> Result<i64, TimeProblem> {
        match TimeReader::usual_int(number) {
            Some(ns) if !self.is_unusual => Ok(ns),
            _ => self.unusual_int(number),
        }
    }

    #[inline(never)]
    fn unusual_int(&self, number: i64) -> Result<i64, TimeProblem> {
        if self.reads_digits {
            return self.text(&number.to_string());
        }
        let (factor, places) = self.unit_of(number.into())?.size();
        number.checked_mul(factor * 10_i64.pow(places)).ok_or(TimeProblem::Range)
    }

    /// Parses a JSON number as a timestamp.
    pub fn number(&self, number: &str) -> Result<i64, TimeProblem> {
        if self.reads_digits {
            return self.text(number);
        }
        let (mantissa, exponent) = decimal(number).ok_or(TimeProblem::Form)?;
        self.scaled(mantissa, exponent)
    }

    /// Parses a string as a timestamp, with a fast path for RFC 3339.
    #[inline(always)]
    pub fn text(&self, text: &str) -> Result<i64, TimeProblem> {
        match parse_rfc3339(text.as_bytes()) {
            Some(ns) if self.notation.format.is_none() => Ok(ns),
            _ => self.unusual_text(text),
        }
    }

    fn of_fixed_format(&self, text: &str) -> Option<i64> {
        let moment = match self.fixed_format.as_ref()?.parse(text.as_bytes())? {
            (local, Some(offset)) => offset.to_timestamp(local),
            (local, None) => self.in_zone(self.zone.as_ref()?, local),
        };
        in_range(moment.ok()?).ok()
    }

    #[inline(never)]
    fn unusual_text(&self, text: &str) -> Result<i64, TimeProblem> {
        if let Some(ns) = self.of_fixed_format(text) {
            return Ok(ns);
        }
        let text = text.trim();
        let plain = parse_rfc3339(text.as_bytes());
        if let Some(format) = &self.notation.format {
            let next_day = || self.formatted(format, &replace_hour_24(text)?, 1);
            return self.formatted(format, text, 0).or(plain).or_else(next_day).ok_or(TimeProblem::Format);
        }
        if let Some(ns) = plain {
            return Ok(ns);
        }
        match decimal(text) {
            Some((mantissa, exponent)) => match numeric_ambiguity(text).filter(|_| self.notation.unit.is_none()) {
                Some(problem) => Err(problem),
                None => self.scaled(mantissa, exponent),
            },
            None => match (self.lenient_rfc3339(text, 0), replace_hour_24(text)) {
                (Err(_), Some(text)) => self.lenient_rfc3339(&text, 1),
                (read, _) => read,
            },
        }
    }

    /// Returns the specified or inferred unit of a number.
    fn unit_of(&self, number: i128) -> Result<TimeUnit, TimeProblem> {
        if self.has_open_ends && is_open_end_number(number) {
            // Its magnitude would be mistaken for a valid time in a finer unit.
            return Err(TimeProblem::Range);
        }
        let unit = self.notation.unit.unwrap_or_else(|| TimeUnit::from_magnitude(number));
        let is_small = self.notation.unit.is_none() && unit == TimeUnit::Milliseconds;
        if is_small && number < 0 { Err(TimeProblem::Negative) } else { Ok(unit) }
    }

    /// Converts `mantissa * 10^exponent` to a timestamp.
    fn scaled(&self, mantissa: i128, exponent: i32) -> Result<i64, TimeProblem> {
        let unit = self.unit_of(shifted(mantissa, exponent).ok_or(TimeProblem::Range)?)?;
        let (factor, places) = unit.size();
        let ns = shifted(mantissa * i128::from(factor), exponent.saturating_add_unsigned(places));
        ns.and_then(|ns| ns.try_into().ok()).ok_or(TimeProblem::Range)
    }

    /// Parses RFC 3339 variants and adds `days`. Accepts an offset without a colon, missing seconds, a decimal comma,
    /// `UTC`, a space before the zone, and a bracketed zone name. If a zone is specified, also accepts a local time or
    /// a bare date.
    fn lenient_rfc3339(&self, text: &str, days: i64) -> Result<i64, TimeProblem> {
        let at = text.len().saturating_sub(3);
        let (text, is_utc) = match text.split_at_checked(at) {
            Some((before, zone)) if ["UTC", "GMT"].iter().any(|utc| zone.eq_ignore_ascii_case(utc)) => {
                (before.trim_end(), true)
            }
            _ => (text, false),
        };
        let text = match text.rsplit_once(' ') {
            Some((before, zone)) if zone.starts_with(['+', '-', 'Z']) => format!("{before}{zone}"),
            _ => text.to_string(),
        };
        if text.ends_with(']') && days == 0 {
            let zoned = DateTimeParser::new().parse_zoned_datetime_with(&TimeZoneDatabase::bundled(), &text);
            return in_range(zoned.map_err(|_| TimeProblem::Form)?.timestamp());
        }
        let pieces = Pieces::parse(&text).map_err(|_| TimeProblem::Form)?;
        let time = pieces.time().unwrap_or(Time::midnight());
        if time.second() == 59 && text.contains(":60") {
            // jiff clamps second 60 to 59. Valid leap seconds were already handled by the strict parser.
            return Err(TimeProblem::Form);
        }
        let local = add_days(DateTime::from_parts(pieces.date(), time), days).ok_or(TimeProblem::Range)?;
        let offset = match (pieces.to_numeric_offset(), is_utc) {
            (Some(_), true) => return Err(TimeProblem::Form),
            (Some(offset), false) => Some(offset),
            (None, true) => Some(Offset::UTC),
            (None, false) => None,
        };
        let moment = match (offset, &self.zone) {
            (Some(offset), _) => offset.to_timestamp(local),
            (None, Some(zone)) => self.in_zone(zone, local),
            (None, None) => return Err(TimeProblem::Zone),
        };
        in_range(moment.map_err(|_| TimeProblem::Range)?)
    }

    /// Parses `text` with a format and adds `days`.
    fn formatted(&self, format: &str, text: &str, days: i64) -> Option<i64> {
        let (mut parts, abbreviation) = parse_format(format, text).ok()?;
        if self.lacks_year {
            return self.in_recent_year(&mut parts, abbreviation, days, Timestamp::now());
        }
        in_range(self.moment(&parts, abbreviation, days)?).ok()
    }

    /// Returns the latest time with these parts that is not in the future.
    fn in_recent_year(
        &self,
        parts: &mut BrokenDownTime,
        abbreviation: Option<&str>,
        days: i64,
        now: Timestamp,
    ) -> Option<i64> {
        let limit = now.checked_add(CLOCK_TOLERANCE).ok()?;
        let year = Offset::UTC.to_datetime(now).year();
        let moment = (year - YEARS_BACK..=year + 1).rev().find_map(|year| {
            parts.set_year(Some(year)).ok()?;
            self.moment(parts, abbreviation, days).filter(|moment| *moment <= limit)
        });
        in_range(moment?).ok()
    }

    fn moment(&self, parts: &BrokenDownTime, abbreviation: Option<&str>, days: i64) -> Option<Timestamp> {
        if has_zone(parts) {
            let zoned = parts.to_zoned_datetime_with(&TimeZoneDatabase::bundled()).ok()?;
            return Some(zoned.checked_add(days.days()).ok()?.timestamp());
        }
        let local = add_days(parts.to_datetime().ok()?, days)?;
        let zone = self.zone.as_ref()?;
        match abbreviation {
            None => self.in_zone(zone, local).ok(),
            Some(abbreviation) => abbreviated(zone, local, abbreviation),
        }
    }

    /// Returns whether times depend on the wall clock, because the format has no year.
    pub fn lacks_year(&self) -> bool {
        self.lacks_year
    }

    /// Describes an error and how to fix it.
    pub fn explain(&self, problem: TimeProblem) -> String {
        let format = self.notation.format.as_deref().unwrap_or_default();
        match problem {
            TimeProblem::Kind => "it is neither a string nor a number".into(),
            TimeProblem::Form => {
                "its format is not recognized; specify it: .from(…, time_format: \"%d.%m.%Y %H:%M\", time_zone: \"Europe/Berlin\")"
                    .into()
            }
            TimeProblem::Format => format!("it does not match time_format: {format:?}"),
            TimeProblem::Zone => {
                "it has no time zone; specify one: .from(…, time_zone: \"Europe/Berlin\")".into()
            }
            TimeProblem::Digits(format) => format!(
                "it could be a number or a date; specify which: .from(…, time_format: \"{format}\", time_zone: \
                 \"Europe/Berlin\") or .from(…, time_unit: \"ms\")"
            ),
            TimeProblem::Serial => {
                "it could be a time in ms or a spreadsheet date; format the column as a date in the spreadsheet, or \
                 specify the unit: .from(…, time_unit: \"ms\")"
                    .into()
            }
            TimeProblem::Negative => {
                "a small negative number is a timestamp only if its unit is specified: .from(…, time_unit: \"s\")".into()
            }
            TimeProblem::Range => {
                "it is not within the years 1677 to 2262; a number may need its unit: .from(…, time_unit: \"ms\")"
                    .into()
            }
        }
    }
}

/// Returns whether `number` is 0001-01-01 or 9999-12-31, in seconds or a finer unit.
fn is_open_end_number(number: i128) -> bool {
    let in_seconds = [0, 3, 6, 9].map(|places| number / 10_i128.pow(places));
    in_seconds.iter().any(|seconds| OPEN_END_SECONDS.iter().any(|day| day.contains(seconds)))
}

fn in_range(moment: Timestamp) -> Result<i64, TimeProblem> {
    moment.as_nanosecond().try_into().map_err(|_| TimeProblem::Range)
}

/// Like `strtime::parse`, but also reads a zone abbreviation for `%Z`.
fn parse_format<'t>(format: &str, text: &'t str) -> Result<(BrokenDownTime, Option<&'t str>), jiff::Error> {
    let is_directive = |at: &usize| format[..*at].bytes().rev().take_while(|byte| *byte == b'%').count() % 2 == 0;
    let Some(at) = format.match_indices("%Z").map(|(at, _)| at).find(is_directive) else {
        return Ok((strtime::parse(format, text)?, None));
    };
    let (_, start) = BrokenDownTime::parse_prefix(&format[..at], text)?;
    let (before, rest) = text.split_at_checked(start).unwrap_or((text, ""));
    let length = match rest.strip_prefix(['+', '-']) {
        Some(digits) => 1 + digits.bytes().take_while(u8::is_ascii_digit).count(),
        None => rest.bytes().take_while(u8::is_ascii_alphabetic).count(),
    };
    let (abbreviation, after) = rest.split_at(length);
    let parts = strtime::parse(format!("{}_{}", &format[..at], &format[at + 2..]), format!("{before}_{after}"))?;
    Ok((parts, Some(abbreviation)))
}

/// Abbreviations are not unique, so only those of UTC and the one that `zone` has at that time are accepted.
fn abbreviated(zone: &TimeZone, local: DateTime, abbreviation: &str) -> Option<Timestamp> {
    if matches!(abbreviation, "UTC" | "GMT" | "Z") {
        return Offset::UTC.to_timestamp(local).ok();
    }
    let occurrences = [zone.to_ambiguous_timestamp(local).earlier(), zone.to_ambiguous_timestamp(local).later()];
    let fits = |moment: &Timestamp| {
        zone.to_datetime(*moment) == local && zone.to_offset_info(*moment).abbreviation() == abbreviation
    };
    occurrences.into_iter().flatten().find(fits)
}

fn has_zone(parts: &BrokenDownTime) -> bool {
    parts.timestamp().is_some() || parts.offset().is_some() || parts.iana_time_zone().is_some()
}

/// Returns `number * 10^places`, rounded down, or `None` on overflow.
fn shifted(number: i128, places: i32) -> Option<i128> {
    let power = 10_i128.checked_pow(places.unsigned_abs());
    match power {
        Some(power) if places < 0 => Some(number.div_euclid(power)),
        Some(power) => number.checked_mul(power),
        None if places < 0 || number == 0 => Some(if number < 0 { -1 } else { 0 }),
        None => None,
    }
}

/// Parses a decimal number into a mantissa and a base-10 exponent.
fn decimal(text: &str) -> Option<(i128, i32)> {
    if !is_number(text) {
        return None;
    }
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    // Saturate an exponent that overflows, since it is far outside the timestamp range anyway.
    let far = if exponent.starts_with('-') { i32::MIN } else { i32::MAX };
    let exponent = exponent.parse().unwrap_or(far);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole = whole.trim_start_matches(['+', '-']).trim_start_matches('0');
    let digits = whole.bytes().chain(fraction.bytes()).take(DIGITS);
    let mantissa = digits.fold(0_i128, |number, digit| number * 10 + i128::from(digit - b'0'));
    let places = whole.len() as i64 - (whole.len() + fraction.len()).min(DIGITS) as i64;
    let exponent = exponent.saturating_add(places.try_into().ok()?);
    Some((if text.starts_with('-') { -mantissa } else { mantissa }, exponent))
}

/// Returns the ambiguity, if any, of a numeric string that could mean something other than epoch time.
pub fn numeric_ambiguity(number: &str) -> Option<TimeProblem> {
    let format = match number.len() {
        8 => "%Y%m%d",
        10 => "%Y%m%d%H",
        12 => "%Y%m%d%H%M",
        _ => "%Y%m%d%H%M%S",
    };
    if is_date(number) { Some(TimeProblem::Digits(format)) } else { is_serial(number).then_some(TimeProblem::Serial) }
}

/// Returns whether the digits are a `YYYYMMDD` date from 1900 to 2099, with optional hours, minutes and seconds. From
/// 2033 on, epoch seconds can look like `YYYYMMDDhh`.
fn is_date(digits: &str) -> bool {
    let part = |from: usize, length: usize| digits.get(from..from + length).and_then(|part| part.parse::<i8>().ok());
    let day = || date_of(part(0, 2)?, part(2, 2)?, part(4, 2)?, part(6, 2)?);
    let has_hour = || part(8, 2).is_some_and(|hour| hour < 24) && digits.starts_with("20");
    (matches!(digits.len(), 8 | 12 | 14) || digits.len() == 10 && has_hour())
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && day().is_some()
}

/// Returns whether `number` is a fractional spreadsheet serial date between 1954 and 2119.
fn is_serial(number: &str) -> bool {
    let parts = number.split_once('.').filter(|(day, part)| day.len() == 5 && part.len() > 2);
    parts.is_some_and(|(day, part)| {
        part.bytes().all(|byte| byte.is_ascii_digit())
            && day.parse().is_ok_and(|day: u32| (20_000..80_000).contains(&day))
    })
}

/// Rewrites `24:00` to `00:00` on the same date. The caller adds a day.
fn replace_hour_24(text: &str) -> Option<String> {
    let at = text.match_indices("24:00").map(|(at, _)| at).find(|at| {
        let ends_word = |c: char| !c.is_ascii_digit() && c != ':';
        let seconds = &text[at + 5..];
        let rest = seconds.strip_prefix(":00").unwrap_or(seconds);
        text[..*at].chars().next_back().is_some_and(ends_word)
            && !rest.starts_with(|c: char| c.is_ascii_digit() || c == ':')
    })?;
    Some(format!("{}00{}", &text[..at], &text[at + 2..]))
}

fn add_days(time: DateTime, days: i64) -> Option<DateTime> {
    time.checked_add(days.days()).ok()
}

fn date_of(century: i8, year: i8, month: i8, day: i8) -> Option<Date> {
    let year = i16::from(century) * 100 + i16::from(year);
    Date::new(year, month, day).ok().filter(|_| matches!(century, 19 | 20))
}

/// Checks that a sample time round-trips through the format. Returns the formatted sample, and whether it lacks the year.
fn check_format(format: &str, has_own_zone: bool) -> Result<(String, bool), String> {
    let zone = time_zone::find("Europe/Berlin").ok_or("there are no time zones")?;
    let sample = date(2001, 2, 3).at(16, 5, 6, 0).to_zoned_datetime(zone).map_err(|error| error.to_string())?;
    let written = strtime::format(format, &sample).map_err(|error| error.to_string())?;
    let (mut parts, _) = parse_format(format, &written).map_err(|error| error.to_string())?;
    let lacks_year = parts.timestamp().is_none() && parts.year().is_none() && parts.iso_week_year().is_none();
    if lacks_year {
        parts.set_year(Some(sample.year())).map_err(|error| error.to_string())?;
    }
    if parts.timestamp().is_none() {
        let read = parts.to_datetime().map_err(|error| error.to_string())?;
        if read.date() != sample.date() || (parts.hour().is_some() && read.hour() != sample.hour()) {
            return Err(format!("its output {written:?} is ambiguous"));
        }
    }
    if !has_zone(&parts) && !has_own_zone {
        return Err("it has no time zone, and time_zone: is not set".into());
    }
    Ok((written, lacks_year))
}

#[cfg(test)]
mod tests;
