//! Looks after a worker's disk: checks that it is writable, and removes the dead letters of deleted pipelines.

use super::engine::{DeadLetterFolders, LiveEngine};
use rarog_control::agent::Agent;
use rarog_control::model::names::is_cluster_id;
use rarog_control::seams::Disk;
use rarog_control::worker::WorkerApi;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinError, spawn_blocking};

const INTERVAL: Duration = Duration::from_secs(5);

pub struct Housekeeping {
    pub disks: Vec<Arc<dyn Disk>>,
    pub letters: Arc<DeadLetterFolders>,
    pub engine: Arc<LiveEngine>,
    pub worker: Arc<WorkerApi>,
    pub agent: Option<Arc<Agent>>,
}

impl Housekeeping {
    /// Runs until the process ends.
    pub async fn run(self) {
        while self.check_disks().await.is_ok() && self.remove_letters().await.is_ok() {
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn check_disks(&self) -> Result<(), JoinError> {
        let disks = self.disks.clone();
        self.engine.set_disk_problem(spawn_blocking(move || disks.iter().find_map(|disk| disk.problem())).await?);
        Ok(())
    }

    /// Only a coordinator can tell a deleted pipeline from one that has moved.
    async fn remove_letters(&self) -> Result<(), JoinError> {
        let (letters, worker) = (self.letters.clone(), self.worker.clone());
        let (stored, own) = spawn_blocking(move || (letters.stored(), worker.standalone.all())).await?;
        let others = stored.into_iter().filter(|id| !own.contains_key(id) && !self.letters.is_leased(*id));
        let (of_cluster, mut deleted): (Vec<_>, Vec<_>) = others.partition(|id| is_cluster_id(*id));
        if let Some(agent) = &self.agent {
            deleted.extend(agent.deleted(of_cluster).await);
        }
        let letters = self.letters.clone();
        spawn_blocking(move || deleted.into_iter().for_each(|id| letters.of(id).remove())).await
    }
}
