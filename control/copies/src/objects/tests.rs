//! Tests of workers that share an object store, on a paused clock.

use crate::checkpoint_copy::CheckpointRole;
use crate::objects::*;
use rarog_api::seams::memory_objects::{MemoryObjects, StoreCondition};
use rarog_api::seams::real::SystemEntropy;
use rarog_testkit::assert_fails;
use std::time::Duration;
use tokio::time::sleep;

/// Half the latency of a call, applied both before and after the operation takes effect.
const HALF: Duration = Duration::from_millis(10);

fn key() -> PipelineKey {
    PipelineKey::new(Uuid::nil(), "p", 0)
}

/// A worker that uses the store.
fn worker(store: &Arc<MemoryObjects>, cluster: u128) -> ObjectCopies {
    let copies = ObjectCopies::new(WorkerId::new("memory://"), store.clone(), Arc::new(SystemEntropy));
    copies.join(Uuid::from_u128(cluster));
    copies
}

fn copy(epoch: EpochNumber, chunk: u64, segments: &[&Segment]) -> Bytes {
    CheckpointCopy::sample(key(), CheckpointId { epoch, chunk }, segments).encode()
}

fn segment(bytes: &'static [u8]) -> Segment {
    Segment::new(Bytes::from_static(bytes))
}

async fn store(copies: &ObjectCopies, epoch: EpochNumber, chunk: u64, segments: &[&Segment]) -> CopyVerdict {
    let verdicts = copies.store(vec![copy(epoch, chunk, segments)]).await.expect("the store works");
    // Wait for the background cleanup.
    sleep(HALF).await;
    verdicts.into_iter().next().expect("one for each")
}

async fn find(copies: &ObjectCopies, epoch: EpochNumber) -> Vec<(EpochNumber, u64)> {
    let found = copies.find(&key(), epoch).await.expect("the store works");
    found.into_iter().map(|id| (id.epoch, id.chunk)).collect()
}

/// Returns the base names of the objects of one kind.
fn objects(store: &MemoryObjects, kind: &str) -> Vec<String> {
    let names = store.names();
    let own = names.iter().filter(|name| name.contains(&format!("/{kind}/")));
    own.filter_map(|name| Some(name.rsplit_once('/')?.1.to_owned())).collect()
}

#[tokio::test(start_paused = true)]
async fn keeps_two_newest_checkpoints() {
    let shared = Arc::new(MemoryObjects::default());
    let first = worker(&shared, 1);
    for chunk in [5, 90, 100] {
        assert_eq!(store(&first, 1, chunk, &[]).await, CopyVerdict::Stored);
    }
    // The last write triggers the cleanup.
    assert_eq!(objects(&shared, names::CHECKPOINTS), ["1-100", "1-90"]);
    let second = worker(&shared, 1);
    assert_eq!(find(&second, 2).await, [(1, 100), (1, 90)]);
    let newest = second.read(&key(), CheckpointId { epoch: 1, chunk: 100 }).await;
    assert_eq!(newest, Ok(Some(copy(1, 100, &[]))));
    assert_eq!(second.read(&key(), CheckpointId { epoch: 1, chunk: 5 }).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn racing_checkpoint_is_found_or_fenced() {
    let mut found_it = 0;
    let mut overruled = 0;
    for head_start_ms in 0..80 {
        let shared = Arc::new(MemoryObjects::default());
        let old = worker(&shared, 1);
        let new = worker(&shared, 1);
        shared.set_condition(StoreCondition::Healthy, HALF);
        let looks = async {
            sleep(Duration::from_millis(head_start_ms)).await;
            find(&new, 2).await
        };
        let stores = async {
            sleep(Duration::from_millis(30)).await;
            old.store(vec![copy(1, 7, &[])]).await.expect("the store works")
        };
        let (found, verdicts) = tokio::join!(looks, stores);
        match &verdicts[..] {
            [CopyVerdict::Stored] => assert_eq!(found, [(1, 7)], "{head_start_ms} ms"),
            [CopyVerdict::Overruled] => overruled += 1,
            other => panic!("{head_start_ms} ms: {other:?}"),
        }
        found_it += usize::from(!found.is_empty());
        assert_eq!(store(&old, 1, 8, &[]).await, CopyVerdict::Overruled, "{head_start_ms} ms");
        assert_eq!(store(&new, 2, 8, &[]).await, CopyVerdict::Stored, "{head_start_ms} ms");
    }
    assert!(found_it > 10 && overruled > 10, "both happen: {found_it}, {overruled}");
}

#[tokio::test(start_paused = true)]
async fn batch_is_fenced_per_pipeline() {
    let shared = Arc::new(MemoryObjects::default());
    let old = worker(&shared, 1);
    let new = worker(&shared, 1);
    find(&new, 2).await;
    let other = PipelineKey::new(Uuid::nil(), "q", 0);
    let id = CheckpointId { epoch: 1, chunk: 1 };
    let copies = [key(), other].map(|pipeline| CheckpointCopy {
        pipeline,
        id,
        segments: Vec::new(),
        content: Bytes::new(),
        spilled: 0,
        role: Default::default(),
    });
    let verdicts = old.store(copies.iter().map(CheckpointCopy::encode).collect()).await;
    assert_eq!(verdicts.expect("the store works"), [CopyVerdict::Overruled, CopyVerdict::Stored]);
}

#[tokio::test(start_paused = true)]
async fn shared_segments_are_deleted_when_unreferenced() {
    let shared = Arc::new(MemoryObjects::default());
    let old = worker(&shared, 1);
    let new = worker(&shared, 1);
    let [kept, dropped, lost] = [segment(b"kept"), segment(b"dropped"), segment(b"lost")];
    let named = [&kept, &dropped];
    assert_eq!(store(&old, 1, 1, &named).await, CopyVerdict::Lacks(vec![kept.id, dropped.id]));
    // The last segment is still unreferenced when its worker dies.
    for segment in [&kept, &dropped, &lost] {
        old.store_segment(&key(), 1, segment.clone()).await.expect("the store works");
    }
    assert_eq!(store(&old, 1, 1, &named).await, CopyVerdict::Stored);

    let newest = find(&new, 2).await[0];
    assert_eq!(new.read(&key(), CheckpointId { epoch: newest.0, chunk: newest.1 }).await, Ok(Some(copy(1, 1, &named))));
    assert_eq!(new.read_segment(&key(), dropped.id, None).await, Ok(Some(dropped.bytes.clone())));
    assert_eq!(store(&new, 2, 1, &named).await, CopyVerdict::Stored, "no segment is uploaded again");
    assert_eq!(objects(&shared, names::SEGMENTS).len(), 3, "the old checkpoint must stay restorable");
    for chunk in 2..5 {
        assert_eq!(store(&new, 2, chunk, &[&kept]).await, CopyVerdict::Stored);
    }
    assert_eq!(new.read_segment(&key(), kept.id, None).await, Ok(Some(kept.bytes.clone())));
    let left = objects(&shared, names::SEGMENTS);
    assert!(left.len() == 1 && left[0].starts_with(&kept.id.to_string()), "{left:?}");
    assert_eq!(objects(&shared, names::CHECKPOINTS), ["2-3", "2-4"]);
    assert_eq!(objects(&shared, names::FENCES), ["2"]);
}

#[tokio::test(start_paused = true)]
async fn superseded_placement_deletes_nothing() {
    let shared = Arc::new(MemoryObjects::default());
    let old = worker(&shared, 1);
    let new = worker(&shared, 1);
    let same = segment(b"the same bytes");
    for copies in [&old, &new] {
        let epoch = if Arc::ptr_eq(&copies.0, &old.0) { 1 } else { 2 };
        copies.store_segment(&key(), epoch, same.clone()).await.expect("the store works");
        assert_eq!(store(copies, epoch, 1, &[&same]).await, CopyVerdict::Stored);
    }
    find(&new, 2).await;
    for chunk in 2..6 {
        assert_eq!(store(&old, 1, chunk, &[]).await, CopyVerdict::Overruled);
    }
    assert_eq!(new.read_segment(&key(), same.id, None).await, Ok(Some(same.bytes.clone())));
}

#[tokio::test(start_paused = true)]
async fn recovers_after_store_outage() {
    let shared = Arc::new(MemoryObjects::default());
    let copies = worker(&shared, 1);
    let segment = segment(b"segment");
    for (condition, chunk, reason) in
        [(StoreCondition::Unreachable, 1, "it is away"), (StoreCondition::DropsResponses, 2, "no answer in time")]
    {
        shared.set_condition(condition, Duration::ZERO);
        assert_fails(copies.store_segment(&key(), 1, segment.clone()).await, reason);
        assert_fails(copies.store(vec![copy(1, chunk, &[])]).await, reason);
        assert_fails(copies.find(&key(), 1).await, reason);
        shared.set_condition(StoreCondition::Healthy, Duration::ZERO);
        assert_eq!(store(&copies, 1, chunk, &[]).await, CopyVerdict::Stored);
    }
    assert_eq!(find(&copies, 1).await, [(1, 2), (1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn forget_deletes_only_own_cluster_objects() {
    let shared = Arc::new(MemoryObjects::default());
    let copies = worker(&shared, 1);
    let other = worker(&shared, 2);
    let segment = segment(b"segment");
    for copies in [&copies, &other] {
        copies.store_segment(&key(), 1, segment.clone()).await.expect("the store works");
        assert_eq!(store(copies, 1, 1, &[&segment]).await, CopyVerdict::Stored);
        find(copies, 1).await;
    }
    let seen_by_others = worker(&shared, 1);
    let gone = seen_by_others.pipelines().await.expect("the store works");
    assert_eq!(gone, [key()]);
    seen_by_others.forget(&gone).await.expect("the store works");
    assert_eq!(seen_by_others.pipelines().await.expect("the store works"), []);
    assert_eq!(shared.names().len(), 3, "{:?}", shared.names());
    assert_eq!(find(&other, 1).await, [(1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn detects_corrupt_object() {
    let shared = Arc::new(MemoryObjects::default());
    let copies = worker(&shared, 1);
    store(&copies, 1, 1, &[]).await;
    let names = shared.names();
    let id = CheckpointId { epoch: 1, chunk: 1 };
    let whole = shared.get(names[0].clone()).await.expect("it is in memory").expect("the entry exists");
    for at in 0..whole.len() {
        let mut damaged = whole.to_vec();
        damaged[at] ^= 1;
        shared.tamper(&names[0], Some(damaged.into()));
        assert!(matches!(copies.read(&key(), id).await, Err(ReadFailure::Damaged(_))), "byte {at}");
    }
}

#[tokio::test(start_paused = true)]
async fn successor_shares_the_segments_of_a_part() {
    let shared = Arc::new(MemoryObjects::default());
    let part = key().part(1);
    let kept = segment(b"kept");
    let id = |epoch, chunk| CheckpointId { epoch, chunk };
    let store = async |copies: &ObjectCopies, id: CheckpointId, oldest_needed| {
        let whole = CheckpointCopy::decode(&copy(id.epoch, id.chunk, &[&kept])).expect("it is intact");
        let role = CheckpointRole::Part { oldest_needed, workers: Vec::new() };
        let copy = CheckpointCopy { pipeline: part.clone(), role, ..whole }.encode();
        assert_eq!(copies.store(vec![copy]).await.expect("the store works"), [CopyVerdict::Stored]);
        sleep(HALF).await;
    };
    let first = worker(&shared, 1);
    first.store_segment(&part, 1, kept.clone()).await.expect("the store works");
    store(&first, id(1, 5), CheckpointId::UNKNOWN).await;
    let second = worker(&shared, 1);
    second.begin_parts(&part, 2);
    second.read(&part, id(1, 5)).await.expect("the store works").expect("the entry exists");
    for chunk in [6, 7, 8] {
        store(&second, id(2, chunk), CheckpointId::UNKNOWN).await;
    }
    assert_eq!(objects(&shared, "checkpoints"), ["1-5", "2-6", "2-7", "2-8"]);
    store(&second, id(2, 9), id(2, 7)).await;
    for (committed, checkpoints, segments) in [(id(2, 20), 3, 1), (id(3, 9), 3, 1), (id(3, 10), 0, 0)] {
        first.forget_superseded(&part, committed).await.expect("the store works");
        assert_eq!(
            (objects(&shared, "checkpoints").len(), objects(&shared, "segments").len()),
            (checkpoints, segments)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn verification_reads_the_segments_that_an_audit_leaves_for_later() {
    let shared = Arc::new(MemoryObjects::default());
    let copies = worker(&shared, 1);
    let segments = [1, 2, 3].map(|byte| Segment::new(vec![byte; 1 << 20].into()));
    for segment in &segments {
        copies.store_segment(&key(), 1, segment.clone()).await.expect("the store works");
    }
    assert_eq!(store(&copies, 1, 1, &segments.each_ref()).await, CopyVerdict::Stored);
    let id = CheckpointId { epoch: 1, chunk: 1 };
    let last = segments[2].id;
    let name = shared.names().into_iter().find(|name| name.contains(&last.to_string())).expect("it is stored");
    shared.tamper(&name, Some(vec![0; 1 << 20].into()));
    assert_eq!(copies.confirm(&[(key(), id)]).await.expect("the store works"), [true]);
    assert!(!copies.verify(&key(), id).await.expect("the store works"));
    assert_eq!(store(&copies, 1, 2, &segments.each_ref()).await, CopyVerdict::Lacks(vec![last]));
}
