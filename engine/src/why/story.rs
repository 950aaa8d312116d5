//! Follows the events of a key through the plan.

use super::keys::{KeyEvents, KeySearch, mentions};
use super::question::Question;
use super::reader::{TraceReader, is_same_key, key_text, time_text};
use rarog_dataflow::batch::phase;
use rarog_dataflow::decode::{DeadRecord, unmarked};
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::describe::duration;
use rarog_lang::eval::interpreter::RecordAccess;
use rarog_lang::explanation::{EventStory, Explanation, StepOutcome, StoryStep, TracedRecord};
use rarog_lang::plan::{Join, NodeId, Op, Sequence};
use std::collections::{BTreeSet, HashSet};

/// Maximum number of an operator's results that are followed per record.
const BRANCHES: usize = 3;
const STEPS_PER_EVENT: usize = 40;

impl TraceReader<'_> {
    pub fn stories(&self, question: &Question, field: &str, wanted: &str) -> Explanation {
        let relevant = self.upstream(|node| {
            question.stream.is_none_or(|stream| self.node(node).stream == stream && !self.is_input(node))
        });
        let KeyEvents { starts, route, notes } = KeySearch::new(self, question, field, wanted).run(&relevant);
        // In a live pipeline, the latest events are of interest.
        let omitted = starts.len().saturating_sub(question.limit);
        let shown = if self.is_live { &starts[omitted..] } else { &starts[..starts.len() - omitted] };
        let story = |id: &RowId| EventStory { event: self.shown(*id), steps: self.story(*id, &relevant, &route) };
        let is_undecoded =
            |dead: &&DeadRecord| dead.stream.is_none() && mentions(&String::from_utf8_lossy(&dead.raw), wanted);
        let dead = self.found.dead.iter().filter(is_undecoded).take(question.limit).map(undecoded);
        let events: Vec<EventStory> = shown.iter().map(story).chain(dead).collect();
        Explanation { origins: Vec::new(), events, omitted, notes }
    }

    /// Returns the selected nodes, and those that they read.
    pub fn upstream(&self, is_selected: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        for id in (0..self.plan.nodes.len() as NodeId).rev() {
            if is_selected(id) || nodes.contains(&id) {
                nodes.extend(self.node(id).inputs.iter().copied().chain([id]));
            }
        }
        nodes
    }

    /// Where a record becomes several, it follows those on `route`, if there are any.
    pub fn story(&self, event: RowId, relevant: &BTreeSet<NodeId>, route: &HashSet<RowId>) -> Vec<StoryStep> {
        let readers = |id: RowId| {
            let nodes = relevant.range(id.node..).rev().filter(move |node| self.reads(**node, id.node));
            nodes.map(move |node| (*node, id))
        };
        let mut steps = Vec::new();
        let mut open = readers(event).collect::<Vec<_>>();
        let mut seen = HashSet::new();
        while let Some((node, id)) = open.pop().filter(|_| steps.len() < STEPS_PER_EVENT) {
            let (new, mut results) = self.enter(node, id, relevant);
            if results.iter().any(|result| route.contains(result)) {
                results.retain(|result| route.contains(result));
            }
            for step in new {
                steps.extend((!steps.contains(&step)).then_some(step));
            }
            open.extend(
                results.into_iter().take(BRANCHES).rev().filter(|result| seen.insert(*result)).flat_map(readers),
            );
        }
        let index = self.place(event).1 >> phase::BITS;
        let is_own = |dead: &&DeadRecord| {
            (dead.chunk, dead.index) == (event.chunk, index) && dead.stream.is_some() && dead.reason != "late"
        };
        if self.is_input(event.node) {
            steps.extend(self.found.dead.iter().filter(is_own).map(dead_letter));
        }
        steps
    }

    /// Returns whether `node` gets the rows of `input` as records or commands.
    fn reads(&self, node: NodeId, input: NodeId) -> bool {
        let node = self.node(node);
        match node.op {
            Op::Late { .. } | Op::View(_) | Op::Changes(_) => false,
            Op::Alarm(_) => node.inputs.contains(&input),
            _ => node.record_inputs().contains(&input),
        }
    }

    /// Returns the steps that describe how a node handled a row, and the resulting rows.
    fn enter(&self, node: NodeId, id: RowId, relevant: &BTreeSet<NodeId>) -> (Vec<StoryStep>, Vec<RowId>) {
        let op = &self.node(node).op;
        let one = |outcome, detail: String| vec![self.step(node, outcome, detail)];
        let downstream = |is_kind: fn(&Op) -> bool| {
            relevant
                .range(node..)
                .copied()
                .filter(move |reader| is_kind(&self.node(*reader).op) && self.node(*reader).inputs == [node])
        };
        if self.is_late(node, id) {
            let rows = downstream(|op| matches!(op, Op::Late { .. })).flat_map(|reader| self.children(reader, id));
            return (one(StepOutcome::Late, self.lateness(id)), rows.collect());
        }
        match op {
            Op::Sequence(sequence) if sequence.trends().is_some() => self.enter_trends(node, sequence, id),
            Op::Sequence(sequence) => (self.sequence_steps(node, sequence, id), self.results_with(node, id)),
            Op::Join(join) => self.enter_join(node, join, id),
            Op::Alarm(alarm) => self.alarm(node, alarm).enter(id),
            Op::Table(table) => {
                let changes = downstream(|op| matches!(op, Op::Changes(of) if of.every.is_none()));
                (vec![self.stored(node, table, id)], changes.flat_map(|reader| self.caused_with(id, reader)).collect())
            }
            Op::AggregateReleased { .. } => (Vec::new(), self.windows_with(node, id, 1)),
            Op::Window { .. } => {
                let results = self.windows_with(node, id, BRANCHES);
                let detail = |first: &RowId| {
                    let bounds = self.bounds(*first);
                    let more = if results.len() > 1 { " and later ones" } else { "" };
                    format!("is in the window from {} to {}{more}", time_text(bounds.start), time_text(bounds.end))
                };
                let waiting = || one(StepOutcome::Waiting, "is in a window that has not fired".into());
                (results.first().map_or_else(waiting, |first| one(StepOutcome::Taken, detail(first))), results)
            }
            _ => match self.children(node, id) {
                rows if rows.is_empty() => (self.dropped(node, id).into_iter().collect(), rows),
                rows if op.is_sink() => (self.output(rows[0]).into_iter().collect(), rows),
                rows => (Vec::new(), rows),
            },
        }
    }

    fn output(&self, id: RowId) -> Option<StoryStep> {
        let detail = match (&self.node(id.node).op, self.found.numbers.get(&id).filter(|_| !self.is_live)) {
            (_, Some(number)) => format!("gives result {number}: {}", self.shown(id)),
            (Op::Alert { .. }, None) => "raises the alert".into(),
            (Op::Send { connector, output: false, .. }, None) => {
                format!("is sent to {}", self.plan.connectors[*connector as usize].name)
            }
            (_, None) => format!("gives {}", self.shown(id)),
        };
        Some(self.step(id.node, StepOutcome::Output, detail))
    }

    fn lateness(&self, id: RowId) -> String {
        let chunk = &self.trace.chunks[&id.chunk];
        let index = (self.place(id).1 >> phase::BITS) as usize;
        let clock = chunk.chunk.clocks.get(index).map_or(chunk.clock_before, |clock| chunk.clock_before.max(*clock));
        match clock.saturating_sub(self.time(id)) {
            ..=0 => "is late: the watermark had passed its time; .watermark(out_of_order: d) waits longer".into(),
            behind => {
                let reached = time_text(clock);
                let behind = duration(behind);
                format!(
                    "is late: the input had already reached {reached}, {behind} later; .watermark(out_of_order: {behind}) would wait for it"
                )
            }
        }
    }

    /// Runs are merged, so only conditions on the event itself can be explained.
    fn enter_trends(&self, node: NodeId, sequence: &Sequence, id: RowId) -> (Vec<StoryStep>, Vec<RowId>) {
        let results = self.results_with(node, id);
        let inputs = &self.node(node).inputs;
        let own = sequence.events().filter(|event| inputs[event.input as usize] == id.node);
        let failures: Option<Vec<String>> = own.map(|event| self.failure(event.filter.as_ref()?, id)).collect();
        let (outcome, detail) = match failures {
            _ if !results.is_empty() => (StepOutcome::Taken, "is captured by runs whose trends are counted".into()),
            Some(failures) => (StepOutcome::Condition, failures.join("; ")),
            None => (StepOutcome::NoPartner, "is in no trend of a window that has fired".into()),
        };
        (vec![self.step(node, outcome, detail)], results)
    }

    fn enter_join(&self, node: NodeId, join: &Join, id: RowId) -> (Vec<StoryStep>, Vec<RowId>) {
        let results = self.results_with(node, id);
        let partners = results.iter().flat_map(|result| self.parts(*result)).filter(|(_, part)| *part != Some(id));
        let partners: Vec<String> = partners.take(BRANCHES + 1).map(|(_, part)| self.label(*part)).collect();
        if partners.is_empty() {
            let ports = (0..).zip(&self.node(node).inputs).filter(|(_, input)| **input == id.node);
            return (ports.map(|(port, _)| self.missing_partner(node, join, port, id)).collect(), results);
        }
        let more = if partners.len() > BRANCHES { " and more" } else { "" };
        let detail = format!("is joined with {}{more}", partners[..partners.len().min(BRANCHES)].join(", "));
        (vec![self.step(node, StepOutcome::Taken, detail)], results)
    }

    /// Explains why an operator did not forward a row.
    fn dropped(&self, node: NodeId, id: RowId) -> Option<StoryStep> {
        let of = self.node(node);
        let (outcome, detail) = match &of.op {
            Op::Filter(_) if self.plan.filters_table_records(of) || self.plan.kept_subscriptions(of).is_some() => {
                return None;
            }
            Op::Filter(condition) => (StepOutcome::Condition, self.failure(condition, id)?),
            Op::Merge(branches) => {
                let own = branches.iter().filter(|branch| of.inputs[branch.input as usize] == id.node);
                (
                    StepOutcome::Condition,
                    own.filter_map(|branch| self.failure(branch.condition.as_ref()?, id))
                        .collect::<Vec<_>>()
                        .join("; "),
                )
            }
            Op::ReleasedFilter(_) => (StepOutcome::Condition, "the condition over its window is not true".into()),
            Op::Distinct { by, .. } if by.is_empty() => {
                (StepOutcome::Dropped, "is a duplicate of an earlier record".into())
            }
            Op::Distinct { by, .. } => {
                let key = self.values(by, id);
                let similar = self.with_similar_key(node, by, &key);
                let first = similar.iter().rfind(|row| row.place <= self.place(id) && is_same_key(&row.key, &key));
                (
                    StepOutcome::Dropped,
                    format!("is a duplicate: {} had {} too", self.label(first.map(|row| row.id)), key_text(&key)),
                )
            }
            Op::KeyedLimit { n, .. } => (StepOutcome::Dropped, format!("comes after the first {n} of its key")),
            Op::Limit(limit) => (StepOutcome::Dropped, format!("comes after the first {limit}")),
            Op::Lookup(_) => return self.missing_row(node, id),
            Op::Enrich(_) => (StepOutcome::DeadLetter, "got no response, and there is no fallback:".into()),
            Op::Process { .. } => {
                (StepOutcome::Dropped, format!("the function emits nothing for this {}", self.record(id).event_type()))
            }
            _ => (StepOutcome::Waiting, "waits for the watermark".into()),
        };
        Some(self.step(node, outcome, detail))
    }
}

fn dead_letter(dead: &DeadRecord) -> StoryStep {
    StoryStep {
        operator: None,
        outcome: StepOutcome::DeadLetter,
        detail: format!("is a dead letter ({}): {}", dead.reason, dead.detail),
    }
}

fn undecoded(dead: &DeadRecord) -> EventStory {
    let data = [("raw".into(), unmarked(&String::from_utf8_lossy(&dead.raw)).trim_end().into())].into();
    let event = TracedRecord { number: None, event_type: "undecoded".into(), timestamp: None, data };
    EventStory { event, steps: vec![dead_letter(dead)] }
}
