//! Turns a replica's share of a backup into a state that the replica can start from.
//!
//! The pipeline has kept running since the backup: brokers do not redeliver what was acknowledged meanwhile, and output
//! files are not truncated.

use super::resume::ResumeError;
use crate::checkpoint::{Checkpoint, CheckpointError, Checkpoints, InitialState, InputPosition, LivePosition};
use crate::reporter::Reporter;
use crate::wiring::Wiring;
use bytes::Bytes;
use std::sync::Arc;

/// A replica that is down because its state is lost.
pub struct LostState<'l> {
    /// The chunk of its last committed checkpoint.
    pub chunk: u64,
    /// The topic of the rescaling marker after which it starts, if it has never run.
    pub marker: Option<&'l str>,
}

/// Prepares a checkpoint for `rarog restore`, and rejects one that the pipeline cannot resume from.
pub fn prepare_restore(
    mut checkpoint: Checkpoint,
    wiring: &Wiring,
    lost: Option<LostState<'_>>,
) -> Result<Arc<[u8]>, ResumeError> {
    let manifest = &mut checkpoint.manifest;
    let InputPosition::Live(position) = &mut manifest.input else { return Err(CheckpointError::NotLive.into()) };
    if position.ended {
        return Err(ResumeError::SavedAfterEnd);
    }
    let clients = wiring.client_ids();
    rename_sources(position, &wiring.position_names(), &clients);
    // A running pipeline acknowledges its input and hands over its outputs before it is restored. A crashed one gets
    // redeliveries of messages that the backup covers, and has not sent the outputs after its last committed
    // checkpoint.
    let has_sessions = position.clients == clients && clients.iter().any(|client| !client.is_empty());
    let interrupted = lost.as_ref().filter(|_| has_sessions);
    let keeps_outputs = interrupted.is_some_and(|lost| manifest.chunk >= lost.chunk);
    if interrupted.is_none() {
        position.clients.clear();
    }
    position.markers.clear();
    if let Some(LostState { chunk, marker }) = lost {
        let sessions = clients.into_iter().filter(|client| !client.is_empty());
        position.markers.extend(sessions.filter_map(|client| Some((client, marker?.to_owned()))));
        manifest.chunk = manifest.chunk.max(chunk);
    }
    manifest.outputs.clear();
    if !keeps_outputs {
        checkpoint.take_outputs()?;
    }
    let state: Arc<[u8]> = checkpoint.bytes().into();
    drop(checkpoint);
    let begins = InitialState::of(Bytes::from_owner(state.clone()));
    Checkpoints::of_cluster("", 0, &wiring.plan, Some(begins), None, &Reporter::new(|_| ()))?;
    Ok(state)
}

/// Renames stored sources to their names in this replica, so that they keep their clocks. A name is a client id and a
/// filter, and client ids differ between clusters and replicas.
fn rename_sources(position: &mut LivePosition, names: &[String], clients: &[String]) {
    fn filter<'n>(name: &'n str, clients: &[String]) -> Option<&'n str> {
        name.split_once(' ').filter(|(client, _)| clients.iter().any(|known| known == client)).map(|(_, filter)| filter)
    }
    let is_new = |name: &&String| position.sources.iter().all(|source| source.name != **name);
    let new: Vec<_> = names.iter().filter(is_new).filter_map(|name| Some((name, filter(name, clients)?))).collect();
    for (name, wanted) in new {
        let mut unclaimed = position.sources.iter_mut().filter(|source| !names.contains(&source.name));
        if let Some(source) = unclaimed.find(|source| filter(&source.name, &position.clients) == Some(wanted)) {
            source.name.clone_from(name);
        }
    }
}
