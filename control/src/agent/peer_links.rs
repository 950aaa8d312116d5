//! Connections between the workers of one pipeline.
//!
//! A link is an HTTP upgrade on the REST port of a worker, so it has the authentication and TLS of that port. What it
//! carries is up to the executor.

use super::executor::Executor;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::response::IntoResponse;
use hyper_util::rt::TokioIo;
use rarog_api::auth::{Access, ApiKeys, KEY_HEADER};
use rarog_api::coordinator_rpc::OwnershipCheck;
use rarog_api::error::ApiError;
use rarog_api::extract::{ClusterKeyHolder, ServerProof};
use rarog_api::http_client::HttpClient;
use rarog_api::seams::BoxStream;
use rarog_api::wire::PeerWorker;
use rarog_api::{RouteTable, get};
use rarog_copies::CheckpointReplicator;
use rarog_model::ids::WorkerId;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::watch;

const LINK_PATH: &str = "/internal/links";
const LINK_PROTOCOL: &str = "rarog-link";

/// The resources that an executor needs to compute a pipeline together with other workers.
#[derive(Clone)]
pub struct PeerLinks {
    /// The name of the local worker.
    pub worker: WorkerId,
    /// The other workers that are alive.
    pub peers: watch::Receiver<Vec<PeerWorker>>,
    pub ownership: Arc<dyn OwnershipCheck>,
    /// Stores and reads the parts of checkpoints.
    pub checkpoints: CheckpointReplicator,
    /// Drives the connections.
    pub runtime: Handle,
    pub(super) http: HttpClient,
}

impl PeerLinks {
    /// Opens a connection, which the other worker's executor gets in [`Executor::accept_link`].
    pub async fn connect(&self, peer: &PeerWorker) -> Result<BoxStream, String> {
        let key = peer.api_key.as_ref().map(|key| (KEY_HEADER, key.expose()));
        let headers: Vec<_> = [("connection", "upgrade"), ("upgrade", LINK_PROTOCOL)].into_iter().chain(key).collect();
        self.http.upgrade(&peer.url, LINK_PATH, &headers).await
    }
}

struct LinkAcceptor {
    executor: Arc<dyn Executor>,
    keys: ApiKeys,
}

impl ClusterKeyHolder for LinkAcceptor {
    fn accepts_key(&self, given: Option<&str>) -> bool {
        self.keys.is_admin(given)
    }
}

pub(super) fn routes(executor: Arc<dyn Executor>, keys: ApiKeys) -> RouteTable {
    RouteTable::new(vec![get(LINK_PATH, Access::Servers, accept)], Arc::new(LinkAcceptor { executor, keys }))
}

async fn accept(
    _: ServerProof,
    State(acceptor): State<Arc<LinkAcceptor>>,
    request: Request,
) -> Result<impl IntoResponse, ApiError> {
    if request.headers().get(UPGRADE).is_none_or(|protocol| protocol != LINK_PROTOCOL) {
        return Err(ApiError::bad_request(format!("this endpoint requires an upgrade to {LINK_PROTOCOL}")));
    }
    tokio::spawn(async move {
        match hyper::upgrade::on(request).await {
            Ok(stream) => acceptor.executor.accept_link(Box::new(TokioIo::new(stream))),
            Err(error) => tracing::debug!(%error, "cannot upgrade a connection"),
        }
    });
    Ok((StatusCode::SWITCHING_PROTOCOLS, [(CONNECTION, "upgrade"), (UPGRADE, LINK_PROTOCOL)]))
}
