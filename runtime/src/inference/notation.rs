//! Infers the format and time zone of timestamps that are not RFC 3339.

use rarog_plan::time_zone;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use rarog_plan::value::written_time::{TimeNotation, TimeReader};
use std::ops::RangeInclusive;
use std::time::{SystemTime, UNIX_EPOCH};

/// The candidate formats, where `None` is RFC 3339 without a zone. The order of day and month is inferred only if the
/// other order fails to parse.
const FORMATS: [Option<&str>; 10] = [
    None,
    Some("%d.%m.%Y %H:%M:%S"),
    Some("%d.%m.%Y %H:%M"),
    Some("%d.%m.%Y"),
    Some("%Y/%m/%d %H:%M:%S"),
    Some("%Y/%m/%d %H:%M"),
    Some("%d/%m/%Y %H:%M:%S"),
    Some("%m/%d/%Y %H:%M:%S"),
    Some("%d/%m/%Y %H:%M"),
    Some("%m/%d/%Y %H:%M"),
];

/// How far a timestamp may differ from its arrival time and still count as current.
const TOLERANCE_S: i64 = 180;
/// UTC offsets range from -12:00 to +14:00.
const OFFSETS_S: RangeInclusive<i64> = -12 * 3600 - TOLERANCE_S..=14 * 3600 + TOLERANCE_S;
const NS_PER_S: i64 = 1_000_000_000;

/// The formats that match a field's values so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FittingFormats {
    /// A bit set of the formats that match all values.
    formats: u16,
    /// For each format, the maximum lead of a value (parsed as UTC) over its arrival time, in seconds.
    leads: [Option<i64>; FORMATS.len()],
}

impl Default for FittingFormats {
    fn default() -> FittingFormats {
        FittingFormats { formats: (1 << FORMATS.len()) - 1, leads: [None; FORMATS.len()] }
    }
}

fn read(text: &str, format: Option<&str>, zone: &str) -> Option<i64> {
    let notation = TimeNotation { zone: Some(zone.into()), format: format.map(Into::into), ..TimeNotation::default() };
    Some(TimeReader::try_from(notation).ok()?.text(text).ok()? / NS_PER_S)
}

fn epoch_seconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64
}

impl FittingFormats {
    /// Eliminates the formats that do not match `text`.
    pub fn observe(&mut self, text: &str, arrival: SystemTime) {
        for (bit, format) in FORMATS.iter().enumerate() {
            let fits = self.formats & 1 << bit != 0 && text.parse::<f64>().is_err();
            match fits.then(|| read(text, *format, "UTC")).flatten() {
                Some(time) => self.leads[bit] = self.leads[bit].max(Some(time - epoch_seconds(arrival))),
                None => self.formats &= !(1 << bit),
            }
        }
    }

    /// Keeps the formats that match in both sets.
    pub fn join(&mut self, other: FittingFormats) {
        self.formats &= other.formats;
        for (lead, other) in self.leads.iter_mut().zip(other.leads) {
            *lead = other.max(*lead);
        }
    }

    /// Returns the `.from` parameters if exactly one format matches. Live records are assumed to be stamped with their
    /// arrival time.
    pub fn parameters(self, is_live: bool) -> Option<String> {
        let bit = self.formats.checked_ilog2().filter(|_| self.formats.count_ones() == 1)? as usize;
        let format = FORMATS[bit].map(|format| format!("time_format: \"{format}\", ")).unwrap_or_default();
        let own = local_zone();
        let contradicted = self.leads[bit].and_then(|lead| other_offset(lead, own_offset(&own)?, is_live));
        let zone = contradicted.map_or(own, |offset| {
            format!("{}{:02}:{:02}", if offset < 0 { '-' } else { '+' }, offset.abs() / 3600, offset.abs() / 60 % 60)
        });
        Some(format!("{format}time_zone: \"{zone}\""))
    }
}

/// Returns the UTC offset implied by `lead`, if it contradicts the local offset.
fn other_offset(lead: i64, own: i64, is_live: bool) -> Option<i64> {
    let nearest = (lead + 450).div_euclid(900) * 900;
    let is_future = lead > own + TOLERANCE_S;
    // Half-hour and 45-minute zones are ahead of UTC, with rare exceptions.
    let is_zone = (lead - nearest).abs() <= TOLERANCE_S && (nearest % 3600 == 0 || is_future);
    match (is_zone && (is_live || is_future), is_future) {
        _ if !OFFSETS_S.contains(&lead) => None,
        (true, _) => Some(nearest).filter(|offset| *offset != own),
        (false, true) => Some((lead + 3599).div_euclid(3600) * 3600),
        (false, false) => None,
    }
}

/// Returns the present UTC offset of a zone, in seconds.
fn own_offset(zone: &str) -> Option<i64> {
    let now = epoch_seconds(SystemTime::now());
    let text = to_text(&Value::Time(now * NS_PER_S));
    Some(now - read(text.trim_end_matches('Z'), None, zone)?)
}

/// Returns the name of the local time zone, or UTC if it has none.
fn local_zone() -> String {
    let linked = || {
        let zone = std::fs::read_link("/etc/localtime").ok()?;
        Some(zone.to_str()?.split_once("zoneinfo/")?.1.to_owned())
    };
    let named = std::env::var("TZ").ok().or_else(linked).filter(|zone| time_zone::find(zone).is_some());
    named.unwrap_or_else(|| "UTC".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_does_not_contradict_the_data() {
        const HOUR: i64 = 3600;
        // The timestamps' lead over UTC, the local offset, whether they are live, and the expected offset.
        for (lead, own, is_live, expected) in [
            (2 * HOUR - 5, 0, true, Some(2 * HOUR)),
            (2 * HOUR - 5, 2 * HOUR, true, None),
            (-5 * HOUR - 20, 0, true, Some(-5 * HOUR)),
            (5 * HOUR + 1800, 0, true, Some(5 * HOUR + 1800)),
            (-5 * HOUR - 20, 0, false, None),
            (HOUR + 400, 0, false, Some(2 * HOUR)),
            (-400 * HOUR, 0, true, None),
        ] {
            assert_eq!(other_offset(lead, own, is_live), expected, "{lead} {own} {is_live}");
        }
    }

    #[test]
    fn infers_format_matching_all_values() {
        let found = |texts: &[&str]| {
            let mut formats = FittingFormats::default();
            for text in texts {
                formats.observe(text, SystemTime::now());
            }
            formats.parameters(false).map(|parameters| parameters.replace(&local_zone(), "UTC"))
        };
        for (texts, expected) in [
            (&["2026-05-01T10:00:00"][..], Some("time_zone: \"UTC\"")),
            (&["01.05.2026 10:00:00"], Some("time_format: \"%d.%m.%Y %H:%M:%S\", time_zone: \"UTC\"")),
            (&["01/05/2026 10:00", "13/05/2026 10:00"], Some("time_format: \"%d/%m/%Y %H:%M\", time_zone: \"UTC\"")),
            (&["01/05/2026 10:00"], None),
            (&["01.05.2026 10:00", "soon"], None),
            (&["1.5"], None),
            (&["21,5"], None),
        ] {
            assert_eq!(found(texts).as_deref(), expected, "{texts:?}");
        }
    }
}
