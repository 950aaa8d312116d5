//! A cluster with so many pipelines that its servers exchange their metrics only periodically.

use crate::live::cluster::commands::repair_outages;
use crate::live::pages::TIMEOUT;
use crate::live::pages::alone::page_with;
use rarog_testkit::cluster::{Cluster, Layout, wait_until};
use serde_json::{Value, json};

const PIPELINES: usize = 80;

#[needs(Mosquitto)]
#[test]
fn followers_show_all_metrics_and_group_failover_entries() {
    let mut cluster = Cluster::start(&Layout::raft(3, &[0, 1]).long_ping_deadline());
    let leader = cluster.wait_for_leader(TIMEOUT);
    cluster.wait_for_workers(leader, 2, TIMEOUT);
    let source =
        "connector load = generator(rate: 2)\nstream All = SensorReading\n    .from(load)\n    .emit(sensor_id)\n";
    let pipelines: Value =
        (0..PIPELINES).map(|number| json!({"name": format!("p{number}"), "source": source})).collect();
    let response = cluster.post_with_retry(
        leader,
        "/api/v1/cluster/pipeline-groups",
        &json!({"name": "g", "pipelines": pipelines}),
    );
    assert_eq!(response.status, 201, "{response}");
    let follower = cluster.coordinator((leader + 1) % 3);
    let listed = |path: &str| {
        follower.get(path).expect("it answers").json()["pipelines"].as_array().cloned().unwrap_or_default()
    };
    let all_flow = || {
        let flows = |of: &&Value| of["activity"]["events_in_per_second"].as_f64() > Some(0.0);
        (listed("/api/v1/overview/pipelines?limit=100").iter().filter(flows).count() == PIPELINES).then_some(())
    };
    wait_until("all pipelines have rates", TIMEOUT, all_flow);
    // The metrics stay complete between reports.
    let first = || {
        let counted = listed("/api/v1/cluster/metrics");
        assert_eq!(counted.len(), PIPELINES);
        counted[0]["events_in"].as_u64().expect("it counts")
    };
    let before = first();
    wait_until("the counter advances", TIMEOUT, || (first() > before + 4).then_some(()));
    page_with(&follower, "/ui/pipelines?offset=50", &["51 to 80 of 80", "Previous"]);

    cluster.workers[0].kill();
    page_with(
        &follower,
        "/",
        &["Worker worker-1 is unhealthy", " more: moved from worker-1 to worker-2 (failover)", "All 80 pipelines"],
    );
    wait_until("all pipelines have rates again", TIMEOUT, all_flow);

    let others = [leader, (leader + 2) % 3];
    cluster.coordinators[others[1]].kill();
    page_with(&follower, "/", &["2 problems", &format!("Coordinator {} at ", others[1] + 1)]);
    cluster.coordinators[others[0]].kill();
    // Without a leader the follower receives no metrics, so it shows the rate as unknown rather than zero.
    page_with(&follower, "/", &["The coordinators have no leader", "<dt>Events in</dt><dd><span class=\"value\">–"]);
    repair_outages(&mut cluster);
}
