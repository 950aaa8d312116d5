//! Backups of states whose bins are known, restored into every kind of replica.

use super::*;
use crate::checkpoint::resume::StatefulProgram;
use KeyRouting::{Bins, JsonHash};
use rarog_dataflow::state::snapshot::OperatorState;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_plan::plan::Plan;
use rarog_testkit::{assert_fails, assert_fails_with_any};
use std::sync::Arc;

fn plan() -> Arc<Plan> {
    let program = "stream Sums = R.partition_by(k).aggregate(k: k, t: sum(v))\n";
    Arc::new(compile(program, &CompileOptions::default()).plan.expect("it compiles"))
}

fn layout(replica: u16, replicas: u16, routing: KeyRouting) -> ReplicaLayout {
    ReplicaLayout { replica, replicas, partition_key: Some("k".into()), routing: Some(routing) }
}

/// A copy without a layout, as 0.2.0 writes it.
fn unlabelled(pipeline: &str, bins: impl IntoIterator<Item = u8>) -> Vec<u8> {
    let program = StatefulProgram::of(&plan());
    let bins = bins.into_iter().map(|bin| (bin, vec![bin])).collect();
    let state = OperatorState { version: 1, bins, ..OperatorState::default() };
    let mut operators: Vec<_> = program.operators.into_values().collect();
    (operators[0].version, operators[0].parts) = (1, format::parts(&state));
    let manifest = Manifest { pipeline: pipeline.into(), ..Manifest::example(7, program.id, operators) };
    Checkpoint { manifest, states: vec![state], attachments: vec![] }.bytes()
}

fn copy(layout: &ReplicaLayout, bins: impl IntoIterator<Item = u8>) -> Vec<u8> {
    label(unlabelled(&format!("g/p#{}", layout.replica), bins).into(), layout).expect("it fits").to_vec()
}

fn file(copies: &[Vec<u8>]) -> Vec<u8> {
    let mut file = Vec::new();
    write(&mut file, &copies.iter().map(Vec::as_slice).collect::<Vec<_>>()).expect("in-memory writes cannot fail");
    file
}

fn share(file: &[u8], layout: &ReplicaLayout, all_replicas: bool, force: bool) -> Result<BackupShare, BackupError> {
    Backup::read(file, None)?.share(&RestoreTarget { plan: &plan(), layout, sources: &[], all_replicas, force })
}

/// The bins that each replica gets when all are restored; `None` if it keeps its state.
fn restored(file: &[u8], replicas: u16, routing: KeyRouting) -> Result<Vec<Option<Vec<u8>>>, BackupError> {
    let of_replica = |replica| {
        let checkpoint = share(file, &layout(replica, replicas, routing), true, false)?.checkpoint;
        Ok(checkpoint.map(|checkpoint| checkpoint.states[0].bins.keys().copied().collect()))
    };
    (0..replicas).map(of_replica).collect()
}

#[test]
fn restores_any_routing_into_bin_routed_replicas() {
    for backup in [
        unlabelled("g/p", 0..4),
        file(&[copy(&layout(0, 2, Bins), [0, 2]), copy(&layout(1, 2, Bins), [1, 3])]),
        file(&[copy(&layout(0, 2, JsonHash), [0, 1]), copy(&layout(1, 2, JsonHash), [2, 3])]),
        file(&[unlabelled("g/p#1", [0, 1]), unlabelled("g/p#0", [2, 3])]),
    ] {
        let bins = |replicas| Vec::from_iter(restored(&backup, replicas, Bins).unwrap().into_iter().flatten());
        assert_eq!(bins(1), [vec![0, 1, 2, 3]]);
        assert_eq!(bins(2), [vec![0, 2], vec![1, 3]]);
        assert_eq!(bins(3), [vec![0, 3], vec![1], vec![2]]);
    }
}

#[test]
fn legacy_replicas_accept_only_their_own_copies() {
    for own in [
        file(&[copy(&layout(0, 2, JsonHash), [0, 1]), copy(&layout(1, 2, JsonHash), [2, 3])]),
        file(&[unlabelled("g/p#0", [0, 1]), unlabelled("g/p#1", [2, 3])]),
    ] {
        assert_eq!(restored(&own, 2, JsonHash).unwrap(), [Some(vec![0, 1]), Some(vec![2, 3])]);
        assert!(matches!(restored(&own, 3, JsonHash), Err(BackupError::LegacyRouting)));
    }
    assert_eq!(restored(&unlabelled("g/p#1", [2, 3]), 3, JsonHash).unwrap(), [None, Some(vec![2, 3]), None]);
    for other in [
        unlabelled("g/p", 0..4),
        unlabelled("g/p#0", (0..40).step_by(2)),
        file(&[copy(&layout(0, 2, Bins), [0, 2]), copy(&layout(1, 2, Bins), [1, 3])]),
    ] {
        assert!(matches!(restored(&other, 2, JsonHash), Err(BackupError::LegacyRouting)));
    }
}

#[test]
fn partial_backup_warns_and_skips_other_replicas() {
    let first = copy(&layout(0, 2, Bins), [0, 2]);
    assert_eq!(restored(&first, 1, Bins).unwrap(), [Some(vec![0, 2])]);
    assert_eq!(restored(&first, 2, Bins).unwrap(), [Some(vec![0, 2]), None]);
    assert_eq!(restored(&first, 4, Bins).unwrap(), [Some(vec![0]), None, Some(vec![2]), None]);
    let warnings = share(&first, &layout(0, 2, Bins), false, false).unwrap().warnings;
    assert!(warnings.len() == 1 && warnings[0].contains("lacks the keys (values of k) of replica 1"), "{warnings:?}");
}

#[test]
fn discarding_foreign_keys_requires_force() {
    for (single, replica) in [(copy(&layout(0, 2, Bins), [0, 2]), 1), (unlabelled("g/p#0", [0, 1]), 0)] {
        let target = layout(replica, 2, Bins);
        assert!(matches!(share(&single, &target, false, false), Err(BackupError::ForeignKeys(_))));
        assert!(share(&single, &target, false, true).unwrap().checkpoint.is_some());
    }
    assert!(share(&unlabelled("g/p#0", [0, 2]), &layout(0, 2, Bins), false, false).is_ok());
}

#[test]
fn state_with_another_key_is_reported() {
    let by_site = |replica| ReplicaLayout { partition_key: Some("site".into()), ..layout(replica, 2, Bins) };
    let backup = file(&[copy(&by_site(0), [0, 1]), copy(&by_site(1), [1, 2])]);
    assert_eq!(share(&backup, &by_site(1), true, false).unwrap().warnings, [""; 0]);
    let warnings = share(&backup, &layout(0, 1, Bins), true, false).unwrap().warnings;
    assert!(warnings[0].contains("cannot be redistributed") && warnings[0].contains("stream Sums"), "{warnings:?}");
}

#[test]
fn incomplete_and_mixed_backups_are_refused() {
    let of = |replica, replicas| copy(&layout(replica, replicas, Bins), []);
    let refusal = |copies: &[Vec<u8>]| Backup::read(&file(copies), None).err().expect("it is refused").to_string();
    assert!(refusal(&[of(0, 4), of(2, 4)]).contains("incomplete: it lacks replicas 1 and 3"));
    assert!(refusal(&[unlabelled("g/p#0", []), unlabelled("g/p#2", [])]).contains("it lacks replica 1"));
    assert!(refusal(&[of(0, 2), of(0, 2)]).contains("two copies of replica 0"));
    assert!(refusal(&[of(0, 2), of(1, 3)]).contains("before and after a rescale"));
    assert!(refusal(&[of(0, 2), unlabelled("g/q#1", [])]).contains("different pipelines"));
    assert!(matches!(label(of(0, 3).into(), &layout(0, 2, Bins)), Err(BackupError::Rescaled)));
    assert!(matches!(label(unlabelled("g/p#0", []).into(), &layout(0, 1, Bins)), Err(BackupError::Rescaled)));
}

#[test]
fn detects_corruption_and_truncation() {
    let backup = file(&[copy(&layout(0, 2, Bins), [0]), copy(&layout(1, 2, Bins), [1])]);
    for at in 0..backup.len() {
        let mut damaged = backup.clone();
        damaged[at] ^= 2;
        assert_fails_with_any(
            Backup::read(&damaged, None),
            &["not a checkpoint", "is truncated", "corrupt", "trailing data"],
        );
        assert_fails(Backup::read(&backup[..at], None), "it is truncated");
    }
}
