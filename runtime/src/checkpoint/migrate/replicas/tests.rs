//! Merges of checkpoints whose bins and positions are known, and the replay of one replica's records.

use super::recording::ReplicaReplay;
use super::*;
use crate::checkpoint::{
    Checkpoint, InitialState, InputPosition, LivePosition, Manifest, ReplicaLayout, SinkManifest, SinkOutputs,
    SourcePosition, StatefulProgram, format,
};
use rarog_connectors::message::{Output, SendOptions};
use rarog_connectors::partitions::PartitionPosition;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{IncomingMessage, TopicReadings};
use rarog_dataflow::state::snapshot::{OperatorState, bin, hash_values, peer};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_plan::plan::{Op, Plan};
use rarog_plan::value::Value;
use rarog_testkit::{assert_fails, assert_fails_with_any};
use serde_json::json;
use std::sync::Arc;

const SUMS: &str = "stream Sums = R.partition_by(k).aggregate(t: sum(v))\n";

fn plan(program: &str) -> Arc<Plan> {
    Arc::new(compile(program, &CompileOptions::default()).plan.expect("it compiles"))
}

/// Builds the checkpoint of a replica with keys in these bins. Other state is the number of the replica.
fn copy(plan: &Arc<Plan>, replica: u8, bins: &[u8]) -> Checkpoint {
    let program = StatefulProgram::of(plan);
    let mut operators = Vec::new();
    let mut states = Vec::new();
    for (node, mut operator) in program.operators {
        let bins = if matches!(plan.nodes[node as usize].op, Op::AggregateRunning { .. }) { bins } else { &[] };
        let bins = bins.iter().map(|bin| (*bin, vec![replica])).collect();
        let state = OperatorState { version: 1, common: vec![replica], bins, ..OperatorState::default() };
        operator.version = 1;
        operator.parts = format::parts(&state);
        operators.push(operator);
        states.push(state);
    }
    let client = format!("client-{replica}");
    let source = SourcePosition { name: format!("{client} in"), clock: Some(replica.into()), ..Default::default() };
    let position = LivePosition { sources: vec![source], clients: vec![client], ..LivePosition::default() };
    let manifest = Manifest {
        pipeline: format!("g/p#{replica}"),
        input: InputPosition::Live(position),
        ..Manifest::example(7 + u64::from(replica), program.id, operators)
    };
    with_messages(Checkpoint { manifest, states, attachments: vec![] }, 1, "")
}

/// Lets its session have received one message per letter, numbered from `first_id`.
fn with_messages(mut copy: Checkpoint, first_id: u16, letters: &str) -> Checkpoint {
    let entry = |(id, letter): (u16, u8)| [&id.to_le_bytes()[..], &u64::from(letter).to_le_bytes()].concat();
    let seen: Vec<u8> = (first_id..).zip(letters.bytes()).flat_map(entry).collect();
    copy.manifest.attachments = vec![format::attachment(&seen)];
    copy.attachments = vec![seen];
    copy
}

fn merged(plan: &Arc<Plan>, copies: Vec<Checkpoint>, replicas: u16, key: &str) -> (Checkpoint, MergedContent) {
    let contents = (0..).zip(copies.into_iter().map(Checkpoint::into_content)).collect();
    let merged = merge_contents(contents, replicas, plan, key).expect("they are valid").expect("there are some");
    let state = InitialState { content: merged.content.clone(), prepared: None };
    (state.read(plan, &StatefulProgram::of(plan)).expect("it is valid").checkpoint, merged)
}

fn bins(checkpoint: &Checkpoint) -> Vec<(u8, Vec<u8>)> {
    checkpoint.states.iter().flat_map(|state| state.bins.clone()).collect()
}

#[test]
fn keys_are_merged_into_the_first_replica() {
    for key in ["k", "l, k"] {
        let plan = plan(&SUMS.replace("(k)", &format!("({key})")));
        let (checkpoint, merged) = merged(&plan, vec![copy(&plan, 0, &[0, 2]), copy(&plan, 1, &[1, 2])], 2, "k");
        assert_eq!(bins(&checkpoint), [(0, vec![0]), (1, vec![1]), (2, vec![0, 1])]);
        assert_eq!((merged.chunk, merged.gap, merged.warnings), (8, None, vec![]));
        let InputPosition::Live(position) = checkpoint.manifest.input else { panic!("it is live") };
        assert_eq!((&*position.clients[0], position.sources[0].clock), ("client-0", Some(1)));
    }
}

#[test]
fn state_without_the_partition_key_is_reported() {
    let plan = plan(&format!("{SUMS}stream Few = R.limit(9).emit(v)\n"));
    let merge = |key, other_bins| merged(&plan, vec![copy(&plan, 0, &[0]), copy(&plan, 1, other_bins)], 2, key);
    let reported =
        |merged: &MergedContent| ["Sums", "Few"].map(|name| merged.warnings[0].contains(&format!("stream {name}")));
    let (checkpoint, by_k) = merge("k", &[1]);
    assert_eq!((bins(&checkpoint).len(), reported(&by_k)), (2, [false, true]));
    assert!(checkpoint.states.iter().all(|state| state.common == [0]));
    let (checkpoint, by_site) = merge("site", &[0]);
    assert_eq!((bins(&checkpoint), reported(&by_site)), (vec![(0, vec![0])], [true, true]));
    assert_eq!(reported(&merge("site", &[]).1), [false, true], "only one replica has keys");
}

#[test]
fn different_messages_are_a_gap() {
    let plan = plan(SUMS);
    for (first, first_id, other, expected) in [
        ("abc", 1, "abc", None),
        ("abc", 7, "bc", None),
        ("aaa", 1, "aaa", None),
        ("abcd", 1, "ab", Some("replica 1 stopped 2 messages before replica 0, so its keys may lack them")),
        ("ab", 5, "abcde", Some("replica 1 stopped 3 messages after replica 0, so its keys may count them twice")),
        ("aaa", 1, "aa", Some("did not stop at the same message")),
        ("aba", 1, "a", Some("did not stop at the same message")),
        ("ab", 1, "", Some("did not stop at the same message")),
    ] {
        let copies =
            vec![with_messages(copy(&plan, 0, &[]), 1, first), with_messages(copy(&plan, 1, &[]), first_id, other)];
        let gap = merged(&plan, copies, 2, "k").1.gap;
        assert_eq!(gap.is_some(), expected.is_some(), "{first} and {other}: {gap:?}");
        assert!(gap.unwrap_or_default().contains(expected.unwrap_or_default()), "{first} and {other}");
    }
    let gap = merged(&plan, vec![copy(&plan, 0, &[])], 2, "k").1.gap;
    assert_eq!(gap.as_deref(), Some("replica 1 has no checkpoint, so its keys have no state"));
}

#[test]
fn different_offsets_are_a_gap() {
    let plan = plan(SUMS);
    let at = |replica, offset| {
        let mut copy = copy(&plan, replica, &[]);
        let InputPosition::Live(position) = &mut copy.manifest.input else { panic!("it is live") };
        position.partitions.insert("bus".into(), vec![PartitionPosition { offset, ..Default::default() }]);
        copy
    };
    let gap = |other| merged(&plan, vec![at(0, 10), other], 2, "k").1.gap.unwrap_or_default();
    assert_eq!(gap(at(1, 10)), "");
    assert!(gap(at(1, 6)).contains("4 messages before") && gap(at(1, 12)).contains("2 messages after"));
    assert!(gap(copy(&plan, 1, &[])).contains("did not stop at the same message"));
}

#[test]
fn undelivered_outputs_keep_their_senders() {
    let plan = plan(SUMS);
    let with_output = |replica: u8| {
        let options = SendOptions::default();
        let output =
            Output { topic: "t".into(), payload: "{}".into(), rarog_id: "id".into(), options, tag: 5, metadata: None };
        let sink = SinkManifest { client: format!("sink-{replica}"), next: 6, ..SinkManifest::default() };
        let mut copy = copy(&plan, replica, &[]);
        copy.add_outputs(vec![SinkOutputs { sink, outputs: vec![output] }]);
        copy
    };
    let (mut checkpoint, merged) = merged(&plan, vec![with_output(0), with_output(1)], 2, "k");
    let outputs = checkpoint.take_outputs().expect("they are valid");
    let senders: Vec<_> = outputs.iter().map(|of| (&*of.sink.client, of.sink.is_restored, of.outputs.len())).collect();
    assert_eq!(senders, [("sink-0", false, 1), ("sink-1", true, 1)]);
    assert!(merged.warnings[0].starts_with("1 outputs"), "{:?}", merged.warnings);
}

/// Returns a copy as 0.3.0 to 0.5.0 wrote it, or as 0.2.0 did if `replicas` is `None`.
fn backup_copy(replica: u8, replicas: Option<u16>) -> Vec<u8> {
    let mut copy = copy(&plan(SUMS), replica, &[replica]);
    let layout = |replicas| ReplicaLayout { replica: replica.into(), replicas, partition_key: Some("k".into()) };
    copy.manifest.layout = replicas.map(layout);
    copy.bytes()
}

fn restore(copies: &[Vec<u8>], partition_key: Option<&str>) -> Result<Backup, BackupError> {
    let file = combine_copies(&copies.iter().map(Vec::as_slice).collect::<Vec<_>>());
    Backup::read(&file, None, &plan(SUMS), partition_key)
}

#[test]
fn backups_of_replicas_are_merged() {
    for (replicas, partition_key) in [(Some(2), None), (None, Some("k"))] {
        let backup =
            restore(&[backup_copy(1, replicas), backup_copy(0, replicas)], partition_key).expect("it is whole");
        assert_eq!((bins(&backup.checkpoint), backup.warnings), (vec![(0, vec![0]), (1, vec![1])], vec![]));
        let part = Backup::read(&backup_copy(1, replicas), None, &plan(SUMS), None).expect("it is a checkpoint");
        assert_eq!(part.warnings, ["the backup is a copy of replica 1, and lacks the state of the others"]);
    }
}

#[test]
fn incomplete_and_mixed_backups_are_refused() {
    let of = |replica, replicas| backup_copy(replica, Some(replicas));
    assert_fails(restore(&[of(0, 4), of(2, 4)], None), "incomplete: it lacks replica 1");
    assert_fails(restore(&[backup_copy(0, None), backup_copy(2, None)], None), "it lacks replica 1");
    assert_fails(restore(&[backup_copy(0, None), backup_copy(1, None)], None), "do not record their partition key");
    assert_fails(restore(&[of(0, 2), of(0, 2)], None), "two copies of replica 0");
    assert_fails(restore(&[of(0, 2), of(1, 3)], None), "before and after a rescale");
    let mut other = copy(&plan(SUMS), 1, &[]);
    other.manifest.pipeline = "g/q#1".into();
    assert_fails(restore(&[of(0, 2), other.bytes()], None), "different pipelines");
}

#[test]
fn detects_corruption_and_truncation() {
    let plan = plan(SUMS);
    let backup = combine_copies(&[&backup_copy(0, Some(2)), &backup_copy(1, Some(2))]);
    for at in 0..backup.len() {
        let mut damaged = backup.clone();
        damaged[at] ^= 2;
        assert_fails_with_any(
            Backup::read(&damaged, None, &plan, None),
            &["not a checkpoint", "is truncated", "corrupt", "trailing data"],
        );
        assert_fails(Backup::read(&backup[..at], None, &plan, None), "it is truncated");
    }
}

#[test]
fn replay_keeps_the_records_of_its_replica() {
    const REPLICAS: usize = 3;
    let records: Vec<_> = (0..12).flat_map(|k| [json!({"k": k, "v": 1}), json!({"k": k, "v": "x"})]).collect();
    let payload = json!(records).to_string();
    // The second program does not read the key.
    for operators in [".partition_by(k).aggregate(t: sum(v)).emit(t)", ".emit(v)"] {
        let declarations = "connector c = mqtt(host: \"h\")\nevent R { k: int, v: int }";
        let plan = plan(&format!("{declarations}\nstream S = R.from(c, topic: \"in\"){operators}\n"));
        let reading = TopicReadings::new(&plan).of_messages(&[0], &"in".into(), false);
        let messages = [IncomingMessage::new(payload.as_bytes(), &reading), IncomingMessage::new(b"foreign", &reading)];
        for replica in 0..REPLICAS {
            let recorded = serde_json::from_value(json!({"field": "k", "replica": replica, "replicas": REPLICAS}));
            let replay = ReplicaReplay::new(&plan, &recorded.expect("it is a header"));
            let chunk = replay.decode(Chunk::default(), &messages, |index| index == 1);
            let own = (0..12).filter(|k| peer(bin(hash_values(&[Value::Int(*k)])), REPLICAS) == replica).count();
            let rows: usize = chunk.inputs.iter().flatten().map(|rows| rows.len()).sum();
            assert_eq!((rows, chunk.records as usize, chunk.dead.len()), (own, own, own), "{operators}");
            assert_eq!(chunk.chunk.clocks.len(), 12);
        }
    }
}
