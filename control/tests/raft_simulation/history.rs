//! Records client observations and checks them for consistency.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};

/// Clones share one history.
#[derive(Clone, Default)]
pub struct History {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    record: Vec<String>,
    next: u64,
    /// Writes reported as committed.
    committed: BTreeSet<String>,
    /// Writes reported as rejected.
    refused: BTreeSet<String>,
    clusters: BTreeSet<String>,
    /// Consistency violations observed by clients.
    violations: Vec<String>,
    /// The names in each running node's state.
    shown: BTreeMap<u64, BTreeSet<String>>,
    /// Each node's view of the leader and the number of voters.
    seen: BTreeMap<u64, (Option<u64>, usize)>,
}

impl History {
    pub fn note(&self, what: impl Display) {
        let at = turmoil::sim_elapsed().map_or(0, |at| at.as_millis());
        self.inner().record.push(format!("{at:>7} ms  {what}"));
    }

    pub fn record(&self) -> Vec<String> {
        self.inner().record.clone()
    }

    /// A name that was not used before.
    pub fn fresh(&self) -> String {
        let mut inner = self.inner();
        inner.next += 1;
        format!("n{}", inner.next)
    }

    pub fn committed(&self, name: String) {
        self.inner().committed.insert(name);
    }

    pub fn refused(&self, name: String) {
        self.inner().refused.insert(name);
    }

    /// Returns the writes reported as committed so far.
    pub fn all_committed(&self) -> BTreeSet<String> {
        self.inner().committed.clone()
    }

    /// Records a consistency violation.
    pub fn record_violation(&self, what: impl Display) {
        self.inner().violations.push(what.to_string());
    }

    pub fn formed(&self, cluster: impl Display) {
        self.inner().clusters.insert(cluster.to_string());
    }

    pub fn record_state(&self, node: u64, names: BTreeSet<String>) {
        self.inner().shown.insert(node, names);
    }

    pub fn record_view(&self, node: u64, leader: Option<u64>, voters: usize) {
        self.inner().seen.insert(node, (leader, voters));
    }

    pub fn gone(&self, node: u64) {
        let mut inner = self.inner();
        inner.shown.remove(&node);
        inner.seen.remove(&node);
    }

    /// Returns whether all `nodes` nodes are running, are voters and agree on the leader.
    pub fn is_healthy(&self, nodes: usize) -> bool {
        let inner = self.inner();
        let mut seen = inner.seen.values();
        let Some(first) = seen.next() else { return false };
        inner.seen.len() == nodes && first.0.is_some() && first.1 == nodes && seen.all(|other| other == first)
    }

    /// Returns a leader other than `lost`, if any node sees one.
    pub fn leader_after(&self, lost: u64) -> Option<u64> {
        self.inner().seen.values().find_map(|(leader, _)| leader.filter(|leader| *leader != lost))
    }

    /// Returns the leader according to any node.
    pub fn leader(&self) -> Option<u64> {
        self.leader_after(0)
    }

    /// Returns whether all `nodes` nodes have the same state, which includes every committed write.
    pub fn agrees(&self, nodes: usize) -> bool {
        let inner = self.inner();
        let mut shown = inner.shown.values();
        let Some(first) = shown.next() else { return false };
        inner.shown.len() == nodes && shown.all(|other| other == first) && inner.committed.is_subset(first)
    }

    /// Asserts that there are no violations, no rejected write is visible, and only one cluster formed.
    pub fn check(&self) {
        let inner = self.inner();
        assert!(inner.violations.is_empty(), "{:?}", inner.violations);
        assert!(inner.clusters.len() <= 1, "several clusters: {:?}", inner.clusters);
        for (node, names) in &inner.shown {
            let wrong: Vec<_> = names.intersection(&inner.refused).collect();
            assert!(wrong.is_empty(), "node {node} shows what was reported as not decided: {wrong:?}");
        }
    }

    /// Formats the counts of committed, rejected and indeterminate writes.
    pub fn summary(&self) -> String {
        let inner = self.inner();
        let committed = inner.committed.len();
        let refused = inner.refused.len();
        let unknown = inner.next as usize - committed - refused;
        format!("{committed} decided, {refused} refused, {unknown} unknown")
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nobody panics with it")
    }
}
