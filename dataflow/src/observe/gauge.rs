//! Per-operator metrics and taps for inspecting a running pipeline.
//!
//! Invariant: the overhead is a few counter updates per chunk and operator, and none per record. More expensive work
//! (measuring state, observing records) happens only on request and never waits for the requester.

use crate::batch::{Chunk, Rows};
use crate::observe::hot_keys::HotKeys;
use crate::state::time::{FOREVER, NEVER};
use parking_lot::{Mutex, RwLock};
use rarog_plan::plan::{NodeId, Op, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The reference instant for timestamps.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Measuring state takes at most one part in this many of the time.
const MEASUREMENT_BACKOFF: u32 = 100;

/// Estimates of the memory and the disk space of a state, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateFootprint {
    pub resident: u64,
    pub spilled: u64,
}

impl StateFootprint {
    pub(crate) fn in_memory(bytes: usize) -> StateFootprint {
        StateFootprint { resident: bytes as u64, spilled: 0 }
    }
}

/// Cumulative metrics of one operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorCounts {
    pub chunks: u64,
    /// Input rows.
    pub taken: u64,
    /// Output rows.
    pub given: u64,
    /// Processing time.
    pub busy_ns: u64,
    /// Sum of the ages of chunks when the operator received them, measured from their creation (live runs only).
    pub waited_ns: u64,
    /// Approximate serialized size of the state, as of the last checkpoint or measurement. For a view, its current
    /// memory.
    pub state_bytes: Option<u64>,
    /// As of the same moment.
    pub footprint: StateFootprint,
    /// The keys that count towards `max_keys`, if that is set.
    pub keys: u64,
    /// When the last chunk for which it had output was created, in ns since the Unix epoch (live runs only).
    pub last_given: Option<i64>,
}

#[derive(Debug, Default)]
struct Gauge {
    chunks: AtomicU64,
    rows_in: AtomicU64,
    rows_out: AtomicU64,
    busy_ns: AtomicU64,
    waited_ns: AtomicU64,
    state_bytes: AtomicU64,
    resident_bytes: AtomicU64,
    spilled_bytes: AtomicU64,
    keys: AtomicU64,
    is_measured: AtomicBool,
    last_output: AtomicI64,
    watermark: Mutex<Option<i64>>,
    tolerance: AtomicI64,
}

impl Gauge {
    fn note_output(&self, rows: Option<&Rows>, chunk: &Chunk) {
        if let Some(now) = chunk.now.filter(|_| rows.is_some()) {
            self.last_output.store(now, Relaxed);
        }
    }
}

/// Observes the records that flow through a pipeline.
pub trait RecordObserver: Debug + Send + Sync {
    /// Receives the output rows of a node. The pipeline blocks until this returns.
    fn observe(&self, node: NodeId, rows: &Rows);
    /// Returns the nodes whose rows it wants.
    fn nodes(&self) -> &[NodeId];
    /// Counts rows of a node that another process has not sent.
    fn miss(&self, _node: NodeId, _rows: u64) {}
    /// Returns whether the observer can be removed.
    fn is_done(&self) -> bool;
}

/// The memory that each view of a pipeline may use, in bytes. A view that needs more fails the pipeline within its step.
#[derive(Debug)]
pub struct ViewLimits {
    state: AtomicU64,
    step: AtomicU64,
}

impl Default for ViewLimits {
    fn default() -> ViewLimits {
        ViewLimits { state: u64::MAX.into(), step: u64::MAX.into() }
    }
}

impl ViewLimits {
    /// Limits a view's total memory to `state`, and what it adds within one step to `step`.
    pub fn set(&self, state: Option<u64>, step: Option<u64>) {
        self.state.store(state.unwrap_or(u64::MAX), Relaxed);
        self.step.store(step.unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn get(&self) -> (u64, u64) {
        (self.state.load(Relaxed), self.step.load(Relaxed))
    }
}

#[derive(Debug, Default)]
pub struct Gauges {
    pub view_limits: ViewLimits,
    pub hot_keys: HotKeys,
    nodes: Vec<Gauge>,
    /// The node of each plan input.
    inputs: Vec<Option<NodeId>>,
    /// The number of state size requests so far.
    size_requests: AtomicU64,
    /// One for each thread.
    turns: RwLock<Vec<Arc<ThreadTurn>>>,
    is_watched: AtomicBool,
    observers: RwLock<Vec<Arc<dyn RecordObserver>>>,
}

impl Gauges {
    /// Creates the gauges for the nodes of a plan.
    pub fn new(plan: &Plan) -> Gauges {
        let node_of = |input: usize| {
            let reads = |node: &rarog_plan::plan::Node| matches!(node.op, Op::Input(of) if of as usize == input);
            plan.nodes.iter().position(reads).map(|node| node as NodeId)
        };
        Gauges {
            nodes: plan.nodes.iter().map(|_| Gauge::default()).collect(),
            inputs: (0..plan.inputs.len()).map(node_of).collect(),
            ..Gauges::default()
        }
    }

    /// Returns the metrics of each node, and requests a measurement of state sizes after one of the next chunks, for a
    /// later call.
    pub fn read(&self) -> Vec<OperatorCounts> {
        self.size_requests.fetch_add(1, Relaxed);
        self.counts()
    }

    /// Returns the metrics of each node without requesting a measurement of state sizes.
    pub fn counts(&self) -> Vec<OperatorCounts> {
        let passed = |of: &Gauge| OperatorCounts {
            chunks: of.chunks.load(Relaxed),
            taken: of.rows_in.load(Relaxed),
            given: of.rows_out.load(Relaxed),
            busy_ns: of.busy_ns.load(Relaxed),
            waited_ns: of.waited_ns.load(Relaxed),
            state_bytes: of.is_measured.load(Relaxed).then(|| of.state_bytes.load(Relaxed)),
            footprint: StateFootprint {
                resident: of.resident_bytes.load(Relaxed),
                spilled: of.spilled_bytes.load(Relaxed),
            },
            keys: of.keys.load(Relaxed),
            last_given: Some(of.last_output.load(Relaxed)).filter(|at| *at > 0),
        };
        self.nodes.iter().map(passed).collect()
    }

    /// Registers an observer for all subsequent records.
    pub fn watch(&self, observer: Arc<dyn RecordObserver>) {
        self.observers.write().push(observer);
        self.is_watched.store(true, Relaxed);
    }

    /// Returns the nodes whose rows are observed.
    pub fn watched_nodes(&self) -> BTreeSet<NodeId> {
        let observers = self.observers.read();
        observers.iter().filter(|observer| !observer.is_done()).flat_map(|observer| observer.nodes()).copied().collect()
    }

    /// Notifies the observers of dropped rows.
    pub fn miss(&self, node: NodeId, rows: u64) {
        for observer in self.observers.read().iter() {
            observer.miss(node, rows);
        }
    }

    /// Adds what a node has counted in another process between two readings.
    pub(crate) fn add(&self, node: NodeId, before: &OperatorCounts, now: &OperatorCounts) {
        let Some(gauge) = self.nodes.get(node as usize) else { return };
        let add = |total: &AtomicU64, field: fn(&OperatorCounts) -> u64| {
            total.fetch_add(field(now).wrapping_sub(field(before)), Relaxed);
        };
        add(&gauge.chunks, |of| of.chunks);
        add(&gauge.rows_in, |of| of.taken);
        add(&gauge.rows_out, |of| of.given);
        add(&gauge.busy_ns, |of| of.busy_ns);
        add(&gauge.waited_ns, |of| of.waited_ns);
        add(&gauge.state_bytes, |of| of.state_bytes.unwrap_or(0));
        add(&gauge.resident_bytes, |of| of.footprint.resident);
        add(&gauge.spilled_bytes, |of| of.footprint.spilled);
        add(&gauge.keys, |of| of.keys);
        gauge.last_output.fetch_max(now.last_given.unwrap_or(0), Relaxed);
        gauge.is_measured.fetch_or(now.state_bytes.is_some(), Relaxed);
    }

    /// Returns the watermark that a node was last told. With per-key clocks, it is that of a key with a correct clock.
    pub fn watermark(&self, node: NodeId) -> Option<i64> {
        *self.nodes.get(node as usize)?.watermark.lock()
    }

    pub(crate) fn set_watermark(&self, node: NodeId, watermark: i64) {
        if let Some(gauge) = self.nodes.get(node as usize)
            && !matches!(watermark, NEVER | FOREVER)
        {
            let mut known = gauge.watermark.lock();
            *known = Some(watermark).max(*known);
        }
    }

    /// Returns for how many ns the watermark of a node waits for the disorder that its sources have shown.
    pub fn tolerance(&self, node: NodeId) -> i64 {
        self.nodes.get(node as usize).map_or(0, |gauge| gauge.tolerance.load(Relaxed))
    }

    pub(crate) fn set_tolerance(&self, node: NodeId, tolerance: i64) {
        if let Some(gauge) = self.nodes.get(node as usize) {
            gauge.tolerance.store(tolerance, Relaxed);
        }
    }

    /// Replaces one peer's number of keys in a node, and returns the total.
    pub(crate) fn replace_keys(&self, node: NodeId, before: usize, now: usize) -> usize {
        let change = (now as u64).wrapping_sub(before as u64);
        self.nodes[node as usize].keys.fetch_add(change, Relaxed).wrapping_add(change) as usize
    }

    /// Returns whether any observer is registered.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Relaxed)
    }

    /// Passes the output rows of a node to the observers.
    pub fn show(&self, node: NodeId, rows: Option<&Rows>) {
        let (true, Some(rows)) = (self.is_watched(), rows) else { return };
        let observers = self.observers.read();
        for observer in observers.iter() {
            observer.observe(node, rows);
        }
        if observers.iter().any(|observer| observer.is_done()) {
            drop(observers);
            let mut observers = self.observers.write();
            observers.retain(|observer| !observer.is_done());
            self.is_watched.store(!observers.is_empty(), Relaxed);
        }
    }

    /// Records a decoded chunk. The decoding time is divided among its inputs in proportion to their rows.
    pub(crate) fn decoded(&self, chunk: &Chunk, inputs: &[Option<Rows>], took: Duration) {
        let count = |rows: &Option<Rows>| rows.as_ref().map_or(0, Rows::len) as u64;
        let total = inputs.iter().map(count).sum::<u64>().max(1);
        let took = nanos(took);
        for (rows, node) in inputs.iter().zip(&self.inputs) {
            let (count, Some(node)) = (count(rows), *node) else { continue };
            let gauge = &self.nodes[node as usize];
            gauge.chunks.fetch_add(1, Relaxed);
            gauge.rows_in.fetch_add(count, Relaxed);
            gauge.rows_out.fetch_add(count, Relaxed);
            gauge.note_output(rows.as_ref(), chunk);
            let share = u128::from(took) * u128::from(count) / u128::from(total);
            gauge.busy_ns.fetch_add(share as u64, Relaxed);
            self.show(node, rows.as_ref());
        }
    }

    /// Returns the record of what a thread is processing.
    pub(crate) fn turn_of_thread(&self, thread: usize) -> Arc<ThreadTurn> {
        let mut turns = self.turns.write();
        let count = turns.len().max(thread + 1);
        turns.resize_with(count, Arc::default);
        turns[thread].clone()
    }

    /// Returns the operator that has been processing its current input for the longest, and for how long.
    pub fn turn(&self) -> Option<(NodeId, Duration)> {
        let turns = self.turns.read();
        let turns = turns.iter().map(|turn| (turn.began.load(Relaxed), turn.node.load(Relaxed)));
        let (began, node) = turns.filter(|(began, _)| *began > 0).min()?;
        Some((node, START.elapsed().saturating_sub(Duration::from_nanos(began))))
    }

    /// Counts rows that an index has dropped on behalf of a filter.
    pub(crate) fn excluded(&self, node: NodeId, rows: u64) {
        self.nodes[node as usize].rows_in.fetch_add(rows, Relaxed);
    }

    /// Records the input count, output and timing of a node for one chunk.
    pub(crate) fn passed(&self, node: NodeId, chunk: &Chunk, taken: u64, given: Option<&Rows>, lap: Lap) {
        let Some(gauge) = self.nodes.get(node as usize) else { return };
        gauge.chunks.fetch_add(chunk.slice.is_none().into(), Relaxed);
        gauge.rows_in.fetch_add(taken, Relaxed);
        gauge.rows_out.fetch_add(given.map_or(0, Rows::len) as u64, Relaxed);
        gauge.busy_ns.fetch_add(lap.busy_ns, Relaxed);
        gauge.waited_ns.fetch_add(lap.waited_ns, Relaxed);
        gauge.note_output(given, chunk);
        self.show(node, given);
    }
}

/// The operator that a thread is running.
#[derive(Debug, Default)]
pub(crate) struct ThreadTurn {
    /// When it received its input, in ns since [`START`], or 0 if the thread is idle.
    began: AtomicU64,
    node: AtomicU32,
}

impl ThreadTurn {
    pub fn begin(&self, node: NodeId, at: Instant) {
        self.node.store(node, Relaxed);
        self.began.store(nanos(at - *START).max(1), Relaxed);
    }

    pub fn end(&self) {
        self.began.store(0, Relaxed);
    }
}

/// Times a chunk as it passes through the nodes that are fused into one timely operator.
pub struct Stopwatch {
    last: Instant,
    age_ns: u64,
}

/// The timing of one node.
#[derive(Clone, Copy, Default)]
pub struct Lap {
    busy_ns: u64,
    waited_ns: u64,
}

impl Stopwatch {
    /// Starts timing when the first node receives a chunk.
    pub fn start(chunk: &Chunk) -> Stopwatch {
        let age = chunk.now.and_then(|cut| {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
            u64::try_from(i64::try_from(now.as_nanos()).ok()? - cut).ok()
        });
        Stopwatch { last: Instant::now(), age_ns: age.unwrap_or(0) }
    }

    /// Returns when the last lap began.
    pub fn last(&self) -> Instant {
        self.last
    }

    /// Ends the lap of one node and starts that of the next.
    pub fn lap(&mut self) -> Lap {
        let now = Instant::now();
        let lap = Lap { busy_ns: nanos(now - self.last), waited_ns: self.age_ns };
        self.age_ns += lap.busy_ns;
        self.last = now;
        lap
    }
}

/// How long a state size from a snapshot stays fresh.
const SNAPSHOT_SIZE_TTL: Duration = Duration::from_secs(2);

const FOOTPRINT_INTERVAL: Duration = Duration::from_millis(250);

/// Measures the state size of one operator on one peer, on request.
#[derive(Default)]
pub struct StateSizeMeter {
    size_requests: u64,
    /// This peer's contribution to the node's state size.
    reported: u64,
    footprint: StateFootprint,
    footprint_at: Option<Instant>,
    paused_until: Option<Instant>,
}

impl StateSizeMeter {
    /// Returns whether a measurement was requested and fits the time budget.
    pub fn is_due(&self, gauges: &Gauges) -> bool {
        gauges.size_requests.load(Relaxed) != self.size_requests
            && self.paused_until.is_none_or(|until| until <= Instant::now())
    }

    /// Records a measurement that started at `began`.
    pub fn measured(&mut self, gauges: &Gauges, node: NodeId, bytes: u64, began: Instant) {
        self.report(gauges, node, bytes);
        self.paused_until = Some(Instant::now() + began.elapsed() * MEASUREMENT_BACKOFF);
    }

    /// Records a size that is known from a snapshot.
    pub fn known(&mut self, gauges: &Gauges, node: NodeId, bytes: u64) {
        self.report(gauges, node, bytes);
        self.paused_until = Some(Instant::now() + SNAPSHOT_SIZE_TTL);
    }

    /// Returns whether a snapshot should also update the footprint. Snapshots can be far more frequent.
    pub fn is_footprint_due(&self) -> bool {
        self.footprint_at.is_none_or(|at| at.elapsed() >= FOOTPRINT_INTERVAL)
    }

    pub fn report_footprint(&mut self, gauges: &Gauges, node: NodeId, footprint: StateFootprint) {
        self.footprint_at = Some(Instant::now());
        let before = std::mem::replace(&mut self.footprint, footprint);
        if let Some(gauge) = gauges.nodes.get(node as usize) {
            gauge.resident_bytes.fetch_add(footprint.resident.wrapping_sub(before.resident), Relaxed);
            gauge.spilled_bytes.fetch_add(footprint.spilled.wrapping_sub(before.spilled), Relaxed);
        }
    }

    /// Records a size that the operator keeps track of itself.
    pub fn report(&mut self, gauges: &Gauges, node: NodeId, bytes: u64) {
        self.size_requests = gauges.size_requests.load(Relaxed);
        if let Some(gauge) = gauges.nodes.get(node as usize) {
            gauge.state_bytes.fetch_add(bytes.wrapping_sub(self.reported), Relaxed);
            gauge.is_measured.store(true, Relaxed);
            self.reported = bytes;
        }
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
