//! Finds the events of a key: those that have its value, and those from which the program computes it.

use super::question::Question;
use super::reader::{TraceReader, loose, value_text};
use rarog_dataflow::observe::trace::RowId;
use rarog_lang::check::suggestion::nearest;
use rarog_lang::plan::{Expr, Key, NodeId, Op};
use rarog_lang::value::text::to_text;
use rarog_lang::value::{Map, Value};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// Maximum number of values, fields and events sampled for hints.
const SAMPLES: usize = 1000;
const LISTED: usize = 8;
/// Maximum number of events that are named because they stop before their key is computed.
const STOPPED_EVENTS: usize = 3;

/// A field or a named key that an operator computes.
struct ComputedField {
    name: Arc<str>,
    operator: NodeId,
    /// The node on whose rows `value` is evaluated.
    rows: NodeId,
    /// `None` for a field that is only in the whole record.
    value: Option<Expr>,
}

pub struct KeyEvents {
    /// Input events in order, or else the results of windows, joins or sequences from which the key is computed.
    pub starts: Vec<RowId>,
    /// The rows that lead from these to a computed key.
    pub route: HashSet<RowId>,
    pub notes: Vec<String>,
}

pub struct KeySearch<'s, 't> {
    reader: &'s TraceReader<'t>,
    question: &'s Question,
    field: &'s str,
    wanted: &'s str,
    /// Samples of other fields and values, for hints.
    fields: BTreeSet<String>,
    values: BTreeSet<String>,
    similar: BTreeSet<String>,
}

impl<'s, 't> KeySearch<'s, 't> {
    pub fn new(reader: &'s TraceReader<'t>, question: &'s Question, field: &'s str, wanted: &'s str) -> Self {
        let (fields, values, similar) = Default::default();
        KeySearch { reader, question, field, wanted, fields, values, similar }
    }

    pub fn run(mut self, relevant: &BTreeSet<NodeId>) -> KeyEvents {
        let reader = self.reader;
        let computed = self.computed(relevant);
        let mut starts = Vec::new();
        let mut keyless = Vec::new();
        let inputs = relevant.iter().copied().filter(|node| reader.is_input(*node));
        let times = &self.question.times;
        for id in inputs.flat_map(|node| reader.all(node)).filter(|id| times.contains(&reader.time(*id))) {
            let fields = reader.fields(id);
            match self.field_of(&fields) {
                Some(value) => starts.extend(self.matches(&value).then_some(id)),
                None if keyless.len() < SAMPLES && self.is_before_key(id, &fields, &computed) => keyless.push(id),
                None => {}
            }
        }
        let mut found = KeyEvents { starts, route: HashSet::new(), notes: Vec::new() };
        self.add_computed(&computed, &mut found);
        found.starts.sort_by_key(|id| reader.place(*id));
        found.notes.extend(self.stopped_events(&keyless, &computed));
        found.notes.extend(self.hint(found.starts.is_empty(), &computed, relevant));
        found
    }

    /// Returns the places that compute the field, or the map that contains it.
    fn computed(&self, relevant: &BTreeSet<NodeId>) -> Vec<ComputedField> {
        let outer = self.field.split('.').next();
        let mut computed = Vec::new();
        for &node in relevant {
            let before = computed.len();
            let all = self.reader.computed_fields(node).into_iter();
            computed.extend(all.filter(|of| *of.name == *self.field || Some(&*of.name) == outer));
            if computed.len() == before && matches!(self.reader.node(node).op, Op::Process { .. }) {
                computed.push(ComputedField { name: self.field.into(), operator: node, rows: node, value: None });
            }
        }
        computed
    }

    fn field_of(&mut self, fields: &Arc<Map>) -> Option<Value> {
        let value = fields.get(self.field).cloned().or_else(|| member(Value::Map(fields.clone()), self.field));
        if value.is_none() {
            self.fields.extend(fields.keys().take(SAMPLES.saturating_sub(self.fields.len())).map(ToString::to_string));
        }
        value
    }

    fn value_of(&mut self, computed: &ComputedField, id: RowId) -> Option<Value> {
        let Some(expr) = &computed.value else { return self.field_of(&self.reader.fields(id)) };
        let value = self.reader.eval(expr, id);
        match self.field[computed.name.len()..].strip_prefix('.') {
            Some(path) => member(value, path),
            None => Some(value),
        }
    }

    fn matches(&mut self, value: &Value) -> bool {
        let text = to_text(value);
        let is_same_float = || matches!(value, Value::Float(float) if self.wanted.parse() == Ok(*float));
        if text == self.wanted || value_text(value) == self.wanted || is_same_float() {
            return true;
        }
        if self.similar.len() < LISTED && loose(std::slice::from_ref(value)) == loose(&[Value::Str(self.wanted.into())])
        {
            self.similar.insert(value_text(value));
        }
        if self.values.len() < SAMPLES {
            self.values.insert(text);
        }
        false
    }

    /// Adds the origins of the rows whose computed field has the value. Those that combine records are a last resort,
    /// because they mostly repeat the key of their events.
    fn add_computed(&mut self, computed: &[ComputedField], found: &mut KeyEvents) {
        let reader = self.reader;
        let mut lineages: Vec<(NodeId, Vec<RowId>)> = Vec::new();
        for field in computed {
            for id in reader.all(field.rows) {
                if self.value_of(field, id).is_some_and(|value| self.matches(&value)) {
                    lineages.push((field.operator, reader.lineage(id)));
                }
            }
        }
        let origin = |rows: &[RowId]| *rows.last().expect("a lineage starts with its row");
        lineages.retain(|(_, rows)| self.question.times.contains(&reader.time(origin(rows))));
        let is_event = |(_, rows): &(NodeId, Vec<RowId>)| reader.is_input(origin(rows).node);
        if !found.starts.is_empty() || lineages.iter().any(is_event) {
            lineages.retain(is_event);
        }
        let direct: HashSet<RowId> = found.starts.iter().copied().collect();
        let mut operators = BTreeSet::new();
        for (operator, rows) in lineages.into_iter().filter(|(_, rows)| !direct.contains(&origin(rows))) {
            if !found.route.contains(&origin(&rows)) {
                found.starts.push(origin(&rows));
                operators.insert(operator);
            }
            found.route.extend(rows);
        }
        let note = |operator: NodeId| format!("{} is computed in {}", self.field, reader.operator(operator));
        found.notes.extend(operators.into_iter().take(LISTED).map(note));
    }

    /// Returns whether an event mentions the value in a text, but has reached no place that computes the field.
    fn is_before_key(&self, id: RowId, fields: &Map, computed: &[ComputedField]) -> bool {
        !computed.is_empty()
            && fields.values().any(|value| matches!(value, Value::Str(text) if mentions(text, self.wanted)))
            && computed.iter().all(|field| self.reader.caused_with(id, field.rows).next().is_none())
    }

    fn stopped_events(&self, keyless: &[RowId], computed: &[ComputedField]) -> Vec<String> {
        let before = self.reader.upstream(|node| computed.iter().any(|field| field.rows == node));
        let note = |id: &RowId| {
            let steps = self.reader.story(*id, &before, &HashSet::new());
            let stop = steps.into_iter().find(|step| step.outcome.stops())?;
            let event = self.reader.label(Some(*id));
            let KeySearch { field, wanted, .. } = self;
            Some(format!("{event} mentions {wanted}, but gets no {field}: {}: {}", stop.operator?, stop.detail))
        };
        keyless.iter().filter_map(note).take(STOPPED_EVENTS).collect()
    }

    fn hint(&mut self, found_none: bool, computed: &[ComputedField], relevant: &BTreeSet<NodeId>) -> Option<String> {
        let field = self.field;
        let wanted = self.wanted;
        if !self.similar.is_empty() {
            let similar = self.similar.iter().cloned().collect::<Vec<_>>().join(", ");
            return Some(format!("other events have {field} {similar}, which is not equal to {wanted}"));
        }
        if !found_none {
            return None;
        }
        if !self.values.is_empty() {
            return Some(format!("no event has {field}={wanted}; {}", listed(wanted, &self.values)));
        }
        if self.fields.is_empty() {
            return Some("no event has reached the program in this time".into());
        }
        if let Some(first) = computed.iter().find(|of| *of.name == *field && of.value.is_some()) {
            return Some(format!(
                "no event has reached {}, which computes {field}",
                self.reader.operator(first.operator)
            ));
        }
        let all = relevant.iter().flat_map(|node| self.reader.computed_fields(*node));
        self.fields.extend(all.map(|of| of.name.to_string()).filter(|name| !name.contains(' ')));
        let scope = if self.reader.is_live { " that the program reads" } else { "" };
        Some(format!("no event has a field {field}{scope}; {}", listed(field, &self.fields)))
    }
}

impl TraceReader<'_> {
    pub fn is_input(&self, node: NodeId) -> bool {
        matches!(self.node(node).op, Op::Input(_))
    }

    /// Returns the columns and keys of a node, except those that are copies under the same name.
    fn computed_fields(&self, id: NodeId) -> Vec<ComputedField> {
        let node = self.node(id);
        let columns = |node: NodeId| &self.plan.layouts[self.node(node).layout as usize].columns;
        let is_copy = |name: &Arc<str>, value: &Expr, input: NodeId| matches!(value, Expr::Column(column) if columns(input)[*column as usize].name == *name);
        let mut fields = Vec::new();
        for (column, def) in (0..).zip(columns(id)) {
            let is_computed = match &node.op {
                Op::Project { items, .. } => !is_copy(&def.name, &items[column as usize], node.inputs[0]),
                op if op.column_sources().is_some() => op.passed_column(column).is_none(),
                Op::Window { aggregate, .. } => aggregate.is_some(),
                Op::AggregateReleased { .. } | Op::AggregateRunning { .. } | Op::Process { .. } => true,
                Op::Join(_) | Op::Sequence(_) | Op::Timer { .. } => true,
                _ => false,
            };
            if is_computed {
                let value = Some(Expr::Column(column));
                fields.push(ComputedField { name: def.name.clone(), operator: id, rows: id, value });
            }
        }
        for (name, port, value) in keys(&node.op) {
            let rows = node.inputs[port];
            if !is_copy(name, value, rows) {
                fields.push(ComputedField { name: name.clone(), operator: id, rows, value: Some(value.clone()) });
            }
        }
        fields
    }

    /// Returns a row and its ancestors, back to an input event or to a row that combines several records.
    fn lineage(&self, id: RowId) -> Vec<RowId> {
        let parent = |id: &RowId| {
            let parent = match &self.node(id.node).op {
                Op::Window { aggregate: None, .. } => self.released_original(*id),
                Op::Input(_) | Op::Timer { .. } | Op::Table(_) | Op::View(_) | Op::Changes(_) | Op::Alarm(_) => None,
                Op::Window { .. } | Op::AggregateReleased { .. } | Op::Join(_) | Op::Sequence(_) => None,
                _ => self.parent(*id),
            };
            parent.filter(|parent| self.has(*parent))
        };
        std::iter::successors(Some(id), parent).collect()
    }
}

/// Returns the name, the input port and the value of each part of an operator's `.partition_by`.
fn keys(op: &Op) -> Vec<(&Arc<str>, usize, &Expr)> {
    let parts: &[Key] = match op {
        Op::Window { key, .. } | Op::AggregateReleased { key, .. } | Op::AggregateRunning { key, .. } => key,
        Op::Remember(remember) => &remember.key,
        Op::Alarm(alarm) => &alarm.key,
        _ => &[],
    };
    let mut keys: Vec<_> = parts.iter().map(|part| (&part.name, 0, &part.value)).collect();
    if let Op::Sequence(sequence) = op {
        for part in &sequence.key {
            keys.extend(part.values.iter().enumerate().map(|(port, value)| (&part.name, port, value)));
        }
    }
    keys
}

fn member(value: Value, path: &str) -> Option<Value> {
    path.split('.').try_fold(value, |value, name| match value {
        Value::Map(map) => map.get(name).cloned(),
        _ => None,
    })
}

fn listed(name: &str, known: &BTreeSet<String>) -> String {
    match nearest(name, known.iter().map(String::as_str)) {
        Some(suggestion) => format!("did you mean {suggestion}?"),
        None => {
            let more = if known.len() > LISTED { ", …" } else { "" };
            format!("there are {}{more}", known.iter().take(LISTED).cloned().collect::<Vec<_>>().join(", "))
        }
    }
}

/// Returns whether a text contains a value as a whole word.
pub fn mentions(text: &str, value: &str) -> bool {
    let is_border = |letter: Option<char>| letter.is_none_or(|letter| !letter.is_alphanumeric());
    text.match_indices(value)
        .any(|(at, _)| is_border(text[..at].chars().next_back()) && is_border(text[at + value.len()..].chars().next()))
}
