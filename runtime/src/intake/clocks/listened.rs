//! Finds the time before which everything that was sent to a source is in chunks, for per-key clocks (ADR 59) and
//! for the absences of sources without timestamps.
//!
//! The proof is the answer to a ping, or the end offsets of a log. A source that knows no backlog is believed if it is still empty
//! a moment later, because this process may have been frozen.

use super::source::SourceClock;
use super::{MIN_TICK, SourceClocks};
use rarog_connectors::connector::Backlog;
use rarog_dataflow::batch::Listened;
use rarog_dataflow::state::time::{FOREVER, NEVER};
use std::time::Instant;

#[derive(Debug, Default)]
pub struct ListenedTime {
    pub is_file: bool,
    /// In ns of the wall clock.
    until: Option<i64>,
    /// A time that counts once this many chunks have been decoded.
    proof: Option<(i64, u64)>,
    /// When a source that cannot be asked was found empty.
    found_empty: Option<Instant>,
    pub decoded: u64,
}

impl SourceClocks {
    /// Records that a source is a finite file, for which no time passes between runs.
    pub fn mark_file(&mut self, source: u32) {
        self.ignore_downtime(&[source]);
        if let Some(source) = self.sources.get_mut(source as usize) {
            source.listened.is_file = true;
        }
    }

    /// Returns whether chunks say up to when each source has listened.
    pub(super) fn states_listening(&self) -> bool {
        let is_pinged = |source: &SourceClock| source.endpoint.is_some_and(|of| self.endpoints[of].ping.is_some());
        self.has_key_clocks || self.sources.iter().any(|source| source.needs_live_link() && is_pinged(source))
    }

    /// Called after the input has been polled.
    pub fn note_listening(&mut self, now: Instant) {
        for index in 0..if self.states_listening() { self.sources.len() } else { 0 } {
            let proof = self.proof(index, now).map(|at| self.wall(at));
            let SourceClock { listened, undecoded, .. } = &mut self.sources[index];
            listened.proof = listened.proof.or(proof.map(|time| (time, listened.decoded + u64::from(*undecoded))));
            if let Some((time, _)) = listened.proof.take_if(|(_, chunks)| *chunks <= listened.decoded) {
                listened.until = listened.until.max(Some(time));
            }
        }
    }

    fn proof(&mut self, index: usize, now: Instant) -> Option<Instant> {
        let source = &mut self.sources[index];
        if source.state(now, self.hold).is_behind() {
            source.listened.found_empty = None;
            return None;
        }
        match source.endpoint.map(|endpoint| &self.endpoints[endpoint]) {
            Some(endpoint) if endpoint.is_asked() => source.confirmed.max(endpoint.offsets_asked),
            _ if source.backlog == Backlog::Read => Some(now),
            _ => {
                let proof = source.listened.found_empty.take_if(|at| now.saturating_duration_since(*at) >= MIN_TICK);
                source.listened.found_empty.get_or_insert(now);
                proof
            }
        }
    }

    pub(super) fn listened(&self, source: &SourceClock) -> Listened {
        let has_no_queue = source.endpoint.is_none() || source.link.is_some() && source.backlog == Backlog::Unknown;
        let has_ended = source.reader.has_ended() && source.undecoded == 0;
        Listened {
            since: if has_no_queue { self.resumed_at } else { NEVER },
            until: if has_ended { FOREVER } else { source.listened.until.unwrap_or(NEVER) },
            is_file: source.listened.is_file && !self.graph.is_endless,
        }
    }
}
