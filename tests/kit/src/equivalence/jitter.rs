//! Cases with default streams whose keys are each in order, but behind each other.

use super::features::{FEATURES, Feature};
use super::generate::draw_layout;
use super::input::{Record, RecordKind};
use super::{Case, Connector, FIRST_EVENT, KEYS, Topic};
use crate::Random;

impl Case {
    /// Draws keyed operators, whose results must be those of the sorted input.
    pub fn generate_jittered(seed: u64) -> Case {
        let random = &mut Random(seed);
        let mut case = Case { is_jittered: true, ..Case::new(seed) };
        let connector = random.pick(&[Connector::Mqtt, Connector::Mqtt, Connector::Kafka, Connector::JetStream]);
        let topics = if connector == Connector::Mqtt { random.pick(&[1, 2]) } else { 1 };
        let partitions = if connector == Connector::Kafka { random.pick(&[1, 2, 2, 3]) } else { 1 };
        case.connectors = vec![connector];
        case.topics = vec![Topic { connector: 0, partitions, is_table: false }; topics];
        case.head = (0..random.pick(&[1, topics])).collect();
        case.draw_jittered_records(random);
        let is_keyed =
            |feature: &&Feature| feature.has("$BY") || feature.has("partition_by(k)") || feature.has("a.k == b.k");
        let is_simple =
            |feature: &&Feature| !feature.reads_rows() && !feature.has("per: k") && !feature.has(".forecast(");
        let features: Vec<&Feature> = FEATURES.iter().filter(is_keyed).filter(is_simple).collect();
        case.draw_keyed_stages(random, &features);
        let end = case.end();
        case.start = if connector != Connector::Mqtt && random.percent(25) { end + 1_000 } else { FIRST_EVENT - 1_000 };
        case.layout = draw_layout(random);
        case.burst = random.pick(&[0, 400, 400]);
        case.draw_restarts(random, end);
        let faults = random.pick(&[0, 1, 1]);
        case.draw_network_faults(random, faults, end);
        case.recorded_from = random.percent(25).then_some(0);
        case
    }

    fn draw_jittered_records(&mut self, random: &mut Random) {
        let jitter = random.pick(&[0, 100, 1_000]);
        let offsets: Vec<i64> = (0..KEYS).map(|_| random.pick(&[0, 1, 700, 3_000, 5_000])).collect();
        // Each unit shows half of the disorder that is to come.
        let shown = (jitter + offsets.iter().max().unwrap()) / 2 + 1;
        for (topic, of) in self.topics.iter().enumerate() {
            for partition in 0..of.partitions {
                let unread = |time| Record { partition, kind: RecordKind::Unread, ..Record::new(topic, time, 0, 0) };
                self.records.extend([FIRST_EVENT + shown, FIRST_EVENT].map(unread));
            }
        }
        let mut clock = FIRST_EVENT + 2 * shown;
        // The watermark has got this far without a tolerance, and does not go back.
        let mut latest = [FIRST_EVENT + shown; KEYS as usize];
        for _ in 0..random.within(10..=50) {
            clock += if random.percent(3) { random.pick(&[4_000, 12_000, 25_000]) } else { random.within(1..=700) };
            let key = random.below(KEYS as usize);
            latest[key] = (clock - offsets[key] - random.within(0..=jitter)).max(latest[key] + 1);
            let topic = random.below(self.topics.len());
            let record = Record::new(topic, latest[key], key as i64, random.within(0..=9));
            self.records.push(Record { partition: key % self.topics[topic].partitions, ..record });
        }
        self.number_records();
    }

    /// Returns the least tolerance that a unit has earned before its first event.
    pub(super) fn shown_tolerance(&self) -> i64 {
        let of_unit = |(topic, partition)| {
            let own = self.records.iter().filter(|record| (record.topic, record.partition) == (topic, partition));
            let times = Vec::from_iter(own.take_while(|record| record.kind == RecordKind::Unread).map(|of| of.time));
            times.windows(2).map(|pair| 2 * (pair[0] - pair[1])).fold(0, i64::max)
        };
        let units =
            self.topics.iter().enumerate().flat_map(|(topic, of)| (0..of.partitions).map(move |at| (topic, at)));
        units.map(of_unit).min().unwrap_or(0)
    }

    /// Returns whether its keys are in order, and no record is further behind than its units have shown.
    pub(super) fn jitter_is_well_formed(&self) -> bool {
        if !self.is_jittered {
            return true;
        }
        let mut clock = 0;
        let unread = self.records.iter().filter(|record| record.kind == RecordKind::Unread);
        let mut latest = [unread.map(|record| record.time).max().unwrap_or(0); KEYS as usize];
        let is_tolerated = |record: &Record| {
            clock = record.time.max(clock);
            record.kind == RecordKind::Unread
                || record.time >= clock - self.shown_tolerance()
                    && std::mem::replace(&mut latest[record.key as usize], record.time) < record.time
        };
        self.stages.iter().all(|stage| stage.is_keyed) && self.merged().iter().all(is_tolerated)
    }
}
