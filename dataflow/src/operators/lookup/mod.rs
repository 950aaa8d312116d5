//! `lookup`: joins records with the table rows for their keys, as of their event times.
//!
//! A record sees all changes up to its release, including those that it caused. It is released immediately, once the
//! tables are loaded, or when the watermark passes it. While a miss waits for a fetch, the operator pauses, so records
//! keep their order, and no checkpoint contains the wait.

mod misses;
mod row_search;

use super::extended::extended;
use super::watermark::waiting_records::{Admission, WaitingRecords};
use super::window::rows::{ColumnAlignment, WindowColumns, held_columns};
use crate::batch::result_rank::{ResultRank, is_fired};
use crate::batch::{Chunk, Origin, Rows, phase};
use crate::clock::Progress;
use crate::column::{Column, from_values};
use crate::interface::{Operator, OperatorContext};
use crate::kernel::Kernel;
use crate::observe::gauge::StateFootprint;
use crate::order::slice::Cut;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::KeyColumns;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::table::fetched::FetchedRows;
use crate::table::packed::{CellForm, NULL, Packed, PackedRows, cells, unpack};
use crate::table::{LookupMoment, OvertakingRows, RowChange, TableExport, TableRows, field_hash};
use foldhash::fast::FixedState;
use misses::{MissVerdict, Misses};
use rarog_plan::plan::{self, LookupWait, Op};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use row_search::{RowSearch, SearchedRecords};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The hidden column of waiting records that has their chunk and index.
pub const ARRIVAL: &str = "lookup arrival";
const INDEX_BITS: u32 = 24;
/// Marks an arrival in a rank.
const HAS_WAITED: u64 = 1 << 63;
/// In a program with a history, the hidden column that has their origin.
pub const ORIGIN: &str = "lookup origin";

fn hidden_columns(context: &OperatorContext) -> &'static [&'static str] {
    if context.plan().has_history() { &[ARRIVAL, ORIGIN] } else { &[ARRIVAL] }
}

fn waiting_columns(context: &OperatorContext) -> WindowColumns {
    let mut columns = held_columns(context.input_layout(0));
    columns.extend(hidden_columns(context).iter().map(|name| ((*name).into(), true)));
    columns
}

fn with_arrivals(mut rows: Rows, chunk: &Chunk, context: &OperatorContext) -> Rows {
    let arrival = |pos: &u64| Value::Int((chunk.seq << INDEX_BITS | pos >> phase::BITS).cast_signed());
    rows.columns.push(from_values(rows.pos.iter().map(arrival).collect()));
    if hidden_columns(context).contains(&ORIGIN) {
        rows.columns.push(from_values((0..rows.len()).map(|row| Value::Int(rows.tag(row).origin as i64)).collect()));
    }
    rows
}

/// Moves the arrivals of released records to the last part of their ranks, which their order does not depend on.
fn rank_arrivals(mut rows: Rows, context: &OperatorContext) -> Rows {
    let hidden = rows.columns.split_off(context.input_layout(0).columns.len());
    for (row, rank) in rows.rank.iter_mut().flat_map(Arc::make_mut).enumerate() {
        let arrival = if let Value::Int(arrival) = hidden[0].get(row) { arrival.cast_unsigned() } else { 0 };
        if is_fired(rows.pos[row]) {
            rank.parts[2] = arrival | HAS_WAITED;
        }
        rank.origin = match hidden.get(1).map(|origins| origins.get(row)) {
            Some(Value::Int(origin)) => Origin::from_stored(origin as u8),
            // It has waited since before an edit added the history.
            Some(_) => Origin::Live,
            None => Origin::Implied,
        };
    }
    rows
}

/// Returns how long the records of a lookup wait for rows, if they do.
fn out_of_order(context: &OperatorContext) -> Option<i64> {
    let waits = matches!(&context.node().op, Op::Lookup(lookup) if lookup.wait == LookupWait::Watermark);
    let clock = &context.plan().streams[context.node().stream as usize].clock;
    clock.iter().map(|term| term.delay).max().filter(|_| waits)
}

pub struct Lookup {
    plan: plan::Lookup,
    key: Vec<Kernel>,
    residual: Option<Kernel>,
    /// Each has its [arrival](ARRIVAL) as a further column.
    waiting: WaitingRecords<()>,
    overtaking: OvertakingRows,
    /// Whether the warning about a record older than the table's history has been logged.
    has_warned: bool,
    has_warned_of_key_kind: bool,
    /// The unfinished records, and where their release had paused.
    paused: Option<Box<(PausedLookup, Option<Cut>)>>,
    /// Set if misses wait for a fetch of the table.
    misses: Option<Misses>,
}

enum PausedLookup {
    Search(SearchedRecords),
    /// Records that wait for a fetch, and their keys.
    Fetch(Rows, Vec<Column>),
}

fn key_hash(key: &[u8]) -> u64 {
    FixedState::default().hash_one(key)
}

heap_size!(Lookup { waiting, overtaking });

impl Lookup {
    /// Compiles the key and the condition.
    pub fn new(lookup: &plan::Lookup, context: &OperatorContext) -> Lookup {
        Lookup {
            plan: lookup.clone(),
            key: lookup.key.iter().map(|part| context.kernel(part, context.input_layout(0))).collect(),
            residual: lookup.residual.as_ref().map(|residual| context.kernel(residual, context.layout())),
            waiting: WaitingRecords::default(),
            overtaking: OvertakingRows::default(),
            has_warned: false,
            has_warned_of_key_kind: false,
            paused: None,
            misses: None,
        }
    }

    fn hold(&mut self, chunk: &Chunk, rows: &Rows, which: impl Iterator<Item = u32>, context: &OperatorContext) {
        let keys = KeyColumns::new(self.key.iter_mut().map(|part| part.eval(rows)).collect(), rows.len());
        let numbers = (context.shared.layout.processes > 1).then(|| arrival_numbers(chunk, rows, context));
        let held = with_arrivals(rows.clone(), chunk, context);
        for row in which.map(|row| row as usize) {
            let number = numbers.as_ref().map(|numbers| numbers[row]);
            let cause = context.cause(chunk, rows, row);
            self.waiting.hold(&held, row, Admission { hash: keys.hashes[row], number, tie: (), cause });
        }
    }

    /// Buffers the records that must wait, and returns those released with this chunk.
    fn due(
        &mut self,
        chunk: &Chunk,
        progress: &Progress,
        rows: Option<Rows>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        // A backdated row replaces the versions that the held records need, so they cannot wait beyond it.
        let by_watermark =
            self.plan.wait == LookupWait::Watermark && !context.table(1).read().is_backdated_by(chunk.seq);
        let is_loading = chunk.loading && !chunk.end && self.plan.wait != LookupWait::Nothing;
        if let Some(retried) = context.retried(chunk) {
            self.hold(chunk, &retried, 0..retried.len() as u32, context);
        }
        let immediate = match rows {
            Some(rows) if is_loading || by_watermark => {
                let waits = |row: &u32| {
                    is_loading
                        || rows.time[*row as usize]
                            >= progress.before((rows.pos[*row as usize] >> phase::BITS) as usize)
                };
                let (waiting, late): (Vec<u32>, Vec<u32>) = (0..rows.len() as u32).partition(waits);
                self.hold(chunk, &rows, waiting.into_iter(), context);
                rows.select(&late)
            }
            rows => rows,
        };
        let reached = progress.reached();
        let released = self.waiting.release(
            context.input_layout(0).columns.len() + hidden_columns(context).len(),
            context,
            |(time, ..)| {
                let passed = i128::from(time) + 1;
                if is_loading {
                    None
                } else if by_watermark {
                    (passed <= reached).then(|| (progress.reaches(passed) as u64) << phase::BITS | phase::FIRED)
                } else {
                    Some(phase::TIMER)
                }
            },
        );
        Rows::in_order(released.map(|rows| rank_arrivals(rows, context)).into_iter().chain(immediate).collect())
    }

    fn search(
        &mut self,
        chunk: &Chunk,
        mut records: SearchedRecords,
        table: &TableRows,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let search = RowSearch { lookup: &self.plan, chunk, table, overtaking: &self.overtaking, context };
        let rows = search.rows(&mut records, self.residual.as_mut());
        if let Some(cut) = records.rest() {
            self.pause(PausedLookup::Search(records), cut, context);
        }
        rows
    }

    fn pause(&mut self, unfinished: PausedLookup, cut: Cut, context: &OperatorContext) {
        self.paused = Some(Box::new((unfinished, context.paused_at())));
        context.pause(cut);
    }

    /// Looks up records with these keys, unless they have to wait for a fetch.
    fn look_up(
        &mut self,
        chunk: &Chunk,
        rows: Rows,
        keys: Vec<Column>,
        table: &TableRows,
        context: &OperatorContext,
    ) -> Option<Rows> {
        if let Some(fields) = self.plan.search.clone() {
            let hashes = KeyColumns::new(keys.clone(), rows.len()).hashes;
            let mut records = SearchedRecords::new(rows.clone(), &fields, hashes.clone(), table);
            let missed = if self.misses.is_some() { records.missed() } else { Vec::new() };
            match self.verdict(chunk, missed.iter().map(|row| hashes[*row as usize]), context) {
                MissVerdict::Pass => {}
                MissVerdict::Wait => return self.wait(rows, keys, context),
                MissVerdict::Fetched(fetched) => {
                    self.note_used(chunk, &records.add_fetched(&fetched, &fields, table), table, context);
                }
                MissVerdict::Failed(reason) => {
                    self.report_unfetched(&reason, chunk, &rows, &missed, context);
                    let others = complement(&missed, rows.len());
                    let hashes = others.iter().map(|row| hashes[*row as usize]).collect();
                    records = SearchedRecords::new(rows.select(&others)?, &fields, hashes, table);
                }
            }
            return self.search(chunk, records, table, context);
        }
        let packed = PackedRows::of(&keys, rows.len(), CellForm::Key);
        let missed =
            if self.misses.is_some() { self.missed(chunk, &rows, &packed, table, context) } else { Vec::new() };
        match self.verdict(chunk, missed.iter().map(|row| key_hash(packed.get(*row as usize))), context) {
            MissVerdict::Pass => self.join(chunk, rows, &packed, &[], table, context),
            MissVerdict::Wait => self.wait(rows, keys, context),
            MissVerdict::Fetched(fetched) => {
                // A row that the table has already was not valid at the time of the record.
                let at = moments(chunk, &rows, table, context);
                let newest = |row| LookupMoment { time: i64::MAX, latest: i64::MAX, ..at(row) };
                let mut used = FetchedRows::default();
                let mut added = Vec::new();
                table.look_up(&packed, newest, &self.overtaking, |known| {
                    for row in missed.iter().map(|row| *row as usize) {
                        if let Some((key, (written, fields))) = fetched.0.get_key_value(&packed.get(row).into())
                            && known[row] != Some(fields)
                            && table.lasts(*written, rows.time[row])
                        {
                            used.0.insert(key.clone(), (*written, fields.clone()));
                            added.push((row, fields.clone()));
                        }
                    }
                });
                self.note_used(chunk, &used, table, context);
                self.join(chunk, rows.clone(), &packed, &added, table, context)
            }
            MissVerdict::Failed(reason) => {
                self.report_unfetched(&reason, chunk, &rows, &missed, context);
                let others = complement(&missed, rows.len());
                let keys: Vec<Column> = keys.iter().map(|part| part.take(&others)).collect();
                let keys = PackedRows::of(&keys, others.len(), CellForm::Key);
                self.join(chunk, rows.select(&others)?, &keys, &[], table, context)
            }
        }
    }

    /// Returns the records that have a key, which has no row.
    fn missed(
        &self,
        chunk: &Chunk,
        rows: &Rows,
        keys: &PackedRows,
        table: &TableRows,
        context: &OperatorContext,
    ) -> Vec<u32> {
        table.look_up(keys, moments(chunk, rows, table, context), &self.overtaking, |found| {
            let is_missed = |row: &usize| found[*row].is_none() && cells(keys.get(*row)).all(|cell| cell != NULL);
            (0..found.len()).filter(is_missed).map(|row| row as u32).collect()
        })
    }

    fn verdict(
        &mut self,
        chunk: &Chunk,
        missed: impl ExactSizeIterator<Item = u64>,
        context: &OperatorContext,
    ) -> MissVerdict {
        match &mut self.misses {
            Some(misses) if missed.len() > 0 => {
                misses.note_missed(missed);
                misses.verdict(chunk, &context.shared)
            }
            _ => MissVerdict::Pass,
        }
    }

    fn report_unfetched(
        &self,
        reason: &Arc<str>,
        chunk: &Chunk,
        rows: &Rows,
        missed: &[u32],
        context: &OperatorContext,
    ) {
        let node = context.node().inputs[1];
        let table = &context.plan().streams[context.plan().nodes[node as usize].stream as usize].name;
        for row in missed {
            let detail = format!("table {table} has no row for it, and cannot be fetched: {reason}");
            context.dead_for_retry("no_table", detail, chunk, rows, *row as usize);
        }
        if let Some(misses) = &self.misses {
            misses.fetcher.note_used(chunk, Err(reason));
        }
        if let Some(retention) = &context.shared.env.retention {
            retention.add_fetched(chunk.seq, node, Err(reason.clone()));
        }
    }

    fn wait(&mut self, rows: Rows, keys: Vec<Column>, context: &OperatorContext) -> Option<Rows> {
        let cut = Cut::before(&rows, 0);
        self.pause(PausedLookup::Fetch(rows, keys), cut, context);
        None
    }

    fn note_used(&mut self, chunk: &Chunk, rows: &FetchedRows, table: &TableRows, context: &OperatorContext) {
        let Some(misses) = self.misses.as_mut().filter(|_| !rows.0.is_empty()) else { return };
        misses.note_resolved();
        misses.fetcher.note_used(chunk, Ok(TableExport::of_fetched(table, rows)));
        if let Some(retention) = &context.shared.env.retention {
            retention.add_fetched(chunk.seq, context.node().inputs[1], Ok(rows.clone()));
        }
    }

    /// Makes misses wait again if the table has got a row that one has missed.
    fn note_changes(&mut self, changes: &[RowChange], table: &TableRows, context: &OperatorContext) {
        let Some(misses) = self.misses.as_mut().filter(|misses| misses.are_passed()) else { return };
        let hash = |change: &RowChange| match (&self.plan.search, &change.before, &change.after) {
            (_, Some(_), _) | (_, _, None) => None,
            (Some(fields), _, Some(row)) => Some(field_hash(&table.format, fields, row)),
            (None, ..) => Some(key_hash(&change.key)),
        };
        if changes.iter().filter_map(hash).any(|hash| misses.has_missed(hash)) {
            let text = format!(
                "stream {}: a poll has added a row that earlier events have missed; misses wait for a fetch again",
                context.stream()
            );
            context.shared.host.log("warn", text);
            misses.note_resolved();
        }
    }

    /// Extends records with the rows of their keys. `fetched` has the rows of some records instead.
    fn join(
        &mut self,
        chunk: &Chunk,
        rows: Rows,
        keys: &PackedRows,
        fetched: &[(usize, Packed)],
        table: &TableRows,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let at = moments(chunk, &rows, table, context);
        // Looks up the records for which `counts` is true. Returns the indices of the matches, and all records with the
        // added columns.
        let with_rows = |counts: Option<&dyn Fn(usize) -> bool>| {
            table.look_up(keys, at, &self.overtaking, |found| {
                let mut found: Vec<Option<&[u8]>> = found;
                for (row, fields) in fetched {
                    found[*row] = Some(fields);
                }
                if let Some(counts) = counts {
                    for row in (0..found.len()).filter(|row| !counts(*row)) {
                        found[row] = None;
                    }
                }
                let matched: Vec<u32> = (0..found.len() as u32).filter(|row| found[*row as usize].is_some()).collect();
                (
                    matched,
                    extended(rows.clone(), &self.plan.columns, |source| table.format.column(source, &found), context),
                )
            })
        };
        // Views can have null keys, but null never matches.
        let has_key = |row: usize| cells(keys.get(row)).all(|cell| cell != NULL);
        let (mut matched, mut all) = with_rows(table.table.is_view.then_some(&has_key));
        if matched.len() < rows.len() && !self.has_warned_of_key_kind {
            let mut found = matched.iter().peekable();
            let missed = (0..rows.len()).filter(|row| found.next_if_eq(&&(*row as u32)).is_none());
            if let Some(keys) = table.find_other_spelling(keys, at, missed) {
                self.has_warned_of_key_kind = true;
                warn_of_key_kind(&keys, &table.table, context);
            }
        }
        // The store is unlocked here, because it is shared and a condition can be slow.
        if let Some(residual) = &mut self.residual {
            let candidates = all.take(&matched);
            matched = residual.select(&candidates).into_iter().map(|place| matched[place as usize]).collect();
            context.limit_hits_over(context.layout(), chunk, &candidates, &residual.limit_hits());
            if self.plan.outer && matched.len() < candidates.len() {
                all = with_rows(Some(&|row| matched.binary_search(&(row as u32)).is_ok())).1;
            }
        }
        if self.plan.outer {
            return Some(all);
        }
        context.shared.env.counters.no_row.fetch_add((all.len() - matched.len()) as u64, Ordering::Relaxed);
        all.select(&matched)
    }

    /// Warns once that a record predates the table's history and may get a newer row.
    fn warn_of_horizon(&mut self, rows: &Rows, horizon: i64, context: &OperatorContext) {
        let Some(time) = rows.time.iter().min().filter(|time| **time < horizon && !self.has_warned) else { return };
        self.has_warned = true;
        let stream = context.stream();
        let time = Value::Time(*time);
        let text = format!(
            "stream {stream}: an event of {} is older than its table's history, and gets the oldest remaining row; \
             .history(d) on the table keeps more",
            to_text(&time)
        );
        context.shared.host.log("warn", text);
    }
}

/// Returns the indices below `count` that a sorted list lacks.
fn complement(indices: &[u32], count: usize) -> Vec<u32> {
    (0..count as u32).filter(|index| indices.binary_search(index).is_err()).collect()
}

/// Numbers rows in their order among those of all processes. The numbers identify entries of the state, so they are unique.
fn arrival_numbers(chunk: &Chunk, rows: &Rows, context: &OperatorContext) -> Vec<u64> {
    let is_numbered = context.numbering().is_some();
    let mut numbers = Vec::with_capacity(rows.len());
    let mut next = 0;
    for row in 0..rows.len() {
        let index = next.max(if is_numbered { rows.tag(row).number.into() } else { rows.pos[row] >> phase::BITS });
        numbers.push(chunk.seq << 30 | index << 6 | context.shared.layout.process as u64);
        next = index + 1;
    }
    numbers
}

/// Returns the moment at which each row reads the table.
pub(super) fn moments(
    chunk: &Chunk,
    rows: &Rows,
    table: &TableRows,
    context: &OperatorContext,
) -> impl Fn(usize) -> LookupMoment + Copy {
    // Records released ahead of the chunk preceded the rows that it backdates.
    let before_chunk = chunk.seq.checked_sub(1).filter(|_| table.is_backdated_by(chunk.seq));
    let out_of_order = out_of_order(context);
    move |row: usize| {
        let time = rows.time[row];
        let stamp = match (rows.pos[row], before_chunk) {
            (phase::TIMER, Some(previous)) => (previous, u32::MAX),
            (pos, _) => (chunk.seq, (pos >> phase::BITS) as u32),
        };
        // The record that releases an event is beyond the time for which the event waited.
        let waited = out_of_order.filter(|_| is_fired(rows.pos[row]));
        let arrival = waited.and_then(|_| ResultRank::of(rows, row).parts[2].checked_sub(HAS_WAITED));
        let arrived = arrival.map_or(stamp, |arrival| (arrival >> INDEX_BITS, arrival as u32 % (1 << INDEX_BITS)));
        LookupMoment { stamp, time, latest: waited.map_or(i64::MAX, |waited| time.saturating_add(waited)), arrived }
    }
}

/// Reports that the key `missed` found no row only because the table has it as `stored`.
fn warn_of_key_kind([missed, stored]: &[Packed; 2], table: &plan::Table, context: &OperatorContext) {
    let mut parts = table.key.iter().zip(cells(missed).zip(cells(stored)));
    let Some((part, (missed, stored))) = parts.find(|(_, (missed, stored))| missed != stored) else { return };
    let [missed, stored] = [missed, stored].map(|cell| match unpack(cell) {
        Value::Str(text) => format!("the text {text:?}"),
        number => format!("the number {}", to_text(&number)),
    });
    let plan = context.plan();
    let part = &part.name;
    let name = &plan.streams[plan.nodes[context.node().inputs[1] as usize].stream as usize].name;
    let text = format!(
        "stream {}: a lookup of {missed} finds no row, because {name} has {stored} as its {part}, and a number never \
         equals a text; declare the field as str in both events, or convert it with to_string(…) or to_int(…)",
        context.stream()
    );
    context.shared.host.log("warn", text);
}

impl Operator for Lookup {
    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(self.heap_bytes())
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let table = context.table(1);
        // A lookup with one source has released its records before a row can overtake them.
        let waited = out_of_order(context).filter(|_| context.clock_mode.sources > 1);
        if let Some(waited) = waited.filter(|_| !chunk.loading && !context.is_continued()) {
            self.overtaking.add(&table.read(), chunk.seq, progress.start().saturating_add(waited));
        }
        if self.misses.is_none()
            && let Some(fetcher) = context.shared.env.fetchers.get().and_then(|all| all.get(&context.node().inputs[1]))
        {
            self.misses = Some(Misses::new(fetcher.clone()));
        }
        if let Some(misses) = &mut self.misses {
            misses.begin_chunk(chunk.seq);
        }
        let rows = match self.paused.take().map(|paused| *paused) {
            Some((unfinished, released)) => {
                if let Some(cut) = released {
                    context.pause(cut);
                }
                match unfinished {
                    PausedLookup::Search(records) => self.search(chunk, records, &table.read(), context),
                    PausedLookup::Fetch(rows, keys) => self.look_up(chunk, rows, keys, &table.read(), context),
                }
            }
            None => self.due(chunk, progress, ports.swap_remove(0), context).and_then(|rows| {
                let table = table.read();
                // The table runs ahead, so its horizon may already be past versions that on-time records still see.
                self.warn_of_horizon(&rows, table.horizon().min(progress.start()), context);
                let keys = self.key.iter_mut().map(|part| context.eval(part, chunk, &rows)).collect();
                self.look_up(chunk, rows, keys, &table, context)
            }),
        };
        if !context.is_paused() && chunk.slice.is_none() {
            let changes = table.write().pass(chunk.seq);
            self.note_changes(&changes, &table.read(), context);
            // Other processes may have waiting records, and they share the checkpoint.
            let is_idle = self.waiting.count() == 0 && context.shared.layout.processes == 1;
            self.overtaking.forget(match waited {
                Some(waited) if !is_idle => progress.settled().saturating_add(waited),
                _ => i64::MAX,
            });
        }
        rows
    }

    fn is_ready(&self) -> bool {
        self.misses.as_ref().is_none_or(Misses::is_ready)
    }

    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&(waiting_columns(context), &self.overtaking));
        self.waiting.save(into);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let (columns, overtaking): (WindowColumns, OvertakingRows) = from.common()?;
        self.overtaking = overtaking;
        let wanted = waiting_columns(context);
        self.waiting.restore(from, &ColumnAlignment::between(&columns, &wanted, from.edit()), columns == wanted)
    }

    fn open(&self) -> u64 {
        self.waiting.count() as u64
    }
}
