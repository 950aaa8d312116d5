//! Tests for deploying, redeploying, updating and deleting groups.

use super::*;
use rarog_model::state::ClientSession;
use serde_json::json;

#[tokio::test]
async fn deploys_and_lists_group() {
    let cluster = Cluster::with_workers(2);
    cluster.post("/connectors", broker()).await;
    let made = cluster.post("/pipeline-groups", group("g")).await;
    assert_eq!(made.status, 201, "{made:?}");
    let expected = json!({
        "pipeline_name": "p", "worker_id": "worker-1", "worker_address": "http://worker-1:9000",
        "pipeline_id": made.body["placements"][0]["pipeline_id"], "status": "running", "epoch": 1,
        "since": "1970-01-01T00:16:40Z",
    });
    assert_eq!(made.body["placements"], json!([expected]));
    assert_eq!((made.body["status"].as_str(), made.body["pipeline_count"].as_u64()), (Some("running"), Some(1)));
    assert_eq!(made.body["sources"], json!({"p": PROGRAM}));
    let id = made.body["id"].as_str().expect("it has an id");
    assert_eq!(cluster.get(&format!("/pipeline-groups/{id}")).await.body, made.body);
    assert_eq!(cluster.get("/pipeline-groups/g").await.body, made.body, "its name will do");
    assert_eq!(cluster.get("/pipeline-groups").await.body["pipeline_groups"], json!([made.body]));
    assert!(!made.text.contains("hush-hush"));
}

#[tokio::test]
async fn redeploy_does_not_duplicate_pipeline() {
    let cluster = Cluster::with_workers(2);
    let id = cluster.deploy("g").await;
    let again = cluster.post("/pipeline-groups", group("g")).await;
    assert_eq!((again.status, again.body["id"].as_str()), (200, Some(&*id)));
    assert_eq!(cluster.state().pipelines_in_order().len(), 1);
    let mut other = group("g");
    other["pipelines"][0]["source"] = json!(PROGRAM.replace("50.0", "60.0"));
    let refused = cluster.post("/pipeline-groups", other.clone()).await;
    assert_eq!((refused.status, &refused.body["code"]), (409, &json!("already_exists")));
    let replaced = cluster.post("/pipeline-groups?replace=true", other.clone()).await;
    assert_eq!((replaced.status, replaced.body["id"].as_str()), (200, Some(&*id)), "{replaced:?}");
    assert_eq!(replaced.body["placements"][0]["epoch"], 2);
    other["pipelines"][0]["source"] = json!(PROGRAM.replace("50.0", "70.0"));
    assert_eq!(cluster.call("PUT", &format!("/pipeline-groups/{id}"), Some(other.clone())).await.status, 200);
    assert_eq!(cluster.state().pipelines_in_order().len(), 1);
    other["name"] = json!("h");
    assert_eq!(cluster.call("PUT", &format!("/pipeline-groups/{id}"), Some(other)).await.status, 400);
    let unknown = cluster.call("PUT", "/pipeline-groups/nobody", Some(group("nobody"))).await;
    assert_eq!((unknown.status, &unknown.body["code"]), (404, &json!("group_not_found")));
}

#[tokio::test]
async fn deploy_without_workers_is_rejected() {
    let cluster = Cluster::with_workers(0);
    cluster.post("/connectors", broker()).await;
    let refused = cluster.post("/pipeline-groups", group("g")).await;
    assert_eq!((refused.status, &refused.body["code"]), (503, &json!("no_workers_available")));
    assert!(refused.headers.contains_key("retry-after") && cluster.state().groups.is_empty());
    // A worker without the agent protocol cannot run pipelines.
    let body = json!({"worker_id": "w", "address": "http://w:1", "capacity": {"cpu_cores": 1, "max_pipelines": 9}});
    assert_eq!(cluster.post("/workers/register", body).await.status, 201);
    assert_eq!(cluster.post("/pipeline-groups", group("g")).await.status, 503);
    let stored = cluster.post("/pipeline-groups?wait_for_workers=true", group("g")).await;
    assert_eq!((stored.status, stored.body["status"].as_str()), (201, Some("degraded")), "{stored:?}");
    assert_eq!(stored.body["placements"][0]["worker_id"], "");
}

#[tokio::test]
async fn deploy_reports_all_compile_errors() {
    let cluster = Cluster::with_workers(1);
    cluster.post("/connectors", broker()).await;
    let wrong = PROGRAM.replace("temperature > ", "temprature > ");
    let unknown = PROGRAM.replace("mqtt_1", "mqtt_9");
    let pipelines = [("a", wrong.as_str()), ("b", PROGRAM), ("c", unknown.as_str())];
    let pipelines = pipelines.map(|(name, source)| json!({"name": name, "source": source}));
    let response = cluster.post("/pipeline-groups", json!({"name": "g", "pipelines": pipelines})).await;
    assert_eq!((response.status, &response.body["code"]), (400, &json!("compile_error")));
    let diagnostics = response.body["diagnostics"].as_array().expect("the list is not empty");
    let errors = diagnostics.iter().filter(|it| it["severity"] == "error");
    let found: Vec<_> = errors.map(|it| (it["pipeline"].as_str(), it["line"].as_u64(), it["code"].as_str())).collect();
    let expected =
        [(Some("a"), Some(7), Some("E0206")), (Some("c"), Some(5), Some("E0204")), (Some("c"), Some(9), Some("E0204"))];
    assert_eq!(found, expected);
    assert!(diagnostics.iter().all(|it| it["column"].is_u64() && it["message"].is_string()));
    assert!(diagnostics[0]["hint"].as_str().is_some_and(|hint| hint.contains("temperature")), "{}", diagnostics[0]);
    assert!(response.body["error"].as_str().is_some_and(|it| it.starts_with("3 errors in the programs: a:7:")));
    assert!(cluster.state().groups.is_empty());
}

#[tokio::test]
async fn replicas_with_state_or_a_key_are_workers() {
    let cluster = Cluster::with_workers(2);
    cluster.post("/connectors", broker()).await;
    let stateful = PROGRAM.replace(".where(temperature > 50.0)", ".distinct(sensor_id)");
    for (name, source, key, replicas, workers, listed) in [
        ("shared", PROGRAM, None, 2, 1, &["p#0", "p#1"][..]),
        ("stateful", &*stateful, None, 1, 2, &["p"]),
        ("keyed", PROGRAM, Some("sensor_id"), 1, 2, &["p#0", "p#1"]),
    ] {
        let pipeline = json!({"name": "p", "source": source, "replicas": 2, "partition_key": key});
        let group = json!({"name": name, "pipelines": [pipeline]});
        let made = cluster.post("/pipeline-groups", group.clone()).await;
        let shown = &made.body["pipelines"][0];
        assert_eq!((made.status, &shown["replicas"], &shown["workers"]), (201, &json!(replicas), &json!(workers)));
        assert_eq!(cluster.post("/pipeline-groups", group).await.body["revision"], 1, "it is unchanged");
        let topology = cluster.get("/topology").await.body;
        let entries = topology["groups"].as_array().and_then(|groups| groups.last()?["pipelines"].as_array());
        let field = |field| -> Vec<_> { entries.into_iter().flatten().filter_map(|it| it[field].as_str()).collect() };
        assert_eq!(field("name"), listed);
        assert_ne!(field("worker_id").first(), field("worker_id").get(1));
    }
}

#[tokio::test]
async fn deployment_reports_warnings_and_accepted_losses() {
    let cluster = Cluster::with_workers(1);
    let deploy = async |source: &str| {
        let group = json!({"name": "g", "pipelines": [{"name": "p", "source": source}]});
        let response = cluster.post("/pipeline-groups?replace=true&keep_state=false", group).await;
        assert!(matches!(response.status, 200 | 201), "{response:?}");
        let warnings = response.body["deployment_warnings"].as_array().cloned().unwrap_or_default();
        warnings.iter().map(|warning| format!("{} {}", warning["pipeline"], warning["kind"])).collect::<Vec<_>>()
    };
    assert_eq!(deploy("event E { v: int }\nstream S = E.limit(3).emit(v)").await, [""; 0]);
    let without_output = "event E { v: int }\nstream S = E.where(v > 1)";
    assert_eq!(deploy(without_output).await, [r#""p" "program""#, r#""p" "loss""#]);
    assert_eq!(deploy(without_output).await, [r#""p" "program""#]);
}

#[tokio::test(start_paused = true)]
async fn deploy_waits_for_placements() {
    let cluster = Cluster::with_workers(1);
    cluster.post("/connectors", broker()).await;
    cluster.disable_auto_run();
    let fake = cluster.fake.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(3)).await;
        fake.run_all();
    });
    let start = Instant::now();
    let made = cluster.post("/pipeline-groups", group("g")).await;
    assert_eq!((made.status, made.body["status"].as_str()), (201, Some("running")));
    assert_eq!(start.elapsed().as_secs(), 3);
    let late = cluster.post("/pipeline-groups", group("h")).await;
    assert_eq!((late.status, late.body["status"].as_str()), (201, Some("deploying")));
    assert_eq!(start.elapsed().as_secs(), 8);
}

#[tokio::test]
async fn invalid_specs_are_rejected() {
    let cluster = Cluster::with_workers(1);
    let spec = |change: fn(&mut Value)| {
        let mut spec = group("g");
        change(&mut spec);
        spec
    };
    for (body, status, expected) in [
        (spec(|it| it["name"] = json!("a b")), 400, "invalid name"),
        (spec(|it| it["name"] = json!(7)), 400, "invalid type"),
        (spec(|it| it["pipelines"] = json!([])), 400, "no pipelines"),
        (spec(|it| it["pipelines"] = json!("p")), 400, "invalid type"),
        (spec(|it| it["pipelines"][0]["replicas"] = json!(65)), 400, "between 1 and 64"),
        (spec(|it| it["pipelines"][0]["replicas"] = json!(-1)), 400, "invalid value"),
        (spec(|it| it["routes"] = json!([{"from_pipeline": "p", "to_pipeline": "q"}])), 400, "pipeline q"),
        (spec(|it| it["pipelines"][0]["source"] = json!("x".repeat(2 << 20))), 413, "1048576 bytes"),
    ] {
        let response = cluster.post("/pipeline-groups", body).await;
        assert_eq!(response.status, status, "{response:?}");
        assert!(response.text.contains(expected), "{} lacks {expected}", response.text);
    }
    assert!(cluster.state().groups.is_empty());
}

#[tokio::test]
async fn deletes_group() {
    let cluster = Cluster::with_workers(1);
    let id = cluster.deploy("g").await;
    let path = format!("/pipeline-groups/{id}");
    assert_eq!(cluster.call("DELETE", &path, None).await.body, json!({"torn_down": true}));
    assert!(cluster.state().groups.is_empty());
    for method in ["GET", "DELETE"] {
        let gone = cluster.call(method, &path, None).await;
        assert_eq!((gone.status, &gone.body["code"]), (404, &json!("group_not_found")), "{method}");
    }
}

#[tokio::test]
async fn list_is_paginated_in_deploy_order() {
    let cluster = Cluster::with_workers(1);
    for name in ["c", "a", "b"] {
        cluster.deploy(name).await;
    }
    let page = cluster.get("/pipeline-groups?limit=2&offset=1").await.body;
    let names: Vec<_> = page["pipeline_groups"].as_array().expect("a list").iter().map(|it| &it["name"]).collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(page["pagination"], json!({"total": 3, "limit": 2, "offset": 1, "has_more": false}));
    for wrong in ["limit=1001", "limit=0", "limit=x", "offset=-1"] {
        let response = cluster.get(&format!("/pipeline-groups?{wrong}")).await;
        assert_eq!((response.status, &response.body["code"]), (400, &json!("bad_request")), "{wrong}");
    }
}

#[tokio::test]
async fn rescales_one_pipeline() {
    let cluster = Cluster::with_workers(2);
    cluster.post("/connectors", broker()).await;
    let pipelines = ["a", "b"].map(|name| json!({"name": name, "source": PROGRAM, "worker_affinity": "worker-2"}));
    cluster.post("/pipeline-groups", json!({"name": "g", "pipelines": pipelines})).await;
    let more = async |pipeline: &str, body: Value| {
        cluster.call("PUT", &format!("/pipelines/g/{pipeline}/replicas"), Some(body)).await
    };
    let response = more("b", json!({"replicas": 3, "partition_key": "sensor_id"})).await;
    assert_eq!(response.status, 200, "{response:?}");
    let wanted = |name: &str, workers: u64, key: Value| {
        json!({
            "name": name, "replicas": 1, "partition_key": key, "worker_affinity": "worker-2", "stateful": false,
            "connectors": ["mqtt_1"], "state": "checkpointed", "checkpoint_interval": null, "max_state": null,
            "workers": workers, "threads": 1,
        })
    };
    assert_eq!(response.body["pipelines"], json!([wanted("a", 1, json!(null)), wanted("b", 3, json!("sensor_id"))]));
    let fewer = more("b", json!({"replicas": 2})).await;
    assert_eq!(fewer.body["pipelines"][1], wanted("b", 2, json!("sensor_id")), "the key stays");
    for (pipeline, replicas, status) in [("c", 2, 404), ("a", 0, 400), ("a", 65, 400)] {
        assert_eq!(more(pipeline, json!({"replicas": replicas})).await.status, status, "{pipeline}, {replicas}");
    }
}

#[tokio::test]
async fn list_counts_pending_session_removals() {
    let cluster = Cluster::with_workers(1);
    cluster.deploy("g").await;
    let left = async || cluster.get("/pipeline-groups").await.body["sessions_to_remove"].as_u64();
    assert_eq!(left().await, Some(0));
    let (key, epoch) = {
        let state = cluster.state();
        let (key, pipeline) = state.pipelines_in_order().into_iter().next().expect("it was deployed");
        (key.clone(), pipeline.epoch)
    };
    let connector = cluster.state().connectors["mqtt_1"].spec.clone();
    let clients = [("c".to_owned(), ClientSession { connector, filters: vec!["in".into()] })].into();
    cluster.fake.apply(Change::Clients { pipeline: key, epoch, clients });
    cluster.call("DELETE", "/pipeline-groups/g", None).await;
    assert_eq!(left().await, Some(1), "the broker was not asked so far");
}
