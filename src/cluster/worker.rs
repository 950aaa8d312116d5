//! `rarog worker`: runs a worker process.

use super::{address_space, logging, signals, tls};
use crate::args::{WorkerAccess, WorkerArgs};
use crate::comparison::ComparisonProcess;
use crate::failure::Failure;
use crate::files::CONFIG_FILES;
use crate::trial::TrialProcess;
use rarog_server::keys::KeySources;
use rarog_server::worker::{self, StoreTransport, WorkerSettings};
use std::sync::Arc;

/// Where servers keep their state directories by default.
const DEFAULT_DATA: &str = "rarog-data";

/// Runs a worker until it is stopped or superseded.
pub fn run(args: &WorkerArgs) -> Result<(), Failure> {
    if let Some(option) = args.unsupported.given() {
        return Err(Failure::usage(format!("{option} is not supported by this build; remove it")));
    }
    logging::start(args.log_format).map_err(Failure::usage)?;
    address_space::share_c_arena();
    if let Some(folder) = &args.workdir {
        let failed = |error| Failure::usage(format!("--workdir {}: {error}", folder.display()));
        std::env::set_current_dir(folder).map_err(failed)?;
    }
    args.limits.install();
    let stop = signals::first().map_err(Failure::failed)?;
    Ok(worker::run(&settings(args)?, &stop)?)
}

fn settings(args: &WorkerArgs) -> Result<WorkerSettings, Failure> {
    let name = name_of(args);
    // The default directory also has the state of the other servers on this machine.
    let private = [
        Some(args.state_dir.clone().unwrap_or_else(|| DEFAULT_DATA.into())),
        args.key_file.api_key_file.clone(),
        args.tls.tls_key.clone(),
        args.tls_client_key.clone(),
        args.checkpoint_store_key.clone(),
    ];
    let private = private.into_iter().flatten().chain(CONFIG_FILES.get().into_iter().flatten().cloned());
    let access = WorkerAccess {
        secrets_dir: args.secrets_dir.clone(),
        files: args.allow_files.clone(),
        hosts: args.allow_hosts.clone(),
        ports: args.allow_listen.clone(),
        private: private.collect(),
    };
    Ok(WorkerSettings {
        state_dir: args.state_dir.clone().unwrap_or_else(|| format!("{DEFAULT_DATA}/worker-{name}").into()),
        name,
        keys: KeySources {
            admin: args.api_key.clone(),
            admin_file: args.key_file.api_key_file.clone(),
            list: None,
            allow_anonymous: args.allow_anonymous,
            grace: args.key_file.api_key_grace,
        }
        .watch()?,
        net: tls::of_worker(args)?,
        bind: args.bind.clone(),
        port: args.port,
        metrics_port: args.metrics.then_some(args.metrics_port),
        advertise_address: args.advertise_address.clone(),
        rate_limit: args.rate_limit,
        cors_origins: args.cors_origins.clone(),
        coordinators: args.coordinator.clone(),
        zone: args.zone.clone(),
        checkpoint_stores: args.checkpoint_store.clone(),
        checkpoint_store_interval: args.checkpoint_store_interval,
        checkpoint_store_transport: StoreTransport {
            proxy: args.checkpoint_store_proxy.clone(),
            identity: tls::identity(&args.checkpoint_store_cert, &args.checkpoint_store_key),
        },
        secrets_dir: args.secrets_dir.clone(),
        policy: access.policy().map_err(|error| Failure::usage(error.to_string()))?,
        max_pipelines: args.max_pipelines,
        max_queue_depth: args.max_queue_depth,
        dead_letter_bytes: u64::from(args.max_dead_letters) << 20,
        max_memory: args.max_memory.map(|mib| mib << 20),
        state_memory: args.limits.state_memory.map(|mib| mib << 20),
        why_memory: args.why_memory.map(|mib| mib << 20),
        trials: Arc::new(TrialProcess::default()),
        comparisons: Arc::new(ComparisonProcess { access, limits: args.limits.clone() }),
    })
}

fn name_of(args: &WorkerArgs) -> String {
    args.worker_id.clone().unwrap_or_else(|| {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let host = if host.trim().is_empty() { "worker" } else { host.trim() };
        format!("{host}-{}", args.port)
    })
}
