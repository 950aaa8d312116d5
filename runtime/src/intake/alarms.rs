//! The alarm list of a live pipeline, and the commands that wait for their outcome.
//!
//! Operators send [updates](AlarmUpdate), which the host applies when a chunk completes. With several workers, only the
//! primary has a list. It is not stored: operators send all their entries again after a restore.

use super::signals::AlarmSignals;
use super::{ChangeHook, LiveIntake};
use parking_lot::{Mutex, MutexGuard};
use rarog_dataflow::observe::alarms::{AlarmCommand, AlarmKey, AlarmState, AlarmUpdate, CommandOutcome, ListedAlarm};
use rarog_plan::plan::NodeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use tokio::sync::oneshot;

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
    /// Called once all workers have sent their restored entries.
    on_complete: Option<ChangeHook>,
    pending: Mutex<PendingCommands>,
}

impl AlarmBoard {
    pub(crate) fn new(workers: usize, on_complete: Option<ChangeHook>) -> AlarmBoard {
        AlarmBoard {
            entries: Mutex::new(AlarmEntries { missing: (0..workers).collect(), ..AlarmEntries::default() }),
            on_complete,
            pending: Mutex::default(),
        }
    }

    /// The pipeline waits meanwhile if an alarm changes.
    pub fn read<T>(&self, read: impl FnOnce(&AlarmEntries) -> T) -> T {
        read(&self.entries.lock())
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
        let is_completed = entries.missing.remove(&worker) && entries.is_complete();
        drop(entries);
        if is_completed && let Some(notify) = &self.on_complete {
            notify();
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

    /// Returns the chunk that has applied a command and its outcome, or `None` if the intake accepts no command.
    pub(crate) async fn command(&self, intake: &LiveIntake, command: AlarmCommand) -> Option<(u64, CommandOutcome)> {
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
        receiver.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    #[test]
    fn completion_is_announced_once_all_workers_have_restored() {
        let calls = Arc::new(AtomicUsize::new(0));
        let counted = calls.clone();
        let board = AlarmBoard::new(2, Some(Arc::new(move || _ = counted.fetch_add(1, Relaxed))));
        for (worker, announced) in [(1, 0), (1, 0), (0, 1), (0, 1)] {
            board.apply(worker, Vec::new());
            assert_eq!((calls.load(Relaxed), board.read(AlarmEntries::is_complete)), (announced, announced == 1));
        }
    }
}
