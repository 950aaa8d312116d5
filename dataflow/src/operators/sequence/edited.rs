//! Adapts stored runs to edited conditions and time limits.
//!
//! Runs share work if no condition tells them apart, so followers may have to become runs of their own. A run that has
//! captured records beyond a new limit is [rewound](super::rewind).

use super::assignments::SavedAssignment;
use super::automaton::{Automaton, StepMatcher};
use super::buffer::NONE;
use super::detector::{IncomingRecord, SequenceDetector};
use super::followers::RunTraits;
use super::overlaps::SavedOverlaps;
use super::rewind::{Rewound, rewind};
use super::saved::{FollowerCaptures, SavedCapture, SavedFollower, SavedPartition, SavedRun, SavedSlot, value};
use crate::interface::OperatorContext;
use crate::state::snapshot::SnapshotError;
use rarog_plan::identity::StateEdit;
use rarog_plan::plan::Expr;

pub struct EditedSequence<'e> {
    automaton: &'e Automaton,
    slots: &'e [SavedSlot],
    watermark: i64,
    /// Whether the `.within` or `.during` of a step has changed.
    has_new_step_limits: bool,
}

/// What a run keeps during an unfinished AND. Its followers would get it too.
#[derive(Clone, Default)]
struct OpenAnd {
    assignments: Vec<SavedAssignment>,
    reserves: Option<Vec<u64>>,
}

impl SavedPartition {
    fn push(&mut self, run: SavedRun, OpenAnd { assignments, reserves }: OpenAnd) {
        let index = self.runs.len() as u32;
        self.assignments.extend(assignments.into_iter().map(|assignment| SavedAssignment { run: index, ..assignment }));
        self.reserves.extend(reserves.map(|reserves| (index, reserves)));
        self.runs.push((run, Vec::new()));
    }

    /// Gives each run its own copy of the records in a slot. Other conditions may not allow chains to overlap.
    fn separate(&mut self, SavedOverlaps { slot, records, chains }: SavedOverlaps) -> Option<()> {
        let mut chains = chains.into_iter();
        let mut next = || {
            let Some((first, mut node)) = chains.next()? else { return Some(None) };
            let mut captures = Vec::new();
            while node != NONE {
                let (previous, record) =
                    records.get(node as usize).filter(|(previous, _)| *previous < node || *previous == NONE)?;
                captures.push(record.clone());
                node = if node == first { NONE } else { *previous };
            }
            captures.reverse();
            Some(Some(captures))
        };
        for (leader, followers) in &mut self.runs {
            if let Some(captures) = next()? {
                *leader.captured.get_mut(slot as usize)? = captures;
            }
            for follower in followers {
                if let Some(captures) = next()? {
                    *follower.captured.get_mut(slot as usize)? = FollowerCaptures::Own(captures);
                }
            }
        }
        Some(())
    }
}

impl SavedFollower {
    /// Returns the latest record that it is known to have captured by itself.
    fn joined_at<'r>(&'r self, leader: &'r SavedRun) -> Option<&'r SavedCapture> {
        let own = self.captured.iter().zip(&leader.captured).filter_map(|(captured, of_leader)| match captured {
            FollowerCaptures::Own(records) => records.last(),
            FollowerCaptures::Behind(count) => of_leader.get(*count as usize),
        });
        own.max_by_key(|record| record.event)
    }

    fn last(&self, leader: &SavedRun) -> i64 {
        self.joined_at(leader).map_or(leader.last, |record| record.time.max(leader.last))
    }

    /// Returns the run that it stands for. Slots from `marks` on are the leader's.
    fn alone(&self, leader: &SavedRun, marks: usize) -> SavedRun {
        let joined = self.joined_at(leader).map(|record| record.event);
        let slot = |(slot, (captured, of_leader)): (usize, (&FollowerCaptures, &Vec<SavedCapture>))| match captured {
            _ if slot >= marks => of_leader.clone(),
            FollowerCaptures::Behind(count) => of_leader.get(*count as usize..).unwrap_or_default().to_vec(),
            FollowerCaptures::Own(records) if !records.is_empty() => records.clone(),
            FollowerCaptures::Own(_) => {
                of_leader.iter().filter(|record| Some(record.event) > joined).cloned().collect()
            }
        };
        let SavedFollower { creation, began, cause, start, .. } = *self;
        let captured = self.captured.iter().zip(&leader.captured).enumerate().map(slot).collect();
        let last = self.last(leader);
        SavedRun {
            creation,
            began,
            cause,
            start,
            last,
            filled: leader.filled,
            state: leader.state,
            key: None,
            captured,
        }
    }

    /// Makes it follow another follower of its leader.
    fn rebase(&mut self, from: &SavedRun, to: &SavedRun) {
        for (captured, (from, to)) in self.captured.iter_mut().zip(from.captured.iter().zip(&to.captured)) {
            if let FollowerCaptures::Behind(count) = captured {
                *count = count.saturating_sub(from.len().saturating_sub(to.len()) as u32);
            }
        }
    }
}

impl<'e> EditedSequence<'e> {
    pub fn new(
        automaton: &'e Automaton,
        edit: &StateEdit,
        slots: &'e [SavedSlot],
        watermark: i64,
        context: &OperatorContext,
    ) -> EditedSequence<'e> {
        let mut limits = edit.durations.iter().flatten().zip(context.node().op.durations()).skip(1);
        EditedSequence {
            automaton,
            slots,
            watermark,
            has_new_step_limits: limits.any(|(before, (_, now))| *before != now),
        }
    }

    pub fn adapt(&self, mut stored: SavedPartition) -> Result<SavedPartition, SnapshotError> {
        for overlaps in std::mem::take(&mut stored.overlaps) {
            stored.separate(overlaps).ok_or(SnapshotError::Damaged)?;
        }
        let runs = std::mem::take(&mut stored.runs);
        let mut assignments = std::mem::take(&mut stored.assignments).into_iter().peekable();
        let mut reserves = std::mem::take(&mut stored.reserves).into_iter().peekable();
        for (index, (leader, followers)) in (0..).zip(runs) {
            let and = OpenAnd {
                assignments: std::iter::from_fn(|| assignments.next_if(|of| of.run == index)).collect(),
                reserves: reserves.next_if(|(run, _)| *run == index).map(|(_, reserves)| reserves),
            };
            let states = std::iter::once(leader.state).chain(followers.iter().map(|follower| follower.state));
            if states.max().is_some_and(|state| state as usize >= self.automaton.states.len()) {
                return Err(SnapshotError::Damaged);
            }
            if followers.is_empty() {
                self.add(leader, and, &mut stored);
                continue;
            }
            let mut can_follow = self.add(leader.clone(), and.clone(), &mut stored);
            for mut follower in followers {
                let alone = || follower.alone(&leader, self.automaton.slots);
                let current = stored
                    .runs
                    .last_mut()
                    .filter(|(current, _)| can_follow && self.is_alike(&follower, &leader, current));
                match current {
                    Some((current, followers))
                        if !self.has_new_step_limits || matches!(self.rewind(&alone()), Rewound::Not) =>
                    {
                        follower.rebase(&leader, current);
                        followers.push(follower);
                    }
                    _ => can_follow = self.add(alone(), and.clone(), &mut stored),
                }
            }
        }
        Ok(stored)
    }

    fn rewind(&self, run: &SavedRun) -> Rewound {
        // Unless time completes matches, such a run simply expires.
        let is_overdue = self.automaton.within.is_some_and(|within| run.last.saturating_sub(run.start) > within);
        if self.has_new_step_limits || is_overdue && self.automaton.ends_at_deadline {
            rewind(run, self.automaton, self.watermark)
        } else {
            Rewound::Not
        }
    }

    /// Adds a run as a leader. Returns whether it is unchanged.
    fn add(&self, run: SavedRun, and: OpenAnd, to: &mut SavedPartition) -> bool {
        match self.rewind(&run) {
            Rewound::Not => {
                to.push(run, and);
                return true;
            }
            Rewound::To(earlier) => to.push(earlier, OpenAnd::default()),
            Rewound::Ended => {}
        }
        false
    }

    /// Returns whether the conditions cannot tell a follower of `leader` from `other`, which is that or another follower.
    fn is_alike(&self, follower: &SavedFollower, leader: &SavedRun, other: &SavedRun) -> bool {
        let Some(RunTraits { columns, records, last_time }) = &self.automaton.traits else { return false };
        let ahead = &self.automaton.states[follower.state as usize].ahead;
        let agree = |slot: usize, is_same: &dyn Fn(&SavedCapture, &SavedCapture) -> bool| match (
            follower.captured.get(slot),
            other.captured.get(slot).and_then(|records| records.last()),
        ) {
            (Some(FollowerCaptures::Own(own)), theirs) if !ahead.contains(&slot) => match (own.last(), theirs) {
                (Some(own), Some(theirs)) => own.event == theirs.event || is_same(own, theirs),
                (own, theirs) => own.is_none() && theirs.is_none(),
            },
            _ => true,
        };
        let same_value = |&(slot, column): &(usize, usize)| {
            let read = |record: &SavedCapture| value(&record.values, self.slots[slot][column]);
            agree(slot, &|own, theirs| super::followers::is_same(&read(own), &read(theirs)))
        };
        columns.iter().all(same_value)
            && records.iter().all(|slot| agree(*slot, &|_, _| false))
            && (!last_time || follower.last(leader) == other.last)
    }
}

impl SequenceDetector {
    /// Tests a record that has waited since before an edit. The conditions on fields that it lacks are new, and apply only
    /// to later records.
    #[cold]
    pub(super) fn meets_known_conditions(
        &mut self,
        matcher: &StepMatcher,
        run: Option<u32>,
        incoming: &IncomingRecord,
    ) -> bool {
        let view = self.store.view(run, incoming);
        let mut open = Vec::from_iter(&matcher.conditions);
        while let Some(condition) = open.pop() {
            match condition {
                Expr::And(a, b) => open.extend([&**a, &**b]),
                // An equality says which runs the record is for.
                Expr::Binary(rarog_plan::plan::BinOp::Eq, ..) if !self.interpreter.holds(condition, &view) => {
                    return false;
                }
                _ if condition.columns().iter().any(|column| incoming.batch.lacking.contains(column)) => {}
                _ if !self.interpreter.holds(condition, &view) => return false,
                _ => {}
            }
        }
        true
    }
}
