//! The alarm list of a live pipeline, and the commands that wait for their outcome.
//!
//! Operators send [updates](AlarmUpdate), which the host applies when a chunk completes. With several workers, only the
//! primary has a list. It is not stored: operators send all their entries again after a restore.

use super::LiveIntake;
use super::signals::AlarmSignals;
use parking_lot::{Mutex, MutexGuard};
use rarog_dataflow::alarms::{AlarmCommand, AlarmKey, AlarmState, AlarmUpdate, CommandOutcome, ListedAlarm};
use rarog_plan::plan::NodeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tokio::sync::{Notify, oneshot, watch};

/// The maximum number of commands that wait for their outcome.
const MAX_PENDING_COMMANDS: usize = 1024;
/// Readers of the list get their turn after this many updates.
const UPDATES_PER_TURN: usize = 1024;

/// See [`AlarmKey::id`].
type KeyId = (NodeId, u64, u64);
/// The list is ordered by state, and then has the newest alarm first.
type ListPlace = (AlarmState, Reverse<Option<i64>>);

/// Has trees, because readers would have to wait for a large hash table to grow.
#[derive(Default)]
pub struct AlarmEntries {
    places: BTreeMap<KeyId, ListPlace>,
    list: BTreeMap<(ListPlace, KeyId), Box<(AlarmKey, ListedAlarm)>>,
    /// The shelvings that end by the wall clock, with their ends.
    shelvings: BTreeSet<(i64, KeyId)>,
    counts: BTreeMap<(NodeId, AlarmState), u64>,
    /// The workers that have not sent their restored entries yet.
    missing: BTreeSet<usize>,
    pub signals: AlarmSignals,
}

impl AlarmEntries {
    pub fn iter(&self) -> impl Iterator<Item = &(AlarmKey, ListedAlarm)> {
        self.select(|_, _| true)
    }

    /// Returns the alarms of some operators and states, in the order of the list.
    pub fn select(
        &self,
        is_wanted: impl Fn(NodeId, AlarmState) -> bool,
    ) -> impl Iterator<Item = &(AlarmKey, ListedAlarm)> {
        self.list
            .iter()
            .filter(move |(((state, _), (node, ..)), _)| is_wanted(*node, *state))
            .map(|(_, entry)| &**entry)
    }

    pub fn get(&self, key: &AlarmKey) -> Option<&(AlarmKey, ListedAlarm)> {
        self.with_id(key.id())
    }

    fn with_id(&self, id: KeyId) -> Option<&(AlarmKey, ListedAlarm)> {
        self.list.get(&(*self.places.get(&id)?, id)).map(|entry| &**entry)
    }

    /// Returns the number of alarms that [`AlarmEntries::select`] has.
    pub fn count(&self, is_wanted: impl Fn(NodeId, AlarmState) -> bool) -> u64 {
        self.counts.iter().filter(|((node, state), _)| is_wanted(*node, *state)).map(|(_, count)| count).sum()
    }

    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    fn remove(&mut self, id: KeyId) -> Option<ListedAlarm> {
        let (key, removed) = *self.list.remove(&(self.places.remove(&id)?, id))?;
        *self.counts.entry((key.node, removed.state)).or_default() -= 1;
        if let Some(until) = removed.shelved_until {
            self.shelvings.remove(&(until, id));
        }
        Some(removed)
    }

    fn insert(&mut self, key: AlarmKey, mut alarm: ListedAlarm) {
        let id = key.id();
        // A key with its own clock forgets the chunk while it is parked.
        let same = self.remove(id).filter(|before| before.since == alarm.since);
        alarm.chunk = alarm.chunk.or(same.and_then(|before| before.chunk));
        *self.counts.entry((key.node, alarm.state)).or_default() += 1;
        if alarm.ends_by_wall_clock {
            self.shelvings.extend(alarm.shelved_until.map(|until| (until, id)));
        }
        let place = (alarm.state, Reverse(alarm.since));
        self.places.insert(id, place);
        self.list.insert((place, id), Box::new((key, alarm)));
    }
}

#[derive(Default)]
struct PendingCommands {
    last_id: u64,
    /// Each receives the chunk and the outcome of its command.
    senders: HashMap<u64, oneshot::Sender<(u64, CommandOutcome)>>,
}

pub struct AlarmBoard {
    entries: Mutex<AlarmEntries>,
    completion: Notify,
    pending: Mutex<PendingCommands>,
    /// The chunk of the newest stored checkpoint. `None` if the pipeline has no periodic checkpoints.
    stored: Option<watch::Sender<Option<u64>>>,
}

impl AlarmBoard {
    pub(crate) fn new(workers: usize, is_durable: bool) -> AlarmBoard {
        AlarmBoard {
            entries: Mutex::new(AlarmEntries { missing: (0..workers).collect(), ..AlarmEntries::default() }),
            completion: Notify::new(),
            pending: Mutex::default(),
            stored: is_durable.then(watch::Sender::default),
        }
    }

    /// The pipeline waits meanwhile if an alarm changes.
    pub fn read<T>(&self, read: impl FnOnce(&AlarmEntries) -> T) -> T {
        read(&self.entries.lock())
    }

    /// Waits until all workers have sent their restored entries.
    pub async fn until_complete(&self) {
        let completion = self.completion.notified();
        if !self.read(AlarmEntries::is_complete) {
            completion.await;
        }
    }

    pub fn is_durable(&self) -> bool {
        self.stored.is_some()
    }

    pub(crate) fn apply(&self, worker: usize, updates: Vec<AlarmUpdate>) {
        let mut entries = self.entries.lock();
        for (number, update) in (1..).zip(updates) {
            match update {
                AlarmUpdate::Listed(key, alarm) => entries.insert(key, alarm),
                AlarmUpdate::Removed(key) => {
                    entries.remove(key.id());
                    entries.signals.end((key.node, key.hash()));
                }
                AlarmUpdate::Signal { node, hash, update } => {
                    let is_listed = entries.places.range((node, hash, 0)..=(node, hash, u64::MAX)).next().is_some();
                    entries.signals.add((node, hash), update, is_listed);
                }
                AlarmUpdate::Outcome { id, chunk, outcome } => {
                    // The caller may have stopped waiting.
                    _ = self.pending.lock().senders.remove(&id).map(|sender| sender.send((chunk, outcome)));
                }
            }
            if number % UPDATES_PER_TURN == 0 {
                MutexGuard::bump(&mut entries);
            }
        }
        if entries.missing.remove(&worker) && entries.is_complete() {
            self.completion.notify_waiters();
        }
    }

    /// Returns the keys whose shelvings have ended at this wall-clock time, each once, and the end of the next.
    pub(crate) fn take_ended_shelvings(&self, wall: i64) -> (Vec<AlarmKey>, Option<i64>) {
        let mut entries = self.entries.lock();
        let mut ended = Vec::new();
        while let Some(&(until, id)) = entries.shelvings.first()
            && until <= wall
        {
            entries.shelvings.pop_first();
            ended.extend(entries.with_id(id).map(|(key, _)| key.clone()));
        }
        (ended, entries.shelvings.first().map(|(until, _)| *until))
    }

    pub(crate) fn checkpoint_stored(&self, chunk: u64) {
        if let Some(stored) = &self.stored {
            stored.send_modify(|newest| *newest = Some(chunk).max(*newest));
        }
    }

    /// Returns the outcome once a checkpoint covers it, or `None` if the intake accepts no command.
    pub(crate) async fn command(&self, intake: &LiveIntake, command: AlarmCommand) -> Option<CommandOutcome> {
        let (sender, receiver) = oneshot::channel();
        let id = {
            let mut pending = self.pending.lock();
            if pending.senders.len() >= MAX_PENDING_COMMANDS {
                return None;
            }
            pending.last_id += 1;
            let id = pending.last_id;
            pending.senders.insert(id, sender);
            id
        };
        if !intake.add_command(AlarmCommand { id, ..command }) {
            self.pending.lock().senders.remove(&id);
            return None;
        }
        let (chunk, outcome) = receiver.await.ok()?;
        if let Some(stored) = &self.stored {
            stored.subscribe().wait_for(|stored| *stored >= Some(chunk)).await.ok()?;
        }
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[test]
    fn readers_wait_for_the_restored_alarms_of_all_workers() {
        let mut context = Context::from_waker(Waker::noop());
        let board = AlarmBoard::new(2, true);
        let mut early = pin!(board.until_complete());
        for worker in [1, 1, 0] {
            assert!(early.as_mut().poll(&mut context).is_pending());
            board.apply(worker, Vec::new());
        }
        assert!(early.poll(&mut context).is_ready());
        assert!(pin!(board.until_complete()).poll(&mut context).is_ready());
    }
}
