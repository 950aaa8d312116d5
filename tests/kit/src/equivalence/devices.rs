//! Draws the records of a fleet.

use super::Case;
use super::fleet::{BUSY_TICKS, ClockFault, ClockFaultKind, Clocks, DAY, HOUR, MINUTE, ROLL_CALLS};
use super::input::{Record, TEN_YEARS};
use crate::Random;

const STEADY_TICKS: i64 = 30;
/// Leaves time for a backlog, for the clock to settle, and for two stages to forget the fault.
const FAULTY_TICKS: i64 = 80;

impl Case {
    pub(super) fn draw_devices(&mut self, random: &mut Random) {
        let count = if self.clock_fault().is_some() { 3 } else { random.pick(&[2, 3, 3, 4]) };
        for key in 0..count {
            let skew = self.draw_offset(random, key);
            let partition = key as usize % self.topics[0].partitions;
            let mut records = self.draw_readings(random, key);
            records.extend(self.draw_other_records(random, key));
            for record in records {
                let partition = if record.topic == 0 { partition } else { 0 };
                self.records.push(Record { partition, skew, ..record });
            }
        }
        self.records.sort_by_key(|record| record.time);
        match self.clocks() {
            Clocks::Faulty(fault) => self.apply_clock_fault(fault),
            Clocks::Disordered => self.draw_delays(random),
            Clocks::Offset if self.history_ids > 0 => {}
            Clocks::Shared | Clocks::Offset => self.draw_pause(random),
        }
        self.number_records();
    }

    fn draw_offset(&self, random: &mut Random, key: i64) -> i64 {
        let offset = random.pick(&[0, 0, 3 * self.tick(), 5 * MINUTE, 5 * MINUTE, 2 * HOUR, DAY, TEN_YEARS]);
        match self.clocks() {
            Clocks::Shared | Clocks::Disordered => 0,
            // A key that lags by more than an hour needs an `idle` above its lag.
            _ if self.history_ids > 0 => {
                if key == 0 {
                    0
                } else {
                    -offset.min(30 * MINUTE)
                }
            }
            // Commands from the future are dead letters.
            _ if self.command_topic().is_some() => -offset,
            _ => offset * random.pick(&[-1, 1]),
        }
    }

    /// Values stay high or low for a few readings.
    fn draw_readings(&self, random: &mut Random, key: i64) -> Vec<Record> {
        let phase = random.within(-9..=9).max(0) * self.tick() / 10;
        let mut is_high = random.percent(30);
        let mut readings = Vec::new();
        for tick in self.draw_ticks(random, key) {
            is_high ^= random.percent(30);
            let value = if is_high { random.within(5..=9) } else { random.within(0..=4) };
            readings.push(Record::new(0, self.first_tick() + tick * self.tick() + phase, key, value));
        }
        readings
    }

    /// A device may start late, pause, or stop early.
    fn draw_ticks(&self, random: &mut Random, key: i64) -> Vec<i64> {
        if let Some(fault) = self.clock_fault() {
            let interval = if key == fault.key { random.within(1..=BUSY_TICKS) } else { BUSY_TICKS };
            return (1..=FAULTY_TICKS).step_by(interval as usize).collect();
        }
        let first = if random.percent(25) { random.within(1..=12) } else { 1 };
        let last = if random.percent(30) { random.within(12..=25) } else { STEADY_TICKS };
        let pause_start = if random.percent(25) { random.within(first + 1..=20) } else { last + 1 };
        let pause = pause_start..pause_start + random.within(8..=14);
        (first..=last).step_by(random.pick(&[1, 2, 2, 3, 5, 12])).filter(|tick| !pause.contains(tick)).collect()
    }

    /// Draws the roll calls, and the records of the other topics.
    fn draw_other_records(&self, random: &mut Random, key: i64) -> Vec<Record> {
        let mut records = Vec::new();
        for topic in 0..self.topics.len() {
            let is_commands = self.command_topic() == Some(topic);
            let mut times = Vec::new();
            if matches!(self.clocks(), Clocks::Offset | Clocks::Faulty(_)) && !is_commands {
                times.extend(ROLL_CALLS);
            }
            for _ in 0..if topic == 0 { 0 } else { random.below(if is_commands { 4 } else { 7 }) } {
                times.push(random.within(1..=STEADY_TICKS) * self.tick());
            }
            // Readings, windows and their deadlines are at multiples of 100 ms.
            let first = self.first_tick() + 30 * topic as i64;
            records.extend(times.into_iter().map(|time| Record::new(topic, first + time, key, random.within(0..=9))));
        }
        records
    }

    /// Lets the whole fleet pause.
    fn draw_pause(&mut self, random: &mut Random) {
        let start = self.first_tick() + random.within(2..=STEADY_TICKS) * self.tick();
        let duration = random.pick(&[0, 0, 0, 0, 72 * MINUTE, 2 * HOUR]);
        for record in self.records.iter_mut().filter(|record| record.time >= start) {
            record.time += duration;
        }
    }

    fn draw_delays(&mut self, random: &mut Random) {
        let step = self.tick() / 10;
        for record in &mut self.records {
            if record.topic == 0 && random.percent(35) {
                record.skew = -random.within(1..=15) * step;
            }
        }
    }

    fn apply_clock_fault(&mut self, fault: ClockFault) {
        let margin = (BUSY_TICKS + 1) * self.tick();
        let mut records: Vec<&mut Record> = self.records.iter_mut().filter(|record| record.key == fault.key).collect();
        let first = records.partition_point(|record| record.time < fault.at);
        match fault.kind {
            ClockFaultKind::Outlier(by) => records[first].skew += by,
            ClockFaultKind::Step(by) => {
                for record in &mut records[first..] {
                    record.skew += by;
                }
            }
            ClockFaultKind::Backlog(_) => {
                for record in records {
                    // An excursion that continues a silence changes only the cause of the alarm.
                    if (record.time - fault.at).abs() < margin {
                        record.value = 0;
                    }
                    if (fault.at..fault.end()).contains(&record.time) {
                        record.skew -= fault.end() - record.time;
                        record.time = fault.end();
                    }
                }
            }
        }
        self.records.sort_by_key(|record| record.time);
    }
}
