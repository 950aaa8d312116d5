//! The ids of 0.5.0 and earlier releases.
//!
//! ```text
//!  id of a node   = hash(what it does, ids of the nodes it reads)
//!  id of a column = hash(the expression that makes it, ids of the columns that it reads)
//! ```
//! If two operators are identical, the later one in the source gets a distinguishing mark.

use super::lineage;
use crate::identity::StableId;
use crate::identity::frozen::{IdPart, encoded};
use crate::plan::{
    Aggregate, Element, Expr, Join, Key, NodeId, Op, Plan, Sequence, SequenceEvent, Subscription, TimeNotation, Window,
};
use crate::value::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

/// The id of each node of a plan.
pub(super) fn stable_ids(plan: &Plan) -> Vec<StableId> {
    ids(plan, IdForm::Exact)
}

pub(super) fn ids(plan: &Plan, form: IdForm) -> Vec<StableId> {
    let mut known = IdTable { plan, is_loose: false, form, nodes: Vec::new(), columns: Vec::new() };
    let mut seen: HashMap<StableId, u32> = HashMap::new();
    for node in 0..plan.nodes.len() as NodeId {
        if let Some(input) = known.ignored_input(node) {
            let id = known.nodes[input as usize];
            let columns = known.columns[input as usize].clone();
            known.nodes.push(id);
            known.columns.push(columns);
            continue;
        }
        let content = known.content(node);
        let count = seen.entry(content).or_insert(0);
        *count += 1;
        let id = if *count == 1 { content } else { StableId::of_text(&format!("{content} again {count}")) };
        known.nodes.push(id);
        let columns = known.columns_of(node);
        known.columns.push(columns);
    }
    known.nodes
}

/// What an id leaves out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IdForm {
    Exact,
    /// The lineages of 0.3.0, which include the items of `.remember` and the fields of sequences.
    Released,
    /// That of the same program without `out_of_order` and `idle`.
    Undelayed,
    /// Also leaves out which `.from` a stream reads, and whether the values of a `.remember` expire.
    Relaxed,
}

impl IdForm {
    fn has_delays(self) -> bool {
        matches!(self, IdForm::Exact | IdForm::Released)
    }
}

/// The default of `idle`.
const IDLE_NS: i64 = 10_000_000_000;

/// The ids of the nodes and columns processed so far.
pub(super) struct IdTable<'p> {
    pub plan: &'p Plan,
    /// Whether these are the ids of [lineages](super::Lineage), which ignore the calls of aggregates.
    pub is_loose: bool,
    pub form: IdForm,
    pub nodes: Vec<StableId>,
    /// By node, the id of each column of its layout.
    pub columns: Vec<Vec<StableId>>,
}

/// The hash input under construction. The definitions of called functions are appended at the end.
pub(super) struct IdText<'k> {
    known: &'k IdTable<'k>,
    inputs: &'k [NodeId],
    text: String,
    /// The called functions by index, and whether each has been appended yet.
    called: RefCell<BTreeMap<u32, bool>>,
}

impl IdTable<'_> {
    /// Returns the input of a node that does not affect ids. A subscription filter is redundant if all subscriptions to its
    /// event type are the same. Older plans lack such filters.
    pub fn ignored_input(&self, node: NodeId) -> Option<NodeId> {
        let of = &self.plan.nodes[node as usize];
        if self.plan.filters_table_records(of) || self.is_ignored_reorder(node) {
            return of.inputs.first().copied();
        }
        let subscriptions = self.plan.kept_subscriptions(of)?;
        let first = *subscriptions.first()?;
        let same =
            |of: &Subscription| (of.connector, &of.topic, &of.form) == (first.connector, &first.topic, &first.form);
        let only = self.plan.subscriptions.iter().filter(|of| of.event == first.event).all(same);
        if only || self.form == IdForm::Relaxed { of.inputs.first().copied() } else { None }
    }

    pub fn is_ignored_reorder(&self, node: NodeId) -> bool {
        !self.form.has_delays() && matches!(self.plan.nodes[node as usize].op, Op::Reorder { .. })
    }

    pub fn content(&self, node: NodeId) -> StableId {
        let of = &self.plan.nodes[node as usize];
        if let Op::Table(table) = &of.op {
            // As in a database, a table keeps its rows as long as its name and key are unchanged.
            let key: Vec<_> = table.key.iter().map(|part| (&part.name, &part.ty)).collect();
            let name = &self.plan.streams[of.stream as usize].name;
            return StableId::of_text(&format!("table {name} {} {}", encoded(&key), table.is_view));
        }
        // An alarm keeps its state if its commands change.
        let inputs = if matches!(of.op, Op::Alarm(_)) { of.record_inputs() } else { &of.inputs };
        let mut content = self.begin(inputs);
        content.op(&of.op);
        if self.is_loose {
            let inputs = inputs.iter().map(|input| {
                let node = &self.plan.nodes[*input as usize];
                if self.is_ignored_reorder(*input) { &self.plan.nodes[node.inputs[0] as usize] } else { node }
            });
            let streams = inputs.filter(|input| !matches!(input.op, Op::Input(_)) && input.stream != of.stream);
            for input in streams {
                content.add(&self.plan.streams[input.stream as usize].name);
            }
        }
        if let Some((clock, operator)) = self.plan.declared_key_clock(node) {
            let (delay, idle) =
                if self.form.has_delays() { (operator.out_of_order, operator.idle) } else { (0, IDLE_NS) };
            content.add(&("clock per key", delay, idle));
            for (input, column) in &self.plan.key_clocks[clock].columns {
                let input = &self.plan.inputs[*input as usize];
                let column = &self.plan.layouts[input.layout as usize].columns[*column as usize];
                content.add(&(&input.event, &column.name));
            }
        } else if of.op.uses_watermark() && !(self.form == IdForm::Relaxed && matches!(of.op, Op::Remember(_))) {
            for term in &self.plan.streams[of.stream as usize].clock {
                let event = term.input.map(|input| &self.plan.inputs[input as usize].event);
                content.add(&("clock", event, if self.form.has_delays() { term.delay } else { 0 }));
            }
        }
        content.finish()
    }

    pub fn begin<'k>(&'k self, inputs: &'k [NodeId]) -> IdText<'k> {
        IdText { known: self, inputs, text: String::new(), called: RefCell::default() }
    }

    pub fn columns_of(&self, node: NodeId) -> Vec<StableId> {
        let of = &self.plan.nodes[node as usize];
        let layout = &self.plan.layouts[of.layout as usize];
        let own = |index: usize| {
            let column = &layout.columns[index];
            // A subscription's index depends on the rest of the program, so hash its contents.
            let name = match self.plan.subscription_of(node, index as u32) {
                Some(_) if self.form == IdForm::Relaxed => "from".into(),
                Some(of) => {
                    let connector = self.plan.connectors.get(of.connector as usize).map(|connector| &connector.name);
                    format!("from {} {} {}", encoded(&connector), encoded(&of.topic), encoded(&of.form))
                }
                None => encoded(&column.name),
            };
            StableId::of_text(&format!("{} {name} {}", self.nodes[node as usize], encoded(&column.ty)))
        };
        let by_item = |items: &[Expr], keys: Option<(&[Key], &Aggregate)>| -> Vec<StableId> {
            let item = |index: usize| {
                let mut content = self.begin(&of.inputs);
                if let Some((keys, aggregate)) = keys {
                    content.aggregate(keys, aggregate);
                    if let Some(item) = items.get(index).filter(|_| self.is_loose) {
                        content.item(item, aggregate);
                        return content.finish();
                    }
                }
                match items.get(index) {
                    Some(item) => content.expr(item, 0),
                    None => content.add(&own(index)),
                }
                content.finish()
            };
            (0..layout.columns.len()).map(item).collect()
        };
        let passed = || {
            let before = &self.columns[of.inputs[0] as usize];
            (0..layout.columns.len()).map(|index| before.get(index).copied().unwrap_or_else(|| own(index))).collect()
        };
        match &of.op {
            Op::Project { items, .. } => by_item(items, None),
            Op::Table(_)
            | Op::View(_)
            | Op::Lookup(_)
            | Op::Changes(_)
            | Op::Enrich(_)
            | Op::Score(_)
            | Op::Alarm(_)
            | Op::Remember(_) => {
                let passed = |index: usize| {
                    Some(self.columns[of.inputs[0] as usize][of.op.passed_column(index as u32)? as usize])
                };
                (0..layout.columns.len()).map(|index| passed(index).unwrap_or_else(|| own(index))).collect()
            }
            Op::Window { aggregate: Some(aggregate), key, .. }
            | Op::AggregateReleased { aggregate, key }
            | Op::AggregateRunning { aggregate, key } => by_item(&aggregate.items, Some((key, aggregate))),
            Op::Input(_) | Op::Timer { .. } | Op::Merge(_) | Op::Process { .. } => {
                (0..layout.columns.len()).map(own).collect()
            }
            Op::Join(_) | Op::Sequence(_) | Op::Late { .. } => (0..layout.columns.len()).map(own).collect(),
            Op::Filter(_) | Op::Retype(_) | Op::Window { .. } | Op::Distinct { .. } | Op::Limit(_) => passed(),
            Op::ReleasedFilter(_) | Op::Print(_) | Op::Log { .. } | Op::Reorder { .. } | Op::Clocks(_) => passed(),
            Op::Alert { .. } | Op::Send { .. } | Op::Emit | Op::KeyedLimit { .. } => passed(),
        }
    }

    /// Returns the names and ids of a node's visible columns.
    fn record(&self, node: NodeId) -> Vec<String> {
        let layout = &self.plan.layouts[self.plan.nodes[node as usize].layout as usize];
        let columns = layout.columns.iter().zip(&self.columns[node as usize]);
        columns.filter(|(column, _)| !column.hidden).map(|(column, id)| format!("{} {id}", column.name)).collect()
    }
}

impl IdText<'_> {
    pub fn add(&mut self, part: &impl IdPart) {
        part.encode(&mut self.text);
        self.text.push('\n');
    }

    /// Adds an expression over the layout of an input.
    pub fn expr(&mut self, expr: &Expr, port: usize) {
        let named = self.named(expr, Some(port));
        self.add(&named);
    }

    pub fn exprs<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Expr>, port: usize) {
        for expr in exprs {
            self.expr(expr, port);
        }
    }

    /// Replaces column indices with ids, and function indices with names.
    fn named(&self, expr: &Expr, port: Option<usize>) -> Expr {
        let column = |port: usize, column: u32| {
            let node = self.inputs.get(port)?;
            let id = self.known.columns[*node as usize].get(column as usize)?;
            Some(Expr::Const(Value::Str(format!("column {port} {id}").into())))
        };
        expr.map(&|part| match part {
            Expr::Column(index) => column(port?, *index),
            // In a sequence, `Of` refers to the operator's own slots and is left unchanged.
            Expr::Of(input, index) if port.is_none() => column(*input as usize, *index),
            Expr::CallFn(function, args) => {
                self.called.borrow_mut().entry(*function).or_insert(false);
                let name = &self.known.plan.functions[*function as usize].name;
                let args = args.iter().map(|arg| self.named(arg, port));
                Some(Expr::Map(vec![(name.clone(), Expr::Array(args.collect()))]))
            }
            Expr::Record => {
                let node = *self.inputs.get(port?)?;
                let fields = self.known.record(node);
                let open = self.known.plan.layouts[self.known.plan.nodes[node as usize].layout as usize].open;
                Some(Expr::Const(Value::Str(if open { "record".into() } else { fields.join(", ").into() })))
            }
            _ => None,
        })
    }

    pub fn finish(mut self) -> StableId {
        for node in self.inputs {
            let id = self.known.nodes[*node as usize];
            self.add(&id);
        }
        loop {
            let next = self.called.borrow().iter().find(|(_, written)| !**written).map(|(function, _)| *function);
            let Some(index) = next else { break };
            let function = &self.known.plan.functions[index as usize];
            self.called.borrow_mut().insert(index, true);
            self.add(&(&function.name, &function.params, &function.ret));
            for stmt in &function.body {
                // Wrap the statement in a lambda to treat it as an expression.
                let body = crate::plan::Body::Block(vec![stmt.clone()]);
                let named = self.named(&Expr::Lambda(vec![], Box::new(body)), None);
                self.add(&named);
            }
        }
        StableId::of_text(&self.text)
    }

    fn key(&mut self, key: &[Key]) {
        self.add(&("keys", key.len()));
        self.exprs(key.iter().map(|key| &key.value), 0);
    }

    fn aggregate(&mut self, key: &[Key], aggregate: &Aggregate) {
        self.key(key);
        if self.known.is_loose {
            // `time_avg` changes the state layout.
            return self.add(&("aggregate", aggregate.holds_values()));
        }
        for call in &aggregate.calls {
            self.add(&call.function);
            self.exprs(&call.argument, 0);
        }
    }

    fn op(&mut self, op: &Op) {
        match op {
            Op::Input(input) => {
                let input = &self.known.plan.inputs[*input as usize];
                self.add(&("input", &input.event, &input.time_field));
                if let Some(computed) = &input.computed_time {
                    self.add(&(&computed.fields, self.named(&computed.value, None)));
                }
                if input.by_arrival {
                    self.add(&"by arrival");
                }
                if input.times != TimeNotation::default() {
                    self.add(&input.times);
                }
            }
            Op::Timer { interval, initial_delay, .. } => self.add(&("timer", interval, initial_delay)),
            Op::Merge(branches) => {
                for branch in branches {
                    self.add(&("branch", branch.input));
                    self.exprs(&branch.condition, branch.input as usize);
                }
            }
            Op::Filter(condition) => {
                self.add(&"filter");
                self.expr(condition, 0);
            }
            Op::Project { .. } => self.add(&"project"),
            Op::Retype(_) => self.add(&"retype"),
            Op::Window { window, key, aggregate, allowed_lateness, releases_again: _, empty, from_start: _ } => {
                match window {
                    Window::WhileSame { value, max } => self.add(&("while same", self.named(value, Some(0)), max)),
                    _ => self.add(&("window", window, allowed_lateness)),
                }
                if let Some(empty) = empty {
                    self.add(&("empty", empty));
                }
                match aggregate {
                    Some(aggregate) => self.aggregate(key, aggregate),
                    None => self.key(key),
                }
            }
            Op::AggregateReleased { key, aggregate } => {
                self.add(&"aggregate released");
                self.aggregate(key, aggregate);
            }
            Op::ReleasedFilter(condition) => {
                self.add(&"pattern");
                self.expr(condition, 0);
            }
            Op::AggregateRunning { key, aggregate } => {
                self.add(&"aggregate running");
                self.aggregate(key, aggregate);
            }
            Op::Distinct { by, within, per_window, corrected, .. } => {
                self.add(&("distinct", within, per_window));
                if let Some(lateness) = corrected {
                    self.add(&("corrected", lateness));
                }
                if by.is_empty() { self.expr(&Expr::Record, 0) } else { self.exprs(by, 0) }
            }
            Op::Remember(remember) if self.known.is_loose && self.known.form != IdForm::Released => {
                self.add(&"remember");
                self.key(&remember.key);
            }
            Op::Remember(remember) => {
                self.add(&("remember", remember.items.len()));
                self.key(&remember.key);
                self.exprs(remember.expressions(), 0);
                for trailing in &remember.trailing {
                    self.add(&(trailing.call.function, trailing.over, trailing.has_current));
                    if trailing.carries {
                        self.add(&"carry");
                    }
                }
            }
            Op::Alarm(alarm) => {
                self.add(&"alarm");
                self.key(&alarm.key);
                if !self.known.is_loose {
                    self.add(&(alarm.delay, alarm.repeat, alarm.silent));
                    self.exprs(alarm.conditions(), 0);
                }
            }
            Op::Reorder { key } => {
                self.add(&"reorder");
                self.key(key);
            }
            Op::Clocks(_) => self.add(&"clocks"),
            Op::Limit(n) | Op::KeyedLimit { n, .. } => self.add(&("limit", n)),
            Op::Join(join) => self.join(join),
            // A table is identified by its name, and a view has no state of its own.
            Op::Table(_) | Op::View(_) => self.add(&"table"),
            Op::Lookup(lookup) => {
                self.add(&("lookup", lookup.outer));
                if let Some(fields) = &lookup.search {
                    self.add(fields);
                }
                self.exprs(&lookup.key, 0);
            }
            Op::Changes(changes) => self.add(&("changes", changes.every, changes.snapshots)),
            // Downstream state survives changes to the model and its inputs.
            Op::Score(_) => self.add(&"score"),
            Op::Enrich(enrich) if self.known.form == IdForm::Relaxed => {
                self.add(&"enrich");
                self.expr(&enrich.key, 0);
            }
            Op::Enrich(enrich) => {
                self.add(&("enrich", &self.known.plan.connectors[enrich.connector as usize].name));
                self.expr(&enrich.key, 0);
            }
            Op::Sequence(sequence)
                if self.known.is_loose && self.known.form != IdForm::Released && sequence.summary.is_none() =>
            {
                self.sequence(&lineage::without_fields(sequence));
            }
            Op::Sequence(sequence) => self.sequence(sequence),
            // The input id already identifies the operator that produces the late records.
            Op::Late { .. } => self.add(&"late"),
            Op::Process { function, args, carried } => {
                self.add(&"process");
                self.expr(&Expr::CallFn(*function, args.clone()), 0);
                self.exprs(carried, 0);
            }
            Op::Print(items) => {
                self.add(&"print");
                self.exprs(items, 0);
            }
            Op::Log { level, message, data } => {
                self.add(&("log", level));
                self.exprs(message.iter().chain(data), 0);
            }
            Op::Alert { webhook, .. } => self.add(&("alert", webhook)),
            Op::Send { connector, params, .. } => {
                self.add(&("send", &self.known.plan.connectors[*connector as usize].name, params));
                let record = self.known.record(self.inputs[0]);
                self.add(&record);
            }
            Op::Emit => {
                self.add(&"emit");
                let record = self.known.record(self.inputs[0]);
                self.add(&record);
            }
        }
    }

    fn join(&mut self, join: &Join) {
        self.add(&("join", join.kind, &join.names, join.window));
        for (port, condition) in join.conditions.iter().enumerate() {
            self.exprs(condition, port);
        }
        for equality in &join.equalities {
            self.add(&"equality");
            for (input, side) in equality {
                self.expr(side, *input as usize);
            }
        }
        if let Some(expr) = &join.residual {
            let named = self.named(expr, None);
            self.add(&named);
        }
    }

    fn sequence(&mut self, sequence: &Sequence) {
        let Sequence { within, mode, each, whole, .. } = sequence;
        let max_runs = sequence.max_runs.unwrap_or(Sequence::DEFAULT_MAX_RUNS);
        self.add(&("sequence", within, mode, each, max_runs, whole, sequence.parts()));
        if let Some(skip) = &sequence.skip {
            self.add(skip);
        }
        if let Some(of) = sequence.forecast() {
            self.add(&("forecast", of.horizon, of.max_depth));
        }
        if let Some(trends) = sequence.trends() {
            self.add(&("trends", trends.size, trends.slide, &sequence.slots));
            for (measure, argument) in
                trends.measures.iter().enumerate().flat_map(|(index, of)| of.iter().map(move |of| (index, of)))
            {
                self.add(&(measure, argument.slot, trends.has_extremes(measure)));
                self.expr(&argument.value, argument.input as usize);
            }
        }
        for elements in &sequence.alternatives {
            self.add(&"alternative");
            for element in elements {
                match element {
                    Element::Event(event) => self.event("event", event),
                    Element::Absence(event) => self.event("absence", event),
                    Element::And(events) => {
                        for event in events {
                            self.event("and", event);
                        }
                    }
                    Element::Or(events) => {
                        for event in events {
                            self.event("or", event);
                        }
                    }
                }
            }
        }
        for event in &sequence.nots {
            self.event("not", event);
        }
        for event in &sequence.untils {
            self.event("until", event);
        }
        for group in &sequence.groups {
            self.add(group);
        }
        for key in &sequence.key {
            self.add(&"key");
            for (port, value) in key.values.iter().enumerate() {
                self.expr(value, port);
            }
        }
    }

    fn event(&mut self, role: &str, event: &SequenceEvent) {
        let SequenceEvent { input, slot, min, many, within, monotone, .. } = event;
        self.add(&(role, input, slot, min, many, within, monotone));
        if !event.rules.is_default() {
            self.add(&event.rules);
        }
        if let Some(during) = event.during {
            self.add(&("during", during));
        }
        let port = *input as usize;
        let pairs = event.equalities.iter().flat_map(|(a, b)| [a, b]);
        self.exprs(event.filter.iter().chain(pairs).chain(&event.condition), port);
    }
}
