//! The alarm list of a live pipeline, and the commands that wait for their outcome.
//!
//! Operators send [updates](AlarmUpdate), which the host applies when a chunk completes. With several workers, only the
//! primary has a list. It is not stored: operators send all their entries again after a restore.

use super::LiveIntake;
use parking_lot::Mutex;
use rarog_dataflow::alarms::{AlarmCommand, AlarmKey, AlarmState, AlarmUpdate, CommandOutcome, ListedAlarm};
use rarog_plan::plan::NodeId;
use std::collections::{BTreeSet, HashMap};
use tokio::sync::{oneshot, watch};

/// The maximum number of commands that wait for their outcome.
const MAX_PENDING_COMMANDS: usize = 1024;

/// See [`AlarmKey::id`].
type KeyId = (NodeId, u64, u64);

#[derive(Default)]
pub struct AlarmEntries {
    by_key: HashMap<KeyId, (AlarmKey, ListedAlarm)>,
    /// The shelvings that end by the wall clock, with their ends.
    shelvings: BTreeSet<(i64, KeyId)>,
    /// Indexed by [`AlarmState`].
    counts: [u64; 4],
    /// The workers that have not sent their restored entries yet.
    missing: BTreeSet<usize>,
}

impl AlarmEntries {
    pub fn iter(&self) -> impl Iterator<Item = &(AlarmKey, ListedAlarm)> {
        self.by_key.values()
    }

    pub fn get(&self, key: &AlarmKey) -> Option<&(AlarmKey, ListedAlarm)> {
        self.by_key.get(&key.id())
    }

    pub fn count(&self, state: AlarmState) -> u64 {
        self.counts[state as usize]
    }

    pub fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    fn remove(&mut self, key: &AlarmKey) -> Option<ListedAlarm> {
        let (_, removed) = self.by_key.remove(&key.id())?;
        self.counts[removed.state as usize] -= 1;
        if let Some(until) = removed.shelved_until {
            self.shelvings.remove(&(until, key.id()));
        }
        Some(removed)
    }

    fn insert(&mut self, key: AlarmKey, mut alarm: ListedAlarm) {
        // A key with its own clock forgets the chunk while it is parked.
        let same = self.remove(&key).filter(|before| before.since == alarm.since);
        alarm.chunk = alarm.chunk.or(same.and_then(|before| before.chunk));
        self.counts[alarm.state as usize] += 1;
        if alarm.ends_by_wall_clock {
            self.shelvings.extend(alarm.shelved_until.map(|until| (until, key.id())));
        }
        self.by_key.insert(key.id(), (key, alarm));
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
    pending: Mutex<PendingCommands>,
    /// The chunk of the newest stored checkpoint. `None` if the pipeline has no periodic checkpoints.
    stored: Option<watch::Sender<Option<u64>>>,
}

impl AlarmBoard {
    pub(crate) fn new(workers: usize, is_durable: bool) -> AlarmBoard {
        AlarmBoard {
            entries: Mutex::new(AlarmEntries { missing: (0..workers).collect(), ..AlarmEntries::default() }),
            pending: Mutex::default(),
            stored: is_durable.then(watch::Sender::default),
        }
    }

    /// The pipeline waits meanwhile if an alarm changes.
    pub fn read<T>(&self, read: impl FnOnce(&AlarmEntries) -> T) -> T {
        read(&self.entries.lock())
    }

    pub fn is_durable(&self) -> bool {
        self.stored.is_some()
    }

    pub(crate) fn apply(&self, worker: usize, updates: Vec<AlarmUpdate>) {
        let mut entries = self.entries.lock();
        entries.missing.remove(&worker);
        for update in updates {
            match update {
                AlarmUpdate::Listed(key, alarm) => entries.insert(key, alarm),
                AlarmUpdate::Removed(key) => _ = entries.remove(&key),
                AlarmUpdate::Outcome { id, chunk, outcome } => {
                    // The caller may have stopped waiting.
                    _ = self.pending.lock().senders.remove(&id).map(|sender| sender.send((chunk, outcome)));
                }
            }
        }
    }

    /// Returns the keys whose shelvings have ended at this wall-clock time, each once, and the end of the next.
    pub(crate) fn take_ended_shelvings(&self, wall: i64) -> (Vec<AlarmKey>, Option<i64>) {
        let AlarmEntries { by_key, shelvings, .. } = &mut *self.entries.lock();
        let mut ended = Vec::new();
        while let Some(&(until, id)) = shelvings.first()
            && until <= wall
        {
            shelvings.pop_first();
            ended.push(by_key[&id].0.clone());
        }
        (ended, shelvings.first().map(|(until, _)| *until))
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
