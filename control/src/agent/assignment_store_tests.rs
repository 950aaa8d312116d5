//! Assignment store tests, which inject a failure at every write and corruption in every file.

use super::*;
use crate::agent::test_order::{key, order};
use rarog_api::seams::memory::MemoryDisk;

/// The file of a worker that ran two pipelines on an earlier release.
const ALL_IN_ONE_FILE: &[u8] = include_bytes!("../../../tests/stored/cluster/worker/agent.json");

fn assigned(name: &str, epoch: EpochNumber) -> (PipelineKey, AssignmentChange) {
    (key(name), AssignmentChange::Assigned(Arc::new(order(name, epoch))))
}

fn gone(name: &str, epoch: EpochNumber) -> (PipelineKey, AssignmentChange) {
    (key(name), AssignmentChange::Gone(epoch))
}

fn changes<const N: usize>(pipelines: [(PipelineKey, AssignmentChange); N]) -> AssignmentChanges {
    AssignmentChanges { cluster: None, pipelines: pipelines.into() }
}

/// A disk with a cluster and three pipelines, of which one is gone.
fn disk() -> Arc<MemoryDisk> {
    let disk = Arc::new(MemoryDisk::new());
    let store = AssignmentStore::new(disk.clone());
    let cluster = Some(Uuid::from_u128(7));
    let first = AssignmentChanges { cluster, ..changes([assigned("a", 1), assigned("b", 2), assigned("c", 3)]) };
    store.save(&first).expect("in-memory writes cannot fail");
    store.save(&changes([gone("c", 4)])).expect("in-memory writes cannot fail");
    disk
}

fn load(disk: &Arc<MemoryDisk>) -> StoredAssignments {
    AssignmentStore::new(disk.clone()).load().expect("corruption is not an error")
}

/// Returns the assigned epoch, if any, and the newest known epoch of pipelines `a` to `d`.
fn epochs(stored: &StoredAssignments) -> [(Option<EpochNumber>, EpochNumber); 4] {
    let epoch = |key: &PipelineKey| stored.orders.get(key).map(|order| order.epoch);
    ["a", "b", "c", "d"].map(key).map(|key| (epoch(&key), stored.newest.of(&key)))
}

fn shown(stored: &StoredAssignments) -> String {
    let orders = serde_json::to_string(&stored.orders).expect("serialization cannot fail");
    format!("{:?} {orders} {:?}", stored.cluster, stored.newest)
}

#[test]
fn round_trips_and_writes_only_changes() {
    let disk = disk();
    let stored = load(&disk);
    assert_eq!(stored.cluster, Some(Uuid::from_u128(7)));
    assert_eq!(epochs(&stored), [(Some(1), 1), (Some(2), 2), (None, 4), (None, 0)]);
    let before = disk.writes();
    AssignmentStore::new(disk.clone()).save(&changes([assigned("b", 5)])).expect("in-memory writes cannot fail");
    assert_eq!(disk.writes() - before, 1);
    assert_eq!(epochs(&load(&disk))[1], (Some(5), 5));
    AssignmentStore::new(disk.clone()).clear().expect("in-memory writes cannot fail");
    assert!(disk.list().expect("the read succeeds").is_empty());
}

#[test]
fn interrupted_save_is_atomic_per_pipeline() {
    for cut in 0.. {
        let disk = disk();
        disk.fail_at(disk.writes() + cut);
        let save =
            AssignmentStore::new(disk.clone()).save(&changes([assigned("a", 5), gone("b", 6), assigned("d", 1)]));
        disk.crash(cut);
        let stored = load(&disk);
        let [a, b, c, d] = epochs(&stored);
        assert!([(Some(1), 1), (Some(5), 5)].contains(&a) && c == (None, 4) && [0, 1].contains(&d.1), "{stored:?}");
        assert!(b.0 == Some(2) || b == (None, 6), "its epoch is forgotten before its assignment: {stored:?}");
        if save.is_ok() {
            assert_eq!((a.0, b.0, d.0), (Some(5), None, Some(1)));
            return;
        }
    }
}

/// Returns the legacy file with an added epoch for a third pipeline, and its expected contents.
fn all_in_one() -> (Vec<u8>, StoredAssignments) {
    let SealedFile { version, content, .. } = serde_json::from_slice(ALL_IN_ONE_FILE).expect("the data is intact");
    let mut all: serde_json::Value = serde_json::from_str(&content).expect("it is JSON");
    all["books"]["newest"][key("gone").to_string()] = 6.into();
    let content = all.to_string();
    let orders = BTreeMap::deserialize(&all["books"]["orders"]).expect("the format matches");
    let epochs = BTreeMap::<PipelineKey, _>::deserialize(&all["books"]["newest"]).expect("the format matches");
    assert_eq!((orders.len(), epochs.len()), (2, 3));
    let mut newest = NewestEpochs::default();
    for (pipeline, epoch) in epochs {
        newest.admit(&pipeline, epoch, |_| true).expect("keys are unique");
    }
    let file = SealedFile { version, crc: crc32fast::hash(content.as_bytes()), content };
    let cluster = Option::deserialize(&all["cluster"]).expect("the format matches");
    let stored = StoredAssignments { cluster, orders, newest };
    (serde_json::to_vec(&file).expect("serialization cannot fail"), stored)
}

#[test]
fn legacy_migration_survives_crashes() {
    let (file, mut expected) = all_in_one();
    // This log entry predates the downgrade to the earlier release.
    expected.newest.admit(&key("c"), 4, |_| true).expect("the key is new");
    for cut in 0.. {
        let disk = disk();
        disk.replace(CLUSTER, &file).expect("in-memory writes cannot fail");
        disk.fail_at(disk.writes() + cut);
        let loaded = AssignmentStore::new(disk.clone()).load();
        disk.crash(cut);
        for time in ["first", "second"] {
            assert_eq!(shown(&load(&disk)), shown(&expected), "cut at write {cut}, and read for the {time} time");
        }
        assert_eq!(disk.list().expect("the read succeeds").len(), 4, "the cluster, two assignments, the log");
        if let Ok(loaded) = loaded {
            assert_eq!(shown(&loaded), shown(&expected));
            return;
        }
    }
}

#[test]
fn corrupt_files_are_quarantined() {
    let whole = load(&disk());
    for name in disk().list().expect("the read succeeds") {
        let bytes = disk().read(&name).expect("the read succeeds").expect("it is listed");
        for at in 0..bytes.len() {
            let disk = disk();
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            disk.replace(&name, &damaged).expect("in-memory writes cannot fail");
            let stored = load(&disk);
            let lost = match name.as_str() {
                CLUSTER => stored.cluster.is_none(),
                EPOCHS => stored.newest.of(&key("c")) == 0,
                _ => stored.orders.len() == 1,
            };
            let others = stored.orders.iter().all(|(key, order)| order.epoch == whole.orders[key].epoch);
            let is_one = name.starts_with(ASSIGNMENT);
            assert!(
                lost && others && stored.orders.len() == 2 - usize::from(is_one),
                "byte {at} of {name}: {stored:?}"
            );
            let aside = format!("{}{DAMAGED}", name.trim_end_matches(JSON_SUFFIX));
            let expected = (name != EPOCHS).then_some(damaged);
            assert_eq!(disk.read(&aside).expect("the read succeeds"), expected, "byte {at} of {name}");
        }
    }
}

#[test]
fn torn_line_does_not_corrupt_log() {
    let disk = disk();
    disk.append(EPOCHS, b"\n0123").expect("in-memory writes cannot fail");
    AssignmentStore::new(disk.clone()).save(&changes([gone("b", 9)])).expect("in-memory writes cannot fail");
    assert_eq!(epochs(&load(&disk)), [(Some(1), 1), (None, 9), (None, 4), (None, 0)]);
}

#[test]
fn epoch_log_is_compacted() {
    let disk = disk();
    let lines: String = (0..EPOCH_LINES_LIMIT as u64).map(|number| epoch_line(&key(&number.to_string()), 1)).collect();
    disk.replace(EPOCHS, lines.as_bytes()).expect("in-memory writes cannot fail");
    let store = AssignmentStore::new(disk.clone());
    store.load().expect("the read succeeds");
    store.save(&changes([gone("a", 8)])).expect("in-memory writes cannot fail");
    let epochs = store.epochs().expect("the read succeeds");
    assert_eq!((epochs.len(), epochs.last()), (EPOCHS_REMEMBERED, Some(&(key("a"), 8))));
}
