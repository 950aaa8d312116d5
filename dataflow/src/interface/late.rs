//! Late records: rows that reach an event-time operator after its watermark. They are passed on whole and unchanged.
//!
//! ```text
//!            ┌──────────┐ Batch::rows ──► readers of the stream
//!  inputs ──►│ operator │
//!            └──────────┘ Batch::late ──► late(S), if a stream reads it, else dead letters
//! ```
//! An operator marks them with [`OperatorContext::late`], and they are dispatched after each chunk. Invariant: a
//! chunk's late rows are in position order regardless of the number of peers, and include the fields that are not read
//! as columns.

use super::clock_mover::ClockMovers;
use crate::batch::result_rank::ResultRank;
use crate::batch::whole::Whole;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::keys::side_inputs::reads_corrections;
use crate::column::Column;
use crate::decode::DeadRecord;
use crate::encode::Encoder;
use crate::interface::OperatorContext;
use crate::limits::max_ahead;
use crate::observe::trace::TracePoint;
use rarog_plan::plan::{NodeId, Op, Plan, RecordOrder};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Collects one operator's late rows for the current chunk.
pub struct LateCollector {
    noted: RefCell<Vec<LateRows>>,
    /// Only for operators with a single watermark.
    movers: Option<RefCell<ClockMovers>>,
    reader: Option<NodeId>,
}

/// Late rows of one batch.
struct LateRows {
    port: usize,
    rows: Rows,
    late: Vec<u32>,
}

impl LateCollector {
    pub fn new(plan: &Plan, node: NodeId) -> LateCollector {
        let reads = |reader: &NodeId| {
            let reader = &plan.nodes[*reader as usize];
            matches!(reader.op, Op::Late { .. }) && reader.inputs == [node]
        };
        let reader = (0..plan.nodes.len() as NodeId).find(reads);
        let has_watermark = plan.nodes[node as usize].op.has_late_records() && plan.key_clock(node).is_none();
        LateCollector { noted: RefCell::default(), movers: has_watermark.then(RefCell::default), reader }
    }
}

impl OperatorContext {
    /// Notes that row `row` of the batch at input `port` is late.
    pub fn late(&self, port: usize, rows: &Rows, row: usize) {
        let mut noted = self.late.noted.borrow_mut();
        let same = |noted: &&mut LateRows| noted.port == port && Arc::ptr_eq(&noted.rows.pos, &rows.pos);
        match noted.iter_mut().find(same) {
            Some(noted) => noted.late.push(row as u32),
            None => noted.push(LateRows { port, rows: rows.clone(), late: vec![row as u32] }),
        }
    }

    /// Counts the late rows of an applied batch, and sends them to the readers of `late(S)` or to the dead letters.
    pub fn late_rows(&self, chunk: &Chunk) -> Option<Rows> {
        let late = self.noted_rows(chunk);
        if let Some(movers) = self.late.movers.as_ref().filter(|_| !self.is_continued()) {
            movers.borrow_mut().pass(chunk);
        }
        late
    }

    fn noted_rows(&self, chunk: &Chunk) -> Option<Rows> {
        let noted = self.late.noted.take();
        if noted.is_empty() {
            return None;
        }
        let count: usize = noted.iter().map(|noted| noted.late.len()).sum();
        self.shared.env.counters.late.fetch_add(count as u64, Ordering::Relaxed);
        if let Some(tracer) = self.tracer() {
            for LateRows { port, rows, late } in &noted {
                let input = self.node().inputs[*port];
                for row in late {
                    tracer.late(TracePoint { chunk: chunk.seq, node: self.node }, input, rows, *row as usize);
                }
            }
        }
        let order = (self.node().inputs.len() > 1).then(|| self.arrival_order());
        let has_ranks = noted.iter().any(|noted| noted.rows.rank.is_some());
        let parts = noted.into_iter().map(|LateRows { port, rows, late }| {
            let rows = self.whole(chunk, port, rows.take(&late));
            match &order {
                Some(order) => (port, self.through_port(port, order.ranked(port, rows, has_ranks))),
                None => (port, rows),
            }
        });
        let Some(reader) = self.late.reader else {
            let detail = |rows: &Rows, row| self.late_detail(chunk, rows, row);
            self.report_dead_letters("late", detail, chunk, &parts.collect::<Vec<_>>());
            return None;
        };
        let plan = self.plan();
        let reader = &plan.nodes[reader as usize];
        let Op::Late { columns, .. } = &reader.op else { return None };
        let open = plan.layouts[reader.layout as usize].open;
        let fit = |(port, rows): (usize, Rows)| {
            let whole = rows.whole.clone().filter(|_| open);
            let whole = whole.or_else(|| open.then(|| Whole::of_columns(&rows, self.input_layout(port))));
            let column = |column: &Option<u32>| {
                column.map_or_else(|| Column::Null(rows.len()), |column| rows.columns[column as usize].clone())
            };
            Rows { columns: columns[port].iter().map(column).collect(), whole, ..rows }
        };
        Rows::in_order(parts.map(fit).collect())
    }

    /// Reports rows that are ahead of the wall clock. See [`Plan::refuses_future`].
    #[cold]
    pub(crate) fn refuse_future(&self, chunk: &Chunk, port: usize, rows: Rows) {
        self.shared.env.counters.future.fetch_add(rows.len() as u64, Ordering::Relaxed);
        let detail = |rows: &Rows, row: usize| {
            format!(
                "its timestamp {} is more than {} ahead of the clock, and the stream has a single watermark. If it is local \
                 time, specify the zone: .from(…, time_zone: …); to use each device's own clock: .watermark(per: …)",
                to_text(&Value::Time(rows.time[row])),
                max_ahead()
            )
        };
        self.report_dead_letters("future", detail, chunk, &[(port, self.whole(chunk, port, rows))]);
    }

    /// Restores the fields that are not columns from the records' chunk.
    fn whole(&self, chunk: &Chunk, port: usize, rows: Rows) -> Rows {
        let has_all = |records: &Whole| {
            let is_direct = |pos: &u64| phase::of(*pos) == phase::DIRECT;
            rows.pos.iter().all(|pos| is_direct(pos) && records.has((pos >> phase::BITS) as usize))
        };
        match &chunk.records {
            Some(records) if rows.whole.is_none() && self.input_layout(port).open && has_all(records) => {
                let index: Vec<u32> = rows.pos.iter().map(|pos| (pos >> phase::BITS) as u32).collect();
                Rows { whole: Some(records.take(&index)), ..rows }
            }
            _ => rows,
        }
    }

    /// Reports the rows of each port as dead letters, in arrival order.
    fn report_dead_letters(
        &self,
        reason: &'static str,
        detail: impl Fn(&Rows, usize) -> String,
        chunk: &Chunk,
        parts: &[(usize, Rows)],
    ) {
        let encoders: Vec<Encoder> = parts.iter().map(|(port, _)| Encoder::new(self.input_layout(*port))).collect();
        let rows_of = |part: usize| {
            let rows = &parts[part].1;
            (0..rows.len()).map(move |row| (rows.pos[row], ResultRank::of(rows, row), part, row))
        };
        let mut letters: Vec<_> = (0..parts.len()).flat_map(rows_of).collect();
        letters.sort_unstable();
        for (pos, _, part, row) in letters {
            let mut raw = Vec::new();
            let index = pos >> phase::BITS;
            encoders[part].flat(&mut raw, &parts[part].1, row);
            self.shared.dead(DeadRecord {
                reason,
                chunk: chunk.seq,
                index,
                position: None,
                stream: Some(self.stream()),
                detail: detail(&parts[part].1, row),
                raw,
                retry: None,
            });
        }
    }

    /// Explains why a record was late, and suggests remedies.
    fn late_detail(&self, chunk: &Chunk, rows: &Rows, row: usize) -> String {
        let read = "late(…) of the stream receives the late records";
        if rows.is_correction(row) && reads_corrections(self.plan(), self.node) {
            return "it corrects a window that fired while its key was offline, and would count twice; \
                    .watermark(idle: d) lets that window wait longer"
                .into();
        }
        let index = (rows.pos[row] >> phase::BITS) as usize;
        let time = rows.time[row];
        let Some(movers) = &self.late.movers else {
            return format!(
                "everything it could affect has already fired for its key; .watermark(out_of_order: d) waits \
                 longer; {read}"
            );
        };
        if !self.plan().awaited_operators(self.node).is_empty() {
            return format!(
                "the slowest key that it waits for has passed it, so its own key is new, an hour behind, set back or was \
                 offline; {read}"
            );
        }
        let cause = match (&self.node().op, self.plan().record_order(self.node)) {
            (Op::Sequence(_), RecordOrder::SortedOrByKey | RecordOrder::ByKey) => {
                "its key has a later record, or the deadline that it would start has passed"
            }
            _ => "everything it could affect is already closed",
        };
        let moved = match movers.borrow().of_late(chunk, index, time, self.plan()) {
            Some((clock, record)) => format!(": the clock is at {} since {record}", to_text(&Value::Time(clock))),
            None => String::new(),
        };
        format!(
            "{cause}{moved}; .watermark(out_of_order: d) waits longer, per: gives each device its own clock, and {read}"
        )
    }
}
