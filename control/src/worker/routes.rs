//! What a worker offers beside [`super::inspection`], which role each call needs, and what every request passes first.

use super::http::usage;
use super::http::{deploy, event, events, health, list, pipeline_metrics, prometheus, ready, reload, remove, show};
use super::{WorkerApi, flow, states};
use crate::api::auth::Access::{self, Open};
use crate::api::auth::ApiKeys;
use crate::api::auth::Role::{Operator, Viewer};
use crate::api::cors::{self, PageOrigins};
use crate::api::error::ApiError;
use crate::api::limits::RateLimit;
use crate::api::server::ClientAddress;
use crate::api::{
    AccessRules, ApiRoute, ResponseBody, RouteTable, below, delete, get, no_such_method, no_such_path, post,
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
        get("/pipelines", Viewer, list).says("All pipelines that are here").asks("Page").gives(200, "OwnPipelines"),
        post("/pipelines", Operator, deploy)
            .says("Run a program on this worker alone")
            .takes("Deploy")
            .gives(201, "Deployed")
            .fails(&[500]),
        get("/pipelines/{id}", Viewer, show).says("One pipeline").gives(200, "OwnPipeline").fails(&[404]),
        delete("/pipelines/{id}", Operator, remove)
            .says("End a pipeline that was deployed here")
            .gives(200, "Deleted")
            .fails(&[404, 409, 500]),
        post("/pipelines/{id}/events", Operator, event)
            .says("Put an event into a pipeline")
            .takes("Event")
            .gives(200, "EventTaken")
            .fails(&[404, 409]),
        post("/pipelines/{id}/events-batch", Operator, events)
            .says("Put many events into a pipeline")
            .takes("Events")
            .gives(200, "EventsTaken")
            .fails(&[404, 409]),
        post("/pipelines/{id}/reload", Operator, reload)
            .says("Run another program in place of one")
            .takes("Program")
            .gives(200, "Reloaded")
            .fails(&[404, 409, 500]),
        get("/pipelines/{id}/metrics", Viewer, pipeline_metrics)
            .says("What a pipeline has done")
            .gives(200, "PipelineMetrics")
            .fails(&[404]),
        get("/flows", Viewer, flow::flows).says("What each pipeline does at the moment").gives(200, "Flows"),
        get("/usage", Viewer, usage).says("What this worker has done, and what it may").gives(200, "Usage"),
        post("/pipelines/{id}/checkpoint", Operator, states::checkpoint)
            .says("Copy what the operators of a pipeline hold")
            .gives(200, "CheckpointTaken")
            .fails(&[404, 409, 413, 504]),
        post("/pipelines/{id}/restore", Operator, states::restore)
            .says("Put a copy back")
            .takes("Restore")
            .gives(200, "Restored")
            .fails(&[404, 409, 504]),
    ];
    let mut routes = below("/api/v1", own);
    routes.extend([
        get("/health", Open, health).says("How the worker is, from memory").gives(200, "WorkerHealth"),
        get("/health/live", Open, health).says("Is the process there?").gives(200, "WorkerHealth"),
        get("/health/started", Open, health).says("Has it started?").gives(200, "WorkerHealth"),
        get("/health/ready", Open, ready).says("Is a coordinator connected?").gives(200, "Probe").fails(&[503]),
        get("/ready", Open, ready).says("Is a coordinator connected?").gives(200, "Probe").fails(&[503]),
        get("/metrics", Open, prometheus).says("Metrics for Prometheus").answers(200, ResponseBody::Metrics),
    ]);
    routes
}

/// `/metrics` alone.
pub fn metrics_routes(worker: Arc<WorkerApi>) -> Router {
    let metrics = get("/metrics", Open, prometheus);
    RouteTable::new(vec![metrics], worker).into_router().fallback(no_such_path)
}

/// What every request passes first, and what is said where nothing is.
pub fn guarded(served: RouteTable, keys: ApiKeys, origins: PageOrigins, rate: Arc<RateLimit>) -> Router {
    let gate = RouteAccess { keys, origins, rate, rules: served.rules() };
    let router = served.into_router().fallback(no_such_path).method_not_allowed_fallback(no_such_method);
    router.layer(from_fn_with_state(Arc::new(gate), pass))
}

/// What the gate goes by.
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
        // Other workers are not limited: their load does not depend on strangers.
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
