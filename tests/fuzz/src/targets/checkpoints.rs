//! Checkpoints: the file format, and corrupt states with valid checksums, which a client could send to restore.

use crate::{MemoryLimit, Target, file};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{DeadRecord, Decoder, TimeCarryChain};
use rarog_dataflow::rt::{DataflowThread, Intake, PipelineJob, PullResult};
use rarog_dataflow::run::{CompletedChunk, Host, RunEnvironment};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_runtime::checkpoint::{Checkpoint, Checkpoints, InitialState};
use rarog_runtime::support::reporter::Reporter;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;

/// A checkpoint that covers every stateful operator.
const STORED: &str = "tests/stored/on-file/operators/00000000000000000000.checkpoint";

const LOG: &str = "tests/stored/0.5.0/log/operators/00000000000000000000.checkpoint";

/// Header size: magic bytes, manifest length and checksum.
const HEAD_BYTES: usize = 16;

/// Parses a checkpoint file.
pub static CHECKPOINTS: Target = Target {
    name: "checkpoints",
    seeds: || {
        let others = [
            "tests/stored/from-file/live/00000000000000000000.checkpoint",
            "tests/stored/cluster/load.checkpoint",
            LOG,
        ];
        [STORED].iter().chain(&others).map(|path| file(path)).collect()
    },
    words: &[
        "rarogcp\n",
        "rarogcl1",
        "\"parts\":[",
        "{\"bin\":null,\"length\":0,\"crc\":0}",
        "\"length\":",
        "\"chunk\":",
        "null",
        "{",
        "}",
        "[",
        "]",
        ",",
    ],
    memory: MemoryLimit { base: 1 << 20, per_byte: 64 },
    run: |input| {
        for bytes in [Some(input.to_vec()), fix_checksums(input)].into_iter().flatten() {
            if let Ok(checkpoint) = Checkpoint::read(&bytes) {
                assert_eq!(Checkpoint::read(&checkpoint.bytes()), Ok(checkpoint), "it is written as it was read");
            }
        }
    },
};

/// Restores a pipeline from a checkpoint after fixing its checksums.
pub static STATES: Target = Target {
    name: "states",
    seeds: || vec![file(STORED)],
    words: CHECKPOINTS.words,
    memory: MemoryLimit { base: 16 << 20, per_byte: 64 },
    run: |input| {
        let Some(bytes) = fix_checksums(input) else { return };
        // Success and an error are both fine; only a panic is a failure.
        _ = restored(&bytes);
    },
};

static PROGRAM: LazyLock<Arc<Plan>> = LazyLock::new(|| {
    let text = String::from_utf8(file("tests/stored/operators.vpl")).expect("it is a text");
    Arc::new(compile(&text, &CompileOptions::default()).plan.expect("it is right"))
});

/// Rewrites checksums and lengths to match the content. Returns `None` if the manifest cannot be parsed.
fn fix_checksums(input: &[u8]) -> Option<Vec<u8>> {
    let length = u32::from_le_bytes(input.get(8..12)?.try_into().ok()?) as usize;
    let rest = input.get(HEAD_BYTES..)?;
    let (manifest, mut rest) = rest.split_at(length.min(rest.len()));
    let mut checkpoint =
        Checkpoint { manifest: serde_json::from_slice(manifest).ok()?, states: Vec::new(), attachments: Vec::new() };
    let Checkpoint { manifest, .. } = &mut checkpoint;
    let parts = manifest.operators.iter_mut().flat_map(|operator| &mut operator.parts);
    let mut contents = Vec::new();
    for part in parts.chain(&mut manifest.attachments) {
        let (content, after) = rest.split_at(usize::try_from(part.length).ok()?.min(rest.len()));
        (part.length, part.crc, rest) = (content.len() as u64, crc32fast::hash(content), after);
        contents.extend_from_slice(content);
    }
    // With no states, this serializes only the header and the manifest.
    let mut bytes = checkpoint.bytes();
    bytes.append(&mut contents);
    Some(bytes)
}

/// Resumes the pipeline from the checkpoint, with records that reach every operator.
fn restored(bytes: &[u8]) -> Result<(), String> {
    let plan = PROGRAM.clone();
    let reporter = Reporter::new(|_| {});
    let state = InitialState::of(bytes.to_vec());
    let (_, resumed) = Checkpoints::of_cluster("operators", 0, &plan, Some(state), None, &reporter)?;
    let start = resumed.map(|resumed| resumed.start).unwrap_or_default();
    let decoder = Arc::new(Decoder::new(&plan));
    let job = PipelineJob {
        host: Arc::new(NullHost),
        env: Arc::new(RunEnvironment::new(&plan)),
        intake: Arc::new(StoredRecords { decoder, first: start.chunk, next: AtomicUsize::new(0) }),
        clock_mode: ClockMode::REPLAY,
        start,
        plan,
    };
    // Reuse this thread's name so that the worker's panics are counted with ours.
    let name = thread::current().name().unwrap_or_default().to_owned();
    let run = DataflowThread::start(&name).and_then(|thread| thread.install(job));
    run.and_then(|run| run.wait()).map_err(|error| error.to_string())
}

/// The records after the checkpoint, in two chunks.
struct StoredRecords {
    decoder: Arc<Decoder>,
    /// Number of the first chunk.
    first: u64,
    next: AtomicUsize,
}

static RECORDS: LazyLock<[Vec<u8>; 2]> = LazyLock::new(|| {
    let text = file("tests/stored/input.jsonl");
    let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').skip(100).collect();
    let (first, second) = lines.split_at(lines.len() / 2);
    [first.concat(), second.concat()]
});

impl Intake for StoredRecords {
    fn pull(&self) -> PullResult {
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        let Some(lines) = RECORDS.get(index) else { return PullResult::End };
        let decoder = self.decoder.clone();
        let seq = self.first + index as u64;
        let end = index + 1 == RECORDS.len();
        PullResult::Chunk(Box::new(move || {
            let chunk = Chunk { seq, end, ..Chunk::default() };
            decoder.lines(chunk, lines, &TimeCarryChain::default().carry())
        }))
    }

    fn on_data(&self, _wake: Box<dyn Fn() + Send + Sync>) {}
}

/// A host that discards all results.
struct NullHost;

impl Host for NullHost {
    fn completed(&self, _completed: CompletedChunk) {}

    fn dead(&self, _record: DeadRecord) {}

    fn print(&self, _line: String) {}

    fn log(&self, _level: &str, _line: String) {}
}
