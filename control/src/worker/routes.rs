//! The worker's routes other than [`super::inspection`], their required roles, and the access middleware.

use super::http::{deploy, health, list, pipeline_metrics, prometheus, ready, reload, remove, show, usage};
use super::{WorkerApi, connector_test, flow, inject, letters, states, transfers};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use rarog_api::auth::Access::{self, Open};
use rarog_api::auth::ApiKeys;
use rarog_api::auth::Role::{Operator, Viewer};
use rarog_api::cors::{self, PageOrigins};
use rarog_api::error::ApiError;
use rarog_api::limits::RateLimit;
use rarog_api::page::Page;
use rarog_api::revocation::while_admitted;
use rarog_api::server::ClientAddress;
use rarog_api::{
    AccessRules, ApiRoute, ResponseBody, RouteTable, delete, get, no_such_method, no_such_path, post, put, types,
    with_prefix,
};
use std::sync::Arc;
use tokio::time::Instant;

pub fn routes() -> Vec<ApiRoute<Arc<WorkerApi>>> {
    let own = vec![
        get("/pipelines", Viewer, list)
            .summary("List the pipelines on this worker")
            .query::<Page>()
            .json_response::<types::LocalPipelineList>(200),
        post("/pipelines", Operator, deploy)
            .summary("Deploy a program directly to this worker")
            .body::<types::DeployRequest>()
            .json_response::<types::PipelineDeployed>(201)
            .errors(&[500]),
        get("/pipelines/{id}", Viewer, show)
            .summary("Get a pipeline")
            .json_response::<types::LocalPipeline>(200)
            .errors(&[404]),
        delete("/pipelines/{id}", Operator, remove)
            .summary("Delete a directly deployed pipeline")
            .json_response::<types::Deleted>(200)
            .errors(&[404, 409, 500]),
        post("/pipelines/{id}/events", Operator, inject::event)
            .summary("Inject an event into a pipeline")
            .query::<types::InjectOptions>()
            .body::<types::InjectedEvent>()
            .json_response::<types::EventAccepted>(200)
            .errors(&[404, 409, 503]),
        post("/pipelines/{id}/events-batch", Operator, inject::events)
            .summary("Inject a batch of events into a pipeline")
            .query::<types::InjectOptions>()
            .body::<types::InjectedEvents>()
            .json_response::<types::EventsAccepted>(200)
            .errors(&[404, 409, 503]),
        post("/pipelines/{id}/reload", Operator, reload)
            .summary("Replace the program of a pipeline")
            .body::<types::ProgramText>()
            .json_response::<types::PipelineReloaded>(200)
            .errors(&[404, 409, 500]),
        get("/pipelines/{id}/metrics", Viewer, pipeline_metrics)
            .summary("Get the counters of a pipeline")
            .json_response::<types::LocalPipelineMetrics>(200)
            .errors(&[404]),
        get("/flows", Viewer, flow::flows)
            .summary("Get the live counters of all pipelines")
            .json_response::<types::FlowList>(200),
        post("/connector-tests", Operator, connector_test::test)
            .summary("Test whether this worker can use a connector")
            .body::<types::ConnectorView>()
            .json_response::<types::ConnectorTest>(200),
        post("/holder-tests", Operator, states::test_holders),
        post("/pipelines/{id}/accept-gap", Operator, states::accept_gap),
        get("/dlq", Viewer, letters::owners)
            .summary("List the pipelines whose dead letters this worker stores")
            .json_response::<types::LetterOwners>(200)
            .errors(&[500]),
        get("/usage", Viewer, usage)
            .summary("Get the totals and limits of this worker")
            .json_response::<types::WorkerUsage>(200),
        post("/pipelines/{id}/checkpoint", Operator, states::checkpoint)
            .summary("Export a checkpoint of a pipeline")
            .query::<types::ExportOptions>()
            .json_response::<types::CheckpointTaken>(200)
            .errors(&[404, 409, 413, 504]),
        post("/pipelines/{id}/restore", Operator, states::restore)
            .summary("Restore a pipeline from an exported checkpoint")
            .body::<types::RestoreRequest>()
            .json_response::<types::RestoreReport>(200)
            .errors(&[404, 409, 504]),
        get("/pipelines/{id}/transfers/{transfer}/parts/{part}", Operator, transfers::download)
            .summary("Download a part of an exported checkpoint")
            .response(200, ResponseBody::Bytes)
            .errors(&[409]),
        put("/pipelines/{id}/transfers/{transfer}/parts/{part}", Operator, transfers::upload)
            .summary("Upload the next part of a backup, of at most 16 MiB")
            .binary_body()
            .json_response::<types::TransferSize>(200)
            .errors(&[404, 409]),
        get("/pipelines/{id}/transfers/{transfer}/segments/{part}", Operator, transfers::download_segment)
            .summary("Download a segment of an exported checkpoint")
            .response(200, ResponseBody::Bytes)
            .errors(&[409]),
        put("/pipelines/{id}/transfers/{transfer}/segments", Operator, transfers::upload_segment)
            .summary("Add a segment to an uploaded backup")
            .binary_body()
            .json_response::<types::TransferSize>(200)
            .errors(&[404, 409]),
        post("/pipelines/{id}/transfers/{transfer}/restore", Operator, states::restore_transfer)
            .summary("Restore a pipeline from an uploaded backup")
            .body::<types::RestoreOptions>()
            .json_response::<types::RestoreReport>(200)
            .errors(&[404, 409, 504]),
        delete("/pipelines/{id}/transfers/{transfer}", Operator, transfers::discard)
            .summary("Discard a transfer")
            .json_response::<types::Deleted>(200),
    ];
    let mut routes = with_prefix("/api/v1", own);
    routes.extend([
        get("/health", Open, health).summary("Get worker health").json_response::<types::WorkerHealthReport>(200),
        get("/health/live", Open, health).summary("Liveness probe").json_response::<types::WorkerHealthReport>(200),
        get("/health/started", Open, health).summary("Startup probe").json_response::<types::WorkerHealthReport>(200),
        get("/health/ready", Open, ready)
            .summary("Readiness probe: succeeds while a coordinator is connected")
            .json_response::<types::Probe>(200)
            .errors(&[503]),
        get("/ready", Open, ready)
            .summary("Readiness probe: succeeds while a coordinator is connected")
            .json_response::<types::Probe>(200)
            .errors(&[503]),
        get("/metrics", Open, prometheus).summary("Get Prometheus metrics").response(200, ResponseBody::Metrics),
    ]);
    routes
}

/// Builds a router with only `/metrics`.
pub fn metrics_routes(worker: Arc<WorkerApi>) -> Router {
    let metrics = get("/metrics", Open, prometheus);
    RouteTable::new(vec![metrics], worker).into_router().fallback(no_such_path)
}

/// Adds the access middleware and the 404 and 405 fallbacks.
pub fn guarded(served: RouteTable, keys: ApiKeys, origins: PageOrigins, rate: Arc<RateLimit>) -> Router {
    let gate = RouteAccess { keys, origins, rate, rules: served.rules() };
    let router = served.into_router().fallback(no_such_path).method_not_allowed_fallback(no_such_method);
    router.layer(from_fn_with_state(Arc::new(gate), check_access))
}

/// Configuration of the access middleware.
struct RouteAccess {
    keys: ApiKeys,
    origins: PageOrigins,
    rate: Arc<RateLimit>,
    rules: AccessRules,
}

async fn check_access(State(gate): State<Arc<RouteAccess>>, request: Request, next: Next) -> Response {
    cors::around(&gate.origins, request, async |request| {
        let access = gate.rules.access(&request);
        let changes = ![Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
        // Worker-to-worker requests are not rate-limited, since external clients do not control their volume.
        if changes && access != Access::Servers {
            let peer = request.extensions().get::<ClientAddress>().map_or("", |peer| peer.ip());
            if let Err(wait) = gate.rate.take(peer, Instant::now()) {
                return ApiError::rate_limited(wait).into_response();
            }
        }
        let headers = request.headers();
        let is_admitted = gate.origins.check_name(access, &gate.keys, headers);
        match is_admitted.and_then(|()| gate.keys.admit(access, headers)) {
            Ok(()) => while_admitted(&gate.keys, access, request, |request| next.run(request)).await,
            Err(error) => error.into_response(),
        }
    })
    .await
}
