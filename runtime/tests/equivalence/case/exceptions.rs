//! Decides whether one of the exceptions in docs/guarantees.md applies to a case. It never looks at results.

use super::Case;
use super::features::Property;
use super::input::{Record, RecordKind};
use super::schedule::{Disturbance, DisturbanceKind, NetworkFault, Shutdown};

impl Case {
    /// Returns why the results may differ from those of the reference run.
    pub fn exception(&self) -> Option<&'static str> {
        let events: Vec<Record> = self.merged().into_iter().filter(|of| of.kind == RecordKind::Valid).collect();
        let exceptions = [
            (self.fired_results_meet_records(), "fired results meet other records by arrival"),
            (self.disturbances.iter().any(|of| self.is_overdue(of)), "another connector is down for longer than idle"),
            (self.is_untimed && self.disturbances.iter().any(delays_input), "events without timestamps wait"),
            (self.exceeds_tolerance(&events), "records beyond out_of_order in several units"),
            (self.has_split_ties(&events), "equal times in units that out_of_order has split"),
        ];
        exceptions.into_iter().find_map(|(applies, name)| applies.then_some(name))
    }

    pub(super) fn fired_results_meet_records(&self) -> bool {
        let mut has_fired = false;
        let mut has_met = false;
        for feature in self.stages.iter().map(|stage| stage.feature) {
            // A view learns of an expiry when the watermark passes it.
            let reads_expiries =
                self.table_options.contains("ttl") && feature.reads_rows() && feature.text.contains("view");
            has_met |= reads_expiries || has_fired && (feature.reads_other() || feature.reads_rows());
            if has_met && feature.is(Property::Ordered) {
                return true;
            }
            has_fired |= feature.is(Property::Fires) || feature.is(Property::Sorts) && self.out_of_order > 0;
        }
        false
    }

    pub(super) fn is_overdue(&self, disturbance: &Disturbance) -> bool {
        let connector = match disturbance.kind {
            DisturbanceKind::Network(NetworkFault::Outage { connector }) => connector,
            DisturbanceKind::Network(NetworkFault::Disconnect { topic, .. }) => self.topics[topic].connector,
            DisturbanceKind::Network(NetworkFault::Stall { .. }) | DisturbanceKind::Restart(..) => return false,
        };
        let mut topics = (0..self.topics.len()).filter(|topic| self.topics[*topic].connector == connector);
        self.connectors.len() > 1 && topics.any(|topic| disturbance.duration >= self.idle_of(topic))
    }

    fn exceeds_tolerance(&self, events: &[Record]) -> bool {
        let mut clock = 0;
        let is_beyond = |event: &Record| {
            clock = event.time.max(clock);
            event.time < clock - self.out_of_order
        };
        (self.topics.len() > 1 || self.topics[0].partitions > 1) && events.iter().any(is_beyond)
    }

    fn has_split_ties(&self, events: &[Record]) -> bool {
        let is_rescaled = self.layouts().any(|layout| layout.workers != self.layout.workers);
        let may_swap = |first: &Record, second: &Record| {
            let order = self.split_unit(first).cmp(&self.split_unit(second));
            first.time == second.time && (order.is_gt() || order.is_lt() && is_rescaled)
        };
        self.out_of_order > 0
            && !self.is_untimed
            && self.is_distributed()
            && self.stages.iter().any(|stage| stage.feature.is(Property::Ordered))
            && events.iter().enumerate().any(|(index, first)| events[index..].iter().any(|of| may_swap(first, of)))
    }
}

fn delays_input(disturbance: &Disturbance) -> bool {
    disturbance.duration > 0 || matches!(disturbance.kind, DisturbanceKind::Restart(Shutdown::Crash, _))
}
