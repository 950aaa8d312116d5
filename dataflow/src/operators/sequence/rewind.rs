//! Takes a run back to where it would be, had it always had the time limits of an edited program.
//!
//! ```text
//! A -> B+ .within(10m), edited to 5m:     A@0 B@2 B@7   becomes   A@0 B@2, and matches at 5
//! ```
//! A run does not store its earlier states, so its captures are led through the automaton again, without conditions.

use super::automaton::{Automaton, Candidate};
use super::saved::{SavedCapture, SavedRun};
use rarog_plan::plan::StepWait;
use rarog_plan::value::Value;
use std::collections::{BTreeMap, VecDeque};

pub enum Rewound {
    Not,
    To(SavedRun),
    /// It would not exist, or would have ended without a match.
    Ended,
}

/// A run between two captures.
#[derive(Clone)]
struct RunPlace {
    state: u32,
    filled: u64,
    last: i64,
    /// By group, the number and time of the record that began its latest iteration.
    iterations: BTreeMap<usize, (u64, i64)>,
}

/// Returns the candidate that has captured a record into these slots, and the end of the last wait before it, if any.
fn capturer<'a>(automaton: &'a Automaton, at: &RunPlace, slots: &[usize]) -> Option<(&'a Candidate, Option<i64>)> {
    let mut seen = vec![at.state];
    let mut open = VecDeque::from([(at.state, None)]);
    while let Some((state, waited)) = open.pop_front() {
        let state = &automaton.states[state as usize];
        let captures = |candidate: &&Candidate| {
            let matcher = &automaton.matchers[candidate.matcher];
            let is_free = candidate.member.is_none_or(|member| member.bit & at.filled == 0);
            is_free && std::iter::once(&matcher.into).chain(&matcher.member).all(|into| slots.contains(&into.slot))
        };
        if let Some(candidate) = state.candidates.iter().find(captures) {
            return Some((candidate, waited));
        }
        let after = |wait: StepWait| Some((wait.next?, Some(waited.unwrap_or(at.last).saturating_add(wait.duration))));
        let switches = state.switches.iter().map(|(_, switch)| switch.next).chain(state.on_skip);
        for (next, waited) in state.wait.and_then(after).into_iter().chain(switches.map(|next| (next, waited))) {
            if !seen.contains(&next) {
                seen.push(next);
                open.push_back((next, waited));
            }
        }
    }
    None
}

impl RunPlace {
    fn capture(&mut self, candidate: &Candidate, event: u64, time: i64) {
        self.iterations.extend(candidate.step.opens.iter().map(|group| (*group, (event, time))));
        self.last = time;
        match candidate.member {
            Some(member) if self.filled | member.bit != member.all => {
                self.filled |= member.bit;
                self.state = member.unfinished;
            }
            _ => {
                self.filled = 0;
                self.state = candidate.step.next.unwrap_or(self.state);
            }
        }
    }

    /// Returns the run in this place, without the records from `event` on.
    fn run(&self, run: &SavedRun, event: u64, automaton: &Automaton) -> SavedRun {
        let before =
            |records: &Vec<SavedCapture>| Vec::from_iter(records.iter().filter(|of| of.event < event).cloned());
        let mut captured = Vec::from_iter(run.captured.iter().map(before));
        for (group, &(event, time)) in &self.iterations {
            if let Some(marks) = captured.get_mut(automaton.slots + group) {
                *marks = vec![SavedCapture { event, time, values: Vec::new(), whole: Value::Null, is_excluded: false }];
            }
        }
        let RunPlace { state, filled, last, .. } = *self;
        SavedRun { state, filled, last, key: run.key.clone(), captured, ..*run }
    }
}

pub fn rewind(run: &SavedRun, automaton: &Automaton, watermark: i64) -> Rewound {
    let deadline = automaton.within.map_or(i64::MAX, |within| run.start.saturating_add(within));
    let mut records: BTreeMap<u64, (i64, Vec<usize>)> = BTreeMap::new();
    for (slot, captures) in run.captured.iter().enumerate().take(automaton.slots) {
        for capture in captures {
            records.entry(capture.event).or_insert((capture.time, Vec::new())).1.push(slot);
        }
    }
    let first = automaton.alternatives[automaton.states[run.state as usize].alternative].first;
    let mut at = RunPlace { state: first, filled: 0, last: run.start, iterations: BTreeMap::new() };
    let mut cut = None;
    for (index, (event, (time, slots))) in records.into_iter().enumerate() {
        let Some((candidate, waited)) = capturer(automaton, &at, &slots) else {
            if cut.is_none() {
                return if run.last > deadline { Rewound::Ended } else { Rewound::Not };
            }
            break;
        };
        let limit = automaton.matchers[candidate.matcher].within;
        let is_late =
            time > deadline || limit.is_some_and(|limit| time.saturating_sub(waited.unwrap_or(at.last)) > limit);
        if cut.is_none() && index > 0 && (is_late || waited.is_some_and(|end| time <= end)) {
            cut = Some((event, at.clone()));
        }
        // The run from which it was forked is still there.
        if cut.is_some() && candidate.step.forks {
            return Rewound::Ended;
        }
        at.capture(candidate, event, time);
    }
    if let Some((event, before)) = cut {
        let state = &automaton.states[before.state as usize];
        let can_match = state.reports || state.wait.is_some() || deadline >= watermark;
        return if can_match { Rewound::To(before.run(run, event, automaton)) } else { Rewound::Ended };
    }
    // The waits since its last capture are passed again, unless they are over.
    let captured_in = at.state;
    while at.state != run.state
        && let Some(StepWait { duration, next: Some(next), .. }) = automaton.states[at.state as usize].wait
    {
        let end = at.last.saturating_add(duration);
        if end >= watermark || end > deadline {
            return Rewound::To(at.run(run, u64::MAX, automaton));
        }
        (at.state, at.last) = (next, end);
    }
    if at.state == run.state && at.state != captured_in && at.last != run.last {
        return Rewound::To(at.run(run, u64::MAX, automaton));
    }
    Rewound::Not
}
