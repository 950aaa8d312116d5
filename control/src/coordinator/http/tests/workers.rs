//! Workers: REST registration, heartbeats, draining.

use super::*;
use rarog_model::state::WorkerStatus;
use serde_json::json;

fn registration(name: &str) -> Value {
    json!({
        "worker_id": name, "address": "http://w:9000", "api_key": "hush-hush",
        "capacity": {"cpu_cores": 2, "pipelines_running": 0, "max_pipelines": 10},
    })
}

#[tokio::test]
async fn worker_registers_and_sends_heartbeats() {
    let cluster = Cluster::with_workers(1);
    let response = cluster.post("/workers/register", registration("w")).await;
    assert_eq!(response.status, 201);
    assert_eq!(response.body["worker_id"], "w");
    assert_eq!(
        (&response.body["status"], &response.body["heartbeat_interval_secs"]),
        (&json!("registered"), &json!(5))
    );
    let beat = json!({"events_processed": 7, "pipelines_running": 1, "pipeline_metrics": []});
    let response = cluster.post("/workers/w/heartbeat", beat.clone()).await;
    assert_eq!((response.status, response.body), (200, json!({"acknowledged": true})));
    assert_eq!(cluster.fake.beats.lock().len(), 2);
    let unknown = cluster.post("/workers/x/heartbeat", beat).await;
    assert_eq!((unknown.status, &unknown.body["code"]), (404, &json!("worker_not_found")));
    let list = cluster.get("/workers").await;
    let shown = &list.body["workers"];
    assert_eq!((&shown[0]["id"], &shown[0]["status"]), (&json!("w"), &json!("registering")));
    assert_eq!((&shown[1]["id"], &shown[1]["status"]), (&json!("worker-1"), &json!("ready")));
    for key in ["address", "pipelines_running", "max_pipelines", "cpu_cores", "assigned_pipelines", "events_processed"]
    {
        assert!(!shown[1][key].is_null(), "{key} of {}", shown[1]);
    }
    assert!(!list.text.contains("hush-hush") && !list.text.contains("worker-key"), "keys do not show");
    assert_eq!(cluster.get("/workers/worker-1").await.body, shown[1]);
    assert_eq!(cluster.get("/workers/nobody").await.status, 404);
}

#[tokio::test]
async fn invalid_registrations_are_rejected() {
    let cluster = Cluster::with_workers(0);
    for (key, value) in [
        ("worker_id", json!("a b")),
        ("worker_id", json!("w".repeat(129))),
        ("worker_id", json!(1)),
        ("address", json!("a".repeat(4097))),
        ("address", json!("")),
        ("address", json!("not a url")),
        ("address", json!("w")),
        ("address", json!("http://")),
        ("address", json!("http://:9000")),
        ("address", json!("http://w:65536")),
        ("address", json!("ftp://w:9000")),
        ("capacity", json!({"cpu_cores": 0, "max_pipelines": 10})),
        ("capacity", json!({"cpu_cores": 1})),
        ("capacity", Value::Null),
        ("instance", json!("no uuid")),
    ] {
        let mut body = registration("w");
        body[key] = value;
        let response = cluster.post("/workers/register", body).await;
        assert_eq!((response.status, &response.body["code"]), (400, &json!("bad_request")), "{key}: {response:?}");
        let mentions = |word| response.body["error"].as_str().is_some_and(|error| error.contains(word));
        assert!(key != "address" || mentions("address"), "{response:?}");
    }
    assert!(cluster.state().workers.is_empty());
    for address in ["https://w.example", "http://[::1]:9000/", "worker_1:9000"] {
        let mut body = registration("w");
        body["address"] = json!(address);
        assert_eq!(cluster.post("/workers/register", body).await.status, 201, "{address}");
    }
}

#[tokio::test]
async fn rest_registration_cannot_replace_connected_worker() {
    let cluster = Cluster::with_workers(1);
    let group = cluster.deploy("g").await;
    let worker = WorkerId::new("worker-1");
    let status = |status, reason: &str| Change::WorkerStatus {
        worker: worker.clone(),
        instance: Uuid::from_u128(1),
        status,
        reason: Some(reason.into()),
        moves: vec![],
    };
    cluster.fake.connected.lock().insert((worker.clone(), Uuid::from_u128(1)));
    for connected in [WorkerStatus::Ready, WorkerStatus::Draining, WorkerStatus::Unhealthy] {
        cluster.fake.apply(status(connected, "a test"));
        let before = cluster.state();
        for instance in [json!(null), json!(Uuid::from_u128(1)), json!(Uuid::from_u128(9))] {
            let mut body = registration("worker-1");
            body["instance"] = instance;
            let response = cluster.post("/workers/register", body).await;
            assert_eq!((response.status, &response.body["code"]), (409, &json!("worker_connected")), "{response:?}");
        }
        assert_eq!(cluster.state(), before);
    }
    // Only the socket of an earlier instance remains.
    *cluster.fake.connected.lock() = [(worker.clone(), Uuid::from_u128(7))].into();
    for start in ["the first", "after a restart"] {
        assert_eq!(cluster.post("/workers/register", registration("worker-1")).await.status, 201, "{start}");
    }
    let instance = cluster.state().workers[&worker].instance;
    let ready = Change::WorkerStatus { worker, instance, status: WorkerStatus::Ready, reason: None, moves: vec![] };
    cluster.fake.apply(ready);
    let shown = cluster.get(&format!("/pipeline-groups/{group}")).await.body;
    assert_eq!(shown["placements"][0]["status"], "degraded", "the newcomer does not run it: {shown}");
}

#[tokio::test]
async fn deletes_worker() {
    let cluster = Cluster::with_workers(1);
    assert_eq!(cluster.call("DELETE", "/workers/worker-1", None).await.body, json!({"deleted": true}));
    let gone = cluster.call("DELETE", "/workers/worker-1", None).await;
    assert_eq!((gone.status, &gone.body["code"]), (404, &json!("worker_not_found")));
}

#[tokio::test(start_paused = true)]
async fn drains_worker() {
    let cluster = Cluster::with_workers(2);
    let group = cluster.deploy("g").await;
    let source = cluster.worker_of(&group);
    let fake = cluster.fake.clone();
    let key = only_key(&cluster);
    tokio::spawn(async move {
        // Simulate the leader.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let to = Some(WorkerId::new("worker-2"));
        fake.apply(Change::Place {
            moves: vec![rarog_model::command::Relocation { pipeline: key, seen: 1, to, migration: None }],
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
        fake.run_all();
        fake.apply(Change::Deregister { worker: WorkerId::new("worker-1") });
    });
    let start = Instant::now();
    let response = cluster.post(&format!("/workers/{source}/drain"), json!({"timeout_secs": 30})).await;
    assert_eq!(response.body, json!({"worker_id": source, "pipelines_migrated": 1, "status": "drained"}));
    assert_eq!(start.elapsed().as_secs(), 2, "until the successor takes records");
    assert!(!cluster.state().workers.contains_key(&WorkerId::new(&source)), "the worker is deregistered");
    assert_eq!(cluster.get(&format!("/workers/{source}")).await.status, 404);
    // No body is needed.
    let response = cluster.call("POST", "/workers/worker-2/drain", None).await;
    assert_eq!(response.body["status"], "draining", "no other worker can take over");
    assert_eq!(start.elapsed().as_secs(), 62, "the default drain timeout");
    let again = cluster.call("POST", "/workers/worker-2/drain", None).await;
    assert_eq!((again.status, &again.body["pipelines_migrated"]), (200, &json!(0)));
    assert_eq!(cluster.state().workers[&WorkerId::new("worker-2")].status, WorkerStatus::Draining);
    for (path, body, status) in [("nobody", json!({}), 404), ("worker-2", json!({"timeout_secs": 601}), 400)] {
        assert_eq!(cluster.post(&format!("/workers/{path}/drain"), body).await.status, status, "{path}");
    }
}
