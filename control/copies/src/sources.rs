//! The holders of checkpoints that this worker can reach.

use crate::checkpoint_copy::CheckpointContent;
use crate::copy_client::CopyHolder;
use crate::copy_store::CopyStore;
use crate::object_stores::ObjectStores;
use crate::quorum::majority;
use crate::silent_holders::SilentHolders;
use futures_util::future::join_all;
use rarog_api::http_client::HttpClient;
use rarog_api::wire::{CheckpointSource, PeerWorker};
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::state::CheckpointId;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The locations that checkpoints can be restored from.
#[derive(Clone)]
pub struct RestoreSources {
    /// This worker.
    pub worker: WorkerId,
    /// The local copy store.
    pub store: CopyStore,
    /// The shared object stores.
    pub objects: ObjectStores,
    /// The client for requests to peers.
    pub http: HttpClient,
    pub peers: watch::Receiver<Vec<PeerWorker>>,
    pub silent_holders: SilentHolders,
}

impl RestoreSources {
    /// Returns the holder with this name, or `None` if it is unknown.
    pub fn holder(&self, name: &WorkerId) -> Option<CopyHolder> {
        if *name == self.worker {
            return Some(CopyHolder::Local(self.store.clone()));
        }
        if let Some(copies) = self.objects.named(name) {
            return Some(CopyHolder::Shared(copies.clone()));
        }
        let peers = self.peers.borrow();
        let peer = peers.iter().find(|peer| peer.worker == *name)?;
        Some(CopyHolder::Remote(self.http.clone(), peer.clone()))
    }

    /// Returns this worker, the object stores and the peers, in that order.
    pub(crate) fn all_holders(&self) -> Vec<CopyHolder> {
        let mut holders = vec![CopyHolder::Local(self.store.clone())];
        holders.extend(self.objects.all().cloned().map(CopyHolder::Shared));
        holders.extend(self.peers.borrow().iter().map(|peer| CopyHolder::Remote(self.http.clone(), peer.clone())));
        holders
    }

    /// Returns whether a majority of a checkpoint's holders responds.
    pub async fn reaches_holders(&self, pipeline: &PipelineKey, known: &CheckpointSource) -> bool {
        let question = &[(pipeline.clone(), known.id)];
        let holders = known.copies.iter().filter_map(|name| self.holder(name));
        let responds = |holder: CopyHolder| async move {
            timeout(QUERY_TIMEOUT, holder.confirm(question)).await.is_ok_and(|answer| answer.is_ok())
        };
        let answers = join_all(holders.map(responds)).await;
        answers.into_iter().filter(|responds| *responds).count() >= majority(known.copies.len())
    }

    /// Returns the holder that has a local placement's latest checkpoint.
    pub fn own_holder(&self) -> WorkerId {
        self.objects.target.as_ref().map_or(&self.worker, |copies| copies.name()).clone()
    }

    /// Returns whether this worker has stored the checkpoint and it is large enough to have segments.
    pub fn has_segments(&self, pipeline: &PipelineKey, id: CheckpointId) -> bool {
        match &self.objects.target {
            Some(copies) => copies.has_segments(pipeline, id),
            None => self.store.has_segments(pipeline, id),
        }
    }

    /// Stores a checkpoint's segments locally for later checkpoints to share, unless an object store is used.
    pub async fn keep_segments(&self, content: &CheckpointContent) {
        if self.objects.target.is_none() {
            self.store.store_segments(content).await;
        }
    }
}

/// The timeout for listing a worker's checkpoints.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_millis(1500);
