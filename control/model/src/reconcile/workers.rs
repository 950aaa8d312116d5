//! Updates the status of lost and recovered workers.

use crate::command::Change;
use crate::ids::{PipelineKey, WorkerId};
use crate::observations::Liveness;
use crate::reconcile::{ReconcilePass, orphans};
use crate::state::WorkerStatus;

pub(super) fn update_statuses(pass: &mut ReconcilePass<'_>) {
    // Handle recovered workers first, so that they can be failover targets.
    let ids: Vec<WorkerId> = pass.state.workers.keys().cloned().collect();
    for id in &ids {
        if pass.observed.workers.get(id) == Some(&Liveness::Alive) {
            mark_ready(pass, id);
        }
    }
    for id in &ids {
        if let Some(why) = pass.observed.why_gone(id).map(str::to_string) {
            mark_lost(pass, id, why);
        }
    }
}

fn mark_ready(pass: &mut ReconcilePass<'_>, id: &WorkerId) {
    let Some(worker) = pass.state.workers.get(id) else { return };
    if matches!(worker.status, WorkerStatus::Unhealthy | WorkerStatus::Registering) {
        let instance = worker.instance;
        let status = WorkerStatus::Ready;
        pass.issue(Change::WorkerStatus { worker: id.clone(), instance, status, reason: None, moves: vec![] });
    }
}

fn mark_lost(pass: &mut ReconcilePass<'_>, id: &WorkerId, why: String) {
    let Some(worker) = pass.state.workers.get(id) else { return };
    let keys: Vec<PipelineKey> = pass.state.placed_on(id).into_iter().map(|(key, _)| key.clone()).collect();
    // A fully drained worker is deregistered instead.
    let is_drained = worker.status == WorkerStatus::Draining && !worker.leaves && keys.is_empty();
    if worker.status == WorkerStatus::Unhealthy || is_drained {
        return;
    }
    let instance = worker.instance;
    let status = WorkerStatus::Unhealthy;
    let moves = orphans::moves(pass, &keys);
    pass.issue(Change::WorkerStatus { worker: id.clone(), instance, status, reason: Some(why), moves });
}
