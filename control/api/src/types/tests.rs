//! Responses of 0.1.0 servers deserialize, and serialize again without loss: `--json` prints them.

use crate::types::*;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const ID: &str = "00000000-0000-0000-0000-000000000001";
const TIME: &str = "2026-01-01T00:00:00.250Z";

fn round_trip<T: Serialize + DeserializeOwned>(response: &Value) -> Value {
    json!(T::deserialize(response).expect("the response deserializes"))
}

#[test]
fn v0_1_workers_omit_has_key() {
    let worker = json!({
        "id": "w", "address": "http://w", "status": "ready", "since": TIME, "pipelines_running": 1, "max_pipelines": 9,
        "cpu_cores": 2, "assigned_pipelines": ["p"], "events_processed": 3, "instance": ID, "home": null,
        "seconds_since_heartbeat": 0.5,
    });
    assert_eq!(round_trip::<WorkerView>(&worker), worker);
    let health = json!({
        "status": "healthy", "role": "worker", "worker_id": "w", "version": "0.1.0", "uptime_seconds": 1,
        "relay": {"connected": true},
    });
    assert_eq!(round_trip::<WorkerHealthReport>(&health), health);
}

#[test]
fn v0_1_groups_get_default_settings() {
    let mut group = json!({
        "id": ID, "name": "g", "status": "running", "pipeline_count": 1, "sources": {"p": ""}, "revision": 1,
        "routes": [{"from_pipeline": "_external", "to_pipeline": "p", "event_types": ["*"], "mqtt_topic": null}],
        "placements": [{
            "pipeline_name": "p", "worker_id": "w", "worker_address": "http://w", "pipeline_id": ID, "status": "running",
            "since": TIME, "epoch": 1,
        }],
        "pipelines": [
            {"name": "p", "replicas": 1, "partition_key": null, "worker_affinity": null, "stateful": true, "connectors": []},
        ],
    });
    let parsed = round_trip::<GroupView>(&group);
    let pipeline = &mut group["pipelines"][0];
    (pipeline["state"], pipeline["workers"], pipeline["threads"]) = ("checkpointed".into(), 1.into(), 1.into());
    (pipeline["checkpoint_interval"], pipeline["max_state"]) = (Value::Null, Value::Null);
    assert_eq!(parsed, group);
}

#[test]
fn v0_1_graphs_and_restores_deserialize() {
    let mut graph = json!({
        "nodes": [], "edges": [], "sources": [], "sinks": [], "event_times": null, "at_ns": null,
        "operators": [{"id": 0, "stream": null, "operation": "A", "inputs": [], "metrics": null}],
    });
    let parsed = round_trip::<PipelineGraph>(&graph);
    graph["events_in"] = Value::Null;
    assert_eq!(parsed, graph);
    assert_eq!(round_trip::<RestoreReport>(&json!({"pipeline_id": ID, "restored": true}))["kept"], json!([]));
}
