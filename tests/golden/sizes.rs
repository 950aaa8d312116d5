//! Runs a case with every batch size and number of peers, and with all keys in memory and on disk.

use rarog_dataflow::rt::{RunOutcome, run, run_on_loopback};
use rarog_dataflow::state::spill::SpillPool;
use rarog_engine::cases::run::{CaseOutput, inputs_of, run_plan};
use rarog_engine::sources::compile_file;
use rarog_golden::case::{Case, Kind};
use rarog_runtime::support::reporter::Reporter;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// Batch sizes that must all produce the same results.
const BATCH_ROWS: [usize; 3] = [1, 7, 4096];
/// (processes, threads per process) pairs that must all produce the same results.
const PEERS: [(usize, usize); 5] = [(1, 1), (1, 2), (1, 4), (2, 2), (3, 1)];
const HANG: Duration = Duration::from_mins(2);

pub fn check(case: &Arc<Case>) -> Result<(), String> {
    let case = case.clone();
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(every_size(&case)));
    receiver.recv_timeout(HANG).map_err(|error| format!("it hangs or has panicked: {error}"))?
}

fn every_size(case: &Case) -> Result<(), String> {
    let Kind::Run { input } = &case.kind else { return Err("it has no input".into()) };
    let program = case.folder().join("program.vpl");
    let plan = compile_file(&program, &Default::default())?.plan.ok_or("it does not compile")?;
    let mut inputs = inputs_of(&program, &case.folder().join(input));
    let mut wrong = Vec::new();
    let spills = plan.nodes.iter().any(|node| plan.can_spill(node));
    let budgets = [None, Some(SpillPool::new(0, std::env::temp_dir()))].into_iter().take(1 + usize::from(spills));
    for (spill, rows) in budgets.flat_map(|spill| BATCH_ROWS.map(|rows| (spill.clone(), rows))) {
        let budget = if spill.is_some() { " --state-memory=0" } else { "" };
        inputs.spill = spill;
        inputs.batch_rows = Some(rows);
        for (processes, threads) in PEERS {
            let execute = |job| match processes {
                1 => run(job, threads),
                _ => run_on_loopback(job, processes, threads, &RunOutcome::default()),
            };
            let output = run_plan(&plan, &inputs, &Reporter::new(|_| {}), execute).map_err(|error| error.to_string());
            let got = output.and_then(|output| CaseOutput::of(&output));
            if let Err(message) = got.and_then(|got| case.compare(&got.outputs, &got.dead)) {
                wrong.push(format!(
                    "with --batch-rows={rows} --processes={processes} --threads={threads}{budget}: {message}"
                ));
            }
        }
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}
