//! Reduced cases that the generator draws too rarely for a short run.

use crate::case::features::FEATURES;
use crate::case::input::{Record, RecordKind};
use crate::case::program::Stage;
use crate::case::schedule::{Disturbance, DisturbanceKind, Layout, NetworkFault, Shutdown};
use crate::case::{Case, Connector, FIRST_EVENT, Topic};
use crate::check::{check, plan, program};
use crate::simulation;

fn workers(workers: usize) -> Layout {
    Layout { workers, ..Layout::default() }
}

/// Returns a case with one topic for each element of `topics`, which is the index of its connector.
fn case(connectors: &[Connector], topics: &[usize], head: &[usize]) -> Case {
    Case {
        connectors: connectors.into(),
        topics: topics.iter().map(|&connector| Topic { connector, partitions: 1, is_table: false }).collect(),
        head: head.into(),
        start: FIRST_EVENT - 1_000,
        ..Case::default()
    }
}

trait Regression {
    fn add_stage(&mut self, text: &str);
    fn add_record(&mut self, topic: usize, time: i64) -> &mut Record;
    fn add_restart(&mut self, at: i64, duration: i64, layout: Layout);
    fn assert_equivalent(self);
}

impl Regression for Case {
    fn add_stage(&mut self, text: &str) {
        let feature = FEATURES.iter().find(|feature| feature.text.contains(text)).unwrap();
        self.stages.push(Stage { feature, is_keyed: true, seconds: 4, other: 0 });
    }

    fn add_record(&mut self, topic: usize, time: i64) -> &mut Record {
        let id = self.records.len();
        self.records.push(Record { id, ..Record::new(topic, time, 0, 1) });
        &mut self.records[id]
    }

    fn add_restart(&mut self, at: i64, duration: i64, layout: Layout) {
        self.disturbances.push(Disturbance { at, duration, kind: DisturbanceKind::Restart(Shutdown::Stop, layout) });
    }

    fn assert_equivalent(self) {
        assert_eq!(self.exception(), None);
        for seed in 0..4 {
            assert_eq!(check(&Case { seed, ..self.clone() }), Ok(()));
        }
    }
}

#[test]
fn splitting_sessions_keeps_ties_between_connectors() {
    let mut case = case(&[Connector::Mqtt; 2], &[0, 1, 0], &[1, 2]);
    case.layout = workers(2);
    case.add_stage(".window(2)");
    case.add_record(2, 10_500);
    case.add_record(1, 10_500);
    case.assert_equivalent();
}

#[test]
fn scaling_down_keeps_ties_within_a_unit() {
    let mut case = case(&[Connector::JetStream], &[0, 0], &[1]);
    case.layout = workers(2);
    case.out_of_order = 2_000;
    case.add_stage(".window($D) $LASTS");
    for time in [10_000, 10_750, 10_000] {
        case.add_record(1, time);
    }
    case.add_restart(10_100, 0, workers(1));
    case.assert_equivalent();
}

#[test]
fn absence_rejects_late_record_in_first_backlog() {
    let mut case = case(&[Connector::Mqtt], &[0], &[0]);
    case.start = 30_000;
    case.add_stage("-> not $IN");
    for time in [10_000, 20_000, 12_000] {
        case.add_record(0, time);
    }
    case.assert_equivalent();
}

#[test]
fn workers_wait_for_all_connectors_after_common_outage() {
    let mut case = case(&[Connector::Mqtt, Connector::JetStream], &[0, 1], &[0, 1]);
    case.layout = workers(2);
    case.add_stage(".window($D) $SUMS");
    for second in 10..40 {
        case.add_record(second % 2, second as i64 * 1_000);
    }
    let kind = DisturbanceKind::Network(NetworkFault::CommonOutage);
    case.disturbances.push(Disturbance { at: 12_500, duration: 20_000, kind });
    case.assert_equivalent();
}

#[test]
fn end_of_input_expires_rows_like_one_file() {
    let mut case = case(&[Connector::Files], &[0, 0], &[0, 1]);
    case.start = 60_000;
    case.layout = workers(2);
    case.add_stage(".window($D) $SUMS");
    case.add_stage(".key(k) .ttl($D)");
    for (topic, time) in [(0, 13_000), (1, 15_000), (0, 17_000), (0, 26_000)] {
        case.add_record(topic, time);
    }
    case.assert_equivalent();
}

#[test]
fn idle_stream_waits_for_stalled_table() {
    for count in [1, 2] {
        let mut case = case(&[Connector::JetStream, Connector::Mqtt], &[0, 1], &[0]);
        case.topics[1].is_table = true;
        case.layout = workers(count);
        case.out_of_order = 2_000;
        case.add_stage(".lookup(Rows as r, on: k == r.k)");
        for key in 0..3 {
            let row = case.add_record(1, key);
            row.key = key;
            row.kind = RecordKind::InitialRow;
        }
        for (topic, time) in [(0, 11_673), (1, 11_849), (1, 11_087)] {
            case.add_record(topic, time);
        }
        let kind = DisturbanceKind::Network(NetworkFault::Stall { topic: 1, partition: 0 });
        case.disturbances.push(Disturbance { at: 11_423, duration: 14_000, kind });
        case.assert_equivalent();
    }
}

#[test]
fn future_row_does_not_advance_clock_past_backlog() {
    let cases = [
        case(&[Connector::JetStream], &[0, 0], &[1]),
        case(&[Connector::Mqtt], &[0, 0], &[1]),
        case(&[Connector::Mqtt, Connector::Kafka], &[0, 1], &[1]),
        case(&[Connector::Mqtt, Connector::Kafka], &[0, 1, 0], &[1, 2]),
    ];
    for (mut case, restart) in cases.iter().flat_map(|case| [None, Some(12_000)].map(|at| (case.clone(), at))) {
        case.topics[0].is_table = true;
        case.add_stage("$STable.every($D)");
        case.add_stage("on: v < r.v, all: true");
        for key in 0..3 {
            let row = case.add_record(0, key);
            *row = Record { key, value: 5, kind: RecordKind::InitialRow, ..*row };
        }
        case.add_record(1, 10_338);
        case.add_record(0, 10_700);
        case.add_record(0, 11_113).kind = RecordKind::FutureRow;
        for time in [11_915, 12_674] {
            let row = case.add_record(0, time);
            *row = Record { key: 2, value: 4, ..*row };
        }
        case.add_record(1, 13_351);
        case.add_restart(10_000, restart.unwrap_or(14_000) - 10_000, workers(1));
        if let Some(at) = restart {
            case.add_restart(at, 2_000, workers(1));
        }
        assert_eq!(case.exception(), None);
        for seed in 0..12 {
            let case = Case { seed, ..case.clone() };
            assert_eq!(check(&case), Ok(()), "seed {seed}, restart at {restart:?}\n{}", program(&case));
        }
    }
}

#[test]
fn restored_join_keeps_order_of_waiting_ties() {
    let mut case = case(&[Connector::Kafka], &[0], &[0]);
    case.topics[0].partitions = 4;
    for text in ["$BY $SUMS", "merge($IN", "left_join($IN as a, $OTHER as b) .on(a.v", ".strict()"] {
        case.add_stage(text);
    }
    case.stages[2].seconds = 6;
    case.stages[3].is_keyed = false;
    let records = [
        (0, 10_491, 0, 3),
        (1, 10_946, 0, 7),
        (0, 11_262, 2, 0),
        (0, 11_726, 2, 3),
        (0, 14_548, 1, 2),
        (0, 14_827, 1, 8),
    ];
    for (partition, time, key, value) in records.into_iter().chain([(0, 15_097, 1, 3), (1, 15_518, 1, 3)]) {
        let record = case.add_record(0, time);
        *record = Record { partition, key, value, ..*record };
    }
    let kind = DisturbanceKind::Restart(Shutdown::Pause, workers(1));
    case.disturbances.push(Disturbance { at: 15_749, duration: 14_000, kind });
    case.assert_equivalent();
}

#[test]
fn join_waits_for_results_of_idle_source() {
    for feature in FEATURES.iter().filter(|feature| !feature.reads_rows()) {
        for out_of_order in [0, 2_000] {
            let mut case = case(&[Connector::Mqtt; 2], &[0, 1], &[1]);
            case.out_of_order = out_of_order;
            case.stages.push(Stage { feature, is_keyed: true, seconds: 4, other: 1 });
            case.add_stage("= join($IN as a");
            for (topic, time) in [(1, 12_100), (1, 12_200), (0, 22_500)] {
                case.add_record(topic, time);
            }
            assert_eq!(check(&case), Ok(()), "{} with out_of_order {out_of_order}", feature.text);
        }
    }
}

#[test]
fn sequence_checkpoints_the_waiting_records_of_all_slices() {
    let mut case = case(&[Connector::Mqtt, Connector::Kafka], &[0, 1], &[1]);
    case.topics[0].is_table = true;
    case.topics[1].partitions = 4;
    case.layout.chunk_rows = Some(2);
    case.add_stage("on: v < r.v, all: true");
    case.add_stage("-> all $OTHER as b .within($D) $BY");
    case.stages[1].other = 1;
    for key in [1, 2] {
        let row = case.add_record(0, key);
        *row = Record { key, value: 5, kind: RecordKind::InitialRow, ..*row };
    }
    for (partition, time, key) in [(2, 10_008, 2), (3, 10_188, 1)] {
        let record = case.add_record(1, time);
        *record = Record { partition, key, ..*record };
    }
    case.burst = 1_000;
    case.add_restart(12_137, 40_000, case.layout);
    case.assert_equivalent();
}

/// The empty partition holds the watermark, so the sequence fires all its matches at once.
#[test]
fn held_watermark_keeps_ties_between_keys() {
    let mut failures = Vec::new();
    for feature in FEATURES.iter().filter(|feature| !feature.reads_rows()) {
        let mut case = case(&[Connector::Kafka], &[0], &[0]);
        case.topics[0].partitions = 2;
        case.add_stage(".strict()");
        case.stages.push(Stage { feature, is_keyed: true, seconds: 4, other: 0 });
        case.add_stage(".window(2)");
        case.stages[2].is_keyed = false;
        for (time, value, keys) in [(10_000, 0, [1, 2]), (11_000, 9, [1, 2]), (12_000, 1, [2, 1])] {
            for key in keys {
                let record = case.add_record(0, time);
                *record = Record { partition: 1, key, value, ..*record };
            }
        }
        failures.extend(check(&case).err().map(|error| format!("{}: {error}", feature.text)));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn deadline_at_end_of_history_is_muted() {
    for text in ["-> not $IN", ".window(session: $D)"] {
        let mut case = case(&[Connector::Kafka], &[0], &[0]);
        case.add_stage(text);
        case.add_record(0, 10_000);
        case.add_record(0, 14_000).key = 1;
        case.history_ids = 2;
        case.start = 15_000;
        case.assert_equivalent();
    }
}

/// The first checkpoint after the restart deletes a segment, and races with its prefetch.
#[test]
fn recording_reads_spilled_state_before_checkpoint() {
    let mut case = case(&[Connector::Mqtt], &[0], &[0]);
    case.seed = 3_217_296_373;
    case.layout = Layout { checkpoint_seconds: 1, window: 20, ..case.layout };
    case.recorded_from = Some(9_002);
    case.add_stage(".distinct(k, within:");
    case.stages[0].seconds = 3;
    case.add_stage(".window($D) $LASTS");
    case.stages[1].seconds = 3;
    for (time, key) in [(10_000, 1), (10_100, 2), (10_000, 1), (12_600, 2), (13_100, 0), (14_200, 2), (14_400, 1)] {
        case.add_record(0, time).key = key;
    }
    case.add_restart(13_198, 0, case.layout);
    assert_eq!(check(&case), Ok(()));
}

/// With this seed, state spills, and the second placement writes no parts.
#[test]
fn placement_without_parts_stores_segments_of_inherited_parts() {
    let mut case = case(&[Connector::Kafka], &[0], &[0]);
    case.seed = 9;
    case.layout = workers(2);
    for _ in 0..4 {
        case.add_stage(".remember(p: prev(id))");
    }
    for key in 0..12 {
        case.add_record(0, 10_000 + key * 100).key = key;
    }
    case.add_restart(12_000, 0, case.layout);
    case.add_restart(12_000, 0, case.layout);
    assert_eq!(check(&case), Ok(()));
}

/// A silent partition keeps the watermark from starting, and only one worker has a waiting event.
#[test]
fn restart_before_first_watermark_keeps_overtaking_rows() {
    for partition in 0..2 {
        let mut case = case(&[Connector::Kafka], &[0, 0], &[1]);
        case.topics[0].is_table = true;
        case.topics[1].partitions = 2;
        case.layout = workers(2);
        case.out_of_order = 500;
        case.add_stage(".lookup(Rows as r, on: k == r.k)");
        case.add_record(1, 10_800).partition = partition;
        case.add_record(0, 12_500);
        case.add_restart(14_000, 0, case.layout);
        case.add_record(1, 15_000);
        let mut lines = simulation::run(&case, &plan(&case)).unwrap();
        lines.retain(|line| line.contains(r#""S0""#));
        assert!(matches!(&lines[..], [line] if line.contains(r#""id":2"#)), "{lines:?}");
    }
}

#[test]
fn history_keeps_merge_order_of_ties_on_several_workers() {
    let mut case = case(&[Connector::Kafka], &[0], &[0]);
    case.topics[0].partitions = 2;
    case.layout = workers(2);
    case.out_of_order = 2_000;
    case.add_stage(".remember(p: prev(id))");
    for (partition, time) in [(0, 10_000), (1, 11_500), (0, 11_700), (0, 11_500)] {
        case.add_record(0, time).partition = partition;
    }
    case.history_ids = 1;
    case.start = 16_000;
    case.assert_equivalent();
}

#[test]
fn idle_window_waits_for_stalled_table_of_its_lookup() {
    let connectors = [Connector::Mqtt, Connector::JetStream];
    for (connector, count) in connectors.into_iter().flat_map(|of| [(of, 1), (of, 2)]) {
        let mut case = case(&[Connector::JetStream, connector], &[0, 1], &[0]);
        case.topics[1].is_table = true;
        case.layout = workers(count);
        case.add_stage(".window($D) $LASTS");
        case.add_stage(".lookup(Rows as r, on: k == r.k)");
        for key in 0..3 {
            let row = case.add_record(1, key);
            *row = Record { key, kind: RecordKind::InitialRow, ..*row };
        }
        case.add_record(0, 11_000);
        for value in 0..8 {
            case.add_record(1, 11_800 + value).value = value;
        }
        let kind = DisturbanceKind::Network(NetworkFault::Stall { topic: 1, partition: 0 });
        case.disturbances.push(Disturbance { at: 11_400, duration: 14_000, kind });
        case.assert_equivalent();
    }
}

/// The stop races with the reading of the file, whose clock is held until all workers have listed theirs.
#[test]
fn end_of_input_has_clock_from_before_scaling_down() {
    let mut case = case(&[Connector::Files], &[0, 0], &[1]);
    case.layout = Layout { threads: 2, ..workers(2) };
    case.add_stage("empty: 7s");
    case.stages[0].seconds = 2;
    case.add_record(1, 11_400);
    case.add_record(1, 15_400).key = 1;
    case.start = 17_800;
    case.add_restart(17_800, 14_000, workers(1));
    for seed in 40..140 {
        assert_eq!(check(&Case { seed, ..case.clone() }), Ok(()));
    }
}

#[test]
fn unread_record_teaches_a_tolerance_on_several_workers() {
    crate::examples::stored_case("unread-straggler").assert_equivalent();
}

#[test]
fn one_partition_learns_its_tolerance_at_the_straggler() {
    crate::examples::stored_case("first-straggler-of-a-partition").assert_equivalent();
}
