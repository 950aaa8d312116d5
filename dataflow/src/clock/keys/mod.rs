//! The time of an operator with `.watermark(per:)`: a watermark for each key.
//!
//! ```text
//!  KeyTimes ─┬─ its own clock ──────┬─ source 0: Fleet ── Present, and a KeyClock for each key
//!            │                      └─ source 1: Fleet
//!            └─ that of a producer ─── source 0: Fleet
//! ```
//! Each fleet is a *lane*. A key's time is its minimum over the lanes, so a reader does not overtake its producers.

pub(crate) mod dating;
mod fleet;
pub(crate) mod key_clock;
pub(crate) mod present;
pub mod saved;
mod sources;
#[cfg(test)]
mod tests;
mod view;

pub use fleet::{KeyUpdate, UpdateCause};
pub use key_clock::{ClockJump, KeyPosition};
pub use view::{KeyView, Wakeup};

use super::ClockContext;
use super::history::{HistoryStage, StreamHistory};
use super::producers::{emits_without_input, upstream};
use crate::batch::{Chunk, KeyTime, Rows, phase};
use crate::state::gaps::Gap;
use crate::state::heap_size::heap_size;
use crate::state::key::KeyColumns;
use crate::state::time::{FOREVER, NEVER};
use fleet::Fleet;
use key_clock::FleetTime;
use present::{FleetSettings, HOUR};
use rarog_plan::plan::{InputId, Op, Plan};
use sources::{KeyClocks, SourceRole};
use std::sync::Arc;

/// Extracts the key and event time of each record, for each per-key clock of the plan. Returns `None` if it has none.
pub fn key_times(plan: &Plan, inputs: &[Option<Rows>]) -> Option<Arc<Vec<Vec<KeyTime>>>> {
    if plan.key_clocks.is_empty() {
        return None;
    }
    let of_clock = |columns: &[(InputId, u32)]| {
        let mut times = Vec::new();
        for (input, column) in columns {
            let Some(Some(rows)) = inputs.get(*input as usize) else { continue };
            let keys = KeyColumns::new(vec![rows.columns[*column as usize].clone()], rows.len());
            let records = rows.pos.iter().map(|pos| (pos >> phase::BITS) as u32);
            times.extend(records.zip(&*rows.time).zip(keys.hashes).map(|((record, time), key)| KeyTime {
                record,
                key,
                time: *time,
            }));
        }
        if columns.len() > 1 {
            times.sort_by_key(|time| time.record);
        }
        times
    };
    Some(Arc::new(plan.key_clocks.iter().map(|clock| of_clock(&clock.columns)).collect()))
}

/// A [`KeyUpdate`] within a chunk.
#[derive(Clone, Copy, Debug)]
pub struct KeyEvent {
    pub record: u32,
    pub lane: u32,
    pub update: KeyUpdate,
}

/// The time of one fleet during the current chunk.
struct Lane {
    /// The index in [`KeyTimes::clocks`], where the operator's own clock is the first.
    clock: usize,
    source: usize,
    idle: i64,
    /// See [`NodeClock::has_commands`].
    has_commands: bool,
    /// Before the chunk, and after its first record.
    holds: [HeldKeys; 2],
    began: FleetTime,
    /// After each record, if the chunk is from its source.
    times: Vec<FleetTime>,
    last: FleetTime,
}

impl Lane {
    #[inline]
    fn counts(&self, phase: usize) -> bool {
        self.holds[phase] != HeldKeys::None
    }
}

/// The keys that a lane holds back.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HeldKeys {
    None,
    /// All sources are idle, so it has no backlog with the keys that only others have had.
    Own,
    All,
}

/// What a chunk has changed for all keys.
#[derive(Default)]
pub struct FleetChanges {
    /// Whether a key's time may have changed other than by the present of a lane.
    pub is_stale: bool,
    /// The wall-clock time at which an outage has ended, or [`FOREVER`] if one has begun.
    pub outage_end: Option<i64>,
}

pub struct KeyTimes {
    clocks: Vec<KeyClocks>,
    lanes: Vec<Lane>,
    /// The delay of a key's watermark.
    delay: i64,
    /// See [`Plan::backlog_delay`].
    backlog_delay: Option<i64>,
    /// Like [`Lane::holds`], whether a backlog holds back all watermarks.
    is_held: [bool; 2],
    /// Silence advances no key to this time. Near the end of a history, a key may just be behind.
    silence_limit: i64,
    /// The gap after the history.
    gap: Option<Gap>,
    /// The latest [`Chunk::connected_since`] of its sources.
    connected_since: Option<i64>,
}

heap_size!(KeyTimes { clocks });

/// A per-key clock that the time of a node depends on.
struct NodeClock {
    /// Its index in [`Plan::key_clocks`].
    number: usize,
    settings: FleetSettings,
    /// Whether an alarm on this clock reads commands, which can precede the first record of their key.
    has_commands: bool,
}

/// Returns the clocks of a node, its own first.
fn clocks_of(context: &ClockContext<'_>) -> Vec<NodeClock> {
    let plan = context.plan;
    let mut clocks: Vec<NodeClock> = Vec::new();
    for node in std::iter::once(context.node).chain(upstream(plan, context.node)) {
        let Some((number, operator)) = plan.key_clock(node) else { continue };
        let settings = FleetSettings { idle: operator.idle, out_of_order: operator.out_of_order };
        let columns = |number: usize| &plan.key_clocks[number].columns;
        let has_same_key = |own: usize| columns(number).iter().all(|column| columns(own).contains(column));
        let is_needed = clocks
            .first()
            .is_none_or(|own| has_same_key(own.number) && emits_without_input(plan, &plan.nodes[node as usize]));
        let has_commands = matches!(&plan.nodes[node as usize].op, Op::Alarm(alarm) if alarm.commands.is_some());
        match clocks.iter_mut().find(|known| known.number == number && known.settings.idle == settings.idle) {
            Some(known) => {
                // A reader must see the same steps as its producer.
                known.settings.out_of_order = known.settings.out_of_order.min(settings.out_of_order);
                known.has_commands |= has_commands;
            }
            None if is_needed => clocks.push(NodeClock { number, settings, has_commands }),
            None => {}
        }
    }
    clocks
}

impl KeyTimes {
    pub fn new(out_of_order: i64, context: &ClockContext<'_>) -> KeyTimes {
        let plan = context.plan;
        let mut clocks = Vec::new();
        let mut lanes = Vec::new();
        for (clock, NodeClock { number, settings, has_commands }) in clocks_of(context).into_iter().enumerate() {
            let sources = KeyClocks::new(plan, number, clock, settings, context.mode);
            for (source, fleet) in sources.fleets.iter().enumerate().filter(|(source, _)| sources.reads(*source)) {
                let began = fleet.time();
                let last = began;
                lanes.push(Lane {
                    clock,
                    source,
                    idle: settings.idle,
                    has_commands,
                    holds: [HeldKeys::All; 2],
                    began,
                    times: Vec::new(),
                    last,
                });
            }
            clocks.push(sources);
        }
        KeyTimes {
            clocks,
            lanes,
            delay: out_of_order.saturating_add(context.producers.lag),
            backlog_delay: plan.backlog_delay(context.node),
            is_held: [false; 2],
            silence_limit: FOREVER,
            gap: None,
            connected_since: None,
        }
    }

    pub fn idle(&self) -> i64 {
        self.clocks[0].settings.idle
    }

    /// Returns whether a lane belongs to the operator's own clock, rather than to that of a producer.
    pub fn is_own(&self, lane: u32) -> bool {
        self.lanes[lane as usize].clock == 0
    }

    /// Applies what a chunk says about its sources. [`KeyTimes::advance`] then applies its records.
    pub fn begin(&mut self, chunk: &Chunk, history: Option<StreamHistory>) -> FleetChanges {
        let reads = |source: u32| self.clocks[0].reads(source as usize);
        let since = chunk.connected_since(reads);
        self.is_held = [self.is_held[1], chunk.awaits_backlog(self.backlog_delay, reads)];
        let mut changes = FleetChanges { is_stale: self.is_held == [true, false], outage_end: None };
        if std::mem::replace(&mut self.connected_since, since) != since {
            changes = FleetChanges { is_stale: true, outage_end: since.or(chunk.now) };
        }
        self.silence_limit = FOREVER;
        match history {
            Some(history) if !history.is_read() => self.silence_limit = history.end.saturating_sub(HOUR),
            Some(history) if history.has_ended() => changes.is_stale |= self.follow_history(chunk, history),
            _ => {}
        }
        for lane in &mut self.lanes {
            lane.began = self.clocks[lane.clock].fleets[lane.source].time();
            lane.times.clear();
        }
        for clock in &mut self.clocks {
            clock.mark(chunk);
        }
        changes
    }

    /// Carries the clocks over to the live sources when the history ends, and again at the first live record, across any gap.
    /// Returns whether anything has changed.
    fn follow_history(&mut self, chunk: &Chunk, history: StreamHistory) -> bool {
        let mut has_changed = std::mem::replace(&mut self.gap, history.gap) != history.gap;
        for clock in &mut self.clocks {
            let has_started = clock.fleets[chunk.source as usize].present.has_started();
            let first =
                if has_started { None } else { chunk.key_times.as_ref().and_then(|all| all[clock.number].first()) };
            if history.stage == HistoryStage::End {
                clock.fleets.iter_mut().for_each(Fleet::end_history);
            }
            if history.stage == HistoryStage::End || first.is_some() {
                let after_gap = history.gap.and(first);
                clock.carry_over(after_gap.map(|first| chunk.now.map_or(first.time, |now| now.min(first.time))));
                has_changed = true;
            }
        }
        has_changed
    }

    /// Applies the records of a chunk. Returns whether other lanes count than before.
    pub fn advance(&mut self, chunk: &Chunk, mut on_event: impl FnMut(KeyEvent)) -> bool {
        for (index, lane) in (0..).zip(&mut self.lanes).filter(|(_, lane)| lane.source == chunk.source as usize) {
            let on_update = |record, update| on_event(KeyEvent { record, lane: index, update });
            self.clocks[lane.clock].advance(chunk, &mut lane.times, on_update);
        }
        if self.silence_limit != FOREVER {
            for clock in &mut self.clocks {
                clock.ignore_unstarted();
            }
        }
        for lane in &mut self.lanes {
            let clock = &self.clocks[lane.clock];
            // A producer without any source has stopped where it is.
            let has_stopped = lane.clock > 0 && !clock.roles.contains(&SourceRole::Counted);
            let holds = if !has_stopped && clock.roles[lane.source] != SourceRole::Counted {
                HeldKeys::None
            } else if clock.are_all_idle {
                HeldKeys::Own
            } else {
                HeldKeys::All
            };
            lane.holds = [lane.holds[1], holds];
            lane.last = clock.fleets[lane.source].time();
        }
        self.lanes.iter().any(|lane| lane.holds[0] != lane.holds[1])
    }

    /// Returns the watermark of a key that is on the fleet's time.
    pub fn watermark(&self) -> i64 {
        let presents = self.lanes.iter().filter(|lane| lane.counts(1)).map(|lane| lane.last.present);
        match presents.min() {
            Some(present) if present != NEVER && !self.is_held[1] => present.saturating_sub(self.delay),
            _ => NEVER,
        }
    }

    /// Returns a key's position at the source where it is furthest.
    pub fn position(&self, key: u64) -> Option<KeyPosition> {
        let positions = self.clocks[0].fleets.iter().filter_map(|fleet| fleet.position(key));
        positions.filter(KeyPosition::is_heard).max_by_key(|position| position.time)
    }

    /// The number of series that a [`Wakeup`] can wait for.
    pub fn series(&self) -> usize {
        2 * self.lanes.len()
    }

    /// Returns the value of a series after the chunk.
    pub fn value(&self, series: usize) -> i64 {
        let FleetTime { present, ceiling } = self.lanes[series / 2].last;
        [present, ceiling][series % 2]
    }
}
