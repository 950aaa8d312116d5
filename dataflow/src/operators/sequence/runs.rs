//! Open runs, listed by partition in the order of their creation.
//!
//! ```text
//! partition "u7":  oldest ─► run 4 ◄─► run 9 ◄─► run 2 ◄─ newest        (numbers are indices, not ages)
//! ```
//! Invariant: a partition exists as long as it has runs, or forever in a sequence without keys. Each run is either in
//! exactly one partition's list, or follows a run that is (see `followers`).

use super::assignments::Assignment;
use super::buffer::{CaptureBuffer, CaptureChain, NONE};
use super::matches::ReportedMatch;
use crate::state::EntryId;
use crate::state::arrival::Arrival;
use crate::state::changed_keys::ChangedKeys;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyColumns, ShortKey};
use crate::state::snapshot::SnapshotWriter;
use foldhash::HashMap;
use hashbrown::HashTable;
use rarog_columns::cpu::{prefetch, prefetch_all};
use rarog_columns::key_hash::check_values;
use rarog_plan::eval::order::same_key;
use rarog_plan::value::Value;
use std::collections::hash_map::Entry;
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub struct Run {
    /// Order of creation; reported matches are numbered with it.
    pub creation: u64,
    /// The arrival position of its first record.
    pub began: Arrival,
    /// The [short](crate::batch::RecordCause::short) cause of that record, or 0.
    pub cause: u64,
    /// Time of its first record.
    pub start: i64,
    /// Time of its last captured record, or the end of its last absence with `.during` if that is later.
    pub last: i64,
    /// Members of an unfinished AND that are filled, or the elements that have forked once since the last capture.
    pub filled: u64,
    /// Index into the automaton's states.
    pub state: u32,
    pub partition: u32,
    /// Incremented whenever this index is reused, so that stale references can be detected.
    pub generation: u32,
    /// The run before it in the partition's list.
    pub previous: u32,
    /// The next run in that list, or the next follower of the same leader.
    pub next: u32,
    /// The runs that follow it: the first and the last.
    pub followers: (u32, u32),
    /// The run's key, if its representation differs from the partition's.
    pub key: Option<Box<Arc<[Value]>>>,
}

/// Runs of one key.
#[derive(Debug)]
pub struct RunPartition {
    hash: u64,
    short: ShortKey,
    /// The representation in the first record of the first run.
    pub key: Arc<[Value]>,
    /// Number of runs.
    pub runs: u32,
    /// Number of records that they have captured; shared ones count once.
    pub captured: u32,
    /// Whether its runs are also indexed under the lazy signatures.
    pub is_large: bool,
    /// An upper bound on [`Run::last`] of its runs.
    pub latest: i64,
    oldest: u32,
    newest: u32,
    pub reported: Option<Box<ReportedMatches>>,
}

/// Reported matches that may contain others. Most keys have none.
#[derive(Debug, Default)]
pub struct ReportedMatches(pub Vec<ReportedMatch>);

impl HeapSize for ReportedMatches {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

/// All runs.
#[derive(Debug)]
pub struct Runs {
    runs: Vec<Run>,
    free: Vec<u32>,
    /// The captures of each run, by slot.
    chains: Vec<CaptureChain>,
    slots: usize,
    /// By partition and run, the assignments of an unfinished AND other than the run's own.
    assignments: HashMap<u32, HashMap<u32, Vec<Assignment>>>,
    /// By run, the creation numbers of its reserves (see `reserves`).
    reserves: HashMap<u32, Vec<u64>>,
    /// If steps are retried, the runs by their partition and first record.
    families: Option<HashMap<(u32, Arrival), Vec<u32>>>,
    partitions: Vec<RunPartition>,
    free_partitions: Vec<u32>,
    by_key: HashTable<u32>,
    /// The partitions that changed since the last snapshot.
    changed: ChangedKeys,
    open: usize,
}

heap_size!(Run { key });
heap_size!(RunPartition { key, reported });
heap_size!(Runs { runs, free, chains, assignments, reserves, families, partitions, by_key });

impl RunPartition {
    /// Returns the id of the partition's snapshot entry.
    fn id(&self) -> EntryId {
        EntryId { hash: self.hash, check: check_values(&self.key) }
    }
}

impl Runs {
    /// `slots` is the number of capture slots per run.
    pub fn new(slots: usize) -> Runs {
        Runs {
            runs: Vec::new(),
            free: Vec::new(),
            chains: Vec::new(),
            slots,
            assignments: HashMap::default(),
            reserves: HashMap::default(),
            families: None,
            partitions: Vec::new(),
            free_partitions: Vec::new(),
            by_key: HashTable::new(),
            changed: ChangedKeys::default(),
            open: 0,
        }
    }

    /// Call before the first run is added.
    pub fn track_families(&mut self) {
        self.families = Some(HashMap::default());
    }

    /// Returns the runs with the first record of this one.
    pub fn family(&self, run: u32) -> &[u32] {
        let Run { partition, began, .. } = *self.get(run);
        self.families.as_ref().and_then(|families| families.get(&(partition, began))).map_or(&[], Vec::as_slice)
    }

    /// Number of open runs.
    pub fn open(&self) -> usize {
        self.open
    }

    /// Returns the number of allocated runs, including free ones.
    pub fn allocated(&self) -> usize {
        self.runs.len()
    }

    /// Number of partitions.
    pub fn partitions(&self) -> usize {
        self.by_key.len()
    }

    #[inline]
    pub fn get(&self, run: u32) -> &Run {
        &self.runs[run as usize]
    }

    #[inline]
    pub fn get_mut(&mut self, run: u32) -> &mut Run {
        &mut self.runs[run as usize]
    }

    /// Returns whether this index still holds the same run.
    pub fn is(&self, run: u32, generation: u32) -> bool {
        self.runs[run as usize].generation == generation
    }

    /// Returns whether an open run is in the list of its partition, instead of following another run.
    pub fn is_leader(&self, run: u32) -> bool {
        let Run { previous, partition, .. } = *self.get(run);
        previous != NONE || self.partition(partition).oldest == run
    }

    /// Returns a run's captures, by slot.
    #[inline]
    pub fn chains(&self, run: u32) -> &[CaptureChain] {
        &self.chains[run as usize * self.slots..][..self.slots]
    }

    /// Returns a run's captures in one slot.
    pub fn chain_mut(&mut self, run: u32, slot: usize) -> &mut CaptureChain {
        &mut self.chains[run as usize * self.slots + slot]
    }

    /// Returns the runs of a partition that have several assignments, each with those other than its own.
    #[inline]
    pub fn assignments(&self, partition: u32) -> Option<&HashMap<u32, Vec<Assignment>>> {
        if self.assignments.is_empty() { None } else { self.assignments.get(&partition) }
    }

    pub fn take_assignments(&mut self, run: u32) -> Vec<Assignment> {
        let partition = self.get(run).partition;
        let Some(of_partition) = self.assignments.get_mut(&partition) else { return Vec::new() };
        let taken = of_partition.remove(&run).unwrap_or_default();
        if of_partition.is_empty() {
            self.assignments.remove(&partition);
        }
        taken
    }

    pub fn set_assignments(&mut self, run: u32, others: Vec<Assignment>) {
        if !others.is_empty() {
            self.assignments.entry(self.get(run).partition).or_default().insert(run, others);
        }
    }

    /// Frees the captures of an assignment of this run.
    pub fn release(&mut self, run: u32, assignment: Assignment, buffer: &mut CaptureBuffer) {
        let freed: usize = assignment.chains.into_iter().map(|(slot, chain)| buffer.release(slot, chain)).sum();
        let partition = self.get(run).partition;
        self.partition_mut(partition).captured -= freed as u32;
    }

    pub fn reserves(&self, run: u32) -> Option<&Vec<u64>> {
        self.reserves.get(&run)
    }

    /// Makes a copy a reserve of all that hold the original, and a holder of the original's reserves.
    pub fn share_reserves(&mut self, run: u32, copy: u32) {
        if self.reserves.is_empty() {
            return;
        }
        let [original, copied] = [run, copy].map(|run| self.get(run).creation);
        for holder in Vec::from_iter(self.of_partition(self.get(run).partition)) {
            if let Some(reserves) = self.reserves.get_mut(&holder).filter(|reserves| reserves.contains(&original)) {
                reserves.push(copied);
            }
        }
        self.add_reserves(copy, self.reserves(run).cloned().unwrap_or_default());
    }

    pub fn add_reserves(&mut self, run: u32, reserves: impl IntoIterator<Item = u64>) {
        for reserve in reserves {
            self.reserves.entry(run).or_default().push(reserve);
        }
    }

    #[inline]
    pub fn take_reserves(&mut self, run: u32) -> Vec<u64> {
        if self.reserves.is_empty() { Vec::new() } else { self.reserves.remove(&run).unwrap_or_default() }
    }

    /// Forgets what a run keeps only during an unfinished AND.
    #[inline]
    pub fn leave_and(&mut self, run: u32, buffer: &mut CaptureBuffer) {
        if !self.assignments.is_empty() {
            for assignment in self.take_assignments(run) {
                self.release(run, assignment, buffer);
            }
        }
    }

    #[inline]
    pub fn partition(&self, partition: u32) -> &RunPartition {
        &self.partitions[partition as usize]
    }

    pub fn partition_mut(&mut self, partition: u32) -> &mut RunPartition {
        &mut self.partitions[partition as usize]
    }

    /// The partition of the key of a row.
    #[inline]
    pub fn find(&self, keys: &KeyColumns, row: usize) -> Option<u32> {
        let hash = keys.hashes[row];
        let short = keys.short(row);
        let same = |partition: &u32| {
            let partition = &self.partitions[*partition as usize];
            partition.short.matches(short) || partition.hash == hash && keys.is(row, &partition.key)
        };
        self.by_key.find(hash, same).copied()
    }

    /// Returns whether a run of a partition has moved on after `time`.
    pub fn has_record_after(&mut self, partition: u32, time: i64) -> bool {
        let RunPartition { latest, newest, .. } = *self.partition(partition);
        if latest <= time || newest == NONE {
            return false;
        }
        if self.get(newest).last > time {
            return true;
        }
        let latest = self.of_partition(partition).map(|run| self.get(run).last).fold(i64::MIN, i64::max);
        self.partition_mut(partition).latest = latest;
        latest > time
    }

    /// Notes that a run of a partition may have moved on at `time`.
    #[inline]
    pub fn reach(&mut self, partition: u32, time: i64) {
        let latest = &mut self.partition_mut(partition).latest;
        *latest = time.max(*latest);
    }

    /// The partitions of all keys with this hash.
    pub fn partitions_with(&self, hash: u64) -> impl Iterator<Item = u32> {
        self.by_key.iter_hash(hash).copied().filter(move |partition| self.partition(*partition).hash == hash)
    }

    pub fn hashes(&self) -> impl Iterator<Item = u64> {
        self.by_key.iter().map(|partition| self.partition(*partition).hash)
    }

    /// Estimates the memory of a partition and its runs, without their captures.
    pub fn bytes_of(&self, partition: u32) -> usize {
        let partition = self.partition(partition);
        let run = size_of::<Run>() + self.slots * size_of::<CaptureChain>();
        size_of::<RunPartition>() + 2 * size_of::<u32>() + partition.heap_bytes() + partition.runs as usize * run
    }

    /// The partition that a key with this hash most likely has, found without reading any partition.
    #[inline]
    pub fn candidate(&self, hash: u64) -> Option<u32> {
        self.by_key.find(hash, |_| true).copied()
    }

    #[inline]
    pub fn prefetch(&self, run: u32) {
        prefetch_all(self.get(run));
        for entry in self.chains(run) {
            prefetch(entry);
        }
    }

    #[inline]
    pub fn prefetch_partition(&self, partition: u32) {
        prefetch_all(self.partition(partition));
    }

    /// Adds a partition for a new key.
    pub fn add_partition(&mut self, hash: u64, key: Arc<[Value]>) -> u32 {
        let short = ShortKey::of(&key);
        let partition = RunPartition {
            hash,
            short,
            key,
            runs: 0,
            captured: 0,
            is_large: false,
            latest: i64::MAX,
            oldest: NONE,
            newest: NONE,
            reported: None,
        };
        let id = match self.free_partitions.pop() {
            Some(id) => {
                self.partitions[id as usize] = partition;
                id
            }
            None => {
                self.partitions.push(partition);
                self.partitions.len() as u32 - 1
            }
        };
        let partitions = &self.partitions;
        self.by_key.insert_unique(hash, id, |&other| partitions[other as usize].hash);
        id
    }

    /// Removes a partition that has no runs. Its key is dropped only when the index is reused.
    pub fn remove_partition(&mut self, partition: u32) {
        let hash = self.partitions[partition as usize].hash;
        if let Ok(entry) = self.by_key.find_entry(hash, |&other| other == partition) {
            entry.remove();
            let partitions = &mut self.partitions;
            self.changed.remove(|| partitions[partition as usize].id());
            partitions[partition as usize].reported = None;
            self.free_partitions.push(partition);
        }
    }

    /// Adds the newest run of its partition. Its slots are empty.
    pub fn add(&mut self, new: NewRun) -> u32 {
        let NewRun { creation, began, cause, time, state, partition, key } = new;
        let id = match self.free.pop() {
            Some(id) => {
                self.chains[id as usize * self.slots..][..self.slots].fill(CaptureChain::EMPTY);
                id
            }
            None => {
                self.runs.push(Run::default());
                self.chains.resize(self.runs.len() * self.slots, CaptureChain::EMPTY);
                self.runs.len() as u32 - 1
            }
        };
        let previous = self.partitions[partition as usize].newest;
        // Update in place, because runs are created very often.
        let run = &mut self.runs[id as usize];
        (run.creation, run.began, run.start, run.last) = (creation, began, time, time);
        run.cause = cause;
        (run.filled, run.state, run.partition, run.key) = (0, state, partition, key);
        (run.previous, run.next, run.followers) = (previous, NONE, (NONE, NONE));
        match previous {
            NONE => self.partitions[partition as usize].oldest = id,
            previous => self.runs[previous as usize].next = id,
        }
        if let Some(families) = &mut self.families {
            families.entry((partition, began)).or_default().push(id);
        }
        let partition = &mut self.partitions[partition as usize];
        partition.newest = id;
        partition.runs += 1;
        self.open += 1;
        id
    }

    /// Removes a run that has no followers, and releases its captures.
    pub fn remove(&mut self, run: u32, buffer: &mut CaptureBuffer) {
        self.unlink(run);
        self.free(run, buffer);
    }

    /// Removes a run from its partition's list.
    pub fn unlink(&mut self, run: u32) {
        let Run { previous, next, .. } = self.runs[run as usize];
        self.join_neighbours(run, next, previous);
    }

    /// Replaces `run` in its partition's list with the unlinked run `by`.
    pub fn replace(&mut self, run: u32, by: u32) {
        let Run { previous, next, .. } = self.runs[run as usize];
        self.join_neighbours(run, by, by);
        (self.runs[by as usize].previous, self.runs[by as usize].next) = (previous, next);
    }

    /// Links a run's predecessor to `after`, and its successor to `before`.
    fn join_neighbours(&mut self, run: u32, after: u32, before: u32) {
        let Run { previous, next, partition, .. } = self.runs[run as usize];
        match previous {
            NONE => self.partitions[partition as usize].oldest = after,
            previous => self.runs[previous as usize].next = after,
        }
        match next {
            NONE => self.partitions[partition as usize].newest = before,
            next => self.runs[next as usize].previous = before,
        }
    }

    /// Frees an unlinked run and its captures.
    pub fn free(&mut self, run: u32, buffer: &mut CaptureBuffer) {
        self.take_reserves(run);
        self.leave_and(run, buffer);
        let Run { partition, began, .. } = self.runs[run as usize];
        if let Some(Entry::Occupied(mut family)) =
            self.families.as_mut().map(|families| families.entry((partition, began)))
        {
            family.get_mut().retain(|other| *other != run);
            if family.get().is_empty() {
                family.remove();
            }
        }
        let chains = &self.chains[run as usize * self.slots..][..self.slots];
        let freed: usize = chains.iter().enumerate().map(|(slot, chain)| buffer.release(slot, *chain)).sum();
        let partition = &mut self.partitions[self.runs[run as usize].partition as usize];
        partition.runs -= 1;
        partition.captured -= freed as u32;
        self.open -= 1;
        let ended = &mut self.runs[run as usize];
        ended.generation = ended.generation.wrapping_add(1);
        ended.key = None;
        self.free.push(run);
    }

    /// Forks a run. The copy shares its captures and becomes the newest run of the partition.
    pub fn copy(&mut self, run: u32, creation: u64, buffer: &mut CaptureBuffer) -> u32 {
        let of = self.runs[run as usize].clone();
        let Run { began, cause, start: time, state, partition, key, .. } = of;
        let copy = self.add(NewRun { creation, began, cause, time, state, partition, key });
        (self.runs[copy as usize].last, self.runs[copy as usize].filled) = (of.last, of.filled);
        for slot in 0..self.slots {
            let chain = self.chains[run as usize * self.slots + slot];
            buffer.share(slot, chain);
            self.chains[copy as usize * self.slots + slot] = chain;
        }
        copy
    }

    /// Marks a partition as changed.
    #[inline]
    pub fn touch(&mut self, partition: u32) {
        self.changed.touch(partition as usize);
    }

    /// Returns the partitions that a snapshot must write, with their entry ids.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> Vec<(u32, EntryId)> {
        let partitions = &self.partitions;
        let taken = self.changed.take(partitions.len(), |partition| partitions[partition].runs > 0, None, into);
        taken.into_iter().map(|partition| (partition as u32, partitions[partition].id())).collect()
    }

    /// Takes over change tracking from `others`, which holds the same runs at different indices.
    pub fn adopt_changes(&mut self, others: &mut Runs) {
        let same = |key: &[Value], other: &[Value]| key.iter().zip(other).all(|(a, b)| same_key(a, b));
        let place = |other: usize| {
            let RunPartition { hash, key, .. } = &others.partitions[other];
            let is_it = |&partition: &u32| same(&self.partitions[partition as usize].key, key);
            self.by_key.find(*hash, is_it).map(|partition| *partition as usize)
        };
        others.changed.moved(place);
        self.changed = std::mem::take(&mut others.changed);
    }

    /// Resumes change tracking after restoring state written by `snapshot` or later. With `None`, the next snapshots
    /// rewrite everything.
    pub fn resume_from(&mut self, snapshot: Option<u64>) {
        self.changed.resume_from(snapshot);
    }

    pub fn oldest(&self, partition: u32) -> Option<u32> {
        let oldest = self.partitions[partition as usize].oldest;
        (oldest != NONE).then_some(oldest)
    }

    /// The run after this one in its list.
    #[inline]
    pub fn next(&self, run: u32) -> Option<u32> {
        Some(self.runs[run as usize].next).filter(|next| *next != NONE)
    }

    /// Runs of a partition in order of creation, without those that follow others.
    pub fn of_partition(&self, partition: u32) -> impl Iterator<Item = u32> + '_ {
        std::iter::successors(self.oldest(partition), |run| self.next(*run))
    }

    /// The runs of all partitions, without those that follow others.
    pub fn leaders(&self) -> impl Iterator<Item = u32> + '_ {
        self.by_key.iter().flat_map(|partition| self.of_partition(*partition))
    }

    /// The runs that follow one, in order of creation.
    pub fn followers(&self, leader: u32) -> impl Iterator<Item = u32> + '_ {
        let some = |run: u32| Some(run).filter(|run| *run != NONE);
        std::iter::successors(some(self.get(leader).followers.0), move |run| some(self.get(*run).next))
    }

    pub fn key(&self, run: u32) -> &Arc<[Value]> {
        let run = self.get(run);
        run.key.as_deref().unwrap_or(&self.partitions[run.partition as usize].key)
    }
}

/// The initial values of a run.
pub struct NewRun {
    /// Order of creation.
    pub creation: u64,
    /// The arrival position of its first record.
    pub began: Arrival,
    /// See [`Run::cause`].
    pub cause: u64,
    pub time: i64,
    /// First state.
    pub state: u32,
    pub partition: u32,
    /// The run's key, if its representation differs from the partition's.
    pub key: Option<Box<Arc<[Value]>>>,
}
