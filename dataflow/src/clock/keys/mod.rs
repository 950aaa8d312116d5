//! The time of an operator with `.watermark(per:)`: a watermark for each key (ADR 59).
//!
//! ```text
//!  KeyClocks ── Listening of each source         KeyTime ─┬─ its own Lane: a KeyClock, and its time at each source
//!  (one for the operator)                        (a part  └─ a Lane for each producer with another clock
//!                                                 of a key's state)
//! ```
//! Invariants: a key's time depends only on its own records and on listening. It is the minimum over its lanes, so a reader
//! does not overtake its producers.

mod file_time;
pub(crate) mod front;
mod key_clock;
mod lane;
mod listening;
pub(crate) mod side_inputs;

pub use file_time::FileTime;
pub use key_clock::{ClockJump, Delivery, KeyClock, KeyRecord, Verdict};
pub use lane::{Lane, Wakeup};
pub use listening::{Listening, PastOutage};

use super::producers::emits_without_input;
use super::{ClockContext, ClockMode};
use crate::batch::Chunk;
use crate::state::heap_size::heap_size;
use crate::state::time::{FOREVER, NEVER};
use front::{Front, HOUR, SlowestKey};
use key_clock::{ClockRules, MINUTE};
use lane::LaneRules;
use listening::SourceState;
use rarog_plan::plan::{InputId, NodeId};
use serde::{Deserialize, Serialize};
use side_inputs::{KeyColumn, key_columns};

/// A [`Front`] is computed once in this much listening.
const FRONT_INTERVAL: i64 = MINUTE / 60;

/// The clocks of one key.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyTime {
    pub own: Lane,
    /// Those of producers, as far as they have had the key.
    producers: Box<[Lane]>,
}

heap_size!(KeyTime { own, producers });

impl KeyTime {
    pub fn at_time(time: i64) -> KeyTime {
        KeyTime { own: Lane::new(KeyClock::at_time(time)), producers: Box::default() }
    }

    /// Returns a lane by its index in [`KeyClocks::lanes`].
    #[inline]
    pub fn lane(&mut self, index: usize) -> &mut Lane {
        let Some(producer) = index.checked_sub(1) else { return &mut self.own };
        if self.producers.len() <= producer {
            let mut producers = std::mem::take(&mut self.producers).into_vec();
            producers.resize(index, Lane::new(KeyClock::UNHEARD));
            self.producers = producers.into();
        }
        &mut self.producers[producer]
    }

    pub fn lanes_mut(&mut self) -> impl Iterator<Item = &mut Lane> {
        std::iter::once(&mut self.own).chain(&mut self.producers)
    }
}

/// What all keys of an operator share.
pub struct KeyClocks {
    /// Its own, and then those of its producers.
    pub lanes: Vec<LaneRules>,
    pub listening: Listening,
    /// The delay of a key's watermark.
    pub delay: i64,
    /// Whether its rows can have waited for time, or be its results.
    pub has_producers: bool,
    /// See [`Plan::backlog_delay`](rarog_plan::plan::Plan::backlog_delay).
    backlog_delay: Option<i64>,
    mode: ClockMode,
    /// The interval of the latest front.
    front_interval: i64,
}

heap_size!(KeyClocks { listening });

/// Returns the clocks that the time of a node depends on, its own first.
fn lanes_of(context: &ClockContext<'_>) -> Vec<LaneRules> {
    let plan = context.plan;
    let mut lanes: Vec<LaneRules> = Vec::new();
    for node in std::iter::once(context.node).chain(plan.upstream(context.node)) {
        let clock = if node == context.node { plan.key_clock(node) } else { plan.declared_key_clock(node) };
        let Some((number, operator)) = clock else { continue };
        let columns: Vec<KeyColumn> = key_columns(plan, number).collect();
        let rules = ClockRules { idle: operator.idle, far: MINUTE.saturating_add(operator.out_of_order) };
        let node = &plan.nodes[node as usize];
        if let Some(known) = lanes.iter_mut().find(|known| known.columns == columns && known.rules.idle == rules.idle) {
            // A reader must doubt the same records as its producer.
            known.rules.far = known.rules.far.min(rules.far);
            known.add_operator(plan, node);
        } else if lanes.first().is_none_or(|own| columns.iter().all(|column| own.columns.contains(column))) {
            let sources = sources_of(&plan.clock_inputs(&plan.key_clocks[number]), context);
            lanes.push_mut(LaneRules::new(columns, sources, rules)).add_operator(plan, node);
        }
    }
    lanes
}

fn sources_of(inputs: &[InputId], context: &ClockContext<'_>) -> Vec<u32> {
    let count = context.mode.sources.max(1);
    let named: Vec<Vec<u32>> = inputs.iter().map(|input| context.plan.sources_of(Some(*input), count)).collect();
    let reads_all = context.mode.is_replay() || named.iter().any(Vec::is_empty);
    (0..count as u32).filter(|source| reads_all || named.iter().any(|named| named.contains(source))).collect()
}

impl KeyClocks {
    pub fn new(out_of_order: i64, context: &ClockContext<'_>) -> KeyClocks {
        let plan = context.plan;
        let waits = |node: NodeId| plan.nodes[node as usize].op.waits_for_watermark();
        let expires = |node: NodeId| emits_without_input(plan, &plan.nodes[node as usize]);
        KeyClocks {
            lanes: lanes_of(context),
            listening: Listening::new(context.mode.sources),
            delay: out_of_order.saturating_add(context.producers.lag),
            has_producers: plan.upstream(context.node).into_iter().any(|node| waits(node) || expires(node)),
            backlog_delay: plan.backlog_delay(context.node),
            mode: context.mode,
            front_interval: NEVER,
        }
    }

    pub fn idle(&self) -> i64 {
        self.lanes[0].rules.idle
    }

    /// Applies what a chunk says about its sources. Returns whether keys may be due other than by their [`Wakeup`].
    pub fn advance(&mut self, chunk: &Chunk, reads_history: bool) -> bool {
        let mut has_changed = self.listening.advance(chunk, &self.lanes[0].sources, self.mode);
        for lane in &mut self.lanes {
            let is_held = |source| chunk.awaits_backlog(self.backlog_delay, |of| of == source);
            has_changed |= lane.advance(chunk, &self.listening, reads_history, is_held);
        }
        has_changed
    }

    /// Returns the source of a chunk's records. Those that are injected listen at the first.
    pub fn source_of(&self, chunk: &Chunk, lane: usize) -> u32 {
        let sources = &self.lanes[lane].sources;
        if sources.contains(&chunk.source) && !self.listening.is_file { chunk.source } else { sources[0] }
    }

    /// Returns the delay of a key's watermark. An alarm that has not had the key may hold a command for it, and gets `idle`
    /// for that.
    #[inline]
    fn delay_of(&self, key: &KeyTime) -> i64 {
        let is_unheard = |index: usize| key.producers.get(index).is_none_or(|lane| !lane.clock.is_heard());
        let awaited =
            self.lanes[1..].iter().enumerate().filter(|(index, lane)| lane.has_commands && is_unheard(*index));
        self.delay.saturating_add(awaited.map(|(_, lane)| lane.rules.idle).max().unwrap_or(0))
    }

    /// Returns the lanes of the producers that have had a key.
    #[inline]
    fn producers<'k>(&'k self, key: &'k KeyTime) -> impl Iterator<Item = (&'k LaneRules, &'k Lane)> {
        self.lanes[1..].iter().zip(&key.producers).filter(|(_, lane)| lane.clock.is_heard())
    }

    /// Returns the watermark of a key by its own records.
    #[inline]
    pub fn watermark(&self, key: &KeyTime) -> i64 {
        let own = self.lanes[0].time(&key.own, &self.listening);
        if self.lanes.len() == 1 {
            return own.saturating_sub(self.delay);
        }
        let reached = self.producers(key).map(|(rules, lane)| rules.reached(lane, &self.listening));
        reached.fold(own, i64::min).saturating_sub(self.delay_of(key))
    }

    /// Returns the time up to which a key's results fire, without the delay.
    fn reached_time(&self, key: &KeyTime) -> i64 {
        let own = self.lanes[0].reached(&key.own, &self.listening);
        self.producers(key).map(|(rules, lane)| rules.reached(lane, &self.listening)).fold(own, i64::min)
    }

    /// Returns the watermark of a key by its clock.
    #[inline]
    pub fn reached(&self, key: &KeyTime) -> i64 {
        self.reached_time(key).saturating_sub(self.delay_of(key))
    }

    /// Returns what a key waits for before it has [reached](KeyClocks::reached) a watermark, unless that is more than listening.
    #[inline]
    pub fn wakeup(&self, key: &KeyTime, watermark: i64) -> Option<Wakeup> {
        let time = watermark.saturating_add(self.delay_of(key));
        let mut lanes = std::iter::once((&self.lanes[0], &key.own)).chain(self.producers(key));
        let (rules, lane) = lanes.find(|(rules, lane)| rules.reached(lane, &self.listening) < time)?;
        rules.wakeup(lane, time, &self.listening)
    }

    /// Returns what a key waits for before its [`KeyClocks::silence_limit`] passes a deadline, unless that is more than listening.
    pub fn silence_wakeup(&self, key: &KeyTime, deadline: i64, length: i64) -> Option<Wakeup> {
        let clock = &key.own.clock;
        let position = clock.silent_until(deadline, length).saturating_add(1);
        if self.listening.position(clock.source) < position {
            return Some(Wakeup { source: clock.source, position });
        }
        if self.has_producers { self.wakeup(key, deadline.saturating_add(1)) } else { None }
    }

    /// Returns the deadline before which the silences of a key have lasted for `length` of listening.
    pub fn silence_limit(&self, key: &KeyTime, length: i64) -> i64 {
        let clock = &key.own.clock;
        if !clock.is_heard() || !self.lanes[0].clocks_run() || self.lanes[0].is_held(clock.source) {
            return NEVER;
        }
        let limit = clock.silence_limit(length, &self.listening);
        if self.has_producers { limit.min(self.reached(key)) } else { limit }
    }

    /// Returns the watermark of a key that reports at this moment, with a correct clock.
    pub fn front_limit(&self) -> i64 {
        let heard = self.lanes[0].sources.iter().map(|source| self.listening.heard(*source));
        heard.min().unwrap_or(NEVER).saturating_sub(self.idle())
    }

    /// Returns the front of no keys, if a new one is due.
    pub fn next_front(&mut self, now: i64) -> Option<Front> {
        let own = &self.lanes[0];
        let listening = own.sources.iter().filter(|source| self.listening.state(**source) != SourceState::Down);
        let heard = listening.map(|source| self.listening.heard(*source)).min()?.min(now);
        let interval = heard.div_euclid(FRONT_INTERVAL);
        if self.listening.is_file || heard == NEVER || !own.clocks_run() || interval <= self.front_interval {
            return None;
        }
        self.front_interval = interval;
        Some(Front::up_to(heard.saturating_sub(self.idle())))
    }

    /// Adds a key to a front, unless it no longer counts. `open` is set if it has pending results, to the deadline
    /// of its next `silent:`.
    pub fn add_to_front(
        &self,
        front: &mut Front,
        now: i64,
        hash: u64,
        key: &KeyTime,
        open: Option<i64>,
    ) -> Option<SlowestKey> {
        let clock = &key.own.clock;
        if !clock.is_heard() || open.is_none() && clock.quiet(&self.listening) >= HOUR {
            return None;
        }
        let lag = now.saturating_sub(clock.now(&self.listening));
        front.add(lag, self.reached_time(key).min(open.unwrap_or(FOREVER)));
        Some(SlowestKey { hash, lag })
    }

    /// Gives a source to the restored clocks of a key that have none. If files have given way to a live run, or the reverse,
    /// none has. Returns whether there were any.
    pub fn resume(&self, key: &mut KeyTime, now: i64, was_file: bool) -> bool {
        let mut has_changed = false;
        for (lane, rules) in key.lanes_mut().zip(&self.lanes) {
            let has_source = was_file == self.listening.is_file && rules.sources.contains(&lane.clock.source);
            if lane.clock.is_heard() && !has_source {
                lane.clock.resume(rules.sources[0], now, &self.listening);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns the time of a key at the end of the input.
    pub fn final_time(&self, key: &KeyTime, file: &FileTime) -> i64 {
        let clock = &key.own.clock;
        match clock.time {
            NEVER | FOREVER => clock.time,
            _ if self.listening.is_file => clock.now(&self.listening).max(file.end_of(clock)),
            _ => clock.now(&self.listening),
        }
    }
}
