//! Draws a case with a fleet from a seed.

use super::features::{FEATURES, FLEET_FEATURES, Feature, Property, keyed_features};
use super::fleet::{ClockFault, ClockFaultKind, Clocks, DAY, Fleet, HOUR, MINUTE, SECOND, Watermark};
use super::generate::draw_layout;
use super::history::hides_causes;
use super::input::{Record, TEN_YEARS};
use super::program::Stage;
use super::schedule::{DisturbanceKind, Shutdown};
use super::{Case, Connector, Topic};
use crate::Random;

const MAX_CHAIN_ATTEMPTS: usize = 100_000;
const LIVE_CONNECTORS: [Connector; 4] = [Connector::Mqtt, Connector::Mqtt, Connector::Kafka, Connector::JetStream];

impl Case {
    /// Draws per-key clocks of any kind.
    pub fn generate_fleet(seed: u64) -> Case {
        let random = &mut Random::scrambled(seed);
        let mut case = match random.below(100) {
            0..40 => Case::with_fleet(seed, random, Clocks::Shared),
            40..50 => Case::with_fleet(seed, random, Clocks::Disordered),
            50..84 => Case::with_fleet(seed, random, Clocks::Offset),
            _ => Case::with_faulty_fleet(seed, random),
        };
        let is_wanted_reader: fn(&Feature) -> bool = match random.below(100) {
            0..25 if case.clock_fault().is_none() => Feature::reads_other,
            25..37 => Feature::emits_changes,
            _ => |_| true,
        };
        case.draw_chain(random, |case| case.stages.last().is_some_and(|stage| is_wanted_reader(stage.feature)));
        case.draw_input_and_run(random);
        case
    }

    pub fn generate_fleet_with_one_clock(seed: u64) -> Case {
        Case::generate_fleet_with(seed, Clocks::Shared)
    }

    pub fn generate_fleet_with_offsets(seed: u64) -> Case {
        Case::generate_fleet_with(seed, Clocks::Offset)
    }

    fn generate_fleet_with(seed: u64, clocks: Clocks) -> Case {
        let random = &mut Random::scrambled(seed);
        let mut case = Case::with_fleet(seed, random, clocks);
        case.draw_chain(random, |_| true);
        case.draw_input_and_run(random);
        case
    }

    /// Draws a faulty clock, and a program that forgets it.
    pub fn generate_fleet_with_clock_fault(seed: u64) -> Case {
        let random = &mut Random::scrambled(seed);
        let mut case = Case::with_faulty_fleet(seed, random);
        case.draw_chain(random, |case| case.stages.len() <= 2 && case.forgets());
        case.draw_input_and_run(random);
        case
    }

    /// Draws a backlog, and an alarm with `delay:` and `silent:`.
    pub fn generate_fleet_with_backlog(seed: u64) -> Case {
        let random = &mut Random::scrambled(seed);
        let mut case = Case::with_faulty_fleet(seed, random);
        let kind = ClockFaultKind::Backlog(random.within(12..=20) * case.tick());
        case.fleet_mut().clocks = Clocks::Faulty(ClockFault { kind, ..case.clock_fault().unwrap() });
        case.out_of_order = 0;
        case.draw_chain(random, |case| matches!(&case.stages[..], [alarm] if alarm.feature.has("2s, silent:")));
        case.draw_input_and_run(random);
        case
    }

    /// Draws an alarm whose commands have a source of their own.
    pub fn generate_fleet_with_commands(seed: u64) -> Case {
        let random = &mut Random::scrambled(seed);
        let clocks = random.pick(&[Clocks::Shared, Clocks::Shared, Clocks::Shared, Clocks::Offset]);
        let mut case = Case::with_fleet(seed, random, clocks);
        if clocks == Clocks::Shared && random.percent(60) {
            case.fleet_mut().watermark = Watermark::Single;
        }
        case.draw_chain(random, |case| case.stages.iter().any(|stage| stage.feature.reads_commands()));
        case.draw_input_and_run(random);
        case
    }

    /// Draws a history whose topics end at different times, and live input that overlaps it.
    pub fn generate_fleet_with_history(seed: u64) -> Case {
        let random = &mut Random::scrambled(seed);
        let clocks = random.pick(&[Clocks::Shared, Clocks::Shared, Clocks::Shared, Clocks::Shared, Clocks::Offset]);
        // The program and the devices depend on there being a history, whose length is drawn later.
        let mut case = Case { history_ids: 1, ..Case::with_fleet(seed, random, clocks) };
        if clocks == Clocks::Offset {
            case.fleet_mut().tick = SECOND;
            case.idle = Some(30 * SECOND);
            case.out_of_order = case.out_of_order.min(2 * SECOND);
        } else if random.percent(60) {
            case.fleet_mut().watermark = Watermark::Single;
        }
        case.draw_chain_for_history(random);
        case.draw_sources(random, &[Connector::Kafka, Connector::JetStream]);
        case.draw_devices(random);
        let end = case.draw_histories(random);
        case.start = if random.percent(60) { end + 1 } else { random.within(end..=case.end()) };
        case.layout = draw_layout(random);
        case.draw_restarts(random, case.end());
        case
    }

    /// Draws a history, a gap after it, and one feature that concludes from missing events.
    pub fn generate_fleet_with_gap(seed: u64) -> Case {
        let random = &mut Random::scrambled(seed);
        let mut case = Case { has_gap: true, ..Case::with_fleet(seed, random, Clocks::Shared) };
        let features = FEATURES.iter().chain(FLEET_FEATURES).filter(|feature| feature.conclusion().is_some());
        let feature = random.pick(&Vec::from_iter(features));
        case.stages.push(draw_stage(random, feature));
        if feature.is(Property::MixesKeys) || random.percent(70) {
            case.fleet_mut().watermark = Watermark::Single;
        }
        case.draw_sources(random, &[Connector::Mqtt]);
        case.draw_devices(random);
        case.draw_gap(random);
        case.layout = draw_layout(random);
        case.draw_restarts(random, case.end());
        // Any other restart could move the end of the gap.
        case.disturbances.retain(|restart| {
            restart.at > case.start && matches!(restart.kind, DisturbanceKind::Restart(Shutdown::Stop, _))
        });
        case
    }

    fn with_fleet(seed: u64, random: &mut Random, clocks: Clocks) -> Case {
        let tick = random.pick(&[SECOND, SECOND, SECOND, MINUTE, HOUR]);
        let tolerance = if clocks == Clocks::Disordered { 4 } else { random.pick(&[0, 0, 0, 2]) };
        Case {
            fleet: Some(Fleet { tick, watermark: Watermark::PerKey, clocks, command_topic: None }),
            head: vec![0],
            idle: random.pick(&[None, None, Some(3 * tick), Some(30 * tick)]),
            out_of_order: tolerance * tick,
            ..Case::new(seed)
        }
    }

    fn with_faulty_fleet(seed: u64, random: &mut Random) -> Case {
        let mut case = Case::with_fleet(seed, random, Clocks::Offset);
        let tick = random.pick(&[SECOND, MINUTE]);
        case.fleet_mut().tick = tick;
        let idle = random.pick(&[4, 10]) * tick;
        case.idle = Some(idle);
        case.out_of_order = random.pick(&[0, 0, 0, 2]) * tick;
        // A shorter leap ahead could be a pause of the whole fleet.
        let by = random.pick(&[30 * MINUTE, HOUR, DAY, TEN_YEARS, -20 * tick, -20 * tick, -HOUR, -DAY, -TEN_YEARS]);
        let backlog = ClockFaultKind::Backlog(random.within(6..=16) * tick);
        let kind =
            random.pick(&[ClockFaultKind::Outlier(by), ClockFaultKind::Step(by), ClockFaultKind::Step(by), backlog]);
        // By then the offsets of the others have held, so only one clock is in doubt.
        let at = case.first_tick() + idle + random.within(6..=12) * tick;
        case.fleet_mut().clocks = Clocks::Faulty(ClockFault { key: random.within(0..=2), at, kind });
        case
    }

    fn fleet_mut(&mut self) -> &mut Fleet {
        self.fleet.as_mut().expect("the case has a fleet")
    }

    /// Returns whether the results of a key depend only on its recent records.
    pub fn forgets(&self) -> bool {
        self.stages.iter().all(|stage| stage.feature.is(Property::Forgets))
            && !self.stages.iter().skip(1).any(|stage| stage.feature.is_alarm())
    }

    fn draw_chain(&mut self, random: &mut Random, is_wanted: impl Fn(&Case) -> bool) {
        let features = keyed_features();
        for _ in 0..MAX_CHAIN_ATTEMPTS {
            self.stages.clear();
            for _ in 0..random.pick(&[1, 2, 2, 3]) {
                let feature = random.pick(&features);
                self.stages.push(draw_stage(random, feature));
            }
            if is_wanted(self) && self.is_valid_chain() {
                return;
            }
        }
        panic!("no chain of features fits seed {}", self.seed);
    }

    /// Leaves out chains in which results could tie with the records of another topic, or lose their key's clock.
    fn is_valid_chain(&self) -> bool {
        let features: Vec<&Feature> = self.stages.iter().map(|stage| stage.feature).collect();
        let count = |applies: fn(&Feature) -> bool| features.iter().filter(|feature| applies(feature)).count();
        let has_lagging_history = self.history_ids > 0 && self.clocks() == Clocks::Offset;
        let max_readers = usize::from(self.clock_fault().is_none() && !has_lagging_history);
        count(|feature| feature.is(Property::Fires)) > 0
            && count(Feature::reads_other) <= max_readers
            && count(Feature::reads_commands) <= max_readers
            && (self.tick() < HOUR || count(|feature| feature.has("time_zone")) == 0)
            && !features.iter().skip(1).any(|feature| feature.has("merge("))
            && !features.iter().rev().skip(1).any(|feature| feature.emits_changes())
    }

    /// Favours alarms that read results, and readers of alarms with commands.
    fn draw_chain_for_history(&mut self, random: &mut Random) {
        let is_wanted: fn(&[Stage]) -> bool = match random.below(100) {
            0..25 => {
                |stages| matches!(stages, [first, alarm] if fires_after_deadline(first) && alarm.feature.is_alarm())
            }
            25..45 if self.clocks() == Clocks::Shared => {
                |stages| stages.len() > 1 && stages[0].feature.reads_commands()
            }
            45..60 if self.clocks() == Clocks::Shared => {
                |stages| stages.iter().any(|stage| stage.feature.reads_other())
            }
            60..75 => |stages| stages.iter().any(|stage| stage.feature.emits_changes()),
            _ => |_| true,
        };
        self.draw_chain(random, |case| is_wanted(&case.stages));
    }

    fn draw_input_and_run(&mut self, random: &mut Random) {
        let is_backlog = random.percent(35);
        let kinds = if is_backlog && random.percent(60) { &[Connector::Files][..] } else { &LIVE_CONNECTORS };
        self.draw_sources(random, kinds);
        self.draw_devices(random);
        self.start = if is_backlog { self.with_witnesses().end() + SECOND } else { self.first_tick() - SECOND };
        self.layout = draw_layout(random);
        self.draw_restarts(random, self.end());
        let faults = random.pick(&[0, 0, 1]);
        self.draw_network_faults(random, faults, self.end());
        if random.percent(25) {
            self.recorded_from = Some(random.within(0..=self.end()));
        }
    }

    fn draw_sources(&mut self, random: &mut Random, kinds: &[Connector]) {
        let reads_other = self.stages.iter().any(|stage| stage.feature.reads_other());
        let mut count = 1 + usize::from(reads_other);
        if self.stages.iter().any(|stage| stage.feature.reads_commands()) {
            self.fleet_mut().command_topic = Some(count);
            count += 1;
        }
        let connectors = if count > 1 && kinds != [Connector::Mqtt] && random.percent(40) { 2 } else { 1 };
        self.connectors = (0..connectors).map(|_| random.pick(kinds)).collect();
        for index in 0..count {
            self.topics.push(Topic { connector: index % connectors, partitions: 1, is_table: false });
        }
        let has_lagging_history = self.history_ids > 0 && self.clocks() == Clocks::Offset;
        if matches!(self.connector_of(0), Connector::Kafka | Connector::Files) && !has_lagging_history {
            self.topics[0].partitions = random.pick(&[1, 1, 2, 3]);
        }
    }

    /// Cuts each topic, and returns the latest cut.
    fn draw_histories(&mut self, random: &mut Random) -> i64 {
        let end = self.draw_history_end(random);
        self.insert(Record::new(0, end, 0, random.within(0..=9)));
        let shows_causes = !self.stages.iter().any(|stage| hides_causes(stage.feature));
        if self.event_topics().len() == 1 || self.has_key_clocks() || !shows_causes {
            return self.number_history(|record| record.time <= end);
        }
        // With a fraction of its own, the time of a result shows whether this record has caused it.
        for (fraction, record) in (1..).zip(&mut self.records) {
            record.time += fraction - record.time % SECOND;
        }
        let ends = [end, end + random.within(-8..=8) * self.tick()];
        self.number_history(|record| record.time / SECOND <= ends[record.topic] / SECOND)
    }

    /// Prefers the time of a deadline, or one at which a key is shelved.
    fn draw_history_end(&self, random: &mut Random) -> i64 {
        let duration = self.stages[0].seconds * self.tick();
        let is_last = |record: &Record| {
            let period = record.time + 1..=record.time + duration;
            record.key != 0 && !self.readings(record.key).iter().any(|next| period.contains(&next.time))
        };
        let mut ends = Vec::new();
        for record in &self.records {
            if self.command_topic() == Some(record.topic) {
                ends.push(record.time - record.time % SECOND + self.tick());
            } else if record.topic == 0 && fires_after_deadline(&self.stages[0]) && is_last(record) {
                ends.push(record.time + duration);
            }
        }
        if ends.is_empty() || random.percent(15) {
            return self.first_tick() + random.within(5..=25) * self.tick();
        }
        random.pick(&ends)
    }

    fn draw_gap(&mut self, random: &mut Random) {
        let end = self.first_tick() + random.within(5..=15) * self.tick();
        // No record or deadline has this fraction of a second.
        self.start = end + random.within(3..=12) * self.tick() + 555;
        self.records.retain(|record| record.time <= end || record.time > self.start);
        for topic in 0..self.topics.len() {
            self.insert(Record::new(topic, end, topic as i64, random.within(0..=9)));
        }
        self.insert(Record::new(0, self.start + self.tick() + 45, 0, 0));
        self.number_history(|record| record.time <= end);
    }

    fn insert(&mut self, record: Record) {
        let index = self.records.partition_point(|earlier| earlier.time <= record.time);
        self.records.insert(index, record);
    }

    /// Gives the historical records the lowest ids, and returns the time of the last one.
    fn number_history(&mut self, is_historical: impl Fn(&Record) -> bool) -> i64 {
        let (history, live): (Vec<_>, Vec<_>) = self.records.iter_mut().partition(|record| is_historical(record));
        let end = history.last().map_or(0, |record| record.time);
        self.history_ids = history.len();
        for (id, record) in history.into_iter().chain(live).enumerate() {
            record.id = id;
        }
        end
    }
}

fn draw_stage(random: &mut Random, feature: &'static Feature) -> Stage {
    Stage { feature, is_keyed: true, seconds: random.within(2..=6), other: 1 }
}

/// Returns whether a stage fires `$D` after the last record of a key, and only when the watermark has passed that time.
fn fires_after_deadline(stage: &Stage) -> bool {
    stage.feature.has("session: $D") || stage.feature.has("-> not $IN")
}
