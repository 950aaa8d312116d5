//! Tests for health, topology, migrations, totals, and reads without a leader.

use super::*;
use rarog_api::state_changes::HeldResults;
use rarog_api::wire::PipelineMetrics;
use rarog_model::command::Relocation;
use rarog_model::state::{MigrationReason, WorkerStatus};
use serde_json::json;

#[tokio::test]
async fn health_is_served_without_leader() {
    let cluster = Cluster::with_workers(2);
    cluster.deploy("g").await;
    for mode in [FakeConsensusMode::Healthy, FakeConsensusMode::NoLeader] {
        cluster.set_mode(mode);
        let response = cluster.get("//health").await;
        assert_eq!(response.status, 200);
        let body = &response.body;
        assert_eq!((&body["status"], &body["role"]), (&json!("healthy"), &json!("coordinator")));
        assert_eq!(body["workers"], json!({"total": 2, "healthy": 2, "unhealthy": 0, "draining": 0}));
        assert_eq!((&body["ws_connections"], &body["pipeline_groups"]), (&json!(3), &json!(1)));
        assert_eq!((&body["active_migrations"], &body["total_events_processed"]), (&json!(0), &json!(0)));
        assert_eq!(body["last_health_sweep"], json!({"workers_checked": 0, "workers_marked_unhealthy": 0}));
        assert_eq!(body["worker_list"][0]["id"], "worker-1");
        assert!(body["version"].is_string());
    }
    assert_eq!(Cluster::with_workers(0).get("//health").await.body["status"], "no_workers");
}

#[tokio::test]
async fn readiness_requires_leader() {
    let cluster = Cluster::with_workers(0);
    for (path, without) in
        [("//ready", 503), ("//health/ready", 503), ("//health/live", 200), ("//health/started", 200)]
    {
        cluster.set_mode(FakeConsensusMode::Healthy);
        assert_eq!(cluster.get(path).await.status, 200, "{path}");
        cluster.set_mode(FakeConsensusMode::NoLeader);
        let response = cluster.get(path).await;
        assert_eq!(response.status, without, "{path}");
        assert_eq!(response.body["error"].is_string(), without == 503, "{path}");
    }
}

#[tokio::test]
async fn no_leader_serves_stale_reads_and_rejects_writes() {
    let cluster = Cluster::with_workers(1);
    let group = cluster.deploy("g").await;
    let fresh = cluster.get("/topology").await;
    assert!(!fresh.headers.contains_key(STALE_HEADER));
    cluster.set_mode(FakeConsensusMode::NoLeader);
    for path in [
        "/topology",
        "/workers",
        "/workers/worker-1",
        "/connectors",
        "/connectors/mqtt_1",
        "/migrations",
        "/pipeline-groups",
        "/pipeline-groups/g",
        "/summary",
        "/metrics",
        "/scaling",
    ] {
        let response = cluster.get(path).await;
        assert_eq!(response.status, 200, "{path}");
        let age = response.headers.get(STALE_HEADER).and_then(|age| age.to_str().ok()?.parse::<u64>().ok());
        assert!(age.is_some(), "{path} is marked");
    }
    for path in ["/workers/new", "/connectors/new", "/pipeline-groups/new", "/pipeline-groups/new/history"] {
        let response = cluster.get(path).await;
        assert_eq!(response.status, 404, "{path}");
        assert!(response.headers.contains_key(STALE_HEADER), "{path} is marked");
    }
    assert_eq!(cluster.get("/topology").await.body, fresh.body);
    let unchanged = cluster.post("/pipeline-groups", super::group("g")).await;
    assert_eq!((unchanged.status, &unchanged.body["code"]), (503, &json!("no_leader")));
    for (mode, code) in
        [(FakeConsensusMode::NoLeader, "no_leader"), (FakeConsensusMode::OutcomeUnknown, "outcome_unknown")]
    {
        cluster.set_mode(mode);
        let pipeline = json!({"name": "other", "pipelines": [{"name": "p", "source": PROGRAM}]});
        for (method, path, body) in [
            ("POST", "/pipeline-groups".to_owned(), Some(pipeline)),
            ("DELETE", format!("/pipeline-groups/{group}"), None),
            ("POST", "/connectors".into(), Some(broker())),
            ("DELETE", "/connectors/mqtt_1".into(), None),
            ("DELETE", "/workers/worker-1".into(), None),
            ("POST", "/workers/worker-1/drain".into(), None),
        ] {
            let response = cluster.call(method, &path, body).await;
            assert_eq!((response.status, &response.body["code"]), (503, &json!(code)), "{method} {path}");
            assert!(response.headers.contains_key("retry-after"), "{method} {path}");
        }
    }
}

/// The first group's first pipeline in the topology.
async fn entry(cluster: &Cluster) -> Value {
    cluster.get("/topology").await.body["groups"][0]["pipelines"][0].clone()
}

#[tokio::test]
async fn moving_pipeline_shows_old_worker() {
    let cluster = Cluster::with_workers(2);
    cluster.deploy("g").await;
    let on = |worker: &str, status: &str| json!({"name": "p", "worker_id": worker, "worker_address": format!("http://{worker}:9000"), "status": status});
    assert_eq!(entry(&cluster).await, on("worker-1", "running"));
    cluster.disable_auto_run();
    let key = only_key(&cluster);
    let to = WorkerId::new("worker-2");
    let migration = Some((Uuid::from_u128(5), MigrationReason::Failover));
    cluster.fake.apply(Change::WorkerStatus {
        worker: WorkerId::new("worker-1"),
        instance: Uuid::from_u128(1),
        status: WorkerStatus::Unhealthy,
        reason: Some("its connection closed".into()),
        moves: vec![Relocation { pipeline: key.clone(), seen: 1, to: Some(to), migration }],
    });
    assert_eq!(entry(&cluster).await, on("worker-1", "moving"));
    assert_eq!(cluster.get("/pipeline-groups/g").await.body["status"], "moving");
    let migrations = cluster.get("/migrations").await.body;
    let expected = json!({
        "id": Uuid::from_u128(5), "pipeline_name": "p", "group_id": key.group, "source_worker": "worker-1",
        "target_worker": "worker-2", "status": "in_progress", "reason": "failover", "elapsed_ms": 0,
    });
    assert_eq!(migrations["migrations"], json!([expected]));
    cluster.fake.run_all();
    assert_eq!(entry(&cluster).await, on("worker-2", "running"));
    let shown = cluster.get(&format!("/migrations/{}", Uuid::from_u128(5))).await.body;
    assert_eq!(shown["status"], "completed");
    let topology = cluster.get("/topology").await.body;
    let groups: Vec<_> =
        topology["workers"].as_array().expect("a list").iter().map(|it| &it["pipeline_groups"]).collect();
    assert_eq!(groups, [&json!([]), &json!(["g"])]);
}

#[tokio::test]
async fn degraded_and_failed_phases_are_shown() {
    let cluster = Cluster::with_workers(1);
    cluster.deploy("g").await;
    let key = only_key(&cluster);
    let report = |phase| Change::Report {
        pipeline: key.clone(),
        epoch: 1,
        worker: WorkerId::new("worker-1"),
        phase,
        note: None,
    };
    for (phase, status, of_group) in [
        (Phase::Degraded { reason: "broker is gone".into() }, "degraded", "degraded"),
        (Phase::Failed { reason: "it panicked".into() }, "failed", "failed"),
    ] {
        cluster.fake.apply(report(phase));
        let entry = entry(&cluster).await;
        assert_eq!((&entry["worker_id"], &entry["status"]), (&json!("worker-1"), &json!(status)));
        assert!(entry["reason"].is_string(), "{entry}");
        assert_eq!(cluster.get("/pipeline-groups/g").await.body["status"], of_group);
    }
}

#[tokio::test]
async fn held_results_are_unknown_until_the_placement_reports_them() {
    let cluster = Cluster::with_workers(1);
    cluster.deploy("g").await;
    let key = only_key(&cluster);
    let worker = WorkerId::new("worker-1");
    let report = |epoch, alarms: Option<u64>| {
        let mut pipeline = PipelineMetrics::new(key.clone());
        pipeline.load.epoch = epoch;
        pipeline.held = alarms.map(|alarms| HeldResults { alarms, ..HeldResults::default() });
        let metrics = WorkerMetrics { pipelines: [pipeline].into(), ..WorkerMetrics::default() };
        let seen =
            WorkerHealth { instance: None, home: 1, kind: ContactKind::Agent, age_ms: 0, silent: false, metrics };
        cluster.fake.reports.lock().insert(worker.clone(), seen);
    };
    let alarms = async || cluster.get("/pipeline-groups/g").await.body["placements"][0]["held"]["alarms"].as_u64();
    report(1, Some(2));
    assert_eq!(alarms().await, Some(2));
    let moves = vec![Relocation { pipeline: key.clone(), seen: 1, to: Some(worker.clone()), migration: None }];
    cluster.fake.apply(Change::Place { moves });
    assert_eq!(alarms().await, None, "the report is of the previous placement");
    report(2, None);
    assert_eq!(alarms().await, None, "the placement is not open");
    report(2, Some(3));
    assert_eq!(alarms().await, Some(3));
}

#[tokio::test]
async fn manual_migration_moves_pipeline() {
    let cluster = Cluster::with_workers(2);
    let group = cluster.deploy("g").await;
    let path = format!("/pipelines/{group}/p/migrate");
    let to = |worker: &str| json!({"target_worker_id": worker});
    let response = cluster.post(&path, to("worker-2")).await;
    assert_eq!((response.status, &response.body["status"]), (202, &json!("started")), "{response:?}");
    assert_eq!((&response.body["pipeline"], &response.body["group_id"]), (&json!("p"), &json!(group)));
    assert_eq!(cluster.worker_of(&group), "worker-2");
    let id = response.body["migration_id"].as_str().expect("it has an id");
    let shown = cluster.get(&format!("/migrations/{id}")).await.body;
    assert_eq!((&shown["status"], &shown["reason"]), (&json!("completed"), &json!("manual")));
    for (path, target, status, code) in [
        (path.as_str(), "worker-2", 400, "invalid_operation"),
        (&path, "nobody", 404, "worker_not_found"),
        ("/pipelines/nobody/p/migrate", "worker-1", 404, "group_not_found"),
        ("/pipelines/g/q/migrate", "worker-1", 404, "pipeline_not_found"),
    ] {
        let response = cluster.post(path, to(target)).await;
        assert_eq!((response.status, &response.body["code"]), (status, &json!(code)), "{path} {target}");
    }
    assert_eq!(cluster.get("/migrations/none").await.body["code"], "migration_not_found");
}

#[tokio::test]
async fn summary_and_metrics_match_state() {
    let cluster = Cluster::with_workers(2);
    cluster.deploy("g").await;
    let summary = cluster.get("/summary").await.body;
    let expected = json!({
        "total_workers": 2, "healthy_workers": 2, "unhealthy_workers": 0, "draining_workers": 0, "total_pipeline_groups": 1,
        "active_pipeline_groups": 1, "total_events_processed": 0, "events_per_second": 0,
    });
    assert_eq!(summary, expected);
    let scaling = cluster.get("/scaling").await.body;
    assert_eq!((&scaling["action"], &scaling["timestamp"]), (&json!("scale_down"), &json!("1970-01-01T00:16:40Z")));
    assert_eq!(cluster.get("/metrics").await.body, json!({"pipelines": []}));
    let view = cluster.get("/raft").await.body;
    assert_eq!((&view["leader_id"], &view["nodes"][1]["role"]), (&json!(1), &json!("follower")));
    assert_eq!((&view["nodes"][1]["lag"], &view["commit_index"]), (&json!(5), &json!(8)));
    let answers = async |path: &str| {
        let nodes = cluster.get(path).await.body["nodes"].take();
        [nodes[0]["answers"].clone(), nodes[1]["answers"].clone()]
    };
    assert_eq!(answers("/raft?probe=true").await, [json!(true), json!(false)], "the other node is unreachable");
    assert_eq!(answers("/raft").await, [Value::Null, Value::Null], "no probe was requested");
    let text = cluster.get("//metrics").await.text;
    for line in [
        "varpulis_cluster_workers_total{status=\"ready\"} 2",
        "varpulis_cluster_pipeline_groups_total 1",
        "varpulis_cluster_deployments_total 1",
        "varpulis_cluster_migrations_total{result=\"success\"} 0",
        "varpulis_cluster_raft_role 2",
        "varpulis_cluster_raft_term 3",
        "varpulis_cluster_raft_commit_index 8",
        "rarog_worker_sockets 3",
        "rarog_raft_peer_lag_entries{node=\"2\"} 5",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} is missing in {text}");
    }
    assert_eq!(cluster.get("/prometheus").await.text, text);
}

#[tokio::test]
async fn validates_and_graphs_programs() {
    let cluster = Cluster::with_workers(0);
    cluster.post("/connectors", broker()).await;
    let right = cluster.post("/validate", json!({"source": PROGRAM})).await;
    assert_eq!((right.status, &right.body["valid"]), (200, &json!(true)));
    let wrong = cluster.post("/validate", json!({"source": PROGRAM.replace("50.0", "fifty")})).await;
    assert_eq!((wrong.status, &wrong.body["valid"]), (200, &json!(false)));
    assert_eq!(
        (&wrong.body["diagnostics"][0]["line"], &wrong.body["diagnostics"][0]["severity"]),
        (&json!(7), &json!("error"))
    );
    let graph = cluster.post("/pipeline/graph", json!({"vpl": PROGRAM})).await;
    assert_eq!(graph.status, 200);
    let kinds: Vec<_> = graph.body["nodes"].as_array().expect("a list").iter().map(|it| &it["node_type"]).collect();
    assert!(kinds.contains(&&json!("source")) && kinds.contains(&&json!("filter")) && kinds.contains(&&json!("sink")));
    assert_eq!(graph.body["edges"][0]["source"], "n0");
    let endless = "fn f():\n    for i in 0..1900000:\n        len(range(100000))\nconst X = f()\n";
    let endless = cluster.post("/validate", json!({"source": endless})).await;
    assert_eq!((endless.status, &endless.body["diagnostics"][0]["code"]), (200, &json!("E0109")), "{endless:?}");
    assert_eq!(cluster.post("/pipeline/graph", json!({"vpl": "stream = "})).await.status, 400);
    assert_eq!(cluster.post("/validate", json!({})).await.status, 400);
}

#[tokio::test]
async fn rebalance_spreads_pipelines() {
    let cluster = Cluster::with_workers(1);
    for name in ["a", "b", "c", "d"] {
        cluster.deploy(name).await;
    }
    cluster.worker("worker-2", "http://worker-2:9000", 2);
    let response = cluster.call("POST", "/rebalance", None).await;
    assert_eq!((response.status, &response.body["migrations_started"]), (200, &json!(2)), "{response:?}");
    let state = cluster.state();
    for (worker, count) in [("worker-1", 2), ("worker-2", 2)] {
        assert_eq!(state.placed_on(&WorkerId::new(worker)).len(), count, "{worker}");
    }
    let listed = cluster.get("/migrations").await.body;
    assert!(listed["migrations"].as_array().expect("a list").iter().all(|it| it["reason"] == "rebalance"));
    let again = cluster.call("POST", "/rebalance", None).await;
    assert_eq!(again.body, json!({"migrations_started": 0, "migration_ids": []}));
}
