//! `rarog coordinator`: runs a coordinator process.

use super::{logging, signals, tls};
use crate::args::CoordinatorArgs;
use crate::failure::Failure;
use crate::trial::TrialProcess;
use rarog_connectors::tls::TlsFiles;
use rarog_control::coordinator::CoordinatorConfig;
use rarog_control::kubernetes::{CoordinatorPod, PodSettings};
use rarog_control::raft::Timings;
use rarog_model::ids::CoordinatorId;
use rarog_server::connector_kinds;
use rarog_server::coordinator::{self, CoordinatorSettings};
use rarog_server::keys::KeySources;
use rarog_server::tls::of_client;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Runs a coordinator until it is stopped.
pub fn run(args: &CoordinatorArgs) -> Result<(), Failure> {
    if let Some(option) = args.unsupported.given() {
        return Err(Failure::usage(format!("{option} is not supported by this build; remove it")));
    }
    logging::start(args.log_format).map_err(Failure::usage)?;
    if args.kubernetes.release_resources {
        let pod = pod(args)?.ok_or_else(|| Failure::usage("--release-resources needs --ha"))?;
        return Ok(coordinator::release_resources(&pod)?);
    }
    let config = config(args)?;
    let stop = signals::first().map_err(Failure::failed)?;
    let settings = CoordinatorSettings {
        config,
        pod: pod(args)?,
        port: args.port,
        data_dir: args.raft_data_dir.clone(),
        net: tls::of_coordinator(&args.tls)?,
    };
    Ok(coordinator::run(settings, &stop)?)
}

/// Returns `None` without `--ha`. The parser cannot check these options, because it takes `RAROG_HA=false` for `--ha`.
fn pod(args: &CoordinatorArgs) -> Result<Option<CoordinatorPod>, Failure> {
    let own = &args.kubernetes;
    let locate = || {
        let settings = PodSettings {
            name: own.coordinator_id.clone(),
            namespace: own.pod_namespace.clone(),
            worker_selector: own.worker_label_selector.clone(),
            transport: |ca| of_client(TlsFiles { ca: Some(ca), identity: None }),
        };
        CoordinatorPod::new(settings).map_err(Failure::from)
    };
    if own.ha && (!args.raft_peers.is_empty() || args.raft_node_id != 1) {
        return Err(Failure::usage("--ha finds the peers and the node id; remove --raft-peers and --raft-node-id"));
    }
    if own.ha {
        return locate().map(Some);
    }
    // Unlike --ha, this variable is no error where it cannot apply.
    if std::env::var("VARPULIS_HA_ENABLED").is_ok_and(|value| value == "true") {
        match if args.raft { Err(Failure::usage("--raft is given")) } else { locate() } {
            Ok(pod) => return Ok(Some(pod)),
            Err(failure) => tracing::warn!("VARPULIS_HA_ENABLED is ignored: {}", failure.message),
        }
    }
    let options = [
        ("--coordinator-id", &own.coordinator_id),
        ("--pod-namespace", &own.pod_namespace),
        ("--worker-label-selector", &own.worker_label_selector),
        ("--scaling-stateful-set", &args.scaling.scaling_stateful_set),
    ];
    match options.iter().find(|(_, value)| value.is_some()) {
        Some((option, _)) => Err(Failure::usage(format!("{option} needs --ha"))),
        None => Ok(None),
    }
}

fn config(args: &CoordinatorArgs) -> Result<CoordinatorConfig, Failure> {
    let shortest = args.election_timeout.as_millis() as u64;
    Ok(CoordinatorConfig {
        node: if args.raft { args.raft_node_id } else { 1 },
        peers: peers(args)?,
        zone: args.zone.clone(),
        keys: KeySources {
            admin: args.api_key.clone(),
            admin_file: args.key_file.api_key_file.clone(),
            list: args.api_keys.clone(),
            allow_anonymous: args.allow_anonymous,
            grace: args.key_file.api_key_grace,
        }
        .watch()?,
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
        webhook_client: Some(Arc::new(tls::of_scaling_webhook(&args.tls, args.scaling.scaling_webhook_proxy.clone())?)),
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
