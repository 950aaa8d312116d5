//! A harness that feeds chunks to a running pipeline and waits for the results.

use crate::CHUNK;
use parking_lot::Mutex;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, DecodedChunk, Decoder, TimeCarryChain};
use rarog_dataflow::rt::{DataflowThread, Intake, PipelineJob, PullResult, RunHandle, StartPoint};
use rarog_dataflow::run::{CompletedChunk, Host, RunEnvironment};
use rarog_lang::plan::Plan;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

type Waker = Box<dyn Fn() + Send + Sync>;

struct BenchIo {
    queue: Mutex<VecDeque<PullResult>>,
    wakers: Mutex<Vec<Waker>>,
    /// Sends the output count of each chunk.
    outputs: Sender<usize>,
}

impl Intake for BenchIo {
    fn pull(&self) -> PullResult {
        self.queue.lock().pop_front().unwrap_or(PullResult::Pending)
    }

    fn on_data(&self, wake: Waker) {
        self.wakers.lock().push(wake);
    }
}

impl Host for BenchIo {
    fn completed(&self, completed: CompletedChunk) {
        self.outputs.send(completed.outputs.iter().map(|output| output.rows.len()).sum()).expect("receiver is alive");
    }
    fn dead(&self, record: DeadRecord) {
        panic!("unexpected dead letter: {record:?}");
    }
    fn print(&self, _: String) {}
    fn log(&self, _: &str, _: String) {}
}

pub struct Pipeline {
    io: Arc<BenchIo>,
    outputs: Receiver<usize>,
    decoder: Decoder,
    chunks: u64,
    run: RunHandle,
}

pub fn thread() -> DataflowThread {
    DataflowThread::start("bench").expect("a thread starts")
}

impl Pipeline {
    pub fn start(thread: &DataflowThread, group: usize, text: &str) -> Pipeline {
        let compiled = rarog_lang::compile::compile(text, &Default::default());
        let plan = compiled.plan.unwrap_or_else(|| panic!("{text}: {:?}", compiled.diagnostics));
        let plan = Arc::new(Plan { group: Some(group.to_string().into()), ..plan });
        let (sender, outputs) = channel();
        let io = Arc::new(BenchIo { queue: Mutex::default(), wakers: Mutex::default(), outputs: sender });
        let job = PipelineJob {
            env: Arc::new(RunEnvironment::new(&plan)),
            plan: plan.clone(),
            host: io.clone(),
            intake: io.clone(),
            clock_mode: ClockMode::REPLAY,
            start: StartPoint::default(),
        };
        Pipeline { io, outputs, decoder: Decoder::new(&plan), chunks: 0, run: thread.install(job).expect("it starts") }
    }

    /// Decodes JSON lines into the next chunks.
    pub fn decode(&mut self, lines: impl Iterator<Item = String>) -> Vec<DecodedChunk> {
        let mut lines = lines.peekable();
        let mut chunks = Vec::new();
        while lines.peek().is_some() {
            let text = lines.by_ref().take(CHUNK).collect::<Vec<_>>().join("\n");
            chunks.push(self.decoder.lines(
                Chunk { seq: self.chunks, ..Chunk::default() },
                text.as_bytes(),
                &TimeCarryChain::default().carry(),
            ));
            self.chunks += 1;
        }
        chunks
    }

    /// Processes the chunks and returns the number of outputs.
    pub fn run(&self, chunks: Vec<DecodedChunk>) -> usize {
        let count = chunks.len();
        self.enqueue(chunks.into_iter().map(|chunk| PullResult::Chunk(Box::new(move || chunk))));
        self.outputs.iter().take(count).sum()
    }

    /// Decodes and processes the lines.
    pub fn feed(&mut self, lines: impl Iterator<Item = String>) -> usize {
        let chunks = self.decode(lines);
        self.run(chunks)
    }

    fn enqueue(&self, all: impl IntoIterator<Item = PullResult>) {
        self.io.queue.lock().extend(all);
        for wake in self.io.wakers.lock().iter() {
            wake();
        }
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.enqueue([PullResult::End]);
        self.run.wait().expect("it ends");
    }
}
