//! Finds the worker that holds the key of an injected event.

use rarog_dataflow::decode::RecordKey;
use rarog_dataflow::state::snapshot::{bin, hash_values, peer};
use rarog_lang::plan::Plan;
use rarog_model::settings::Parallelism;
use serde_json::{Map, Value};

/// See [`rarog_control::compile::ConnectorRules::key_owner`].
pub fn key_owner(plan: &Plan, field: &str, event: &str, fields: &Map<String, Value>, spread: Parallelism) -> u16 {
    let record = serde_json::to_vec(fields).expect("JSON values can be serialized");
    let key = RecordKey::of_event(plan, event, field).of_message(&record);
    let thread = peer(bin(hash_values(&[key])), usize::from(spread.workers * spread.threads));
    thread as u16 / spread.threads
}
