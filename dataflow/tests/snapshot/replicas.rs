//! Runs replicas that partition the input by key, each with its own clock, then resumes a single run from their merged
//! state.

use crate::snapshot::random::Lines;
use crate::snapshot::run::{CLOCK, Part, RunResult, run, stored};
use rarog_dataflow::rt::migrate::{ReplicaStates, join_watermarks};
use rarog_dataflow::state::snapshot::{OperatorStates, bin, hash_values, newest_states, peer};
use rarog_lang::plan::Plan;
use rarog_lang::value::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the replica that owns a record's key.
fn replica(line: &str, replicas: usize) -> usize {
    let (_, rest) = line.split_once(r#""k":""#).expect("each record has a key");
    let (key, _) = rest.split_once('"').expect("it ends");
    peer(bin(hash_values(&[Value::Str(key.into())])), replicas)
}

/// Runs the records before `place` on `replicas` replicas, and the rest on one that restores their merged state.
pub fn joined(plan: &Arc<Plan>, input: &Lines, rows: usize, replicas: usize, place: usize) -> RunResult {
    let (before, after) = input.split_at(place);
    let mut all = RunResult::default();
    let mut left: Vec<ReplicaStates> = Vec::new();
    let mut chunks = 0;
    for index in 0..replicas {
        let mut own: Lines = before.iter().filter(|line| replica(line, replicas) == index).cloned().collect();
        let last = own.len().div_ceil(rows);
        // The end of the input would end event time, too.
        own.extend(std::iter::repeat_n(String::new(), 2 * rows));
        let ran = run(plan, Part { last, changes: Some(2), ..Part::whole(&own, rows) }, 1);
        let states = stored(&newest_states(&ran.snapshots).expect("valid checkpoints"));
        left.push(ReplicaStates { states, sources: None });
        all.outputs.extend(ran.outputs);
        all.dead += ran.dead;
        chunks = chunks.max(last + 1);
    }
    // Chunk numbers continue after those of all replicas, and the first chunk is empty.
    let mut rest: Lines = vec![String::new(); (chunks + 1) * rows];
    rest.extend_from_slice(after);
    let joined = join_watermarks(plan, CLOCK, left).expect("it is their program");
    let ran = run(plan, Part { first: chunks, states: merge_states(joined), ..Part::whole(&rest, rows) }, 1);
    all.outputs.extend(ran.outputs);
    all.dead += ran.dead;
    all.outputs.sort();
    all
}

fn merge_states(replicas: Vec<OperatorStates>) -> OperatorStates {
    let mut all: OperatorStates = BTreeMap::new();
    for (node, state) in replicas.into_iter().flatten() {
        match all.get_mut(&node) {
            None => _ = all.insert(node, state),
            Some(known) => {
                for (bin, bytes) in state.bins {
                    known.bins.entry(bin).or_default().extend(bytes);
                }
            }
        }
    }
    all
}
