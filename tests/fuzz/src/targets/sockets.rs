//! WebSocket frames between coordinators and workers, in both directions. Each input line is one frame.

use crate::cluster::{COORDINATOR, MemoryNet, new_cluster, request, seams, simulate, status};
use crate::{MemoryLimit, Target, file};
use futures_util::{SinkExt, StreamExt};
use rarog_api::seams::memory::MemoryDisk;
use rarog_api::wire::{AGENT_PATH, ToAgent};
use rarog_control::agent::fake_executor::FakeExecutor;
use rarog_control::agent::{Agent, AgentConfig};
use rarog_copies::{CopyStore, ObjectStores};
use rarog_model::ids::{Uuid, WorkerId};
use rarog_model::state::Capacity;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

/// Where other workers send heartbeats.
const HEARTBEAT_PATH: &str = "/api/v1/cluster/ws";

/// Stop reading after this long without a frame.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// Limits reading, because some frames keep coming while the socket is open.
const MAX_REPLIES: usize = 100;

const WORDS: &[&str] = &[
    "\n",
    "{",
    "}",
    "[",
    "]",
    ",",
    ":",
    "null",
    "\"",
    "\"type\":",
    "\"ping\"",
    "\"pong\"",
    "\"report\"",
    "\"clients\"",
    "\"owner\"",
    "\"buried\"",
    "\"leaving\"",
    "\"install\"",
    "\"remove\"",
    "\"release\"",
    "\"recorded\"",
    "\"owned\"",
    "\"bury\"",
    "\"epoch\":",
    "\"pipeline\":",
    "\"00000000-0000-0000-0000-000000000001/p@1#0\"",
    "\"running\"",
    "\"request\":",
    "\"number\":",
];

/// Frames from a worker. The first line selects the endpoint.
pub static FRAMES_TO_COORDINATOR: Target = Target {
    name: "frames-to-coordinator",
    seeds: to_coordinator,
    words: WORDS,
    memory: MemoryLimit { base: 64 << 20, per_byte: 256 },
    run: |input| {
        let text = String::from_utf8_lossy(input);
        let (kind, frames) = text.split_once('\n').unwrap_or((&text, ""));
        let path = if kind == "heartbeats" { HEARTBEAT_PATH } else { AGENT_PATH };
        simulate(async {
            let net = MemoryNet::default();
            let _coordinator = new_cluster(&net).await;
            let stream = net.dial(COORDINATOR).expect("it listens");
            let opened = tokio_tungstenite::client_async(format!("ws://{COORDINATOR}{path}"), stream).await;
            exchange_frames(opened.expect("no key is required").0, frames).await;
            let answer = request(&net, COORDINATOR, b"GET /health/live", b"").await;
            assert_eq!(status(&answer), Some(200), "others are still served");
        });
    },
};

/// Frames from a coordinator, after the welcome frame.
pub static FRAMES_TO_WORKER: Target = Target {
    name: "frames-to-worker",
    seeds: to_worker,
    words: WORDS,
    memory: MemoryLimit { base: 64 << 20, per_byte: 256 },
    run: |input| {
        let frames = String::from_utf8_lossy(input);
        simulate(async {
            let net = MemoryNet::default();
            let mut calls = net.bind(COORDINATOR);
            let config = AgentConfig {
                zone: None,
                worker: WorkerId::new("w"),
                instance: Uuid::from_u128(1),
                coordinators: vec![format!("http://{COORDINATOR}")],
                keys: Default::default(),
                address: "http://w:1".into(),
                capacity: Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 9 },
            };
            let engine = Arc::new(FakeExecutor::default());
            let seams = seams(&net, MemoryDisk::new());
            let agent = Agent::start(config, engine, seams, CopyStore::in_memory(), ObjectStores::default());
            let agent = agent.expect("its disk is empty");
            let call = calls.recv().await.expect("it calls");
            let mut socket = tokio_tungstenite::accept_async(call).await.expect("it speaks WebSocket");
            socket.next().await.expect("the agent sends hello").expect("it does not hang up");
            let coordinators = Vec::new();
            let welcome =
                ToAgent::Welcome { cluster: Uuid::from_u128(1), node: 1, coordinators, ping_interval_ms: 250 };
            let welcome = serde_json::to_string(&welcome).expect("it can be written");
            socket.send(Message::text(welcome)).await.expect("it listens");
            exchange_frames(socket, &frames).await;
            sleep(IDLE_TIMEOUT).await;
            agent.shutdown(tokio::time::Instant::now() + IDLE_TIMEOUT).await;
        });
    },
};

/// Sends frames, then reads until the socket is idle or closed.
async fn exchange_frames(mut socket: WebSocketStream<DuplexStream>, frames: &str) {
    for frame in frames.lines() {
        // The other end may have hung up.
        if socket.send(Message::text(frame)).await.is_err() {
            return;
        }
    }
    for _ in 0..MAX_REPLIES {
        if !matches!(timeout(IDLE_TIMEOUT, socket.next()).await, Ok(Some(Ok(_)))) {
            return;
        }
    }
}

fn lines(frames: &[Value]) -> Vec<u8> {
    frames.iter().map(|frame| format!("{frame}\n")).collect::<String>().into_bytes()
}

const PIPELINE: &str = "00000000-0000-0000-0000-000000000001/p@1#0";

fn to_coordinator() -> Vec<Vec<u8>> {
    let held = json!({"pipeline": PIPELINE, "epoch": 1, "phase": "running", "note": "n"});
    let connector = json!({"connector_name": "c", "connector_type": "mqtt", "connected": true, "messages_received": 1, "seconds_since_last_message": 0});
    let metrics = json!({"pipeline": PIPELINE, "events_in": 1, "events_out": 1, "dead_letters": 0, "connectors": [connector], "checkpoint_bytes": 0, "load": {}});
    let frames = [
        json!({
            "type": "hello", "protocol": rarog_model::protocol::PROTOCOL, "worker": "w", "instance": "00000000-0000-0000-0000-000000000001", "cluster": null, "api_key": null,
            "address": "http://w:1", "capacity": {"cpu_cores": 1, "pipelines_running": 0, "max_pipelines": 9}, "held": [held], "welcomed": false,
        }),
        json!({"type": "ping", "number": 1}),
        json!({"type": "pong", "number": 1, "metrics": {"events_processed": 1, "pipelines_running": 1, "pipelines": [metrics]}}),
        json!({"type": "report", "pipeline": PIPELINE, "epoch": 1, "phase": {"failed": {"reason": "r"}}}),
        json!({"type": "clients", "request": 1, "pipeline": PIPELINE, "epoch": 1, "clients": {}}),
        json!({"type": "owner", "request": 2, "pipeline": PIPELINE, "epoch": 1}),
        json!({"type": "buried", "sessions": ["s"]}),
        json!({"type": "leaving"}),
        json!({"type": "farewell", "reason": "r"}),
    ];
    let heartbeats = [
        json!({"type": "Identify", "worker_id": "v", "api_key": null}),
        json!({"type": "Heartbeat", "events_processed": 1, "pipelines_running": 1, "pipeline_metrics": [{"pipeline_name": "p", "connector_health": [connector]}]}),
    ];
    vec![[b"agent\n".to_vec(), lines(&frames)].concat(), [b"heartbeats\n".to_vec(), lines(&heartbeats)].concat()]
}

fn to_worker() -> Vec<Vec<u8>> {
    // A worker's stored assignments have the format of install orders.
    let stored: Value = serde_json::from_slice(&file("tests/stored/cluster/worker/agent.json")).expect("it is JSON");
    let stored = stored["kept"].as_str().expect("its content is a text");
    let stored: Value = serde_json::from_str(stored).expect("that is JSON as well");
    let orders = stored["books"]["orders"].as_object().expect("it has assignments").values();
    let mut seeds: Vec<Vec<u8>> = Vec::new();
    for order in orders {
        let mut install = order.clone();
        let pipeline = &order["pipeline"];
        install["type"] = json!("install");
        seeds.push(lines(&[
            install,
            json!({"type": "recorded", "request": 1, "refused": null}),
            json!({"type": "owned", "request": 1, "verdict": "owner"}),
            json!({"type": "ping", "number": 1}),
            json!({"type": "pong", "number": 1, "has_quorum": true}),
            json!({"type": "release", "pipeline": pipeline, "epoch": 1, "successor": "http://v:1", "api_key": null}),
            json!({"type": "remove", "pipeline": pipeline, "epoch": 2}),
            json!({"type": "alone"}),
            json!({"type": "bury", "sessions": {}}),
            json!({"type": "refused", "code": "invalid", "message": "m"}),
        ]));
    }
    seeds
}
