//! Merges the records of partitions by event time. It performs no I/O, and the clock is an argument.
//!
//! Invariants: each partition keeps its order. No record is released while another partition has an unread backlog that
//! could hold an earlier one. A partition at its end is not waited for; [`PartitionClock`] lets the caller hold back
//! event time for it instead.

use super::ledger::OffsetLedger;
use super::{NO_TIME, PartitionId, PartitionReader, PartitionStatus, ReadProgress};
use crate::message::Message;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Returns the largest event time up to each of some consecutive messages of a partition, or [`NO_TIME`].
pub type MessageTimer = Box<dyn FnMut(&[Message]) -> Vec<i64> + Send>;

/// Rewrites a message before it is timed. Returns `false` if that has to be tried again later.
pub(super) type Transcoder = Box<dyn FnMut(&mut Message) -> bool + Send>;

/// The event time of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionClock {
    pub topic: Arc<str>,
    /// The largest event time of the released records.
    pub reached: i64,
    /// The clock after its next record if that is known, otherwise `reached`.
    pub upcoming: i64,
    /// For how long the server has confirmed that it has nothing to read.
    pub silence: Duration,
}

pub(super) struct Partition {
    pub id: PartitionId,
    /// `None` while there is no connection.
    pub reader: Option<Box<dyn PartitionReader>>,
    /// Whether the server no longer lists it.
    pub is_gone: bool,
    /// The error of its last reader, until a new one has made progress.
    pub fault: Option<String>,
    /// The offset at which this replica stops.
    pub limit: u64,
    /// The end of the backlog that was there when the reader was assigned.
    pub backlog_end: u64,
    pub skipped: u64,
    pub progress: ReadProgress,
    /// The records that are read and not released. The first ones are ready, and have their clock in `clocks`.
    records: VecDeque<Message>,
    clocks: VecDeque<i64>,
    /// The offset after the released records.
    pub released: u64,
    reached: i64,
    last_heard: Instant,
    silence: Duration,
}

fn offset(message: &Message) -> u64 {
    message.place.map_or(0, |place| place.offset)
}

impl Partition {
    pub fn new(id: PartitionId, (next, reached): (u64, i64), now: Instant) -> Partition {
        Partition {
            id,
            reader: None,
            is_gone: false,
            fault: None,
            limit: u64::MAX,
            backlog_end: u64::MAX,
            skipped: 0,
            progress: ReadProgress { next, lag: 0, is_behind: true },
            records: VecDeque::new(),
            clocks: VecDeque::new(),
            released: next,
            reached,
            last_heard: now,
            silence: Duration::ZERO,
        }
    }

    pub fn attach(&mut self, reader: Box<dyn PartitionReader>, end: u64, now: Instant) {
        (self.progress, self.backlog_end, self.last_heard) = (reader.progress(), end, now);
        self.reader = Some(reader);
    }

    /// Returns the offset of the first record that is not released.
    fn position(&self) -> u64 {
        self.records.front().map_or(self.progress.next, offset)
    }

    pub fn is_at_limit(&self) -> bool {
        self.is_gone && self.records.is_empty() || self.position() >= self.limit
    }

    /// Returns whether it has records that are not released, apart from those beyond its limit.
    fn has_more(&self) -> bool {
        !self.is_at_limit() && (!self.records.is_empty() || self.progress.is_behind || self.reader.is_none())
    }

    pub fn has_backlog(&self) -> bool {
        self.has_more() && self.position() < self.backlog_end
    }

    /// Returns the clock of the next record, if that can be released.
    fn head(&self) -> Option<i64> {
        self.clocks.front().copied().filter(|_| !self.is_at_limit())
    }

    fn read(&mut self, now: Instant) {
        let Some(reader) = &mut self.reader else { return };
        let result = reader.read(&mut self.records);
        self.progress = reader.progress();
        if !self.records.is_empty() || self.progress.lag > 0 {
            self.last_heard = now;
        }
        match result {
            Err(fault) => (self.fault, self.reader) = (Some(format!("{}: {fault}", self.id)), None),
            Ok(()) if !self.records.is_empty() || !self.progress.is_behind => self.fault = None,
            Ok(()) => {}
        }
    }

    pub fn status(&self) -> PartitionStatus {
        let lag = self.reader.as_ref().map_or(self.progress.lag, |reader| reader.progress().lag);
        let (id, lag) = (self.id.clone(), lag + self.records.len() as u64);
        PartitionStatus { id, offset: self.position(), lag, skipped: self.skipped }
    }

    pub fn clock(&self) -> PartitionClock {
        let (topic, upcoming) = (self.id.topic.clone(), self.clocks.front().copied().unwrap_or(self.reached));
        PartitionClock { topic, reached: self.reached, upcoming, silence: self.silence }
    }
}

#[derive(Default)]
pub(super) struct PartitionMerge {
    /// Partitions are only appended, in step with the ledger.
    pub partitions: Vec<Partition>,
    /// Without it, the order between partitions does not matter.
    pub timer: Option<MessageTimer>,
    pub transcoder: Option<Transcoder>,
    /// When the server last told where all partitions end; `None` while it cannot.
    pub confirmed: Option<Instant>,
    /// Whether a position has changed without a record.
    pub has_advanced: bool,
    /// The partition that is first in turn if there is no timer.
    turn: usize,
}

impl PartitionMerge {
    /// Releases up to `limit` records.
    pub fn take(&mut self, limit: usize, ledger: &Mutex<OffsetLedger>, now: Instant) -> Vec<Message> {
        (0..self.partitions.len()).for_each(|index| self.fill(index, now));
        let mut released = Vec::new();
        match self.timer {
            Some(_) => self.take_by_time(limit, &mut released, ledger, now),
            None => self.take_in_turn(limit, &mut released, ledger, now),
        }
        for (index, partition) in self.partitions.iter_mut().enumerate() {
            if partition.position() > partition.released {
                partition.released = partition.position();
                ledger.lock().advance(index, (partition.released, partition.reached));
                self.has_advanced = true;
            }
            let is_quiet = !partition.has_more() && partition.progress.lag == 0 && partition.limit == u64::MAX;
            partition.silence = match self.confirmed {
                Some(_) if partition.is_gone => Duration::MAX,
                Some(confirmed) if is_quiet => confirmed.saturating_duration_since(partition.last_heard),
                _ => Duration::ZERO,
            };
        }
        released
    }

    fn take_in_turn(&mut self, limit: usize, out: &mut Vec<Message>, ledger: &Mutex<OffsetLedger>, now: Instant) {
        let mut exhausted = 0;
        while out.len() < limit && exhausted < self.partitions.len() {
            self.turn = (self.turn + 1) % self.partitions.len();
            let (partition, before) = (&mut self.partitions[self.turn], out.len());
            out.reserve(partition.clocks.len());
            let mut ledger = ledger.lock();
            while out.len() < limit && partition.head().is_some() {
                out.extend(release(partition, self.turn, &mut ledger));
            }
            drop(ledger);
            exhausted = if out.len() == before { exhausted + 1 } else { 0 };
            if exhausted == 0 {
                self.fill(self.turn, now);
            }
        }
    }

    fn take_by_time(&mut self, limit: usize, out: &mut Vec<Message>, ledger: &Mutex<OffsetLedger>, now: Instant) {
        // A partition whose next record is not here yet takes part with its clock, and ends the merge on its turn.
        let entry = |index: usize, of: &Partition| {
            of.head().or(of.has_more().then_some(of.reached)).map(|clock| Reverse((clock, index)))
        };
        let entries = self.partitions.iter().enumerate().filter_map(|(index, partition)| entry(index, partition));
        let mut heads: BinaryHeap<_> = entries.collect();
        while out.len() < limit
            && let Some(Reverse((_, index))) = heads.pop()
            && let Some(message) = release(&mut self.partitions[index], index, &mut ledger.lock())
        {
            out.push(message);
            self.fill(index, now);
            heads.extend(entry(index, &self.partitions[index]));
        }
    }

    /// Reads, transcodes and times more records of a partition that has none ready.
    fn fill(&mut self, index: usize, now: Instant) {
        let partition = &mut self.partitions[index];
        if !partition.clocks.is_empty() {
            return;
        }
        if partition.records.is_empty() {
            partition.read(now);
        }
        let records = partition.records.make_contiguous();
        let pending = self.transcoder.as_mut().and_then(|transcode| records.iter_mut().position(|of| !transcode(of)));
        let ready = &records[..pending.unwrap_or(records.len())];
        match &mut self.timer {
            Some(timer) if !ready.is_empty() => {
                partition.clocks.extend(timer(ready).into_iter().map(|clock| clock.max(partition.reached)));
            }
            _ => partition.clocks.resize(ready.len(), NO_TIME),
        }
    }
}

fn release(partition: &mut Partition, index: usize, ledger: &mut OffsetLedger) -> Option<Message> {
    partition.reached = partition.head()?;
    partition.clocks.pop_front();
    let mut message = partition.records.pop_front()?;
    partition.released = offset(&message) + 1;
    message.receipt = ledger.record(index, (partition.released, partition.reached));
    Some(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::RecordPlace;
    use crate::random::SplitMix64;

    /// The event times of a partition, and how many of them have been fetched.
    type Fetched = Arc<Mutex<(Vec<i64>, usize)>>;

    struct FakeReader(Fetched, u32, usize);

    impl PartitionReader for FakeReader {
        fn read(&mut self, out: &mut VecDeque<Message>) -> Result<(), String> {
            let (times, fetched) = &*self.0.lock();
            for (offset, time) in times.iter().enumerate().take(*fetched).skip(self.2) {
                let place = Some(RecordPlace { partition: self.1, offset: offset as u64 });
                out.push_back(Message { place, ..Message::new("t".into(), time.to_string().into()) });
            }
            self.2 = *fetched;
            Ok(())
        }

        fn progress(&self) -> ReadProgress {
            let lag = (self.0.lock().0.len() - self.2) as u64;
            ReadProgress { next: self.2 as u64, lag, is_behind: lag > 0 }
        }
    }

    fn time(message: &Message) -> i64 {
        str::from_utf8(&message.payload).unwrap().parse().unwrap()
    }

    fn merge(times: &[Vec<i64>], now: Instant) -> (PartitionMerge, Mutex<OffsetLedger>, Vec<Fetched>) {
        let logs: Vec<Fetched> = times.iter().map(|times| Arc::new(Mutex::new((times.clone(), 0)))).collect();
        let running = |messages: &[Message]| {
            let mut clock = NO_TIME;
            let advance = |message| {
                clock = clock.max(time(message));
                clock
            };
            messages.iter().map(advance).collect()
        };
        let (mut merge, mut ledger) = (PartitionMerge::default(), OffsetLedger::default());
        merge.timer = Some(Box::new(running));
        for (partition, log) in (0..).zip(&logs) {
            let mut added = Partition::new(PartitionId { topic: "t".into(), partition }, (0, NO_TIME), now);
            let end = log.lock().0.len() as u64;
            added.attach(Box::new(FakeReader(log.clone(), partition, 0)), end, now);
            merge.partitions.push(added);
            ledger.acknowledged.push((0, NO_TIME));
        }
        (merge, Mutex::new(ledger), logs)
    }

    #[test]
    fn order_of_a_backlog_does_not_depend_on_fetches() {
        let now = Instant::now();
        for seed in 0..200 {
            let mut random = SplitMix64::new(seed);
            let mut below = |bound: u64| (random.next_u64() % bound) as usize;
            let times: Vec<Vec<i64>> =
                (0..4).map(|_| (0..below(30)).map(|at| (at + below(5)) as i64).collect()).collect();
            let clocks = |(partition, times): (u32, &Vec<i64>)| {
                let clock = |at: usize| (*times[..=at].iter().max().unwrap(), partition, at as u64);
                (0..times.len()).map(clock).collect::<Vec<_>>()
            };
            let mut expected: Vec<_> = (0..).zip(&times).flat_map(clocks).collect();
            expected.sort_unstable();
            let (mut merge, ledger, logs) = merge(&times, now);
            let mut order = Vec::new();
            while merge.partitions.iter().any(Partition::has_backlog) {
                let mut log = logs[below(4)].lock();
                log.1 = log.0.len().min(log.1 + below(9));
                drop(log);
                order.extend(merge.take(1 + below(7), &ledger, now).iter().filter_map(|message| message.place));
            }
            let expected = expected.into_iter().map(|(_, partition, offset)| RecordPlace { partition, offset });
            assert_eq!(order, expected.collect::<Vec<_>>(), "seed {seed}");
        }
    }

    #[test]
    fn partition_with_a_backlog_is_never_silent_and_pauses_the_others() {
        let (start, minute) = (Instant::now(), Duration::from_secs(60));
        let (mut merge, ledger, logs) = merge(&[vec![5, 100], vec![1, 7, 9], vec![]], start);
        (logs[0].lock().1, logs[1].lock().1) = (2, 2);
        merge.confirmed = Some(start + minute);
        assert_eq!(merge.take(9, &ledger, start).iter().map(time).collect::<Vec<_>>(), [1, 5, 7]);
        let silences = |merge: &PartitionMerge| merge.partitions.iter().map(|of| of.silence).collect::<Vec<_>>();
        assert_eq!(silences(&merge), [Duration::ZERO, Duration::ZERO, minute]);
        merge.confirmed = None;
        assert_eq!(merge.take(9, &ledger, start + minute), []);
        assert_eq!(silences(&merge), [Duration::ZERO; 3], "silence needs the server's confirmation");
    }
}
