//! Decides whether one of the exceptions in docs/reference/determinism.md applies to a case, without inspecting its
//! results. Each is named by a quotation from that page.

use super::features::Property;
use super::fleet::ClockFaultKind;
use super::input::{Record, RecordKind};
use super::schedule::{Disturbance, DisturbanceKind, NetworkFault, Shutdown};
use super::{Case, Connector, KEYS};
use std::ops::RangeInclusive;

impl Case {
    /// Returns why the results may differ from those of the reference run.
    pub fn exception(&self) -> Option<&'static str> {
        self.order_exception().or_else(|| self.leap_exception()).or_else(|| self.history_exception())
    }

    /// Returns the case without the first stage that has an exception, and without its readers.
    pub fn exact_part(&self) -> Option<Case> {
        let part = |length| Case { stages: self.stages[..length].to_vec(), ..self.clone() };
        (1..self.stages.len()).rev().map(part).find(|part| part.exception().is_none())
    }

    /// Returns why records may be processed in another order than in the reference run, or be late.
    pub fn order_exception(&self) -> Option<&'static str> {
        if self.disturbances.iter().any(|disturbance| self.is_overdue(disturbance)) {
            return Some("a connector was down for longer than `idle` while another delivered");
        }
        if self.has_outage() && self.concludes_from_silence() {
            return Some("A sender that seems silent may have been cut off");
        }
        if self.fleet.is_some() {
            let exceptions = [
                (self.merges_skewed_units(), "devices whose clocks differ are in several units"),
                (self.has_queued_commands(), "an alarm's commands are queued at a broker"),
            ];
            return first_that_applies(exceptions);
        }
        let events: Vec<Record> = self.merged().into_iter().filter(|of| of.kind == RecordKind::Valid).collect();
        let exceptions = [
            (self.fired_results_meet_records(), "records that waited for a watermark"),
            (self.is_untimed && self.disturbances.iter().any(delays_input), "events without a timestamp are queued"),
            (self.has_future_rows_in_view(), "A view dates a future-dated row by its arrival"),
            (
                self.emits_expiries() && self.races_watermark(&events, 0),
                "An out-of-order row finds its predecessor expired",
            ),
            (
                self.races_watermark(&events, self.out_of_order.max(self.shown_tolerance())),
                "a record is further out of order than",
            ),
            (self.listens_for_delayed_events(&events), "a device's delay varies"),
            (self.has_split_ties(&events), "Equal times on several workers"),
        ];
        first_that_applies(exceptions)
    }

    /// Returns whether an alarm has `silent:`, or reads a `v` that changes when its trailing range empties.
    fn concludes_from_silence(&self) -> bool {
        let features = || self.stages.iter().map(|stage| stage.feature);
        features().any(|feature| feature.has("silent:"))
            || features()
                .skip_while(|feature| !feature.has("v: sum(v, over: $D)"))
                .any(|feature| feature.has(".alarm("))
    }

    /// Returns whether a keyed alarm measures `silent:` by listening, and some event arrives later than its timestamp says.
    fn listens_for_delayed_events(&self, events: &[Record]) -> bool {
        self.out_of_order == 0
            && !self.has_end()
            && self.stages.iter().any(|stage| stage.is_keyed && stage.feature.has("silent:"))
            && !events.is_sorted_by_key(|event| event.time)
    }

    fn leap_exception(&self) -> Option<&'static str> {
        match self.clock_fault()?.kind {
            _ if self.has_end() => None,
            ClockFaultKind::Outlier(_) | ClockFaultKind::Step(_) => {
                Some("Only a live run can compare it with the wall clock")
            }
            ClockFaultKind::Backlog(_) => Some("A live run also fires by the clock of a device that is offline"),
        }
    }

    fn history_exception(&self) -> Option<&'static str> {
        let is_idle = |pair: &[Record]| {
            let is_cut = self.is_historical(&pair[0]) && !self.is_historical(&pair[1]);
            is_cut && pair[0].skew != 0 && pair[1].time - pair[0].time >= self.idle_of(0)
        };
        let has_idle_key = self.keys().into_iter().any(|key| self.readings(key).windows(2).any(is_idle));
        first_that_applies([
            (self.has_gap, "voids conclusions from missing events"),
            (has_idle_key, "a device that is behind sends nothing for `idle` after a history"),
        ])
    }

    /// A record can then wait for those of other keys, so its delay is not that of its device.
    fn merges_skewed_units(&self) -> bool {
        let is_one_unit = self.is_one_session() || self.topics.len() == 1 && self.topics[0].partitions == 1;
        !is_one_unit && self.records.iter().any(|record| record.skew != 0)
    }

    fn is_one_session(&self) -> bool {
        self.connectors == [Connector::Mqtt] && !self.is_distributed()
    }

    /// Commands are merged with other units only if a file has some, as a history does.
    fn has_queued_commands(&self) -> bool {
        let is_queued = self.has_command_in(0..=self.start)
            || self.disturbances.iter().any(|disturbance| self.has_command_in(delayed_period(disturbance)));
        is_queued && !self.is_one_session() && !self.has_end() && self.history_ids == 0
    }

    fn has_command_in(&self, period: RangeInclusive<i64>) -> bool {
        self.records.iter().any(|record| self.command_topic() == Some(record.topic) && period.contains(&record.time))
    }

    fn fired_results_meet_records(&self) -> bool {
        let mut has_fired = false;
        let mut has_met = false;
        for feature in self.stages.iter().map(|stage| stage.feature) {
            let sorts = feature.is(Property::Sorts) && self.out_of_order > 0;
            has_met |= if feature.text.contains(".lookup(") {
                (has_fired || sorts) && !(feature.reads_rows() && self.rows_are_settled(sorts))
            } else {
                has_fired && (feature.reads_other() || feature.reads_rows())
            };
            has_met |=
                has_fired && feature.text.contains("commands:") && self.records.iter().any(|of| self.is_tied(of));
            // A view learns of an expiry when the watermark passes it.
            has_met |= feature.has_view_of_rows() && self.table_options.contains("ttl");
            if has_met && feature.is(Property::Ordered) {
                return true;
            }
            has_met |= feature.is(Property::Races);
            has_fired |= feature.is(Property::Fires) || sorts;
        }
        false
    }

    /// Returns whether a lookup finds the same rows however long its record is delayed. The first row of a key also applies to
    /// earlier events, so it has to be there.
    fn rows_are_settled(&self, waits_for_ties: bool) -> bool {
        self.records.iter().filter(|of| of.kind == RecordKind::InitialRow).count() == KEYS as usize
            && (waits_for_ties || !self.records.iter().any(|of| self.topics[of.topic].is_table && self.is_tied(of)))
    }

    fn is_tied(&self, record: &Record) -> bool {
        self.records.iter().any(|of| of.time == record.time && of.id != record.id)
    }

    fn has_future_rows_in_view(&self) -> bool {
        self.records.iter().any(|record| record.kind == RecordKind::FutureRow)
            && self.stages.iter().any(|stage| stage.feature.has_view_of_rows())
    }

    /// Returns whether a broker is unreachable at some time.
    fn has_outage(&self) -> bool {
        let mut faults = self.disturbances.iter().map(|disturbance| disturbance.kind);
        faults
            .any(|kind| matches!(kind, DisturbanceKind::Network(fault) if !matches!(fault, NetworkFault::Stall { .. })))
    }

    fn is_overdue(&self, disturbance: &Disturbance) -> bool {
        let connector = match disturbance.kind {
            DisturbanceKind::Network(NetworkFault::Outage { connector }) => connector,
            DisturbanceKind::Network(NetworkFault::Disconnect { topic, .. }) => self.topics[topic].connector,
            DisturbanceKind::Network(NetworkFault::Stall { .. } | NetworkFault::CommonOutage)
            | DisturbanceKind::Restart(..) => return false,
        };
        let mut topics = (0..self.topics.len()).filter(|topic| self.topics[*topic].connector == connector);
        self.connectors.len() > 1 && topics.any(|topic| disturbance.duration >= self.idle_of(topic))
    }

    /// Returns whether an event is further out of order than `tolerance`, and another unit or an outage can hold the watermark.
    fn races_watermark(&self, events: &[Record], tolerance: i64) -> bool {
        let mut clock = 0;
        let is_beyond = |event: &Record| {
            clock = event.time.max(clock);
            event.time < clock - tolerance
        };
        // A worker learns that it has no partition only when it has connected.
        let is_shared = self.is_distributed() && self.connector_of(0) != Connector::Mqtt;
        (self.topics.len() > 1
            || self.topics[0].partitions > 1
            || is_shared
            || self.has_outage()
            || self.history_ids > 0)
            && events.iter().any(is_beyond)
    }

    fn emits_expiries(&self) -> bool {
        self.stages.iter().any(|stage| stage.feature.text.contains(".key(k) .ttl("))
    }

    fn has_split_ties(&self, events: &[Record]) -> bool {
        let is_rescaled = self.layouts().any(|layout| layout.workers != self.layout.workers);
        let may_swap = |first: &Record, second: &Record| {
            let order = self.split_unit(first).cmp(&self.split_unit(second));
            first.time == second.time && (order.is_gt() || order.is_lt() && is_rescaled)
        };
        self.out_of_order > 0
            && self.history_ids == 0
            && self.is_distributed()
            && self.stages.iter().any(|stage| stage.feature.is(Property::Ordered))
            && events.iter().enumerate().any(|(index, first)| events[index..].iter().any(|of| may_swap(first, of)))
    }
}

fn first_that_applies<const N: usize>(exceptions: [(bool, &'static str); N]) -> Option<&'static str> {
    exceptions.into_iter().find_map(|(applies, name)| applies.then_some(name))
}

/// Returns the period whose records may be queued afterwards.
fn delayed_period(disturbance: &Disturbance) -> RangeInclusive<i64> {
    let is_crash = matches!(disturbance.kind, DisturbanceKind::Restart(Shutdown::Crash, _));
    let start = if is_crash { 0 } else { disturbance.at };
    start..=disturbance.at + disturbance.duration
}

fn delays_input(disturbance: &Disturbance) -> bool {
    disturbance.duration > 0 || matches!(disturbance.kind, DisturbanceKind::Restart(Shutdown::Crash, _))
}
