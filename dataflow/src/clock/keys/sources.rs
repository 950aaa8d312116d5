//! One per-key clock across the sources that have its events. A key's time is that of the slowest. Pure.

use super::fleet::{Fleet, KeyUpdate, UpdateCause};
use super::key_clock::{FleetTime, KeyPosition};
use super::present::{Delivery, FleetSettings, Present};
use crate::batch::{Chunk, IdleClock, KeyTime};
use crate::clock::ClockMode;
use crate::state::heap_size::heap_size;
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::plan::{InputId, Plan};

pub(super) struct KeyClocks {
    /// Its index in [`Chunk::key_times`].
    pub number: usize,
    pub settings: FleetSettings,
    /// The silence that the clock of an idle source leaves out, up to `idle`.
    source_idle: i64,
    /// Indexed by source.
    pub fleets: Vec<Fleet>,
    pub roles: Vec<SourceRole>,
    /// Whether it reads several sources, and all are idle.
    pub are_all_idle: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SourceRole {
    /// It has no events with these keys.
    Unread,
    /// It does not hold back the keys at the moment.
    Ignored,
    Counted,
}

heap_size!(KeyClocks { fleets });

impl KeyClocks {
    /// `place` is its index among the clocks of one operator.
    pub fn new(plan: &Plan, number: usize, place: usize, settings: FleetSettings, mode: ClockMode) -> KeyClocks {
        let columns = &plan.key_clocks[number].columns;
        let subscriptions = |(input, _): &(InputId, u32)| plan.inputs[*input as usize].subscriptions.as_slice();
        let reads_all = mode.is_replay() || columns.iter().any(|column| subscriptions(column).is_empty());
        let role = |source: u32| {
            let is_read = reads_all || columns.iter().any(|column| subscriptions(column).contains(&source));
            if is_read { SourceRole::Counted } else { SourceRole::Unread }
        };
        let is_read = |event: &str| columns.iter().any(|(input, _)| *plan.inputs[*input as usize].event == *event);
        let timeouts = plan.subscriptions.iter().filter(|from| is_read(&from.event)).filter_map(|from| from.idle);
        let sources = 0..mode.sources.max(1) as u32;
        KeyClocks {
            number,
            settings,
            source_idle: timeouts.fold(settings.idle, i64::min),
            fleets: sources
                .clone()
                .map(|source| Fleet::new((place as i128) << 32 | i128::from(source), settings))
                .collect(),
            roles: sources.map(role).collect(),
            are_all_idle: false,
        }
    }

    pub fn reads(&self, source: usize) -> bool {
        self.roles[source] != SourceRole::Unread
    }

    /// Updates which sources are idle. If all are, the wall clock advances their presents.
    pub fn mark(&mut self, chunk: &Chunk) {
        let mark = |source: usize| match chunk.idle.as_deref().and_then(|idle| idle.get(source)) {
            Some(mark) if source != chunk.source as usize || chunk.clocks.is_empty() => *mark,
            _ => IdleClock::Active,
        };
        let is_active =
            |source| self.reads(source) && matches!(mark(source), IdleClock::Active | IdleClock::AtWallClock(_));
        let are_all_idle = !(0..self.fleets.len()).any(is_active);
        self.are_all_idle = are_all_idle && self.roles.iter().filter(|role| **role != SourceRole::Unread).count() > 1;
        let source_idle = self.source_idle;
        let silence = |source: usize, present: &Present| match mark(source) {
            // It stands still while senders can retry after a restart or an outage.
            IdleClock::RunsOn(time) if time > present.source_clock => {
                Some(source_idle.saturating_add(time.saturating_sub(present.source_clock)))
            }
            _ => None,
        };
        let presents = self.fleets.iter().map(|fleet| &fleet.present).enumerate();
        let latest = presents.max_by_key(|(_, present)| present.last_record());
        let latest = latest.and_then(|(source, present)| present.last_record().zip(silence(source, present)));
        for (source, (fleet, role)) in self.fleets.iter_mut().zip(&mut self.roles).enumerate() {
            if *role == SourceRole::Unread {
                continue;
            }
            *role = SourceRole::Counted;
            let present = &mut fleet.present;
            match mark(source) {
                IdleClock::RunsOn(_) if are_all_idle && present.has_started() && present.source_clock != NEVER => {
                    if let Some(silence) = silence(source, present) {
                        present.elapse_in_silence(silence, chunk.now);
                    }
                    if let Some((last_record, silence)) = latest {
                        present.keep_up_with(last_record, silence, chunk.now);
                    }
                }
                IdleClock::Active => {}
                IdleClock::AtWallClock(wall) => fleet.follow_wall_clock(wall),
                IdleClock::RunsOn(_) | IdleClock::Idle => *role = SourceRole::Ignored,
            }
        }
    }

    /// Applies the records of a chunk. `times` gets the time of its source's fleet after each record.
    pub fn advance(&mut self, chunk: &Chunk, times: &mut Vec<FleetTime>, mut on_update: impl FnMut(u32, KeyUpdate)) {
        let source = chunk.source as usize;
        let delivery = Delivery { now: chunk.now, is_queued: chunk.has_waited };
        let max_keys = crate::limits::clocked_keys();
        let records = chunk.clocks.len();
        let key_times = chunk.key_times.as_ref().map_or(&[][..], |all| &all[self.number]);
        if let Some(first) = key_times.first()
            && !self.fleets[source].present.has_started()
        {
            self.catch_up(source, first.time.min(chunk.now.unwrap_or(FOREVER)));
        }
        for &KeyTime { record, key, time } in key_times {
            let fleet = &mut self.fleets[source];
            times.resize(record as usize, fleet.time());
            if chunk.untimed.contains(record) {
                fleet.follow_wall_clock(time);
            }
            let update = fleet.observe(key, time, delivery, |update| on_update(record, update));
            times.push(fleet.time());
            on_update(record, update);
            if !update.before.is_some_and(|before| before.is_heard()) {
                self.introduce(source, update);
                if self.fleets[source].keys.len() > max_keys {
                    self.evict(source, max_keys, |update| on_update(record, update));
                }
            }
        }
        let fleet = &mut self.fleets[source];
        if let Some(time) = chunk.ticks
            && records > 0
        {
            fleet.advance_to(time, |update| on_update(0, update));
        }
        times.resize(records, fleet.time());
        if let Some(clock) = chunk.clocks.last() {
            fleet.present.follow_source(*clock, delivery, self.settings.idle);
        }
        if chunk.end {
            fleet.finish(|update| on_update(records as u32, update));
        }
    }

    /// Advances the keys at a source that starts at `start` to the times that they then had at the others.
    #[cold]
    fn catch_up(&mut self, source: usize, start: i64) {
        self.raise_times(source, |fleet, position| {
            let time_since = fleet.time().present.saturating_sub(start).max(0);
            position.at(fleet.time(), 0).saturating_sub(time_since)
        });
    }

    /// Raises the time of each key at `target` to the highest that `time_at` gives for a source that has heard it.
    fn raise_times(&mut self, target: usize, time_at: impl Fn(&Fleet, KeyPosition) -> i64) {
        let mut keys = std::mem::take(&mut self.fleets[target].keys);
        for (place, (key, clock)) in keys.iter_mut().enumerate() {
            let time_at = |fleet: &Fleet| Some(time_at(fleet, fleet.position(*key).filter(KeyPosition::is_heard)?));
            clock.position.time = self.fleets.iter().filter_map(time_at).fold(clock.position.time, i64::max);
            self.fleets[target].changed.touch(place);
        }
        self.fleets[target].keys = keys;
    }

    fn introduce(&mut self, heard_at: usize, KeyUpdate { key, after, .. }: KeyUpdate) {
        let Some(position) = after else { return };
        for (source, (fleet, role)) in self.fleets.iter_mut().zip(&self.roles).enumerate() {
            if source != heard_at && *role != SourceRole::Unread {
                fleet.introduce(key, position.time, position.silent_since);
            }
        }
    }

    #[cold]
    fn evict(&mut self, source: usize, max_keys: usize, mut on_update: impl FnMut(KeyUpdate)) {
        let keys = self.fleets[source].stalest(max_keys);
        for &key in &keys {
            on_update(KeyUpdate {
                key,
                before: self.fleets[source].position(key),
                after: None,
                cause: UpdateCause::Eviction,
            });
        }
        for fleet in &mut self.fleets {
            fleet.forget(&keys);
        }
    }

    /// While a history is read, input is merged by time, so a source that has not started has no earlier records.
    pub fn ignore_unstarted(&mut self) {
        for (fleet, role) in self.fleets.iter().zip(&mut self.roles) {
            if *role == SourceRole::Counted && !fleet.present.has_started() {
                *role = SourceRole::Ignored;
            }
        }
    }

    /// Sets the clocks at sources that have not started to the times of their keys at the others. The silence of a key
    /// counts until `present`, if that is given.
    pub fn carry_over(&mut self, present: Option<i64>) {
        let idle = self.settings.idle;
        for target in 0..self.fleets.len() {
            if self.fleets[target].present.has_started() {
                continue;
            }
            self.raise_times(target, |fleet, position| {
                let later = |present| position.at(FleetTime { present, ceiling: present }, idle).min(present);
                position.at(fleet.time(), idle).max(present.map_or(NEVER, later))
            });
        }
    }
}
