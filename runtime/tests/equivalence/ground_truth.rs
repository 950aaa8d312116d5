//! Runs simulated devices through the intake, and compares the results with what really happened (ADR 59).

use crate::case::Connector;
use crate::devices::{DeviceOutage, Devices, Measurement, OutageKind};
use crate::outcome::{field, stream_of};
use crate::scenario::Scenario;
use crate::simulation::ORIGIN_MS;
use rarog_testkit::random::{seeds, setting};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const PROGRAM: &str = r#"event R { k: int, id: int }
stream In = R .from(broker, topic: "t0", time_unit: "ms") .watermark(per: k)
stream Silent = In .partition_by(k) .alarm(silent: $SILENTms) .where(alarm == "raised") .emit(k, id)
stream Default = R .partition_by(k) .alarm(silent: $SILENTms) .where(alarm == "raised") .emit(k, id)
stream Absent = In as a -> not In .within($SILENTms) .partition_by(k) .emit(k: a.k, id: a.id)
stream Counts = In .partition_by(k) .window($SIZEms) .aggregate(n: count()) .emit(k, n)
stream Total = Counts .window($SIZEms) .aggregate(n: sum(n)) .emit(n)"#;

#[test]
fn equivalence_of_devices_and_their_ground_truth() {
    let count = setting("RAROG_DEVICES").unwrap_or(6) as usize;
    let mut failures = Vec::new();
    for seed in seeds(0..12, "RAROG_CASES") {
        let devices = Devices::generate(seed, count);
        let connector = [Connector::Mqtt, Connector::Kafka, Connector::JetStream][seed as usize % 3];
        let results = run(&devices, connector, seed);
        let mut errors = ["Silent", "Default"].map(|stream| judge_silences(&devices, &results, stream)).concat();
        errors.extend(judge_records(&devices, &results));
        if devices.faults.is_empty() && devices.outage.is_none_or(|outage| outage.kind != OutageKind::Broker) {
            errors.extend(judge_right_clocks(&devices, &results));
        }
        if !errors.is_empty() {
            let Devices { silent, faults, outage, .. } = devices;
            failures.push(format!("seed {seed}, {silent} ms, {faults:?}, {outage:?}:\n  {}", errors.join("\n  ")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn run(devices: &Devices, connector: Connector, seed: u64) -> Vec<String> {
    let silent = devices.silent;
    let streams = PROGRAM.replace("$SILENT", &silent.to_string()).replace("$SIZE", &(silent / 2).to_string());
    let mut times: BTreeMap<i64, Vec<&Measurement>> = BTreeMap::new();
    for record in &devices.records {
        times.entry(record.sent).or_default().push(record);
    }
    // By then every device that is left has been silent for long enough, even after an outage.
    let ticks = (0..=devices.end() + 3 * silent).step_by(silent as usize / 10);
    for time in ticks.chain(devices.outage.iter().flat_map(|outage| [outage.start, outage.end])) {
        times.entry(time).or_default();
    }
    Scenario::run_once(connector, &streams, seed, |run| {
        run.start();
        for (time, records) in &times {
            run.skip_to_ms(*time);
            match devices.outage {
                Some(DeviceOutage { kind: OutageKind::Stop, start, .. }) if start == *time => run.stop(),
                Some(DeviceOutage { kind: OutageKind::Crash, start, .. }) if start == *time => run.crash(),
                Some(DeviceOutage { kind: OutageKind::Broker, start, .. }) if start == *time => run.disconnect(),
                Some(DeviceOutage { kind: OutageKind::Broker, end, .. }) if end == *time => run.reconnect(),
                Some(DeviceOutage { end, .. }) if end == *time => run.start(),
                _ => {}
            }
            for Measurement { id, key, stamp, .. } in records {
                run.publish(0, json!({"event_type": "R", "ts": ORIGIN_MS + stamp, "k": key, "id": id}));
            }
        }
        run.lines()
    })
}

fn of_stream<'l>(lines: &'l [String], stream: &str) -> impl Iterator<Item = &'l String> {
    lines.iter().filter(move |line| stream_of(line) == Some(stream))
}

fn ids<'l>(lines: impl Iterator<Item = &'l String>) -> BTreeSet<usize> {
    lines.map(|line| field(line, "id").unwrap() as usize).collect()
}

/// Returns each record with the earlier ones of its device, and with the next.
fn in_context(devices: &Devices) -> impl Iterator<Item = (&Measurement, Vec<&Measurement>, Option<&Measurement>)> {
    devices.records.iter().map(|record| {
        let is_own = |other: &&Measurement| other.key == record.key;
        let earlier = devices.records[..record.id].iter().filter(is_own).collect();
        (record, earlier, devices.records[record.id + 1..].iter().find(is_own))
    })
}

/// No healthy device is raised, and no dead one is missed.
fn judge_silences(devices: &Devices, results: &[String], stream: &str) -> Vec<String> {
    let raised = ids(of_stream(results, stream));
    let mut errors = Vec::new();
    for (record, _, next) in in_context(devices) {
        let Some(next) = next else {
            if !raised.contains(&record.id) {
                errors.push(format!("{stream} misses a death after {record:?}"));
            }
            continue;
        };
        let mut unheard = next.sent - record.sent;
        let mut is_stepping_in_backlog = false;
        match devices.outage {
            // Its devices get as long again to reconnect.
            Some(DeviceOutage { kind: OutageKind::Broker, start, end }) => {
                let end = end + (end - start).min(300_000);
                unheard -= (next.sent.min(end) - record.sent.max(start)).max(0);
            }
            // After a crash, the backlog begins at the last checkpoint.
            Some(DeviceOutage { kind, start, end }) => {
                let start = if kind == OutageKind::Crash { 0 } else { start };
                let is_queued = next.sent >= start && record.sent < end;
                is_stepping_in_backlog = is_queued && next.stamp - record.stamp > next.sent - record.sent + 1_000;
            }
            None => {}
        }
        if raised.contains(&record.id) && unheard <= devices.silent / 2 && !is_stepping_in_backlog {
            errors.push(format!("{stream} raises a healthy device between {record:?} and {next:?}"));
        }
    }
    errors
}

/// Returns the count of each window, by key and end. A window that fires again after its clock was set back adds to it.
fn counts(results: &[String], stream: &str) -> BTreeMap<(i64, i64), i64> {
    let mut firings: BTreeMap<(i64, i64), Vec<i64>> = BTreeMap::new();
    for line in of_stream(results, stream) {
        let window = firings.entry((field(line, "k").unwrap_or(0), field(line, "timestamp").unwrap())).or_default();
        if field(line, "_revision").is_some() {
            window.pop();
        }
        window.push(field(line, "n").unwrap());
    }
    firings.into_iter().map(|(window, counts)| (window, counts.iter().sum())).collect()
}

/// Only a record that is behind an earlier one of its device can be late, and every other counts once.
fn judge_records(devices: &Devices, results: &[String]) -> Vec<String> {
    let late = ids(results.iter().filter(|line| line.starts_with("dead letter of Counts")));
    let lost = in_context(devices).filter(|(record, earlier, _)| {
        late.contains(&record.id) && !record.is_repeat && earlier.iter().all(|other| other.stamp < record.stamp)
    });
    let mut errors: Vec<String> = lost.map(|(record, ..)| format!("{record:?} is lost")).collect();
    let counted = counts(results, "Counts").values().sum::<i64>() as usize;
    if counted + late.len() != devices.records.len() {
        errors.push(format!("of {} records, {counted} count and {} are late", devices.records.len(), late.len()));
    }
    errors
}

/// With right clocks, rarog's own outages change nothing.
fn judge_right_clocks(devices: &Devices, results: &[String]) -> Vec<String> {
    let size = devices.silent / 2;
    let mut windows = BTreeMap::new();
    let mut totals = BTreeMap::new();
    let mut silences = BTreeSet::new();
    for (record, _, next) in in_context(devices) {
        let end = (record.stamp + ORIGIN_MS).div_euclid(size) * size + size - ORIGIN_MS;
        *windows.entry((record.key as i64, end)).or_insert(0) += 1;
        *totals.entry((0, end)).or_insert(0) += 1;
        let pause = next.map_or(i64::MAX, |next| next.measured - record.measured);
        silences.extend((pause > devices.silent).then_some(record.id));
    }
    let mut errors: Vec<String> = results.iter().filter(|line| line.starts_with("dead letter")).cloned().collect();
    for stream in ["Silent", "Default", "Absent"] {
        let found = ids(of_stream(results, stream));
        let differing = silences.symmetric_difference(&found).map(|id| devices.records[*id]);
        errors.extend(differing.map(|record| format!("{stream} is wrong after {record:?}")));
    }
    for (stream, expected) in [("Counts", windows), ("Total", totals)] {
        let found = counts(results, stream);
        let differing = expected.keys().chain(found.keys()).filter(|of| expected.get(of) != found.get(of));
        errors
            .extend(differing.map(|of| format!("{stream} {of:?} is {:?}, not {:?}", found.get(of), expected.get(of))));
    }
    errors
}
