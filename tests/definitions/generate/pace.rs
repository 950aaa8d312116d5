//! Event timing. Events are usually a second apart, starting at the epoch. Programs with calendar windows use half-hour
//! steps around a time zone transition.

use super::Area;
use crate::definitions::value::SECOND;
use crate::definitions::zones::{IN_2011, IN_2026, Zone};
use rarog_testkit::Random;

/// The timing of generated events.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Time of the first events, in ns.
    pub begin: i64,
    /// Typical gap between events in ns; a whole number of seconds.
    pub unit: i64,
    /// The zone with the transition, and all zones whose offsets are known for that period.
    zones: Option<(&'static Zone, &'static [Zone])>,
}

impl Pace {
    /// Picks a pace suitable for `area`.
    pub fn pick(area: Area, random: &mut Random) -> Pace {
        if !matches!(area, Area::Windows | Area::Lateness | Area::Rollups) || !random.once_in(4) {
            return Pace { begin: 0, unit: SECOND, zones: None };
        }
        let all: &[Zone] = if random.once_in(8) { &IN_2011 } else { &IN_2026 };
        let changing: Vec<&Zone> = all.iter().filter(|zone| zone.transitions.len() > 1).collect();
        let zone = random.pick(&changing);
        let (change, _) = random.pick(&zone.transitions[1..]);
        let unit = 1800 * SECOND;
        Pace { begin: change * SECOND - random.within(0..=20) * unit, unit, zones: Some((zone, all)) }
    }

    /// Picks a window's time zone, usually the one with the transition. Returns `None` if the program has no calendar
    /// windows.
    pub fn zone(&self, random: &mut Random) -> Option<&'static Zone> {
        let (changing, all) = self.zones?;
        Some(if random.once_in(3) { &all[random.below(all.len())] } else { changing })
    }
}
