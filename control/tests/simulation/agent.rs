//! A simulated worker: the real agent and checkpoint store, with a model executor.

use crate::simulation::broker::Broker;
use crate::simulation::coordinator;
use crate::simulation::copies_disk::CopiesDisk;
use crate::simulation::defects::Defect;
use crate::simulation::executor::ModelExecutor;
use crate::simulation::net::Host;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use hyper::Method;
use rarog_api::seams::memory_objects::MemoryObjects;
use rarog_api::server::serve;
use rarog_control::agent::{Agent, AgentConfig};
use rarog_copies::{CopyStore, CopyVerdict, ObjectCopies, ObjectStores};
use rarog_model::ids::{CoordinatorId, Uuid, WorkerId};
use rarog_model::state::Capacity;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tower::ServiceExt;

/// Where workers listen.
const PORT: u16 = 9000;

/// Timeout for a worker's graceful shutdown.
const LEAVE_LIMIT: Duration = Duration::from_secs(8);

/// The parts of a worker's host that survive crashes.
#[derive(Clone)]
pub struct WorkerHost {
    pub host: Host,
    /// Where it stores checkpoints.
    pub copies: Arc<CopiesDisk>,
    /// The shared object store, if checkpoints go there instead.
    pub objects: Option<Arc<MemoryObjects>>,
    /// Triggers a graceful shutdown.
    pub leave: Arc<Notify>,
}

impl WorkerHost {
    fn objects(&self) -> ObjectStores {
        let copies = |store: &Arc<MemoryObjects>| {
            ObjectCopies::new(WorkerId::new("memory://"), store.clone(), self.host.seams().entropy)
        };
        ObjectStores { target: self.objects.as_ref().map(copies), ..ObjectStores::default() }
    }
}

/// Runs until the host crashes or the worker shuts down. It connects to the first of `coordinators` first.
pub async fn run(
    name: String,
    coordinators: Vec<CoordinatorId>,
    worker: WorkerHost,
    broker: Arc<Broker>,
) -> turmoil::Result {
    let objects = worker.objects();
    let WorkerHost { host, copies: disk, leave, .. } = worker;
    let seams = host.seams();
    let config = AgentConfig {
        zone: None,
        worker: WorkerId::new(&name),
        instance: Uuid::from_u64_pair(seams.entropy.next_u64(), seams.entropy.next_u64()),
        coordinators: coordinators.into_iter().map(coordinator::url).collect(),
        keys: Default::default(),
        address: format!("http://{name}:{PORT}"),
        capacity: Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 100 },
    };
    let copies = CopyStore::open(disk.clone())?;
    let executor = Arc::new(ModelExecutor::new(&name, broker, copies.clone(), seams.entropy.next_u64()));
    let listener = seams.net.listen(&format!("0.0.0.0:{PORT}")).await?;
    let agent = Agent::start(config, executor, seams, copies, objects)?;
    let (_running, stop) = watch::channel(false);
    // These routes receive pipeline states and checkpoints.
    let router = with_disk_latency(disk, agent.routes().into_router());
    tokio::select! {
        ended = agent.ended() => Err(ended.into()),
        () = serve(listener, router, stop, Duration::ZERO) => Err("nobody listens".into()),
        () = leave.notified() => {
            agent.shutdown(Instant::now() + LEAVE_LIMIT).await;
            Ok(())
        }
    }
}

/// Rewrites a response so that checkpoints of superseded placements appear to be accepted.
async fn without_overruling(answer: Response) -> Response {
    let (head, body) = answer.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("it is in memory");
    let Ok(mut verdicts) = postcard::from_bytes::<Vec<CopyVerdict>>(&body) else {
        return Response::from_parts(head, body.into());
    };
    for it in verdicts.iter_mut().filter(|verdict| **verdict == CopyVerdict::Overruled) {
        *it = CopyVerdict::Stored;
    }
    postcard::to_vec(&verdicts).expect("lengths are known").into_response()
}

/// Wraps a worker's routes so that a slow disk delays all responses.
fn with_disk_latency(disk: Arc<CopiesDisk>, routes: Router) -> Router {
    let answer = move |mut request: Request| {
        let delay = disk.delay();
        let routes = routes.clone();
        async move {
            if Defect::IgnoresEpoch.is_planted() && request.method() == Method::POST {
                // Query the latest checkpoint with epoch 0, which fences no earlier placement.
                let path = request.uri().path().rsplit_once('/').map_or("/", |(path, _)| path);
                *request.uri_mut() = format!("{path}/0").parse().expect("it was a path before");
            }
            let is_copy = *request.method() == Method::PUT && request.uri().path() == "/internal/checkpoints";
            // Half of the delay comes before the write.
            sleep(delay / 2).await;
            let answer = routes.oneshot(request).await;
            sleep(delay / 2).await;
            match answer {
                Ok(answer) if is_copy && Defect::IgnoresEpoch.is_planted() => Ok(without_overruling(answer).await),
                answer => answer,
            }
        }
    };
    Router::new().fallback_service(tower::service_fn(answer))
}
