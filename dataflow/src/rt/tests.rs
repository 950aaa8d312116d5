//! The runtime with hand-made plans and chunks: order, isolation, installing and dropping.

use super::*;
use crate::batch::{Chunk, EventTypes, Rows, phase};
use crate::clock::ClockMode;
use crate::column::from_values;
use crate::decode::{DeadRecord, DecodedChunk};
use crate::observe::gauge::{OperatorCounts, RecordObserver};
use crate::run::{CompletedChunk, Host, RunEnvironment, RunError};
use parking_lot::Mutex;
use rarog_plan::plan::*;
use rarog_plan::value::{Type, Value};
use rarog_testkit::Random;
use std::assert_matches;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use timely::communication::networking::MessageHeader;

const SECOND: i64 = 1_000_000_000;

/// A reading: time in ns, key, value.
type Reading = (i64, u8, i64);

fn column(name: &str) -> ColumnDef {
    ColumnDef { name: name.into(), ty: Type::Any, keep_null: false, hidden: false }
}

fn layout(names: &[&str]) -> Layout {
    Layout { columns: names.iter().map(|name| column(name)).collect(), open: false }
}

/// `Reading .where(v > 10) .partition_by(k) .window(10s) .aggregate(n: count(), total: sum(v)) .emit(…)` with a tolerance.
fn plan(out_of_order: i64) -> Plan {
    let node =
        |op, inputs: &[u32], layout| Node { op, inputs: inputs.into(), layout, stream: 0, span: Default::default() };
    let above = Expr::Binary(BinOp::Gt, Expr::Column(1).into(), Expr::Const(Value::Int(10)).into());
    let aggregate = Aggregate {
        calls: vec![
            AggregateCall { function: AggregateFn::Count, argument: None },
            AggregateCall { function: AggregateFn::Sum, argument: Some(Expr::Column(1)) },
        ],
        items: vec![Expr::Key(0), Expr::Aggregate(0), Expr::Aggregate(1)],
    };
    let window = Op::Window {
        window: Window::Time { size: 10 * SECOND, slide: 10 * SECOND },
        key: vec![Key { name: "k".into(), value: Expr::Column(0) }],
        aggregate: Some(aggregate),
        allowed_lateness: 0,
        releases_again: false,
        empty: None,
        from_start: false,
    };
    Plan {
        version: PLAN_VERSION,
        inputs: vec![Input { event: "Reading".into(), ..Input::default() }],
        layouts: vec![layout(&["k", "v"]), layout(&["k", "n", "total"])],
        nodes: vec![
            node(Op::Input(0), &[], 0),
            node(Op::Filter(above), &[0], 0),
            node(window, &[1], 1),
            node(Op::Emit, &[2], 1),
        ],
        streams: vec![Stream {
            name: "Sums".into(),
            node: 3,
            clock: vec![ClockTerm { input: Some(0), delay: out_of_order, is_explicit: true }],
            used: true,
            span: Default::default(),
        }],
        ..Plan::default()
    }
}

fn rows(readings: &[Reading]) -> Rows {
    let values = |of: fn(&Reading) -> Value| from_values(readings.iter().map(of).collect());
    Rows {
        pos: Arc::new((0..readings.len() as u64).map(|index| index << phase::BITS | phase::DIRECT).collect()),
        time: Arc::new(readings.iter().map(|reading| reading.0).collect()),
        event: EventTypes::One("Reading".into()),
        columns: vec![values(|r| Value::Str(format!("k{}", r.1).into())), values(|r| Value::Int(r.2))],
        whole: None,
        released: None,
        rank: None,
        tags: None,
    }
}

fn decoded(seq: u64, readings: &[Reading], end: bool) -> DecodedChunk {
    let mut clock = i64::MIN;
    let clocks = readings.iter().map(|reading| {
        clock = clock.max(reading.0);
        clock
    });
    let chunk = Chunk { seq, clocks: Vec::from_iter(clocks).into(), end, ..Chunk::default() };
    let inputs = vec![(!readings.is_empty()).then(|| rows(readings))];
    DecodedChunk {
        chunk,
        inputs,
        dead: vec![],
        records: readings.len() as u64,
        no_reader: 0,
        unread: None,
        remarks: Vec::new(),
        notes: Default::default(),
        advice: Vec::new(),
    }
}

type Wake = Box<dyn Fn() + Send + Sync>;

/// Chunks made by hand. Stays open until `end`.
#[derive(Default)]
pub(crate) struct Chunks {
    queue: Mutex<VecDeque<Box<dyn FnOnce() -> DecodedChunk + Send>>>,
    ended: std::sync::atomic::AtomicBool,
    wakers: Mutex<Vec<Wake>>,
}

impl Chunks {
    fn of(readings: &[Reading], size: usize) -> Arc<Chunks> {
        let chunks = Arc::new(Chunks::default());
        let last = readings.len().div_ceil(size);
        for (seq, part) in readings.chunks(size).chain([&[][..]]).enumerate() {
            let part = part.to_vec();
            chunks.push(move || decoded(seq as u64, &part, seq == last));
        }
        chunks.end();
        chunks
    }

    pub(crate) fn push(&self, decode: impl FnOnce() -> DecodedChunk + Send + 'static) {
        self.queue.lock().push_back(Box::new(decode));
        self.wake();
    }

    pub(crate) fn end(&self) {
        self.ended.store(true, std::sync::atomic::Ordering::SeqCst);
        self.wake();
    }

    fn wake(&self) {
        for wake in self.wakers.lock().iter() {
            wake();
        }
    }
}

impl Intake for Chunks {
    fn pull(&self) -> PullResult {
        let ended = self.ended.load(std::sync::atomic::Ordering::SeqCst);
        match self.queue.lock().pop_front() {
            Some(decode) => PullResult::Chunk(decode),
            None if ended => PullResult::End,
            None => PullResult::Pending,
        }
    }

    fn on_data(&self, wake: Wake) {
        self.wakers.lock().push(wake);
    }
}

/// Keeps results as text, and counts dead letters by reason.
#[derive(Default)]
pub(crate) struct CollectingHost {
    completed: std::sync::atomic::AtomicU64,
    pub(crate) lines: Mutex<Vec<String>>,
    pub(crate) dead: Mutex<BTreeMap<&'static str, u64>>,
}

impl Host for CollectingHost {
    fn completed(&self, completed: CompletedChunk) {
        self.completed.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        for output in completed.outputs {
            for row in 0..output.rows.len() {
                let values: Vec<Value> = output.rows.columns.iter().map(|column| column.get(row)).collect();
                self.lines.lock().push(format!("{} {values:?}", output.rows.time[row]));
            }
        }
    }
    fn dead(&self, record: DeadRecord) {
        *self.dead.lock().entry(record.reason).or_default() += 1;
    }
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

pub(crate) fn job(plan: Plan, intake: Arc<dyn Intake>) -> (PipelineJob, Arc<CollectingHost>) {
    let kept = Arc::new(CollectingHost::default());
    let env = Arc::new(RunEnvironment::new(&plan));
    let clock_mode = ClockMode::REPLAY;
    (
        PipelineJob { plan: Arc::new(plan), host: kept.clone(), env, intake, clock_mode, start: StartPoint::default() },
        kept,
    )
}

/// Readings that are up to 4 s out of order, and occasionally more.
fn readings() -> Vec<Reading> {
    let mut random = Random(7);
    (0..600)
        .map(|i| {
            let behind = if random.below(20) == 0 { 30 } else { random.below(4) } as i64;
            ((i / 2 - behind) * SECOND, random.below(5) as u8, random.below(30) as i64)
        })
        .collect()
}

/// Computes the expected results with a record-by-record model.
fn expected(readings: &[Reading], out_of_order: i64) -> (Vec<String>, u64) {
    let mut windows: BTreeMap<i64, Vec<(u8, i64, i64)>> = BTreeMap::new();
    let mut lines = Vec::new();
    let mut late = 0;
    let mut w = i64::MIN;
    let mut fire = |windows: &mut BTreeMap<i64, Vec<(u8, i64, i64)>>, w: i64| {
        while let Some(entry) = windows.first_entry().filter(|entry| *entry.key() <= w) {
            let (end, groups) = entry.remove_entry();
            for (key, n, total) in groups {
                let key = Value::Str(format!("k{key}").into());
                lines.push(format!("{end} {:?}", vec![key, Value::Int(n), Value::Int(total)]));
            }
        }
    };
    for (time, key, value) in readings {
        if *value > 10 {
            let end = (time.div_euclid(10 * SECOND) + 1) * 10 * SECOND;
            if end <= w {
                late += 1;
            } else {
                let groups = windows.entry(end).or_default();
                match groups.iter_mut().find(|(known, ..)| known == key) {
                    Some((_, n, total)) => (*n, *total) = (*n + 1, *total + value),
                    None => groups.push((*key, 1, *value)),
                }
            }
        }
        w = w.max(time - out_of_order);
        fire(&mut windows, w);
    }
    fire(&mut windows, i64::MAX);
    (lines, late)
}

#[test]
fn results_are_independent_of_chunking_and_threads() {
    let readings = readings();
    for out_of_order in [0, 3 * SECOND] {
        let (lines, late) = expected(&readings, out_of_order);
        assert!(late > 5 && lines.len() > 50);
        for threads in [1, 2, 4] {
            for size in [1, 7, 64, 256, 4096] {
                let (job, kept) = job(plan(out_of_order), Chunks::of(&readings, size));
                run(job, threads).unwrap();
                let case = format!("{threads} threads, chunks of {size}, {out_of_order} ns out of order");
                assert_eq!(*kept.lines.lock(), lines, "{case}");
                assert_eq!(kept.dead.lock().get("late"), Some(&late), "{case}");
            }
        }
    }
}

/// A chunk whose rows lack a column that the plan reads: the operator panics.
fn poisoned(seq: u64) -> DecodedChunk {
    let mut decoded = decoded(seq, &[(0, 0, 50)], false);
    if let Some(rows) = &mut decoded.inputs[0] {
        rows.columns.clear();
    }
    decoded
}

#[test]
fn pipeline_failures_are_isolated() {
    std::panic::set_hook(Box::new(|_| {}));
    let thread = DataflowThread::start("test").unwrap();
    let readings = readings();
    let (lines, _) = expected(&readings, 0);
    let mut neighbours = Vec::new();
    for _ in 0..20 {
        let (job, kept) = job(plan(0), Chunks::of(&readings, 16));
        neighbours.push((thread.install(job).unwrap(), kept));
    }
    let bad: [fn() -> DecodedChunk; 2] = [|| poisoned(0), || panic!("cannot be decoded")];
    for decode in bad {
        let chunks = Arc::new(Chunks::default());
        chunks.push(decode);
        let (job, kept) = job(plan(0), chunks);
        let failed = thread.install(job).unwrap().wait();
        assert!(matches!(failed, Err(RunError::Failed(_))), "{failed:?}");
        // Incomplete chunks are not acknowledged.
        assert_eq!(kept.completed.load(std::sync::atomic::Ordering::SeqCst), 0);
    }
    for (running, kept) in neighbours {
        running.wait().unwrap();
        assert_eq!(*kept.lines.lock(), lines);
    }
}

#[test]
fn install_and_drop_while_others_run() {
    let thread = DataflowThread::start("test").unwrap();
    let readings = readings();
    let (lines, _) = expected(&readings, 0);
    let last = readings.len();
    let open: Vec<_> = (0..40)
        .map(|_| {
            let chunks = Arc::new(Chunks::default());
            let (job, kept) = job(plan(0), chunks.clone());
            (chunks, thread.install(job).unwrap(), kept)
        })
        .collect();
    for (seq, reading) in readings.iter().enumerate() {
        let reading = *reading;
        for (chunks, ..) in open.iter().skip(seq % 2).step_by(2) {
            // Each pipeline gets every second reading as a chunk of its own, and an empty one for the others.
            chunks.push(move || decoded(seq as u64, &[reading], false));
        }
        for (chunks, ..) in open.iter().skip(1 - seq % 2).step_by(2) {
            chunks.push(move || decoded(seq as u64, &[], false));
        }
        if seq == last / 2 {
            for (chunks, running, _) in open.iter().skip(20) {
                running.drop_now();
                assert!(matches!(running.ended(), Some(Err(RunError::Dropped))));
                chunks.end();
            }
            let (job, kept) = job(plan(0), Chunks::of(&readings, 64));
            thread.install(job).unwrap().wait().unwrap();
            assert_eq!(*kept.lines.lock(), lines);
        }
    }
    for (index, (chunks, running, kept)) in open.iter().enumerate().take(20) {
        chunks.push(move || decoded(last as u64, &[], true));
        chunks.end();
        running.wait().unwrap();
        let own: Vec<Reading> = readings.iter().skip(index % 2).step_by(2).copied().collect();
        assert_eq!(*kept.lines.lock(), expected(&own, 0).0);
    }
}

/// Counts the observed rows by node.
#[derive(Debug, Default)]
struct CountingObserver {
    rows: Mutex<BTreeMap<u32, u64>>,
    limit: u64,
}

impl RecordObserver for CountingObserver {
    fn nodes(&self) -> &[NodeId] {
        &[]
    }

    fn observe(&self, node: u32, rows: &Rows) {
        *self.rows.lock().entry(node).or_default() += rows.len() as u64;
    }
    fn is_done(&self) -> bool {
        self.rows.lock().get(&0).copied().unwrap_or(0) >= self.limit
    }
}

#[test]
fn operator_rows_are_counted_and_observed() {
    let readings = readings();
    let above = readings.iter().filter(|(_, _, value)| *value > 10).count() as u64;
    let (lines, _) = expected(&readings, 0);
    for threads in [1, 2] {
        let (job, _) = job(plan(0), Chunks::of(&readings, 64));
        let env = job.env.clone();
        let all = Arc::new(CountingObserver { limit: u64::MAX, ..CountingObserver::default() });
        let some = Arc::new(CountingObserver { limit: 100, ..CountingObserver::default() });
        env.gauges.watch(all.clone());
        env.gauges.watch(some.clone());
        assert!(env.gauges.read().iter().all(|passed| *passed == OperatorCounts::default()));
        run(job, threads).unwrap();
        let passed = env.gauges.read();
        let flow: Vec<(u64, u64)> = passed.iter().map(|it| (it.taken, it.given)).collect();
        let total = readings.len() as u64;
        let results = lines.len() as u64;
        assert_eq!(flow, [(total, total), (total, above), (above, results), (results, results)], "{threads} threads");
        assert!(passed.iter().all(|it| it.chunks > 0 && it.busy_ns > 0), "{passed:?}");
        let weighed: Vec<bool> = passed.iter().map(|it| it.state_bytes > Some(0)).collect();
        assert_eq!(weighed, [false, false, true, false], "only the window has state, and its size was requested");
        let seen: Vec<u64> = all.rows.lock().values().copied().collect();
        assert_eq!(seen, [total, above, results, results]);
        assert!(some.rows.lock()[&0] < total, "a finished observer gets no more rows");
    }
}

/// Keeps what is sent, and fails once that is more than `limit` bytes.
struct TappedLink {
    link: Arc<dyn Link>,
    sent: Mutex<Vec<u8>>,
    limit: usize,
}

impl Link for TappedLink {
    fn send(&self, frame: &[u8]) -> std::io::Result<()> {
        let mut sent = self.sent.lock();
        let room = self.limit.saturating_sub(sent.len());
        sent.extend_from_slice(frame);
        if frame.len() <= room {
            return self.link.send(frame);
        }
        if room > 0 {
            self.link.send(&frame[..room])?;
        }
        Err(std::io::Error::other("the cable is cut"))
    }

    fn receive(&self) -> std::io::Result<Vec<u8>> {
        self.link.receive()
    }

    fn close(&self) {
        self.link.close();
    }
}

/// Runs on three processes of two threads. Also returns what the second process has sent to the first.
fn run_tapped(job: PipelineJob, limit: usize) -> (Result<(), RunError>, Vec<u8>) {
    let mut processes = loopback::connect(&job, 3).unwrap();
    let link = processes[1].links[0].take().unwrap();
    let tapped = Arc::new(TappedLink { link, sent: Mutex::default(), limit });
    processes[1].links[0] = Some(tapped.clone());
    let ended = loopback::run_on_links(job, processes, 2, &RunOutcome::default());
    (ended, std::mem::take(&mut tapped.sent.lock()))
}

#[test]
fn progress_is_not_broadcast_per_chunk() {
    let readings = readings();
    let (job, kept) = job(plan(0), Chunks::of(&readings, 1));
    let (ended, sent) = run_tapped(job, usize::MAX);
    ended.unwrap();
    assert_eq!(*kept.lines.lock(), expected(&readings, 0).0);
    let mut rest = &sent[..];
    let mut by_targets = [0; 3];
    while let Some(header) = MessageHeader::try_read(rest) {
        by_targets[header.target_upper - header.target_lower] += 1;
        rest = &rest[header.required_bytes()..];
    }
    // Only progress goes to all threads of a process at once.
    let [goodbyes, data, progress] = by_targets;
    assert_eq!(goodbyes, 1);
    assert!(data >= readings.len() / 3, "{data}");
    assert!((1..readings.len() / 6).contains(&progress), "{progress} progress messages");
}

#[test]
fn link_that_fails_within_a_message_fails_all_processes() {
    let readings = readings();
    for limit in [0, 1, 47, 48, 49, 1000, 4321] {
        let (job, kept) = job(plan(0), Chunks::of(&readings, 1));
        assert_matches!(run_tapped(job, limit).0, Err(RunError::Disconnected(..)), "{limit}");
        assert!(expected(&readings, 0).0.starts_with(&kept.lines.lock()), "{limit}");
    }
}
