//! Measures the cost of taking over many pipelines at once, with the full agent, a real disk and a fake executor.
//!
//! `TMPDIR` selects the disk. The byte counts cover the whole process, so run this test alone.

use super::fake_coordinator::{Pipes, until};
use super::{A, install, start_on};
use rarog_api::seams::Seams;
use rarog_api::seams::real::FolderDisk;
use rarog_api::wire::ToAgent;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_model::ids::{PipelineKey, Uuid};
use rarog_model::state::Phase;
use rarog_testkit::Scratch;
use std::sync::Arc;
use tokio::time::Instant;

/// How many pipelines are taken over.
const COUNTS: [u64; 3] = [10, 100, 1000];

const PROGRAM: &str = include_str!("../../../../examples/hot.vpl");

/// Bytes that this process has caused to be written to disks.
fn written() -> u64 {
    let counts = std::fs::read_to_string("/proc/self/io").expect("Linux counts them");
    let line = counts.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.and_then(|bytes| bytes.parse().ok()).expect("it is a number")
}

/// Returns the seconds elapsed and bytes written until all pipelines run.
async fn take_over(count: u64) -> (f64, u64) {
    let plan = Arc::new(compile(PROGRAM, &CompileOptions::default()).plan.expect("the program compiles"));
    let scratch = Scratch::new("takeover");
    let folder = scratch.join("takeover");
    let pipes = Pipes::new();
    let coordinator = pipes.coordinator(A);
    let disk = Arc::new(FolderDisk::open(&folder).expect("a free folder"));
    let (agent, _) = start_on(Seams { disk, ..pipes.seams() }, &[A]);
    until("it is there", || coordinator.sockets() > 0).await;
    let began = Instant::now();
    let before = written();
    for number in 0..count {
        let ToAgent::Install(mut order) = install(1) else { unreachable!("it is one") };
        order.pipeline = PipelineKey::new(Uuid::from_u128(1), &format!("pipeline-{number}"), 0);
        (order.source, order.plan) = (PROGRAM.into(), plan.clone());
        coordinator.broadcast(ToAgent::Install(order));
    }
    let runs = || agent.placed().iter().filter(|placed| placed.phase == Phase::Running).count() as u64;
    until("all run", || runs() == count).await;
    (began.elapsed().as_secs_f64(), written() - before)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "it measures; docs/internals/testing.md has the command"]
async fn taking_over_scales_linearly() {
    let mut each = Vec::new();
    for count in COUNTS {
        let (seconds, bytes) = take_over(count).await;
        println!("{count:>5} pipelines: {:>8.1} ms, {:>9.1} kB written", seconds * 1e3, bytes as f64 / 1e3);
        each.push(bytes / count);
    }
    assert!(each[2] < 2 * each[1], "bytes for each pipeline, by how many there are: {each:?}");
}
