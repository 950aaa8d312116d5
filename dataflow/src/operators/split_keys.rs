//! Checks `partitioned_by:` on a sample of keys, while workers read in parallel.

use crate::batch::{Chunk, Rows};
use crate::interface::{KeyEvaluator, OperatorContext};
use crate::run::route;
use crate::state::key::partition_text;
use rarog_plan::plan::NodeId;
use rarog_plan::value::text::to_text;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const SAMPLED_KEYS: usize = 4096;
/// After this many records, only one batch in `SAMPLED_BATCHES` is checked.
const FIRST_RECORDS: usize = 1 << 16;
const SAMPLED_BATCHES: usize = 16;
const MAX_LOGGED_KEYS: u64 = 3;
const MAX_SHOWN_CHARS: usize = 100;

#[derive(Clone, Copy)]
struct SampledKey {
    hash: u64,
    /// The unit of its latest record.
    unit: u32,
}

pub(crate) struct SplitKeyCheck {
    field: Arc<str>,
    /// The key of each input port.
    keys: Vec<KeyEvaluator>,
    /// Each place has the lowest hash that has come to it, so the same keys stay in the sample.
    sample: Vec<SampledKey>,
    records: usize,
    batches: usize,
}

/// Returns whether an operator gets results that can come in the chunk of another unit.
fn follows_state(context: &OperatorContext, node: NodeId) -> bool {
    let nodes = &context.plan().nodes;
    let mut has_state = Vec::with_capacity(node as usize);
    for of in &nodes[..node as usize] {
        has_state.push(of.op.remembers_records() || of.inputs.iter().any(|input| has_state[*input as usize]));
    }
    nodes[node as usize].inputs.iter().any(|input| has_state[*input as usize])
}

impl SplitKeyCheck {
    /// Returns `None` unless the operator is the first that relies on `partitioned_by:`.
    pub fn new(context: &OperatorContext) -> Option<SplitKeyCheck> {
        if context.shared.layout.processes == 1 {
            return None;
        }
        let field = context.plan().partitioned_field(context.node)?.clone();
        if follows_state(context, context.node) {
            return None;
        }
        let key = |port| KeyEvaluator::of_port(&route::key(context.plan(), context.node, port), port, context);
        let keys = (0..context.node().inputs.len()).map(key).collect();
        let sample = vec![SampledKey { hash: u64::MAX, unit: 0 }; SAMPLED_KEYS];
        Some(SplitKeyCheck { field, keys, sample, records: 0, batches: 0 })
    }

    pub fn check(&mut self, chunk: &Chunk, ports: &[Option<Rows>], context: &OperatorContext) {
        if chunk.sender.is_injected {
            return;
        }
        for (port, rows) in ports.iter().enumerate() {
            let Some(rows) = rows else { continue };
            self.batches += 1;
            // Units take turns, so a fixed stride could always meet the same one.
            let is_sampled = (self.batches.wrapping_mul(0x9e37_79b9) >> 16).is_multiple_of(SAMPLED_BATCHES);
            if self.records > FIRST_RECORDS && !is_sampled {
                continue;
            }
            self.records += rows.len();
            let keys = self.keys[port].of(rows);
            for (row, &hash) in keys.hashes.iter().enumerate() {
                let sampled = &mut self.sample[hash as usize % SAMPLED_KEYS];
                if hash < sampled.hash {
                    *sampled = SampledKey { hash, unit: chunk.sender.unit };
                } else if hash == sampled.hash && sampled.unit != chunk.sender.unit {
                    sampled.unit = chunk.sender.unit;
                    report(&self.field, &to_text(&partition_text(&keys.values(row))), context);
                }
            }
        }
    }
}

#[cold]
fn report(field: &str, key: &str, context: &OperatorContext) {
    if context.shared.env.counters.split_keys.fetch_add(1, Relaxed) < MAX_LOGGED_KEYS {
        let key: String = key.chars().take(MAX_SHOWN_CHARS).collect();
        let warning = format!(
            "stream {}: the key {key:?} is in several partitions or topic filters despite partitioned_by: {field}, so its \
             events may be out of order; send each key to one of them, or remove partitioned_by:",
            context.stream()
        );
        context.shared.host.log("warn", warning);
    }
}
