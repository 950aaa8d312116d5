//! Tests thread assignment, and that dropping a narrow or wide pipeline does not affect others.

use super::*;
use crate::run::replay::stoppable::StoppableIntake;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, Decoder, TimeCarryChain};
use rarog_dataflow::rt::{Intake, PullResult};
use rarog_dataflow::run::{CompletedChunk, Host, RunEnvironment};
use rarog_plan::plan::{ColumnDef, Expr, Function, Input, Layout, Node, Op, PLAN_VERSION, Plan, Stmt, Stream};
use rarog_plan::span::Span;
use rarog_plan::value::{Type, Value};
use std::collections::VecDeque;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// A pass-through plan.
fn plan() -> Arc<Plan> {
    let column = ColumnDef { name: "i".into(), ty: Type::Any, keep_null: false, hidden: false };
    let input = Input { event: "A".into(), ..Input::default() };
    let node = |op, inputs| Node { op, inputs, layout: 0, stream: 0, span: Span::default() };
    let stream = Stream { name: "S".into(), node: 1, clock: vec![], used: true, span: Span::default() };
    Arc::new(Plan {
        version: PLAN_VERSION,
        inputs: vec![input],
        layouts: vec![Layout { columns: vec![column], open: false }],
        nodes: vec![node(Op::Input(0), vec![]), node(Op::Emit, vec![0])],
        streams: vec![stream],
        ..Plan::default()
    })
}

/// An intake that yields pushed lines until it reaches `END`.
struct Feed {
    decoder: Decoder,
    state: Mutex<(VecDeque<&'static str>, u64, TimeCarryChain)>,
    wakers: Mutex<Vec<Box<dyn Fn() + Send + Sync>>>,
}

const END: &str = "";

impl Feed {
    fn push(&self, line: &'static str) {
        self.state.lock().0.push_back(line);
        for wake in self.wakers.lock().iter() {
            wake();
        }
    }
}

impl Intake for Feed {
    fn pull(&self) -> PullResult {
        let mut state = self.state.lock();
        match state.0.pop_front() {
            None => PullResult::Pending,
            Some(END) => {
                state.0.push_back(END);
                PullResult::End
            }
            Some(line) => {
                let chunk = Chunk { seq: state.1, ..Chunk::default() };
                state.1 += 1;
                let decoded = self.decoder.lines(chunk, line.as_bytes(), &state.2.carry());
                PullResult::Chunk(Box::new(move || decoded))
            }
        }
    }

    fn on_data(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.wakers.lock().push(wake);
    }
}

/// Reports the number of output rows.
struct Counting(Mutex<Sender<usize>>);

impl Host for Counting {
    fn completed(&self, completed: CompletedChunk) {
        let rows = completed.outputs.iter().map(|output| output.rows.len()).sum();
        _ = self.0.lock().send(rows);
    }
    fn dead(&self, _: DeadRecord) {}
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

type PipelineIo = (Arc<Feed>, Receiver<usize>);

/// Returns a pipeline with its input and output handles.
fn open() -> (OpenedPipeline, PipelineIo) {
    open_plan(plan())
}

fn open_plan(plan: Arc<Plan>) -> (OpenedPipeline, PipelineIo) {
    let (send, rows) = channel();
    let feed = Feed { decoder: Decoder::new(&plan), state: Mutex::default(), wakers: Mutex::default() };
    let feed = Arc::new(feed);
    let stop = Arc::new(Stop::default());
    let job = PipelineJob {
        host: Arc::new(Counting(Mutex::new(send))),
        env: Arc::new(RunEnvironment::new(&plan)),
        intake: Arc::new(StoppableIntake::new(feed.clone(), stop.clone(), Box::new(|| None))),
        clock_mode: ClockMode::REPLAY,
        start: rt::StartPoint::default(),
        plan,
    };
    (OpenedPipeline { job, stop }, (feed, rows))
}

/// Asserts that a record passes through the pipeline.
#[track_caller]
fn passes((feed, rows): &PipelineIo) {
    feed.push("{\"type\":\"A\",\"i\":1}\n");
    assert_eq!(rows.recv_timeout(Duration::from_secs(60)), Ok(1));
}

#[test]
fn dropping_pipeline_leaves_others_running() {
    for width in [1, 2] {
        let pool = ThreadPool { limit: 2, ..ThreadPool::new() };
        let mut pipelines: Vec<_> = (0..5)
            .map(|_| {
                let (opened, outside) = open();
                (pool.start(opened, width).expect("it starts"), outside)
            })
            .collect();
        for (_, outside) in &pipelines {
            passes(outside);
        }
        assert_eq!(pool.shared.lock().len(), if width == 1 { 2 } else { 0 });
        let (dropped, _) = pipelines.remove(0);
        dropped.drop_now();
        assert!(dropped.ended().is_some());
        for (run, outside) in &pipelines {
            assert!(run.ended().is_none());
            passes(outside);
        }
        for (run, (feed, _)) in &pipelines {
            feed.push(END);
            run.wait().expect("it ends");
        }
    }
}

/// A plan whose filter calls a non-terminating function.
fn endless() -> Arc<Plan> {
    let forever = Stmt::While(Expr::Const(Value::Bool(true)), vec![]);
    let function = Function { name: "f".into(), body: vec![forever], ..Function::default() };
    let mut plan = Plan::clone(&plan());
    let filter = Node { op: Op::Filter(Expr::CallFn(0, vec![])), ..plan.nodes[1].clone() };
    plan.nodes.insert(1, filter);
    plan.nodes[2].inputs = vec![1];
    Arc::new(Plan { functions: vec![function], ..plan })
}

#[test]
fn slow_record_does_not_block_other_pipelines() {
    for width in [1, 2] {
        let pool = ThreadPool { limit: 1, ..ThreadPool::new() };
        let (opened, busy) = open_plan(endless());
        let busy_run = pool.start(opened, width).expect("it starts");
        // Each record takes seconds, so together they exceed the timeout for the other pipeline.
        for _ in 0..1000 {
            busy.0.push("{\"type\":\"A\",\"i\":1}\n");
        }
        let (opened, outside) = open();
        let run = pool.start(opened, 1).expect("it starts");
        passes(&outside);
        busy_run.drop_now();
        assert_eq!(busy.1.try_iter().count(), 0, "the dropped pipeline completes no chunk");
        run.drop_now();
    }
}

#[test]
fn assigns_least_loaded_thread() {
    let pool = ThreadPool { limit: 2, ..ThreadPool::new() };
    let start = || pool.start(open().0, 1).expect("it starts");
    let loads = || pool.shared.lock().iter().map(|it| Arc::strong_count(&it.load) - 1).collect::<Vec<_>>();
    let mut runs = vec![start(), start(), start()];
    assert_eq!(loads(), [2, 1]);
    // Drop both pipelines of the first thread.
    for index in [2, 0] {
        runs.remove(index).drop_now();
    }
    assert_eq!(loads(), [0, 1]);
    runs.push(start());
    assert_eq!(loads(), [1, 1]);
    for run in &runs {
        run.drop_now();
    }
}
