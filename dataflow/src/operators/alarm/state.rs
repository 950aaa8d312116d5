//! The life cycle of one key's alarm. It is pure: the operator decides when its timers are due.
//!
//! ```text
//!            when, for delay; silent               acknowledge
//!   normal ──────────────────────────► raised ───────────────────► acknowledged
//!     ▲                                   │ clear                       │ clear
//!     ├──── acknowledge; 7 days ────── cleared                          │
//!     └─────────────────────────────────────────────────────────────────┘
//! ```
//! Shelving is independent of these states. Invariant: the times of a key's changes never decrease.

use crate::alarms::{AlarmAction, AlarmCause, AlarmChange, AlarmState, CommandOutcome, ListedAlarm};
use crate::clock::NEVER;
use crate::heap_size::heap_size;
use crate::history::InputGap;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long an alarm that has cleared without an acknowledgement stays listed.
const CLEARED_NS: i64 = 7 * 86_400 * 1_000_000_000;

/// The durations of an alarm in ns, and the end of its history.
#[derive(Clone, Copy)]
pub struct AlarmTimes {
    pub delay: i64,
    pub repeat: Option<i64>,
    pub silent: Option<i64>,
    pub ttl: Option<i64>,
    /// `None` while history is still being read.
    pub history_end: Option<i64>,
    /// The period after the history whose records may be missing.
    pub gap: Option<InputGap>,
    /// With a per-key clock, the time of the key's first live record.
    pub key_start: Option<i64>,
}

impl AlarmTimes {
    /// Returns the timer of an alarm that history has raised. A key whose clock is behind only seems silent there.
    #[cold]
    fn after_history(&self, active: &RaisedAlarm) -> Option<(i64, AlarmTimer)> {
        let is_in_time = self.key_start.is_some_and(|start| start <= active.since || self.gap.is_some());
        if is_in_time && active.cause == AlarmCause::Silent {
            return Some((NEVER, AlarmTimer::Withdraw));
        }
        Some((self.history_end?, AlarmTimer::Announce))
    }

    /// Returns the end of a period without records. One that overlaps the gap begins again after it.
    #[inline]
    fn after_quiet(&self, start: Option<i64>, length: Option<i64>) -> Option<i64> {
        let end = start?.checked_add(length?)?;
        match self.gap {
            Some(gap) if gap.overlaps(start?, end) => gap.end.checked_add(length?),
            _ => Some(end),
        }
    }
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
    /// Raises an alarm again that history has raised.
    Announce,
    /// Clears such an alarm instead, muted like its raise.
    Withdraw,
    Delay,
    Silence,
    Reminder,
    Unlist,
    /// Forgets a key whose silence has been acknowledged.
    Retire,
    Expire,
}

#[derive(Serialize, Deserialize)]
struct RaisedAlarm {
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

    /// Returns the next timer and its time.
    #[inline]
    pub fn timer(&self, times: &AlarmTimes) -> Option<(i64, AlarmTimer)> {
        let after = |start: Option<i64>, length: Option<i64>, timer| Some((start?.checked_add(length?)?, timer));
        let first = |timers: &[Option<(i64, AlarmTimer)>]| timers.iter().flatten().copied().min();
        let unlist = after(self.raised.as_ref().map(|cleared| cleared.changed), Some(CLEARED_NS), AlarmTimer::Unlist);
        let is_idle = self.raised.is_none() && self.true_since.is_none() && times.silent.is_none();
        let next = match (&self.shelving, self.active()) {
            (Some(shelving), _) => Some((shelving.until, AlarmTimer::Unshelve)),
            (None, Some(active)) => first(&[
                if active.is_muted { times.after_history(active) } else { None },
                match (active.state, active.cause) {
                    (AlarmState::Raised, _) => {
                        times.after_quiet(Some(active.notified), times.repeat).map(|time| (time, AlarmTimer::Reminder))
                    }
                    (_, AlarmCause::Silent) => after(self.last_record, times.ttl, AlarmTimer::Retire),
                    (_, AlarmCause::Condition) => None,
                },
            ]),
            (None, None) => first(&[
                after(self.true_since, Some(times.delay), AlarmTimer::Delay),
                times.after_quiet(self.last_record, times.silent).map(|time| (time, AlarmTimer::Silence)),
                unlist,
                after(self.last_record.filter(|_| is_idle), times.ttl, AlarmTimer::Expire),
            ]),
        };
        next.map(|(time, timer)| (time.max(self.now), timer))
    }

    pub fn fire(&mut self, timer: AlarmTimer, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        self.now = at.time;
        match timer {
            AlarmTimer::Unshelve => return self.unshelve(at, times),
            AlarmTimer::Announce => return self.raise(self.active()?.cause, AlarmMoment { is_muted: false, ..at }),
            AlarmTimer::Withdraw => {
                let event = self.event(AlarmChange::Cleared, AlarmMoment { is_muted: true, ..at });
                self.last_record = times.key_start.max(Some(at.time));
                self.raised = None;
                return event;
            }
            AlarmTimer::Delay => return self.raise(AlarmCause::Condition, at),
            AlarmTimer::Silence => return self.raise(AlarmCause::Silent, at),
            AlarmTimer::Reminder => {
                self.skip_reminders(1, at.time);
                return self.event(AlarmChange::Reminder, at);
            }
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

    /// Raises the alarm if `when:` has been true for its delay.
    #[inline]
    pub fn raise_if_due(&mut self, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        let is_due = self.true_since?.checked_add(times.delay)? <= at.time;
        (is_due && self.shelving.is_none() && self.active().is_none()).then(|| self.raise(AlarmCause::Condition, at))?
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
        self.now = at.time;
        self.last_record = Some(at.time);
        self.true_since = when.map_or(self.true_since, |is_true| is_true.then(|| self.true_since.unwrap_or(at.time)));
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

    pub fn command(
        &mut self,
        action: AlarmAction,
        by: Option<Arc<str>>,
        at: AlarmMoment,
        times: &AlarmTimes,
    ) -> (CommandOutcome, Option<AlarmEvent>) {
        self.now = at.time;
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
                self.shelving = Some(Shelving { since: at.time, until: at.time.saturating_add(length) });
                self.by = by;
                self.event(AlarmChange::Shelved, at)
            }
            (AlarmAction::Unshelve, _) if self.shelving.is_some() => self.unshelve(at, times),
            (AlarmAction::Acknowledge { .. } | AlarmAction::Unshelve, _) => return (CommandOutcome::Unchanged, None),
        };
        (CommandOutcome::Changed, event)
    }

    fn unshelve(&mut self, at: AlarmMoment, times: &AlarmTimes) -> Option<AlarmEvent> {
        self.shelving = None;
        self.by = None;
        if let Some(active) = self.active() {
            return self.raise(active.cause, at);
        }
        let is_silent = times.after_quiet(self.last_record, times.silent).is_some_and(|end| end < at.time);
        self.raise_if_due(at, times).or_else(|| is_silent.then(|| self.raise(AlarmCause::Silent, at))?)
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
        // Nobody has seen this alarm raised.
        if active.is_some_and(|active| active.is_muted) && !at.is_muted && change != AlarmChange::Shelved {
            return None;
        }
        // After an unmuted raise, changes are not muted, even if a historical record causes them.
        let at = AlarmMoment { is_muted: at.is_muted && active.is_none_or(|active| active.is_muted), ..at };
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
            by: self.by.clone(),
            record: raised.map(|raised| raised.record.clone()).unwrap_or_default(),
            chunk: raised.and_then(|raised| raised.chunk),
        })
    }
}
