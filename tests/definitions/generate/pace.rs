//! When events come: mostly a second after each other from the epoch on; half an hour in programs that have calendars, about
//! when some zone sets its clocks.

use super::Area;
use crate::definitions::random::Random;
use crate::definitions::value::SECOND;
use crate::definitions::zones::{IN_2011, IN_2026, Zone};

/// When events come.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// When the first ones come, ns.
    pub begin: i64,
    /// What is usual between events, ns: a multiple of a second.
    pub unit: i64,
    /// The zones whose clocks are known then, the one that sets them first.
    zones: Option<(&'static Zone, &'static [Zone])>,
}

impl Pace {
    /// For a program of an area.
    pub fn pick(area: Area, random: &mut Random) -> Pace {
        if !matches!(area, Area::Windows | Area::Lateness | Area::Rollups) || !random.once_in(4) {
            return Pace { begin: 0, unit: SECOND, zones: None };
        }
        let all: &[Zone] = if random.once_in(8) { &IN_2011 } else { &IN_2026 };
        let changing: Vec<&Zone> = all.iter().filter(|zone| zone.clocks.len() > 1).collect();
        let zone = random.pick(&changing);
        let (change, _) = random.pick(&zone.clocks[1..]);
        let unit = 1800 * SECOND;
        Pace { begin: change * SECOND - random.between(0, 20) * unit, unit, zones: Some((zone, all)) }
    }

    /// A zone for a window, mostly the one that sets its clocks; `None`: the program has no calendars.
    pub fn zone(&self, random: &mut Random) -> Option<&'static Zone> {
        let (changing, all) = self.zones?;
        Some(if random.once_in(3) { &all[random.below(all.len())] } else { changing })
    }
}
