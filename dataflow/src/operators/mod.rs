//! The operators, one module per kind of plan node. An operator maps the input rows of one chunk to output rows.
//!
//! Operators are independent of timely and its peers: `rt` assembles the rows of a chunk, in order where that matters.

use crate::arrival_order::{ArrivalOrder, ArrivalOrders};
use crate::batch::{Chunk, Rows};
use crate::clock::{Producers, Progress, StepBack};
use crate::decode::DeadRecord;
use crate::filter_index::IndexedPort;
use crate::gauge::StateFootprint;
use crate::history::StreamHistory;
use crate::kernel::Kernel;
use crate::run_state::RunState;
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::table::SharedTable;
use crate::trace::{RunEndCounts, Tracer};
use rarog_plan::eval::interpreter::{CALL_DEPTH, Evaluator, eval_steps};
use rarog_plan::plan::{Expr, Function, Layout, Node, NodeId, Op, Plan, Window};
use state::keyed::KeyedState;
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;
use window::grid::Grid;
use window::segment::{SegmentBounds, SegmentWindow};

mod aggregate;
mod alarm;
mod alert;
mod clocked;
mod definitions;
mod distinct;
mod enrich;
mod filter;
mod join;
mod limit;
mod lookup;
mod merge;
mod null_bodies;
mod output;
mod print;
mod process;
mod project;
mod remember;
mod retries;
mod retype;
mod row_expr;
mod score;
mod sequence;
mod split_keys;
pub(crate) mod state;
mod table;
mod timer;
mod watermark;
mod window;

pub use crate::clock::keys::key_times;
pub(crate) use clocked::ClockedOperator;
pub use enrich::{AnswerStatus, EnrichAnswer, EnrichRequest};
pub use null_bodies::NullBodies;
pub(crate) use remember::trailing::reads_all_values;
pub use retries::takes_retry;
pub(crate) use sequence::{cost as sequence_cost, without_history};
pub(crate) use split_keys::SplitKeyCheck;
pub use state::key::{KeyColumns, KeyEvaluator, partition_text};
pub(crate) use table::view::View;
pub use window::combiner::{CombinedGroups, Combiner, PartialAggregates};
pub(crate) use window::having::skip_condition;

/// Describes the evaluation limits for an error message.
fn limits() -> String {
    let steps = eval_steps();
    format!("more than {CALL_DEPTH} nested calls, or more than {steps} calls and loop iterations (--eval-steps)")
}

/// The environment of an operator.
pub struct OperatorContext {
    /// Plan, counters, dead letters.
    pub shared: Arc<RunState>,
    pub node: NodeId,
    /// User functions.
    pub functions: Arc<[Function]>,
    /// The number of sources, and whether this is a replay.
    pub clock_mode: ClockMode,
    /// Set for a window while its next rows each stand for several.
    pub partials: Cell<Option<PartialAggregates>>,
    /// The history as of the current chunk.
    pub(crate) history: Cell<Option<StreamHistory>>,
    /// How often the clock of the current key has been set back.
    key_epoch: Cell<u32>,
    /// While a key leaves its old time, the position that its results must not be after.
    position_limit: Cell<Option<u64>>,
    /// This peer's index, and the number of peers that share the keys.
    pub(crate) peer: (usize, usize),
    pub(crate) indexed_ports: Vec<IndexedPort>,
    pub(crate) output: output::OperatorOutput,
    late: watermark::late::LateCollector,
    /// The last argument of [`OperatorContext::limit_keys`].
    keys: Cell<usize>,
    /// The keys on disk that its caller does not know.
    cold_keys: Cell<usize>,
    pub(crate) producers: Producers,
    /// Whether this is a window whose released records feed an aggregate, and so keep their own time.
    feeds_aggregate: bool,
    /// Shared by the operators of all keys that have their own clocks.
    automaton: OnceCell<Result<Arc<sequence::Automaton>, String>>,
    /// How the runs of a sequence have ended.
    pub run_ends: RefCell<RunEndCounts>,
}

/// The number of source clocks and what drives them.
#[derive(Clone, Copy, Debug)]
pub struct ClockMode {
    /// Number of sources (subscriptions) in a live run; 1 in a replay.
    pub sources: usize,
    /// Whether an input file replaces every `.from`.
    pub replay: bool,
}

impl OperatorContext {
    /// Creates the context for the operator at `node`.
    pub fn new(shared: Arc<RunState>, node: NodeId, clock_mode: ClockMode) -> OperatorContext {
        let late = watermark::late::LateCollector::new(&shared.plan, node);
        let functions = shared.plan.functions.clone().into();
        let producers = Producers::of(&shared.plan, node);
        let feeds_aggregate = window::rows::feeds_aggregate(&shared.plan, node);
        OperatorContext {
            output: output::OperatorOutput::new(&shared, node),
            shared,
            node,
            functions,
            clock_mode,
            partials: Cell::new(None),
            history: Cell::new(None),
            key_epoch: Cell::new(0),
            position_limit: Cell::new(None),
            peer: (0, 1),
            indexed_ports: Vec::new(),
            late,
            keys: Cell::new(0),
            cold_keys: Cell::new(0),
            producers,
            feeds_aggregate,
            automaton: OnceCell::new(),
            run_ends: RefCell::default(),
        }
    }

    /// Returns the rows that are not results of history.
    fn unmuted(&self, rows: &Rows) -> Option<Rows> {
        self.history.get().map_or_else(|| Some(rows.clone()), |history| history.unmuted(&self.node().op, rows.clone()))
    }

    /// Counts a conclusion from missing events that a gap has voided.
    #[cold]
    fn voided(&self) {
        self.shared.counters.voided.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns whether the rows of the key with this hash are routed to this peer.
    fn owns_key(&self, hash: u64) -> bool {
        crate::snapshot::peer(crate::snapshot::bin(hash), self.peer.1) == self.peer.0
    }

    pub fn tracer(&self) -> Option<&Tracer> {
        self.shared.counters.tracer.as_ref()
    }

    /// Compiles an expression for records of this layout. Its evaluation is cancelled when the run ends.
    pub fn kernel(&self, expr: &Expr, layout: &Layout) -> Kernel {
        Kernel::compile(expr, layout, self.functions.clone()).halted_by(self.shared.halted())
    }

    /// Drops rows that cannot satisfy the [condition of a port](port_conditions), unless they are late under `progress`.
    fn narrow(&self, port: usize, chunk: &Chunk, rows: Rows, progress: Option<&Progress>) -> Option<Rows> {
        match self.indexed_ports.iter().find(|indexed| indexed.port == port) {
            Some(indexed) => indexed.narrow(chunk, rows, progress, self),
            None => Some(rows),
        }
    }

    /// Creates a row-by-row evaluator that is cancelled when the run ends.
    pub fn evaluator(&self) -> Evaluator<Arc<[Function]>> {
        Evaluator::new(self.functions.clone()).halted_by(self.shared.halted())
    }

    pub fn node(&self) -> &Node {
        &self.shared.plan.nodes[self.node as usize]
    }

    pub fn plan(&self) -> &Plan {
        &self.shared.plan
    }

    /// Returns the name of the stream that defines the node.
    pub fn stream(&self) -> Arc<str> {
        self.plan().streams[self.node().stream as usize].name.clone()
    }

    fn arrivals(&self) -> &ArrivalOrders {
        self.shared.arrivals.get_or_init(|| ArrivalOrders::new(self.plan()))
    }

    /// Returns the arrival order of rows from several inputs.
    fn arrival_order(&self) -> Arc<ArrivalOrder> {
        self.arrivals().at(self.node)
    }

    /// Returns the arrival order of the inputs, if the operator needs row numbers.
    pub fn numbering(&self) -> Option<Arc<ArrivalOrder>> {
        let has_all_rows = matches!(self.node().op, Op::Lookup(_)) && self.shared.layout.processes == 1;
        (self.arrivals().numbers(self.node) && !has_all_rows).then(|| self.arrival_order())
    }

    /// Layout of input `port`.
    pub fn input_layout(&self, port: usize) -> &rarog_plan::plan::Layout {
        let input = self.node().inputs[port];
        &self.plan().layouts[self.plan().nodes[input as usize].layout as usize]
    }

    /// Layout of the output.
    pub fn layout(&self) -> &rarog_plan::plan::Layout {
        &self.plan().layouts[self.node().layout as usize]
    }

    /// The table that is the input at a port.
    fn table(&self, port: usize) -> SharedTable {
        self.shared.counters.tables.get(self.node().inputs[port]).expect("a table begins before its readers")
    }

    /// Evaluates an expression over rows of the first input, and reports those that exceed a limit.
    fn eval(&self, kernel: &mut Kernel, chunk: &Chunk, rows: &Rows) -> crate::column::Column {
        let column = kernel.eval(rows);
        self.limit_hits(chunk, rows, &kernel.limit_hits());
        column
    }

    /// Reports this peer's number of keys that never expire, and fails the pipeline if all peers together exceed
    /// `max_keys`.
    #[inline]
    pub fn limit_keys(&self, keys: usize, operator: &str, hint: &str) {
        let keys = keys + self.cold_keys.get();
        if let Some(max_keys) = crate::limits::max_keys()
            && self.shared.counters.gauges.replace_keys(self.node, self.keys.replace(keys), keys) > max_keys
        {
            self.too_many_keys(max_keys, operator, hint);
        }
    }

    fn too_many_keys(&self, max_keys: usize, operator: &str, hint: &str) {
        if !self.shared.start.hands_over {
            self.shared.fail(format!(
                "stream {}: {operator} keeps more than max_keys = {max_keys} keys, and nothing ever frees them; {hint}, \
                 or raise --max-keys",
                self.stream()
            ));
        }
    }

    /// Reports the records of the first input whose evaluation exceeded a limit.
    pub fn limit_hits(&self, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        self.limit_hits_of(0, chunk, rows, hits);
    }

    /// Reports a result whose computation exceeded a limit. `index` identifies the record that caused it.
    pub fn result_limit(&self, chunk: u64, index: u64) {
        self.report_dead(DeadRecord {
            reason: "eval_limit",
            chunk,
            index,
            position: None,
            stream: Some(self.stream()),
            detail: format!("an item of the aggregate hit a limit: {}; its value is null", limits()),
            raw: Vec::new(),
            retry: None,
        });
    }

    /// Reports the records of input `port` whose evaluation exceeded a limit.
    pub fn limit_hits_of(&self, port: usize, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        if !hits.is_empty() {
            self.limit_hits_over(self.input_layout(port), chunk, rows, hits);
        }
    }

    /// Reports a record as a dead letter.
    fn dead(&self, reason: &'static str, detail: String, chunk: &Chunk, rows: &Rows, layout: &Layout, row: usize) {
        self.report_dead(DeadRecord {
            reason,
            chunk: chunk.seq,
            index: rows.pos[row] >> crate::batch::phase::BITS,
            position: None,
            stream: Some(self.stream()),
            detail,
            raw: crate::encode::record_json(rows, layout, row),
            retry: None,
        });
    }

    /// An operator that every process runs on the same input reports only in the first.
    fn report_dead(&self, record: DeadRecord) {
        if self.shared.layout.process == 0 || !crate::rt::route::is_replicated(&self.node().op) {
            self.shared.dead(record);
        }
    }

    /// Reports records of a layout whose evaluation ran into a limit.
    fn limit_hits_over(&self, layout: &Layout, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        for &row in hits {
            let detail = format!("an expression hit a limit: {}; its value is null", limits());
            self.dead("eval_limit", detail, chunk, rows, layout, row as usize);
        }
    }
}

/// A dataflow operator and its state.
pub trait Operator {
    /// Called on the first peer once this operator and its upstream operators are restored, before any of them applies
    /// a chunk.
    fn begin(&mut self, _context: &OperatorContext) {}

    /// Called when the input of a chunk is complete, possibly before earlier chunks are applied. Starts the requests
    /// that the chunk needs.
    fn request(&mut self, _chunk: &Chunk, _ports: &[Option<Rows>], _context: &OperatorContext) {}

    /// Returns whether the operator has everything it needs to apply the next chunk, or to continue after a pause.
    fn is_ready(&self) -> bool {
        true
    }

    /// Processes the next chunk, or its next [slice](crate::slice). `ports` holds the rows of each input in stream order.
    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        progress: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows>;

    /// Returns the version of the serialized state format, or `None` if the operator keeps no state between chunks.
    fn state_version(&self) -> Option<u32>;

    /// Returns the format version of incremental snapshots, if it differs from that of full snapshots.
    fn changes_version(&self) -> Option<u32> {
        self.state_version()
    }

    /// Returns whether the operator can restore state of this version.
    fn reads_version(&self, version: u32) -> bool {
        self.state_version() == Some(version)
    }

    /// Serializes the state after the last applied chunk.
    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext);

    /// Restores a snapshot before the first chunk. The operator then behaves exactly as the one that wrote the snapshot
    /// would have, even if the number of peers has changed.
    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError>;

    /// Returns whether [`Operator::restore`] can apply an incremental snapshot on top of restored state. If so, it must
    /// first remove the [replaced](SnapshotReader::replaced) entries.
    fn takes_changes(&self) -> bool {
        false
    }

    /// Estimates the memory and disk space of the state, without visiting all of it.
    fn footprint(&mut self) -> StateFootprint;

    /// Returns the number of open windows or similar user-visible items, for the summary of a stopped run.
    fn open(&self) -> u64 {
        0
    }

    /// Returns whether it has an entry in the alarm list.
    fn is_listed(&self) -> bool {
        false
    }

    /// Called after the last chunk.
    fn end(&self, _context: &OperatorContext) {}

    /// Returns the next watermark, in ns, at which something fires or expires. It must be exact: the watermark of a
    /// silent key advances to it, so a lower bound would make results depend on batches and restarts.
    fn due(&mut self) -> Option<i128> {
        None
    }

    /// Returns the last due time up to `limit` before which, and at which, nothing happens but the advance of time.
    fn last_skipped(&self, _limit: i128) -> Option<i128> {
        None
    }

    /// Resets the watermark of an operator that holds no state.
    fn rewind(&mut self, _watermark: i64) {}

    /// Moves the watermark back, before keys with an earlier one are merged in. Nothing fires again for the existing keys.
    fn step_back(&mut self, _from: i64, _to: i64) {}

    /// Prepares for a key's backlog, which is behind the watermark `from` that silence has led to. Returns false if such
    /// records are late instead.
    fn revisit(&mut self, _from: i64, _to: i64) -> bool {
        false
    }

    /// Moves the state of a key to its corrected clock. Returns false if it has to fire and start again instead.
    fn correct_clock(&mut self, _step: StepBack) -> bool {
        false
    }
}

/// An operator without checkpointed state. Stateful operators implement [`Operator`] directly, which forces them to
/// implement snapshots.
trait StatelessOperator {
    /// See [`Operator::begin`].
    fn begin(&mut self, _context: &OperatorContext) {}

    /// See [`Operator::request`].
    fn request(&mut self, _chunk: &Chunk, _ports: &[Option<Rows>], _context: &OperatorContext) {}

    /// See [`Operator::is_ready`].
    fn is_ready(&self) -> bool {
        true
    }

    /// See [`Operator::apply`].
    fn apply(&mut self, chunk: &Arc<Chunk>, ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows>;
}

impl<O: StatelessOperator> Operator for O {
    fn begin(&mut self, context: &OperatorContext) {
        StatelessOperator::begin(self, context);
    }

    fn request(&mut self, chunk: &Chunk, ports: &[Option<Rows>], context: &OperatorContext) {
        StatelessOperator::request(self, chunk, ports, context);
    }

    fn is_ready(&self) -> bool {
        StatelessOperator::is_ready(self)
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        StatelessOperator::apply(self, chunk, ports, context)
    }

    fn state_version(&self) -> Option<u32> {
        None
    }

    fn snapshot(&mut self, _: &mut SnapshotWriter, _: &OperatorContext) {}

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::default()
    }

    fn restore(&mut self, _: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        Ok(())
    }
}

/// Returns the ports at which an operator ignores the rows that fail a condition, with that condition.
pub(crate) fn port_conditions(plan: &Plan, id: NodeId) -> Vec<(usize, Expr)> {
    let node = &plan.nodes[id as usize];
    match &node.op {
        Op::Filter(condition) => vec![(0, condition.clone())],
        Op::Sequence(of) if plan.key_clock(id).is_none() => sequence::port_conditions(of, &node.inputs),
        _ => Vec::new(),
    }
}

/// Builds the operator of a node. Inputs are built by the source, and views on the thread that runs them.
fn build_operator(context: &OperatorContext) -> Result<Box<dyn Operator + Send>, String> {
    Ok(match &context.node().op {
        Op::Merge(branches) => Box::new(merge::Merge::new(branches, context)),
        Op::Timer { interval, initial_delay, event } => {
            Box::new(timer::Timer::new(*interval, *initial_delay, event.clone(), context))
        }
        Op::Filter(condition) => Box::new(filter::Filter::new(condition, context)),
        Op::Project { items, event } => Box::new(project::Project::new(items, event.clone(), context)),
        Op::Retype(event) => Box::new(retype::Retype::new(event.clone())),
        Op::Window { window: Window::Count { size, slide }, key, aggregate, .. } => {
            Box::new(window::count::CountWindow::new(*size, *slide, key, aggregate.as_ref(), context))
        }
        Op::Window { .. } | Op::Join(_) | Op::Sequence(_) | Op::Alarm(_) => build_keyed(context)?,
        Op::AggregateReleased { key, aggregate } => {
            Box::new(aggregate::released::AggregateReleased::new(key, aggregate, context))
        }
        Op::ReleasedFilter(condition) => Box::new(window::released_filter::ReleasedFilter::new(condition, context)),
        Op::AggregateRunning { key, aggregate } => {
            Box::new(aggregate::running::AggregateRunning::new(key, aggregate, context))
        }
        Op::Distinct { by, within, per_window, corrected, forgets } => {
            Box::new(distinct::Distinct::new(by, *within, *corrected, *per_window, *forgets, context))
        }
        Op::Limit(n) => Box::new(limit::Limit::new(*n)),
        Op::Process { function, args, carried } => Box::new(process::Process::new(*function, args, carried, context)),
        Op::Print(items) => Box::new(print::Print::new(items, context)),
        Op::Log { level, message, data } => {
            Box::new(print::Log::new(level.clone(), message.as_ref(), data.as_ref(), context))
        }
        Op::Alert { .. } => Box::new(alert::Alert { nulls: null_bodies::NullCheck::new(context) }),
        Op::Send { .. } | Op::Emit => match null_bodies::NullCheck::new(context) {
            Some(check) => Box::new(check),
            None => Box::new(PassThrough),
        },
        Op::Table(table) => Box::new(table::Table::new(table, context)),
        Op::Lookup(lookup) => Box::new(lookup::Lookup::new(lookup, context)),
        Op::Changes(changes) => Box::new(table::changes::TableChanges::new(changes, context)),
        Op::Score(score) => Box::new(score::Score::new(score, context)?),
        Op::Enrich(enrich) => Box::new(enrich::Enrich::new(enrich, context)),
        Op::Remember(remember) => Box::new(remember::Remember::new(remember, context)),
        Op::Reorder { key } => Box::new(watermark::reorder::Reorder::new(key, context)),
        Op::View(_) | Op::Input(_) | Op::Late { .. } => {
            return Err(format!("operator {} of the plan cannot run in this build", context.node));
        }
    })
}

/// Builds an operator that has deadlines for its keys.
fn build_keyed(context: &OperatorContext) -> Result<Box<dyn KeyedState + Send>, String> {
    Ok(match &context.node().op {
        Op::Join(join) => Box::new(join::Join::new(join, context)),
        Op::Sequence(sequence) => Box::new(sequence::Sequence::new(sequence, context)?),
        Op::Alarm(of) => Box::new(alarm::Alarms::new(of, context)),
        op => build_window(op, context)?,
    })
}

fn build_window(op: &Op, context: &OperatorContext) -> Result<Box<dyn KeyedState + Send>, String> {
    let Op::Window { window, key, aggregate, allowed_lateness, releases_again, empty, .. } = op else {
        return Err(format!("operator {} of the plan is not a window", context.node));
    };
    let aggregate = aggregate.as_ref();
    let grid = match window {
        Window::Time { size, slide } => Grid::new(*size, *slide),
        Window::Calendar(calendar) => Grid::of_calendar(calendar)?,
        Window::Session { gap } => {
            return Ok(Box::new(window::session::SessionWindow::new(*gap, key, aggregate, context)));
        }
        Window::LimitedSession { gap, max } => {
            let bounds = SegmentBounds { gap: Some(*gap), max: Some(*max) };
            return Ok(Box::new(SegmentWindow::new(bounds, None, key, aggregate, context)));
        }
        Window::WhileSame { value, max } => {
            let bounds = SegmentBounds { gap: None, max: *max };
            return Ok(Box::new(SegmentWindow::new(bounds, Some(value), key, aggregate, context)));
        }
        Window::Count { .. } => return Err(format!("operator {} of the plan has no deadlines", context.node)),
    };
    let lateness = *allowed_lateness;
    Ok(match aggregate {
        Some(aggregate) if grid.tumbles() && lateness == 0 && empty.is_none() && !aggregate.holds_values() => {
            Box::new(window::tumbling::TimeWindow::new(grid, key, aggregate, context))
        }
        Some(aggregate) => {
            Box::new(window::sliding::SlidingWindow::new(grid, lateness, *empty, key, aggregate, context))
        }
        None => Box::new(window::time_release::TimeRelease::new(grid, lateness, *releases_again, key, context)),
    })
}

/// Passes rows on: outputs are taken by the collector, which reads the same edge.
struct PassThrough;

impl StatelessOperator for PassThrough {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, _: &OperatorContext) -> Option<Rows> {
        ports.pop().flatten()
    }
}
