//! Batches, the unit of data on every edge of the graph.
//!
//! The input is split into numbered *chunks*. For each chunk, every edge carries exactly one final [`Batch`] per sending
//! peer, even an empty one, so a consumer can restore chunk order by counting, with any number of peers.
//! [Slices](slice) may precede it.
//!
//! Hidden columns make results independent of chunk boundaries: `pos` (the record that caused the row, and the phase),
//! `time` (the event time) and, through [`Chunk::clocks`], the source's clock at that record.

mod causes;
mod clocks;
pub mod commands;
pub mod disorder;
pub mod history;
mod listened;
mod origin;
pub mod outage;
pub mod result_rank;
pub mod rows;
pub mod slice;
mod untimed;
pub mod whole;

use crate::column::Column;
use commands::AlarmCommand;
use disorder::Disorder;
use history::ChunkHistory;
use outage::Outage;
use result_rank::ResultRank;
use serde::{Deserialize, Serialize};
use slice::Slice;
use std::sync::Arc;
use whole::Whole;

pub use causes::{CauseList, RecordCause, RecordCauses, RowCause};
pub use clocks::RecordClocks;
pub use listened::Listened;
pub use origin::{Origin, RowTag};
pub use untimed::{Timing, UntimedRecords};

/// Phases of a record's effects, the low bits of [`Rows::pos`].
pub mod phase {
    /// Number of phase bits in [`super::Rows::pos`].
    pub const BITS: u32 = 2;
    /// Timers that become due with the record. They precede it.
    pub const TIMER: u64 = 0;
    /// The record and its direct results.
    pub const DIRECT: u64 = 1;
    /// Results fired by the watermark advance after the record.
    pub const FIRED: u64 = 2;

    pub const fn of(pos: u64) -> u64 {
        pos & ((1 << BITS) - 1)
    }
}

/// The metadata of a chunk, shared by all batches derived from it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Chunk {
    /// Sequence number: 0, 1, … in arrival order, without gaps across all sources of the pipeline.
    pub seq: u64,
    /// Index of the chunk's source (subscription); 0 in a replay.
    pub source: u32,
    /// The running maximum of event times *within this chunk*, for each record whether or not a stream reads it. A
    /// consumer that processes chunks in order computes the clock as `max(clock before this chunk, clocks[i])`.
    pub clocks: RecordClocks,
    pub disorder: Disorder,
    /// Set if the messages belong to several sources, all of them active. [`Chunk::source`] is then that of the first.
    /// Each has the clock of its own records, unless it [follows](Chunk::follows) the chunk.
    pub mixed: Option<Arc<MixedSources>>,
    /// Wall-clock time in ns at which the chunk was created (live runs only). It drives timers.
    pub now: Option<i64>,
    /// The records that have [`Chunk::now`] as their time, for lack of a timestamp. Set by the decoder.
    pub untimed: UntimedRecords,
    /// In an empty chunk of a replay: timers are due up to this time, although the record clock has not advanced.
    /// If it is also the only entry of [`Chunk::clocks`], event time advances to it for all keys.
    pub ticks: Option<i64>,
    /// Whether this is the last chunk. The watermark is infinite after it.
    pub end: bool,
    /// Whether tables are still loading. Lookups wait meanwhile, and so do watermarks.
    pub loading: bool,
    /// Whether the records restore the table contents from before a recording began. They do not count as changes.
    pub restores: bool,
    /// The snapshot that stateful operators take after applying this chunk.
    pub barrier: Barrier,
    /// The original records, if a late record may be needed whole although only some of its fields are read.
    pub records: Option<Whole>,
    /// Lower bounds on the clocks of idle sources as of this chunk, indexed by source (live runs only).
    pub idle: Option<Arc<Vec<IdleClock>>>,
    /// By source, the time up to which its clock follows [`Chunk::clocks`], because a merge has shown that it has no
    /// earlier records; `i64::MIN` if it does not follow (live runs only).
    pub follows: Option<Arc<Vec<i64>>>,
    /// Whether the records were queued at a broker or in a file. If so, they were sent before [`Chunk::now`].
    pub has_waited: bool,
    /// The wall-clock time in ns at which each source's last backlog was read; `i64::MAX` while it is unread (live runs
    /// of plans that detect absences only).
    pub backlog_ends: Option<Arc<Vec<i64>>>,
    /// The latest outage of each source that has had one (live runs only).
    pub outages: Option<Arc<Vec<Outage>>>,
    /// By source (live runs of plans with per-key clocks only).
    pub listening: Option<Arc<Vec<Listened>>>,
    /// Set if the pipeline has started with `history:`.
    pub history: Option<ChunkHistory>,
    /// Commands for alarms, in a chunk without records.
    pub commands: Option<Arc<Vec<AlarmCommand>>>,
    /// Replayed dead letters of `.lookup` and `.enrich`, in a chunk without records.
    pub retries: Option<Arc<Vec<String>>>,
    pub sender: ChunkSender,
    /// Set if more batches of this chunk follow on the same edge.
    #[serde(skip)]
    pub slice: Option<Box<Slice>>,
}

/// The sources within a chunk. It has the effect of one chunk per message, at a fraction of the cost.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MixedSources {
    /// Sorted and distinct.
    pub sources: Vec<u32>,
    /// The source of each message.
    #[serde(skip)]
    pub of_messages: Vec<u32>,
    /// For each of the chunk's [times](RecordClocks::times), the source of its record and the time to which that advances
    /// the source's clock. Set by the decoder.
    pub records: Vec<(u32, i64)>,
}

impl MixedSources {
    pub fn new(of_messages: Vec<u32>) -> MixedSources {
        let mut sources = of_messages.clone();
        sources.sort_unstable();
        sources.dedup();
        MixedSources { sources, of_messages, records: Vec::new() }
    }

    /// Returns the index in [`MixedSources::records`] and the time of each record of a source.
    pub fn records_of(&self, source: u32) -> impl DoubleEndedIterator<Item = (usize, i64)> {
        self.records.iter().enumerate().filter(move |(_, of)| of.0 == source).map(|(index, of)| (index, of.1))
    }
}

/// Where a chunk entered a computation of several processes. With one process, it has the default value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ChunkSender {
    /// The process that read and decoded the records.
    pub process: u16,
    /// The rank of their input unit, which orders records with equal times. The upper 16 bits count rescales, which
    /// rank units anew, so that records from before a rescale stay first.
    pub unit: u32,
    /// An upper bound on the clocks, before this chunk, that determine whether its records are late. [`Chunk::records`]
    /// is sent to other processes only for records that may be late, or for all records if this is `None`.
    pub clock_bound: Option<i64>,
    /// Set if the ids of outputs derive from its records.
    #[serde(skip)]
    pub causes: Option<Arc<RecordCauses>>,
    /// Whether a caller waits for the outputs.
    pub is_injected: bool,
}

impl Chunk {
    const SEQ_BITS: u32 = 36;

    /// Returns the key by which event-time operators order records that have equal times and different chunks.
    #[inline]
    pub fn order(&self) -> u64 {
        (u64::from(self.sender.unit) << Chunk::SEQ_BITS).wrapping_add(self.seq)
    }

    /// Returns whether [`Chunk::clocks`] are those of [`Chunk::source`].
    pub fn has_own_clock(&self) -> bool {
        self.mixed.is_none() && self.follow_limit(self.source).is_none()
    }

    /// Returns the sequence number within a value of [`Chunk::order`].
    #[inline]
    pub fn seq_of(order: u64) -> u64 {
        order & ((1 << Chunk::SEQ_BITS) - 1)
    }

    /// Returns the sources of its records.
    pub fn sources(&self) -> &[u32] {
        self.mixed.as_ref().map_or(std::slice::from_ref(&self.source), |mixed| &mixed.sources)
    }

    /// See [`Chunk::follows`].
    #[inline]
    pub fn follow_limit(&self, source: u32) -> Option<i64> {
        self.follows.as_deref()?.get(source as usize).copied().filter(|limit| *limit != i64::MIN)
    }

    /// Returns the time of its records without a timestamp, if it has any.
    pub fn arrival_time(&self) -> Option<i64> {
        if self.untimed.is_empty() { None } else { self.now }
    }

    /// Returns whether a row is the direct result of a record without a timestamp.
    #[inline]
    pub fn is_untimed(&self, rows: &Rows, row: usize) -> bool {
        // A row that an operator has buffered has the position of the record that released it.
        self.untimed.contains((rows.pos[row] >> phase::BITS) as u32) && self.now == Some(rows.time[row])
    }

    /// Like [`Chunk::arrival_time`], if those records were queued at a broker.
    pub fn waited_arrival(&self) -> Option<i64> {
        if self.has_waited { self.arrival_time() } else { None }
    }

    /// Returns whether a watermark over the sources that `reads` selects must be held. `delay` is the operator's
    /// [`backlog_delay`](rarog_plan::plan::Plan::backlog_delay).
    pub fn awaits_backlog(&self, delay: Option<i64>, reads: impl Fn(u32) -> bool) -> bool {
        let (Some(delay), Some(ends), Some(now)) = (delay, &self.backlog_ends, self.now) else { return false };
        (0..).zip(ends.iter()).any(|(source, end)| now < end.saturating_add(delay) && reads(source))
    }
}

/// The kind of snapshot to take after a chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Barrier {
    #[default]
    None,
    /// A full snapshot.
    Whole,
    /// An incremental snapshot: the changes since the last `Changes` or `AllChanges` barrier. The run's initial state
    /// counts as changed and may be spread over several snapshots, which cannot be restored until all of it is written.
    Changes,
    /// An incremental snapshot that also includes all initial state not yet written.
    AllChanges,
}

/// The idleness of a source as of a chunk (live runs only).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdleClock {
    /// The source's clock contributes to the watermark.
    Active,
    /// The source has been silent for its `idle` time and does not hold back the watermark.
    Idle,
    /// All sources are idle. The watermark advances with the wall clock and has reached this time, in ns.
    RunsOn(i64),
    /// The source's latest record had no timestamp, so its clock is this wall-clock time, in ns. It contributes to the
    /// watermark.
    AtWallClock(i64),
}

impl IdleClock {
    /// A chunk without input belongs to the source with the highest rank: an active one, whose clock it does not move,
    /// or else the most advanced one.
    pub fn rank(self) -> (u8, i64) {
        match self {
            IdleClock::Active => (3, 0),
            IdleClock::AtWallClock(_) => (2, 0),
            IdleClock::RunsOn(clock) => (1, clock),
            IdleClock::Idle => (0, 0),
        }
    }
}

/// Event type of the rows of a batch.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum EventTypes {
    /// All rows have the same type.
    One(Arc<str>),
    /// One per row.
    Each(Arc<Vec<Arc<str>>>),
}

/// Columnar rows with their hidden columns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Rows {
    /// `index << phase::BITS | phase`, where `index` is that of the causing record in its chunk. Non-decreasing.
    pub pos: Arc<Vec<u64>>,
    /// Event time, ns since the epoch.
    pub time: Arc<Vec<i64>>,
    pub event: EventTypes,
    /// Columns of the edge's layout, each as long as `pos`.
    pub columns: Vec<Column>,
    /// The original records, if a downstream operator needs them whole.
    pub whole: Option<Whole>,
    /// The window that produced each row. After a merge, only time and session windows are kept, and other rows have
    /// [`Released::NONE`].
    pub released: Option<Arc<Vec<Released>>>,
    /// The rank of each row among the direct results of one record, or among the rows that one record fired with the
    /// same result time. With `None`, the row order applies.
    pub rank: Option<Arc<Vec<ResultRank>>>,
    /// Set on the input of an operator that needs them. `None` means that all have the default.
    pub tags: Option<Arc<Vec<RowTag>>>,
}

/// Identifies the window firing that released a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Released {
    /// Distinguishes windows whose records are adjacent.
    pub instance: u64,
    /// `window_start`, ns.
    pub start: i64,
    /// `window_end`, ns.
    pub end: i64,
    /// Number of times the window has fired before.
    pub revision: u64,
}

impl Released {
    /// Marks a row that no window produced. No time or session window has these bounds.
    pub const NONE: Released = Released { instance: 0, start: 0, end: 0, revision: 0 };

    /// Describes the first firing of a window with these bounds.
    pub fn first(start: i64, end: i64) -> Released {
        Released { instance: 0, start, end, revision: 0 }
    }
}

impl Rows {
    /// Returns whether this row and the previous one belong to different windows.
    #[inline]
    pub fn begins_window(&self, row: usize) -> bool {
        let window = |row: usize| {
            let instance = self.released.as_ref().map(|released| released[row].instance);
            (instance, self.pos[row], self.result_time(row))
        };
        row == 0 || window(row) != window(row - 1)
    }

    /// Returns the time by which a fired row is ordered. It differs from the event time only between a window and its
    /// aggregate, where records keep their own time.
    #[inline]
    pub fn result_time(&self, row: usize) -> i64 {
        match &self.released {
            Some(windows) if windows[row] != Released::NONE => windows[row].end,
            _ => self.time[row],
        }
    }

    /// Returns whether a row is of a window that has fired before.
    pub fn is_correction(&self, row: usize) -> bool {
        self.released.as_ref().is_some_and(|windows| windows[row].revision > 0)
    }

    #[inline]
    pub fn tag(&self, row: usize) -> RowTag {
        self.tags.as_ref().map_or_else(RowTag::default, |tags| tags[row])
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.pos.len()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pos.is_empty()
    }
}

/// What one peer sends along one edge for one chunk.
#[derive(Clone, Debug)]
pub struct Batch {
    pub chunk: Arc<Chunk>,
    /// `None` if the chunk produced no rows on this edge.
    pub rows: Option<Rows>,
    /// Rows that were late at the sending operator. Only `late(S)` reads them.
    pub late: Option<Rows>,
    /// What an operator with per-key clocks tells the readers that combine its keys.
    pub front: Option<Rows>,
}

impl Batch {
    pub fn new(chunk: Arc<Chunk>, rows: Option<Rows>) -> Batch {
        Batch { chunk, rows, late: None, front: None }
    }
}
