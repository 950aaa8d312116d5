//! The worker's routes other than [`super::inspection`], their required roles, and the access middleware.

use super::http::usage;
use super::http::{deploy, event, events, health, list, pipeline_metrics, prometheus, ready, reload, remove, show};
use super::{WorkerApi, connector_test, flow, letters, states, transfers};
use crate::api::auth::Access::{self, Open};
use crate::api::auth::ApiKeys;
use crate::api::auth::Role::{Operator, Viewer};
use crate::api::cors::{self, PageOrigins};
use crate::api::error::ApiError;
use crate::api::limits::RateLimit;
use crate::api::page::Page;
use crate::api::server::ClientAddress;
use crate::api::types;
use crate::api::{
    AccessRules, ApiRoute, ResponseBody, RouteTable, below, delete, get, no_such_method, no_such_path, post, put,
};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use std::sync::Arc;
use tokio::time::Instant;

pub fn routes() -> Vec<ApiRoute<Arc<WorkerApi>>> {
    let own = vec![
        get("/pipelines", Viewer, list)
            .says("List the pipelines on this worker")
            .asks::<Page>()
            .gives::<types::LocalPipelineList>(200),
        post("/pipelines", Operator, deploy)
            .says("Deploy a program directly to this worker")
            .takes::<types::DeployRequest>()
            .gives::<types::PipelineDeployed>(201)
            .fails(&[500]),
        get("/pipelines/{id}", Viewer, show).says("Get a pipeline").gives::<types::LocalPipeline>(200).fails(&[404]),
        delete("/pipelines/{id}", Operator, remove)
            .says("Delete a directly deployed pipeline")
            .gives::<types::Deleted>(200)
            .fails(&[404, 409, 500]),
        post("/pipelines/{id}/events", Operator, event)
            .says("Inject an event into a pipeline")
            .takes::<types::InjectedEvent>()
            .gives::<types::EventAccepted>(200)
            .fails(&[404, 409]),
        post("/pipelines/{id}/events-batch", Operator, events)
            .says("Inject a batch of events into a pipeline")
            .takes::<types::InjectedEvents>()
            .gives::<types::EventsAccepted>(200)
            .fails(&[404, 409]),
        post("/pipelines/{id}/reload", Operator, reload)
            .says("Replace the program of a pipeline")
            .takes::<types::ProgramText>()
            .gives::<types::PipelineReloaded>(200)
            .fails(&[404, 409, 500]),
        get("/pipelines/{id}/metrics", Viewer, pipeline_metrics)
            .says("Get the counters of a pipeline")
            .gives::<types::LocalPipelineMetrics>(200)
            .fails(&[404]),
        get("/flows", Viewer, flow::flows).says("Get the live counters of all pipelines").gives::<types::FlowList>(200),
        post("/connector-tests", Operator, connector_test::test)
            .says("Test whether this worker can use a connector")
            .takes::<types::ConnectorView>()
            .gives::<types::ConnectorTest>(200),
        get("/dlq", Viewer, letters::owners)
            .says("List the pipelines whose dead letters this worker stores")
            .gives::<types::LetterOwners>(200)
            .fails(&[500]),
        get("/usage", Viewer, usage).says("Get the totals and limits of this worker").gives::<types::WorkerUsage>(200),
        post("/pipelines/{id}/checkpoint", Operator, states::checkpoint)
            .says("Export a checkpoint of a pipeline")
            .asks::<types::ExportOptions>()
            .gives::<types::CheckpointTaken>(200)
            .fails(&[404, 409, 413, 504]),
        post("/pipelines/{id}/restore", Operator, states::restore)
            .says("Restore a pipeline from an exported checkpoint")
            .takes::<types::RestoreRequest>()
            .gives::<types::RestoreReport>(200)
            .fails(&[404, 409, 504]),
        get("/pipelines/{id}/transfers/{transfer}/parts/{part}", Operator, transfers::download)
            .says("Download a part of an exported checkpoint")
            .answers(200, ResponseBody::Bytes)
            .fails(&[409]),
        put("/pipelines/{id}/transfers/{transfer}/parts/{part}", Operator, transfers::upload)
            .says("Upload the next part of a backup, of at most 16 MiB")
            .takes_bytes()
            .gives::<types::TransferSize>(200)
            .fails(&[404, 409]),
        post("/pipelines/{id}/transfers/{transfer}/restore", Operator, states::restore_transfer)
            .says("Restore a pipeline from an uploaded backup")
            .takes::<types::RestoreOptions>()
            .gives::<types::RestoreReport>(200)
            .fails(&[404, 409, 504]),
        delete("/pipelines/{id}/transfers/{transfer}", Operator, transfers::discard)
            .says("Discard a transfer")
            .gives::<types::Deleted>(200),
    ];
    let mut routes = below("/api/v1", own);
    routes.extend([
        get("/health", Open, health).says("Get worker health").gives::<types::WorkerHealthReport>(200),
        get("/health/live", Open, health).says("Liveness probe").gives::<types::WorkerHealthReport>(200),
        get("/health/started", Open, health).says("Startup probe").gives::<types::WorkerHealthReport>(200),
        get("/health/ready", Open, ready)
            .says("Readiness probe: succeeds while a coordinator is connected")
            .gives::<types::Probe>(200)
            .fails(&[503]),
        get("/ready", Open, ready)
            .says("Readiness probe: succeeds while a coordinator is connected")
            .gives::<types::Probe>(200)
            .fails(&[503]),
        get("/metrics", Open, prometheus).says("Get Prometheus metrics").answers(200, ResponseBody::Metrics),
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
    router.layer(from_fn_with_state(Arc::new(gate), pass))
}

/// Configuration of the access middleware.
struct RouteAccess {
    keys: ApiKeys,
    origins: PageOrigins,
    rate: Arc<RateLimit>,
    rules: AccessRules,
}

async fn pass(State(gate): State<Arc<RouteAccess>>, request: Request, next: Next) -> Response {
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
            Ok(()) => next.run(request).await,
            Err(error) => error.into_response(),
        }
    })
    .await
}
