//! The clocks of keys, and the time that passes for those that are silent.
//!
//! A key's clock is the highest event time that its records have told. How much time passes at a source is read from the latest
//! of its records: what is behind them, such as what a device has kept while it was offline, lets none pass for others. Of a
//! clock that is ahead when it is first heard, or that is set, only its further way counts.
//!
//! ```text
//!            a 10:00   b 9:50   b 9:55   c 11:30   a 10:01   c 11:32
//! present      10:00    10:00    10:00     10:00     10:01     10:02      c is 90 minutes ahead
//! ```
//! A key has been silent since the present was where its last record stood, if that was at most an hour ahead.
//!
//! ```text
//! silence < idle    the clock stands
//! silence >= idle   the clock runs on from where it stood, with the time that has passed since
//! ```
//! A key may be heard at several sources. Its time is that of the slowest, as for the watermark of a stream.

use crate::batch::{Chunk, IdleClock, KeyTime};
use crate::clock::NEVER;
use crate::operators::changed_keys::ChangedKeys;
use crate::snapshot::{EntryId, SnapshotWriter};
use foldhash::fast::FixedState;
use indexmap::IndexMap;
use indexmap::map::Entry;
use serde::{Deserialize, Serialize};

/// Before this is the present of a source of which no key has been heard.
const UNHEARD: i64 = NEVER / 2;
/// A clock that gets so far ahead of all others at once has been set, ns: it says nothing of the time that has passed.
const SET: i64 = 3_600_000_000_000;

/// The clock of a key at one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyClock {
    /// Highest event time; of a key that has been heard elsewhere only, the first one there.
    time: i64,
    /// Where the present was when it last spoke.
    pub spoke: i64,
    /// By how much it is ahead of the present.
    ahead: i64,
    /// Has it been heard here?
    heard: bool,
}

impl KeyClock {
    /// Has the key been heard here?
    pub fn is_heard(&self) -> bool {
        self.heard
    }

    /// Where the present was when it last spoke, if its own clock says it.
    fn heard_at(&self) -> i64 {
        if self.ahead > SET { self.spoke } else { self.spoke.saturating_sub(self.ahead) }
    }

    /// Where it stands when so much time has passed.
    fn at(&self, passed: i64, idle: i64) -> i64 {
        let silence = passed.saturating_sub(self.spoke);
        match (silence >= idle, self.heard) {
            (true, _) => self.time.saturating_add(silence),
            (false, true) => self.time,
            (false, false) => NEVER,
        }
    }

    /// How much time has passed when it reaches this one.
    pub fn reaches(&self, time: i64, idle: i64) -> i64 {
        if self.heard && self.time >= time {
            i64::MIN
        } else {
            self.spoke.saturating_add(idle.max(time.saturating_sub(self.time)))
        }
    }
}

/// What is known of a source.
#[derive(Debug, Default)]
struct SourceTime {
    /// The present, ns: where the clocks are that are not ahead. States from before it was one begin at 0 and have all clocks ahead.
    passed: i64,
    /// Time that has passed since, as the wall clock says: nothing comes from it.
    ran_on: i64,
    /// Highest event time of all its records.
    highest: i64,
    keys: IndexMap<u64, KeyClock, FixedState>,
    /// By place in `keys`.
    changed: ChangedKeys,
}

/// Names the clock of a key at a source.
fn id(source: usize, key: u64) -> EntryId {
    EntryId { hash: key, check: key }.within(source as i128 + 1)
}

/// The same, written down: the time that has passed, what of it the wall clock says, the highest event time, the keys.
pub type SavedSourceTime = (i64, i64, i64, Vec<(u64, KeyClock)>);

/// A clock to be written down by itself, with what names it: the source, the key, where it stands.
pub type ChangedClock = (EntryId, (u32, u64, KeyClock));

impl SourceTime {
    fn saved(&self) -> SavedSourceTime {
        let mut keys: Vec<(u64, KeyClock)> = self.keys.iter().map(|(key, clock)| (*key, *clock)).collect();
        keys.sort_unstable_by_key(|(key, _)| *key);
        (self.passed, self.ran_on, self.highest, keys)
    }

    fn now(&self) -> i64 {
        self.passed.saturating_add(self.ran_on)
    }

    /// Advances the present to the wall clock, by which the source's records are timestamped.
    fn follow(&mut self, wall: i64) {
        (self.passed, self.ran_on) = (self.now(), 0);
        // A present that is unset, or counts from 0, is not comparable with the wall clock.
        if self.passed > wall / 2 {
            self.passed = self.passed.max(wall);
        }
    }

    /// A key has told a time, live at this time of the wall clock.
    fn hear(&mut self, key: u64, time: i64, now: Option<i64>) -> KeyClock {
        if now == Some(time) {
            self.follow(time);
        }
        if self.passed < UNHEARD {
            self.passed = now.map_or(time, |now| now.min(time));
            for clock in self.keys.values_mut() {
                clock.spoke = self.passed;
            }
            for place in 0..self.keys.len() {
                self.changed.touch(place);
            }
        }
        let passed = self.passed;
        let fresh = KeyClock { time, spoke: passed, ahead: time.saturating_sub(passed).max(0), heard: true };
        let entry = self.keys.entry(key);
        self.changed.touch(entry.index());
        let clock = entry.or_insert(fresh);
        if !clock.heard {
            *clock = fresh;
        }
        let says = time.saturating_sub(clock.ahead);
        if says.saturating_sub(passed) > SET {
            clock.ahead = time.saturating_sub(passed);
        } else {
            self.passed = passed.max(says);
        }
        clock.time = clock.time.max(time);
        clock.spoke = if time.saturating_sub(self.passed) > SET { self.passed } else { self.passed.max(time) };
        *clock
    }

    /// A key is heard at another source, where the present is at `present`.
    fn introduce(&mut self, key: u64, time: i64, present: i64) {
        // The time for which this source has been quiet is no silence of the key.
        let spoke = if present.saturating_sub(self.now()) <= SET { present.max(self.now()) } else { self.now() };
        if let Entry::Vacant(entry) = self.keys.entry(key) {
            self.changed.touch(entry.index());
            entry.insert(KeyClock { time, spoke, ahead: 0, heard: false });
        }
    }

    fn forget(&mut self, source: usize, key: u64) {
        if let Some((place, ..)) = self.keys.swap_remove_full(&key) {
            self.changed.remove(|| id(source, key));
            // The last one has come to its place.
            self.changed.touch(place);
        }
    }
}

/// A record that tells something of its key's clock.
#[derive(Clone, Copy, Debug)]
pub struct KeyMoment {
    /// Its index in the chunk.
    pub record: u32,
    /// Hash of the key.
    pub key: u64,
    /// The clock before it, if the key had been heard.
    pub was: Option<KeyClock>,
    /// The clock behind it; `None`: the key is forgotten, because there are too many.
    pub clock: Option<KeyClock>,
}

/// How time passed at the source of a chunk.
#[derive(Debug)]
pub struct Passage {
    began: i64,
    /// Records with which some has passed, and how much then.
    steps: Vec<(u32, i64)>,
    /// Behind the chunk.
    pub last: i64,
    /// Number of records.
    pub records: u32,
}

impl Passage {
    /// How much had passed before a record.
    pub fn before(&self, record: u32) -> i64 {
        match self.steps.partition_point(|(moved, _)| *moved < record) {
            0 => self.began,
            steps => self.steps[steps - 1].1,
        }
    }

    /// The record with which so much had passed, or the number of records if only the chunk's end says it.
    pub fn reached(&self, passed: i64) -> u32 {
        if passed <= self.began {
            return 0;
        }
        let step = self.steps.partition_point(|(_, at)| *at < passed);
        self.steps.get(step).map_or(self.records, |(record, _)| *record)
    }
}

/// A key as the source of a chunk has it at one moment.
#[derive(Clone, Copy, Debug)]
pub struct KeyAt {
    pub source: usize,
    /// Its clock there.
    pub clock: Option<KeyClock>,
    /// How much time has passed there.
    pub passed: i64,
}

/// The clocks of all keys.
#[derive(Debug)]
pub struct KeyClocks {
    idle: i64,
    /// The silence that the clock of an idle source leaves out, up to `idle`.
    source_idle: i64,
    /// Most keys that are known at a source.
    most: usize,
    sources: Vec<SourceTime>,
    /// Which sources have records of these keys.
    read: Vec<bool>,
    /// Which of them count at present.
    counts: Vec<bool>,
}

impl KeyClocks {
    /// No keys. `read`: which sources have records of them.
    pub fn new(read: Vec<bool>, idle: i64, source_idle: i64, most: usize) -> KeyClocks {
        let source = |_: &bool| SourceTime { passed: NEVER, ran_on: 0, highest: NEVER, ..SourceTime::default() };
        let sources = read.iter().map(source).collect();
        KeyClocks { idle, source_idle, most, sources, counts: read.clone(), read }
    }

    /// Silence after which a clock runs on, ns.
    pub fn idle(&self) -> i64 {
        self.idle
    }

    /// Takes what the records of a chunk tell, one after the other. Gives each to `told`.
    pub fn take(&mut self, chunk: &Chunk, times: &[KeyTime], mut told: impl FnMut(KeyMoment)) -> Passage {
        let source = chunk.source as usize;
        let records = chunk.clocks.len() as u32;
        let mut passage = Passage { began: self.sources[source].now(), steps: Vec::new(), last: 0, records };
        self.mark(chunk);
        for &KeyTime { record, key, time } in times {
            let before = self.sources[source].passed;
            let was = self.sources[source].keys.get(&key).copied().filter(|clock| clock.heard);
            let clock = self.sources[source].hear(key, time, chunk.now);
            if was.is_none() {
                self.introduce(source, key, time, clock.spoke);
            }
            let passed = self.sources[source].passed;
            if passed > before {
                passage.steps.push((record, passed));
            }
            told(KeyMoment { record, key, was, clock: Some(clock) });
            if self.sources[source].keys.len() > self.most {
                for (key, was) in self.forget(source) {
                    told(KeyMoment { record, key, was: Some(was), clock: None });
                }
            }
        }
        if let Some(clock) = chunk.clocks.last() {
            self.sources[source].highest = self.sources[source].highest.max(*clock);
        }
        passage.last = self.sources[source].now();
        passage
    }

    /// Other sources may have records of the key, too: for a while they are waited for.
    fn introduce(&mut self, at: usize, key: u64, time: i64, present: i64) {
        for (index, source) in self.sources.iter_mut().enumerate().filter(|(index, _)| *index != at) {
            if self.read[index] {
                source.introduce(key, time, present);
            }
        }
    }

    /// Forgets a tenth of the keys of a source: those that have been silent longest.
    fn forget(&mut self, source: usize) -> Vec<(u64, KeyClock)> {
        let keys = &self.sources[source].keys;
        let mut spoke: Vec<(i64, u64)> = keys.iter().map(|(key, clock)| (clock.heard_at(), *key)).collect();
        let (silent, _, _) = spoke.select_nth_unstable(self.most / 10 + 1);
        silent.sort_unstable();
        let mut gone = |(_, key): &(i64, u64)| {
            let clock = self.sources[source].keys.get(key).copied()?;
            for (number, source) in self.sources.iter_mut().enumerate() {
                source.forget(number, *key);
            }
            Some((*key, clock))
        };
        silent.iter().filter_map(&mut gone).collect()
    }

    /// Notes which sources are silent. With all of them silent, the wall clock says how much time passes.
    fn mark(&mut self, chunk: &Chunk) {
        let mark = |source: usize| match chunk.idle.as_deref().and_then(|idle| idle.get(source)) {
            Some(mark) if source != chunk.source as usize || chunk.clocks.is_empty() => *mark,
            _ => IdleClock::Active,
        };
        let is_active =
            |source: usize| self.read[source] && matches!(mark(source), IdleClock::Active | IdleClock::AtWallClock(_));
        let all_silent = !(0..self.sources.len()).any(is_active);
        for (index, source) in self.sources.iter_mut().enumerate() {
            self.counts[index] = match mark(index) {
                IdleClock::RunsOn(time) if all_silent && source.highest != NEVER => {
                    source.ran_on =
                        self.source_idle.saturating_add(time.saturating_sub(source.highest)).max(source.ran_on);
                    self.read[index]
                }
                IdleClock::Active => {
                    source.passed = source.now();
                    source.ran_on = 0;
                    self.read[index]
                }
                IdleClock::AtWallClock(wall) => {
                    source.follow(wall);
                    self.read[index]
                }
                _ => false,
            };
        }
    }

    /// Returns whether a source has records of these keys.
    pub fn reads(&self, source: u32) -> bool {
        self.read[source as usize]
    }

    /// Which sources count at present.
    pub fn counting(&self) -> &[bool] {
        &self.counts
    }

    /// How much time has passed at a source.
    pub fn passed(&self, source: usize) -> i64 {
        self.sources[source].now()
    }

    /// The clock of a key at a source.
    pub fn clock(&self, source: usize, key: u64) -> Option<KeyClock> {
        self.sources[source].keys.get(&key).copied()
    }

    fn at<'k>(&'k self, key: u64, here: &'k KeyAt) -> impl Iterator<Item = (usize, Option<KeyClock>, i64)> + 'k {
        let counting = (0..self.sources.len()).filter(|source| self.counts[*source]);
        counting.map(move |source| {
            if source == here.source {
                (source, here.clock.or_else(|| self.clock(source, key).filter(|clock| !clock.heard)), here.passed)
            } else {
                (source, self.clock(source, key), self.passed(source))
            }
        })
    }

    /// The time of a key.
    pub fn time(&self, key: u64, here: &KeyAt) -> i64 {
        let times =
            self.at(key, here).map(|(_, clock, passed)| clock.map_or(NEVER, |clock| clock.at(passed, self.idle)));
        times.min().unwrap_or(NEVER)
    }

    /// What a key waits for until it reaches a time: how much has to pass at which source. `None`: it has reached it.
    pub fn awaits(&self, key: u64, time: i64, here: &KeyAt) -> Option<(usize, i64)> {
        let needed = |(source, clock, passed): (usize, Option<KeyClock>, i64)| {
            let needed = clock.map_or(i64::MAX, |clock| clock.reaches(time, self.idle));
            (needed > passed).then_some((source, needed))
        };
        let mut counting = self.at(key, here).peekable();
        if counting.peek().is_none() {
            return Some((here.source, i64::MAX));
        }
        counting.find_map(needed)
    }

    /// All that is known, to be written down.
    pub fn saved(&self) -> Vec<SavedSourceTime> {
        self.sources.iter().map(SourceTime::saved).collect()
    }

    /// The same without the keys, and those of them that a snapshot has to write that was asked for changes.
    pub fn take_changed(&mut self, into: &mut SnapshotWriter) -> (Vec<SavedSourceTime>, Vec<ChangedClock>) {
        let mut changed = Vec::new();
        for (number, source) in self.sources.iter_mut().enumerate() {
            let places = source.changed.take(source.keys.len(), |place| place < source.keys.len(), None, into);
            let clocks = places.into_iter().filter_map(|place| source.keys.get_index(place));
            changed.extend(clocks.map(|(key, clock)| (id(number, *key), (number as u32, *key, *clock))));
        }
        let source = |source: &SourceTime| (source.passed, source.ran_on, source.highest, Vec::new());
        (self.sources.iter().map(source).collect(), changed)
    }

    /// Goes on from there. `were`: for each source the one that it is in what was written down; `None`: the same. `written`: see
    /// [`ChangedKeys::go_on_since`].
    pub fn restore(&mut self, saved: &[SavedSourceTime], were: Option<&[Option<u32>]>, written: Option<u64>) {
        for (index, source) in self.sources.iter_mut().enumerate() {
            let was = were.map_or(Some(index), |were| were.get(index).copied().flatten().map(|was| was as usize));
            if let Some((passed, ran_on, highest, keys)) = was.and_then(|was| saved.get(was)) {
                let keys = keys.iter().copied().collect();
                *source =
                    SourceTime { passed: *passed, ran_on: *ran_on, highest: *highest, keys, ..SourceTime::default() };
                source.changed.go_on_since(written);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_too_many_keys_those_are_forgotten_that_were_silent_longest() {
        const SPEAKER: u64 = 100;
        let mut clocks = KeyClocks::new(vec![true], 10, 10, 10);
        // One key speaks again and again, so that time passes; each time another one is heard once.
        let round = |number: u32| {
            let speaker = KeyTime { record: 2 * number, key: SPEAKER, time: number.into() };
            [speaker, KeyTime { record: 2 * number + 1, key: number.into(), time: 500 }]
        };
        let times: Vec<KeyTime> = (0..12).flat_map(round).collect();
        let chunk = Chunk { clocks: vec![500; times.len()], ..Chunk::default() };
        let mut forgotten = Vec::new();
        clocks.take(&chunk, &times, |moment| forgotten.extend(moment.clock.is_none().then_some(moment.key)));
        assert_eq!(forgotten, [0, 1, 2, 3]);
        assert!(clocks.clock(0, SPEAKER).is_some() && clocks.clock(0, 3).is_none());
    }
}
