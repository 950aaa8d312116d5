//! The coordinator's REST routes and their required roles.
//!
//! Reading requires the viewer role, changing what runs the operator role, and deleting the admin role.

use super::{
    RestContext, alarms, audit, comparisons, connectors, flows, groups, health, history, inject, letters, logs,
    members, metrics, migrations, programs, raft, rescale, states, summary, tables, topology, workers,
};
use rarog_api::auth::Access::Open;
use rarog_api::auth::Role::{Admin, Operator, Viewer};
use rarog_api::page::Page;
use rarog_api::{ApiRoute, CLUSTER_BASE, ResponseBody, delete, get, not_offered, post, put, types, with_prefix};
use rarog_model::group_request::GroupRequest;
use std::sync::Arc;

type Routes = Vec<ApiRoute<Arc<RestContext>>>;

/// All routes of the REST interface.
pub fn routes() -> Routes {
    let cluster = [
        worker_routes(),
        group_routes(),
        history_routes(),
        pipeline_routes(),
        alarm_routes(),
        dead_letter_routes(),
        connector_routes(),
        program_routes(),
        cluster_routes(),
        unsupported_routes(),
    ];
    let mut routes = with_prefix(CLUSTER_BASE, cluster.into_iter().flatten().collect());
    routes.extend(table_routes());
    routes.extend(probes());
    routes.extend(UNSUPPORTED_PATHS.map(not_offered));
    routes
}

fn probes() -> Routes {
    vec![
        get("/health", Open, health::health)
            .summary("Get cluster health")
            .json_response::<types::CoordinatorHealth>(200)
            .errors(&[503]),
        get("/health/live", Open, health::live).summary("Liveness probe").json_response::<types::Probe>(200),
        get("/health/started", Open, health::started)
            .summary("Startup probe: succeeds once the cluster has formed")
            .json_response::<types::Probe>(200)
            .errors(&[503]),
        get("/health/ready", Open, health::ready)
            .summary("Readiness probe: succeeds while writes can be served")
            .json_response::<types::Probe>(200)
            .errors(&[503]),
        get("/ready", Open, health::ready)
            .summary("Readiness probe: succeeds while writes can be served")
            .json_response::<types::Probe>(200)
            .errors(&[503]),
        get("/metrics", Open, metrics::exposition)
            .summary("Get Prometheus metrics")
            .response(200, ResponseBody::Metrics),
    ]
}

fn table_routes() -> Routes {
    vec![
        get("/api/v1/groups/{group}/tables", Viewer, tables::list)
            .summary("List the tables and views of a group")
            .json_response::<types::DeclaredTables>(200)
            .errors(&[404]),
        get("/api/v1/groups/{group}/tables/{name}", Viewer, tables::rows)
            .summary("Query a snapshot of a table or view")
            .query::<types::RowQuery>()
            .json_response::<types::RowPage>(200)
            .errors(&[404, 409, 502]),
    ]
}

fn worker_routes() -> Routes {
    vec![
        get("/workers", Viewer, workers::list)
            .summary("List workers")
            .query::<Page>()
            .json_response::<types::WorkerList>(200),
        post("/workers/register", Operator, workers::register)
            .summary("Register a worker for monitoring only")
            .body::<types::RegisterRequest>()
            .json_response::<types::WorkerRegistered>(201)
            .errors(&[409, 503]),
        get("/workers/{id}", Viewer, workers::show)
            .summary("Get a worker")
            .json_response::<types::WorkerView>(200)
            .errors(&[404]),
        delete("/workers/{id}", Admin, workers::remove)
            .summary("Deregister a worker")
            .json_response::<types::Deleted>(200)
            .errors(&[404, 409, 503]),
        post("/workers/{id}/heartbeat", Operator, workers::heartbeat)
            .summary("Send a worker heartbeat")
            .body::<types::HeartbeatRequest>()
            .json_response::<types::HeartbeatAcknowledged>(200)
            .errors(&[404]),
        post("/workers/{id}/drain", Operator, workers::drain)
            .summary("Drain a worker, then deregister it")
            .optional_body::<types::DrainRequest>()
            .json_response::<types::DrainReport>(200)
            .errors(&[404, 409, 503]),
    ]
}

fn group_routes() -> Routes {
    vec![
        get("/pipeline-groups", Viewer, groups::list)
            .summary("List pipeline groups")
            .query::<Page>()
            .json_response::<types::GroupList>(200),
        post("/pipeline-groups", Operator, groups::create)
            .summary("Deploy a group (idempotent)")
            .query::<types::DeployOptions>()
            .body::<GroupRequest>()
            .json_response::<types::GroupView>(201)
            .json_response::<types::GroupView>(200)
            .errors(&[409, 503]),
        get("/pipeline-groups/{id}", Viewer, groups::show)
            .summary("Get a group by id or name")
            .json_response::<types::GroupView>(200)
            .errors(&[404]),
        put("/pipeline-groups/{id}", Operator, groups::replace)
            .summary("Update a group; unchanged pipelines keep running")
            .query::<types::DeployOptions>()
            .body::<GroupRequest>()
            .json_response::<types::GroupView>(200)
            .errors(&[404, 409, 503]),
        delete("/pipeline-groups/{id}", Admin, groups::remove)
            .summary("Delete a group")
            .json_response::<types::TornDown>(200)
            .errors(&[404, 503]),
        post("/pipeline-groups/{id}/inject", Operator, inject::inject)
            .summary("Inject an event into a group")
            .query::<types::InjectOptions>()
            .body::<types::InjectedEvent>()
            .json_response::<types::EventRouted>(200)
            .errors(&[404, 409, 502, 503]),
        post("/pipeline-groups/{id}/inject-batch", Operator, inject::inject_batch)
            .summary("Inject a batch of events into a group")
            .query::<types::InjectOptions>()
            .body::<types::BatchRequest>()
            .json_response::<types::BatchResult>(200)
            .errors(&[404, 409, 502, 503]),
        get("/pipeline-groups/{id}/topology", Viewer, topology::operators)
            .summary("Get the operator graph of a group's first running pipeline")
            .json_response::<types::PipelineGraph>(200)
            .errors(&[404, 502]),
    ]
}

fn history_routes() -> Routes {
    vec![
        get("/pipeline-groups/{id}/history", Viewer, history::list)
            .summary("List the revisions of a group")
            .json_response::<types::GroupHistory>(200)
            .errors(&[404]),
        post("/pipeline-groups/{id}/rollback", Operator, history::roll_back)
            .summary("Deploy an earlier revision of a group")
            .query::<types::EditOptions>()
            .body::<types::RollbackRequest>()
            .json_response::<types::GroupView>(200)
            .errors(&[404, 409, 503]),
        post("/pipeline-groups/{id}/pause", Operator, history::set_paused::<true>)
            .summary("Stop reading the input of a group, and keep its state and sessions")
            .json_response::<types::GroupView>(200)
            .errors(&[404, 409, 503]),
        post("/pipeline-groups/{id}/resume", Operator, history::set_paused::<false>)
            .summary("Resume a paused group")
            .json_response::<types::GroupView>(200)
            .errors(&[404, 409, 503]),
        get("/audit", Admin, audit::list)
            .summary("List the audit log")
            .query::<Page>()
            .json_response::<types::AuditLog>(200),
        get("/definitions", Admin, history::definitions)
            .summary("Get all groups and connectors with their secrets, for a backup")
            .json_response::<types::ClusterDefinitions>(200),
    ]
}

fn pipeline_routes() -> Routes {
    vec![
        get("/flows", Viewer, flows::flows)
            .summary("Get the live counters of all pipelines")
            .json_response::<types::FlowList>(200),
        get("/pipelines/{group}/{pipeline}/topology", Viewer, flows::operators)
            .summary("Get the operator graph of a pipeline, with counters")
            .json_response::<types::PipelineGraph>(200)
            .errors(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/logs", Viewer, logs::logs)
            .summary("Follow the results of a pipeline")
            .query::<types::FollowQuery>()
            .response(200, ResponseBody::Events)
            .errors(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/results", Viewer, flows::results)
            .summary("Get the latest results of each stream of a pipeline")
            .query::<types::ResultQuery>()
            .json_response::<types::LatestResults>(200)
            .errors(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/tap", Viewer, logs::tap)
            .summary("Stream the records that pass through a pipeline")
            .query::<types::RecordFilter>()
            .response(200, ResponseBody::Events)
            .errors(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/recording", Operator, logs::recording)
            .summary("Stream a recording of a pipeline: its state, input and results")
            .query::<types::RecordingQuery>()
            .response(200, ResponseBody::Events)
            .errors(&[404, 502]),
        get("/pipelines/{group}/{pipeline}/why", Viewer, flows::why)
            .summary("Explain a result, or what has become of the events of a key")
            .query::<types::WhyQuery>()
            .json_response::<types::Explanation>(200)
            .errors(&[404, 409, 502, 504]),
        post("/pipelines/{group}/{pipeline}/program/changes", Operator, programs::changes)
            .summary("Show what a new program would change, and which state it would keep")
            .body::<types::ProgramUpdate>()
            .json_response::<types::ProgramChanges>(200),
        post("/pipelines/{group}/{pipeline}/comparisons", Operator, comparisons::start)
            .summary("Start to compare a new program with the deployed one, on the past of their sources")
            .body::<types::ComparisonRequest>()
            .json_response::<types::Comparison>(202)
            .errors(&[409, 502]),
        get("/workers/{id}/comparisons/{comparison}", Operator, comparisons::show_or_cancel)
            .summary("Get the progress or the report of a comparison")
            .json_response::<types::Comparison>(200)
            .errors(&[404, 502]),
        delete("/workers/{id}/comparisons/{comparison}", Operator, comparisons::show_or_cancel)
            .summary("Cancel a comparison")
            .json_response::<types::Comparison>(200)
            .errors(&[404, 502]),
        put("/pipelines/{group}/{pipeline}/program", Operator, programs::update)
            .summary("Deploy the program of one pipeline; the rest of its group is unchanged")
            .query::<types::EditOptions>()
            .body::<types::ProgramUpdate>()
            .json_response::<types::GroupView>(200)
            .json_response::<types::GroupView>(201)
            .errors(&[409, 503]),
        post("/pipelines/{group}/{pipeline}/migrate", Operator, migrations::migrate)
            .summary("Migrate a pipeline to another worker")
            .body::<types::MigrateRequest>()
            .json_response::<types::MigrationStarted>(202)
            .errors(&[404, 409, 503]),
        put("/pipelines/{group}/{pipeline}/replicas", Operator, rescale::rescale)
            .summary("Change the number of workers, threads or replicas of a pipeline")
            .query::<types::EditOptions>()
            .body::<types::RescaleRequest>()
            .json_response::<types::GroupView>(200)
            .errors(&[404, 409, 503]),
        post("/pipelines/{group}/{pipeline}/checkpoint", Operator, states::checkpoint)
            .summary("Export a checkpoint of a pipeline")
            .query::<types::ExportOptions>()
            .json_response::<types::CheckpointTaken>(200)
            .errors(&[404, 409, 413, 502, 504]),
        post("/pipelines/{group}/{pipeline}/restore", Operator, states::restore)
            .summary("Restore a pipeline from an exported checkpoint")
            .body::<types::RestoreRequest>()
            .json_response::<types::RestoreReport>(200)
            .errors(&[404, 409, 502, 504]),
        post("/pipelines/{group}/{pipeline}/accept-gap", Operator, states::accept_gap)
            .summary("Let a pipeline that waits for its state resume from the newest checkpoint that is available")
            .json_response::<types::GapAccepted>(200)
            .errors(&[404, 409, 502]),
        get("/pipelines/{group}/{pipeline}/transfers/{transfer}/parts/{part}", Operator, states::download)
            .summary("Download a part of an exported checkpoint")
            .response(200, ResponseBody::Bytes)
            .errors(&[404, 409, 502]),
        put("/pipelines/{group}/{pipeline}/transfers/{transfer}/parts/{part}", Operator, states::upload)
            .summary("Upload the next part of a backup, of at most 16 MiB")
            .binary_body()
            .json_response::<types::TransferSize>(200)
            .errors(&[404, 409, 502]),
        get("/pipelines/{group}/{pipeline}/transfers/{transfer}/segments/{part}", Operator, states::download_segment)
            .summary("Download a segment of an exported checkpoint")
            .response(200, ResponseBody::Bytes)
            .errors(&[404, 409, 502]),
        put("/pipelines/{group}/{pipeline}/transfers/{transfer}/segments", Operator, states::upload_segment)
            .summary("Add a segment to an uploaded backup")
            .binary_body()
            .json_response::<types::TransferSize>(200)
            .errors(&[404, 409, 502]),
        post("/pipelines/{group}/{pipeline}/transfers/{transfer}/restore", Operator, states::restore_transfer)
            .summary("Restore a pipeline from an uploaded backup")
            .body::<types::RestoreOptions>()
            .json_response::<types::RestoreReport>(200)
            .errors(&[404, 409, 502, 504]),
        delete("/pipelines/{group}/{pipeline}/transfers/{transfer}", Operator, states::discard)
            .summary("Discard a transfer")
            .json_response::<types::Deleted>(200)
            .errors(&[404, 502]),
        get("/migrations", Viewer, migrations::list)
            .summary("List migrations")
            .query::<Page>()
            .json_response::<types::MigrationList>(200),
        get("/migrations/{id}", Viewer, migrations::show)
            .summary("Get a migration")
            .json_response::<types::MigrationView>(200)
            .errors(&[404]),
        post("/rebalance", Operator, migrations::rebalance)
            .summary("Rebalance pipelines across workers with as few migrations as possible")
            .json_response::<types::Rebalanced>(200)
            .errors(&[409, 503]),
    ]
}

fn alarm_routes() -> Routes {
    vec![
        get("/pipelines/{group}/{pipeline}/alarms", Viewer, alarms::list)
            .summary("List the alarms of a pipeline")
            .query::<types::AlarmQuery>()
            .json_response::<types::AlarmList>(200)
            .errors(&[404, 409, 502]),
        post("/pipelines/{group}/{pipeline}/alarms/commands", Operator, alarms::command)
            .summary("Acknowledge, shelve or unshelve an alarm")
            .body::<types::AlarmCommandRequest>()
            .json_response::<types::AlarmCommandResponse>(200)
            .errors(&[404, 409, 502, 503]),
    ]
}

/// The dead-letter routes, for a pipeline or for a group with a single pipeline.
fn dead_letter_routes() -> Routes {
    let of = |path: &str| {
        [
            get(path, Viewer, letters::list)
                .summary("List dead letters")
                .query::<types::Selection>()
                .json_response::<types::LetterList>(200)
                .errors(&[404, 502]),
            delete(path, Operator, letters::clear)
                .summary("Delete dead letters")
                .query::<types::Selection>()
                .json_response::<types::LettersCleared>(200)
                .errors(&[404, 502]),
            post(&format!("{path}/replay"), Operator, letters::replay)
                .summary("Replay dead letters")
                .optional_body::<types::ReplayRequest>()
                .json_response::<types::Replayed>(200)
                .errors(&[404, 409, 502, 504]),
        ]
    };
    ["/pipelines/{group}/{pipeline}/dlq", "/pipeline-groups/{id}/dlq"].into_iter().flat_map(of).collect()
}

fn connector_routes() -> Routes {
    vec![
        get("/connectors", Viewer, connectors::list)
            .summary("List registered connectors")
            .query::<Page>()
            .json_response::<types::RegisteredConnectors>(200),
        post("/connectors", Operator, connectors::create)
            .summary("Register a connector (idempotent)")
            .body::<types::ConnectorView>()
            .json_response::<types::ConnectorView>(201)
            .json_response::<types::ConnectorView>(200)
            .errors(&[409, 503]),
        get("/connectors/{name}", Viewer, connectors::show)
            .summary("Get a connector, with secrets redacted")
            .json_response::<types::ConnectorView>(200)
            .errors(&[404]),
        put("/connectors/{name}", Operator, connectors::update)
            .summary("Update a connector and the groups that use it")
            .query::<types::EditOptions>()
            .body::<types::ConnectorUpdate>()
            .json_response::<types::ConnectorView>(200)
            .errors(&[404, 409, 503]),
        post("/connectors/{name}/test", Operator, connectors::test)
            .summary("Test whether the workers can use a connector")
            .json_response::<types::ConnectorTests>(200)
            .errors(&[404, 502]),
        delete("/connectors/{name}", Admin, connectors::remove)
            .summary("Delete a connector that no group uses")
            .json_response::<types::Deleted>(200)
            .errors(&[404, 409, 503]),
    ]
}

fn program_routes() -> Routes {
    vec![
        post("/validate", Viewer, programs::validate)
            .summary("Check a program and return all diagnostics")
            .body::<types::ProgramText>()
            .json_response::<types::Validated>(200),
        post("/pipeline/graph", Viewer, programs::graph)
            .summary("Get the operator graph of a program")
            .body::<types::ProgramText>()
            .json_response::<types::ProgramGraph>(200),
    ]
}

fn cluster_routes() -> Routes {
    vec![
        get("/topology", Viewer, topology::topology)
            .summary("Get the cluster topology")
            .json_response::<types::ClusterTopology>(200),
        get("/summary", Viewer, summary::summary)
            .summary("Get cluster totals")
            .json_response::<types::ClusterSummary>(200),
        get("/metrics", Viewer, summary::metrics)
            .summary("Get the counters of all replicas")
            .json_response::<types::ClusterMetrics>(200),
        get("/scaling", Viewer, super::autoscaler::advice)
            .summary("Get the recommended number of workers")
            .json_response::<types::ScalingAdvice>(200),
        get("/raft", Viewer, raft::view)
            .summary("List the coordinators and their Raft roles")
            .query::<types::ProbeOptions>()
            .json_response::<types::RaftView>(200),
        post("/members", Admin, members::add)
            .summary("Add a running coordinator, and wait until it votes")
            .body::<types::AddMemberRequest>()
            .json_response::<types::MemberList>(200)
            .errors(&[409, 503]),
        delete("/members/{id}", Admin, members::remove)
            .summary("Remove a coordinator, unless the others would have no quorum")
            .json_response::<types::MemberList>(200)
            .errors(&[404, 409, 503]),
        get("/prometheus", Viewer, metrics::exposition)
            .summary("Get Prometheus metrics")
            .response(200, ResponseBody::Metrics),
    ]
}

/// Unsupported routes that compatible coordinators offer under the cluster prefix.
fn unsupported_routes() -> Routes {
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
const UNSUPPORTED_PATHS: [&str; 9] = [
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
