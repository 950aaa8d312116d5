//! Shows somebody what comes in, as it came.
//!
//! Invariant: the intake never waits for who looks on: what finds no room in their queue is counted, and they learn how much is
//! missing before what. Without anybody a chunk costs one look.

use crate::recording;
use crate::wiring::tables::TableRoute;
use parking_lot::Mutex;
use rarog_connectors::message::Message;
use rarog_dataflow::table::{TableExport, Tables};
use rarog_lang::plan::Plan;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Chunks that somebody may be behind.
const BEHIND_LIMIT: usize = 32;
/// The same for who reads all rows of tables first.
const BEHIND_TABLES_LIMIT: usize = 256;

/// The raw input of a chunk.
#[derive(Debug)]
pub struct ObservedChunk {
    /// The number of earlier records that were dropped because the observer was too slow.
    pub missed: u64,
    /// When the chunk was cut, in ns since the Unix epoch. This is the event time of records without a timestamp.
    pub now: i64,
    pub records: ObservedRecords,
}

/// Records before decoding.
#[derive(Debug)]
pub enum ObservedRecords {
    Messages(Arc<Vec<Message>>),
    /// JSON lines from a file or a generator.
    JsonLines(Vec<u8>),
    /// Lines of `.evt`.
    EvtLines(Vec<u8>),
    /// JSON lines that are rows of a table.
    Rows(TableRoute, Vec<u8>),
    /// The contents of the tables before all other records, by table name.
    Tables(Vec<(Arc<str>, TableExport)>),
}

#[derive(Debug)]
struct IntakeObserver {
    arrivals: Sender<ObservedChunk>,
    missed: u64,
    /// The first chunk that it sees.
    from: u64,
    /// What tables have in front of that, until it is through.
    tables: Option<Vec<(Arc<str>, mpsc::Receiver<TableExport>)>>,
    /// By chunk that is not through: answers, and behind them its records with their number.
    held: BTreeMap<u64, VecDeque<(u64, ObservedChunk)>>,
}

impl IntakeObserver {
    fn send(&mut self, count: impl FnOnce() -> u64, chunk: impl FnOnce() -> ObservedChunk) {
        match self.arrivals.try_reserve() {
            Ok(room) => room.send(ObservedChunk { missed: std::mem::take(&mut self.missed), ..chunk() }),
            Err(_) => self.missed += count(),
        }
    }
}

/// The observers of a pipeline's input.
#[derive(Debug, Default)]
pub struct IntakeObservers {
    is_any: AtomicBool,
    all: Mutex<Vec<IntakeObserver>>,
    /// Of a plan whose results depend on tables or answers. A chunk is shown when it is through then, behind what it needs.
    depends_on: Option<(Arc<Plan>, Arc<Tables>)>,
}

impl IntakeObservers {
    pub fn new(plan: &Arc<Plan>, tables: &Arc<Tables>) -> IntakeObservers {
        IntakeObservers {
            depends_on: recording::has_notes(plan).then(|| (plan.clone(), tables.clone())),
            ..IntakeObservers::default()
        }
    }

    /// Adds an observer that starts at chunk `from`, which must not be cut yet.
    pub fn add(&self, from: u64) -> Receiver<ObservedChunk> {
        let (arrivals, receiver) = channel(if self.depends_on.is_some() { BEHIND_TABLES_LIMIT } else { BEHIND_LIMIT });
        let tables = self.depends_on.as_ref().map(|(plan, tables)| {
            let of_events = plan.tables().filter(|(node, ..)| plan.input_of_table(*node).is_some());
            of_events.map(|(node, name, _)| (name.clone(), tables.request_export(node, from))).collect()
        });
        let mut all = self.all.lock();
        all.push(IntakeObserver { arrivals, missed: 0, from, tables, held: BTreeMap::new() });
        self.is_any.store(true, Ordering::Release);
        receiver
    }

    /// Passes the records of a chunk to the observers.
    pub fn show(&self, chunk: u64, count: impl Fn() -> u64, now: i64, records: impl Fn() -> ObservedRecords) {
        let observed = || ObservedChunk { missed: 0, now, records: records() };
        self.each(chunk, |observer| match self.depends_on {
            Some(_) => observer.held.entry(chunk).or_default().push_back((count(), observed())),
            None => observer.send(&count, observed),
        });
    }

    /// Passes the `.enrich` answers of a chunk to the observers, as lines of a recording.
    pub fn answered(&self, chunk: u64, count: usize, lines: impl Fn() -> String) {
        let observed = || ObservedChunk { missed: 0, now: 0, records: ObservedRecords::EvtLines(lines().into_bytes()) };
        self.each(chunk, |observer| observer.held.entry(chunk).or_default().push_front((count as u64, observed())));
    }

    /// Records that a chunk is complete.
    pub fn completed(&self, chunk: u64) {
        self.each(chunk, |observer| {
            if let Some(tables) = observer.tables.take() {
                let tables = tables.into_iter().filter_map(|(name, export)| Some((name, export.try_recv().ok()?)));
                observer.send(
                    || 0,
                    || ObservedChunk { missed: 0, now: 0, records: ObservedRecords::Tables(tables.collect()) },
                );
            }
            for (count, observed) in observer.held.remove(&chunk).unwrap_or_default() {
                observer.send(|| count, || observed);
            }
        });
    }

    /// Those who see a chunk.
    fn each(&self, chunk: u64, tell: impl Fn(&mut IntakeObserver)) {
        if !self.is_any.load(Ordering::Acquire) {
            return;
        }
        let mut all = self.all.lock();
        all.iter_mut().filter(|observer| observer.from <= chunk).for_each(tell);
        all.retain(|observer| !observer.arrivals.is_closed());
        self.is_any.store(!all.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_too_slow_learns_what_is_missing_and_where() {
        let onlookers = IntakeObservers::default();
        let show = |now: i64| onlookers.show(0, || 10, now, || ObservedRecords::JsonLines(Vec::new()));
        show(0);
        let mut arrivals = onlookers.add(0);
        (1..=BEHIND_LIMIT as i64 + 3).for_each(show);
        let mut next = || arrivals.try_recv().ok().map(|ObservedChunk { missed, now, .. }| (missed, now));
        assert_eq!(next(), Some((0, 1)), "from when it looks on");
        show(100);
        let seen: Vec<(u64, i64)> = std::iter::from_fn(next).collect();
        let without_gaps = (2..=BEHIND_LIMIT as i64).map(|now| (0, now));
        assert_eq!(seen, without_gaps.chain([(30, 100)]).collect::<Vec<_>>());
        drop(arrivals);
        show(101);
        assert!(!onlookers.is_any.load(Ordering::Acquire), "nobody is left");
    }
}
