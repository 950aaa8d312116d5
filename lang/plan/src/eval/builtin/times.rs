//! Calendar functions: `year` to `add_time`. The time zone is the last argument, and UTC if it is omitted.

use super::cache::CompiledCache;
use crate::plan::Builtin;
use crate::time_zone;
use crate::value::Value;
use crate::value::written_time::{TimeNotation, TimeReader};
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use std::cell::RefCell;
use std::sync::Arc;

pub const CALENDAR_UNITS: [&str; 6] = ["minute", "hour", "day", "week", "month", "year"];
const NS_PER_SECOND: i64 = 1_000_000_000;

/// A format, and the name of a zone.
type NotationKey = (Arc<str>, Option<Arc<str>>);

thread_local! {
    static ZONES: RefCell<CompiledCache<String, TimeZone>> = RefCell::new(CompiledCache::new());
    static READERS: RefCell<CompiledCache<NotationKey, TimeReader>> = RefCell::new(CompiledCache::new());
}

/// Evaluates a calendar function. `None` means null.
pub(super) fn call(function: Builtin, args: &[Value]) -> Option<Value> {
    match (function, args) {
        (Builtin::ParseTime, [Value::Str(text), Value::Str(format), zone @ ..]) => {
            let zone = zone_name(zone)?.cloned();
            let bytes = format.len() + zone.as_ref().map_or(0, |zone| zone.len());
            let compile = || reader(format, zone.clone()).ok();
            READERS
                .with_borrow_mut(|cache| cache.get(&(format.clone(), zone.clone()), bytes, None, compile))?
                .text(text)
                .ok()
                .map(Value::Time)
        }
        (Builtin::FormatTime, [Value::Time(ns), Value::Str(format), zone @ ..]) => {
            format_time(*ns, format, find_zone(zone)?).ok().map(|text| Value::Str(text.into()))
        }
        (Builtin::StartOf, [Value::Time(ns), Value::Str(unit), zone @ ..]) => {
            start_of(*ns, unit, &find_zone(zone)?).map(Value::Time)
        }
        (Builtin::AddTime, [Value::Time(ns), Value::Int(days), Value::Int(months), zone @ ..]) => {
            add_time(*ns, *days, *months, &find_zone(zone)?).map(Value::Time)
        }
        (_, [Value::Time(ns), zone @ ..]) => part(function, local(*ns, &find_zone(zone)?)?).map(Value::Int),
        _ => None,
    }
}

/// Returns `None` if the optional argument is not a string.
fn zone_name(argument: &[Value]) -> Option<Option<&Arc<str>>> {
    match argument {
        [] => Some(None),
        [Value::Str(name)] => Some(Some(name)),
        _ => None,
    }
}

fn find_zone(argument: &[Value]) -> Option<TimeZone> {
    let Some(name) = zone_name(argument)? else { return Some(TimeZone::UTC) };
    let zone = ZONES.with_borrow_mut(|cache| cache.get(&**name, name.len(), None, || time_zone::find(name)))?;
    Some((*zone).clone())
}

pub fn reader(format: &Arc<str>, zone: Option<Arc<str>>) -> Result<TimeReader, String> {
    let notation = TimeNotation { unit: None, zone: zone.or_else(|| Some("UTC".into())), format: Some(format.clone()) };
    let reader = TimeReader::try_from(notation)?;
    if reader.lacks_year() {
        return Err("it has no year; add one to the text, or use time_format: in the .from".into());
    }
    Ok(reader)
}

pub fn format_time(ns: i64, format: &str, zone: TimeZone) -> Result<String, jiff::Error> {
    strtime::format(format, &Timestamp::from_nanosecond(ns.into())?.to_zoned_datetime(zone))
}

fn local(ns: i64, zone: &TimeZone) -> Option<DateTime> {
    Some(zone.to_datetime(Timestamp::from_nanosecond(ns.into()).ok()?))
}

fn part(function: Builtin, time: DateTime) -> Option<i64> {
    Some(match function {
        Builtin::Year => time.year().into(),
        Builtin::Month => time.month().into(),
        Builtin::Day => time.day().into(),
        Builtin::Weekday => time.weekday().to_monday_one_offset().into(),
        Builtin::Hour => time.hour().into(),
        Builtin::Minute => time.minute().into(),
        Builtin::Second => time.second().into(),
        _ => return None,
    })
}

fn start_of(ns: i64, unit: &str, zone: &TimeZone) -> Option<i64> {
    let time = local(ns, zone)?;
    let into_minute = i64::from(time.second()) * NS_PER_SECOND + i64::from(time.subsec_nanosecond());
    let midnight = |date: Date| zone.to_timestamp(date.at(0, 0, 0, 0)).ok()?.as_nanosecond().try_into().ok();
    match unit {
        // Subtract from the instant, because a local hour is ambiguous when daylight saving time ends.
        "minute" => ns.checked_sub(into_minute),
        "hour" => ns.checked_sub(into_minute + i64::from(time.minute()) * 60 * NS_PER_SECOND),
        "day" => midnight(time.date()),
        "week" => midnight(time.date().checked_sub(Span::new().days(time.weekday().to_monday_zero_offset())).ok()?),
        "month" => midnight(time.date().first_of_month()),
        "year" => midnight(time.date().first_of_year()),
        _ => None,
    }
}

fn add_time(ns: i64, days: i64, months: i64, zone: &TimeZone) -> Option<i64> {
    let time = local(ns, zone)?;
    // A span has one sign, so the months and days are added separately.
    let moved = time.checked_add(Span::new().try_months(months).ok()?).ok()?;
    let moved = moved.checked_add(Span::new().try_days(days).ok()?).ok()?;
    // A repeated local time would otherwise become its first occurrence.
    if moved == time {
        return Some(ns);
    }
    zone.to_timestamp(moved).ok()?.as_nanosecond().try_into().ok()
}
