//! The zones of servers. Servers in one zone can fail together.

use crate::command::Change;
use crate::ids::{CoordinatorId, WorkerId};
use crate::state::{ClusterState, ServerZone, ZoneOrigin};
use std::sync::Arc;

/// Returns the zone of a server after `origin` has named one, or none.
fn resolve(known: Option<&ServerZone>, name: Option<&str>, origin: ZoneOrigin) -> Option<ServerZone> {
    let overrides = origin == ZoneOrigin::Argument && name.is_some();
    match known {
        Some(known) if known.origin != origin && !overrides => Some(known.clone()),
        _ => name.map(|name| ServerZone { name: name.into(), origin }),
    }
}

impl ClusterState {
    pub fn zone_of(&self, worker: &WorkerId) -> Option<&Arc<str>> {
        self.workers.get(worker)?.zone.as_ref().map(|zone| &zone.name)
    }

    /// Returns the change that records what `origin` says about a registered worker's zone, if one is needed.
    pub fn worker_zone_change(&self, worker: &WorkerId, name: Option<&str>, origin: ZoneOrigin) -> Option<Change> {
        let known = self.workers.get(worker)?.zone.as_ref();
        let zone = resolve(known, name, origin);
        (zone.as_ref() != known).then(|| Change::WorkerZone { worker: worker.clone(), zone })
    }

    /// The same for a coordinator, once it is a member.
    pub fn coordinator_zone_change(
        &self,
        node: CoordinatorId,
        name: Option<&str>,
        origin: ZoneOrigin,
    ) -> Option<Change> {
        let known = self.coordinators.get(&node).filter(|coordinator| coordinator.url.is_some())?.zone.as_ref();
        let zone = resolve(known, name, origin);
        (zone.as_ref() != known).then_some(Change::CoordinatorZone { node, zone })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::apply;
    use crate::command::ModelCommand;
    use crate::fixture::{Fixture, worker};
    use ZoneOrigin::{Argument, Node};

    #[test]
    fn argument_overrides_node_and_each_clears_only_its_own() {
        let worker = worker(1);
        let mut state = Fixture::with_workers(1).state;
        for (name, origin, expected) in [
            (Some("a"), Node, Some("a")),
            (None, Argument, Some("a")),
            (Some("b"), Argument, Some("b")),
            (Some("a"), Node, Some("b")),
            (None, Node, Some("b")),
            (None, Argument, None),
        ] {
            if let Some(change) = state.worker_zone_change(&worker, name, origin) {
                apply(&mut state, &ModelCommand { at_ms: 0, change });
            }
            assert_eq!(state.zone_of(&worker).map(|name| &**name), expected);
            assert_eq!(state.worker_zone_change(&worker, name, origin), None);
        }
    }
}
