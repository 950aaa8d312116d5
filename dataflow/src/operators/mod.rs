//! One file per node of the plan. An operator takes the rows of one chunk and gives the rows that they cause.
//!
//! Operators know nothing of peers or timely: `rt` puts the rows of a chunk together, in order where that matters.

use crate::arrival_order::{ArrivalOrder, ArrivalOrders};
use crate::batch::{Chunk, Rows};
use crate::clock::WatermarkSpan;
use crate::kernel::Kernel;
use crate::run_state::{DeadRecord, RunState};
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use crate::table::SharedTable;
use grid::Grid;
use rarog_lang::eval::interpreter::{CALL_DEPTH, Evaluator, eval_steps};
use rarog_lang::plan::{ClockTerm, Expr, Function, Layout, Node, NodeId, Op, Plan, Window};
use std::sync::Arc;

mod accumulator;
mod aggregate;
mod aggregate_released;
mod aggregate_running;
mod alert;
mod calendar;
mod changed_batches;
pub(crate) mod changed_keys;
mod changed_queue;
mod changes;
mod clock_mover;
mod count_window;
mod distinct;
mod enrich;
mod extended;
mod filter;
mod grid;
mod join;
mod key;
mod late;
mod limit;
mod lookup;
mod merge;
mod numbers;
mod panes;
mod per_key;
mod print;
mod process;
mod project;
mod released_filter;
mod retype;
mod rewrite_round;
mod sequence;
mod session_window;
mod sliding_window;
mod sparse;
mod table;
mod time_release;
mod time_window;
mod timer;
mod view;
mod waiting_records;
mod window_input;
mod window_rows;

pub use enrich::{AnswerStatus, EnrichAnswer, EnrichRequest};
pub use key::KeyEvaluator;
pub use per_key::key_times;
pub(crate) use view::View;

/// Keys that one operator keeps whose state has no bound in time; beyond it the pipeline stops.
pub const MAX_KEYS: usize = 1_000_000;

/// What an evaluation made that ran into a limit.
fn limits() -> String {
    let steps = eval_steps();
    format!("more than {CALL_DEPTH} nested calls, or more than {steps} calls and turns of loops (--eval-steps)")
}

/// What an operator may use besides its rows.
pub struct OperatorContext {
    /// Plan, counters, dead letters.
    pub shared: Arc<RunState>,
    pub node: NodeId,
    /// User functions.
    pub functions: Arc<[Function]>,
    /// Number of sources and whether this is a replay.
    pub clock_mode: ClockMode,
    late: late::LateCollector,
}

/// How many clocks there are and who drives them.
#[derive(Clone, Copy, Debug)]
pub struct ClockMode {
    /// Sources (subscriptions) of a live run; 1 in a replay.
    pub sources: usize,
    /// The input file replaces every `.from`.
    pub replay: bool,
}

impl OperatorContext {
    /// What the operator at `node` may use.
    pub fn new(shared: Arc<RunState>, node: NodeId, clock_mode: ClockMode) -> OperatorContext {
        let late = late::LateCollector::new(&shared.plan, node);
        let functions = shared.plan.functions.clone().into();
        OperatorContext { shared, node, functions, clock_mode, late }
    }

    /// An expression over records of this layout, whose evaluation ends with the run.
    pub fn kernel(&self, expr: &Expr, layout: &Layout) -> Kernel {
        Kernel::compile(expr, layout, self.functions.clone()).halted_by(self.shared.halted())
    }

    /// What evaluates expressions record by record, as long as the run lasts.
    pub fn evaluator(&self) -> Evaluator<Arc<[Function]>> {
        Evaluator::new(self.functions.clone()).halted_by(self.shared.halted())
    }

    pub fn node(&self) -> &Node {
        &self.shared.plan.nodes[self.node as usize]
    }

    pub fn plan(&self) -> &Plan {
        &self.shared.plan
    }

    /// Name of the stream in whose text the node stands.
    pub fn stream(&self) -> Arc<str> {
        self.plan().streams[self.node().stream as usize].name.clone()
    }

    fn arrivals(&self) -> &ArrivalOrders {
        self.shared.arrivals.get_or_init(|| ArrivalOrders::new(self.plan()))
    }

    /// In which order rows of several inputs arrive.
    fn arrival_order(&self) -> Arc<ArrivalOrder> {
        self.arrivals().at(self.node)
    }

    /// The same, if the operator asks for the numbers of its rows.
    pub fn numbering(&self) -> Option<Arc<ArrivalOrder>> {
        self.arrivals().numbers(self.node).then(|| self.arrival_order())
    }

    /// Layout of input `port`.
    pub fn input_layout(&self, port: usize) -> &rarog_lang::plan::Layout {
        let input = self.node().inputs[port];
        &self.plan().layouts[self.plan().nodes[input as usize].layout as usize]
    }

    /// Layout of the output.
    pub fn layout(&self) -> &rarog_lang::plan::Layout {
        &self.plan().layouts[self.node().layout as usize]
    }

    /// Watermark of the node's stream; of an operator of one key that of the key, which its chunks say.
    pub fn watermark(&self) -> crate::clock::Watermark {
        if self.plan().key_clock(self.node).is_some() {
            let clock = ClockTerm { input: None, delay: 0 };
            return crate::clock::Watermark::new(self.plan(), &[clock], 1, true);
        }
        self.watermark_of(&self.plan().streams[self.node().stream as usize].clock)
    }

    /// The table that is the input at a port.
    fn table(&self, port: usize) -> SharedTable {
        self.shared.counters.tables.get(self.node().inputs[port]).expect("a table begins before its readers")
    }

    /// The values of an expression over records of the first input; those that ran into a limit are reported.
    fn eval(&self, kernel: &mut Kernel, chunk: &Chunk, rows: &Rows) -> crate::column::Column {
        let column = kernel.eval(rows);
        self.limit_hits(chunk, rows, &kernel.limit_hits());
        column
    }

    fn watermark_of(&self, clock: &[ClockTerm]) -> crate::clock::Watermark {
        let start = &self.shared.start.sources;
        crate::clock::Watermark::new(self.plan(), clock, self.clock_mode.sources, self.clock_mode.replay)
            .restored_from(start.clone())
    }

    /// Stops the pipeline: an operator whose state has no bound in time has more than [`MAX_KEYS`] keys.
    pub fn too_many_keys(&self, operator: &str, way_out: &str) {
        if self.shared.start.hands_over {
            return;
        }
        let stream = self.stream();
        self.shared.fail(format!(
            "stream {stream}: {operator} keeps more than max_keys = {MAX_KEYS} keys, and nothing ever frees them; {way_out}"
        ));
    }

    /// Reports records of the first input whose evaluation ran into a limit.
    pub fn limit_hits(&self, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        self.limit_hits_of(0, chunk, rows, hits);
    }

    /// Reports a result whose computation ran into a limit, by the index of the record that caused it.
    pub fn result_limit(&self, chunk: &Chunk, index: u64) {
        self.shared.dead(DeadRecord {
            reason: "eval_limit",
            chunk: chunk.seq,
            index,
            position: None,
            stream: Some(self.stream()),
            detail: format!("an item of the aggregate made {}; it is null", limits()),
            raw: Vec::new(),
        });
    }

    /// Reports records of input `port` whose evaluation ran into a limit.
    pub fn limit_hits_of(&self, port: usize, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        self.limit_hits_over(self.input_layout(port), chunk, rows, hits);
    }

    /// Makes a dead letter of a record.
    fn dead(
        &self,
        (reason, detail): (&'static str, String),
        chunk: &Chunk,
        (rows, layout): (&Rows, &Layout),
        row: usize,
    ) {
        self.shared.dead(DeadRecord {
            reason,
            chunk: chunk.seq,
            index: rows.pos[row] >> crate::batch::phase::BITS,
            position: None,
            stream: Some(self.stream()),
            detail,
            raw: crate::encode::record_json(rows, layout, row),
        });
    }

    /// Reports records of a layout whose evaluation ran into a limit.
    fn limit_hits_over(&self, layout: &Layout, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        for &row in hits {
            let detail = format!("an expression made {}; its value is null", limits());
            self.dead(("eval_limit", detail), chunk, (rows, layout), row as usize);
        }
    }
}

/// An operator with its state.
pub trait Operator {
    /// At the first peer: it has its state. So have those that it reads, and they have taken no chunk.
    fn begin(&mut self, _context: &OperatorContext) {}

    /// A chunk is complete, and will be applied behind those before it: asks for what that needs.
    fn request(&mut self, _chunk: &Chunk, _ports: &[Option<Rows>], _context: &OperatorContext) {}

    /// Has it what the next chunk needs?
    fn is_ready(&self) -> bool {
        true
    }

    /// Takes the rows of the next chunk, per input port, each in its stream's order.
    fn apply(&mut self, chunk: &Arc<Chunk>, ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows>;

    /// Version of the form in which it writes its state; `None`: it has none between chunks.
    fn state_version(&self) -> Option<u32>;

    /// Version of the form in which it writes changes, where a state that is put together from them has another one.
    fn changes_version(&self) -> Option<u32> {
        self.state_version()
    }

    /// Can it take over a state of this version?
    fn reads_version(&self, version: u32) -> bool {
        self.state_version() == Some(version)
    }

    /// Writes down the state behind the chunks applied so far. What goes by the watermark of its stream writes first where that stands, into
    /// the common part.
    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext);

    /// Takes a state over, before the first chunk. Afterwards the operator behaves as the one that wrote it would have
    /// gone on, whatever the number of peers was then and is now.
    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError>;

    /// Can [`Operator::restore`] also add changes to a state that was taken over before? Then it forgets what they
    /// [replace](SnapshotReader::replaced) first.
    fn takes_changes(&self) -> bool {
        false
    }

    /// What is open, in things that a user counts (windows), for the report of a stopped run.
    fn open(&self) -> u64 {
        0
    }

    /// The next time at which the watermark lets something fire or be forgotten, ns.
    fn due(&mut self) -> Option<i128> {
        None
    }

    /// It holds nothing: lets it begin anew with this watermark.
    fn rewind(&mut self, _watermark: i64) {}

    /// Keys of others come to its own, whose watermarks stand within this span: lets its watermark go back for them. For its own keys
    /// nothing fires again.
    fn step_back(&mut self, _span: WatermarkSpan) {}
}

/// An operator that keeps nothing which a checkpoint has to have. One that does is an [`Operator`] itself, so it cannot forget to
/// write down its state.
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

    fn apply(&mut self, chunk: &Arc<Chunk>, ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        StatelessOperator::apply(self, chunk, ports, context)
    }

    fn state_version(&self) -> Option<u32> {
        None
    }

    fn snapshot(&mut self, _: &mut SnapshotWriter, _: &OperatorContext) {}

    fn restore(&mut self, _: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        Ok(())
    }
}

/// Makes the operator of a node, or that of each of its keys if these have clocks of their own.
pub fn build(context: &OperatorContext) -> Result<Box<dyn Operator + Send>, String> {
    match context.plan().key_clock(context.node) {
        Some((number, operator)) => Ok(Box::new(per_key::PerKey::new(number, operator, context)?)),
        None => build_operator(context),
    }
}

/// Makes the operator of a node. Inputs are made by the source, and views on the thread that runs them.
fn build_operator(context: &OperatorContext) -> Result<Box<dyn Operator + Send>, String> {
    Ok(match &context.node().op {
        Op::Merge(branches) => Box::new(merge::Merge::new(branches, context)),
        Op::Timer { interval, initial_delay, event } => {
            Box::new(timer::Timer::new(*interval, *initial_delay, event.clone(), context))
        }
        Op::Filter(condition) => Box::new(filter::Filter::new(condition, context)),
        Op::Project { items, event } => Box::new(project::Project::new(items, event.clone(), context)),
        Op::Retype(event) => Box::new(retype::Retype::new(event.clone())),
        op @ Op::Window { .. } => build_window(op, context)?,
        Op::AggregateReleased { key, aggregate } => {
            Box::new(aggregate_released::AggregateReleased::new(key, aggregate, context))
        }
        Op::ReleasedFilter(condition) => Box::new(released_filter::ReleasedFilter::new(condition, context)),
        Op::AggregateRunning { key, aggregate } => {
            Box::new(aggregate_running::AggregateRunning::new(key, aggregate, context))
        }
        Op::Distinct { by, within, per_window, corrected, forgets } => {
            Box::new(distinct::Distinct::new(by, (*within, *corrected), (*per_window, *forgets), context))
        }
        Op::Limit(n) => Box::new(limit::Limit::new(*n)),
        Op::Process { function, args, carried } => Box::new(process::Process::new(*function, args, carried, context)),
        Op::Print(items) => Box::new(print::Print::new(items, context)),
        Op::Log { level, message, data } => {
            Box::new(print::Log::new(level.clone(), message.as_ref(), data.as_ref(), context))
        }
        Op::Alert { .. } => Box::new(alert::Alert),
        Op::Send { .. } | Op::Emit => Box::new(PassThrough),
        Op::Join(join) => Box::new(join::Join::new(join, context)),
        Op::Sequence(sequence) => Box::new(sequence::Sequence::new(sequence, context)?),
        Op::Table(table) => Box::new(table::Table::new(table, context)),
        Op::Lookup(lookup) => Box::new(lookup::Lookup::new(lookup, context)),
        Op::Changes(changes) => Box::new(changes::TableChanges::new(changes, context)),
        Op::Enrich(enrich) => Box::new(enrich::Enrich::new(enrich, context)),
        Op::View(_) | Op::Input(_) | Op::Late { .. } => {
            return Err(format!("operator {} of the plan cannot run in this build", context.node));
        }
    })
}

fn build_window(op: &Op, context: &OperatorContext) -> Result<Box<dyn Operator + Send>, String> {
    let Op::Window { window, key, aggregate, allowed_lateness, releases_again } = op else {
        return Err(format!("operator {} of the plan is no window", context.node));
    };
    let aggregate = aggregate.as_ref();
    let grid = match window {
        Window::Time { size, slide } => Grid::new(*size, *slide),
        Window::Calendar(calendar) => Grid::of_calendar(calendar)?,
        Window::Session { gap } => {
            return Ok(Box::new(session_window::SessionWindow::new(*gap, key, aggregate, context)));
        }
        Window::Count { size, slide } => {
            return Ok(Box::new(count_window::CountWindow::new(*size, *slide, key, aggregate, context)));
        }
    };
    let lateness = *allowed_lateness;
    Ok(match aggregate {
        Some(aggregate) if grid.tumbles() && lateness == 0 => {
            Box::new(time_window::TimeWindow::new(grid, key, aggregate, context))
        }
        Some(aggregate) => Box::new(sliding_window::SlidingWindow::new(grid, lateness, key, aggregate, context)),
        None => Box::new(time_release::TimeRelease::new(grid, lateness, *releases_again, key, context)),
    })
}

/// Passes rows on: outputs are taken by the collector, which reads the same edge.
struct PassThrough;

impl StatelessOperator for PassThrough {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, _: &OperatorContext) -> Option<Rows> {
        ports.pop().flatten()
    }
}
