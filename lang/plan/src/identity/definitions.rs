//! Defines the records and columns of each node in terms of the input.

use super::process::EmittingFunction;
use super::remembered::RememberedItems;
use super::{Definition, IdentityRules, define};
use crate::plan::{
    Aggregate, AggregateCall, BinOp, Body, Builtin, Capture, ColumnSource, Expr, Join, Key, Layout, Node, NodeId, Op,
    Plan, Remember, Sequence, SequenceEvent, SequenceSummary, Window,
};
use crate::value::{Type, Value};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// Defines the parts of an expression that read a record or the state of an operator.
pub(super) type Leaves<'l> = &'l dyn Fn(&Expr) -> Option<Definition>;

/// The output of a node.
#[derive(Clone, Default)]
pub(super) struct DefinedRecords {
    /// What one of them stands for: an event of some type, a window, a match.
    pub kind: Definition,
    pub time: Definition,
    /// Whatever has selected them.
    pub conditions: Definition,
    /// The `.from` that has selected them, if their event type has others.
    pub sources: Definition,
    /// The record as a map.
    pub whole: Definition,
    pub columns: Vec<Definition>,
}

pub(super) struct Definitions<'p> {
    pub plan: &'p Plan,
    pub rules: IdentityRules,
    nodes: Vec<DefinedRecords>,
    functions: Vec<Cell<Option<Definition>>>,
}

/// Defines a value that has any of these definitions.
pub(super) fn any_of(definitions: impl IntoIterator<Item = Definition>) -> Definition {
    match &Vec::from_iter(BTreeSet::from_iter(definitions))[..] {
        [only] => *only,
        several => define!("any of", several),
    }
}

impl<'p> Definitions<'p> {
    pub fn of(plan: &'p Plan, rules: IdentityRules) -> Definitions<'p> {
        let functions = vec![Cell::new(None); plan.functions.len()];
        let mut known = Definitions { plan, rules, nodes: Vec::with_capacity(plan.nodes.len()), functions };
        for (number, node) in (0..).zip(&plan.nodes) {
            let mut records = known.output(number, node);
            let layout = known.layout(node);
            let has_input_layout = node.inputs.first().is_some_and(|input| known.node(*input).layout == node.layout);
            if !layout.open && !(has_input_layout && records.columns == known.input(node, 0).columns) {
                let visible = layout.columns.iter().zip(&records.columns).filter(|(column, _)| !column.hidden);
                records.whole = define!("record", Vec::from_iter(visible.map(|(column, is)| (&column.name, *is))));
            }
            known.nodes.push(records);
        }
        known
    }

    pub fn node(&self, node: NodeId) -> &'p Node {
        &self.plan.nodes[node as usize]
    }

    pub fn layout(&self, node: &Node) -> &'p Layout {
        &self.plan.layouts[node.layout as usize]
    }

    pub fn records(&self, node: NodeId) -> &DefinedRecords {
        &self.nodes[node as usize]
    }

    pub fn input(&self, node: &Node, port: usize) -> &DefinedRecords {
        self.records(node.inputs[port])
    }

    pub fn inputs<'n>(&'n self, node: &'n Node) -> impl Iterator<Item = &'n DefinedRecords> {
        node.inputs.iter().map(|input| self.records(*input))
    }

    /// Defines everything that a node produces.
    pub fn of_results(&self, node: NodeId) -> Definition {
        let DefinedRecords { kind, time, conditions, sources, whole, .. } = self.records(node);
        define!(self.node(node).op.is_sink(), kind, time, conditions, sources, whole)
    }

    /// Defines an expression. One that only reads a value has the definition of that.
    pub fn value(&self, expr: &Expr, leaves: Leaves) -> Definition {
        leaves(expr).unwrap_or_else(|| define!("value", self.resolved(expr, leaves, &RefCell::default())))
    }

    /// Replaces all indices with definitions. `bound` has the slots of the parameters of lambdas.
    fn resolved(&self, expr: &Expr, leaves: Leaves, bound: &RefCell<Vec<u32>>) -> Expr {
        let text = |text: String| Expr::Const(Value::Str(text.into()));
        let defined = |Definition(hash)| text(format!("definition {hash}"));
        let call = |function: Expr, args: &[Expr]| {
            let args = args.iter().map(|arg| self.resolved(arg, leaves, bound));
            Expr::Map(vec![("call".into(), function), ("with".into(), Expr::Array(args.collect()))])
        };
        let lambda = |params: &[u32], body: &Body| {
            bound.borrow_mut().extend(params);
            self.resolved(&Expr::Lambda(Vec::new(), Box::new(body.clone())), leaves, bound)
        };
        expr.map(&|part| match part {
            Expr::Local(slot) if let Some(index) = bound.borrow().iter().position(|param| param == slot) => {
                Some(text(format!("parameter {index}")))
            }
            _ if let Some(quotient) = self.truncated(part) => Some(self.resolved(quotient, leaves, bound)),
            Expr::CallFn(function, args) => Some(call(defined(self.function(*function)), args)),
            Expr::Lambda(params, body) if !params.is_empty() => Some(lambda(params, body)),
            Expr::Apply(params, body, args) => Some(call(lambda(params, body), args)),
            leaf => leaves(leaf).map(defined),
        })
    }

    /// Returns the division in `to_int(a / b)`. A stored program has it without the call.
    fn truncated<'e>(&self, expr: &'e Expr) -> Option<&'e Expr> {
        match (expr, self.rules) {
            (Expr::Call(Builtin::ToInt, args), IdentityRules::Current)
                if let [Expr::Binary(BinOp::TruncDiv, ..)] = args[..] =>
            {
                args.first()
            }
            _ => None,
        }
    }

    /// Returns the argument of a call without what ends a held value, which only selects the time that counts.
    pub fn argument(&self, call: &AggregateCall) -> Option<Expr> {
        let (Some((filter, value, _)), IdentityRules::Current) = (call.held_parts(), self.rules) else {
            return call.argument.clone();
        };
        Some(Expr::Array(filter.into_iter().chain([value]).cloned().collect()))
    }

    /// Returns a function and all that it may call.
    pub fn callees(&self, function: u32) -> Vec<u32> {
        let found = RefCell::new(vec![function]);
        let mut next = 0;
        while let Some(caller) = { found.borrow().get(next).copied() } {
            self.plan.functions[caller as usize].map(&|part| {
                if let Expr::CallFn(callee, _) = part
                    && !found.borrow().contains(callee)
                {
                    found.borrow_mut().push(*callee);
                }
                None
            });
            next += 1;
        }
        found.into_inner()
    }

    /// Defines a function without its name and those of its callees.
    pub fn function(&self, function: u32) -> Definition {
        let known = &self.functions[function as usize];
        known.get().unwrap_or_else(|| {
            let order = self.callees(function);
            let bodies = order.iter().map(|callee| {
                let callee = self.plan.functions[*callee as usize].map(&|part| self.renumbered(part, &order));
                (Vec::from_iter(callee.params.into_iter().map(|(_, ty)| ty)), callee.ret, callee.body)
            });
            let definition = define!("function", Vec::from_iter(bodies));
            known.set(Some(definition));
            definition
        })
    }

    fn renumbered(&self, part: &Expr, order: &[u32]) -> Option<Expr> {
        let inner = |expr: &Expr| expr.map(&|part| self.renumbered(part, order));
        let Expr::CallFn(callee, args) = part else { return self.truncated(part).map(inner) };
        Some(Expr::CallFn(order.iter().position(|known| known == callee)? as u32, args.iter().map(inner).collect()))
    }

    pub fn read(records: &DefinedRecords, leaf: &Expr) -> Option<Definition> {
        match leaf {
            Expr::Column(column) => records.columns.get(*column as usize).copied(),
            Expr::Record => Some(records.whole),
            Expr::EventTime => Some(records.time),
            _ => None,
        }
    }

    /// Defines an expression over the records of an input.
    pub fn over(&self, node: &Node, port: usize, expr: &Expr) -> Definition {
        self.value(expr, &|leaf| Definitions::read(self.input(node, port), leaf))
    }

    pub fn all_over<'e>(&self, node: &Node, port: usize, exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Definition> {
        exprs.into_iter().map(|expr| self.over(node, port, expr)).collect()
    }

    pub fn key(&self, node: &Node, key: &[Key]) -> Vec<Definition> {
        self.all_over(node, 0, key.iter().map(|part| &part.value))
    }

    fn output(&self, number: NodeId, node: &Node) -> DefinedRecords {
        let passed = || self.input(node, 0).clone();
        let selected = |by: Definition| {
            let records = passed();
            DefinedRecords { conditions: define!(records.conditions, by), ..records }
        };
        match &node.op {
            Op::Input(input) => self.of_input(number, *input),
            Op::Timer { interval, initial_delay, .. } => DefinedRecords {
                conditions: define!(interval, initial_delay),
                ..self.with_named_columns(node, define!("timer"))
            },
            Op::Merge(branches) => {
                let ports =
                    branches.iter().map(|branch| (self.input(node, branch.input as usize), &branch.columns[..]));
                let mut records = self.union(node, &Vec::from_iter(ports));
                for (number, branch) in branches.iter().enumerate() {
                    for mark in &branch.marks {
                        records.columns[*mark as usize] = define!("through", records.columns[*mark as usize], number);
                    }
                }
                let conditions = branches.iter().map(|of| self.all_over(node, of.input as usize, &of.condition));
                DefinedRecords { conditions: define!(records.conditions, Vec::from_iter(conditions)), ..records }
            }
            Op::Late { columns, .. } => {
                let ports = self.inputs(self.node(node.inputs[0])).zip(columns.iter().map(Vec::as_slice));
                let records = self.union(node, &Vec::from_iter(ports));
                DefinedRecords { conditions: define!("late", self.input(node, 0).conditions), ..records }
            }
            Op::Filter(_) if self.plan.filters_table_records(node) => passed(),
            Op::Filter(_) if let Some(kept) = self.plan.kept_subscriptions(node) => {
                let source = |of: &crate::plan::Subscription| {
                    let connector = self.plan.connectors.get(of.connector as usize).map(|connector| &connector.name);
                    define!("from", connector, of.topic, of.form)
                };
                let of_event = self.plan.subscriptions.iter().filter(|of| kept.iter().any(|own| own.event == of.event));
                let sources = any_of(kept.iter().copied().map(source));
                if sources == any_of(of_event.map(source)) { passed() } else { DefinedRecords { sources, ..passed() } }
            }
            Op::Filter(condition) | Op::ReleasedFilter(condition) => selected(self.over(node, 0, condition)),
            Op::Distinct { by, within, .. } => selected(define!("distinct", self.all_over(node, 0, by), within)),
            Op::Limit(count) => selected(define!("limit", count)),
            Op::KeyedLimit { n, key } => selected(define!("limit", n, self.key(node, key))),
            Op::Project { items, .. } => DefinedRecords { columns: self.all_over(node, 0, items), ..passed() },
            Op::Window { window, key, aggregate, empty, .. } => {
                let (bounds, limits) = self.window(node, window);
                let kind = define!("window", bounds, self.key(node, key), self.input(node, 0).kind);
                let mut records = DefinedRecords { kind, ..selected(define!(limits, empty)) };
                match aggregate {
                    Some(aggregate) => records.columns = self.items(node, kind, key, aggregate),
                    None => records.kind = define!("released", kind),
                }
                let bounds = self.layout(node).columns.iter().skip(records.columns.len());
                records.columns.extend(bounds.map(|column| define!(kind, column.name)));
                records
            }
            Op::AggregateReleased { key, aggregate } | Op::AggregateRunning { key, aggregate } => {
                let name = if node.op.has_state() { "running" } else { "aggregate" };
                let kind = define!(name, self.key(node, key), self.input(node, 0).kind);
                DefinedRecords { kind, columns: self.items(node, kind, key, aggregate), ..passed() }
            }
            Op::Process { function, args, carried } => {
                let input = self.input(node, 0);
                let function = EmittingFunction::new(self, *function, self.all_over(node, 0, args));
                let mut columns = self.all_over(node, 0, carried);
                let emitted = self.layout(node).columns.iter().skip(columns.len());
                columns.extend(emitted.map(|column| function.field(&column.name)));
                let kind = define!("process", function.event_types(), input.kind);
                DefinedRecords { kind, whole: function.whole(), columns, ..selected(function.conditions()) }
            }
            Op::Join(join) => self.of_join(node, join),
            Op::Sequence(sequence) => self.of_sequence(node, sequence),
            // As in a database, a table is known by its name and key, whatever fills it.
            Op::Table(table) => {
                let key = Vec::from_iter(table.key.iter().map(|part| (&part.name, &part.ty)));
                let name = &self.plan.streams[node.stream as usize].name;
                self.with_named_columns(node, define!("table", name, key, table.is_view))
            }
            Op::View(_) => self.with_named_columns(node, define!("view")),
            Op::Changes(changes) => self.with_named_columns(
                node,
                define!("changes", self.input(node, 0).kind, changes.snapshots, changes.every),
            ),
            Op::Lookup(lookup) => {
                let row = define!("row", self.input(node, 1).kind, lookup.search, self.all_over(node, 0, &lookup.key));
                let mut records = self.extended(node, &|source, _, ty| match source {
                    ColumnSource::Field(_, name) => define!(row, name, ty),
                    ColumnSource::KeyPart(_, part) => define!(row, part),
                    _ => row,
                });
                let residual =
                    lookup.residual.as_ref().map(|of| self.value(of, &|leaf| Definitions::read(&records, leaf)));
                records.conditions = define!(records.conditions, row, lookup.outer, residual);
                if lookup.search.is_some() {
                    records.kind = define!("pair", records.kind, self.input(node, 1).kind);
                }
                records
            }
            Op::Enrich(enrich) => {
                let key = self.over(node, 0, &enrich.key);
                self.extended(node, &|_, name, ty| define!("answer", key, name, ty))
            }
            // The state downstream survives a new model, and new inputs of it.
            Op::Score(_) => self.extended(node, &|_, name, ty| define!("score", name, ty)),
            Op::Remember(remember) => {
                let items = RememberedItems::of(self, node, remember);
                self.extended(node, &|source, _, _| match source {
                    ColumnSource::Item(item) => items.value(&Expr::Of(Remember::ITEMS, *item)),
                    _ => unreachable!("remember adds only its items"),
                })
            }
            Op::Alarm(alarm) => {
                let kind = define!("alarm", self.key(node, &alarm.key), self.input(node, 0).kind);
                let records = self.extended(node, &|_, name, _| define!(kind, name));
                let [when, clear] = [&alarm.when, &alarm.clear].map(|condition| self.all_over(node, 0, condition));
                let conditions = define!(records.conditions, when, clear, alarm.delay, alarm.repeat, alarm.silent);
                DefinedRecords { kind, conditions, ..records }
            }
            Op::Retype(_) | Op::Reorder { .. } | Op::Print(_) | Op::Log { .. } => passed(),
            Op::Alert { .. } | Op::Send { .. } | Op::Emit | Op::Clocks(_) => passed(),
        }
    }

    fn of_input(&self, node: NodeId, input: u32) -> DefinedRecords {
        let input = &self.plan.inputs[input as usize];
        let kind = define!("event", input.event);
        let computed = input.computed_time.as_ref().map(|time| (&time.fields, self.value(&time.value, &|_| None)));
        let time = define!("time", input.time_field, computed, input.by_arrival, input.times);
        let mut records = DefinedRecords { time, ..self.with_named_columns(self.node(node), kind) };
        for (index, column) in (0..).zip(&mut records.columns) {
            // Its name is its number in the program.
            if self.plan.subscription_of(node, index).is_some() {
                *column = define!("from", kind);
            }
        }
        records
    }

    /// If a value is a float field of an event, returns the definition that it would have if it were declared as an int.
    pub fn as_int(&self, value: Definition) -> Option<Definition> {
        let mut inputs = self.plan.nodes.iter().zip(&self.nodes).filter(|(node, _)| matches!(node.op, Op::Input(_)));
        inputs.find_map(|(node, records)| {
            let column = &self.layout(node).columns[records.columns.iter().position(|known| *known == value)?];
            (column.ty == Type::Float).then(|| define!("field", records.kind, column.name, Type::Int))
        })
    }

    /// Returns records whose columns are defined by their names and types alone.
    fn with_named_columns(&self, node: &Node, kind: Definition) -> DefinedRecords {
        let columns = self.layout(node).columns.iter().map(|column| define!("field", kind, column.name, column.ty));
        DefinedRecords { kind, whole: define!("record", kind), columns: columns.collect(), ..DefinedRecords::default() }
    }

    /// Returns the records of several inputs. Each has the input column of every column of the node.
    fn union(&self, node: &Node, ports: &[(&DefinedRecords, &[Option<u32>])]) -> DefinedRecords {
        let all = |part: fn(&DefinedRecords) -> Definition| any_of(ports.iter().map(|(records, _)| part(records)));
        let column = |index: usize| {
            any_of(
                ports.iter().filter_map(|(records, columns)| Some(records.columns[(*columns.get(index)?)? as usize])),
            )
        };
        DefinedRecords {
            kind: all(|records| records.kind),
            time: all(|records| records.time),
            conditions: all(|records| records.conditions),
            sources: all(|records| records.sources),
            whole: all(|records| records.whole),
            columns: (0..self.layout(node).columns.len()).map(column).collect(),
        }
    }

    /// Returns the records of the first input with further columns.
    fn extended(&self, node: &Node, added: &dyn Fn(&ColumnSource, &str, &Type) -> Definition) -> DefinedRecords {
        let input = self.input(node, 0);
        let sources = node.op.column_sources().expect("the operator adds columns");
        let layout = &self.layout(node).columns;
        let column = |(source, column): (&ColumnSource, &crate::plan::ColumnDef)| match source {
            ColumnSource::Input(index) => input.columns[*index as usize],
            source => added(source, &column.name, &column.ty),
        };
        let columns = Vec::from_iter(sources.sources.iter().zip(layout).map(column));
        let in_whole =
            sources.whole.iter().flatten().map(|index| (&layout[*index as usize].name, columns[*index as usize]));
        DefinedRecords { whole: define!(input.whole, Vec::from_iter(in_whole)), columns, ..input.clone() }
    }

    /// Returns what a window covers, and the durations that only say when it ends.
    pub fn window(&self, node: &Node, window: &Window) -> (Definition, [Option<i64>; 2]) {
        match window {
            Window::Session { gap } => (define!("session"), [Some(*gap), None]),
            Window::LimitedSession { gap, max } => (define!("session"), [Some(*gap), Some(*max)]),
            Window::WhileSame { value, max } => (define!("while same", self.over(node, 0, value)), [None, *max]),
            Window::Time { .. } | Window::Calendar(_) | Window::Count { .. } => (define!(window), [None, None]),
        }
    }

    fn items(&self, node: &Node, kind: Definition, key: &[Key], aggregate: &Aggregate) -> Vec<Definition> {
        let key = self.key(node, key);
        let leaves = |leaf: &Expr| match leaf {
            Expr::Aggregate(call) => {
                let call = &aggregate.calls[*call as usize];
                Some(define!(kind, call.function, self.all_over(node, 0, &self.argument(call))))
            }
            Expr::Key(part) => key.get(*part as usize).copied(),
            Expr::Partition | Expr::WindowStart | Expr::WindowEnd | Expr::Revision | Expr::EventTime => {
                Some(define!(kind, leaf))
            }
            _ => None,
        };
        aggregate.items.iter().map(|item| self.value(item, &leaves)).collect()
    }

    /// Returns the results of an operator that combines the records of its inputs.
    fn combined(&self, node: &Node, kind: Definition, own: Definition, columns: Vec<Definition>) -> DefinedRecords {
        let all = |part: fn(&DefinedRecords) -> Definition| Vec::from_iter(self.inputs(node).map(part));
        DefinedRecords {
            kind,
            time: any_of(all(|records| records.time)),
            conditions: define!(all(|records| records.conditions), own),
            sources: any_of(all(|records| records.sources)),
            whole: define!(kind, all(|records| records.whole)),
            columns,
        }
    }

    fn of_join(&self, node: &Node, join: &Join) -> DefinedRecords {
        let leaves = |leaf: &Expr| match leaf {
            Expr::Of(input, column) => {
                Some(define!("joined", input, self.input(node, *input as usize).columns[*column as usize]))
            }
            Expr::Captured(input, Capture::Record) => {
                Some(define!("joined", input, self.input(node, *input as usize).whole))
            }
            _ => None,
        };
        let side = |(input, value): &(u32, Expr)| (*input, self.over(node, *input as usize, value));
        let keys = Vec::from_iter(join.equalities.iter().map(|sides| Vec::from_iter(sides.iter().map(side))));
        let kind = define!("join", Vec::from_iter(self.inputs(node).map(|input| input.kind)), keys);
        let filters = join.conditions.iter().enumerate().map(|(port, condition)| self.all_over(node, port, condition));
        let residual = join.residual.as_ref().map(|residual| self.value(residual, &leaves));
        let own = define!(join.kind, Vec::from_iter(filters), residual, join.window);
        self.combined(node, kind, own, join.items.iter().map(|item| self.value(item, &leaves)).collect())
    }

    /// Defines the columns of each slot of a sequence.
    pub fn slots(&self, node: &Node, sequence: &Sequence) -> Vec<Vec<Definition>> {
        let mut slots = Vec::from_iter(sequence.slots.iter().map(|slot| vec![Vec::new(); slot.columns.len()]));
        for (input, slot, columns) in sequence.captures().flat_map(SequenceEvent::targets) {
            for (definitions, column) in slots[slot as usize].iter_mut().zip(columns) {
                definitions.extend(column.map(|column| self.input(node, input as usize).columns[column as usize]));
            }
        }
        slots.into_iter().map(|columns| columns.into_iter().map(any_of).collect()).collect()
    }

    /// Defines an expression of a sequence. Its candidate record is from the input `port`.
    fn matched(&self, of: &DefinedSequence, port: usize, expr: &Expr) -> Definition {
        let DefinedSequence { node, sequence, slots } = of;
        let key = |key: &crate::plan::SequenceKey| {
            any_of(key.values.iter().enumerate().map(|(port, value)| self.over(node, port, value)))
        };
        self.value(expr, &|leaf| {
            let (slot, capture) = match leaf {
                Expr::Of(slot, column) => (*slot, &Capture::Last(*column)),
                Expr::Captured(slot, capture) => (*slot, capture),
                Expr::Key(part) => return sequence.key.get(*part as usize).map(key),
                Expr::Partition => return Some(define!("partition", Vec::from_iter(sequence.key.iter().map(key)))),
                Expr::Aggregate(call) => {
                    let (function, measure) = *sequence.trends()?.calls.get(*call as usize)?;
                    return Some(define!("trend", function, self.measures(node, sequence).get(measure as usize)));
                }
                leaf => return Definitions::read(self.input(node, port), leaf),
            };
            let column = |column: &u32| slots[slot as usize][*column as usize];
            let read = match capture {
                Capture::First(index) => define!("first", column(index)),
                Capture::Last(index) => define!("last", column(index)),
                Capture::Previous(index) => define!("previous", column(index)),
                Capture::At(index, at) => define!("at", column(index), self.matched(of, port, at)),
                Capture::Aggregate(call) => {
                    define!(call.function, call.argument.as_ref().map(|argument| self.matched(of, port, argument)))
                }
                Capture::Record | Capture::Records => {
                    let targets =
                        sequence.captures().flat_map(SequenceEvent::targets).filter(|target| target.1 == slot);
                    define!(capture, any_of(targets.map(|(input, ..)| self.input(node, input as usize).whole)))
                }
                Capture::Count | Capture::Time => define!(capture),
            };
            Some(define!("captured", slot, read))
        })
    }

    /// Defines the arguments of a `.trend_aggregate`.
    pub fn measures(&self, node: &Node, sequence: &Sequence) -> Vec<Definition> {
        let measures = sequence.trends().into_iter().flat_map(|trends| &trends.measures);
        let measure = |arguments: &Vec<crate::plan::TrendArgument>| {
            define!(Vec::from_iter(arguments.iter().map(|of| (of.slot, self.over(node, of.input as usize, &of.value)))))
        };
        measures.map(measure).collect()
    }

    /// Defines the conditions of the steps of a sequence.
    pub fn step_conditions(&self, node: &Node, sequence: &Sequence) -> Definition {
        let of = DefinedSequence { node, sequence, slots: self.slots(node, sequence) };
        let of_step = |event: &SequenceEvent| {
            Vec::from_iter(
                event.conditions().iter().map(|condition| self.matched(&of, event.input as usize, condition)),
            )
        };
        define!(Vec::from_iter(sequence.events().map(of_step)))
    }

    fn of_sequence(&self, node: &Node, sequence: &Sequence) -> DefinedRecords {
        let captured = any_of(sequence.captures().map(|event| self.input(node, event.input as usize).kind));
        let kind = match &sequence.summary {
            None => define!("match", captured),
            Some(SequenceSummary::Trends(trends)) => define!("trends", captured, trends.size, trends.slide),
            Some(SequenceSummary::Forecast(_)) => define!("forecast", captured),
        };
        let limits = Vec::from_iter(node.op.durations().into_iter().map(|(_, ns)| ns));
        let own = define!(steps(sequence), self.step_conditions(node, sequence), limits, sequence.max_runs);
        let of = DefinedSequence { node, sequence, slots: self.slots(node, sequence) };
        self.combined(node, kind, own, sequence.items.iter().map(|item| self.matched(&of, 0, item)).collect())
    }
}

struct DefinedSequence<'s> {
    node: &'s Node,
    sequence: &'s Sequence,
    slots: Vec<Vec<Definition>>,
}

/// Defines the states of a sequence: its steps without their conditions and durations.
pub(super) fn steps(sequence: &Sequence) -> Definition {
    use crate::plan::Element;
    let step = |event: &SequenceEvent| {
        let SequenceEvent { input, slot, member, min, many, rules, during, .. } = event;
        define!(input, slot, member.as_ref().map(|member| member.slot), min, many, rules, during.is_some())
    };
    let all = |events: &[SequenceEvent]| Vec::from_iter(events.iter().map(step));
    let element = |element: &Element| {
        let name = match element {
            Element::Event(_) => "event",
            Element::Absence(_) => "absence",
            Element::And(_) => "and",
            Element::Or(_) => "or",
        };
        (name, all(element.events()))
    };
    let Sequence { alternatives, groups, nots, untils, mode, each, skip, .. } = sequence;
    let alternatives = Vec::from_iter(alternatives.iter().map(|elements| Vec::from_iter(elements.iter().map(element))));
    define!("steps", alternatives, groups, all(nots), all(untils), mode, each, skip)
}
