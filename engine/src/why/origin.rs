//! Traces a result back to the input events that produced it.

use super::reader::{TraceReader, time_text};
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::explanation::{EventStory, Explanation, RecordOrigin};
use rarog_lang::plan::Op;
use std::collections::{BTreeSet, HashSet};

/// The tree's total size is capped at this multiple of the per-record limit.
const TREE_FACTOR: usize = 10;
/// The maximum number of alarm changes that are described in notes.
const ALARM_NOTES: usize = 10;

/// A record with its role; `None` if it is older than the trace.
type Parent = (String, Option<RowId>);

impl TraceReader<'_> {
    pub fn origins(&self, result: RowId, limit: usize) -> Explanation {
        let mut explanation = Explanation::default();
        let mut notes = BTreeSet::new();
        let mut open = vec![(0, ("result".to_string(), Some(result)))];
        let mut seen = HashSet::new();
        let mut events = BTreeSet::new();
        while let Some((depth, (role, id))) = open.pop() {
            let id = id.filter(|id| self.has(*id));
            let (made, mut parents) = id.map_or((None, Vec::new()), |id| self.made_of(id));
            let event = made.filter(|made| matches!(self.node(made.node).op, Op::Input(_)));
            if let (0, Some(event)) = (depth, event) {
                parents.push(("record".into(), Some(event)));
            }
            events.extend(event.map(|event| (self.place(event), event)));
            notes.extend(made.and_then(|made| self.caveat(made)));
            notes.extend(
                (id.is_some() && made.is_none() || id.is_none())
                    .then(|| "the input of some records is no longer available".into()),
            );
            explanation.origins.push(RecordOrigin {
                depth,
                role,
                record: event.filter(|_| depth > 0).or(id).map(|id| self.shown(id)),
                made_by: made
                    .filter(|_| event.is_none())
                    .or(id.filter(|_| depth == 0))
                    .map(|made| self.operator(made.node)),
            });
            if depth == 0 || made.is_some_and(|made| seen.insert(made)) {
                if let Some(made) = made.filter(|_| explanation.notes.len() < ALARM_NOTES)
                    && let Op::Alarm(alarm) = &self.node(made.node).op
                {
                    explanation.notes.extend(self.alarm(made.node, alarm).summary(made));
                }
                let room = (limit * TREE_FACTOR).saturating_sub(explanation.origins.len() + open.len()).min(limit);
                explanation.omitted += parents.len().saturating_sub(room);
                open.extend(parents.into_iter().rev().take(room).map(|parent| (depth + 1, parent)));
            }
        }
        explanation.events =
            events.into_iter().map(|(_, id)| EventStory { event: self.shown(id), steps: Vec::new() }).collect();
        explanation.notes.extend(notes);
        explanation
    }

    /// Walks upstream to the first row that is an input event or combines several records, and returns it with those
    /// records.
    pub fn made_of(&self, mut id: RowId) -> (Option<RowId>, Vec<Parent>) {
        let named = |role: &str, rows: Vec<RowId>| {
            rows.into_iter().map(|row| (role.to_string(), Some(row))).collect::<Vec<_>>()
        };
        loop {
            let parents = match &self.node(id.node).op {
                Op::Input(_) | Op::Timer { .. } => Vec::new(),
                Op::Sequence(sequence) => self
                    .parts(id)
                    .iter()
                    .map(|(slot, row)| (sequence.slots[*slot as usize].name.to_string(), *row))
                    .collect(),
                Op::Join(join) => {
                    self.parts(id).iter().map(|(input, row)| (join.names[*input as usize].to_string(), *row)).collect()
                }
                Op::Window { aggregate: Some(_), .. } | Op::AggregateReleased { .. } => {
                    named("window", self.members(id))
                }
                Op::AggregateRunning { .. } | Op::Remember(_) => {
                    let own = self.parent(id);
                    let earlier = own.map(|own| self.earlier_of_key(id.node, own)).unwrap_or_default();
                    named("earlier", earlier).into_iter().chain([("record".into(), own)]).collect()
                }
                Op::Alarm(alarm) => self.alarm(id.node, alarm).parents(id),
                Op::Lookup(_) => {
                    let own = self.parent(id);
                    let row = self.looked_up(id, own).map(|(table, row)| (format!("row of {table}"), row));
                    [("record".into(), own)].into_iter().chain(row).collect()
                }
                Op::View(_) | Op::Changes(_) => named("change", self.table_changes(id)),
                op => {
                    let parent =
                        if matches!(op, Op::Window { .. }) { self.released_original(id) } else { self.parent(id) };
                    let Some(parent) = parent else { return (None, Vec::new()) };
                    id = parent;
                    continue;
                }
            };
            return (Some(id), parents);
        }
    }

    /// Returns a note if the records listed for a row may be incomplete.
    fn caveat(&self, id: RowId) -> Option<String> {
        let node = self.node(id.node);
        let (_, oldest) = self.trace.chunks.first_key_value()?;
        let stream = &self.plan.streams[node.stream as usize].name;
        let began =
            self.trace.chunks.values().find_map(|of| of.chunk.clocks.first()).copied().unwrap_or(oldest.clock_before);
        let is_earlier = match &node.op {
            Op::View(_) | Op::Changes(_) => {
                return Some(format!("for {stream}, only the change that has triggered the row is shown"));
            }
            Op::Window { .. } | Op::AggregateReleased { .. } => self.bounds(id).start < began,
            Op::AggregateRunning { .. } | Op::Remember(_) => true,
            _ => false,
        };
        (is_earlier && self.is_cut())
            .then(|| format!("{stream} may also have counted events before {}, whose input is gone", time_text(began)))
    }
}
