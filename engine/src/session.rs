//! A running program.
//!
//! Invariant: between calls, no chunk is in flight.

use crate::collector::Enricher;
use crate::input::{Input, Target};
use crate::output::from_json;
use crate::snapshot::{self, Position, Snapshot};
use crate::thread::SessionThread;
use crate::{DeadLetter, Error, ErrorKind, Output, Timestamp};
use rarog_dataflow::batch::{Barrier, Chunk};
use rarog_dataflow::decode::{DecodedChunk, TEXT_CHUNK_BYTES};
use rarog_dataflow::manifest::StatefulProgram;
use rarog_dataflow::rt::StartPoint;
use rarog_dataflow::run::RunEnvironment;
use rarog_dataflow::text::TextFormat;
use rarog_lang::input_end::InputEnd;
use rarog_lang::plan::{NodeId, Op, Plan};
use rarog_lang::value::text::write_json;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A running program with its state.
///
/// Every call blocks until its input is processed, and returns all that it has caused. The results do not depend on how
/// the events are divided into calls. A session owns one thread, which ends when it finishes, fails or is dropped.
///
/// # Sources
///
/// The `source` of a push determines the type of the events that have no `event_type` member:
///
/// | `source` | their type |
/// |---|---|
/// | `""` | as with `--input`: the member `type`, or else the only type that the program reads |
/// | an event type | that type, unless the member `type` names another one of the program |
/// | a connector | the type of its `.from`. Streams that read only other connectors do not get the events |
///
/// All sources share one clock, so push events in the order of their times. An event without a timestamp has the time
/// of the previous one.
pub struct Session {
    plan: Arc<Plan>,
    program: StatefulProgram,
    env: Arc<RunEnvironment>,
    input: Input,
    /// The error says why the session has ended.
    thread: Result<SessionThread, Error>,
    /// The state before the start, while results of the start have not been returned.
    initial: Option<Vec<u8>>,
    pub(crate) has_checked_tables: bool,
    has_reported_unread: bool,
}

/// The counters of a session since it was started or restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Events that were decoded.
    pub events: u64,
    /// Events of a type that no stream reads.
    pub unread: u64,
    /// Late records.
    pub late: u64,
    /// Records that a lookup has dropped because it found no row.
    pub lookup_misses: u64,
    /// Sequence runs that `.max_runs` has dropped.
    pub dropped_runs: u64,
    /// Absences that last beyond the last event of a finite input. A session has none.
    pub undecided: u64,
}

impl Stats {
    pub(crate) fn of(env: &RunEnvironment) -> Stats {
        Stats {
            events: env.counters.records.load(Relaxed),
            unread: env.counters.no_reader.load(Relaxed),
            late: env.counters.late.load(Relaxed),
            lookup_misses: env.counters.no_row.load(Relaxed),
            dropped_runs: env.counters.run_dropped.load(Relaxed),
            undecided: env.counters.undecided.load(Relaxed),
        }
    }
}

impl Session {
    pub(crate) fn start(setup: SessionSetup) -> Result<Session, Error> {
        let SessionSetup { plan, program, snapshot, enricher, thread_name, emptied } = setup;
        let is_edited = snapshot.header.program != program.id;
        let is_restored = !snapshot.states.is_empty();
        // Only a new view has results before any input.
        let has_view = plan.nodes.iter().any(|node| matches!(node.op, Op::View(_)));
        let initial = (has_view && (is_edited || !is_restored)).then(|| snapshot.to_bytes());
        let Snapshot { header, states } = snapshot;
        let (mut states, report) = program.take_over(header.program, &header.operators, states);
        states.retain(|node, _| !emptied.contains(node));
        let env = Arc::new(RunEnvironment { end: InputEnd::Flush, ..RunEnvironment::new(&plan) });
        let input = Input::new(plan.clone(), env.pace.clone(), header.position.times);
        input.decoder.readings().restore(&header.position.codecs);
        let start = StartPoint { chunk: header.position.next_chunk, states: states.into(), ..StartPoint::default() };
        let mut thread = SessionThread::start(&thread_name, &plan, env.clone(), start, enricher)?;
        thread.drain_to(0).map_err(|error| if is_restored { snapshot::invalid(error) } else { error })?;
        let initial = initial.filter(|_| thread.output.result_count() + thread.output.alerts.len() > 0);
        for line in report.lines.into_iter().filter(|_| is_edited) {
            thread.output.warn(line);
        }
        let thread = Ok(thread);
        Ok(Session {
            plan,
            program,
            env,
            input,
            thread,
            initial,
            has_checked_tables: false,
            has_reported_unread: false,
        })
    }

    /// Pushes JSON events, one per line, to a [source](Session#sources). The last line needs no line break, but it must
    /// be complete.
    pub fn push_json(&mut self, source: &str, lines: impl AsRef<[u8]>) -> Result<Output, Error> {
        let target = self.input.source(source)?;
        self.read_text(&target, TextFormat::Json, lines.as_ref())
    }

    /// Pushes CSV. Each text is read like a file of its own, so it starts with a header.
    pub fn push_csv(&mut self, source: &str, text: impl AsRef<[u8]>) -> Result<Output, Error> {
        let target = self.input.source(source)?;
        self.read_text(&target, TextFormat::Csv, text.as_ref())
    }

    /// Pushes lines of `.evt`, such as `@5s Login { user: "ann" }`. The `BATCH` blocks of one call are sorted by offset.
    pub fn push_evt(&mut self, source: &str, lines: impl AsRef<[u8]>) -> Result<Output, Error> {
        let target = self.input.source(source)?;
        self.read_text(&target, TextFormat::Evt, lines.as_ref())
    }

    /// Pushes an event that serializes to a JSON object. Any other value becomes a dead letter.
    pub fn push(&mut self, source: &str, event: impl Serialize) -> Result<Output, Error> {
        self.push_all(source, [event])
    }

    /// Pushes several events, which is much faster than a [`push`](Self::push) for each.
    pub fn push_all(&mut self, source: &str, events: impl IntoIterator<Item: Serialize>) -> Result<Output, Error> {
        let target = self.input.source(source)?;
        self.read_values(&target, events)
    }

    /// Inserts rows into a table, as `--table` does. They do not advance event time. A row without a timestamp has
    /// always been valid, so it replaces only a row that has none either. To change a row from some time on, push an
    /// event of the table's type.
    pub fn load_table(&mut self, table: &str, rows: impl IntoIterator<Item: Serialize>) -> Result<Output, Error> {
        self.read_values(&self.input.table(table)?, rows)
    }

    /// Like [`load_table`](Self::load_table), with a JSON object per line.
    pub fn load_table_json(&mut self, table: &str, lines: impl AsRef<[u8]>) -> Result<Output, Error> {
        self.read_text(&self.input.table(table)?, TextFormat::Json, lines.as_ref())
    }

    /// Like [`load_table`](Self::load_table), with CSV that has a header.
    pub fn load_table_csv(&mut self, table: &str, text: impl AsRef<[u8]>) -> Result<Output, Error> {
        self.read_text(&self.input.table(table)?, TextFormat::Csv, text.as_ref())
    }

    /// Returns the current rows of a table or view whose key starts with these parts, in key order. `&[]` selects all
    /// rows, and numbers are written as text. It also works after [`finish`](Self::finish).
    pub fn query<T: DeserializeOwned>(&self, table: &str, key: &[&str]) -> Result<Vec<T>, Error> {
        if let Some(error) = self.thread.as_ref().err().filter(|error| error.kind() == ErrorKind::Failed) {
            return Err(error.clone());
        }
        let key: Vec<String> = key.iter().map(ToString::to_string).collect();
        let found = self.env.tables.query(self.input.table_node(table)?, &key, 0, usize::MAX);
        let found = found.expect("the first chunk has started all tables");
        let rows = found.map_err(|cause| Error::argument(format!("table {table}: {cause}")))?.rows;
        let convert = |row| {
            let mut json = Vec::new();
            write_json(&mut json, &row);
            from_json(&json, table)
        };
        rows.into_iter().map(convert).collect()
    }

    /// Advances event time without an event: windows close, absences and timers fire, rows expire, and keys with their
    /// own watermark fall silent. As after an event, watermarks stay behind `time` by their `out_of_order`. Time never
    /// goes back.
    pub fn advance_to(&mut self, time: impl Into<Timestamp>) -> Result<Output, Error> {
        let time = time.into().as_nanos();
        self.call(|input, thread| thread.submit(input.advance(time)?))?;
        self.take_output()
    }

    /// Serializes all state, including tables, for [`SessionBuilder::restore`](crate::SessionBuilder::restore). The
    /// session continues unchanged.
    pub fn snapshot(&mut self) -> Result<Vec<u8>, Error> {
        if let (Ok(_), Some(initial)) = (&self.thread, &self.initial) {
            return Ok(initial.clone());
        }
        // A chunk that is marked as loading fires nothing.
        let barrier = Chunk { barrier: Barrier::Whole, loading: true, ..Chunk::default() };
        let barrier = DecodedChunk::empty(barrier, self.plan.inputs.len());
        let (position, states) = self.call(|input, thread| {
            thread.submit(barrier)?;
            let states = thread.drain_to(0)?.expect("the chunk has a barrier");
            let codecs = input.decoder.readings().save();
            Ok((Position { next_chunk: thread.next_chunk, times: input.times, codecs }, states))
        })?;
        Ok(Snapshot::new(&self.program, position, states).to_bytes())
    }

    /// Ends the input, so that all open windows close and all absences fire. Afterwards only [`query`](Self::query) and
    /// [`stats`](Self::stats) work. Dropping a session instead discards these results.
    pub fn finish(&mut self) -> Result<Output, Error> {
        let end = DecodedChunk::empty(Chunk { end: true, ..Chunk::default() }, self.plan.inputs.len());
        self.call(|_, thread| thread.submit(end))?;
        let output = self.take_output()?;
        self.thread = Err(Error::new(ErrorKind::Finished, "the session has finished; start a new one"));
        Ok(output)
    }

    /// Returns the counters.
    pub fn stats(&self) -> Stats {
        Stats::of(&self.env)
    }

    fn read_text(&mut self, target: &Target, format: TextFormat, text: &[u8]) -> Result<Output, Error> {
        self.call(|input, thread| input.read(target, format, text, &mut |chunk| thread.submit(chunk)))?;
        self.take_output()
    }

    fn read_values(&mut self, target: &Target, values: impl IntoIterator<Item: Serialize>) -> Result<Output, Error> {
        self.call(|input, thread| {
            let mut lines = Vec::new();
            for value in values {
                thread.output.dead_letters.extend(write_line(&mut lines, &value));
                if lines.len() >= TEXT_CHUNK_BYTES / 2 {
                    input.read(target, TextFormat::Json, &lines, &mut |chunk| thread.submit(chunk))?;
                    lines.clear();
                }
            }
            input.read(target, TextFormat::Json, &lines, &mut |chunk| thread.submit(chunk))
        })?;
        let mut output = self.take_output()?;
        for letter in &mut output.dead_letters {
            letter.offset = None;
        }
        Ok(output)
    }

    /// Runs `work` and waits for its chunks. A failure or a panic ends the session, because the input is then only
    /// partly processed.
    pub(crate) fn call<T>(
        &mut self,
        work: impl FnOnce(&mut Input, &mut SessionThread) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.thread.as_ref().map_err(Error::clone)?;
        let mut thread = std::mem::replace(&mut self.thread, Err(Error::failed("an earlier call has panicked")))?;
        let result = work(&mut self.input, &mut thread).and_then(|value| thread.drain_to(0).and(Ok(value)));
        self.thread = match &result {
            Err(error) if error.kind() == ErrorKind::Failed => Err(error.clone()),
            _ => Ok(thread),
        };
        result
    }

    pub(crate) fn take_output(&mut self) -> Result<Output, Error> {
        let mut output = std::mem::take(&mut self.thread.as_mut().map_err(|error| error.clone())?.output);
        self.initial = None;
        if let Some(explanation) = self.env.counters.unread.get().filter(|_| !self.has_reported_unread) {
            self.has_reported_unread = true;
            output.warn(explanation.clone());
        }
        if !self.has_checked_tables && self.stats().events > 0 {
            self.has_checked_tables = true;
            for (node, name, _) in self.plan.tables() {
                if self.env.tables.count(node) == Some(0) && self.plan.subscriptions_of_table(node).next().is_some() {
                    output
                        .warn(format!("table {name} is empty, because a session opens no connector; call load_table"));
                }
            }
        }
        Ok(output)
    }
}

/// Appends a value as a line of JSON, or returns it as a dead letter.
fn write_line(lines: &mut Vec<u8>, value: &impl Serialize) -> Option<DeadLetter> {
    let mut start = lines.len();
    if let Err(error) = serde_json::to_writer(&mut *lines, value) {
        let raw = lines.split_off(start);
        return Some(DeadLetter { reason: "bad_json", detail: error.to_string(), stream: None, offset: None, raw });
    }
    // A `RawValue` keeps its line breaks.
    while let Some(length) = memchr::memchr(b'\n', &lines[start..]) {
        start += length;
        lines[start] = b' ';
    }
    lines.push(b'\n');
    None
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

/// The validated settings of a session.
pub(crate) struct SessionSetup {
    pub plan: Arc<Plan>,
    pub program: StatefulProgram,
    pub snapshot: Snapshot,
    pub enricher: Enricher,
    pub thread_name: String,
    pub emptied: BTreeSet<NodeId>,
}
