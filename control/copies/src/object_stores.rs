//! The object stores configured for checkpoints. Without any, workers store checkpoints on each other's disks.

use crate::objects::ObjectCopies;
use rarog_model::ids::{Uuid, WorkerId};
use std::time::Duration;

/// Clones share the same stores.
#[derive(Clone, Default)]
pub struct ObjectStores {
    /// The store for new checkpoints. With `None`, they go to the workers' disks.
    pub target: Option<ObjectCopies>,
    /// Previous stores, from which pipelines may still resume.
    pub former: Vec<ObjectCopies>,
    /// The minimum time between two checkpoints of a pipeline.
    pub min_interval: Duration,
}

impl ObjectStores {
    pub fn all(&self) -> impl Iterator<Item = &ObjectCopies> {
        self.target.iter().chain(&self.former)
    }

    /// Returns the store that `name` denotes in a list of copy holders.
    pub fn named(&self, name: &WorkerId) -> Option<&ObjectCopies> {
        self.all().find(|copies| copies.name() == name)
    }

    /// Sets the cluster ID of all stores.
    pub fn join(&self, cluster: Uuid) {
        for copies in self.all() {
            copies.join(cluster);
        }
    }
}

/// Returns whether a holder name denotes an object store. Stores are named by their URLs.
pub fn is_object_store(name: &WorkerId) -> bool {
    name.as_str().contains("://")
}
