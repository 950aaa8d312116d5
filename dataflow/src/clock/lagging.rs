//! The keys that totals wait for, for the status.

use super::keys::front::SlowestKey;
use parking_lot::Mutex;
use rarog_plan::plan::NodeId;
use std::collections::BTreeMap;

/// By operator and peer.
#[derive(Debug, Default)]
pub struct LaggingKeys(Mutex<BTreeMap<NodeId, BTreeMap<usize, LaggingKey>>>);

#[derive(Debug)]
pub(crate) struct LaggingKey {
    pub key: SlowestKey,
    /// Set if it lags by more than `idle`.
    pub text: Option<String>,
}

impl LaggingKeys {
    pub(crate) fn set(&self, node: NodeId, peer: usize, slowest: Option<LaggingKey>) {
        let mut operators = self.0.lock();
        let peers = operators.entry(node).or_default();
        match slowest {
            Some(slowest) => peers.insert(peer, slowest),
            None => peers.remove(&peer),
        };
    }

    /// Describes the slowest key of each operator.
    pub fn current(&self) -> Vec<String> {
        let slowest = |peers: &BTreeMap<_, LaggingKey>| peers.values().min_by_key(|of| of.key.rank())?.text.clone();
        self.0.lock().values().filter_map(slowest).collect()
    }
}
