//! The object stores that a worker was given for checkpoints. Without any, workers store them on each other's disks.

use super::objects::ObjectCopies;
use crate::model::ids::{Uuid, WorkerId};
use std::time::Duration;

/// Clones are the same.
#[derive(Clone, Default)]
pub struct ObjectStores {
    /// Where checkpoints go; `None`: to the disks of workers.
    pub target: Option<ObjectCopies>,
    /// Where some may still be that pipelines go on from.
    pub former: Vec<ObjectCopies>,
    /// The minimum time between two checkpoints of a pipeline.
    pub min_interval: Duration,
}

impl ObjectStores {
    pub fn all(&self) -> impl Iterator<Item = &ObjectCopies> {
        self.target.iter().chain(&self.former)
    }

    /// The one that is called so where there are names of workers with copies.
    pub fn named(&self, name: &WorkerId) -> Option<&ObjectCopies> {
        self.all().find(|copies| copies.name() == name)
    }

    /// This worker is in that cluster.
    pub fn join(&self, cluster: Uuid) {
        for copies in self.all() {
            copies.join(cluster);
        }
    }
}

/// Is that the name of an object store? They are called by their URLs.
pub fn is_object_store(name: &WorkerId) -> bool {
    name.as_str().contains("://")
}
