//! The life cycle of one key's alarm. It is pure: the operator decides when its timers are due.
//!
//! ```text
//!            when, for delay; silent               acknowledge
//!   normal ──────────────────────────► raised ───────────────────► acknowledged
//!     ▲                                   │ clear                       │ clear
//!     ├──── acknowledge; 7 days ────── cleared                          │
//!     └─────────────────────────────────────────────────────────────────┘
//! ```
//! Shelving is independent of these states.

use crate::clock::EndOfHistory;
use crate::interface::Postponement;
use crate::observe::alarms::{AlarmAction, AlarmCause, AlarmChange, AlarmState, CommandOutcome, ListedAlarm};
use crate::state::gaps::Gaps;
use crate::state::heap_size::heap_size;
use crate::state::time::{ClockStep, NEVER};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long an alarm that has cleared without an acknowledgement stays listed.
const CLEARED_NS: i64 = 7 * 86_400 * 1_000_000_000;

/// The durations of an alarm in ns, and what it has been told about its input.
pub struct AlarmTimes {
    pub delay: i64,
    pub repeat: Option<i64>,
    pub silent: Option<i64>,
    pub ttl: Option<i64>,
    /// `None` while history is still being read.
    pub history_end: Option<EndOfHistory>,
    pub gaps: Gaps,
    /// See [`Progress::silence_until`](crate::clock::Progress::silence_until).
    pub silence_until: Option<i64>,
}

impl AlarmTimes {
    /// Returns the timer of an alarm that history has raised. A key whose clock is behind only seems silent there.
    #[cold]
    fn after_history(&self, active: &RaisedAlarm) -> Option<(i64, AlarmTimer)> {
        let end = self.history_end?;
        let is_in_time = end.first_live.is_some_and(|first| first <= active.since || !self.gaps.is_empty());
        if is_in_time && active.cause == AlarmCause::Silent {
            return Some((NEVER, AlarmTimer::Withdraw));
        }
        Some((end.time, AlarmTimer::Announce))
    }

    #[inline]
    fn deadline(&self, start: Option<i64>, length: Option<i64>) -> Option<i64> {
        self.gaps.deadline(start?, length?)
    }

    #[inline]
    pub fn silence_end(&self, last_record: Option<i64>) -> Option<i64> {
        match self.silence_until {
            None => self.gaps.silence_deadline(last_record?, self.silent?),
            Some(until) => self.gaps.listened_deadline(last_record?, self.silent?).filter(|end| *end < until),
        }
    }
}

#[inline(always)]
fn earlier(a: Option<(i64, AlarmTimer)>, b: Option<(i64, AlarmTimer)>) -> Option<(i64, AlarmTimer)> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a.min(b)),
        (a, b) => a.or(b),
    }
}

/// A command, as it applies to one key.
pub struct AppliedCommand {
    pub action: AlarmAction,
    pub by: Option<Arc<str>>,
    /// The key's time.
    pub now: i64,
    /// The date of its result, which may be later.
    pub at: AlarmMoment,
    /// See [`AlarmCommand::issued`](crate::observe::alarms::AlarmCommand::issued).
    pub issued: Option<i64>,
}

/// When a change happens, and whether history causes it.
#[derive(Clone, Copy)]
pub struct AlarmMoment {
    pub time: i64,
    pub is_muted: bool,
}

/// A change with the values of its fields.
#[derive(Clone, Copy)]
pub struct AlarmEvent {
    pub change: AlarmChange,
    pub at: AlarmMoment,
    pub cause: Option<AlarmCause>,
    pub since: Option<i64>,
    pub reminders: u64,
}

/// Timers with the same time fire in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmTimer {
    Unshelve,
    /// Clears an alarm that history has raised, muted like its raise.
    Withdraw,
    Delay,
    Silence,
    /// Evaluates the conditions again.
    Check,
    Reminder,
    Unlist,
    /// Forgets a key whose silence has been acknowledged.
    Retire,
    Expire,
    /// Raises an alarm again that history has raised. The other timers with this time belong to the history.
    Announce,
}

impl AlarmTimer {
    pub const FIRST: AlarmTimer = AlarmTimer::Unshelve;
}

#[derive(Serialize, Deserialize)]
pub struct RaisedAlarm {
    /// Never [`AlarmState::Shelved`].
    state: AlarmState,
    changed: i64,
    cause: AlarmCause,
    since: i64,
    reminders: u64,
    /// The time of the last reminder, or `since`.
    notified: i64,
    is_muted: bool,
    record: Value,
    #[serde(skip)]
    chunk: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Shelving {
    since: i64,
    until: i64,
    clock: ShelvingClock,
}

/// The clock by which a shelving ends.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShelvingClock {
    Event,
    /// The host ends it with a command.
    Wall,
}

#[derive(Serialize, Deserialize)]
pub struct KeyAlarm {
    /// The time of its latest record, command or timer.
    pub now: i64,
    pub last_record: Option<i64>,
    /// Since when `when:` has been true.
    pub true_since: Option<i64>,
    raised: Option<Box<RaisedAlarm>>,
    shelving: Option<Shelving>,
    by: Option<Arc<str>>,
}

heap_size!(RaisedAlarm { record });
heap_size!(KeyAlarm { raised, by });

impl Default for KeyAlarm {
    fn default() -> KeyAlarm {
        KeyAlarm { now: NEVER, last_record: None, true_since: None, raised: None, shelving: None, by: None }
    }
}

impl KeyAlarm {
    fn active(&self) -> Option<&RaisedAlarm> {
        self.raised.as_deref().filter(|raised| raised.state != AlarmState::Cleared)
    }

    /// Returns whether history has raised it, and no output has reported it since.
    pub fn is_unannounced(&self) -> bool {
        self.shelving.is_none() && self.active().is_some_and(|active| active.is_muted)
    }

    pub fn is_empty(&self) -> bool {
        self.last_record.is_none() && self.shelving.is_none()
    }

    /// Returns whether [`KeyAlarm::listed`] has an entry.
    pub fn is_listed(&self) -> bool {
        self.shelving.is_some() || self.raised.as_ref().is_some_and(|raised| !raised.is_muted)
    }

    /// Returns the next timer and its time.
    #[inline]
    pub fn timer(&self, times: &AlarmTimes) -> Option<(i64, AlarmTimer)> {
        let after = |start: Option<i64>, length: Option<i64>, timer| Some((times.deadline(start, length)?, timer));
        let unlist = self.raised.as_ref().and_then(|cleared| cleared.changed.checked_add(CLEARED_NS));
        let is_idle = self.raised.is_none() && self.true_since.is_none() && times.silent.is_none();
        let next = match (&self.shelving, self.active()) {
            (Some(Shelving { clock: ShelvingClock::Wall, .. }), _) => None,
            (Some(shelving), _) => Some((shelving.until, AlarmTimer::Unshelve)),
            (None, Some(active)) => earlier(
                if active.is_muted { times.after_history(active) } else { None },
                match (active.state, active.cause) {
                    (AlarmState::Raised, _) => after(Some(active.notified), times.repeat, AlarmTimer::Reminder),
                    (_, AlarmCause::Silent) => after(self.last_record, times.ttl, AlarmTimer::Retire),
                    (_, AlarmCause::Condition) => None,
                },
            ),
            (None, None) => {
                let delay = after(self.true_since, Some(times.delay), AlarmTimer::Delay);
                let silence = times.silence_end(self.last_record).map(|time| (time, AlarmTimer::Silence));
                let expiry = if is_idle { after(self.last_record, times.ttl, AlarmTimer::Expire) } else { None };
                earlier(earlier(delay, silence), earlier(unlist.map(|time| (time, AlarmTimer::Unlist)), expiry))
            }
        };
        next.map(|(time, timer)| (time.max(self.now), timer))
    }

    /// See [`Operator::next_silence`](crate::interface::Operator::next_silence).
    pub fn next_silence(&self, times: &AlarmTimes) -> Option<i64> {
        if self.shelving.is_some() || self.active().is_some() {
            return None;
        }
        Some(times.gaps.listened_deadline(self.last_record?, times.silent?)?.max(self.now))
    }

    pub fn postpone_silence(&mut self, postponement: Postponement) {
        let Some(last) = &mut self.last_record else { return };
        match postponement {
            // Only a postponement takes it beyond the key's time.
            Postponement::From(time) if *last <= self.now => *last = time.max(*last),
            Postponement::From(_) => {}
            Postponement::By(skipped) => *last = last.saturating_add(skipped),
        }
    }

    /// Moves its timers to a corrected clock. The time at which it was raised stays as it was reported.
    pub fn correct_clock(&mut self, step: ClockStep) {
        self.now = step.corrected(self.now);
        self.last_record = self.last_record.map(|time| step.corrected(time));
        self.true_since = self.true_since.map(|time| step.corrected(time));
        if let Some(raised) = &mut self.raised {
            raised.changed = step.corrected(raised.changed);
            raised.notified = step.corrected(raised.notified);
        }
        if let Some(shelving) = &mut self.shelving {
            let length = shelving.until.saturating_sub(shelving.since);
            shelving.since = step.corrected(shelving.since);
            if shelving.clock == ShelvingClock::Event {
                shelving.until = shelving.since.saturating_add(length);
            }
        }
    }

    pub fn fire(&mut self, timer: AlarmTimer, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        self.now = at.time;
        match timer {
            AlarmTimer::Unshelve => return self.unshelve(at, times),
            AlarmTimer::Announce => return self.raise(self.active()?.cause, AlarmMoment { is_muted: false, ..at }),
            AlarmTimer::Withdraw => {
                let event = self.event(AlarmChange::Cleared, AlarmMoment { is_muted: true, ..at });
                self.last_record = times.history_end.and_then(|end| end.first_live).max(Some(at.time));
                self.raised = None;
                return event;
            }
            AlarmTimer::Delay => return self.raise(AlarmCause::Condition, at),
            AlarmTimer::Silence => return self.raise(AlarmCause::Silent, at),
            AlarmTimer::Reminder => {
                self.skip_reminders(1, at.time);
                return self.event(AlarmChange::Reminder, at);
            }
            AlarmTimer::Check => {}
            AlarmTimer::Unlist => self.raised = None,
            AlarmTimer::Retire => {
                self.last_record = None;
                return self.clear(at);
            }
            AlarmTimer::Expire => *self = KeyAlarm::default(),
        }
        None
    }

    /// Counts reminders, of which the last one is at `time`.
    pub fn skip_reminders(&mut self, count: u64, time: i64) {
        if let Some(raised) = &mut self.raised {
            raised.reminders += count;
            raised.notified = time;
        }
    }

    /// Returns whether `when:` has been true for the delay at this time.
    #[inline]
    fn is_delay_over(&self, time: i64, times: &AlarmTimes) -> bool {
        times.deadline(self.true_since, Some(times.delay)).is_some_and(|end| end <= time)
    }

    /// Raises the alarm if `when:` has been true for its delay.
    #[inline]
    pub fn raise_if_due(&mut self, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        if self.is_delay_over(at.time, times) && self.shelving.is_none() && self.active().is_none() {
            return self.raise(AlarmCause::Condition, at);
        }
        None
    }

    /// Applies a record with these values of the conditions.
    #[inline]
    pub fn record(
        &mut self,
        when: Option<bool>,
        clears: bool,
        at: AlarmMoment,
        times: &AlarmTimes,
    ) -> Option<AlarmEvent> {
        self.last_record = self.last_record.max(Some(at.time));
        self.decide(when, clears, at, times)
    }

    /// Applies the conditions without a record, which ends no silence.
    pub fn check(
        &mut self,
        when: Option<bool>,
        clears: bool,
        at: AlarmMoment,
        times: &AlarmTimes,
    ) -> Option<AlarmEvent> {
        if self.active().is_some_and(|active| active.cause == AlarmCause::Silent) {
            self.now = at.time;
            self.note_truth(when, at.time);
            return None;
        }
        self.decide(when, clears, at, times)
    }

    #[inline]
    fn note_truth(&mut self, when: Option<bool>, time: i64) {
        self.true_since = when.map_or(self.true_since, |is_true| is_true.then(|| self.true_since.unwrap_or(time)));
    }

    #[inline]
    fn decide(&mut self, when: Option<bool>, clears: bool, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        self.now = at.time;
        self.note_truth(when, at.time);
        let Some(active) = self.raised.as_mut().filter(|raised| raised.state != AlarmState::Cleared) else {
            return self.raise_if_due(at, times);
        };
        match active.cause {
            AlarmCause::Silent if self.true_since.is_some() => active.cause = AlarmCause::Condition,
            AlarmCause::Silent => return self.clear(at),
            AlarmCause::Condition if clears && when != Some(true) => return self.clear(at),
            AlarmCause::Condition => {}
        }
        None
    }

    pub fn command(&mut self, command: AppliedCommand, times: &AlarmTimes) -> (CommandOutcome, Option<AlarmEvent>) {
        let AppliedCommand { action, by, now, at, issued } = command;
        self.now = now;
        let is_over = |shelving: &Shelving| shelving.clock == ShelvingClock::Wall && Some(shelving.until) <= issued;
        let event = match (action, self.raised.as_deref_mut()) {
            (AlarmAction::Acknowledge { since: Some(since) }, Some(raised)) if raised.since != since => {
                return (CommandOutcome::Stale, None);
            }
            (AlarmAction::Acknowledge { .. }, Some(raised)) if raised.state == AlarmState::Raised => {
                raised.state = AlarmState::Acknowledged;
                raised.changed = at.time;
                self.by = by;
                self.event(AlarmChange::Acknowledged, at)
            }
            (AlarmAction::Acknowledge { .. }, Some(raised)) if raised.state == AlarmState::Cleared => {
                self.raised = None;
                None
            }
            (AlarmAction::Shelve(length), _) => {
                self.raised.take_if(|raised| raised.state == AlarmState::Cleared);
                let clock = if issued.is_some() { ShelvingClock::Wall } else { ShelvingClock::Event };
                let until = issued.unwrap_or(at.time).saturating_add(length);
                self.shelving = Some(Shelving { since: at.time, until, clock });
                self.by = by;
                self.event(AlarmChange::Shelved, at)
            }
            (AlarmAction::Unshelve, _) if self.shelving.is_some() => self.unshelve(at, times),
            (AlarmAction::EndShelving, _) if self.shelving.as_ref().is_some_and(is_over) => self.unshelve(at, times),
            (AlarmAction::Acknowledge { .. } | AlarmAction::Unshelve | AlarmAction::EndShelving, _) => {
                return (CommandOutcome::Unchanged, None);
            }
        };
        self.now = now;
        (CommandOutcome::Changed, event)
    }

    fn unshelve(&mut self, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        self.shelving = None;
        self.by = None;
        if let Some(active) = self.active() {
            return self.raise(active.cause, at);
        }
        if self.is_delay_over(self.now, times) {
            self.raise(AlarmCause::Condition, at)
        } else if times.deadline(self.last_record, times.silent).is_some_and(|end| end < self.now) {
            self.raise(AlarmCause::Silent, at)
        } else {
            None
        }
    }

    fn raise(&mut self, cause: AlarmCause, at: AlarmMoment) -> Option<AlarmEvent> {
        self.now = at.time;
        self.by = None;
        self.raised = Some(Box::new(RaisedAlarm {
            state: AlarmState::Raised,
            changed: at.time,
            cause,
            since: at.time,
            reminders: 0,
            notified: at.time,
            is_muted: at.is_muted,
            record: Value::Null,
            chunk: None,
        }));
        self.event(AlarmChange::Raised, at)
    }

    fn clear(&mut self, at: AlarmMoment) -> Option<AlarmEvent> {
        let event = self.event(AlarmChange::Cleared, at);
        self.true_since = None;
        let is_shelved = self.shelving.is_some();
        self.raised.take_if(|raised| raised.state == AlarmState::Acknowledged || raised.is_muted || is_shelved);
        if let Some(raised) = &mut self.raised {
            raised.state = AlarmState::Cleared;
            raised.changed = at.time;
        }
        event
    }

    fn event(&self, change: AlarmChange, at: AlarmMoment) -> Option<AlarmEvent> {
        let active = self.active();
        // A change is muted like the raise before it: readers of the stream have seen that, and sinks have not.
        let is_muted = match active {
            Some(active) if change == AlarmChange::Shelved => active.is_muted && at.is_muted,
            Some(active) => active.is_muted,
            None => at.is_muted,
        };
        let at = AlarmMoment { is_muted, ..at };
        let cause = active.map(|active| active.cause);
        let since = active.map(|active| active.since);
        Some(AlarmEvent { change, at, cause, since, reminders: active.map_or(0, |active| active.reminders) })
    }

    /// Sets the record and the chunk with which it was just raised.
    pub fn set_origin(&mut self, record: Value, chunk: u64) {
        if let Some(raised) = &mut self.raised {
            raised.record = record;
            raised.chunk = Some(chunk);
        }
    }

    #[inline]
    pub fn cause(&self) -> Option<AlarmCause> {
        self.raised.as_ref().map(|raised| raised.cause)
    }

    pub fn listed(&self) -> Option<ListedAlarm> {
        let raised = self.raised.as_deref().filter(|raised| !raised.is_muted);
        let shelved = self.shelving.as_ref().map(|shelving| (AlarmState::Shelved, shelving.since));
        let (state, changed) = shelved.or(raised.map(|raised| (raised.state, raised.changed)))?;
        Some(ListedAlarm {
            state,
            cause: raised.map(|raised| raised.cause),
            since: raised.map(|raised| raised.since),
            changed,
            reminders: raised.map_or(0, |raised| raised.reminders),
            shelved_until: self.shelving.as_ref().map(|shelving| shelving.until),
            ends_by_wall_clock: self.shelving.as_ref().is_some_and(|shelving| shelving.clock == ShelvingClock::Wall),
            by: self.by.clone(),
            record: raised.map(|raised| raised.record.clone()).unwrap_or_default(),
            chunk: raised.and_then(|raised| raised.chunk),
        })
    }
}
