//! Explains how a sequence handled a record, and how the runs that the record started ended.

use super::condition::failure;
use super::reader::{TraceReader, is_same_key, key_text, loose, time_text};
use rarog_dataflow::observe::trace::{RowId, RunChange, RunEnd, RunEvent};
use rarog_lang::describe::{composed, duration};
use rarog_lang::explanation::{StepOutcome, StoryStep};
use rarog_lang::plan::{Element, Expr, NodeId, Sequence, SequenceEvent, StepGraph, StepWait};
use rarog_lang::value::Value;
use std::collections::{HashMap, HashSet};

/// Maximum number of runs described per record.
const RUNS: usize = 3;
/// Maximum number of run changes or records searched for a near miss.
const SEARCHED: usize = 4096;

type Finding = (StepOutcome, String);

/// The run changes of one sequence, indexed for lookup.
#[derive(Default)]
pub struct RunHistory<'t> {
    graph: StepGraph,
    reads: Vec<Expr>,
    by_record: HashMap<RowId, Vec<&'t RunEvent>>,
    /// The latest change of each run, keyed by the run's first record.
    by_first: HashMap<RowId, HashMap<(u64, u64), &'t RunEvent>>,
    /// Changes by [`loose`] key, in time order.
    by_key: HashMap<String, Vec<&'t RunEvent>>,
}

struct RunExplainer<'e, 't> {
    reader: &'e TraceReader<'t>,
    node: NodeId,
    sequence: &'t Sequence,
    history: &'e RunHistory<'t>,
}

/// A step that a run can capture next.
#[derive(Clone, Copy)]
struct AwaitedStep<'t> {
    alternative: usize,
    element: usize,
    event: &'t SequenceEvent,
}

impl<'t> TraceReader<'t> {
    pub fn sequence_steps(&self, node: NodeId, sequence: &'t Sequence, id: RowId) -> Vec<StoryStep> {
        let history = self.runs.get(node, || {
            let graph = StepGraph::of(sequence).unwrap_or_default();
            let reads = sequence.captured_reads();
            let mut history = RunHistory { graph, reads, ..RunHistory::default() };
            for event in self.trace.chunks.values().filter_map(|chunk| chunk.nodes.get(&node)).flat_map(|of| &of.runs) {
                if let Some(record) = event.record {
                    history.by_record.entry(record).or_default().push(event);
                }
                if let Some(first) = event.first {
                    history.by_first.entry(first).or_default().insert(event.run, event);
                }
                history.by_key.entry(loose(&event.key)).or_default().push(event);
            }
            for events in history.by_key.values_mut() {
                events.sort_by_key(|event| event.time);
            }
            history
        });
        let explainer = RunExplainer { reader: self, node, sequence, history: &history };
        explainer.findings(id).into_iter().map(|(outcome, detail)| self.step(node, outcome, detail)).collect()
    }
}

impl<'t> RunExplainer<'_, 't> {
    fn findings(&self, id: RowId) -> Vec<Finding> {
        let changes = self.history.by_record.get(&id).map_or(&[][..], |changes| changes);
        let mut findings = self.effects(id, changes);
        let is_blocker = (0..self.sequence.alternatives.len())
            .flat_map(|alternative| self.leading_absences(alternative))
            .any(|absence| self.source(absence) == id.node && self.failure(absence, None, id).is_none());
        if is_blocker {
            let until = time_text(self.reader.time(id).saturating_add(self.sequence.within.unwrap_or_default()));
            findings.push((StepOutcome::Absence, format!("must be absent, and prevents matches until {until}")));
        }
        if changes.iter().all(|change| change.first == Some(id)) {
            findings.extend(self.rejections(id, changes.is_empty() && !is_blocker));
        }
        let mut runs: Vec<&&RunEvent> = self.history.by_first.get(&id).into_iter().flat_map(HashMap::values).collect();
        runs.sort_by_key(|run| run.run);
        findings.extend(
            runs.into_iter()
                .filter(|run| run.change != RunChange::Ended(RunEnd::Matched))
                .take(RUNS)
                .map(|run| self.fate(run)),
        );
        findings
    }

    fn leading_absences(&self, alternative: usize) -> impl Iterator<Item = &'t SequenceEvent> {
        let elements = &self.sequence.alternatives[alternative][..self.sequence.leading_absences(alternative)];
        elements.iter().flat_map(Element::events)
    }

    /// Finds the latest event of a leading `not` that came too shortly before a run's last event.
    fn blocker(&self, run: &RunEvent) -> Option<RowId> {
        let since = run.last.saturating_sub(self.sequence.within?);
        let latest = |absence: &SequenceEvent| {
            let similar = self.reader.with_similar_key(self.source(absence), &self.key_exprs(absence), &run.key);
            let rows =
                similar.iter().filter(|row| (since..=run.last).contains(&row.time) && is_same_key(&row.key, &run.key));
            let rows = rows.filter(|row| Some(row.id) != run.record && self.failure(absence, None, row.id).is_none());
            rows.map(|row| (row.time, row.id)).max()
        };
        let alternative = self.history.graph.states[run.state as usize].alternative;
        self.leading_absences(alternative).filter_map(latest).max().map(|(_, id)| id)
    }

    fn step_name(&self, alternative: usize, element: usize) -> String {
        let plan = self.reader.plan;
        let step = &self.sequence.alternatives[alternative][element];
        format!("step {} ({})", element + 1, composed::element(plan, self.reader.node(self.node), self.sequence, step))
    }

    fn run_name(&self, run: &RunEvent) -> String {
        format!("the run of {}", self.reader.label(run.first))
    }

    /// Describes a record's effects on runs.
    fn effects(&self, id: RowId, changes: &[&RunEvent]) -> Vec<Finding> {
        let mut groups: Vec<(&RunEvent, usize)> = Vec::new();
        for change in changes {
            let is_alike = |(other, _): &&mut (&RunEvent, _)| {
                other.change == change.change && (other.first == Some(id)) == (change.first == Some(id))
            };
            match groups.iter_mut().find(is_alike) {
                Some((_, count)) => *count += 1,
                None => groups.push((change, 0)),
            }
        }
        let describe = |(change, more): (&RunEvent, usize)| {
            let runs = self.run_name(change) + &if more > 0 { format!(" and {more} more") } else { String::new() };
            let step = |element| self.step_name(self.history.graph.states[change.state as usize].alternative, element);
            Some(match change.change {
                RunChange::Captured(element) if change.first == Some(id) => {
                    (StepOutcome::Taken, format!("starts a run as {}", step(element)))
                }
                RunChange::Captured(element) => (StepOutcome::Taken, format!("is {} in {runs}", step(element))),
                RunChange::Ended(RunEnd::Cancelled) => {
                    (StepOutcome::Absence, format!("must be absent, and cancels {runs}"))
                }
                RunChange::Ended(RunEnd::Interrupted) => (StepOutcome::Dropped, format!("interrupts {runs}")),
                RunChange::Switched => (StepOutcome::Taken, format!("is not captured, but closes a step of {runs}")),
                RunChange::Follows | RunChange::Ended(_) => return None,
            })
        };
        groups.into_iter().filter_map(describe).collect()
    }

    fn awaited(&self, state: u32) -> impl Iterator<Item = AwaitedStep<'t>> {
        let state = &self.history.graph.states[state as usize];
        let alternative = state.alternative;
        let sequence = self.sequence;
        state.candidates.iter().flat_map(move |candidate| {
            let events = sequence.alternatives[alternative][candidate.element].events().iter();
            events.map(move |event| AwaitedStep { alternative, element: candidate.element, event })
        })
    }

    fn source(&self, event: &SequenceEvent) -> NodeId {
        self.reader.node(self.node).inputs[event.input as usize]
    }

    fn key_exprs(&self, event: &SequenceEvent) -> Vec<Expr> {
        self.sequence.key.iter().map(|key| key.values[event.input as usize].clone()).collect()
    }

    /// Evaluates an expression over a record and what a run has captured.
    fn eval(&self, expr: &Expr, run: Option<&RunEvent>, id: RowId) -> Value {
        let bound = |part: &Expr| {
            Some(Expr::Const(run?.reads[self.history.reads.iter().position(|read| read == part)?].clone()))
        };
        self.reader.eval(&expr.map(&bound), id)
    }

    fn failure(&self, event: &SequenceEvent, run: Option<&RunEvent>, id: RowId) -> Option<String> {
        let names = composed::names(self.reader.plan, self.reader.node(self.node), event.input);
        let conditions = event.conditions().into_iter().filter(|condition| !condition.captures_by_local());
        conditions.into_iter().find_map(|condition| failure(&condition, &names, &|expr| self.eval(expr, run, id)))
    }

    /// Returns why a run has not captured a record for a step; `None` if nothing is found.
    fn miss(&self, run: &RunEvent, step: AwaitedStep, id: RowId) -> Option<Finding> {
        let key = self.reader.values(&self.key_exprs(step.event), id);
        let time = self.reader.time(id);
        let over = |limit: Option<i64>, since: i64| {
            Some(time.saturating_sub(since).saturating_sub(limit?)).filter(|over| *over > 0).zip(limit)
        };
        if let Some(failed) = self.failure(step.event, Some(run), id) {
            Some((StepOutcome::Condition, failed))
        } else if !is_same_key(&key, &run.key) {
            Some((
                StepOutcome::OtherKey,
                format!("its key is {}, and that of the run is {}", key_text(&key), key_text(&run.key)),
            ))
        } else if let Some((over, limit)) = over(step.event.within, run.last).or(over(self.sequence.within, run.start))
        {
            Some((StepOutcome::Within, format!("it misses .within({}) by {}", duration(limit), duration(over))))
        } else {
            self.reader.is_late(self.node, id).then(|| (StepOutcome::Late, "it was late".into()))
        }
    }

    /// Returns whether a record has values similar to those that a step must equal.
    fn nearly_matches(&self, run: &RunEvent, step: AwaitedStep, id: RowId) -> bool {
        let value = |expr| loose(&[self.eval(expr, Some(run), id)]);
        step.event.equalities.iter().all(|(own, captured)| value(own) == value(captured))
    }

    /// Returns the runs with a similar key that were open or expired when a record arrived, newest first.
    fn runs_before(&self, key: &[Value], id: RowId) -> Vec<&'t RunEvent> {
        let time = self.reader.time(id);
        let place = self.reader.place(id);
        let events = self.history.by_key.get(&loose(key)).map_or(&[][..], |events| events);
        let is_earlier = |event: &&&RunEvent| {
            event.time < time
                || event.record.is_some_and(|record| self.reader.has(record) && self.reader.place(record) < place)
        };
        let mut seen = HashSet::new();
        let latest =
            events[..events.partition_point(|event| event.time <= time)].iter().rev().take(SEARCHED).filter(is_earlier);
        let can_wait = |run: &&&RunEvent| {
            matches!(run.change, RunChange::Captured(_) | RunChange::Switched | RunChange::Ended(RunEnd::Expired))
        };
        latest.filter(|event| seen.insert(event.run)).filter(can_wait).copied().collect()
    }

    /// Explains for each step of a record's type why it has not captured the record.
    fn rejections(&self, id: RowId, is_unused: bool) -> Vec<Finding> {
        let opening: Vec<AwaitedStep> =
            self.history.graph.starts.iter().flat_map(|start| self.awaited(*start)).collect();
        let steps = self.sequence.alternatives.iter().enumerate().flat_map(|(alternative, elements)| {
            let captures = elements.iter().enumerate().filter(|(_, of)| !matches!(of, Element::Absence(_)));
            captures.flat_map(move |(element, of)| {
                of.events().iter().map(move |event| AwaitedStep { alternative, element, event })
            })
        });
        let reject = |step: AwaitedStep<'t>| {
            let is_step = |other: &AwaitedStep| std::ptr::eq(other.event, step.event);
            let name = self.step_name(step.alternative, step.element);
            if opening.iter().any(is_step) {
                let failed = self.failure(step.event, None, id).filter(|_| is_unused)?;
                return Some((StepOutcome::Condition, format!("is not {name}: {failed}")));
            }
            let key = self.reader.values(&self.key_exprs(step.event), id);
            let mut waiting = self.runs_before(&key, id);
            waiting.retain(|run| self.awaited(run.state).any(|other| is_step(&other)));
            waiting.sort_by_key(|run| (!self.nearly_matches(run, step, id), !is_same_key(&run.key, &key)));
            if waiting.is_empty()
                && let Some(early) = self.too_early(&key, step, id)
            {
                return Some((StepOutcome::Absence, format!("is not {name} in {early}")));
            }
            let nearest = waiting.first().filter(|run| is_unused || self.nearly_matches(run, step, id));
            if let Some((run, (outcome, cause))) = nearest.and_then(|run| Some((run, self.miss(run, step, id)?))) {
                return Some((outcome, format!("is not {name} in {}: {cause}", self.run_name(run))));
            }
            let of_key = if key.is_empty() { String::new() } else { format!(" of the key {}", key_text(&key)) };
            is_unused.then(|| match step.event.filter.as_ref().and_then(|filter| self.reader.failure(filter, id)) {
                Some(failed) => (StepOutcome::Condition, format!("is not {name}: {failed}")),
                None => (StepOutcome::NoPartner, format!("no run{of_key} is waiting for {name}")),
            })
        };
        let findings: Vec<Finding> =
            steps.filter(|step| self.source(step.event) == id.node).filter_map(reject).collect();
        if findings.is_empty() && is_unused {
            vec![(StepOutcome::NoPartner, "starts no run, and changes none".into())]
        } else {
            findings
        }
    }

    /// Returns the absence with `.during` that a run waits for, and the end of its time.
    fn wait(&self, run: &RunEvent) -> Option<(StepWait, String)> {
        let state = &self.history.graph.states[run.state as usize];
        let wait = state.wait?;
        let name = self.step_name(state.alternative, wait.element);
        Some((wait, format!("the end of {name} at {}", time_text(run.last.saturating_add(wait.duration)))))
    }

    /// Describes a run that would accept a record for a step once its `.during` has ended.
    fn too_early(&self, key: &[Value], step: AwaitedStep, id: RowId) -> Option<String> {
        self.runs_before(key, id).into_iter().find_map(|run| {
            let (wait, end) = self.wait(run)?;
            let is_next = self.awaited(wait.next?).any(|next| std::ptr::eq(next.event, step.event));
            let fits = is_same_key(&run.key, key) && self.failure(step.event, Some(run), id).is_none();
            let is_open = !matches!(run.change, RunChange::Ended(_));
            (is_next && fits && is_open).then(|| format!("{}: it does not come after {end}", self.run_name(run)))
        })
    }

    /// Describes how a run has ended, or what it waits for.
    fn fate(&self, run: &RunEvent) -> Finding {
        let by = self.reader.label(run.record);
        let state = &self.history.graph.states[run.state as usize];
        // The steps before the last candidate are optional.
        let required = state.candidates.iter().max_by_key(|step| (step.drops.is_none(), step.element));
        let awaited = match self.wait(run) {
            Some((_, end)) => end,
            None => {
                required.map_or("the end of .within".into(), |step| self.step_name(state.alternative, step.element))
            }
        };
        let (outcome, fate) = match run.change {
            RunChange::Ended(RunEnd::Expired) => {
                (StepOutcome::Within, format!("expired at {} while waiting for {awaited}", time_text(run.time)))
            }
            RunChange::Ended(RunEnd::Cancelled) if run.record.is_none() => {
                return (
                    StepOutcome::Absence,
                    "its run was cancelled by a gap, or by an event that waited at the broker".into(),
                );
            }
            RunChange::Ended(RunEnd::Cancelled) => {
                return (StepOutcome::Absence, format!("its run was cancelled by {by}, which had to be absent"));
            }
            RunChange::Ended(RunEnd::Interrupted) => {
                let cause = self.awaited(run.state).find_map(|step| {
                    self.miss(
                        run,
                        step,
                        run.record.filter(|id| self.reader.has(*id) && id.node == self.source(step.event))?,
                    )
                });
                let cause = cause.map(|(_, cause)| format!(": {cause}")).unwrap_or_default();
                return (
                    StepOutcome::Dropped,
                    format!("its run was interrupted by {by}, which is not {awaited}{cause}"),
                );
            }
            RunChange::Ended(RunEnd::Consumed) if self.sequence.skip.is_none() => {
                return (StepOutcome::Dropped, "its own run has ended, because it is in an older one's AND".into());
            }
            RunChange::Ended(RunEnd::Consumed) => {
                return (StepOutcome::Dropped, "its run was ended by .after_match of another match".into());
            }
            RunChange::Ended(RunEnd::Dropped) => {
                return (StepOutcome::Dropped, "its run was dropped, as the oldest beyond .max_runs".into());
            }
            RunChange::Ended(RunEnd::Open) => {
                return (
                    StepOutcome::Waiting,
                    format!("its run is undecided, because the input ends before {awaited}"),
                );
            }
            RunChange::Ended(_) => {
                let Some(blocker) = self.blocker(run) else {
                    let cause = if self.sequence.starts_with_absence() {
                        ", or the leading not may have occurred earlier"
                    } else {
                        ""
                    };
                    return (
                        StepOutcome::Dropped,
                        format!("its run was complete, but another match contains it{cause}"),
                    );
                };
                let blocker = self.reader.label(Some(blocker));
                return (
                    StepOutcome::Absence,
                    format!("its run was complete, but {blocker} had to be absent before it"),
                );
            }
            RunChange::Follows => return (StepOutcome::Waiting, "its run continues together with an older one".into()),
            RunChange::Captured(_) | RunChange::Switched => {
                (StepOutcome::Waiting, format!("is still waiting for {awaited}"))
            }
        };
        match self.near_miss(run) {
            Some((cause, miss)) => {
                (if cause.stops() && outcome.stops() { cause } else { outcome }, format!("its run {fate}; {miss}"))
            }
            None => (outcome, format!("its run {fate}")),
        }
    }

    /// Finds the later record that came closest to continuing a run.
    fn near_miss(&self, run: &RunEvent) -> Option<Finding> {
        let first = run.first.filter(|first| self.reader.has(*first))?;
        let deadline = run.start.saturating_add(self.sequence.within.unwrap_or(i64::MAX));
        let of_step = |step: AwaitedStep<'t>| {
            let own = step.event.equalities.iter().map(|(own, _)| own.clone());
            let captured = step.event.equalities.iter().map(|(_, captured)| self.eval(captured, Some(run), first));
            let exprs: Vec<Expr> = self.key_exprs(step.event).into_iter().chain(own).collect();
            let key: Vec<Value> = run.key.iter().cloned().chain(captured).collect();
            let similar = self.reader.with_similar_key(self.source(step.event), &exprs, &key);
            let is_captured = |id: RowId| {
                self.history
                    .by_record
                    .get(&id)
                    .is_some_and(|changes| changes.iter().any(|change| change.run == run.run))
            };
            let later =
                similar[similar.partition_point(|row| row.place < self.reader.place(first))..].iter().take(SEARCHED);
            let misses = later.filter(|row| row.time >= run.last && !is_captured(row.id)).filter_map(|row| {
                let (outcome, cause) = self.miss(run, step, row.id)?;
                let rank = (row.time > deadline, outcome == StepOutcome::Condition);
                (rank != (true, true))
                    .then(|| (rank, (outcome, format!("{} does not fit: {cause}", self.reader.label(Some(row.id))))))
            });
            misses.min_by_key(|(rank, _)| *rank)
        };
        self.awaited(run.state).filter_map(of_step).min_by_key(|(rank, _)| *rank).map(|(_, finding)| finding)
    }
}
