//! How much time has passed in a file since a key's last record. It depends on all keys, and has no effect before the end.

use super::key_clock::{KeyClock, MINUTE};
use crate::state::time::NEVER;
use serde::{Deserialize, Serialize};

/// The number of keys whose median is the time of a file with several clocks.
const PANEL: usize = 15;

#[derive(Clone, Serialize, Deserialize)]
pub struct FileTime {
    highest: i64,
    /// Set once a record was far behind an earlier one.
    panel: Option<Panel>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Panel {
    /// The keys that have reported last, each with its latest timestamp.
    keys: Vec<(u64, i64)>,
    time: i64,
}

impl Default for FileTime {
    fn default() -> FileTime {
        FileTime { highest: NEVER, panel: None }
    }
}

impl FileTime {
    /// Returns that of a file whose earlier records are unknown.
    pub fn of_several_clocks() -> FileTime {
        FileTime { highest: NEVER, panel: Some(Panel { keys: Vec::new(), time: NEVER }) }
    }

    /// Takes these timestamps if the file stays in order with them.
    pub fn read_in_order(&mut self, stamps: &[i64]) -> bool {
        let mut highest = self.highest;
        let is_near = |stamp: &i64| {
            highest = highest.max(*stamp);
            *stamp >= highest.saturating_sub(MINUTE)
        };
        let is_ordered = self.panel.is_none() && stamps.iter().all(is_near);
        if is_ordered {
            self.highest = highest;
        }
        is_ordered
    }

    /// Takes a record, and returns the time of the file at it.
    pub fn read(&mut self, key: u64, stamp: i64) -> i64 {
        if self.read_in_order(&[stamp]) {
            return stamp;
        }
        let Panel { keys, time } = self.panel.get_or_insert(Panel { keys: Vec::new(), time: NEVER });
        let floor = if keys.len() == PANEL { *time } else { NEVER };
        keys.retain(|(other, _)| *other != key);
        if keys.len() == PANEL {
            keys.remove(0);
        }
        keys.push((key, stamp));
        let mut stamps = [0; PANEL];
        for (place, (_, stamp)) in stamps.iter_mut().zip(keys.iter()) {
            *place = *stamp;
        }
        *time = floor.max(*stamps[..keys.len()].select_nth_unstable(keys.len() / 2).1);
        *time
    }

    /// Returns the time that a key has at the end.
    pub fn end_of(&self, clock: &KeyClock) -> i64 {
        match &self.panel {
            None => self.highest.max(clock.time),
            Some(panel) => clock.at_wall_clock(panel.time),
        }
    }
}
