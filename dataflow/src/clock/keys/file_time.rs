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

    /// Takes these timestamps if each is the time of the file at its record.
    pub fn read_sorted(&mut self, stamps: &[i64]) -> bool {
        let is_sorted = self.panel.is_none() && std::iter::once(&self.highest).chain(stamps).is_sorted();
        if is_sorted && let Some(last) = stamps.last() {
            self.highest = *last;
        }
        is_sorted
    }

    /// Takes a record, and returns the time of the file at it.
    pub fn read(&mut self, key: u64, stamp: i64) -> i64 {
        if self.panel.is_none() && stamp >= self.highest.saturating_sub(MINUTE) {
            self.highest = self.highest.max(stamp);
            return self.highest;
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

    pub fn now(&self) -> i64 {
        self.panel.as_ref().map_or(self.highest, |panel| panel.time)
    }

    /// Returns the time that a key has at the end.
    pub fn end_of(&self, clock: &KeyClock) -> i64 {
        clock.at_wall_clock(self.now())
    }
}
