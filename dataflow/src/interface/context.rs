//! The environment of an operator.

use super::filter_index::IndexedPort;
use super::late::LateCollector;
use super::output::OperatorOutput;
use crate::batch::{Chunk, Rows};
use crate::clock::history::StreamHistory;
use crate::clock::{ClockContext, ClockMode, Producers, Progress};
use crate::decode::DeadRecord;
use crate::kernel::Kernel;
use crate::observe::trace::{RunEndCounts, Tracer};
use crate::order::arrival_order::{ArrivalOrder, ArrivalOrders};
use crate::run::RunState;
use crate::table::SharedTable;
use bytes::Bytes;
use rarog_plan::eval::interpreter::{CALL_DEPTH, Evaluator, eval_steps};
use rarog_plan::plan::{Expr, Function, Layout, Node, NodeId, Op, Plan, RecordOrder};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::cell::{Cell, OnceCell, RefCell};
use std::sync::Arc;

/// The partial aggregates that accompany combined rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartialAggregates {
    /// The number of rows before combining.
    pub records: u64,
    /// For each row, its serialized accumulators.
    pub states: Bytes,
}

/// Returns whether `node` is a window that releases its records to an aggregate.
pub fn feeds_aggregate(plan: &Plan, node: NodeId) -> bool {
    let window = &plan.nodes[node as usize];
    let later = &plan.nodes[node as usize..];
    matches!(window.op, Op::Window { aggregate: None, .. })
        && later.iter().any(|node| node.stream == window.stream && matches!(node.op, Op::AggregateReleased { .. }))
}

/// Describes the evaluation limits for an error message.
pub(crate) fn limits() -> String {
    let steps = eval_steps();
    format!(
        "a value that is too large, more than {CALL_DEPTH} nested calls, or more than {steps} calls and loop iterations \
         (--eval-steps)"
    )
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
    pub(crate) key_epoch: Cell<u32>,
    /// While a key fires what precedes a record, the position that its results must not be after.
    pub(crate) position_limit: Cell<Option<u64>>,
    /// The rows of a new [`Front`](crate::clock::keys::front::Front), until they are sent.
    pub(crate) front: Cell<Option<Rows>>,
    /// This peer's index, and the number of peers that share the keys.
    pub(crate) peer: (usize, usize),
    pub(crate) indexed_ports: Vec<IndexedPort>,
    pub(crate) output: OperatorOutput,
    pub(super) late: LateCollector,
    /// The last argument of [`OperatorContext::limit_keys`].
    keys: Cell<usize>,
    /// The keys on disk that its caller does not know.
    pub(crate) cold_keys: Cell<usize>,
    pub(crate) producers: Producers,
    /// Whether this is a window whose released records feed an aggregate, and so keep their own time.
    pub(crate) feeds_aggregate: bool,
    compiled: OnceCell<Box<dyn Any>>,
    record_order: OnceCell<RecordOrder>,
    /// How the runs of a sequence have ended.
    pub run_ends: RefCell<RunEndCounts>,
}

impl OperatorContext {
    /// Creates the context for the operator at `node`.
    pub fn new(shared: Arc<RunState>, node: NodeId, clock_mode: ClockMode) -> OperatorContext {
        let late = LateCollector::new(&shared.plan, node);
        let functions = shared.plan.functions.clone().into();
        let producers = Producers::of(&shared.plan, node);
        let feeds_aggregate = feeds_aggregate(&shared.plan, node);
        OperatorContext {
            output: OperatorOutput::new(&shared, node),
            shared,
            node,
            functions,
            clock_mode,
            partials: Cell::new(None),
            history: Cell::new(None),
            key_epoch: Cell::new(0),
            position_limit: Cell::new(None),
            front: Cell::new(None),
            peer: (0, 1),
            indexed_ports: Vec::new(),
            late,
            keys: Cell::new(0),
            cold_keys: Cell::new(0),
            producers,
            feeds_aggregate,
            compiled: OnceCell::new(),
            record_order: OnceCell::new(),
            run_ends: RefCell::default(),
        }
    }

    #[inline]
    pub(crate) fn for_clock(&self) -> ClockContext<'_> {
        ClockContext {
            plan: self.plan(),
            node: self.node,
            mode: self.clock_mode,
            producers: &self.producers,
            restored_sources: self.shared.start.sources.as_ref(),
            restored_disorder: &self.shared.start.disorder,
            history: &self.history,
        }
    }

    /// Returns what the operator compiles from its plan. The operators of all keys that have their own clocks share it.
    pub(crate) fn compiled<T: Any>(&self, compile: impl FnOnce() -> T) -> &T {
        let compiled = self.compiled.get_or_init(|| Box::new(compile()));
        compiled.downcast_ref().expect("an operator compiles one type")
    }

    pub(crate) fn record_order(&self) -> RecordOrder {
        *self.record_order.get_or_init(|| self.plan().record_order(self.node))
    }

    /// Returns the rows that are not results of history.
    pub(crate) fn unmuted(&self, rows: &Rows) -> Option<Rows> {
        self.history.get().map_or_else(|| Some(rows.clone()), |history| history.unmuted(&self.node().op, rows.clone()))
    }

    /// Counts a conclusion from missing events that a gap has voided.
    #[cold]
    pub(crate) fn voided(&self) {
        self.shared.env.counters.voided.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    }

    /// Returns whether the rows of the key with this hash are routed to this peer.
    pub(crate) fn owns_key(&self, hash: u64) -> bool {
        crate::state::snapshot::peer(crate::state::snapshot::bin(hash), self.peer.1) == self.peer.0
    }

    pub fn tracer(&self) -> Option<&Tracer> {
        self.shared.env.tracer.as_ref()
    }

    /// Compiles an expression for records of this layout. Its evaluation is cancelled when the run ends.
    pub fn kernel(&self, expr: &Expr, layout: &Layout) -> Kernel {
        Kernel::compile(expr, layout, self.functions.clone()).halted_by(self.shared.halted())
    }

    /// Drops rows that cannot satisfy the [condition of a port](port_conditions), unless they are late under `progress`.
    pub(crate) fn narrow(&self, port: usize, chunk: &Chunk, rows: Rows, progress: Option<&Progress>) -> Option<Rows> {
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
    pub(crate) fn arrival_order(&self) -> Arc<ArrivalOrder> {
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
    pub(crate) fn table(&self, port: usize) -> SharedTable {
        self.shared.env.tables.get(self.node().inputs[port]).expect("a table begins before its readers")
    }

    /// Evaluates an expression over rows of the first input, and reports those that exceed a limit.
    pub(crate) fn eval(&self, kernel: &mut Kernel, chunk: &Chunk, rows: &Rows) -> crate::column::Column {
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
            && self.shared.env.gauges.replace_keys(self.node, self.keys.replace(keys), keys) > max_keys
        {
            self.too_many_keys(max_keys, operator, hint);
        }
    }

    pub(crate) fn too_many_keys(&self, max_keys: usize, operator: &str, hint: &str) {
        self.shared.fail(format!(
            "stream {}: {operator} keeps more than max_keys = {max_keys} keys, and nothing ever frees them; {hint}, \
                 or raise --max-keys",
            self.stream()
        ));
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
    pub(crate) fn dead(
        &self,
        reason: &'static str,
        detail: String,
        chunk: &Chunk,
        rows: &Rows,
        layout: &Layout,
        row: usize,
    ) {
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
    pub(crate) fn report_dead(&self, record: DeadRecord) {
        if self.shared.layout.process == 0 || !crate::run::route::is_broadcast(&self.node().op) {
            self.shared.dead(record);
        }
    }

    /// Reports records of a layout whose evaluation ran into a limit.
    pub(crate) fn limit_hits_over(&self, layout: &Layout, chunk: &Chunk, rows: &Rows, hits: &[u32]) {
        for &row in hits {
            let detail = format!("an expression hit a limit: {}; its value is null", limits());
            self.dead("eval_limit", detail, chunk, rows, layout, row as usize);
        }
    }
}
