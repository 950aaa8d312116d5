//! `rarog members` and `rarog workers`: listing and disaster recovery.

use super::call::ClusterClient;
use super::{list, moves};
use crate::args::{MembersAction, MembersArgs, WorkersAction, WorkersArgs};
use crate::failure::Failure;
use crate::{cluster, stdout};
use axum::http::Method;
use rarog_control::api::types::RecoverRequest;
use serde_json::{Value, json};

/// Lists coordinators, or recovers the cluster.
pub fn members(args: &MembersArgs) -> Result<bool, Failure> {
    let Some(MembersAction::Recover { force, cluster }) = &args.action else { return list::members(&args.reading) };
    if !force {
        return Err(Failure::usage(
            "this turns one coordinator into the whole cluster, with its own data; data that only the lost \
             coordinators had is gone: confirm with --force, and specify the coordinator with --coordinator",
        ));
    }
    let client = ClusterClient::of(cluster)?;
    let [server] = client.servers() else {
        return Err(Failure::usage("specify the one coordinator to recover the cluster from with --coordinator"));
    };
    client.change::<Value>(Method::POST, "/raft/recover", Some(&json!(RecoverRequest { force: true })))?;
    stdout::print(&format!("{server} is a cluster of one now; start the others with empty data directories\n"));
    Ok(true)
}

/// Lists workers, removes one, or detaches a stopped one from its previous cluster.
pub fn workers(args: &WorkersArgs) -> Result<bool, Failure> {
    match &args.action {
        None => return list::workers(&args.reading),
        Some(WorkersAction::Rm { worker, cluster }) => moves::remove_worker(worker, cluster)?,
        Some(WorkersAction::Adopt { state_dir }) => cluster::state::adopt(state_dir)?,
        Some(WorkersAction::Reset { state_dir }) => cluster::state::reset(state_dir)?,
    }
    Ok(true)
}
