//! The records of each partition between its reader and the pipeline. It performs no I/O, and the clock is an argument.
//!
//! Invariant: a partition keeps its order, and reads more only when all its records are released.

use super::ledger::{Mark, OffsetLedger};
use super::{PartitionReader, ReadProgress};
use crate::message::Message;
use crate::partitions::{
    NO_TIME, PartitionId, PartitionPosition, PartitionRest, PartitionState, PartitionStatus, RecordStamp,
};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Rewrites a message before it is offered. Returns `false` if that has to be tried again later.
pub(super) type Transcoder = Box<dyn FnMut(&mut Message) -> bool + Send>;

/// Whether the server still has the last record that was read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    Assumed,
    /// The reader starts at that record.
    Checking(RecordStamp),
    Broken,
}

pub(super) struct Partition {
    pub id: PartitionId,
    /// `None` while there is no connection.
    pub reader: Option<Box<dyn PartitionReader>>,
    /// Whether the server no longer lists it.
    pub is_gone: bool,
    /// The error of its last reader, until a new one has made progress.
    pub fault: Option<String>,
    /// The end of the backlog that was there when the reader was assigned.
    pub backlog_end: u64,
    /// The offset at which its period ends.
    pub end: u64,
    pub skipped: u64,
    pub continuity: Continuity,
    /// The last record that was released.
    last_record: Option<RecordStamp>,
    pub floors: Vec<(Arc<str>, u64)>,
    rank: Option<usize>,
    /// Whether it has passed an offset without a record.
    pub has_holes: bool,
    /// The origin of each generation of its offsets.
    origins: Vec<Option<Arc<str>>>,
    /// The generation of the buffered records.
    generation: u32,
    pub progress: ReadProgress,
    /// The records that are read and not released.
    records: VecDeque<Message>,
    /// How many of them have been offered.
    offered: usize,
    /// The offset after the released records.
    pub released: u64,
    reached: i64,
    last_activity: Instant,
    /// The first and the last of the consecutive reads that returned nothing although the server has more.
    starved: Option<(Instant, Instant)>,
}

/// A partition that is behind is reported after this long without a record.
const STARVATION: Duration = Duration::from_secs(15);

fn offset(message: &Message) -> u64 {
    message.place.map_or(0, |place| place.offset)
}

impl Partition {
    pub fn new(position: PartitionPosition, now: Instant) -> Partition {
        let PartitionPosition { id, offset: next, clock, origin, last_record, floors, rank } = position;
        Partition {
            id,
            reader: None,
            is_gone: false,
            fault: None,
            backlog_end: u64::MAX,
            end: u64::MAX,
            skipped: 0,
            continuity: Continuity::Assumed,
            last_record,
            floors,
            rank,
            has_holes: false,
            origins: vec![origin],
            generation: 0,
            progress: ReadProgress { next, lag: 0, is_behind: true },
            records: VecDeque::new(),
            offered: 0,
            released: next,
            reached: clock.unwrap_or(NO_TIME),
            last_activity: now,
            starved: None,
        }
    }

    /// Returns the offset at which a new reader starts: that of the last record, if it is still retained.
    pub fn begin_check(&mut self, retained_from: u64) -> u64 {
        match self.records.back().map_or(self.last_record, RecordStamp::of) {
            Some(last) if last.offset >= retained_from && self.is_current(self.mark()) => {
                self.continuity = Continuity::Checking(last);
                last.offset
            }
            _ => self.progress.next,
        }
    }

    pub fn attach(&mut self, reader: Box<dyn PartitionReader>, end: u64, now: Instant) {
        self.advance(reader.progress());
        (self.backlog_end, self.last_activity) = (end, now);
        self.reader = Some(reader);
    }

    fn advance(&mut self, progress: ReadProgress) {
        self.progress = ReadProgress { next: progress.next.max(self.progress.next), ..progress };
    }

    pub fn origin(&self) -> Option<Arc<str>> {
        self.origins.last().cloned().flatten()
    }

    /// Records the origin of the current offsets.
    pub fn identify(&mut self, origin: Arc<str>) {
        self.origins.pop();
        self.origins.push(Some(origin));
    }

    /// Continues at an offset that is unrelated to the earlier ones. Buffered records keep their generation.
    pub fn start_over(&mut self, next: u64, origin: Option<Arc<str>>) {
        self.progress.next = next;
        self.origins.push(origin);
        self.continuity = Continuity::Assumed;
        self.floors.clear();
    }

    /// Returns the position after the released records.
    pub fn mark(&self) -> Mark {
        Mark { offset: self.released, clock: self.reached, generation: self.generation, last_record: self.last_record }
    }

    /// Returns whether a mark is among the offsets that the server has now.
    pub fn is_current(&self, mark: Mark) -> bool {
        mark.generation as usize + 1 == self.origins.len()
    }

    pub fn stored_position(&self, mark: Mark) -> PartitionPosition {
        PartitionPosition {
            id: self.id.clone(),
            offset: mark.offset,
            clock: (mark.clock != NO_TIME).then_some(mark.clock),
            origin: self.origins[mark.generation as usize].clone(),
            last_record: mark.last_record,
            floors: if self.floors.iter().any(|(_, floor)| *floor > mark.offset) {
                self.floors.clone()
            } else {
                Vec::new()
            },
            rank: self.rank,
        }
    }

    /// Returns the offset of the first record that is not released.
    fn position(&self) -> u64 {
        self.records.front().map_or(self.progress.next, offset)
    }

    /// Returns whether its reader has passed the end of its period.
    fn is_read(&self) -> bool {
        self.progress.next >= self.end || self.is_gone && self.end < u64::MAX
    }

    pub fn has_ended(&self) -> bool {
        self.is_read() && self.records.is_empty()
    }

    /// Returns whether it has records that are not released.
    fn has_more(&self) -> bool {
        !self.records.is_empty()
            || !self.is_gone && !self.is_read() && (self.progress.is_behind || self.reader.is_none())
    }

    pub fn has_backlog(&self) -> bool {
        self.has_more() && self.position() < self.backlog_end
    }

    fn read(&mut self, now: Instant) {
        if self.is_read() {
            return;
        }
        let Some(reader) = &mut self.reader else { return };
        let result = reader.read(&mut self.records);
        self.records.truncate(self.records.partition_point(|record| offset(record) < self.end));
        let before = self.progress;
        let progress = reader.progress();
        if let Continuity::Checking(last) = self.continuity {
            // Compaction may have removed the record.
            let found = self.records.front().and_then(RecordStamp::of);
            if found.is_some_and(|found| found.offset == last.offset && found != last) {
                self.records.clear();
                self.continuity = Continuity::Broken;
                (self.fault, self.reader) = (Some(format!("{}: its records have changed", self.id)), None);
                return;
            }
            self.records.retain(|record| offset(record) >= before.next);
            if progress.next >= before.next {
                self.continuity = Continuity::Assumed;
            }
        }
        self.advance(progress);
        let is_starved = self.records.is_empty() && self.progress.is_behind && self.progress.next == before.next;
        // Without reads there is no evidence, as when the sinks are full.
        let since = self.starved.filter(|(_, last)| now - *last < STARVATION / 3).map_or(now, |(since, _)| since);
        self.starved = is_starved.then_some((since, now));
        if !self.records.is_empty() || self.progress.lag > 0 {
            self.last_activity = now;
        }
        match result {
            Err(fault) => (self.fault, self.reader) = (Some(format!("{}: {fault}", self.id)), None),
            Ok(()) if !is_starved => self.fault = None,
            Ok(()) if is_starved && now - since > STARVATION => {
                self.fault = Some(format!("{}: the server has more records, but does not deliver them", self.id));
            }
            Ok(()) => {}
        }
    }

    pub fn status(&self) -> PartitionStatus {
        let lag = self.reader.as_ref().map_or(self.progress.lag, |reader| reader.progress().lag);
        let id = self.id.clone();
        let lag = lag + self.records.len() as u64;
        PartitionStatus { id, offset: self.position(), lag, skipped: self.skipped }
    }

    /// `confirmed` is when the server last reported the end offsets.
    pub fn state(&self, confirmed: Option<Instant>) -> PartitionState {
        let next = self.records.get(self.offered);
        let rest = match confirmed {
            None => PartitionRest::Unknown,
            Some(_) if next.is_some() => PartitionRest::Records,
            Some(_) if self.is_read() => PartitionRest::End,
            Some(_) if self.is_gone => PartitionRest::Nothing(Duration::MAX),
            Some(_) if self.reader.is_none() => PartitionRest::Unknown,
            Some(_) if self.progress.is_behind => PartitionRest::Records,
            // An open transaction.
            Some(_) if self.progress.lag > 0 => PartitionRest::Nothing(Duration::ZERO),
            Some(confirmed) => PartitionRest::Nothing(confirmed.saturating_duration_since(self.last_activity)),
        };
        PartitionState { id: self.id.clone(), clock: self.reached, rest }
    }
}

#[derive(Default)]
pub(super) struct PartitionBuffers {
    /// Partitions are only appended, in step with the ledger.
    pub partitions: Vec<Partition>,
    pub transcoder: Option<Transcoder>,
    /// When the server last reported all end offsets. `None` while it is unavailable.
    pub confirmed: Option<Instant>,
    /// Whether it has all partitions of its period.
    pub is_complete: bool,
    /// Whether a position has changed without a record.
    pub has_advanced: bool,
    /// See [`Partitions::has_unstored_start`](crate::partitions::Partitions::has_unstored_start).
    pub has_unstored_start: bool,
    /// See [`Partitions::take_incomplete`](crate::partitions::Partitions::take_incomplete).
    pub incomplete: Vec<PartitionId>,
    /// The stored positions of edited filters, until their successors have their own.
    pub superseded: Vec<PartitionPosition>,
    /// The round-robin cursor.
    turn: usize,
}

impl PartitionBuffers {
    /// Reads and transcodes more records of a partition that has released all that it offered, and returns them.
    pub fn offer(&mut self, index: usize, ledger: &Mutex<OffsetLedger>, now: Instant) -> &[Message] {
        let partition = &mut self.partitions[index];
        if partition.offered > 0 {
            return &[];
        }
        let before = partition.mark();
        if partition.records.is_empty() {
            if !partition.is_current(before) {
                partition.generation = partition.origins.len() as u32 - 1;
                partition.released = partition.progress.next;
                partition.last_record = None;
            }
            partition.read(now);
        }
        if partition.position() > partition.released {
            partition.released = partition.position();
            partition.has_holes = true;
        }
        if partition.mark() != before {
            ledger.lock().advance(index, partition.mark());
            self.has_advanced = true;
        }
        let records = partition.records.make_contiguous();
        let pending = self.transcoder.as_mut().and_then(|transcode| records.iter_mut().position(|of| !transcode(of)));
        partition.offered = pending.unwrap_or(records.len());
        &records[..partition.offered]
    }

    /// Takes the next offered record of a partition, after which it has reached `clock`.
    pub fn release(&mut self, index: usize, clock: i64, ledger: &mut OffsetLedger) -> Option<Message> {
        let partition = &mut self.partitions[index];
        partition.offered = partition.offered.checked_sub(1)?;
        let mut message = partition.records.pop_front()?;
        partition.reached = clock;
        partition.last_record = RecordStamp::of(&message);
        partition.has_holes |= offset(&message) > partition.released;
        partition.released = offset(&message) + 1;
        message.receipt = ledger.record(index, partition.mark());
        Some(message)
    }

    /// Releases up to `limit` records in no particular order.
    pub fn take_round_robin(&mut self, limit: usize, ledger: &Mutex<OffsetLedger>, now: Instant) -> Vec<Message> {
        let mut released = Vec::new();
        let mut exhausted = 0;
        while released.len() < limit && exhausted < self.partitions.len() {
            self.turn = (self.turn + 1) % self.partitions.len();
            self.offer(self.turn, ledger, now);
            let count = self.partitions[self.turn].offered.min(limit - released.len());
            let mut ledger = ledger.lock();
            released.reserve(count);
            released.extend((0..count).filter_map(|_| self.release(self.turn, NO_TIME, &mut ledger)));
            exhausted = if count == 0 { exhausted + 1 } else { 0 };
        }
        released
    }
}
