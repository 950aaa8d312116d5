//! For how long each source has listened.
//!
//! ```text
//!  wall clock   ─────────┤ outage │ senders return ├─────────
//!  listening    ─────────●─────────────────────────●─────────   stands still in between
//! ```
//! A *position* is a wall-clock time minus the outages of its source so far. In a file, it is an event time.

use crate::batch::outage::Loss;
use crate::batch::{Chunk, Listened};
use crate::clock::{ClockMode, InputMode};
use crate::state::heap_size::{heap_size, without_heap};
use crate::state::time::{FOREVER, NEVER};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// A source that listens confirms that more often, in ns.
const MAX_LAG: i64 = 10_000_000_000;
const MAX_OUTAGES: usize = 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SourceState {
    Listening,
    /// It may have a backlog.
    #[default]
    Behind,
    /// Its server is unreachable, or its senders may still be returning.
    Down,
    Ended,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct SourceListening {
    /// The wall-clock time up to which it has listened, or at which it will resume.
    heard: i64,
    /// The length of its outages.
    paused: i64,
    /// The wall-clock time at which it has last resumed. Until it has listened, that of its first chunk.
    resumed: i64,
    #[serde(skip)]
    state: SourceState,
}

impl SourceListening {
    const NEW: SourceListening =
        SourceListening { heard: NEVER, paused: 0, resumed: NEVER, state: SourceState::Behind };
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct PastOutage {
    pub source: u32,
    pub position: i64,
    /// Wall-clock times.
    pub start: i64,
    pub end: i64,
    pub loss: Loss,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Listening {
    sources: Vec<SourceListening>,
    /// The latest outages.
    outages: VecDeque<PastOutage>,
    /// The number of all so far.
    pub outage_count: u32,
    pub is_file: bool,
}

without_heap!(SourceListening, PastOutage);
heap_size!(Listening { sources, outages });

/// Returns whether messages may be waiting at a source that can be reached.
pub fn has_backlog(chunk: &Chunk, source: u32) -> bool {
    let is_down = chunk.outages_of(|of| of == source).any(|outage| outage.end == FOREVER);
    let is_behind = chunk.now.is_some_and(|now| now.saturating_sub(chunk.listened(source).until) > MAX_LAG);
    chunk.listening.is_some() && is_behind && !is_down
}

impl Listening {
    pub fn new(sources: usize) -> Listening {
        let sources = vec![SourceListening::NEW; sources.max(1)];
        Listening { sources, outages: VecDeque::new(), outage_count: 0, is_file: false }
    }

    /// Continues from a snapshot. `renamed` returns the current index of one of its sources.
    pub fn restore(&mut self, saved: Listening, renamed: impl Fn(u32) -> Option<u32>) {
        for (stored, source) in (0..).zip(saved.sources) {
            if let Some(own) = renamed(stored).and_then(|index| self.sources.get_mut(index as usize)) {
                *own = source;
            }
        }
        let outage = |outage: PastOutage| PastOutage { source: renamed(outage.source).unwrap_or(u32::MAX), ..outage };
        self.outages = saved.outages.into_iter().map(outage).collect();
        self.outage_count = saved.outage_count;
        self.is_file = saved.is_file;
    }

    /// Applies what a chunk says about these sources, which holds before its records. Returns whether the state of one has
    /// changed.
    pub fn advance(&mut self, chunk: &Chunk, sources: &[u32], mode: ClockMode) -> bool {
        let is_file = mode.input != InputMode::Live || sources.iter().all(|source| chunk.listened(*source).is_file);
        if std::mem::replace(&mut self.is_file, is_file) != is_file {
            self.sources.fill(SourceListening::NEW);
        }
        if self.is_file {
            let advanced = chunk.advanced_to().unwrap_or(NEVER);
            for source in &mut self.sources {
                source.heard = source.heard.max(advanced);
                source.state = SourceState::Listening;
            }
            return false;
        }
        let Some(now) = chunk.now else { return false };
        let mut has_changed = false;
        // The keys of a source that has ended, as a history does, listen at the others.
        let mut others = None::<Listened>;
        let has_ended = |source: &&u32| chunk.listened(**source).until == FOREVER;
        for &source in sources.iter().filter(|source| !has_ended(source)) {
            has_changed |= self.follow(source, chunk.listened(source), chunk, now);
            let SourceListening { heard, resumed, .. } = self.sources[source as usize];
            let own = Listened { since: resumed.min(heard), until: heard, is_file: false };
            others = Some(others.map_or(own, |others| others.intersection(own)));
        }
        for &source in sources.iter().filter(has_ended) {
            let listened = others.unwrap_or(Listened { since: NEVER, until: now, is_file: false });
            self.listen(source, listened, None);
            let state = &mut self.sources[source as usize].state;
            has_changed |= std::mem::replace(state, SourceState::Ended) != SourceState::Ended;
        }
        has_changed
    }

    fn follow(&mut self, source: u32, mut listened: Listened, chunk: &Chunk, now: i64) -> bool {
        let outage = chunk.outages_of(|of| of == source).next();
        let is_open = outage.is_some_and(|outage| outage.end == FOREVER);
        let mut lost = None;
        if let Some(outage) = outage.filter(|_| !is_open) {
            listened.since = listened.since.max(outage.end).max(outage.senders_back.unwrap_or(NEVER));
            lost = Some((outage.start, outage.end, outage.loss));
        }
        if is_open || chunk.loading {
            listened.until = NEVER;
        }
        self.listen(source, listened, lost);
        let own = &mut self.sources[source as usize];
        if own.heard == NEVER && own.resumed == NEVER {
            own.resumed = now;
        }
        let state = if is_open || own.heard > now {
            SourceState::Down
        } else if now.saturating_sub(own.heard) > MAX_LAG {
            SourceState::Behind
        } else {
            SourceState::Listening
        };
        std::mem::replace(&mut own.state, state) != state
    }

    fn listen(&mut self, source: u32, Listened { since, until, .. }: Listened, lost: Option<(i64, i64, Loss)>) {
        let position = self.position(source);
        let own = &mut self.sources[source as usize];
        if since.max(until).max(own.heard) == NEVER {
            return;
        }
        let stopped = if own.heard == NEVER { std::mem::replace(&mut own.resumed, NEVER) } else { own.heard };
        if since > own.resumed {
            own.resumed = since;
            if stopped != NEVER {
                own.paused += since.saturating_sub(stopped).max(0);
            }
            let (start, end, loss) = lost.unwrap_or((since, since, Loss::None));
            if self.outages.len() == MAX_OUTAGES {
                self.outages.pop_front();
            }
            self.outages.push_back(PastOutage { source, position, start, end, loss });
            self.outage_count += 1;
        }
        own.heard = own.heard.max(since).max(until);
    }

    pub fn state(&self, source: u32) -> SourceState {
        self.sources[source as usize].state
    }

    /// Returns the wall-clock time up to which a source has listened, or at which it will resume.
    pub fn heard(&self, source: u32) -> i64 {
        self.sources[source as usize].heard
    }

    /// Returns the position up to which a source has listened.
    #[inline]
    pub fn position(&self, source: u32) -> i64 {
        self.position_at(source, NEVER)
    }

    /// Returns the position that a source will have once it has listened up to a wall-clock time.
    #[inline]
    pub fn position_at(&self, source: u32, wall: i64) -> i64 {
        let SourceListening { heard, paused, .. } = self.sources[source as usize];
        wall.max(heard).saturating_sub(paused)
    }

    /// Returns the earliest wall-clock time up to which a source has to listen for a position.
    pub fn earliest_wall(&self, source: u32, position: i64) -> i64 {
        self.sources.get(source as usize).map_or(NEVER, |of| position.saturating_add(of.paused))
    }

    /// Converts a recent position of one source to that of another.
    pub fn convert(&self, position: i64, from: u32, to: u32) -> i64 {
        position.saturating_add(self.sources[from as usize].paused - self.sources[to as usize].paused)
    }

    /// Returns the outages after the first `count`.
    pub fn outages_after(&self, count: u32) -> impl Iterator<Item = &PastOutage> {
        self.outages.iter().skip(self.outages.len().saturating_sub(self.outage_count.saturating_sub(count) as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::outage::Outage;
    use std::sync::Arc;

    #[test]
    fn outage_before_the_first_listening_does_not_count() {
        let unproven = Chunk { listening: Some(Arc::new(vec![Listened::default()])), ..Chunk::default() };
        let mut listening = Listening::new(1);
        listening.advance(&Chunk { now: Some(100), ..unproven.clone() }, &[0], ClockMode::live(1));
        let first_record = listening.position_at(0, 100);
        let outage = Outage { source: 0, start: 100, end: 200, senders_back: Some(300), loss: Loss::None };
        let chunk = Chunk { now: Some(200), outages: Some(Arc::new(vec![outage])), ..unproven };
        listening.advance(&chunk, &[0], ClockMode::live(1));
        assert_eq!(listening.position(0), first_record);
    }
}
