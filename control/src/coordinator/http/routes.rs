//! The coordinator's REST routes and their required roles.
//!
//! Reading requires the viewer role, changing what runs the operator role, and deleting the admin role.

use super::RestContext;
use super::{audit, history, raft, rescale, states, summary, tables, topology, workers};
use super::{connectors, flows, groups, health, inject, inject_batch, letters, logs, metrics, migrations, programs};
use crate::api::auth::Access::Open;
use crate::api::auth::Role::{Admin, Operator, Viewer};
use crate::api::page::Page;
use crate::api::types;
use crate::api::{ApiRoute, CLUSTER_BASE, ResponseBody, below, delete, get, not_offered, post, put};
use crate::model::group_request::GroupRequest;
use std::sync::Arc;

type Routes = Vec<ApiRoute<Arc<RestContext>>>;

/// All routes of the REST interface.
pub fn routes() -> Routes {
    let cluster = [
        of_workers(),
        of_groups(),
        of_history(),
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
        get("/health", Open, health::health)
            .says("Get cluster health")
            .gives::<types::CoordinatorHealth>(200)
            .fails(&[503]),
        get("/health/live", Open, health::live).says("Liveness probe").gives::<types::Probe>(200),
        get("/health/started", Open, health::started)
            .says("Startup probe: succeeds once the cluster has formed")
            .gives::<types::Probe>(200)
            .fails(&[503]),
        get("/health/ready", Open, health::ready)
            .says("Readiness probe: succeeds while writes can be served")
            .gives::<types::Probe>(200)
            .fails(&[503]),
        get("/ready", Open, health::ready)
            .says("Readiness probe: succeeds while writes can be served")
            .gives::<types::Probe>(200)
            .fails(&[503]),
        get("/metrics", Open, metrics::exposition).says("Get Prometheus metrics").answers(200, ResponseBody::Metrics),
    ]
}

fn of_tables() -> Routes {
    vec![
        get("/api/v1/groups/{group}/tables", Viewer, tables::list)
            .says("List the tables and views of a group")
            .gives::<types::DeclaredTables>(200)
            .fails(&[404]),
        get("/api/v1/groups/{group}/tables/{name}", Viewer, tables::rows)
            .says("Query a snapshot of a table or view")
            .asks::<types::RowQuery>()
            .gives::<types::RowPage>(200)
            .fails(&[404, 409, 502]),
    ]
}

fn of_workers() -> Routes {
    vec![
        get("/workers", Viewer, workers::list).says("List workers").asks::<Page>().gives::<types::WorkerList>(200),
        post("/workers/register", Operator, workers::register)
            .says("Register a worker for monitoring only")
            .takes::<types::RegisterRequest>()
            .gives::<types::WorkerRegistered>(201)
            .fails(&[409, 503]),
        get("/workers/{id}", Viewer, workers::show).says("Get a worker").gives::<types::WorkerView>(200).fails(&[404]),
        delete("/workers/{id}", Admin, workers::remove)
            .says("Deregister a worker")
            .gives::<types::Deleted>(200)
            .fails(&[404, 409, 503]),
        post("/workers/{id}/heartbeat", Operator, workers::heartbeat)
            .says("Send a worker heartbeat")
            .takes::<types::HeartbeatRequest>()
            .gives::<types::HeartbeatAcknowledged>(200)
            .fails(&[404]),
        post("/workers/{id}/drain", Operator, workers::drain)
            .says("Drain a worker, then deregister it")
            .may_take::<types::DrainRequest>()
            .gives::<types::DrainReport>(200)
            .fails(&[404, 409, 503]),
    ]
}

fn of_groups() -> Routes {
    vec![
        get("/pipeline-groups", Viewer, groups::list)
            .says("List pipeline groups")
            .asks::<Page>()
            .gives::<types::GroupList>(200),
        post("/pipeline-groups", Operator, groups::create)
            .says("Deploy a group (idempotent)")
            .asks::<types::DeployOptions>()
            .takes::<GroupRequest>()
            .gives::<types::GroupView>(201)
            .gives::<types::GroupView>(200)
            .fails(&[409, 503]),
        get("/pipeline-groups/{id}", Viewer, groups::show)
            .says("Get a group by id or name")
            .gives::<types::GroupView>(200)
            .fails(&[404]),
        put("/pipeline-groups/{id}", Operator, groups::replace)
            .says("Update a group; unchanged pipelines keep running")
            .asks::<types::DeployOptions>()
            .takes::<GroupRequest>()
            .gives::<types::GroupView>(200)
            .fails(&[404, 409, 503]),
        delete("/pipeline-groups/{id}", Admin, groups::remove)
            .says("Delete a group")
            .gives::<types::TornDown>(200)
            .fails(&[404, 503]),
        post("/pipeline-groups/{id}/inject", Operator, inject::inject)
            .says("Inject an event into a group")
            .takes::<types::InjectedEvent>()
            .gives::<types::EventRouted>(200)
            .fails(&[404, 409, 502]),
        post("/pipeline-groups/{id}/inject-batch", Operator, inject_batch::inject)
            .says("Inject a batch of events into a group")
            .takes::<types::BatchRequest>()
            .gives::<types::BatchResult>(200)
            .fails(&[404, 409, 502]),
        get("/pipeline-groups/{id}/topology", Viewer, topology::operators)
            .says("Get the operator graph of a group's first running pipeline")
            .gives::<types::PipelineGraph>(200)
            .fails(&[404, 502]),
    ]
}

fn of_history() -> Routes {
    vec![
        get("/pipeline-groups/{id}/history", Viewer, history::list)
            .says("List the revisions of a group")
            .gives::<types::GroupHistory>(200)
            .fails(&[404]),
        post("/pipeline-groups/{id}/rollback", Operator, history::roll_back)
            .says("Deploy an earlier revision of a group")
            .takes::<types::RollbackRequest>()
            .gives::<types::GroupView>(200)
            .fails(&[404, 409, 503]),
        post("/pipeline-groups/{id}/pause", Operator, history::set_paused::<true>)
            .says("Stop reading the input of a group, and keep its state and sessions")
            .gives::<types::GroupView>(200)
            .fails(&[404, 409, 503]),
        post("/pipeline-groups/{id}/resume", Operator, history::set_paused::<false>)
            .says("Resume a paused group")
            .gives::<types::GroupView>(200)
            .fails(&[404, 409, 503]),
        get("/audit", Admin, audit::list).says("List the audit log").asks::<Page>().gives::<types::AuditLog>(200),
        get("/definitions", Admin, history::definitions)
            .says("Get all groups and connectors with their secrets, for a backup")
            .gives::<types::ClusterDefinitions>(200),
    ]
}

fn of_pipelines() -> Routes {
    vec![
        get("/flows", Viewer, flows::flows)
            .says("Get the live counters of all pipelines")
            .gives::<types::FlowList>(200),
        get("/pipelines/{group}/{pipeline}/topology", Viewer, flows::operators)
            .says("Get the operator graph of a pipeline, with counters")
            .gives::<types::PipelineGraph>(200)
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/logs", Viewer, logs::logs)
            .says("Stream the outputs of a pipeline")
            .answers(200, ResponseBody::Events)
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/results", Viewer, flows::results)
            .says("Get the latest results of each stream of a pipeline")
            .gives::<types::LatestResults>(200)
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/tap", Viewer, logs::tap)
            .says("Stream the records that pass through a pipeline")
            .asks::<types::RecordFilter>()
            .answers(200, ResponseBody::Events)
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/recording", Operator, logs::recording)
            .says("Stream a recording of a pipeline: its state, input and results")
            .asks::<types::RecordingQuery>()
            .answers(200, ResponseBody::Events)
            .fails(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/why", Viewer, flows::why)
            .says("Explain a result, or what has become of the events of a key")
            .asks::<types::WhyQuery>()
            .gives::<types::Explanation>(200)
            .fails(&[404, 409, 502, 504]),
        post("/pipelines/{group}/{pipeline}/program/changes", Operator, programs::changes)
            .says("Show what a new program would change, and which state it would keep")
            .takes::<types::ProgramUpdate>()
            .gives::<types::ProgramChanges>(200),
        put("/pipelines/{group}/{pipeline}/program", Operator, programs::update)
            .says("Deploy the program of one pipeline; the rest of its group is unchanged")
            .takes::<types::ProgramUpdate>()
            .gives::<types::GroupView>(200)
            .gives::<types::GroupView>(201)
            .fails(&[409, 503]),
        post("/pipelines/{group}/{pipeline}/migrate", Operator, migrations::migrate)
            .says("Migrate a pipeline to another worker")
            .takes::<types::MigrateRequest>()
            .gives::<types::MigrationStarted>(202)
            .fails(&[404, 409, 503]),
        put("/pipelines/{group}/{pipeline}/replicas", Operator, rescale::rescale)
            .says("Change the number of workers, threads or replicas of a pipeline")
            .takes::<types::RescaleRequest>()
            .gives::<types::GroupView>(200)
            .fails(&[404, 409, 503]),
        post("/pipelines/{group}/{pipeline}/checkpoint", Operator, states::checkpoint)
            .says("Export a checkpoint of a pipeline")
            .asks::<types::ExportOptions>()
            .gives::<types::CheckpointTaken>(200)
            .fails(&[404, 409, 413, 502, 504]),
        post("/pipelines/{group}/{pipeline}/restore", Operator, states::restore)
            .says("Restore a pipeline from an exported checkpoint")
            .takes::<types::RestoreRequest>()
            .gives::<types::RestoreReport>(200)
            .fails(&[404, 409, 502, 504]),
        get("/pipelines/{group}/{pipeline}/transfers/{transfer}/parts/{part}", Operator, states::download)
            .says("Download a part of an exported checkpoint")
            .answers(200, ResponseBody::Bytes)
            .fails(&[404, 409, 502]),
        put("/pipelines/{group}/{pipeline}/transfers/{transfer}/parts/{part}", Operator, states::upload)
            .says("Upload the next part of a backup, of at most 16 MiB")
            .takes_bytes()
            .gives::<types::TransferSize>(200)
            .fails(&[404, 409, 502]),
        post("/pipelines/{group}/{pipeline}/transfers/{transfer}/restore", Operator, states::restore_transfer)
            .says("Restore a pipeline from an uploaded backup")
            .takes::<types::RestoreOptions>()
            .gives::<types::RestoreReport>(200)
            .fails(&[404, 409, 502, 504]),
        delete("/pipelines/{group}/{pipeline}/transfers/{transfer}", Operator, states::discard)
            .says("Discard a transfer")
            .gives::<types::Deleted>(200)
            .fails(&[404, 502]),
        get("/migrations", Viewer, migrations::list)
            .says("List migrations")
            .asks::<Page>()
            .gives::<types::MigrationList>(200),
        get("/migrations/{id}", Viewer, migrations::show)
            .says("Get a migration")
            .gives::<types::MigrationView>(200)
            .fails(&[404]),
        post("/rebalance", Operator, migrations::rebalance)
            .says("Rebalance pipelines across workers with as few migrations as possible")
            .gives::<types::Rebalanced>(200)
            .fails(&[409, 503]),
    ]
}

/// The dead-letter routes, for a pipeline or for a group with a single pipeline.
fn of_letters() -> Routes {
    let of = |path: &str| {
        [
            get(path, Viewer, letters::list)
                .says("List dead letters")
                .asks::<types::Selection>()
                .gives::<types::LetterList>(200)
                .fails(&[404, 502]),
            delete(path, Operator, letters::clear)
                .says("Delete dead letters")
                .asks::<types::Selection>()
                .gives::<types::LettersCleared>(200)
                .fails(&[404, 502]),
            post(&format!("{path}/replay"), Operator, letters::replay)
                .says("Replay dead letters")
                .may_take::<types::ReplayRequest>()
                .gives::<types::Replayed>(200)
                .fails(&[404, 409, 502, 504]),
        ]
    };
    ["/pipelines/{group}/{pipeline}/dlq", "/pipeline-groups/{id}/dlq"].into_iter().flat_map(of).collect()
}

fn of_connectors() -> Routes {
    vec![
        get("/connectors", Viewer, connectors::list)
            .says("List registered connectors")
            .asks::<Page>()
            .gives::<types::RegisteredConnectors>(200),
        post("/connectors", Operator, connectors::create)
            .says("Register a connector (idempotent)")
            .takes::<types::ConnectorView>()
            .gives::<types::ConnectorView>(201)
            .gives::<types::ConnectorView>(200)
            .fails(&[409, 503]),
        get("/connectors/{name}", Viewer, connectors::show)
            .says("Get a connector, with secrets redacted")
            .gives::<types::ConnectorView>(200)
            .fails(&[404]),
        put("/connectors/{name}", Operator, connectors::update)
            .says("Update a connector and the groups that use it")
            .takes::<types::ConnectorUpdate>()
            .gives::<types::ConnectorView>(200)
            .fails(&[404, 409, 503]),
        post("/connectors/{name}/test", Operator, connectors::test)
            .says("Test whether the workers can use a connector")
            .gives::<types::ConnectorTests>(200)
            .fails(&[404, 502]),
        delete("/connectors/{name}", Admin, connectors::remove)
            .says("Delete a connector that no group uses")
            .gives::<types::Deleted>(200)
            .fails(&[404, 409, 503]),
    ]
}

fn of_programs() -> Routes {
    vec![
        post("/validate", Viewer, programs::validate)
            .says("Check a program and return all diagnostics")
            .takes::<types::ProgramText>()
            .gives::<types::Validated>(200),
        post("/pipeline/graph", Viewer, programs::graph)
            .says("Get the operator graph of a program")
            .takes::<types::ProgramText>()
            .gives::<types::ProgramGraph>(200),
    ]
}

fn of_the_cluster() -> Routes {
    vec![
        get("/topology", Viewer, topology::topology)
            .says("Get the cluster topology")
            .gives::<types::ClusterTopology>(200),
        get("/summary", Viewer, summary::summary).says("Get cluster totals").gives::<types::ClusterSummary>(200),
        get("/metrics", Viewer, summary::metrics)
            .says("Get the counters of all replicas")
            .gives::<types::ClusterMetrics>(200),
        get("/scaling", Viewer, super::autoscaler::advice)
            .says("Get the recommended number of workers")
            .gives::<types::ScalingAdvice>(200),
        get("/raft", Viewer, raft::view)
            .says("List the coordinators and their Raft roles")
            .asks::<types::ProbeOptions>()
            .gives::<types::RaftView>(200),
        get("/prometheus", Viewer, metrics::exposition)
            .says("Get Prometheus metrics")
            .answers(200, ResponseBody::Metrics),
    ]
}

/// Unsupported routes that compatible coordinators offer under the cluster prefix.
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

/// Unsupported paths outside the cluster prefix.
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
