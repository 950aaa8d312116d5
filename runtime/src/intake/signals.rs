//! The signals of the listed alarms, and of the last ones that have left the list.

use rarog_dataflow::observe::alarms::AlarmChange;
use rarog_dataflow::observe::signal::{SignalTrace, SignalUpdate};
use rarog_plan::plan::NodeId;
use rarog_plan::value::Value;
use std::collections::{BTreeMap, VecDeque};

/// The number of alarms that have a trace. The others have only their current values.
const TRACED_ALARMS: usize = 2000;
const ENDED_ALARMS: usize = 200;
const MARKS: usize = 16;

/// The operator and the hash of the key.
type SignalId = (NodeId, u64);

#[derive(Clone, Default)]
pub struct KeySignal {
    /// See [`SignalUpdate::current`].
    pub current: Option<(i64, Vec<Value>)>,
    pub history: Option<Box<SignalHistory>>,
    has_ended: bool,
}

#[derive(Clone, Default)]
pub struct SignalHistory {
    pub trace: SignalTrace,
    pub marks: VecDeque<(AlarmChange, i64)>,
}

#[derive(Default)]
pub struct AlarmSignals {
    keys: BTreeMap<SignalId, KeySignal>,
    ended: VecDeque<SignalId>,
    traced: usize,
}

impl AlarmSignals {
    pub fn get(&self, id: SignalId) -> Option<&KeySignal> {
        self.keys.get(&id)
    }

    pub(super) fn add(&mut self, id: SignalId, update: SignalUpdate, is_listed: bool) {
        let SignalUpdate { trace, marks, current, delay } = update;
        let signal = self.keys.entry(id).or_default();
        signal.has_ended &= !is_listed;
        match (&mut signal.current, current) {
            (Some((time, values)), Some((now, changed))) => {
                *time = now;
                for (value, changed) in values.iter_mut().zip(changed).filter(|(_, changed)| *changed != Value::Null) {
                    *value = changed;
                }
            }
            (known, current @ Some(_)) => *known = current,
            (_, None) => {}
        }
        if signal.history.is_none() && self.traced < TRACED_ALARMS {
            self.traced += 1;
            signal.history = Some(Box::default());
        }
        if let Some(history) = &mut signal.history {
            // Only a new raise discards older samples.
            let raised = marks.iter().rfind(|(change, _)| *change == AlarmChange::Raised);
            let since = raised.map_or(i64::MIN, |(_, time)| *time);
            for sample in trace.0 {
                history.trace.push(sample, Some(since), delay);
            }
            history.marks.extend(marks);
            history.marks.drain(..history.marks.len().saturating_sub(MARKS));
        }
        if !is_listed {
            self.end(id);
        }
    }

    pub(super) fn end(&mut self, id: SignalId) {
        if self.keys.get_mut(&id).is_none_or(|signal| std::mem::replace(&mut signal.has_ended, true)) {
            return;
        }
        self.ended.push_back(id);
        if self.ended.len() > ENDED_ALARMS
            && let Some(oldest) = self.ended.pop_front()
            && self.keys.get(&oldest).is_some_and(|signal| signal.has_ended)
            && let Some(removed) = self.keys.remove(&oldest)
        {
            self.traced -= usize::from(removed.history.is_some());
        }
    }
}
