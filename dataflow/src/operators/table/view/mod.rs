//! `view`: turns changes of the input tables into upserts and deletes for the view's own table.
//!
//! ```text
//! changes ─► tuples ─► join ─► where, select (kernels) ─► aggregate ─► … ─► net changes per cause
//!                      └──────────── differential ───────────┘
//! ```
//! The operator is not checkpointed. A run starts by feeding in all rows of the input tables and emits the result as a
//! refresh, so a new or edited view is correct too.

mod aggregate;
mod collections;
mod input;
mod join;
mod memory;
mod ranking;
mod totals;

use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::column::{Column, StrColumn};
use crate::interface::{OperatorContext, StatelessOperator};
use crate::kernel::Kernel;
use crate::table::packed::{self, CellForm, Packed, PackedRows, cell, compare_cells};
use crate::table::{RowChange, not_ahead};
use aggregate::ViewAggregate;
use differential_dataflow::consolidation::consolidate;
use input::ViewInput;
use join::{TableJoin, TupleCell, TupleUpdate};
use memory::{ViewMemory, row_bytes};
use rarog_plan::plan::{self, ColumnDef, Expr, Layout, LayoutId, TableCommand, ViewStep};
use rarog_plan::value::Type;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;

/// The number of tuples per slice. A tuple can match any number of others, so slices start small.
const SLICE_TUPLES: RangeInclusive<usize> = 64..=2048;
/// The target number of joined rows per slice.
const SLICE_ROWS: usize = 32_768;

pub struct View {
    plan: plan::View,
    inputs: Vec<ViewInput>,
    /// `None`: it reads one table.
    join: Option<TableJoin>,
    /// The layout of joined tuples.
    cells: Vec<TupleCell>,
    /// Each stage with its input layout.
    stages: Vec<(ViewStage, Layout)>,
    /// The initial rows of each input, until the first chunk.
    first: Option<Vec<Arc<Vec<RowChange>>>>,
    memory: Rc<ViewMemory>,
}

enum ViewStage {
    Filter(Box<Kernel>),
    Project(Vec<Kernel>),
    Aggregate(Box<ViewAggregate>),
}

/// Inserted and retracted rows.
pub struct Deltas {
    rows: Rows,
    /// The moment and diff of each row.
    updates: Vec<(u32, isize)>,
}

/// A moment, key and row of the view, with its diff.
type ViewUpdate = ((u32, Packed, Packed), isize);

/// A record for the view's table: position and time, the command (`None` for an upsert), and the row.
type ViewRecord = ((u64, i64), Option<TableCommand>, Packed);

/// The context for processing one batch of changes.
pub struct ViewTurn<'t> {
    chunk: &'t Chunk,
    context: &'t OperatorContext,
    /// The position and the latest time of each moment, in order.
    moments: Vec<(u64, i64)>,
}

impl ViewTurn<'_> {
    fn moment_of(&self, change: &RowChange) -> u32 {
        // All initial rows belong to a single moment, even those with later times.
        self.moments.partition_point(|moment| *moment < (change.pos, change.time)).min(self.moments.len() - 1) as u32
    }

    fn layout(&self, layout: LayoutId) -> &Layout {
        &self.context.plan().layouts[layout as usize]
    }

    fn deltas(&self, updates: Vec<(u32, isize)>, columns: Vec<Column>) -> Option<Deltas> {
        updates.first()?;
        let (pos, time) = updates.iter().map(|(moment, _)| self.moments[*moment as usize]).unzip();
        Some(Deltas { rows: Rows::new(pos, time, EventTypes::One(self.context.stream()), columns), updates })
    }

    fn eval(&self, kernel: &mut Kernel, deltas: &Deltas, layout: &Layout) -> Column {
        let column = kernel.eval(&deltas.rows);
        self.context.limit_hits_over(layout, self.chunk, &deltas.rows, &kernel.limit_hits());
        column
    }

    fn filter(&self, condition: &mut Kernel, deltas: Deltas, layout: &Layout) -> Option<Deltas> {
        let kept = condition.select(&deltas.rows);
        self.context.limit_hits_over(layout, self.chunk, &deltas.rows, &condition.limit_hits());
        Some(Deltas {
            updates: kept.iter().map(|row| deltas.updates[*row as usize]).collect(),
            rows: deltas.rows.select(&kept)?,
        })
    }
}

/// Compiles the steps. An aggregate outputs its calls and keys, from which a projection computes the items.
fn stages(view: &plan::View, context: &OperatorContext, memory: &Rc<ViewMemory>) -> Vec<(ViewStage, Layout)> {
    let mut stages = Vec::new();
    let mut before = view.joined;
    for (step, after) in &view.steps {
        let layout = context.plan().layouts[std::mem::replace(&mut before, *after) as usize].clone();
        match step {
            ViewStep::Filter(condition) => {
                stages.push((ViewStage::Filter(Box::new(context.kernel(condition, &layout))), layout))
            }
            ViewStep::Project(items) => stages
                .push((ViewStage::Project(items.iter().map(|item| context.kernel(item, &layout)).collect()), layout)),
            ViewStep::Aggregate(keys, aggregate) => {
                stages.push((
                    ViewStage::Aggregate(Box::new(ViewAggregate::new(keys, aggregate, &layout, context, memory))),
                    layout,
                ));
                let column = ColumnDef { name: "".into(), ty: Type::Any, keep_null: false, hidden: true };
                let results = Layout { columns: vec![column; aggregate.calls.len() + keys.len()], open: false };
                let lowered = |part: &Expr| match part {
                    Expr::Aggregate(call) => Some(Expr::Column(*call)),
                    Expr::Key(key) => Some(Expr::Column(aggregate.calls.len() as u32 + key)),
                    _ => None,
                };
                let items = aggregate.items.iter().map(|item| context.kernel(&item.map(&lowered), &results));
                stages.push((ViewStage::Project(items.collect()), results));
            }
        }
    }
    stages
}

impl View {
    pub fn new(view: &plan::View, context: &OperatorContext) -> View {
        let inputs: Vec<ViewInput> =
            (0..).take(view.conditions.len()).map(|port| ViewInput::new(view, port, context)).collect();
        let memory = Rc::new(ViewMemory::new(context));
        let (join, cells) = (inputs.len() > 1)
            .then(|| TableJoin::new(view.kind, inputs.iter().map(ViewInput::cells).collect(), &memory))
            .unzip();
        let cells = cells.unwrap_or_else(|| inputs[0].cells());
        View { plan: view.clone(), inputs, join, cells, stages: stages(view, context, &memory), first: None, memory }
    }

    /// Returns the view's updates for these input changes, ordered by moment and key.
    fn update(&mut self, changes: &[Arc<Vec<RowChange>>], turn: &ViewTurn<'_>) -> Vec<ViewRecord> {
        let mut tuples: Vec<(usize, TupleUpdate)> = Vec::new();
        for (port, (input, changes)) in self.inputs.iter_mut().zip(changes).enumerate() {
            let of_input = changes.chunks(SLICE_ROWS).filter_map(|changes| input.tuples(&self.plan, changes, turn));
            tuples.extend(of_input.flatten().map(|tuple| (port, tuple)));
        }
        tuples.sort_by_key(|(_, (_, moment, _))| *moment);
        self.memory.sample(tuples.iter().map(|(_, (tuple, ..))| tuple));
        let mut updates = self.in_slices(&tuples, turn);
        consolidate(&mut updates);
        let net = updates.iter().map(|((_, key, row), count)| count.signum() as i64 * row_bytes(key, row) as i64);
        self.memory.hold(net.sum());
        self.memory.end_slice(0);
        // If a key has both a retraction and an insertion, the insertion suffices.
        updates.sort_by(|((a, x, _), m), ((b, y, _), n)| a.cmp(b).then_with(|| compare_cells(x, y)).then(n.cmp(m)));
        updates.dedup_by(|((a, x, _), _), ((b, y, _), _)| a == b && x == y);
        let mut upserts = vec![None; turn.moments.len()];
        for change in changes.iter().flat_map(|of| of.iter()).filter(|change| !change.is_first) {
            upserts[turn.moment_of(change) as usize] = Some(TableCommand::Update);
        }
        let record = |((moment, _, row), count): ViewUpdate| {
            (
                turn.moments[moment as usize],
                if count < 0 { Some(TableCommand::Delete) } else { upserts[moment as usize] },
                row,
            )
        };
        updates.into_iter().map(record).collect()
    }

    /// Passes the tuples of a step through the join and the stages, a few at a time.
    fn in_slices(&mut self, tuples: &[(usize, TupleUpdate)], turn: &ViewTurn<'_>) -> Vec<ViewUpdate> {
        let bytes = |updates: &[ViewUpdate]| updates.iter().map(|((_, key, row), _)| row_bytes(key, row)).sum::<u64>();
        // Whole tables arrive in one moment, one after the other. The first tuple of the second may match all of the
        // first, and most group changes cancel out.
        let is_bulk = turn.moments.len() == 1 && tuples.len() > *SLICE_TUPLES.start();
        let cancels = is_bulk && self.stages.iter().any(|(stage, _)| matches!(stage, ViewStage::Aggregate(_)));
        let mut updates = Vec::new();
        let mut pending = 0;
        let mut consolidated = SLICE_ROWS;
        for mut rest in tuples.chunk_by(|a, b| !is_bulk || a.0 == b.0) {
            let mut slice_len = if is_bulk { 1 } else { *SLICE_TUPLES.start() };
            while !rest.is_empty() {
                let slice;
                (slice, rest) = rest.split_at(slice_len.min(rest.len()));
                let joined = match &mut self.join {
                    Some(join) => join.update(slice),
                    None => slice.iter().map(|(_, tuple)| tuple.clone()).collect(),
                };
                slice_len =
                    (slice_len * SLICE_ROWS / joined.len().max(1)).clamp(1, (slice_len * 4).min(*SLICE_TUPLES.end()));
                let of_slice = self.through_stages(&joined, turn).unwrap_or_default();
                pending += bytes(&of_slice);
                updates.extend(of_slice);
                if cancels && updates.len() > 2 * consolidated {
                    consolidate(&mut updates);
                    (pending, consolidated) = (bytes(&updates), updates.len().max(SLICE_ROWS));
                }
                self.memory.end_slice(pending);
            }
        }
        updates
    }

    fn through_stages(&mut self, joined: &[TupleUpdate], turn: &ViewTurn<'_>) -> Option<Vec<ViewUpdate>> {
        let column = |column: usize| match self.cells.iter().position(|cell| *cell == TupleCell::Column(column)) {
            Some(place) => packed::column(&joined.iter().map(|(tuple, ..)| cell(tuple, place)).collect::<Vec<_>>()),
            None => Column::Null(joined.len()),
        };
        let updates = joined.iter().map(|(_, moment, count)| (*moment, *count)).collect();
        let mut deltas = turn.deltas(updates, (0..self.plan.columns.sources.len()).map(column).collect())?;
        for (stage, layout) in &mut self.stages {
            match stage {
                ViewStage::Filter(condition) => deltas = turn.filter(condition, deltas, layout)?,
                ViewStage::Project(items) => {
                    deltas.rows.columns = items.iter_mut().map(|item| turn.eval(item, &deltas, layout)).collect()
                }
                ViewStage::Aggregate(aggregate) => deltas = aggregate.update(&deltas, layout, turn)?,
            }
        }
        let Deltas { rows, updates } = deltas;
        let key: Vec<Column> = self.plan.key.iter().map(|column| rows.columns[*column as usize].clone()).collect();
        let keys = PackedRows::of(&key, rows.len(), CellForm::Key);
        let rows = PackedRows::of(&rows.columns, rows.len(), CellForm::Exact);
        let all = updates.into_iter().zip(keys.iter().zip(rows.iter()));
        Some(all.map(|((moment, count), (key, row))| ((moment, key.into(), row.into()), count)).collect())
    }
}

impl StatelessOperator for View {
    fn begin(&mut self, context: &OperatorContext) {
        self.first = Some((0..self.inputs.len()).map(|port| context.table(port).read().insertions().into()).collect());
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, _: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let mut records: Vec<ViewRecord> = Vec::new();
        if let Some(first) = self.first.take() {
            let latest = first.iter().flat_map(|of| of.iter()).map(|row| row.time).max().unwrap_or_default();
            let moment = (phase::TIMER, not_ahead(latest, chunk.now));
            records.push((moment, Some(TableCommand::Begin), Packed::default()));
            records.extend(self.update(&first, &ViewTurn { chunk, context, moments: vec![moment] }));
            records.push((moment, Some(TableCommand::End), Packed::default()));
        }
        let changes: Vec<_> = (0..self.inputs.len()).map(|port| context.table(port).write().pass(chunk.seq)).collect();
        let mut all: Vec<(u64, i64)> =
            changes.iter().flat_map(|of| of.iter()).map(|change| (change.pos, change.time)).collect();
        all.sort_unstable();
        // A record's direct changes form one moment. The changes that it fires form one moment per timestamp.
        let is_direct = |pos: u64| phase::of(pos) == phase::DIRECT;
        let moments = all.chunk_by(|a, b| a == b || a.0 == b.0 && is_direct(a.0)).map(|of| of[of.len() - 1]).collect();
        records.extend(self.update(&changes, &ViewTurn { chunk, context, moments }));
        records.first()?;
        let column = |place| packed::column(&records.iter().map(|(.., row)| cell(row, place)).collect::<Vec<_>>());
        let commands = StrColumn::from_texts(records.iter().map(|(_, command, _)| command.map(TableCommand::name)));
        let columns = (0..context.layout().columns.len() - 1).map(column).chain([commands]).collect();
        let (pos, time) = records.iter().map(|(moment, ..)| *moment).unzip();
        Some(Rows::new(pos, time, EventTypes::One(context.stream()), columns))
    }
}
