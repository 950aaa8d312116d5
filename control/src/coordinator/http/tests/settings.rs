//! Tests for state settings.

use super::*;
use serde_json::json;

/// A pipeline that counts in windows.
fn sums(window: &str) -> Value {
    let text = format!(
        "event SensorReading:\n    sensor_id: str\n    temperature: float\n\
         stream Sums = SensorReading\n    .from(mqtt_1, topic: \"in\")\n    .window({window})\n    .aggregate(n: count())\n"
    );
    json!({"name": "sums", "source": text})
}

fn with(mut pipeline: Value, settings: Value) -> Value {
    let settings = settings.as_object().expect("an object").clone();
    pipeline.as_object_mut().expect("it has fields").extend(settings);
    json!({"name": "g", "pipelines": [pipeline]})
}

async fn cluster() -> Cluster {
    let cluster = Cluster::with_workers(2);
    cluster.post("/connectors", broker()).await;
    cluster
}

#[tokio::test]
async fn settings_survive_rescale() {
    let cluster = cluster().await;
    let given = json!({"state": "memory", "partition_key": "sensor_id"});
    let made = cluster.post("/pipeline-groups", with(sums("10s"), given.clone())).await;
    assert_eq!((made.status, &made.body["pipelines"][0]["state"]), (201, &json!("memory")), "{made:?}");
    let again = cluster.post("/pipeline-groups", with(sums("10s"), given)).await;
    assert_eq!((again.status, &again.body["revision"]), (200, &json!(1)));
    let more = cluster.call("PUT", "/pipelines/g/sums/replicas?keep_state=false", Some(json!({"replicas": 2}))).await;
    assert_eq!((more.status, &more.body["pipelines"][0]["state"]), (200, &json!("memory")), "{more:?}");
    let given = json!({"checkpoint_interval": "5s"});
    let changed = cluster.post("/pipeline-groups?replace=true&keep_state=false", with(sums("10s"), given)).await;
    let shown = &changed.body["pipelines"][0];
    assert_eq!((&shown["state"], &shown["checkpoint_interval"]), (&json!("checkpointed"), &json!("5s")));
}

#[tokio::test]
async fn invalid_settings_list_alternatives() {
    let cluster = cluster().await;
    let once = json!({"name": "p", "source": PROGRAM.replace("\"out\"", "\"out\", delivery: \"exactly_once\"")});
    for (pipeline, settings, expected) in [
        (sums("10s"), json!({"state": "ram"}), "`checkpointed`, `memory`, `required`"),
        (sums("10s"), json!({"checkpoint_interval": "5"}), "from 100ms to 10m, such as 5s"),
        (sums("10s"), json!({"state": "memory", "checkpoint_interval": "5s"}), "remove checkpoint_interval, or state"),
        (once, json!({"state": "memory"}), "delivery exactly_once needs checkpoints"),
    ] {
        let answer = cluster.post("/pipeline-groups", with(pipeline, settings)).await;
        assert_eq!(answer.status, 400, "{answer:?}");
        assert!(answer.text.contains(expected), "{} lacks {expected}", answer.text);
    }
    assert!(cluster.state().groups.is_empty());
}

#[tokio::test]
async fn required_state_needs_explicit_opt_out() {
    let cluster = cluster().await;
    let replace = async |group: Value| cluster.post("/pipeline-groups?replace=true&keep_state=false", group).await;
    assert_eq!(replace(with(sums("10s"), json!({"state": "required"}))).await.status, 201);
    // Omitting the setting keeps it.
    let longer = json!({"checkpoint_interval": "5s"});
    assert_eq!(replace(with(sums("10s"), longer)).await.body["revision"], 2);
    let other = json!({"name": "g", "pipelines": [{"name": "other", "source": PROGRAM}]});
    for group in [with(sums("20s"), json!({})), with(sums("20s"), json!({"state": "required"})), other] {
        let refused = replace(group).await;
        assert_eq!((refused.status, &refused.body["code"]), (409, &json!("state_required")), "{refused:?}");
        assert!(refused.text.contains("g/sums: Sums: .window(10s)"), "{}", refused.text);
    }
    assert_eq!(cluster.state().groups.values().next().expect("the entry exists").revision, 2);
    let given_up = replace(with(sums("20s"), json!({"state": "checkpointed"}))).await;
    assert_eq!((given_up.status, &given_up.body["revision"]), (200, &json!(3)), "{given_up:?}");
    // Setting `required` also applies to the same deployment.
    assert_eq!(replace(with(sums("30s"), json!({"state": "required"}))).await.status, 409);
    assert_eq!(replace(with(sums("20s"), json!({"state": "required"}))).await.status, 200);
}
