//! One clock of a key across the sources that have its events.
//!
//! The key's watermark waits for a source until that has been silent about the key for `idle`, and while it may have a backlog.

use super::key_clock::{ClockJump, ClockRules, Delivery, KeyClock, KeyRecord, Verdict};
use super::listening::{Listening, SourceState, has_backlog};
use super::side_inputs::KeyColumn;
use crate::batch::Chunk;
use crate::state::heap_size::{heap_size, without_heap};
use crate::state::time::{FOREVER, NEVER};
use rarog_plan::plan::{Node, Op, Plan};
use serde::{Deserialize, Serialize};

/// A key has something to do once a source has listened up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wakeup {
    pub source: u32,
    pub position: i64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Lane {
    pub clock: KeyClock,
    /// Empty if there is only one source.
    at_sources: Box<[SourceTime]>,
}

/// The time of a key at one source.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct SourceTime {
    source: u32,
    /// [`NEVER`] if only other sources have had the key.
    time: i64,
    /// The position of its last record.
    heard: i64,
}

without_heap!(SourceTime);
heap_size!(Lane { clock, at_sources });

impl Lane {
    pub fn new(clock: KeyClock) -> Lane {
        Lane { clock, at_sources: Box::default() }
    }

    /// Renames the sources after an edit. A clock whose source is gone has to [resume](KeyClock::resume).
    pub fn rename_sources(&mut self, renamed: impl Fn(u32) -> Option<u32>) {
        self.clock.source = renamed(self.clock.source).unwrap_or(u32::MAX);
        let rename = |of: &SourceTime| Some(SourceTime { source: renamed(of.source)?, ..*of });
        self.at_sources = self.at_sources.iter().filter_map(rename).collect();
    }

    fn at_source(&mut self, source: u32, heard: i64) -> &mut SourceTime {
        let place = self.at_sources.iter().position(|of| of.source == source).unwrap_or_else(|| {
            self.at_sources =
                self.at_sources.iter().copied().chain([SourceTime { source, time: NEVER, heard }]).collect();
            self.at_sources.len() - 1
        });
        &mut self.at_sources[place]
    }
}

/// What the lanes of all keys share.
pub struct LaneRules {
    pub columns: Vec<KeyColumn>,
    pub sources: Vec<u32>,
    pub rules: ClockRules,
    /// Whether an alarm on this clock reads commands, which can precede the first record of their key.
    pub has_commands: bool,
    /// The sources of those commands. No clock runs while they have a backlog.
    command_sources: Vec<u32>,
    /// Whether a sequence or join is on this clock. They conclude nothing while any source is down.
    pub awaits_all: bool,
    now: LaneState,
}

/// As of the current chunk.
#[derive(Default, PartialEq)]
struct LaneState {
    /// The sources that may have earlier records than the others.
    behind: Vec<u32>,
    /// Those whose backlog has records without a timestamp.
    held: Vec<u32>,
    /// Whether the intake merges all sources by time, as it does with files and histories.
    is_merged: bool,
}

impl LaneRules {
    pub fn new(columns: Vec<KeyColumn>, sources: Vec<u32>, rules: ClockRules) -> LaneRules {
        let now = LaneState::default();
        LaneRules { columns, sources, rules, has_commands: false, command_sources: Vec::new(), awaits_all: false, now }
    }

    /// Adds what an operator on this clock needs.
    pub fn add_operator(&mut self, plan: &Plan, node: &Node) {
        if let (Op::Alarm(_), [_, commands]) = (&node.op, &node.inputs[..]) {
            self.has_commands = true;
            for id in plan.upstream(*commands).into_iter().chain([*commands]) {
                if let Op::Input(input) = plan.nodes[id as usize].op {
                    let sources = plan.inputs[input as usize].subscriptions.iter();
                    self.command_sources.extend(sources.filter(|source| !self.sources.contains(source)));
                }
            }
        }
        self.awaits_all |= matches!(node.op, Op::Sequence(_) | Op::Join(_));
    }

    /// Returns whether anything has changed.
    pub fn advance(
        &mut self,
        chunk: &Chunk,
        listening: &Listening,
        reads_history: bool,
        is_held: impl Fn(u32) -> bool,
    ) -> bool {
        let commands = self.command_sources.iter().filter(|source| !listening.is_file && has_backlog(chunk, **source));
        let is_behind = |source: &u32| match listening.state(*source) {
            SourceState::Behind => true,
            SourceState::Down => self.awaits_all,
            SourceState::Listening | SourceState::Ended => false,
        };
        let now = LaneState {
            behind: self.sources.iter().copied().filter(is_behind).chain(commands.copied()).collect(),
            held: self.sources.iter().copied().filter(|source| is_held(*source)).collect(),
            is_merged: listening.is_file || reads_history,
        };
        std::mem::replace(&mut self.now, now) != self.now
    }

    #[inline]
    pub fn clocks_run(&self) -> bool {
        self.now.behind.is_empty()
    }

    /// Returns whether nothing fires for the keys of a source.
    #[inline]
    pub fn is_held(&self, source: u32) -> bool {
        !self.now.held.is_empty() && (self.awaits_all || self.now.held.contains(&source))
    }

    #[inline]
    pub fn read(&self, lane: &mut Lane, record: KeyRecord, listening: &Listening) -> (Verdict, Option<ClockJump>) {
        if self.sources.len() == 1 || self.now.is_merged {
            return lane.clock.read(record, lane.clock.time, self.rules, listening);
        }
        if record.delivery != Delivery::Queued {
            for &source in &self.sources {
                lane.at_source(source, listening.position_at(source, record.now));
            }
        }
        let heard = listening.position_at(record.source, record.now);
        let is_behind = self.now.behind.contains(&record.source);
        let behind = if is_behind { lane.at_source(record.source, heard).time } else { lane.clock.time };
        let (verdict, jump) = lane.clock.read(record, behind, self.rules, listening);
        let time = match verdict {
            Verdict::Doubtful { date } => date,
            Verdict::Believed | Verdict::Pending => record.stamp,
            Verdict::Set { .. } => {
                for other in &mut lane.at_sources {
                    other.time = record.stamp;
                }
                record.stamp
            }
        };
        let own = lane.at_source(record.source, heard);
        *own = SourceTime { time: own.time.max(time), heard, ..*own };
        (verdict, jump)
    }

    /// See [`KeyClock::longest_silence`]. Backlogs are merged by time, which keeps only right clocks in order.
    #[inline]
    pub fn longest_silence(&self, lane: &Lane, record: KeyRecord, listening: &Listening) -> i64 {
        let is_other_backlog = |(of, end): (&SourceTime, Option<i64>)| of.source != record.source && end.is_none();
        if self.holders(lane, listening).any(is_other_backlog) && lane.clock.is_wrong() {
            return lane.clock.quiet(listening).max(0);
        }
        lane.clock.longest_silence(record, listening)
    }

    /// Returns the sources that hold a key back, each with the position at which that ends, if it is known.
    #[inline]
    fn holders<'l>(
        &self,
        lane: &'l Lane,
        listening: &Listening,
    ) -> impl Iterator<Item = (&'l SourceTime, Option<i64>)> {
        lane.at_sources.iter().filter_map(|of| {
            let end = of.heard.saturating_add(self.rules.idle);
            match listening.state(of.source) {
                _ if self.now.is_merged => None,
                SourceState::Listening => (listening.position(of.source) < end).then_some((of, Some(end))),
                _ => (of.time != NEVER && self.now.behind.contains(&of.source)).then_some((of, None)),
            }
        })
    }

    #[inline(always)]
    fn limit(&self, lane: &Lane, listening: &Listening) -> i64 {
        if self.is_held(lane.clock.source) {
            return NEVER;
        }
        if lane.at_sources.is_empty() {
            return FOREVER;
        }
        self.holders(lane, listening).map(|(of, _)| of.time).min().unwrap_or(FOREVER)
    }

    /// Returns the time up to which the key's own records are complete.
    #[inline]
    pub fn time(&self, lane: &Lane, listening: &Listening) -> i64 {
        lane.clock.time.min(self.limit(lane, listening))
    }

    /// Returns the time up to which its results fire.
    #[inline]
    pub fn reached(&self, lane: &Lane, listening: &Listening) -> i64 {
        if !lane.clock.is_heard() || !self.clocks_run() {
            return self.time(lane, listening);
        }
        lane.clock.reached(self.rules.idle, listening).min(self.limit(lane, listening))
    }

    /// Returns the next thing that a lane waits for before it has reached a time.
    #[inline]
    pub fn wakeup(&self, lane: &Lane, time: i64, listening: &Listening) -> Option<Wakeup> {
        let clock = &lane.clock;
        if !clock.is_heard() || self.is_held(clock.source) {
            return None;
        }
        if let Some((holder, end)) = self.holders(lane, listening).find(|(of, _)| of.time < time) {
            return Some(Wakeup { source: holder.source, position: end? });
        }
        self.clocks_run().then(|| Wakeup { source: clock.source, position: clock.reaches(time, self.rules.idle) })
    }
}
