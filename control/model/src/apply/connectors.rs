//! Applies changes to cluster connectors.
//!
//! Invariant: every connector that a group references exists. Changing one renews the placements of the pipelines that
//! use it, so that their workers get the new parameters.

use crate::apply::{applied_if, placements};
use crate::command::{CommandOutcome, CommandRefusal};
use crate::ids::PipelineKey;
use crate::spec::ConnectorSpec;
use crate::state::{ClusterState, StoredConnector};

pub(super) fn put(
    state: &mut ClusterState,
    now_ms: u64,
    spec: &ConnectorSpec,
    replace: bool,
) -> Result<CommandOutcome, CommandRefusal> {
    let known = state.connectors.get(&spec.name);
    if known.is_some_and(|known| known.spec == *spec) {
        return Ok(CommandOutcome::Unchanged);
    }
    if known.is_some() && !replace {
        return Err(CommandRefusal::NameTaken(spec.name.clone()));
    }
    let revision = known.map_or(1, |known| known.revision + 1);
    let connects_elsewhere = known.is_some_and(|known| !known.spec.connects_like(spec));
    state.connectors.insert(spec.name.clone(), StoredConnector { spec: spec.clone(), revision });
    if connects_elsewhere {
        for key in users(state, &spec.name) {
            placements::renew(state, now_ms, &key);
        }
    }
    Ok(CommandOutcome::Applied)
}

pub(super) fn remove(state: &mut ClusterState, name: &str) -> Result<CommandOutcome, CommandRefusal> {
    if !state.connectors.contains_key(name) {
        return Err(CommandRefusal::UnknownConnector(name.into()));
    }
    let by = state.users_of(name);
    if !by.is_empty() {
        return Err(CommandRefusal::InUse { connector: name.into(), by });
    }
    Ok(applied_if(state.connectors.remove(name).is_some()))
}

/// Returns the pipelines that use a connector.
fn users(state: &ClusterState, connector: &str) -> Vec<PipelineKey> {
    let keys = state.groups.values().flat_map(|group| group.pipelines.keys());
    let names = |key: &&PipelineKey| state.facts_of(key).is_some_and(|facts| facts.connectors.contains(connector));
    keys.filter(names).cloned().collect()
}
