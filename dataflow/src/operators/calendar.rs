//! Where windows begin that go by a calendar and the clocks of a zone (docs/language.md, "Calendars and time zones").
//!
//! Time is cut into *slots*, numbered one after the other: a tumbling window is a slot, a sliding one several.
//!
//! ```text
//! clocks show   00:00   01:00   03:00   04:00        00:00   01:00   02:00   02:00   03:00   04:00
//! slots of 1h   │   0   │   1   │   2   │   3        │   0   │   1   │   2   │   3   │   4   │   5
//! slots of 2h   │   0           │   1   │   2        │   0           │   1                   │   2
//!                               └ an hour is skipped                         └ an hour comes again
//! ```
//! Between two changes of the clocks slots are equally long, so only the first of such a run is kept. Invariant: slots follow
//! each other without gaps, and none is empty.

use jiff::Timestamp;
use jiff::civil::date;
use jiff::tz::{Offset, TimeZone};
use parking_lot::Mutex;
use rarog_lang::plan::{Calendar, Period};
use std::sync::{Arc, Weak};

/// Years that hold all times of i64.
const YEARS: std::ops::RangeInclusive<i16> = 1677..=2262;

/// The slots of all times of i64.
#[derive(Debug)]
pub struct Slots {
    runs: Vec<SlotRun>,
    /// Length of the slots of a run, ns. Time before the first run and behind the last one is cut likewise.
    width: i64,
}

/// Slots of equal length, up to the next run.
#[derive(Debug)]
struct SlotRun {
    /// Where the first one begins, ns.
    begin: i64,
    number: i64,
}

/// What the clocks show when slots begin, in ns since their 1970-01-01 00:00.
enum Beginnings {
    /// Multiples of a width, and so much more.
    Every { width: i64, offset: i64 },
    /// These, in order.
    Listed(Vec<i128>),
}

/// Clocks are set.
#[derive(Clone, Copy)]
struct ClockChange {
    /// When, ns.
    at: i64,
    /// How far they are ahead of UTC from then on, ns.
    ahead: i64,
}

/// Slots that are in use: they are the same for all threads and pipelines.
static SHARED: Mutex<Vec<(Calendar, Weak<Slots>)>> = Mutex::new(Vec::new());

impl Slots {
    /// Those of a calendar in its zone.
    pub fn of(calendar: &Calendar, zone: &TimeZone) -> Arc<Slots> {
        let mut shared = SHARED.lock();
        shared.retain(|(_, slots)| slots.strong_count() > 0);
        let known = shared.iter().find(|(of, _)| of == calendar).and_then(|(_, slots)| slots.upgrade());
        known.unwrap_or_else(|| {
            let slots = Arc::new(Slots::cut(calendar, &clock_changes(zone)));
            shared.push((calendar.clone(), Arc::downgrade(&slots)));
            slots
        })
    }

    fn cut(calendar: &Calendar, changes: &[ClockChange]) -> Slots {
        let beginnings = Beginnings::of(calendar);
        let width = calendar.period.even().map_or(calendar.period.length().1, |(_, slide, _)| slide);
        let mut slots = Slots { runs: Vec::new(), width };
        // Numbers of slots of any width fit into i64.
        let mut number = i128::from(i64::MIN.div_euclid(width));
        let mut before = changes.first().map_or(0, |change| change.ahead);
        for (index, ClockChange { at, ahead }) in changes.iter().copied().enumerate() {
            let until = changes.get(index + 1).map_or(i128::from(i64::MAX) + 1, |next| next.at.into());
            let at = i128::from(at);
            let ahead = i128::from(ahead);
            let would_show = at + i128::from(before);
            let shows = at + ahead;
            // What the clocks show again begins a slot only if a whole one fits into it.
            let comes_again = would_show - shows >= width.into();
            let next = beginnings.from(if comes_again { shows } else { shows.max(would_show) });
            let skipped = beginnings.from(would_show).is_some_and(|skipped| skipped < shows);
            if skipped && next != Some(shows) {
                number = slots.add(number, at..at + 1);
            }
            let mut next = next.map(|shown| shown - ahead);
            while let Some(begin) = next.filter(|begin| *begin < until) {
                let end = if let Beginnings::Every { .. } = beginnings { until } else { begin + 1 };
                number = slots.add(number, begin..end);
                next = beginnings.from(end + ahead).map(|shown| shown - ahead);
            }
            before = ahead as i64;
        }
        slots
    }

    /// Adds slots that begin in a stretch of time, the first at its beginning; the number behind them.
    fn add(&mut self, number: i128, stretch: std::ops::Range<i128>) -> i128 {
        // Slots that go on as those before them are of the same run.
        if self.runs.is_empty() || self.begin(number) != stretch.start {
            self.runs.push(SlotRun { begin: stretch.start as i64, number: number as i64 });
        }
        number + (stretch.end - stretch.start - 1) / i128::from(self.width) + 1
    }

    /// The number of the slot that a time lies in.
    pub fn number(&self, time: i128) -> i128 {
        let behind = self.runs.partition_point(|run| i128::from(run.begin) <= time);
        let run = &self.runs[behind.saturating_sub(1)];
        let number = i128::from(run.number) + (time - i128::from(run.begin)).div_euclid(self.width.into());
        // The last slot of a run may be longer than the others.
        let next = self.runs.get(behind.max(1)).map(|next| i128::from(next.number) - 1);
        next.map_or(number, |last| number.min(last))
    }

    /// Where the slot with a number begins.
    pub fn begin(&self, number: i128) -> i128 {
        let behind = self.runs.partition_point(|run| i128::from(run.number) <= number);
        let run = &self.runs[behind.saturating_sub(1)];
        i128::from(run.begin) + (number - i128::from(run.number)) * i128::from(self.width)
    }
}

impl Beginnings {
    fn of(calendar: &Calendar) -> Beginnings {
        if let Some((_, slide, first)) = calendar.period.even() {
            return Beginnings::Every { width: slide, offset: first + calendar.offset };
        }
        let months = if calendar.period == Period::Year { 1..=1 } else { 1..=12 };
        let firsts = YEARS.flat_map(|year| months.clone().map(move |month| date(year, month, 1).at(0, 0, 0, 0)));
        let shown = firsts.filter_map(|first| Offset::UTC.to_timestamp(first).ok());
        Beginnings::Listed(shown.map(|shown| shown.as_nanosecond() + i128::from(calendar.offset)).collect())
    }

    /// The first one that is not before this.
    fn from(&self, shown: i128) -> Option<i128> {
        match self {
            Beginnings::Every { width, offset } => {
                let width = i128::from(*width);
                let offset = i128::from(*offset);
                Some(offset - (offset - shown).div_euclid(width) * width)
            }
            Beginnings::Listed(listed) => listed.get(listed.partition_point(|listed| *listed < shown)).copied(),
        }
    }
}

/// The clocks of a zone from the first time of i64 on.
fn clock_changes(zone: &TimeZone) -> Vec<ClockChange> {
    let ahead = |offset: Offset| i64::from(offset.seconds()) * 1_000_000_000;
    let first = Timestamp::from_nanosecond(i64::MIN.into()).unwrap_or(Timestamp::MIN);
    let mut changes = vec![ClockChange { at: i64::MIN, ahead: ahead(zone.to_offset(first)) }];
    for change in zone.following(first) {
        let Ok(at) = i64::try_from(change.timestamp().as_nanosecond()) else { break };
        changes.push(ClockChange { at, ahead: ahead(change.offset()) });
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_lang::plan::DAY;
    use rarog_lang::time_zone;

    const HOUR: i64 = DAY / 24;

    fn calendar(period: Period, offset: i64, zone: &str) -> Calendar {
        Calendar { period, offset, time_zone: Some(zone.into()) }
    }

    fn every(slide: i64) -> Period {
        Period::Time { size: slide, slide }
    }

    fn at(text: &str) -> i128 {
        text.parse::<Timestamp>().expect("a time").as_nanosecond()
    }

    /// Lengths in hours of the slots from one that a time lies in.
    fn hours(calendar: &Calendar, from: &str, count: i128) -> Vec<f64> {
        let zone = time_zone::find(calendar.time_zone.as_deref().unwrap_or("UTC")).expect("a zone");
        let slots = Slots::of(calendar, &zone);
        let first = slots.number(at(from));
        let length = |number| (slots.begin(number + 1) - slots.begin(number)) as f64 / HOUR as f64;
        (first..first + count).map(length).collect()
    }

    #[test]
    fn days_are_those_of_the_place() {
        let day = calendar(every(DAY), 0, "Europe/Berlin");
        assert_eq!(hours(&day, "2026-03-28T12:00:00Z", 3), [24.0, 23.0, 24.0]);
        assert_eq!(hours(&day, "2026-10-24T12:00:00Z", 3), [24.0, 25.0, 24.0]);
        // Midnight is skipped, and comes twice.
        let azores = calendar(every(DAY), 0, "Atlantic/Azores");
        assert_eq!(hours(&azores, "2026-03-28T12:00:00Z", 3), [24.0, 23.0, 24.0]);
        assert_eq!(hours(&azores, "2026-10-24T12:00:00Z", 3), [24.0, 25.0, 24.0]);
        // The 30th of December did not take place.
        assert_eq!(hours(&calendar(every(DAY), 0, "Pacific/Apia"), "2011-12-29T12:00:00Z", 2), [24.0, 24.0]);
        // From 02:30, which is skipped in March and comes twice in October.
        let late = calendar(every(DAY), HOUR * 5 / 2, "Europe/Berlin");
        assert_eq!(hours(&late, "2026-03-28T12:00:00Z", 3), [23.5, 23.5, 24.0]);
        assert_eq!(hours(&late, "2026-10-24T12:00:00Z", 3), [24.0, 25.0, 24.0]);
    }

    #[test]
    fn short_slots_come_again_with_the_hour() {
        let berlin = |hours| calendar(every(HOUR * hours), 0, "Europe/Berlin");
        assert_eq!(hours(&berlin(1), "2026-10-24T23:30:00Z", 4), [1.0; 4]);
        assert_eq!(hours(&berlin(2), "2026-10-24T22:30:00Z", 3), [2.0, 3.0, 2.0]);
        assert_eq!(hours(&berlin(2), "2026-03-28T23:30:00Z", 3), [2.0, 1.0, 2.0]);
        assert_eq!(hours(&berlin(6), "2026-10-24T22:30:00Z", 4), [7.0, 6.0, 6.0, 6.0]);
        // Clocks are set by half an hour.
        let howe = calendar(every(HOUR), 0, "Australia/Lord_Howe");
        assert_eq!(hours(&howe, "2026-04-04T14:10:00Z", 3), [1.5, 1.0, 1.0]);
        assert_eq!(hours(&howe, "2026-10-03T15:10:00Z", 3), [1.0, 0.5, 1.0]);
    }

    #[test]
    fn months_and_years_have_their_lengths() {
        let month = calendar(Period::Month, 6 * HOUR, "Europe/Berlin");
        assert_eq!(hours(&month, "2024-01-15T00:00:00Z", 4), [744.0, 696.0, 743.0, 720.0]);
        assert_eq!(hours(&calendar(Period::Year, 0, "Asia/Kolkata"), "2027-06-01T00:00:00Z", 2), [8760.0, 8784.0]);
        assert_eq!(hours(&calendar(Period::Week, 0, "Europe/Berlin"), "2026-10-25T12:00:00Z", 2), [169.0, 168.0]);
    }

    #[test]
    fn slots_follow_each_other_through_all_times() {
        let periods =
            [every(1), every(7 * HOUR), every(DAY), every(i64::MAX), Period::Week, Period::Month, Period::Year];
        for zone in ["Europe/Berlin", "Australia/Lord_Howe", "America/Juneau", "Pacific/Apia", "Asia/Manila"] {
            for period in periods {
                let slots = Slots::of(&calendar(period, 0, zone), &time_zone::find(zone).expect("a zone"));
                let changes = slots.runs.iter().map(|run| i128::from(run.begin));
                for time in changes.chain([i64::MIN.into(), 0, i64::MAX.into()]).flat_map(|time| [time - 1, time]) {
                    let number = slots.number(time);
                    let begin = slots.begin(number);
                    let end = slots.begin(number + 1);
                    assert!(begin <= time && time < end, "{zone} {period:?}: {time} is not in {begin}..{end}");
                    assert_eq!((slots.number(begin), slots.number(end)), (number, number + 1), "{zone} {period:?}");
                }
            }
        }
    }
}
