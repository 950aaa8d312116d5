//! Spreads the copies of a checkpoint over zones (ADR 11). A worker without a zone is one by itself.

use rarog_api::wire::{PeerWorker, PeerZone};
use rarog_model::ids::WorkerId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Holders that can fail together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FailureDomain {
    /// That of this worker.
    Own,
    Zone(Arc<str>),
    Holder(WorkerId),
}

impl FailureDomain {
    fn of(peer: &PeerWorker) -> FailureDomain {
        match &peer.zone {
            PeerZone::Same => FailureDomain::Own,
            PeerZone::Other(name) => FailureDomain::Zone(name.clone()),
            PeerZone::Unnamed => FailureDomain::Holder(peer.worker.clone()),
        }
    }
}

/// Selects the holders besides this worker: the first of each further zone, and then the first of those with the fewest copies.
pub(crate) fn select(mut ranked: Vec<&PeerWorker>, count: usize) -> Vec<WorkerId> {
    let mut taken = vec![FailureDomain::Own];
    let mut selected = Vec::new();
    while selected.len() < count {
        // This worker's zone comes last, so that a commit does not depend on one holder in the other.
        let cost = |index: &usize| {
            let domain = FailureDomain::of(ranked[*index]);
            (taken.iter().filter(|other| **other == domain).count(), domain == FailureDomain::Own)
        };
        let Some(index) = (0..ranked.len()).min_by_key(cost) else { break };
        let peer = ranked.remove(index);
        taken.push(FailureDomain::of(peer));
        selected.push(peer.worker.clone());
    }
    selected
}

/// The zones of this worker's peers, including those that have left.
pub(crate) struct HolderZones {
    domains: BTreeMap<WorkerId, FailureDomain>,
    /// This worker, and the peers that accept copies.
    ready: BTreeSet<WorkerId>,
    own: WorkerId,
}

impl HolderZones {
    pub fn new(own: WorkerId, peers: &[PeerWorker]) -> HolderZones {
        let mut zones =
            HolderZones { domains: [(own.clone(), FailureDomain::Own)].into(), ready: BTreeSet::new(), own };
        zones.update(peers);
        zones
    }

    pub fn update(&mut self, peers: &[PeerWorker]) {
        self.domains.retain(|_, domain| !matches!(domain, FailureDomain::Holder(_)));
        self.domains.extend(peers.iter().map(|peer| (peer.worker.clone(), FailureDomain::of(peer))));
        self.ready = peers.iter().filter(|peer| peer.stays).map(|peer| peer.worker.clone()).collect();
        self.ready.insert(self.own.clone());
    }

    fn count<'w>(&self, holders: impl Iterator<Item = &'w WorkerId>) -> usize {
        let domain =
            |holder| self.domains.get(holder).cloned().unwrap_or_else(|| FailureDomain::Holder(holder.clone()));
        holders.map(domain).collect::<BTreeSet<_>>().len()
    }

    /// Returns whether two zones have `stored` a checkpoint, or fewer have a ready one among the `expected` holders.
    pub fn are_spread<'w>(
        &self,
        stored: impl Iterator<Item = &'w WorkerId>,
        expected: impl Iterator<Item = &'w WorkerId>,
    ) -> bool {
        self.count(stored) >= self.count(expected.filter(|holder| self.ready.contains(holder))).min(2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A name begins with its zone. This worker is in `a`, and `x` is no zone.
    fn peers(names: &str) -> Vec<PeerWorker> {
        let peer = |name: &str| PeerWorker {
            worker: WorkerId::new(name),
            url: String::new(),
            api_key: None,
            stays: true,
            since_ms: 0,
            zone: match &name[..1] {
                "a" => PeerZone::Same,
                "x" => PeerZone::Unnamed,
                zone => PeerZone::Other(zone.into()),
            },
        };
        names.split_whitespace().map(peer).collect()
    }

    fn ids(names: &str) -> Vec<WorkerId> {
        names.split_whitespace().map(WorkerId::new).collect()
    }

    #[test]
    fn copies_go_to_as_many_zones_as_possible() {
        for (ranked, expected) in [
            ("x3 x1 x2", "x3 x1"),
            ("a2 b1 b2 a3 c1 d1", "b1 c1"),
            ("a2 a3 b2 b1", "b2 b1"),
            ("a2 a3 b1", "b1 a2"),
            ("a3 a2 a4", "a3 a2"),
            ("a2 b1 b2 x1", "b1 x1"),
            ("a2", "a2"),
        ] {
            assert_eq!(select(peers(ranked).iter().collect(), 2), ids(expected), "{ranked}");
        }
    }

    #[test]
    fn commit_needs_two_zones_while_two_are_ready() {
        let mut zones = HolderZones::new(WorkerId::new("a1"), &peers("a2 b1"));
        let holders = ids("a1 a2 b1");
        let is_enough = |zones: &HolderZones, stored| zones.are_spread(ids(stored).iter(), holders.iter());
        assert!(!is_enough(&zones, "a1 a2") && is_enough(&zones, "a1 b1") && is_enough(&zones, "a2 b1"));
        zones.update(&peers("b1"));
        assert!(!is_enough(&zones, "a1 a2"), "a peer that has left keeps its zone");
        zones.update(&peers("a2"));
        assert!(is_enough(&zones, "a1 a2"));
    }
}
