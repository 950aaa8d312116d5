//! `rarog coordinator`: runs a coordinator process.

use super::keys::keys;
use super::kubernetes::CoordinatorPod;
use super::{cannot_start, logging, signals, tls};
use crate::args::CoordinatorArgs;
use crate::connector_kinds;
use crate::failure::Failure;
use crate::trial::TrialProcess;
use axum::Router;
use futures_util::future::OptionFuture;
use rarog_control::coordinator::{Coordinator, CoordinatorConfig};
use rarog_control::model::ids::CoordinatorId;
use rarog_control::raft::Timings;
use rarog_control::seams::{Seams, real};
use rarog_ui::UiSettings;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for graceful shutdown.
const GRACE: Duration = Duration::from_secs(8);
/// The number of runtime threads. There are several so that compilation cannot block latency-sensitive work.
const THREADS: usize = 4;

/// Runs a coordinator until it is stopped.
pub fn run(args: &CoordinatorArgs) -> Result<(), Failure> {
    if let Some(option) = args.unsupported.given() {
        return Err(Failure::usage(format!("{option} is not supported by this build; remove it")));
    }
    logging::start(args.log_format).map_err(Failure::usage)?;
    let config = config(args)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
    let runtime = runtime.map_err(|error| Failure::failed(format!("cannot start: {error}")))?;
    let result = runtime.block_on(until_stopped(args, config));
    runtime.shutdown_background();
    result
}

async fn until_stopped(args: &CoordinatorArgs, mut config: CoordinatorConfig) -> Result<(), Failure> {
    let stop = signals::first().map_err(Failure::failed)?;
    let pod = CoordinatorPod::of(args)?;
    config.node = pod.as_ref().map_or(config.node, |pod| pod.node);
    let default = || PathBuf::from(format!("rarog-data/coordinator-{}", config.node));
    let folder = args.raft_data_dir.clone().unwrap_or_else(default);
    let seams = real::seams(&folder).map_err(|error| cannot_start(&error))?;
    let seams = Seams { net: tls::of_coordinator(&args.tls)?, ..seams };
    if let Some(pod) = &pod {
        tokio::select! {
            found = pod.find_peers(&mut config, &*seams.disk, seams.net.scheme(), args.port) => found?,
            () = stop.notified() => return Ok(()),
        }
    }
    let key = config.keys.admin().cloned();
    let mut own_api = Router::new();
    let pages = UiSettings {
        keys: config.keys.clone(),
        origins: config.origins(),
        is_secure: args.tls.tls_cert.is_some(),
        draft: None,
    };
    let coordinator = Coordinator::start_with(config, seams, |rest| {
        own_api = rest.clone();
        rarog_ui::beside(rest, pages)
    });
    let coordinator = coordinator.await.map_err(|error| cannot_start(&error))?;
    let fatal_error = tokio::select! {
        () = stop.notified() => None,
        Some(()) = OptionFuture::from(pod.as_ref().map(|pod| pod.run(&coordinator, own_api, key))) => None,
        reason = coordinator.until_given_up() => Some(reason),
    };
    if timeout(GRACE, coordinator.shutdown()).await.is_err() {
        tracing::warn!("shutdown timed out");
    }
    // Exit with an error, so that the supervisor restarts the process.
    fatal_error.map_or(Ok(()), |reason| Err(Failure::failed(reason)))
}

fn config(args: &CoordinatorArgs) -> Result<CoordinatorConfig, Failure> {
    let shortest = args.election_timeout.as_millis() as u64;
    Ok(CoordinatorConfig {
        node: if args.raft { args.raft_node_id } else { 1 },
        peers: peers(args)?,
        keys: keys(args.api_key.as_deref(), args.api_keys.as_deref(), args.allow_anonymous)?,
        rate_limit: args.rate_limit,
        cors_origins: args.cors_origins.clone(),
        ping_interval: args.ping_interval,
        ping_deadline: args.ping_deadline,
        heartbeat_interval: Duration::from_secs(args.heartbeat_interval),
        heartbeat_timeout: Duration::from_secs(args.heartbeat_timeout),
        timings: Timings {
            heartbeat_ms: (shortest / 3).max(1),
            election_min_ms: shortest,
            election_max_ms: shortest * 2,
            ..Timings::default()
        },
        scaling: args.scaling.options()?,
        trials: Some(Arc::new(TrialProcess::default())),
        connector_rules: connector_kinds::rules(),
        ..CoordinatorConfig::alone(&format!("{}:{}", args.bind, args.port))
    })
}

/// Parses `--raft-peers` into URLs by node id. The id is the position in the list, unless given as `ID=URL`.
fn peers(args: &CoordinatorArgs) -> Result<BTreeMap<CoordinatorId, String>, Failure> {
    if !args.raft {
        if !args.raft_peers.is_empty() {
            return Err(Failure::usage("--raft-peers needs --raft; without it this coordinator is a cluster of one"));
        }
        return Ok(BTreeMap::new());
    }
    let mut peers = BTreeMap::new();
    for (place, text) in (1..).zip(&args.raft_peers) {
        let (node, url) = match text.split_once('=') {
            Some((node, url)) => match node.parse() {
                Ok(node) => (node, url),
                Err(_) => return Err(Failure::usage(format!("--raft-peers {text}: {node} is not a node id"))),
            },
            None => (place, text.as_str()),
        };
        let url = url.trim().trim_end_matches('/');
        let is_secure = args.tls.tls_cert.is_some();
        let scheme = if is_secure { "https" } else { "http" };
        let url = if url.contains("://") { url.to_owned() } else { format!("{scheme}://{url}") };
        if is_secure && node == args.raft_node_id && url.starts_with("http://") {
            let message = format!("--raft-peers {url} is this coordinator, which speaks https with --tls-cert");
            return Err(Failure::usage(message));
        }
        peers.insert(node, url);
    }
    if !peers.is_empty() && !peers.contains_key(&args.raft_node_id) {
        let count = peers.len();
        let node = args.raft_node_id;
        return Err(Failure::usage(format!(
            "--raft-node-id {node}: --raft-peers lists {count} coordinators, and this is not one of them"
        )));
    }
    Ok(peers)
}
