//! Merges the keyed replicas of earlier releases, once all coordinators can read that command and a worker can run the result.

use crate::command::Change;
use crate::protocol::PROTOCOL;
use crate::reconcile::ReconcilePass;

pub(super) fn merge(pass: &mut ReconcilePass<'_>) {
    let state = &pass.state;
    let mut upgraded = state.workers.iter().filter(|(_, worker)| worker.protocol >= PROTOCOL);
    if state.protocol < PROTOCOL || !upgraded.any(|(id, _)| pass.is_eligible(id)) {
        return;
    }
    let replicas = state.groups.values().flat_map(|group| &group.pipelines);
    let due = replicas.filter(|(key, replica)| {
        key.replica == 0 && (replica.replicas > 1 || replica.rescaling.is_some()) && state.awaits_merge(key)
    });
    let changes: Vec<_> =
        due.map(|(key, _)| Change::MergeReplicas { group: key.group, pipeline: key.name.clone() }).collect();
    for change in changes {
        pass.issue(change);
    }
}
