//! The store against a map, with restores, rescales, damage and a failing disk.

use super::run::for_each_entry;
use super::*;
use crate::state::EntryId;
use crate::state::snapshot::{bin, peer};
use bytes::Bytes;
use rarog_testkit::{Random, Scratch, assert_fails};
use std::collections::BTreeMap;
use std::sync::Arc;

fn id(number: u64) -> EntryId {
    // Pairs of keys share their hash.
    EntryId {
        hash: (number / 2).wrapping_mul(0x9e37_79b9_7f4a_7c15),
        check: number.wrapping_mul(0xd1b5_4a32_d192_ed03),
    }
}

/// Starts with the number, so that a value identifies its key.
fn value(number: u64, version: u64, length: usize) -> Vec<u8> {
    let mut bytes = [number.to_le_bytes(), version.to_le_bytes()].concat();
    bytes.resize(16 + length, version as u8);
    bytes
}

fn batch(entries: impl IntoIterator<Item = (u64, i64, Vec<u8>)>) -> EntryBatch {
    let mut batch = EntryBatch::default();
    for (number, time, value) in entries {
        batch.push(sort_key(id(number)), time, |into| into.extend(value));
    }
    batch
}

fn get(
    store: &KeyStore,
    numbers: impl Iterator<Item = u64>,
    spill: &RunSpill,
) -> Result<BTreeMap<u64, Vec<u8>>, ReadError> {
    let mut found = BTreeMap::new();
    store.get(numbers.map(|number| sort_key(id(number))).collect(), spill, |value| {
        let number = u64::from_le_bytes(*value.first_chunk().expect("it starts with its number"));
        assert!(found.insert(number, value.to_vec()).is_none(), "key {number} is found twice");
        Ok(())
    })?;
    Ok(found)
}

fn on_disk(scratch: &Scratch) -> Arc<RunSpill> {
    RunSpill::new(Some(SpillPool::new(0, scratch.to_path_buf())))
}

fn state(stores: &[KeyStore]) -> SpilledState {
    let part = |(index, store): (usize, &KeyStore)| SpilledPart {
        hashed: None,
        bins: BinSet::of_peer(index, stores.len()),
        keys: 0,
        bytes: 0,
        runs: store.runs().to_vec(),
    };
    SpilledState { parts: stores.iter().enumerate().map(part).collect() }
}

/// Restores from the serialized form, which has only references to segments.
fn restored(state: &SpilledState, source: &Arc<dyn SegmentSource>, peers: usize, spill: &RunSpill) -> Vec<KeyStore> {
    let state: SpilledState = postcard::from_bytes(&postcard::to_vec(state).unwrap()).unwrap();
    for segment in state.segments() {
        segment.set_source(source);
    }
    let store = |index| {
        let mut store = KeyStore::default();
        for part in &state.parts {
            store.restore(&part.runs, BinSet::of_peer(index, peers), spill);
        }
        store
    };
    (0..peers).map(store).collect()
}

fn source(state: &SpilledState) -> Arc<dyn SegmentSource> {
    Arc::new(state.segments().collect::<SegmentSet>())
}

#[test]
fn store_matches_a_map() {
    const KEYS: u64 = 3000;
    let scratch = Scratch::new("spill");
    for seed in 0..6 {
        let mut random = Random(seed);
        let spill = on_disk(&scratch);
        let expires = seed % 2 == 1;
        let mut stores = vec![KeyStore::default()];
        let mut model = BTreeMap::<u64, (i64, Vec<u8>)>::new();
        let mut has_merged_in_steps = false;
        for step in 0..60_i64 {
            let owner = |number: u64, peers: usize| peer(bin(id(number).hash), peers);
            let mut batches: Vec<EntryBatch> = stores.iter().map(|_| EntryBatch::default()).collect();
            for _ in 0..random.pick(&[1, 30, 1000]) {
                let number = random.below_u64(KEYS);
                let batch = &mut batches[owner(number, stores.len())];
                if !expires && random.below(4) == 0 {
                    batch.push_tombstone(sort_key(id(number)));
                    model.remove(&number);
                } else {
                    let time = if expires { step } else { i64::MAX };
                    let value = value(number, step as u64, random.pick(&[0, 40, 9000]));
                    batch.push(sort_key(id(number)), time, |into| into.extend(&value));
                    model.insert(number, (time, value));
                }
            }
            for (store, batch) in stores.iter_mut().zip(batches) {
                store.write(batch, &spill).unwrap();
                if expires {
                    store.expire(i128::from(step) - 20);
                }
                store.merge_step(u64::MAX, &spill).unwrap();
                has_merged_in_steps |= store.runs().iter().any(|run| run.from > 0);
            }
            model.retain(|_, (time, _)| *time > step - 20);
            if random.below(15) == 0 {
                let state = state(&stores);
                stores = restored(&state, &source(&state), random.pick(&[1, 1, 3]), &spill);
            }
            let asked: Vec<u64> = (0..200).map(|_| random.below_u64(KEYS)).collect();
            for (index, store) in stores.iter().enumerate() {
                let own = asked.iter().filter(|number| owner(**number, stores.len()) == index);
                let expected = own.filter_map(|number| Some((*number, model.get(number)?.1.clone()))).collect();
                assert!(get(store, asked.iter().copied(), &spill) == Ok(expected), "seed {seed}, step {step}");
            }
        }
        let mut bins = BTreeMap::new();
        state(&stores).read_into(&mut bins).unwrap();
        let sorted: BTreeMap<u128, &[u8]> =
            model.iter().map(|(number, of)| (sort_key(id(*number)), &of.1[..])).collect();
        assert!(bins.into_values().flatten().eq(sorted.into_values().flatten().copied()), "seed {seed}");
        assert!(has_merged_in_steps || expires || seed > 0, "no merge took several steps");
    }
}

#[test]
fn merges_bound_runs_and_space() {
    let spill = RunSpill::default();
    let mut store = KeyStore::default();
    for version in 0..500 {
        store.write(batch((0..50).map(|number| (number, i64::MAX, value(number, version, 100)))), &spill).unwrap();
        store.merge_step(u64::MAX, &spill).unwrap();
        assert!(store.runs().len() <= 4 && store.sizes().value_bytes <= 4 * 50 * 116);
    }
    let mut removals = EntryBatch::default();
    for number in 0..50 {
        removals.push_tombstone(sort_key(id(number)));
    }
    store.write(removals, &spill).unwrap();
    for version in 0..3 {
        store.write(batch([(99, i64::MAX, value(99, version, 0))]), &spill).unwrap();
        store.merge_step(u64::MAX, &spill).unwrap();
    }
    let mut entries = 0;
    for_each_entry(store.runs(), 0, &spill, |_| {
        entries += 1;
        Ok(true)
    })
    .unwrap();
    assert_eq!(entries, 1, "tombstones are dropped with the oldest run");
}

#[test]
fn entry_can_span_segments() {
    let scratch = Scratch::new("spill");
    let spill = on_disk(&scratch);
    let mut store = KeyStore::default();
    let values =
        BTreeMap::from([0, 2 * SEGMENT_BYTES + 5, 7].map(|length| (length as u64, value(length as u64, 1, length))));
    store.write(batch(values.iter().map(|(number, value)| (*number, i64::MAX, value.clone()))), &spill).unwrap();
    let state = state(&[store]);
    assert!(state.segments().all(|segment| segment.length() as usize <= SEGMENT_BYTES));
    let store = restored(&state, &source(&state), 1, &spill).remove(0);
    assert!(get(&store, values.keys().copied(), &spill) == Ok(values));
}

/// Flips a bit in ranges, and optionally in whole segments.
struct FaultySource {
    intact: Arc<dyn SegmentSource>,
    has_intact_copy: bool,
}

impl SegmentSource for FaultySource {
    fn read(&self, ranges: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        let flip = |(request, bytes): (&SegmentRange, Bytes)| {
            let mut bytes = bytes.to_vec();
            bytes[0] ^= u8::from(request.range.is_some() || !self.has_intact_copy);
            bytes.into()
        };
        Ok(ranges.iter().zip(self.intact.read(ranges)?).map(flip).collect())
    }
}

#[test]
fn damage_is_repaired_or_reported() {
    let spill = RunSpill::default();
    let mut store = KeyStore::default();
    store.write(batch((0..500).map(|number| (number, i64::MAX, value(number, 1, 20)))), &spill).unwrap();
    let state = state(&[store]);
    let read = |has_intact_copy| {
        let source: Arc<dyn SegmentSource> = Arc::new(FaultySource { intact: source(&state), has_intact_copy });
        get(&restored(&state, &source, 1, &spill)[0], 0..500, &spill).map(|found| found.len())
    };
    assert_eq!(read(true), Ok(500));
    assert_fails(read(false), "is damaged");
}

/// During a read, a checkpoint stores the segment elsewhere, and this copy is deleted.
struct OutdatedSource {
    segment: Arc<Segment>,
    successor: Option<Arc<dyn SegmentSource>>,
}

impl SegmentSource for OutdatedSource {
    fn read(&self, _: &[SegmentRange]) -> Result<Vec<Bytes>, ReadError> {
        if let Some(successor) = &self.successor {
            self.segment.set_source(successor);
        }
        Err(ReadError::Damaged("it has been deleted".into()))
    }
}

#[test]
fn read_follows_segment_to_its_new_source() {
    let stored = Arc::new(Segment::new("content".into()));
    let successor: Arc<dyn SegmentSource> = Arc::new(SegmentSet::from_iter([&stored]));
    let remote = |successor| {
        let segment: Arc<Segment> = postcard::from_bytes(&postcard::to_vec(&stored).unwrap()).unwrap();
        segment.set_source(&(Arc::new(OutdatedSource { segment: segment.clone(), successor }) as _));
        segment
    };
    assert_eq!(remote(Some(successor.clone())).read(), Ok("content".into()));
    assert_eq!(segment::read_ranges(&[(&remote(Some(successor)), 1..3)]), Ok(vec!["on".into()]));
    assert_fails(remote(None).read(), "has been deleted");
}

#[test]
fn failed_write_keeps_entries_until_retry() {
    let scratch = Scratch::new("spill");
    let directory = scratch.join("missing");
    let spill = RunSpill::new(Some(SpillPool::new(0, directory.clone())));
    let mut store = KeyStore::default();
    store.write(batch([(1, i64::MAX, value(1, 1, 0))]), &spill).unwrap();
    assert!(!spill.retry_writes() && spill.problem().is_some_and(|problem| problem.contains("input is paused")));
    assert_eq!(get(&store, 0..5, &spill).map(|found| found.len()), Ok(1));
    std::fs::create_dir(&directory).unwrap();
    assert!(spill.retry_writes() && spill.problem().is_none());
    assert_eq!(get(&store, 0..5, &spill).map(|found| found.len()), Ok(1));
    assert_eq!(std::fs::read_dir(directory).unwrap().count(), 0, "the files have no names");
}

#[test]
fn large_operators_yield_memory_first() {
    let pool = SpillPool::new(1600, "".into());
    let [mut large, mut small] = [(); 2].map(|()| BudgetShare::new(pool.clone()));
    assert_eq!((large.update(1400), small.update(100)), (0, 0));
    assert_eq!((small.update(190), large.update(1400)), (0, 90));
    // If the large one is idle, the small one keeps an eighth of an equal share.
    assert_eq!((large.update(1600), small.update(400)), (290, 300));
    drop(large);
    assert_eq!(small.update(1500), 0);
}
