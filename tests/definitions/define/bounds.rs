//! Time window bounds as in section "Windows" of the reference, recomputed for every record.

use crate::definitions::program::{Calendar, Period, Window};
use crate::definitions::value::SECOND;
use crate::definitions::zones::Zone;

const DAY: i128 = 86_400 * SECOND as i128;

/// Returns the start and end of every window that contains `time`, in order.
pub fn covering(window: Window, time: i64) -> Vec<(i128, i128)> {
    let time = i128::from(time);
    match window {
        Window::Time { size, slide } => {
            let slide = i128::from(slide.unwrap_or(size));
            let size = i128::from(size);
            let last = time.div_euclid(slide) * slide;
            let mut starts: Vec<i128> =
                (0..).map(|back| last - back * slide).take_while(|start| time < start + size).collect();
            starts.reverse();
            starts.into_iter().map(|start| (start, start + size)).collect()
        }
        Window::Calendar(calendar) => calendar_windows(calendar, time),
        Window::Session { .. } | Window::Count { .. } => Vec::new(),
    }
}

fn calendar_windows(calendar: Calendar, time: i128) -> Vec<(i128, i128)> {
    let panes = match calendar.period {
        Period::Time { size, slide } => (size / slide.unwrap_or(size)) as usize,
        _ => 1,
    };
    let mut begins: Vec<i128> = Vec::new();
    let local = local_starts(calendar, time, panes);
    for pair in local.windows(2) {
        begins.extend(utc_starts(calendar.zone, pair[0], pair[1] - pair[0]));
    }
    begins.sort_unstable();
    begins.dedup();
    let pane = begins.iter().rposition(|begin| *begin <= time).expect("they begin long before");
    (pane + 1 - panes..=pane).map(|first| (begins[first], begins[first + panes])).collect()
}

/// Returns the local start times of panes, from well before `time` to well after it.
fn local_starts(calendar: Calendar, time: i128, panes: usize) -> Vec<i128> {
    let every = |width: i128, first: i128| {
        let around = 2 * panes as i128 + 3 * DAY / width + 2;
        let now = time.div_euclid(width);
        (now - around..=now + around).map(|number| first + number * width).collect::<Vec<_>>()
    };
    let local = match calendar.period {
        Period::Time { size, slide } => every(slide.unwrap_or(size).into(), 0),
        // The first day of 1970 was a Thursday.
        Period::Week => every(7 * DAY, -3 * DAY),
        Period::Month => first_days(time, |_| true),
        Period::Year => first_days(time, |month| month == 0),
    };
    local.into_iter().map(|local| local + i128::from(calendar.offset)).collect()
}

/// Returns the first day of each selected month, from 1970 to three years after `time`.
fn first_days(time: i128, wanted: impl Fn(usize) -> bool) -> Vec<i128> {
    let mut days = 0;
    let mut firsts = Vec::new();
    for year in 1970.. {
        let leap = (year % 4 == 0 && year % 100 != 0) || year % 400 == 0;
        for (month, length) in
            [31, 28 + i128::from(leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31].into_iter().enumerate()
        {
            if wanted(month) {
                firsts.push(days * DAY);
            }
            days += length;
        }
        if days * DAY > time + 3 * 366 * DAY {
            break;
        }
    }
    firsts
}

/// Converts a pane's local start time to instants: the first one at which local time reaches it, and any repeat caused
/// by setting the clocks back by at least one pane.
fn utc_starts(zone: Option<&Zone>, local: i128, length: i128) -> Vec<i128> {
    let Some(zone) = zone else { return vec![local] };
    let second = i128::from(SECOND);
    let mut moments = Vec::new();
    for (index, (at, ahead)) in zone.transitions.iter().enumerate() {
        let at = i128::from(*at) * second;
        let ahead = i128::from(*ahead) * second;
        let until = zone.transitions.get(index + 1).map_or(i128::MAX, |(next, _)| i128::from(*next) * second);
        let moment = at.max(local - ahead);
        let set_back = index.checked_sub(1).map_or(0, |before| i128::from(zone.transitions[before].1) * second - ahead);
        let again = set_back >= length && local - ahead >= at;
        if moment < until && (moments.is_empty() || again) {
            moments.push(moment);
        }
    }
    moments
}
