//! Converts the state. 0.5.0 keeps some fields of coordinators, workers, groups and pipelines in maps beside them.

use super::groups::{add_settings, policy_from_v5, policy_to_v5, settings_to_v5, spec_from_v5};
use super::{level_to_v5, protocol_from_v5, recast, v5};
use crate::protocol::PREVIOUS_PROTOCOL;
use crate::state::{ClusterState, PastRevision};
use serde_json::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Decodes the state of a snapshot of 0.5.0 or earlier.
pub fn state_from_v5(bytes: &[u8]) -> std::result::Result<ClusterState, String> {
    upgraded(v5::ClusterState::decode(bytes)?).map_err(|error| error.to_string())
}

/// Encodes a state for a coordinator of 0.5.0.
pub fn state_to_v5(state: &ClusterState) -> std::result::Result<Vec<u8>, String> {
    let old = downgraded(state).map_err(|error| error.to_string())?;
    postcard::to_vec(&old).map_err(|error| error.to_string())
}

fn upgraded(old: v5::ClusterState) -> Result<ClusterState> {
    let revision = |past: &v5::PastRevision| {
        let spec = spec_from_v5(&past.spec, &past.settings)?;
        Ok(PastRevision { group: past.group, revision: past.revision, until_ms: past.until_ms, spec })
    };
    let first = old.first;
    let mut state = ClusterState {
        cluster: first.cluster,
        version: first.version,
        protocol: protocol_from_v5(old.level.into()),
        coordinators: BTreeMap::new(),
        workers: recast(first.workers)?,
        connectors: recast(first.connectors)?,
        groups: recast(first.groups)?,
        migrations: recast(first.migrations)?,
        tombstones: recast(first.tombstones)?,
        next_group: first.next_group,
        rebalance_since_ms: first.rebalance_since_ms,
        drained: first.drained,
        checkpoints: recast(old.checkpoints)?,
        revisions: Arc::new(old.revisions.iter().map(revision).collect::<Result<_>>()?),
        audit: recast(old.audit)?,
        scaling: old.scaling.map(|policy| policy_from_v5(policy).into()),
    };
    for (node, url) in first.coordinators {
        state.coordinators.entry(node).or_default().url = Some(url);
    }
    for (node, zone) in old.coordinator_zones {
        state.coordinators.entry(node).or_default().zone = recast(zone)?;
    }
    for (node, admission) in old.admissions {
        state.coordinators.entry(node).or_default().admission = recast(admission)?;
    }
    for (id, worker) in &mut state.workers {
        worker.protocol = protocol_from_v5(worker.protocol);
        worker.zone = recast(old.worker_zones.get(id))?;
    }
    for (id, group) in &mut state.groups {
        let group = Arc::make_mut(group);
        if let Some(settings) = old.settings.get(id) {
            add_settings(&mut group.spec, settings)?;
        }
        group.resource = old.resources.get(id).cloned();
        for (key, pipeline) in &mut group.pipelines {
            pipeline.protocol = PREVIOUS_PROTOCOL;
            pipeline.secondaries = recast(old.secondaries.get(key))?;
            pipeline.rescaling = recast(old.rescalings.get(key))?;
            pipeline.routes_records = old.record_routing.contains(key);
        }
    }
    Ok(state)
}

fn downgraded(state: &ClusterState) -> Result<v5::ClusterState> {
    let revision = |past: &PastRevision| {
        let PastRevision { group, revision, until_ms, ref spec } = *past;
        Ok(v5::PastRevision { group, revision, until_ms, spec: recast(spec)?, settings: settings_to_v5(spec)? })
    };
    let mut old = v5::ClusterState {
        first: v5::FirstFields {
            cluster: state.cluster,
            version: state.version,
            coordinators: state.coordinator_urls().map(|(node, url)| (node, url.to_owned())).collect(),
            workers: recast(&state.workers)?,
            connectors: recast(&state.connectors)?,
            groups: recast(&state.groups)?,
            migrations: recast(&state.migrations)?,
            tombstones: recast(&state.tombstones)?,
            next_group: state.next_group,
            rebalance_since_ms: state.rebalance_since_ms,
            drained: state.drained.clone(),
        },
        checkpoints: recast(&state.checkpoints)?,
        rescalings: BTreeMap::new(),
        settings: BTreeMap::new(),
        record_routing: BTreeSet::new(),
        revisions: state.revisions.iter().map(revision).collect::<Result<_>>()?,
        audit: recast(&state.audit)?,
        scaling: state.scaling.as_deref().map(policy_to_v5),
        level: level_to_v5(state.protocol),
        secondaries: BTreeMap::new(),
        resources: BTreeMap::new(),
        worker_zones: BTreeMap::new(),
        coordinator_zones: BTreeMap::new(),
        admissions: BTreeMap::new(),
    };
    for (node, coordinator) in &state.coordinators {
        insert(&mut old.coordinator_zones, node, recast(&coordinator.zone)?);
        insert(&mut old.admissions, node, recast(coordinator.admission)?);
    }
    for (id, worker) in &state.workers {
        insert(&mut old.worker_zones, id, recast(&worker.zone)?);
    }
    for (id, group) in &state.groups {
        insert(&mut old.settings, id, Some(settings_to_v5(&group.spec)?).filter(|settings| !settings.is_empty()));
        insert(&mut old.resources, id, group.resource.clone());
        for (key, pipeline) in &group.pipelines {
            insert(&mut old.secondaries, key, recast(&pipeline.secondaries)?);
            insert(&mut old.rescalings, key, recast(&pipeline.rescaling)?);
            if pipeline.routes_records {
                old.record_routing.insert(key.clone());
            }
        }
    }
    Ok(old)
}

fn insert<K: Ord + Clone, V>(map: &mut BTreeMap<K, V>, key: &K, value: Option<V>) {
    map.extend(value.map(|value| (key.clone(), value)));
}
