//! The initial load of tables: which inlets are polled during it, and when it ends.
//!
//! Inlets that feed only tables are read first. Those that also carry events follow, and lookups buffer these events.
//! All others wait. Brokers do not mark the end of their snapshot, so a quiet period after subscribing ends it. Pure:
//! the clock is an argument.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// The snapshot is complete after this long without a snapshot message.
const QUIET: Duration = Duration::from_millis(200);

/// A source whose initial table rows are awaited.
#[derive(Clone, Debug)]
pub struct LoadingSource {
    /// The source's index in the plan.
    pub source: u32,
    /// The index of its endpoint.
    pub inlet: usize,
    /// Whether only tables read that endpoint.
    pub is_for_tables: bool,
    /// A table that reads it.
    pub table: Arc<str>,
    /// The load timeout, which is practically endless unless `load:` sets one.
    pub limit: Duration,
}

/// The load state of an endpoint when it was polled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadSign {
    /// More rows are to come.
    Waiting,
    /// All rows have arrived and are being decoded. The timeout does not interrupt this.
    Reading,
    /// The broker has sent no snapshot message, although it could have.
    Quiet,
    /// All rows are loaded.
    Done,
}

#[derive(Debug, Default)]
pub struct TableLoad {
    /// Each loading source, with the time of its first poll and the start of its quiet period.
    waiting: Vec<(LoadingSource, Option<Instant>, Option<Instant>)>,
}

impl TableLoad {
    pub fn new(sources: Vec<LoadingSource>) -> TableLoad {
        TableLoad { waiting: sources.into_iter().map(|source| (source, None, None)).collect() }
    }

    /// Returns whether any source is still loading.
    pub fn is_in_progress(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns a source that has been loading for longer than `limit`.
    pub fn overdue(&self, limit: Duration, now: Instant) -> Option<&LoadingSource> {
        let is_overdue = |began: &Option<Instant>| began.is_some_and(|began| now - began > limit);
        self.waiting.iter().find(|(_, began, _)| is_overdue(began)).map(|(source, ..)| source)
    }

    /// Returns whether an endpoint may be polled now.
    pub fn admits(&self, inlet: usize) -> bool {
        let has_first = self.waiting.iter().any(|(of, ..)| of.is_for_tables);
        self.waiting.is_empty()
            || self.waiting.iter().any(|(of, ..)| of.inlet == inlet && (of.is_for_tables || !has_first))
    }

    /// Records a poll of an endpoint. Returns its sources that are no longer awaited, each with `true` if loaded and
    /// `false` if timed out.
    pub fn record_poll(&mut self, inlet: usize, sign: LoadSign, now: Instant) -> Vec<(LoadingSource, bool)> {
        let mut finished = Vec::new();
        self.waiting.retain_mut(|(source, began, quiet)| {
            if source.inlet != inlet {
                return true;
            }
            *quiet = (sign == LoadSign::Quiet).then(|| quiet.unwrap_or(now));
            let is_loaded = sign == LoadSign::Done || quiet.is_some_and(|since| now - since >= QUIET);
            let is_finished = is_loaded || now - *began.get_or_insert(now) >= source.limit && sign != LoadSign::Reading;
            finished.extend(is_finished.then(|| (source.clone(), is_loaded)));
            !is_finished
        });
        finished
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Inlet 0 has a table and events, 1 a table, 2 events.
    fn load() -> TableLoad {
        let source = |inlet| LoadingSource {
            source: 0,
            inlet,
            is_for_tables: inlet == 1,
            table: "T".into(),
            limit: Duration::from_secs(10),
        };
        TableLoad::new(vec![source(0), source(1)])
    }

    fn outcomes(load: &mut TableLoad, inlet: usize, signs: &[(u64, LoadSign)]) -> Vec<Option<bool>> {
        let start = Instant::now();
        let poll =
            |(ms, sign): &(u64, LoadSign)| load.record_poll(inlet, *sign, start + Duration::from_millis(*ms)).pop();
        signs.iter().map(poll).map(|finished| finished.map(|(_, is_loaded)| is_loaded)).collect()
    }

    #[test]
    fn tables_load_before_events() {
        use LoadSign::{Done, Quiet, Reading, Waiting};
        let mut load = load();
        assert_eq!([0, 1, 2].map(|inlet| load.admits(inlet)), [false, true, false]);
        assert_eq!(
            outcomes(&mut load, 1, &[(0, Waiting), (11_000, Reading), (12_000, Done)]),
            [None, None, Some(true)]
        );
        assert_eq!([0, 2].map(|inlet| load.admits(inlet)), [true, false]);
        assert_eq!(
            outcomes(&mut load, 0, &[(0, Quiet), (150, Waiting), (300, Quiet), (500, Quiet)]),
            [None, None, None, Some(true)]
        );
        assert_eq!([0, 1, 2].map(|inlet| load.admits(inlet)), [true; 3]);
    }

    #[test]
    fn load_times_out() {
        let signs = [0, 9_999, 10_000].map(|ms| (ms, LoadSign::Waiting));
        assert_eq!(outcomes(&mut load(), 1, &signs), [None, None, Some(false)]);
    }
}
