//! Batches: what travels along every edge of the graph.
//!
//! An input is cut into numbered *chunks*. For each chunk every edge carries exactly one [`Batch`] per sending peer,
//! empty or not, so that a consumer can put chunks back into order by counting, whatever the number of peers.
//!
//! Hidden columns make results independent of where chunks were cut: `pos` (which record of the chunk caused this row, and
//! in which phase), `time` (event time) and, over [`Chunk::clocks`], the source's clock at that record.

use crate::column::Column;
use crate::result_rank::ResultRank;
use crate::whole::Whole;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Phases of a record's effects, the low bits of [`Rows::pos`].
pub mod phase {
    /// Bits that [`super::Rows::pos`] is shifted by.
    pub const BITS: u32 = 2;
    /// Timers that the record reaches come before it.
    pub const TIMER: u64 = 0;
    /// The record and its direct results.
    pub const DIRECT: u64 = 1;
    /// What the advance of the watermark behind it fires.
    pub const FIRED: u64 = 2;
}

/// What is known of a chunk as a whole. Shared by all batches that were made from it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Chunk {
    /// Number: 0, 1, … without gaps over all sources of the pipeline, in order of arrival.
    pub seq: u64,
    /// Index of the source (subscription) that it came from; 0 in a replay.
    pub source: u32,
    /// For each record, read by a stream or not, in order: the running maximum of event times *within this chunk*.
    /// A consumer that takes chunks in order has the clock as `max(clock before this chunk, clocks[i])`.
    pub clocks: Vec<i64>,
    /// The records behind which [`Chunk::clocks`] stand, and last how many there are, if they are not those of all records: of
    /// one key, which has a clock of its own.
    pub moved_behind: Option<Arc<Vec<u32>>>,
    /// For each clock per key of the plan what the records tell of it.
    pub key_times: Option<Arc<Vec<Vec<KeyTime>>>>,
    /// Wall clock when it was cut, ns (live only): what timers go by.
    pub now: Option<i64>,
    /// Replay only, in a chunk without records: timers are due up to this time, and the clock of records has not moved.
    pub ticks: Option<i64>,
    /// Nothing follows: w = ∞ behind this chunk.
    pub end: bool,
    /// Are tables still being loaded? Then lookups wait, and watermarks with them.
    pub loading: bool,
    /// Are its records what tables had before a recording began? Those are no changes.
    pub restores: bool,
    /// Does a checkpoint stand behind this chunk? Then whoever has state writes it down once the chunk is applied.
    pub barrier: Barrier,
    /// Every record as it came, when a late one may be needed whole though only some of its fields are read.
    pub records: Option<Whole>,
    /// Live only: lower bounds of the clocks of idle or silent sources as of this chunk, by source.
    pub idle: Option<Arc<Vec<IdleClock>>>,
}

/// What is to be written down behind a chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Barrier {
    #[default]
    None,
    /// States.
    Whole,
    /// What has changed in them since the last barrier of this kind or the next one. What a run began with is new to the first of
    /// them, and may be shared among several: until all of it is written there is no state to go on from.
    Changes,
    /// The same, and all that is left of what the run began with.
    AllChanges,
}

/// What a record tells of the clock of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyTime {
    /// Index of the record in the chunk.
    pub record: u32,
    /// Hash of the key.
    pub key: u64,
    /// Event time, ns.
    pub time: i64,
}

/// State of a source as of a chunk (live runs only).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdleClock {
    /// Counts with its own clock.
    Active,
    /// Silent for its `idle` time: does not count.
    Idle,
    /// All sources are silent: w runs on with the wall clock and has reached this, ns.
    RunsOn(i64),
}

/// Event type of the rows of a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum EventTypes {
    /// All rows have this one.
    One(Arc<str>),
    /// One per row.
    Each(Arc<Vec<Arc<str>>>),
}

/// Rows with hidden columns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rows {
    /// Index of the causing record in its chunk `<< phase::BITS | phase`, not decreasing.
    pub pos: Arc<Vec<u64>>,
    /// Event time, ns since the epoch.
    pub time: Arc<Vec<i64>>,
    pub event: EventTypes,
    /// Columns of the edge's layout, each as long as `pos`.
    pub columns: Vec<Column>,
    /// The records as they came, when something downstream needs them whole.
    pub whole: Option<Whole>,
    /// One per row: the window that released it, behind a window without a fused aggregate.
    pub released: Option<Arc<Vec<Released>>>,
    /// One per row: order among direct results of one record, or among rows that one record fired with one result time;
    /// `None`: as they stand.
    pub rank: Option<Arc<Vec<ResultRank>>>,
    /// One per row: its number among those of its position, over all peers, where an operator asks for it; `None`: all 0.
    pub numbers: Option<Arc<Vec<u32>>>,
}

/// A window's content as it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Released {
    /// Tells windows apart whose records stand together.
    pub instance: u64,
    /// `window_start`, ns.
    pub start: i64,
    /// `window_end`, ns.
    pub end: i64,
    /// How often the window had fired before.
    pub revision: u64,
}

impl Released {
    /// A window with these bounds that fires for the first time.
    pub fn first(start: i64, end: i64) -> Released {
        Released { instance: 0, start, end, revision: 0 }
    }
}

impl Rows {
    /// Do this row and the one before it come from different windows?
    pub fn begins_window(&self, row: usize) -> bool {
        let window = |row: usize| {
            let instance = self.released.as_ref().map(|released| released[row].instance);
            (instance, self.pos[row], self.time[row])
        };
        row == 0 || window(row) != window(row - 1)
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.pos.len()
    }

    /// No rows?
    pub fn is_empty(&self) -> bool {
        self.pos.is_empty()
    }
}

/// What one peer sends along one edge for one chunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    /// The chunk it belongs to.
    pub chunk: Arc<Chunk>,
    /// `None`: nothing of this chunk got here.
    pub rows: Option<Rows>,
    /// Rows that were late at the operator that sends the batch, for `late(S)`; other readers leave them alone.
    pub late: Option<Rows>,
}
