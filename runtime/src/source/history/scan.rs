//! Reads a history once to find its end and its order, and then provides its records in time order.

use super::key_ends::{KeyEnds, MAX_KEYS};
use super::recent::{MAX_RECENT, RecentEvents};
use super::{HistoryCursor, HistoryPosition, HistoryProgress, HistorySource, LiveOverlap};
use crate::reader::FileProgress;
use crate::reader::dataset::Dataset;
use crate::reader::merge::{ByteSource, CHUNK_RECORDS, FileMerge, OrderedRecords, SortedRecords, TieOrder, within};
use crate::reader::text_format;
use crate::reader::unpack::WholeFile;
use crate::support::error::{HistoryError, InputError};
use crate::support::stop::Stop;
use rarog_connectors::connector::OpenConnectorSource;
use rarog_connectors::file_input::FileSet;
use rarog_connectors::period::Period;
use rarog_connectors::text::{ByteBlock, LineFormat, NextBlock, TextSource};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{ComparedFields, Fingerprint, Fingerprinter, TimeCarry, TimedRecords};
use rarog_dataflow::limits::max_ahead_ns;
use rarog_dataflow::state::time::NEVER;
use rarog_dataflow::text::TextFormat;
use rarog_plan::plan::Plan;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const STOP_POLL: Duration = Duration::from_millis(50);

/// Returns up to the given number of records, or none at the end.
pub(crate) type HistoryRecords = Box<dyn FnMut(usize) -> Result<TimedRecords, InputError> + Send>;

pub(crate) struct HistoryScan<'s> {
    pub history: &'s HistorySource,
    pub plan: &'s Arc<Plan>,
    /// The position in the checkpoint that the run resumes from.
    pub stored: HistoryPosition,
    pub progress: &'s HistoryProgress,
    /// Receives the notes on formats.
    pub log: Arc<dyn Fn(&str) + Send + Sync>,
    pub stop: &'s Arc<Stop>,
    pub wall: i64,
    pub period: Option<Period>,
}

struct ScannedHistory {
    /// Later records are ignored, because they are in the future or were added after the first scan.
    limit: i64,
    /// Their number, and the time of the latest.
    ignored: (u64, i64),
    records: u64,
    end: i64,
    is_ordered: bool,
    /// The records that were read last, and their number.
    recent: (VecDeque<TimedRecords>, usize),
    /// The highest time among the others.
    before_recent: i64,
    /// Those of them within the tolerance before `end`, and some earlier ones.
    tail: VecDeque<TimedRecords>,
    key_ends: Option<KeyEnds>,
}

struct QueryRows {
    text: TextSource,
    stop: Arc<Stop>,
}

impl ByteSource for QueryRows {
    fn next_block(&mut self) -> io::Result<NextBlock> {
        while !self.text.has_ended() && !self.stop.is_requested() {
            if let Some(block) = self.text.wait(STOP_POLL) {
                return Ok(NextBlock::Block(ByteBlock { offset: block.offset, bytes: block.bytes }));
            }
        }
        Ok(NextBlock::End)
    }
}

impl ScannedHistory {
    fn new(limit: i64) -> ScannedHistory {
        ScannedHistory {
            limit,
            ignored: (0, NEVER),
            records: 0,
            end: NEVER,
            is_ordered: true,
            recent: Default::default(),
            before_recent: NEVER,
            tail: VecDeque::new(),
            key_ends: None,
        }
    }

    fn add(&mut self, records: &TimedRecords, tolerance: i64) {
        let mut known = TimedRecords::default();
        for record in records.iter() {
            if record.time > self.limit {
                self.ignored = (self.ignored.0 + 1, self.ignored.1.max(record.time));
                continue;
            }
            self.records += 1;
            self.is_ordered &= record.time >= self.end;
            self.end = self.end.max(record.time);
            known.push(record.time, record.source.clone(), records.bytes(record));
        }
        self.recent.1 += known.len();
        self.recent.0.push_back(known);
        while let (batches, count) = &mut self.recent
            && batches.front().is_some_and(|oldest| *count - oldest.len() >= MAX_RECENT)
            && let Some(oldest) = batches.pop_front()
        {
            *count -= oldest.len();
            self.add_to_tail(&oldest, tolerance);
        }
    }

    fn add_to_tail(&mut self, records: &TimedRecords, tolerance: i64) {
        self.before_recent = records.iter().map(|record| record.time).fold(self.before_recent, i64::max);
        let start = self.end.saturating_sub(tolerance);
        while self.tail.front().is_some_and(|old| old.iter().rev().all(|record| record.time < start)) {
            self.tail.pop_front();
        }
        let mut kept = TimedRecords::default();
        for record in records.iter().filter(|record| record.time >= start) {
            kept.push(record.time, record.source.clone(), records.bytes(record));
        }
        // A few rows must not keep their whole batch in memory.
        self.tail.push_back(if kept.len() < records.len() / 2 { kept.into_text() } else { kept });
    }
}

impl HistoryScan<'_> {
    /// Returns the position with the end of the history, and the records after it. `None` if the run was stopped.
    pub fn run(mut self, source: OpenConnectorSource) -> Result<Option<(HistoryPosition, HistoryRecords)>, InputError> {
        let connector = &self.history.connector;
        let mut scanned = ScannedHistory::new(self.stored.end.unwrap_or(self.wall.saturating_add(max_ahead_ns())));
        if self.stored.end.is_none() {
            let inputs = self.history.inputs.iter().map(|input| &self.plan.inputs[*input as usize]);
            self.stored.fields =
                Arc::new(inputs.map(|of| (of.event.clone(), Fingerprinter::fields(self.plan, of))).collect());
            self.stored.key_fields = Arc::new(Fingerprinter::key_fields(self.plan, &self.history.inputs));
        }
        let keys = &self.stored.key_fields;
        let key_reader = (!keys.is_empty()).then(|| Fingerprinter::new(self.plan, &self.stored.fields, keys));
        self.progress.begin(connector, 0, None);
        let mut observe = |records: TimedRecords| {
            scanned.add(&records, self.history.tolerance);
            if let Some(reader) = &key_reader {
                self.add_key_ends(reader, &records, &mut scanned);
            }
            self.progress.update(connector, scanned.records);
            if self.stop.is_requested() { TimedRecords::default() } else { records }
        };
        let ordered: Box<dyn FnOnce() -> Result<OrderedRecords<WholeFile>, InputError> + Send> = match source {
            OpenConnectorSource::Files(set, _) => {
                let mut dataset = Dataset::default();
                let paths = dataset.list(&set)?;
                for note in dataset.notes() {
                    (self.log)(note);
                }
                let dataset = Arc::new(dataset);
                let mut merge = self.files(&set, &paths, &dataset, self.log.clone())?;
                while !observe(merge.next_records(CHUNK_RECORDS)?).is_empty() {}
                let merge = self.files(&set, &paths, &dataset, Arc::new(|_| {}))?;
                let sorts = !scanned.is_ordered;
                Box::new(move || OrderedRecords::new(merge, sorts, &Stop::default()))
            }
            // A query runs once, so the sort also stores its rows.
            OpenConnectorSource::Text(text) => {
                let mut merge = self.merge(self.log.clone());
                let ties = if text.is_unordered { TieOrder::Text } else { TieOrder::Input };
                let rows = QueryRows { text, stop: self.stop.clone() };
                merge.add("", rows, Some(TextFormat::Json), FileProgress::default());
                let sorted = SortedRecords::of(ties, || merge.next_records(CHUNK_RECORDS).map(&mut observe))?;
                Box::new(move || Ok(OrderedRecords::Sorted(sorted)))
            }
            OpenConnectorSource::Messages(_) | OpenConnectorSource::Polled(_) => {
                unreachable!("the checker refuses them")
            }
        };
        if self.stop.is_requested() {
            return Ok(None);
        }
        let position =
            self.position(&mut scanned).map_err(|error| InputError::History { connector: connector.clone(), error })?;
        let total = scanned.records;
        let order = if scanned.is_ordered { "" } else { "; they are not in time order, and are sorted" };
        let line = match position.end {
            Some(end) => format!("{total} records up to {}{order}", to_text(&Value::Time(end))),
            None => "warning: it has no records".into(),
        };
        self.progress.log(connector, &line);
        self.progress.begin(connector, position.cursor.records, Some(total));
        let records = after(ordered, position.cursor, scanned.end, connector.clone());
        Ok(Some((position, records)))
    }

    fn merge<S: ByteSource>(&self, log: Arc<dyn Fn(&str) + Send + Sync>) -> FileMerge<S> {
        let mut merge =
            FileMerge::new(self.plan, Some(&self.history.route.subscriptions), Box::new(move |line| log(line)));
        merge.period = self.period.clone();
        merge
    }

    fn files(
        &self,
        set: &FileSet,
        paths: &[PathBuf],
        dataset: &Arc<Dataset>,
        log: Arc<dyn Fn(&str) + Send + Sync>,
    ) -> Result<FileMerge<WholeFile>, InputError> {
        let mut merge = self.merge(log);
        merge.dataset = dataset.clone();
        for path in paths {
            let file = WholeFile::open(path).map_err(|error| InputError::file(path, error))?;
            let format = set.format.or_else(|| LineFormat::of_path(path)).map(text_format);
            merge.add(&path.to_string_lossy(), file, format, FileProgress::default());
        }
        Ok(merge)
    }

    fn position(&self, scanned: &mut ScannedHistory) -> Result<HistoryPosition, HistoryError> {
        let mut position = self.stored.clone();
        if position.end.is_none() {
            self.check_future(scanned)?;
        }
        let end = match position.end.unwrap_or(scanned.end) {
            NEVER => return Ok(position),
            // Records without a time have that of the one before, which is 0 at the start.
            0 => return Err(HistoryError::Untimed),
            end => end,
        };
        position.end = Some(end);
        let (tail, recent) = self.fingerprints(scanned, &position.fields);
        let tail = Arc::new(tail);
        let key_ends = scanned.key_ends.take().map(Arc::new);
        if let Some(evicted) = key_ends.as_ref().and_then(|ends| ends.evicted) {
            let line = format!(
                "warning: it has more than {MAX_KEYS} keys with their own clocks, so live events up to {} may be skipped \
                 even if the history lacks them; if clocks lag that far, divide the keys among several pipelines",
                to_text(&Value::Time(evicted))
            );
            self.progress.log(&self.history.connector, &line);
        }
        for (_, route) in &self.history.live {
            let mut fresh = LiveOverlap::new(route.position_name.clone(), end, self.history.tolerance, tail.clone());
            fresh.key_ends.clone_from(&key_ends);
            fresh.recent.clone_from(&recent);
            match position.live.iter_mut().find(|known| known.name == fresh.name) {
                Some(known) => known.replace_tail(fresh),
                None => position.live.push(fresh),
            }
        }
        Ok(position)
    }

    /// A few records from the future have a fast clock. Many have the wrong unit or time zone.
    fn check_future(&self, scanned: &ScannedHistory) -> Result<(), HistoryError> {
        let (count @ 1.., latest) = scanned.ignored else { return Ok(()) };
        let latest = to_text(&Value::Time(latest)).to_string();
        if count >= scanned.records {
            return Err(HistoryError::Future(latest));
        }
        let line = format!(
            "warning: records that are ignored because they are in the future, up to {latest}: {count}; check the clocks of \
             their senders, or if they have local times, set time_zone:"
        );
        self.progress.log(&self.history.connector, &line);
        Ok(())
    }

    fn decode(&self, fingerprinter: &Fingerprinter, records: TimedRecords) -> Vec<Fingerprint> {
        if records.is_empty() {
            return Vec::new();
        }
        let reading = fingerprinter.decoder.readings().of_lines(Some(&self.history.route.subscriptions));
        let part = records.into_chunk(0);
        let carry = TimeCarry::fixed(NEVER + 1);
        fingerprinter.of(&fingerprinter.decoder.text_of(&reading, Chunk::default(), &part, 0, &carry))
    }

    fn add_key_ends(&self, reader: &Fingerprinter, records: &TimedRecords, scanned: &mut ScannedHistory) {
        let mut known = TimedRecords::default();
        for record in records.iter().filter(|record| record.time <= scanned.limit) {
            known.push(record.time, record.source.clone(), records.bytes(record));
        }
        let timed = self.decode(reader, known).into_iter().filter(|of| of.time > NEVER + 1);
        for (key, event) in timed.filter_map(|event| Some((event.key?, event))) {
            let ends = scanned.key_ends.get_or_insert_with(|| KeyEnds::new(self.history.tolerance));
            ends.add(key, event.time, event.hash);
        }
    }

    /// Returns the events within the tolerance before the end, and the recent ones before those.
    fn fingerprints(
        &self,
        scanned: &mut ScannedHistory,
        fields: &ComparedFields,
    ) -> (BTreeMap<u64, u32>, RecentEvents) {
        let fingerprinter = Fingerprinter::new(self.plan, fields, &ComparedFields::new());
        let start = scanned.end.saturating_sub(self.history.tolerance);
        let mut tail = BTreeMap::new();
        let mut recent = HashMap::new();
        for records in scanned.tail.drain(..).chain(scanned.recent.0.drain(..)) {
            for Fingerprint { time, hash, .. } in self.decode(&fingerprinter, records) {
                *if time >= start { tail.entry(hash).or_default() } else { recent.entry(hash).or_default() } += 1;
            }
        }
        (tail, RecentEvents::new(scanned.before_recent, recent))
    }
}

/// Returns the records after a cursor and up to the time `end`.
fn after(
    ordered: Box<dyn FnOnce() -> Result<OrderedRecords<WholeFile>, InputError> + Send>,
    mut cursor: HistoryCursor,
    end: i64,
    connector: Arc<str>,
) -> HistoryRecords {
    let mut open = Some(ordered);
    let mut ordered = None;
    Box::new(move |most| {
        if let Some(open) = open.take() {
            ordered = Some(open()?);
        }
        let Some(ordered) = &mut ordered else { return Ok(TimedRecords::default()) };
        loop {
            let records = ordered.next_records(if cursor.is_reached() { most } else { most.max(CHUNK_RECORDS) })?;
            let has_ended = records.is_empty();
            let mut records = within(records, &(NEVER..=end));
            cursor.skip(&mut records);
            if !cursor.is_reached() && (has_ended || !records.is_empty()) {
                return Err(InputError::History { connector: connector.clone(), error: HistoryError::Changed });
            }
            if has_ended || !records.is_empty() {
                return Ok(records);
            }
        }
    })
}
