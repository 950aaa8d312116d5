//! Simulates devices that die, pause and have faulty clocks, and keeps what really happened. Times are in ms from the origin.

use crate::simulation::ORIGIN_MS;
use rarog_testkit::Random;

const YEAR: i64 = 365 * 86_400_000;
/// The length of a run, in multiples of `silent:`.
const LENGTH: i64 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceFault {
    Offsets,
    Steps,
    Outliers,
    Frozen,
    /// A device is offline, and then sends what it has measured.
    Buffers,
    /// It sends ten records again.
    Repeats,
    /// Devices live for a short time.
    Churn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutageKind {
    Stop,
    Crash,
    /// Devices buffer all, one or none of their records meanwhile, and reconnect later.
    Broker,
}

#[derive(Clone, Copy, Debug)]
pub struct DeviceOutage {
    pub kind: OutageKind,
    pub start: i64,
    pub end: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct Measurement {
    pub id: usize,
    pub key: usize,
    pub measured: i64,
    pub stamp: i64,
    /// When it reaches the broker.
    pub sent: i64,
    pub is_repeat: bool,
}

#[derive(Debug)]
pub struct Devices {
    pub silent: i64,
    pub faults: Vec<DeviceFault>,
    pub outage: Option<DeviceOutage>,
    /// In the order in which they reach the broker.
    pub records: Vec<Measurement>,
}

impl Devices {
    pub fn generate(seed: u64, count: usize) -> Devices {
        use DeviceFault::{Buffers, Churn, Frozen, Offsets, Outliers, Repeats, Steps};
        let random = &mut Random::scrambled(seed);
        let silent = random.pick(&[15_000, 60_000, 600_000, 18_000_000]);
        let mut faults = vec![Offsets, Steps, Outliers, Frozen, Buffers, Repeats, Churn];
        let share = random.pick(&[0, 20, 20, 60]);
        faults.retain(|_| random.percent(share));
        let kind = random.pick(&[None, Some(OutageKind::Stop), Some(OutageKind::Crash), Some(OutageKind::Broker)]);
        let end = 6 * silent + random.pick(&[3, 30]) * silent / 10;
        let outage = kind.map(|kind| DeviceOutage { kind, start: 6 * silent, end });
        let mut devices = Devices { silent, faults, outage, records: Vec::new() };
        for key in 0..count {
            let measured = devices.measure(key, random);
            let sent = devices.send(measured, random);
            devices.records.extend(sent);
        }
        devices.records.sort_by_key(|record| record.sent);
        for (id, record) in devices.records.iter_mut().enumerate() {
            record.id = id;
        }
        devices
    }

    pub fn end(&self) -> i64 {
        LENGTH * self.silent
    }

    fn has(&self, fault: DeviceFault, percent: usize, random: &mut Random) -> bool {
        random.percent(percent) && self.faults.contains(&fault)
    }

    fn measure(&self, key: usize, random: &mut Random) -> Vec<Measurement> {
        let silent = self.silent;
        let moment = |random: &mut Random| random.within(2 * silent..=12 * silent);
        let shift = |random: &mut Random| random.pick(&[-1, 1]) * random.within(2 * silent..=6 * silent);
        let interval = random.pick(&[6, 6, 12, 12, 12, 24, 24, 29]) * silent / 60;
        let mut life = 0..if random.percent(20) { moment(random) } else { self.end() };
        if self.has(DeviceFault::Churn, 90, random) {
            let death = moment(random);
            life = death - 2 * silent..death;
        }
        let off = moment(random);
        let off = off..off + if random.percent(20) { random.within(3 * silent / 2..=3 * silent) } else { 0 };
        let offsets = [shift(random), shift(random), 86_400_000, 100 * YEAR / 1_000 - ORIGIN_MS];
        let mut offset = if self.has(DeviceFault::Offsets, 40, random) { random.pick(&offsets) } else { 0 };
        let step = if self.has(DeviceFault::Steps, 40, random) { shift(random) } else { 0 };
        if step != 0 && random.percent(50) {
            offset = -step;
        }
        let steps_at = moment(random);
        let mut outlier_at = if self.has(DeviceFault::Outliers, 40, random) { moment(random) } else { i64::MAX };
        let frozen = if self.has(DeviceFault::Frozen, 30, random) { moment(random) } else { self.end() };
        let mut records: Vec<Measurement> = Vec::new();
        let first = life.start + random.within(1_000..=interval);
        for measured in (first..life.end).step_by(interval as usize).filter(|time| !off.contains(time)) {
            let mut stamp = measured + offset + if measured >= steps_at { step } else { 0 };
            if measured >= outlier_at {
                let shifts = [10 * YEAR, shift(random), -20 * YEAR];
                stamp += random.pick(&shifts);
                outlier_at = i64::MAX;
            }
            if let Some(last) = records.last().filter(|_| (frozen..frozen + 4 * silent).contains(&measured)) {
                stamp = last.stamp;
            }
            let sent = measured + random.within(20..=400);
            records.push(Measurement { id: 0, key, measured, stamp, sent, is_repeat: false });
        }
        records
    }

    /// Applies the faults of the network to one device. Its records stay in order.
    fn send(&self, records: Vec<Measurement>, random: &mut Random) -> Vec<Measurement> {
        let leaves = random.within(2 * self.silent..=11 * self.silent);
        let away = random.within(3 * self.silent / 2..=3 * self.silent);
        let offline = leaves..leaves + if self.has(DeviceFault::Buffers, 40, random) { away } else { 0 };
        let mut buffer = random.pick(&[usize::MAX, usize::MAX, 1, 0, 0]);
        let backoff = random.within(1_000..=120_000.min(self.silent / 4));
        let unreachable = self.outage.filter(|outage| outage.kind == OutageKind::Broker);
        let mut sent: Vec<Measurement> = Vec::new();
        for mut record in records {
            if offline.contains(&record.measured) {
                record.sent = offline.end;
            }
            if let Some(outage) = unreachable.filter(|of| (of.start..of.end + backoff).contains(&record.sent)) {
                let Some(left) = buffer.checked_sub(1) else { continue };
                buffer = left;
                record.sent = outage.end + backoff;
            }
            record.sent = record.sent.max(sent.last().map_or(0, |last| last.sent));
            sent.push(record);
        }
        if sent.len() > 20 && self.has(DeviceFault::Repeats, 30, random) {
            let at = 10 + random.below(sent.len() - 10);
            let time = sent[at - 1].sent;
            let again = sent[at - 10..at].iter().map(|record| Measurement { sent: time, is_repeat: true, ..*record });
            sent.splice(at..at, Vec::from_iter(again));
        }
        sent.retain(|record| record.sent < self.end());
        sent
    }
}
