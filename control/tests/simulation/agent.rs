//! A simulated worker: the agent of a real one with its copies of checkpoints, and an engine whose pipelines are models.

use crate::simulation::broker::Broker;
use crate::simulation::coordinator;
use crate::simulation::copies_disk::CopiesDisk;
use crate::simulation::defects::Defect;
use crate::simulation::engine::ModelEngine;
use crate::simulation::net::Host;
use axum::Router;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use hyper::Method;
use rarog_control::agent::copies::{CopyStore, CopyVerdict, ObjectCopies, ObjectStores};
use rarog_control::agent::{Agent, AgentConfig};
use rarog_control::api::server::serve;
use rarog_control::model::ids::{CoordinatorId, Uuid, WorkerId};
use rarog_control::model::state::Capacity;
use rarog_control::seams::memory_objects::MemoryObjects;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tower::ServiceExt;

/// Where workers listen.
const PORT: u16 = 9000;

/// How long a worker that is told to end may take.
const LEAVE_LIMIT: Duration = Duration::from_secs(8);

/// A worker's host, as far as it outlives its crashes.
#[derive(Clone)]
pub struct WorkerHost {
    pub host: Host,
    /// Where it stores checkpoints.
    pub copies: Arc<CopiesDisk>,
    /// What takes checkpoints instead, if all workers share something.
    pub objects: Option<Arc<MemoryObjects>>,
    /// Tells its process to end.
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

/// Runs until the host crashes, or the worker was told to end and has. The first of the coordinators is its home.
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
        worker: WorkerId::new(&name),
        instance: Uuid::from_u64_pair(seams.entropy.next_u64(), seams.entropy.next_u64()),
        coordinators: coordinators.into_iter().map(coordinator::url).collect(),
        api_key: None,
        address: format!("http://{name}:{PORT}"),
        capacity: Capacity { cpu_cores: 1, pipelines_running: 0, max_pipelines: 100 },
    };
    let copies = CopyStore::open(disk.clone())?;
    let engine = Arc::new(ModelEngine::new(&name, broker, copies.clone(), seams.entropy.next_u64()));
    let listener = seams.net.listen(&format!("0.0.0.0:{PORT}")).await?;
    let agent = Agent::start(config, engine, seams, copies, objects)?;
    let (_running, stop) = watch::channel(false);
    // States of pipelines and checkpoints arrive here.
    let router = over(disk, agent.routes().into_router());
    tokio::select! {
        ended = agent.ended() => Err(ended.into()),
        () = serve(listener, router, stop, Duration::ZERO) => Err("nobody listens".into()),
        () = leave.notified() => {
            agent.shutdown(Instant::now() + LEAVE_LIMIT).await;
            Ok(())
        }
    }
}

/// The same as if no checkpoint of a former placement came too late.
async fn without_overruling(answer: Response) -> Response {
    let (head, body) = answer.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("it is in memory");
    let Ok(mut verdicts) = postcard::from_bytes::<Vec<CopyVerdict>>(&body) else {
        return Response::from_parts(head, body.into());
    };
    for it in verdicts.iter_mut().filter(|verdict| **verdict == CopyVerdict::Overruled) {
        *it = CopyVerdict::Stored;
    }
    postcard::to_stdvec(&verdicts).expect("lengths are known").into_response()
}

/// The routes of a worker with this disk: while that is slow, so are all answers.
fn over(disk: Arc<CopiesDisk>, routes: Router) -> Router {
    let answer = move |mut request: Request| {
        let delay = disk.delay();
        let routes = routes.clone();
        async move {
            if Defect::IgnoresEpoch.is_planted() && request.method() == Method::POST {
                // The newest checkpoint is looked for on behalf of nobody.
                let path = request.uri().path().rsplit_once('/').map_or("/", |(path, _)| path);
                *request.uri_mut() = format!("{path}/0").parse().expect("it was a path before");
            }
            let is_copy = *request.method() == Method::PUT && request.uri().path() == "/internal/checkpoints";
            // Half of it before anything is written.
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
