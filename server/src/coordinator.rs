//! Starts a coordinator with its web UI and, in Kubernetes, its controller.

use axum::Router;
use axum::http::Method;
use futures_util::future::{OptionFuture, join_all};
use rarog_api::http_client::HttpClient;
use rarog_api::seams::{Net, Pending, Seams, real};
use rarog_api::server_error::ServerError;
use rarog_control::coordinator::{Coordinator, CoordinatorConfig};
use rarog_control::kubernetes::CoordinatorPod;
use rarog_control::raft::Consensus;
use rarog_ui::{END_SESSION_PATH, SessionPeers, UiSettings};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Timeout for graceful shutdown.
const GRACE: Duration = Duration::from_secs(8);
/// The number of runtime threads. There are several so that compilation cannot block latency-sensitive work.
const THREADS: usize = 4;

pub struct CoordinatorSettings {
    pub config: CoordinatorConfig,
    /// If set, it determines the node id and the peers.
    pub pod: Option<CoordinatorPod>,
    /// The port on which the other pods listen.
    pub port: u16,
    /// Defaults to `rarog-data/coordinator-<node id>`.
    pub data_dir: Option<PathBuf>,
    pub net: Arc<dyn Net>,
}

/// Runs a coordinator until `stop` is notified.
pub fn run(settings: CoordinatorSettings, stop: &Notify) -> Result<(), ServerError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
    let runtime = runtime.map_err(|error| ServerError::failed(format!("cannot start: {error}")))?;
    let result = runtime.block_on(until_stopped(settings, stop));
    runtime.shutdown_background();
    result
}

/// Tells the users of `PipelineGroup` resources that their coordinators are being removed.
pub fn release_resources(pod: &CoordinatorPod) -> Result<(), ServerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| ServerError::failed(format!("cannot start: {error}")))?.block_on(pod.release_resources());
    Ok(())
}

struct OtherCoordinators {
    /// Set once the coordinator has started.
    consensus: OnceLock<Consensus>,
    http: HttpClient,
}

impl fmt::Debug for OtherCoordinators {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OtherCoordinators")
    }
}

impl SessionPeers for OtherCoordinators {
    fn cluster(&self) -> Option<String> {
        Some(self.consensus.get()?.cluster()?.to_string())
    }

    fn end(&self, id: &str) -> Pending<'static, ()> {
        const TIMEOUT: Duration = Duration::from_secs(1);
        let others = self
            .consensus
            .get()
            .into_iter()
            .flat_map(|own| own.members().into_iter().filter(|of| of.node != own.node()));
        let requests = others.map(|member| {
            let http = self.http.clone();
            let body = id.to_owned().into();
            async move {
                if let Err(error) = http.request(&member.url, Method::POST, END_SESSION_PATH, &[], body, TIMEOUT).await
                {
                    tracing::warn!(%error, "cannot pass a logout on to coordinator {}", member.node);
                }
            }
        });
        let all = join_all(requests);
        Box::pin(async move { drop(all.await) })
    }
}

async fn until_stopped(settings: CoordinatorSettings, stop: &Notify) -> Result<(), ServerError> {
    let CoordinatorSettings { mut config, pod, port, data_dir, net } = settings;
    config.node = pod.as_ref().map_or(config.node, |pod| pod.node);
    let default = || PathBuf::from(format!("rarog-data/coordinator-{}", config.node));
    let folder = data_dir.unwrap_or_else(default);
    let seams = real::seams(&folder).map_err(|error| ServerError::at_startup(&error))?;
    let seams = Seams { net, ..seams };
    if let Some(pod) = &pod {
        tokio::select! {
            found = pod.find_peers(&mut config, &*seams.disk, seams.net.scheme(), port) => found?,
            () = stop.notified() => return Ok(()),
        }
    }
    let keys = config.keys.clone();
    let peers = Arc::new(OtherCoordinators { consensus: OnceLock::new(), http: HttpClient::new(seams.net.clone()) });
    let mut own_api = Router::new();
    let pages = UiSettings {
        keys: config.keys.clone(),
        origins: config.origins(),
        is_secure: seams.net.scheme() == "https",
        peers: Some(peers.clone()),
        ..UiSettings::default()
    };
    let coordinator = Coordinator::start_with(config, seams, |rest| {
        own_api = rest.clone();
        rarog_ui::beside(rest, pages)
    });
    let coordinator = coordinator.await.map_err(|error| ServerError::at_startup(&error))?;
    peers.consensus.get_or_init(|| coordinator.consensus().clone());
    let fatal_error = tokio::select! {
        () = stop.notified() => None,
        Some(()) = OptionFuture::from(pod.as_ref().map(|pod| pod.run(&coordinator, own_api, keys))) => None,
        reason = coordinator.until_given_up() => Some(reason),
    };
    if timeout(GRACE, coordinator.shutdown()).await.is_err() {
        tracing::warn!("shutdown timed out");
    }
    // Exit with an error, so that the supervisor restarts the process.
    fatal_error.map_or(Ok(()), |reason| Err(ServerError::failed(reason)))
}
