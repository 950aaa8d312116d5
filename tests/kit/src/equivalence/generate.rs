//! Draws a case from a seed.

use super::features::{FEATURES, Feature, Property};
use super::input::{Record, RecordKind};
use super::program::Stage;
use super::schedule::{Disturbance, DisturbanceKind, Layout, NetworkFault, Shutdown};
use super::{Case, Connector, FIRST_EVENT, KEYS, Topic};
use crate::Random;

const MAX_UNITS: usize = 6;

impl Case {
    pub(super) fn new(seed: u64) -> Case {
        Case { seed, has_sink: seed % 4 >= 2, ..Case::default() }
    }

    pub fn generate_with_history(seed: u64) -> Case {
        let random = &mut Random(seed);
        let mut case = Case::new(seed);
        case.draw_topics(random, true, false);
        for connector in case.connectors.iter_mut().filter(|connector| **connector == Connector::Files) {
            *connector = Connector::Kafka;
        }
        case.out_of_order = random.pick(&[0, 0, 500, 2_000]);
        case.draw_records(random);
        let history_end = case.draw_history(random);
        case.draw_program(random, false);
        let end = case.end();
        case.start = random.within(history_end..=end);
        case.layout = draw_layout(random);
        case.draw_restarts(random, end);
        case
    }

    /// Cuts the records, and returns the time of the cut.
    fn draw_history(&mut self, random: &mut Random) -> i64 {
        let mut live = self.merged();
        self.records = live.drain(..random.below(live.len())).filter(|of| of.kind == RecordKind::Valid).collect();
        self.records.sort_by_key(|record| record.time);
        let end = self.records.last().map_or(FIRST_EVENT, |record| record.time);
        self.records.extend((0..self.topics.len()).map(|topic| Record::new(topic, end, 0, 1)));
        self.records.sort_by_key(|record| (record.time, record.topic, record.partition));
        self.history_ids = self.records.len();
        // Earlier events would count as overlap.
        let earliest = if random.percent(35) { end - self.out_of_order } else { end + 1 };
        self.records.extend(live.into_iter().filter(|record| record.time >= earliest));
        self.number_records();
        end
    }

    pub(super) fn number_records(&mut self) {
        for (id, record) in self.records.iter_mut().enumerate() {
            record.id = id;
        }
    }

    pub fn generate(seed: u64) -> Case {
        let random = &mut Random(seed);
        let mut case = Case { is_untimed: random.percent(10), ..Case::new(seed) };
        let is_backlog = !case.is_untimed && random.percent(12);
        // Bias towards cases with both several readers and faults, which would otherwise be rare.
        let is_parallel = !case.is_untimed && random.percent(22);
        case.draw_topics(random, is_backlog, is_parallel);
        case.out_of_order = if random.percent(25) { random.pick(&[500, 2_000]) } else { 0 };
        case.draw_records(random);
        case.draw_program(random, is_parallel);
        let end = case.end();
        if case.has_end() {
            // Empty windows and expiries stop at the latest event of their own sources, and the reference has only one.
            case.records.push(Record { id: case.records.len(), ..Record::new(case.head[0], end + 1, 0, 1) });
        }
        case.start = if is_backlog { end + 1_000 } else { FIRST_EVENT - 1_000 };
        case.layout = draw_layout(random);
        if is_parallel {
            case.layout.workers = random.pick(&[2, 2, 3]);
        }
        // The clock of an idle key keeps up with the wall clock, so any delay can make its next record late.
        let has_key_clocks = case.stages.iter().any(|stage| stage.feature.text.contains("per: k"));
        case.burst = if case.is_untimed || has_key_clocks { 0 } else { random.pick(&[0, 400, 400]) };
        case.draw_restarts(random, end);
        let faults = random.pick(&[0, 0, 1, 1, 2]).max(usize::from(is_parallel));
        case.draw_network_faults(random, faults, end);
        case.recorded_from = random.percent(25).then(|| random.within(0..=end));
        case
    }

    /// Draws keyed operators on one topic, which several workers read.
    pub fn generate_partitioned(seed: u64) -> Case {
        let random = &mut Random(seed);
        let mut case = Case { is_partitioned: true, head: vec![0], ..Case::new(seed) };
        let is_backlog = random.percent(25);
        case.connectors = vec![if is_backlog && random.percent(50) { Connector::Files } else { Connector::Kafka }];
        let partitions = random.pick(&[2, 3, 3, 4]);
        case.topics = vec![Topic { connector: 0, partitions, is_table: false }];
        case.out_of_order = if random.percent(15) { 500 } else { 0 };
        case.draw_records(random);
        let end = case.end();
        if case.has_end() {
            case.records.push(Record { id: case.records.len(), ..Record::new(0, end + 1, 0, 1) });
        }
        for record in &mut case.records {
            record.partition = record.key as usize % partitions;
        }
        let is_keyed = |feature: &&Feature| feature.has("$BY") || feature.has("partition_by(k)");
        let is_simple = |feature: &&Feature| !feature.reads_rows() && !feature.has("per: k");
        let features: Vec<&Feature> = FEATURES.iter().filter(is_keyed).filter(is_simple).collect();
        case.draw_keyed_stages(random, &features);
        case.start = if is_backlog { end + 1_000 } else { FIRST_EVENT - 1_000 };
        case.layout = Layout { workers: random.pick(&[2, 2, 3]), ..draw_layout(random) };
        case.burst = random.pick(&[0, 400, 400]);
        case.draw_restarts(random, end);
        let faults = random.pick(&[0, 1, 1]);
        case.draw_network_faults(random, faults, end);
        case
    }

    pub(super) fn draw_keyed_stages(&mut self, random: &mut Random, features: &[&'static Feature]) {
        let other = self.topics.len() - 1;
        for _ in 0..random.pick(&[1, 1, 2, 2, 3]) {
            let feature = random.pick(features);
            self.stages.push(Stage { feature, is_keyed: true, seconds: random.within(2..=6), other });
        }
    }

    fn draw_topics(&mut self, random: &mut Random, is_backlog: bool, is_parallel: bool) {
        use Connector::*;
        let count = random.pick(&[1, 2, 2, 2, 3, 3, 4]).max(1 + usize::from(is_parallel));
        let kinds: &[Connector] = match (self.is_untimed, is_backlog) {
            (true, _) => &[Mqtt],
            (_, true) => &[Kafka, JetStream, Files, Files],
            _ => &[Mqtt, Mqtt, Kafka, Kafka, JetStream],
        };
        let connectors =
            if count > 1 && !self.is_untimed && random.percent(if is_parallel { 20 } else { 40 }) { 2 } else { 1 };
        self.connectors = (0..connectors).map(|_| random.pick(kinds)).collect();
        // The initial load of a table is not merged with events.
        let table = (count > 1 && !is_backlog && !is_parallel && random.percent(42)).then(|| random.below(count));
        let mut spare_units = MAX_UNITS - count;
        for index in 0..count {
            let connector = if index < connectors { index } else { random.below(connectors) };
            let has_partitions = matches!(self.connectors[connector], Kafka | Files);
            let extra = if has_partitions { random.below(4).min(spare_units) } else { 0 };
            spare_units -= extra;
            self.topics.push(Topic { connector, partitions: 1 + extra, is_table: table == Some(index) });
        }
    }

    fn draw_program(&mut self, random: &mut Random, is_parallel: bool) {
        let streams: Vec<usize> = (0..self.topics.len()).filter(|topic| !self.topics[*topic].is_table).collect();
        let has_table = streams.len() < self.topics.len();
        let first = random.pick(&streams);
        self.head =
            streams.iter().copied().filter(|topic| *topic == first || is_parallel || random.percent(60)).collect();
        let others: Vec<usize> = streams.iter().copied().filter(|of| *of != first || streams.len() == 1).collect();
        self.idle = random.percent(10).then(|| random.pick(&[2_000, 30_000]));
        self.table_options = random.pick(&["", "", "", " .delete_when(v == 0)", " .ttl(8s)"]).into();
        let length = random.pick(&[2, 2, 2, 3, 3, 4, 5]);
        while self.stages.is_empty() || self.stages.iter().any(|stage| stage.feature.reads_rows()) != has_table {
            self.stages.clear();
            while self.stages.len() < length {
                let feature: &Feature = &FEATURES[random.below(FEATURES.len())];
                let is_sorted = self.out_of_order > 0 && self.stages.is_empty();
                let needs_one_reader = feature.is(Property::Ordered) || feature.is(Property::KeepsOrder);
                if feature.reads_rows() && !has_table || is_parallel && needs_one_reader && !is_sorted {
                    continue;
                }
                let is_keyed = random.percent(75);
                self.stages.push(Stage {
                    feature,
                    is_keyed,
                    seconds: random.within(2..=6),
                    other: random.pick(&others),
                });
            }
        }
    }

    pub(super) fn draw_records(&mut self, random: &mut Random) {
        // Each unit occurs as often as its share of the input.
        let mut units = Vec::new();
        for (topic, of) in self.topics.iter().enumerate() {
            for partition in 0..of.partitions {
                units.extend(vec![(topic, partition); random.pick(&[0, 1, 4, 4, 4, 4, 12])]);
            }
            for key in (0..KEYS).filter(|_| of.is_table && !self.is_untimed && random.percent(85)) {
                let partition = key as usize % of.partitions;
                let kind = RecordKind::InitialRow;
                self.records.push(Record {
                    partition,
                    id: self.records.len(),
                    kind,
                    ..Record::new(topic, key, key, 5)
                });
            }
        }
        units.push((usize::from(self.topics[0].is_table), 0));
        let has_ties = random.percent(if self.out_of_order > 0 { 35 } else { 80 });
        let has_one_unit = self.topics.len() == 1 && self.topics[0].partitions == 1;
        let disorder = if random.percent(if has_one_unit { 40 } else { 3 }) { 5_000 } else { self.out_of_order };
        let mut clock = FIRST_EVENT;
        let mut unit = random.pick(&units);
        for _ in 0..random.within(10..=50) {
            clock += match random.below(100) {
                0..3 => random.pick(&[4_000, 12_000, 25_000]),
                _ if has_ties => random.pick(&[0, 0, 0, 100, 100, 200, 500, 1_000]),
                _ => random.within(1..=500),
            };
            if random.percent(80) {
                unit = random.pick(&units);
            }
            let (topic, partition) = unit;
            let kind = match random.below(100) {
                0..2 => RecordKind::Invalid,
                2..6 if self.topics[topic].is_table && !self.is_untimed => RecordKind::FutureRow,
                _ => RecordKind::Valid,
            };
            let delay =
                if !self.is_untimed && random.percent(25) { random.within(0..=disorder / 100) * 100 } else { 0 };
            self.records.push(Record {
                topic,
                partition,
                time: FIRST_EVENT.max(clock - delay),
                skew: 0,
                key: random.within(0..=KEYS - 1),
                value: random.within(0..=9),
                id: self.records.len(),
                kind,
            });
        }
    }

    pub(super) fn draw_restarts(&mut self, random: &mut Random, end: i64) {
        let mut at = self.start.max(FIRST_EVENT);
        let mut layout = self.layout;
        for _ in 0..random.pick(&[0, 1, 1, 1, 2, 3]) {
            // Otherwise, the restart interrupts the catch-up after the previous start.
            if random.percent(65) {
                at = random.within(at..=end.max(at));
            }
            if random.percent(50) {
                layout = draw_layout(random);
            }
            let mut shutdown =
                random.pick(&[Shutdown::Stop, Shutdown::Stop, Shutdown::Crash, Shutdown::Crash, Shutdown::Pause]);
            let mut duration = random.pick(&[0, 2, 5, 14, 40]) * self.tick();
            if self.is_untimed && random.percent(85) {
                shutdown = Shutdown::Stop;
                duration = 0;
            }
            self.disturbances.push(Disturbance { at, duration, kind: DisturbanceKind::Restart(shutdown, layout) });
            at += duration;
        }
    }

    pub(super) fn draw_network_faults(&mut self, random: &mut Random, count: usize, end: i64) {
        let mut at = self.start.max(FIRST_EVENT);
        for _ in 0..count {
            at = random.within(at..=at.midpoint(end).max(at));
            let topic = random.below(self.topics.len());
            if self.connector_of(topic) == Connector::Files || self.is_untimed && random.percent(90) {
                continue;
            }
            let partition = random.below(self.topics[topic].partitions);
            let kind = DisturbanceKind::Network(random.pick(&[
                NetworkFault::Outage { connector: self.topics[topic].connector },
                NetworkFault::Disconnect { topic, partition },
                NetworkFault::Stall { topic, partition },
            ]));
            let duration = random.pick(&[3, 7, 14, 35]) * self.tick();
            self.disturbances.push(Disturbance { at, duration, kind });
            at += duration + 1;
        }
    }
}

pub(super) fn draw_layout(random: &mut Random) -> Layout {
    Layout {
        workers: random.pick(&[1, 1, 1, 2, 2, 3]),
        threads: random.pick(&[1, 1, 1, 1, 1, 2, 2, 3]),
        chunk_rows: random.pick(&[None, None, Some(1), Some(2), Some(7)]),
        checkpoint_seconds: random.pick(&[1, 5, 5, 60]),
        window: random.pick(&[3, 20, 20, 1_000]),
    }
}
