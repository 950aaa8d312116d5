//! All that a coordinator offers to people, scripts and workers that call over REST, and which role each call needs.
//!
//! Whoever looks is a viewer, whoever changes what runs an operator, whoever removes something an admin.

use super::RestContext;
use super::{connectors, flows, groups, health, inject, inject_batch, letters, logs, metrics, migrations, programs};
use super::{raft, rescale, states, summary, tables, topology, workers};
use crate::api::auth::Access::Open;
use crate::api::auth::Role::{Admin, Operator, Viewer};
use crate::api::{ApiRoute, CLUSTER_BASE, ResponseBody, below, delete, get, not_offered, post, put};
use std::sync::Arc;

type Routes = Vec<ApiRoute<Arc<RestContext>>>;

/// All routes of the REST interface.
pub fn routes() -> Routes {
    let cluster = [
        of_workers(),
        of_groups(),
        of_pipelines(),
        of_letters(),
        of_connectors(),
        of_programs(),
        of_the_cluster(),
        others(),
    ];
    let mut routes = below(CLUSTER_BASE, cluster.into_iter().flatten().collect());
    routes.extend(of_tables());
    routes.extend(probes());
    routes.extend(OTHERS.map(not_offered));
    routes
}

fn probes() -> Routes {
    vec![
        get("/health", Open, health::health).says("How the cluster is, from memory").gives(200, "Health").fails(&[503]),
        get("/health/live", Open, health::live).says("Is the process there?").gives(200, "Probe"),
        get("/health/started", Open, health::started).says("Has the cluster formed?").gives(200, "Probe").fails(&[503]),
        get("/health/ready", Open, health::ready).says("Can it serve writes?").gives(200, "Probe").fails(&[503]),
        get("/ready", Open, health::ready).says("Can it serve writes?").gives(200, "Probe").fails(&[503]),
        get("/metrics", Open, metrics::exposition).says("Metrics for Prometheus").answers(200, ResponseBody::Metrics),
    ]
}

fn of_tables() -> Routes {
    vec![
        get("/api/v1/groups/{group}/tables", Viewer, tables::list)
            .says("The tables and views of a group")
            .gives(200, "Tables")
            .fails(&[404]),
        get("/api/v1/groups/{group}/tables/{name}", Viewer, tables::rows)
            .says("Rows of a table or view, as they are at one moment")
            .asks("RowQuery")
            .gives(200, "Rows")
            .fails(&[404, 409, 502]),
    ]
}

fn of_workers() -> Routes {
    vec![
        get("/workers", Viewer, workers::list).says("All workers").asks("Page").gives(200, "Workers"),
        post("/workers/register", Operator, workers::register)
            .says("Register a worker that is only to be watched")
            .takes("Registration")
            .gives(201, "Registered")
            .fails(&[409, 503]),
        get("/workers/{id}", Viewer, workers::show).says("One worker").gives(200, "Worker").fails(&[404]),
        delete("/workers/{id}", Admin, workers::remove)
            .says("Forget a worker that will not come back")
            .gives(200, "Deleted")
            .fails(&[404, 409, 503]),
        post("/workers/{id}/heartbeat", Operator, workers::heartbeat)
            .says("Say that a worker is there")
            .takes("Heartbeat")
            .gives(200, "Acknowledged")
            .fails(&[404]),
        post("/workers/{id}/drain", Operator, workers::drain)
            .says("Move everything away from a worker, and let it go")
            .may_take("Drain")
            .gives(200, "Drained")
            .fails(&[404, 409, 503]),
    ]
}

fn of_groups() -> Routes {
    vec![
        get("/pipeline-groups", Viewer, groups::list).says("All groups of pipelines").asks("Page").gives(200, "Groups"),
        post("/pipeline-groups", Operator, groups::create)
            .says("Deploy a group; the same again changes nothing")
            .asks("How")
            .takes("GroupSpec")
            .gives(201, "Group")
            .gives(200, "Group")
            .fails(&[409, 503]),
        get("/pipeline-groups/{id}", Viewer, groups::show)
            .says("One group, by its id or name")
            .gives(200, "Group")
            .fails(&[404]),
        put("/pipeline-groups/{id}", Operator, groups::replace)
            .says("Change a group; what stays the same goes on")
            .asks("How")
            .takes("GroupSpec")
            .gives(200, "Group")
            .fails(&[404, 409, 503]),
        delete("/pipeline-groups/{id}", Admin, groups::remove)
            .says("Delete a group, wherever it runs")
            .gives(200, "TornDown")
            .fails(&[404, 503]),
        post("/pipeline-groups/{id}/inject", Operator, inject::inject)
            .says("Put an event into a group")
            .takes("Event")
            .gives(200, "Injected")
            .fails(&[404, 502]),
        post("/pipeline-groups/{id}/inject-batch", Operator, inject_batch::inject)
            .says("Put many events into a group")
            .takes("Batch")
            .gives(200, "BatchTaken")
            .fails(&[404, 502]),
        get("/pipeline-groups/{id}/topology", Viewer, topology::operators)
            .says("The operators of the first pipeline of a group that runs")
            .gives(200, "Graph")
            .fails(&[404, 502]),
    ]
}

fn of_pipelines() -> Routes {
    vec![
        get("/flows", Viewer, flows::flows).says("What each pipeline does at the moment").gives(200, "Flows"),
        get("/pipelines/{group}/{pipeline}/topology", Viewer, flows::operators)
            .says("The operators of a pipeline, and what they do")
            .gives(200, "Graph")
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/logs", Viewer, logs::logs)
            .says("What a pipeline puts out, as it comes")
            .answers(200, ResponseBody::Events)
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/results", Viewer, flows::results)
            .says("The latest results of each stream of a pipeline")
            .gives(200, "LatestResults")
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/tap", Viewer, logs::tap)
            .says("Records as they pass through a pipeline")
            .asks("Glance")
            .answers(200, ResponseBody::Events)
            .fails(&[404, 502]),
        post("/pipelines/{group}/{pipeline}/migrate", Operator, migrations::migrate)
            .says("Move a pipeline to another worker")
            .takes("Target")
            .gives(202, "MigrationStarted")
            .fails(&[404, 409, 503]),
        put("/pipelines/{group}/{pipeline}/replicas", Operator, rescale::rescale)
            .says("Change the number of replicas of a pipeline")
            .takes("Scale")
            .gives(200, "Group")
            .fails(&[404, 409, 503]),
        post("/pipelines/{group}/{pipeline}/checkpoint", Operator, states::checkpoint)
            .says("Copy what the operators of a pipeline hold")
            .gives(200, "CheckpointTaken")
            .fails(&[404, 409, 413, 502, 504]),
        post("/pipelines/{group}/{pipeline}/restore", Operator, states::restore)
            .says("Put a copy back")
            .takes("Restore")
            .gives(200, "Restored")
            .fails(&[404, 409, 502, 504]),
        get("/migrations", Viewer, migrations::list).says("Moves of pipelines").asks("Page").gives(200, "Migrations"),
        get("/migrations/{id}", Viewer, migrations::show).says("One move").gives(200, "Migration").fails(&[404]),
        post("/rebalance", Operator, migrations::rebalance)
            .says("Spread the pipelines over the workers, with as few moves as possible")
            .gives(200, "Rebalanced")
            .fails(&[409, 503]),
    ]
}

/// Of a pipeline, or of the only one of a group.
fn of_letters() -> Routes {
    let of = |path: &str| {
        [
            get(path, Viewer, letters::list)
                .says("Dead letters: records that could not be used")
                .asks("Selection")
                .gives(200, "Letters")
                .fails(&[404, 502]),
            delete(path, Operator, letters::clear)
                .says("Clear dead letters")
                .asks("Selection")
                .gives(200, "Cleared")
                .fails(&[404, 502]),
            post(&format!("{path}/replay"), Operator, letters::replay)
                .says("Send dead letters again")
                .may_take("Again")
                .gives(200, "Replayed")
                .fails(&[404, 409, 502, 504]),
        ]
    };
    ["/pipelines/{group}/{pipeline}/dlq", "/pipeline-groups/{id}/dlq"].into_iter().flat_map(of).collect()
}

fn of_connectors() -> Routes {
    vec![
        get("/connectors", Viewer, connectors::list)
            .says("Connectors that programs may name without declaring them")
            .asks("Page")
            .gives(200, "Connectors"),
        post("/connectors", Operator, connectors::create)
            .says("Register a connector; the same again changes nothing")
            .takes("Connector")
            .gives(201, "Connector")
            .gives(200, "Connector")
            .fails(&[409, 503]),
        get("/connectors/{name}", Viewer, connectors::show)
            .says("One connector, without its secrets")
            .gives(200, "Connector")
            .fails(&[404]),
        put("/connectors/{name}", Operator, connectors::update)
            .says("Change a connector; groups that use it follow")
            .takes("ConnectorChange")
            .gives(200, "Connector")
            .fails(&[404, 409, 503]),
        delete("/connectors/{name}", Admin, connectors::remove)
            .says("Forget a connector that no group uses")
            .gives(200, "Deleted")
            .fails(&[404, 409, 503]),
    ]
}

fn of_programs() -> Routes {
    vec![
        post("/validate", Viewer, programs::validate)
            .says("Check a program: all diagnostics at once")
            .takes("Program")
            .gives(200, "Validated"),
        post("/pipeline/graph", Viewer, programs::graph)
            .says("Draw the graph of a program")
            .takes("Program")
            .gives(200, "ProgramGraph"),
    ]
}

fn of_the_cluster() -> Routes {
    vec![
        get("/topology", Viewer, topology::topology).says("Which worker runs what").gives(200, "Topology"),
        get("/summary", Viewer, summary::summary).says("The cluster in numbers").gives(200, "Summary"),
        get("/metrics", Viewer, summary::metrics).says("What each pipeline has done").gives(200, "ClusterMetrics"),
        get("/scaling", Viewer, summary::scaling).says("Does the number of workers fit?").gives(200, "Scaling"),
        get("/raft", Viewer, raft::view)
            .says("The coordinators, and who leads")
            .asks("Probing")
            .gives(200, "Coordinators"),
        get("/prometheus", Viewer, metrics::exposition)
            .says("Metrics for Prometheus")
            .answers(200, ResponseBody::Metrics),
    ]
}

/// What other coordinators of this kind have below the same path.
fn others() -> Routes {
    let paths = [
        "/pipeline/generate",
        "/rescale",
        "/models",
        "/models/{name}",
        "/models/{name}/download",
        "/chat",
        "/chat/config",
        "/federation",
        "/federation/{*rest}",
    ];
    paths.into_iter().map(not_offered).collect()
}

/// What they have elsewhere.
const OTHERS: [&str; 9] = [
    "/ws",
    "/api/v1/internal/output-events",
    "/api/v1/playground/{*rest}",
    "/api/v1/federation/{*rest}",
    "/api/v1/audit",
    "/api/v1/me",
    "/auth/{*rest}",
    "/raft/write",
    "/internal/replicate",
];
