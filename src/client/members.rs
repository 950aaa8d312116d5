//! `rarog members` and `rarog workers`: listing, membership changes and disaster recovery.

use super::call::ClusterClient;
use super::{list, moves};
use crate::args::{Cluster, MembersAction, MembersArgs, WorkersAction, WorkersArgs};
use crate::failure::Failure;
use crate::{cluster, stdout};
use axum::http::Method;
use rarog_api::types::{AddMemberRequest, ClusterMember, MemberList, RecoverRequest};
use serde_json::{Value, json};
use std::time::Duration;

const MEMBERS: &str = "/api/v1/cluster/members";
/// The default timeout of a change, which waits for a leader and for the new member to catch up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(40);

/// Lists or changes the coordinators, or recovers the cluster.
pub fn members(args: &MembersArgs) -> Result<bool, Failure> {
    match &args.action {
        None => return list::members(&args.reading),
        Some(MembersAction::Add { address, cluster }) => add(address, cluster)?,
        Some(MembersAction::Remove { id, cluster }) => {
            let MemberList { members } = client(cluster)?.change(Method::DELETE, &format!("{MEMBERS}/{id}"), None)?;
            stdout::print(&format!("removed coordinator {id}; stop its process\n{}", summary(&members)));
        }
        Some(MembersAction::Recover { force, cluster }) => recover(*force, cluster)?,
    }
    Ok(true)
}

fn client(cluster: &Cluster) -> Result<ClusterClient, Failure> {
    Ok(ClusterClient::of(cluster)?.with_timeout(cluster.timeout.unwrap_or(CHANGE_TIMEOUT)))
}

fn add(address: &str, cluster: &Cluster) -> Result<(), Failure> {
    let (id, url) = match address.split_once('=') {
        Some((id, url)) => (Some(id.parse().map_err(|_| Failure::usage(format!("{id} is not a node id")))?), url),
        None => (None, address),
    };
    let client = client(cluster)?;
    let scheme = client.servers().first().and_then(|server| server.split_once("://")).map_or("http", |parts| parts.0);
    let address = if url.contains("://") { url.to_owned() } else { format!("{scheme}://{url}") };
    let request = json!(AddMemberRequest { address: address.clone(), id });
    let MemberList { members } = client.ensure(Method::POST, MEMBERS, Some(&request))?;
    stdout::print(&format!("{address} votes\n{}", summary(&members)));
    Ok(())
}

fn summary(members: &[ClusterMember]) -> String {
    let voters = members.iter().filter(|member| member.votes).count();
    let peers: Vec<String> = members.iter().map(|member| format!("{}={}", member.node, member.url)).collect();
    let quorum = voters / 2 + 1;
    format!("the quorum is {quorum} of {voters}; new coordinators need these in --raft-peers: {}\n", peers.join(","))
}

fn recover(force: bool, cluster: &Cluster) -> Result<(), Failure> {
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
    Ok(())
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
