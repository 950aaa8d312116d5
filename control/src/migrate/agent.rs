//! Lets a coordinator serve the workers of 0.5.0.

use super::Release;
use rarog_api::http_client::HttpClient;
use rarog_api::wire::{Hello, ToAgent};
use rarog_lang::identity::migrate::earlier_plans;
use rarog_lang::plan::{Op, Plan};
use rarog_model::protocol::{PREVIOUS_PROTOCOL, PROTOCOL};
use serde_json::{Value, json};
use std::sync::Arc;

/// What the workers of 0.5.0 and of all earlier releases state in their hello.
const EARLIER_HELLO: u16 = 2;

/// The defaults of 0.5.0, whose plans always have these limits.
const MAX_RUNS: u64 = 10_000;
const LOAD_NS: i64 = 10_000_000_000;

/// Returns the protocol of a worker, or why it cannot join. One whose address does not answer counts as 0.5.0.
pub async fn protocol(http: &HttpClient, hello: &Hello) -> Result<u16, String> {
    match hello.protocol {
        PROTOCOL => Ok(PROTOCOL),
        EARLIER_HELLO => {
            if let Some(release) = Release::of(http, &hello.address).await {
                release.check(&format!("worker {}", hello.worker))?;
            }
            Ok(PREVIOUS_PROTOCOL)
        }
        other => Err(format!(
            "worker {} uses protocol {other}, and this coordinator, of rarog {}, uses {PROTOCOL}: upgrade the coordinators first",
            hello.worker,
            env!("CARGO_PKG_VERSION")
        )),
    }
}

/// Returns a frame as 0.5.0 reads it.
pub fn frame_to_v5(mut frame: ToAgent) -> Value {
    if let ToAgent::Install(order) = &mut frame {
        order.plan = Arc::new(earlier_plans(&order.plan).swap_remove(0));
        add_limits(Arc::make_mut(&mut order.plan));
    }
    let mut old = json!(frame);
    // Without these flags, it would do without what its own predecessors lack.
    match frame {
        ToAgent::Welcome { .. } => {
            old["commits_checkpoints"] = true.into();
            old["rotates_keys"] = true.into();
        }
        ToAgent::Release { .. } => old["restores"] = true.into(),
        ToAgent::Peers { peers, .. } => {
            for index in 0..peers.len() {
                old["peers"][index]["holds_spilled"] = true.into();
            }
        }
        _ => {}
    }
    old
}

fn add_limits(plan: &mut Plan) {
    for node in &mut plan.nodes {
        if let Op::Sequence(sequence) = &mut node.op {
            sequence.max_runs.get_or_insert(MAX_RUNS);
        }
    }
    for table in plan.subscriptions.iter_mut().filter_map(|subscription| subscription.table.as_mut()) {
        table.load.get_or_insert(LOAD_NS);
    }
}
