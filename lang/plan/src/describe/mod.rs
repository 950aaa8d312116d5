//! Human-readable descriptions of expressions, operators and durations in a plan. The output is not parsable VPL, and
//! shows constants folded and names as they are in the plan.

pub mod composed;
mod tables;

use crate::field_name::written;
use crate::plan::{
    Aggregate, AggregateCall, AggregateFn, AggregateMemory, AggregateProperties, Alarm, AlertPart, Body, Builtin,
    Calendar, Capture, ColumnDef, Expr, Key, Layout, Node, Op, Payload, Period, Plan, Remember, Sequence,
    SequenceSummary, Subscription, Trailing, TrailingRange, TrendFn, UnOp, Window,
};
use crate::value::Value;
use crate::value::text::to_text;
use std::fmt::Write;
use std::sync::Arc;

/// Formats a duration in ns, for example as `10s`.
pub fn duration(ns: i64) -> String {
    to_text(&Value::Duration(ns)).to_string()
}

/// A constant as it would be written in a program.
pub fn constant(value: &Value) -> String {
    match value {
        Value::Str(text) => format!("{text:?}"),
        Value::Time(_) => format!("@{}", to_text(value)),
        value => to_text(value).to_string(),
    }
}

/// The name of a hidden column is a label, such as `a.f`.
fn column_name(column: &ColumnDef) -> String {
    if column.hidden { column.name.to_string() } else { written(&column.name).into() }
}

/// The context that maps the indices in an expression to names.
pub struct ExprNames<'n> {
    pub plan: &'n Plan,
    /// Layout of the records that the expression reads.
    pub layout: Option<&'n Layout>,
    /// The enclosing aggregate and its keys.
    pub aggregate: Option<(&'n Aggregate, &'n [Key])>,
    /// The enclosing join, sequence or `.remember`.
    pub parts: Option<&'n Node>,
}

impl ExprNames<'_> {
    fn column(&self, column: u32) -> String {
        let known = self.layout.and_then(|layout| layout.columns.get(column as usize));
        known.map_or_else(|| format!("column {column}"), column_name)
    }

    /// Returns the input of a merge, if the expression reads a field by its name.
    fn merged_input(&self, expr: &Expr) -> Option<&str> {
        let Expr::If(mark, ..) = expr else { return None };
        let Expr::Column(mark) = **mark else { return None };
        self.layout?.columns.get(mark as usize)?.name.strip_prefix("through ")?.strip_suffix(' ')
    }

    /// Returns the name of a join input or sequence slot.
    fn part(&self, part_index: u32) -> String {
        let known = match self.parts.map(|node| &node.op) {
            Some(Op::Join(join)) => join.names.get(part_index as usize),
            Some(Op::Sequence(sequence)) => sequence.slots.get(part_index as usize).map(|slot| &slot.name),
            _ => None,
        };
        known.map_or_else(|| format!("part {part_index}"), |name| name.to_string())
    }

    fn part_column(&self, part_index: u32, column: u32) -> String {
        let columns = match self.parts.map(|node| (&node.op, node)) {
            Some((Op::Sequence(sequence), _)) => {
                sequence.slots.get(part_index as usize).map(|slot| slot.columns.as_slice())
            }
            Some((_, node)) => {
                let input = node.inputs.get(part_index as usize).and_then(|input| self.plan.nodes.get(*input as usize));
                let layout = input.and_then(|input| self.plan.layouts.get(input.layout as usize));
                layout.map(|layout| layout.columns.as_slice())
            }
            None => None,
        };
        let known = columns.and_then(|columns| columns.get(column as usize));
        known.map_or_else(|| format!("column {column}"), column_name)
    }

    fn captured(&self, part_index: u32, capture: &Capture) -> String {
        let of = self.part(part_index);
        let field = |column: &u32| self.part_column(part_index, *column);
        match capture {
            Capture::Count => format!("{of}.len"),
            Capture::Records | Capture::Record => of,
            Capture::First(column) => format!("{of}.first.{}", field(column)),
            Capture::Last(column) => format!("{of}.last.{}", field(column)),
            Capture::Previous(column) => format!("prev({of}).{}", field(column)),
            Capture::At(column, index) => format!("{of}[{}].{}", self.expr(index), field(column)),
            Capture::Time => format!("event_time({of})"),
            Capture::Aggregate(call) => self.aggregate_call(call),
        }
    }

    fn call(&self, call: u32) -> String {
        let known = self.aggregate.and_then(|(aggregate, _)| aggregate.calls.get(call as usize));
        known.map_or_else(|| format!("aggregate {call}"), |call| self.aggregate_call(call))
    }

    fn key(&self, key: u32) -> String {
        let known = self.aggregate.and_then(|(_, keys)| keys.get(key as usize));
        known.map_or_else(|| format!("key {key}"), |key| written(&key.name).into())
    }

    fn list(&self, exprs: &[Expr]) -> String {
        exprs.iter().map(|expr| self.expr(expr)).collect::<Vec<_>>().join(", ")
    }

    fn operand(&self, expr: &Expr) -> String {
        let text = self.expr(expr);
        let compound = matches!(
            expr,
            Expr::Binary(..)
                | Expr::And(..)
                | Expr::Or(..)
                | Expr::Coalesce(..)
                | Expr::In(..)
                | Expr::If(..)
                | Expr::Range(..)
        );
        if compound && self.merged_input(expr).is_none() { format!("({text})") } else { text }
    }

    /// Formats an expression.
    pub fn expr(&self, expr: &Expr) -> String {
        let two = |a: &Expr, op: &str, b: &Expr| format!("{} {op} {}", self.operand(a), self.operand(b));
        match expr {
            Expr::Const(value) => constant(value),
            Expr::Column(column) => self.column(*column),
            Expr::Of(part_index, column) => match self.parts.map(|node| &node.op) {
                Some(Op::Remember(of)) if *part_index == Remember::ITEMS => {
                    written(&of.items[*column as usize].0).into()
                }
                Some(Op::Remember(of)) if *part_index == Remember::TRAILING => {
                    self.trailing(&of.trailing[*column as usize])
                }
                Some(Op::Remember(of)) => format!("prev({})", self.expr(&of.previous[*column as usize])),
                _ => format!("{}.{}", self.part(*part_index), self.part_column(*part_index, *column)),
            },
            Expr::Local(slot) => format!("local {slot}"),
            Expr::Record => "the record".into(),
            Expr::EventTime => "event_time()".into(),
            Expr::MatchStart => "match_start".into(),
            Expr::EventType => "event_type()".into(),
            Expr::WindowStart => "window_start".into(),
            Expr::WindowEnd => "window_end".into(),
            Expr::Revision => "_revision".into(),
            Expr::Aggregate(call) => self.call(*call),
            Expr::Key(key) => self.key(*key),
            Expr::Partition => "_partition".into(),
            Expr::Call(Builtin::Nanos, args) => format!("{} / 1ns", self.operand(&args[0])),
            Expr::Unary(UnOp::Not, a) => format!("not {}", self.operand(a)),
            Expr::Unary(UnOp::Neg, a) => format!("-{}", self.operand(a)),
            Expr::Unary(UnOp::BitNot, a) => format!("~{}", self.operand(a)),
            Expr::Binary(op, a, b) => two(a, op.symbol(), b),
            Expr::And(a, b) => two(a, "and", b),
            Expr::Or(a, b) => two(a, "or", b),
            Expr::Coalesce(a, b) => two(a, "??", b),
            Expr::In(a, b) => two(a, "in", b),
            Expr::IsNull(a) => format!("{} is null", self.operand(a)),
            Expr::Range(closed, a, b) => two(a, if *closed { "..=" } else { ".." }, b),
            Expr::If(_, field, _) if let Some(input) = self.merged_input(expr) => {
                format!("{input}.{}", self.expr(field))
            }
            Expr::If(c, a, b) => format!("if {} then {} else {}", self.expr(c), self.expr(a), self.expr(b)),
            Expr::Array(items) => format!("[{}]", self.list(items)),
            Expr::Map(items) => {
                let items: Vec<String> =
                    items.iter().map(|(key, value)| format!("{}: {}", written(key), self.expr(value))).collect();
                format!("{{{}}}", items.join(", "))
            }
            Expr::Index(a, i) => format!("{}[{}]", self.operand(a), self.expr(i)),
            Expr::Slice(a, i, j) => {
                let bound = |expr: &Option<Box<Expr>>| expr.as_ref().map_or(String::new(), |expr| self.expr(expr));
                format!("{}[{}:{}]", self.operand(a), bound(i), bound(j))
            }
            Expr::Member(a, name) => format!("{}.{}", self.operand(a), written(name)),
            Expr::Call(function, args) => format!("{}({})", function_name(*function), self.list(args)),
            Expr::CallFn(function, args) => {
                let name = self.plan.functions.get(*function as usize).map_or("fn", |function| &function.name);
                format!("{name}({})", self.list(args))
            }
            Expr::Lambda(_, body) | Expr::Apply(_, body, _) => match &**body {
                Body::Expr(expr) => format!("… => {}", self.expr(expr)),
                Body::Block(_) => "… => {…}".into(),
            },
            Expr::Convert(_, a) => self.expr(a),
            Expr::Captured(part_index, capture) => self.captured(*part_index, capture),
        }
    }

    /// Formats a call of an aggregate function with `over:`.
    pub fn trailing(&self, trailing: &Trailing) -> String {
        let mut text = self.aggregate_call(&trailing.call);
        text.pop();
        let comma = if trailing.call.argument.is_some() { ", " } else { "" };
        let over = match trailing.over {
            TrailingRange::Duration(ns) => duration(ns),
            TrailingRange::Records(n) => n.to_string(),
        };
        let current = if trailing.has_current { "" } else { ", current: false" };
        let carry = if trailing.call.function.holds_values() && !trailing.carries { ", carry: false" } else { "" };
        format!("{text}{comma}over: {over}{current}{carry})")
    }

    /// Formats a call of an aggregate function.
    pub fn aggregate_call(&self, call: &AggregateCall) -> String {
        use AggregateFn::{FirstWhere, Integral, LastWhere};
        let is_packed = call.function.ranks() || matches!(call.function, FirstWhere | LastWhere);
        let (argument, filter) = match &call.argument {
            _ if let Some((filter, value, gaps)) = call.held_parts() => {
                let filter = filter.map_or(String::new(), |filter| format!(", where: {}", self.expr(filter)));
                (Some(value), filter + &gaps.map_or(String::new(), |gaps| format!(", gaps: {gaps}")))
            }
            Some(Expr::If(filter, value, _)) if is_packed => {
                (Some(&**value), format!(", where: {}", self.expr(filter)))
            }
            argument => (argument.as_ref(), String::new()),
        };
        let argument = match argument {
            Some(Expr::Array(parts)) if call.function.ranks() => self.list(&[parts[1].clone(), parts[0].clone()]),
            Some(Expr::Array(parts)) if is_packed => self.list(&parts[parts.len() - 1..]),
            argument => argument.map_or(String::new(), |argument| self.expr(argument)),
        };
        let AggregateProperties { names, parameter, .. } = call.function.properties();
        let constant = match call.function {
            Integral(per) => named_duration("per", Some(per)),
            _ => parameter.map_or(String::new(), |parameter| format!(", {}", parameter.value)),
        };
        format!("{}({argument}{constant}{filter})", names[0])
    }
}

/// Formats an optional duration as a further argument.
fn named_duration(name: &str, ns: Option<i64>) -> String {
    ns.map(|ns| format!(", {name}: {}", duration(ns))).unwrap_or_default()
}

/// Formats the bounds of a window.
fn window(window: &Window, names: &ExprNames) -> String {
    match window {
        Window::LimitedSession { gap, max } => format!("session: {}, max: {}", duration(*gap), duration(*max)),
        Window::WhileSame { value, max } => format!("while_same: {}{}", names.expr(value), named_duration("max", *max)),
        Window::Time { size, slide } => period(Period::Time { size: *size, slide: *slide }),
        Window::Session { gap } => format!("session: {}", duration(*gap)),
        Window::Count { size, slide } if size == slide => size.to_string(),
        Window::Count { size, slide } => format!("{size}, sliding: {slide}"),
        Window::Calendar(Calendar { period: length, offset, time_zone }) => {
            let offset = (*offset != 0).then(|| format!(", offset: {}", duration(*offset)));
            let zone = time_zone.as_ref().map(|zone| format!(", time_zone: {zone:?}"));
            period(*length) + &offset.unwrap_or_default() + &zone.unwrap_or_default()
        }
    }
}

fn period(period: Period) -> String {
    match period {
        Period::Time { size, slide } if size == slide => duration(size),
        Period::Time { size, slide } => format!("{}, sliding: {}", duration(size), duration(slide)),
        Period::Week => "calendar: \"week\"".into(),
        Period::Month => "calendar: \"month\"".into(),
        Period::Year => "calendar: \"year\"".into(),
    }
}

/// Layout of the first input of a node.
pub fn input_layout<'p>(plan: &'p Plan, node: &Node) -> Option<&'p Layout> {
    let input = plan.nodes.get(*node.inputs.first()? as usize)?;
    plan.layouts.get(input.layout as usize)
}

/// Formats constant parameters, each as `, name: value`.
fn params(params: &[(Arc<str>, Value)]) -> String {
    params.iter().fold(String::new(), |mut text, (name, value)| {
        // Writing to a string cannot fail.
        _ = write!(text, ", {name}: {}", constant(value));
        text
    })
}

fn keys(names: &ExprNames, keys: &[Key]) -> String {
    if keys.is_empty() {
        return String::new();
    }
    let keys: Vec<String> = keys
        .iter()
        .map(|key| match names.expr(&key.value) {
            value if value == written(&key.name) => value,
            value => format!("{}: {value}", written(&key.name)),
        })
        .collect();
    format!(".partition_by({}) ", keys.join(", "))
}

/// Describes a node's operator in one line.
pub fn operator(plan: &Plan, node: &Node) -> String {
    let names = ExprNames { plan, layout: input_layout(plan, node), aggregate: None, parts: None };
    let items = |names: &ExprNames, items: &[Expr]| {
        let columns =
            plan.layouts.get(node.layout as usize).map(|layout| layout.columns.as_slice()).unwrap_or_default();
        let item = |(column, expr): (&ColumnDef, &Expr)| match names.expr(expr) {
            text if text == column_name(column) => text,
            text => format!("{}: {text}", column_name(column)),
        };
        columns.iter().zip(items).map(item).collect::<Vec<_>>().join(", ")
    };
    let format_aggregate = |aggregate: &Aggregate, key: &[Key]| {
        let inner = ExprNames { plan, layout: names.layout, aggregate: Some((aggregate, key)), parts: None };
        format!(".aggregate({})", items(&inner, &aggregate.items))
    };
    let connector =
        |index: u32| plan.connectors.get(index as usize).map_or("?", |connector| &connector.name).to_string();
    let body = |of: &Payload| of.body.as_ref().map(|body| format!(", body: {}", names.expr(body))).unwrap_or_default();
    match &node.op {
        Op::Input(input) => plan.inputs.get(*input as usize).map_or(String::new(), |input| input.event.to_string()),
        Op::Timer { interval, initial_delay, event } => {
            format!("timer({}, initial_delay: {}) as {event}", duration(*interval), duration(*initial_delay))
        }
        Op::Merge(branches) => {
            let conditions = branches.iter().filter(|branch| branch.condition.is_some()).count();
            format!("merge of {} inputs, {conditions} with a condition", branches.len())
        }
        Op::Filter(_) if plan.filters_table_records(node) => "without what is for tables".into(),
        Op::Filter(condition) => match plan.kept_subscriptions(node) {
            Some(subscriptions) => {
                let from = |of: &&Subscription| match &of.topic {
                    Some(topic) => format!(".from({}, topic: \"{topic}\")", connector(of.connector)),
                    None => format!(".from({})", connector(of.connector)),
                };
                subscriptions.iter().map(from).collect()
            }
            None => format!(".where({})", names.expr(condition)),
        },
        Op::Project { items: exprs, event } => {
            let event = event.as_ref().map_or(String::new(), |event| format!(" as {event}"));
            format!(".select({}){event}", items(&names, exprs))
        }
        Op::Retype(event) => format!("as {event}"),
        Op::Window { window: bounds, key, aggregate, empty, from_start, .. } => {
            let aggregate = aggregate.as_ref().map_or(String::new(), |aggregate| format_aggregate(aggregate, key));
            let bounds = window(bounds, &names) + &named_duration("empty", *empty);
            let bounds = bounds + if *from_start { ", from_start: true" } else { "" };
            format!("{}.window({bounds}) {aggregate}", keys(&names, key)).trim_end().to_string()
        }
        Op::Remember(of) => remember(of, &ExprNames { parts: Some(node), ..names }),
        Op::Alarm(of) => alarm(plan, node, of, &names),
        Op::Reorder { key } => format!("{}in order of time", keys(&names, key)),
        Op::Clocks(key) => format!("the clock of each {}", key.name),
        Op::AggregateReleased { key, aggregate } | Op::AggregateRunning { key, aggregate } => {
            format!("{}{}", keys(&names, key), format_aggregate(aggregate, key))
        }
        Op::ReleasedFilter(condition) => format!(".pattern({})", names.expr(condition)),
        Op::Distinct { by, within, .. } => {
            let within = within.map_or(String::new(), |within| format!("; within {}", duration(within)));
            format!(".distinct({}{within})", names.list(by))
        }
        Op::Limit(n) => format!(".limit({n})"),
        Op::KeyedLimit { n, key } => format!("{}.limit({n})", keys(&names, key)),
        Op::Process { function, args, .. } => {
            format!(".process({})", names.expr(&Expr::CallFn(*function, args.clone())))
        }
        Op::Print(exprs) => format!(".print({})", names.list(exprs)),
        Op::Log { level, .. } => format!(".log(level: {level})"),
        Op::Alert { webhook, payload, .. } if payload.body.is_some() => {
            format!(".alert({}{})", shown_webhook(webhook.as_deref()), body(payload))
        }
        Op::Alert { webhook, message, .. } => {
            let part = |part: &AlertPart| match part {
                AlertPart::Text(text) => text.to_string(),
                AlertPart::Field(expr) => format!("{{{}}}", names.expr(expr)),
            };
            let message: String = message.iter().map(part).collect();
            format!(".alert({}, {message:?})", shown_webhook(webhook.as_deref()))
        }
        Op::Send { connector: index, params: all, payload, .. } => {
            let key = payload.row.as_ref().map(|row| row.key.join(", ")).filter(|key| !key.is_empty());
            let key = key.map(|key| format!(", key: [{key}]")).unwrap_or_default();
            format!(".to({}{}{key}{})", connector(*index), params(all), body(payload))
        }
        Op::Emit => ".emit".into(),
        Op::Join(join) => composed::join(plan, node, join),
        Op::Table(table) => tables::table(plan, node, table),
        Op::View(view) => tables::view(plan, node, view),
        Op::Lookup(lookup) => tables::lookup(plan, node, lookup),
        Op::Changes(changes) => tables::changes(plan, node, changes),
        Op::Score(score) => tables::score(plan, node, score),
        Op::Enrich(enrich) => tables::enrich(plan, node, enrich),
        Op::Sequence(sequence) => composed::sequence(plan, node, sequence) + &summary(sequence),
        Op::Late { of, .. } => format!("late({})", plan.streams.get(*of as usize).map_or("?", |stream| &stream.name)),
    }
}

fn remember(remember: &Remember, names: &ExprNames) -> String {
    let items: Vec<_> =
        remember.items.iter().map(|(name, item)| format!("{}: {}", written(name), names.expr(item))).collect();
    let ttl = remember.ttl.map(|ttl| format!(" .ttl({})", duration(ttl))).unwrap_or_default();
    format!("{}.remember({}){ttl}", keys(names, &remember.key), items.join(", "))
}

fn alarm(plan: &Plan, node: &Node, alarm: &Alarm, names: &ExprNames) -> String {
    let condition =
        |name: &str, expr: &Option<Expr>| expr.as_ref().map(|expr| format!(", {name}: {}", names.expr(expr)));
    let commands = node.inputs.get(1).and_then(|input| plan.event_of(*input));
    let arguments = [
        condition("when", &alarm.when).unwrap_or_default(),
        condition("clear", &alarm.clear).unwrap_or_default(),
        named_duration("delay", Some(alarm.delay).filter(|delay| *delay > 0)),
        named_duration("repeat", alarm.repeat),
        named_duration("silent", alarm.silent),
        commands.map(|name| format!(", commands: {name}")).unwrap_or_default(),
        if alarm.record.is_latest() { String::new() } else { ", record: \"decisive\"".into() },
    ];
    let ttl = alarm.ttl.map(|ttl| format!(" .ttl({})", duration(ttl))).unwrap_or_default();
    format!("{}.alarm({}){ttl}", keys(names, &alarm.key), arguments.concat().trim_start_matches(", "))
}

fn per(key: &[Key], names: &ExprNames) -> String {
    match key {
        [] => "once for the whole stream".into(),
        key => format!("per {}", key.iter().map(|key| names.expr(&key.value)).collect::<Vec<_>>().join(", ")),
    }
}

/// Describes the aggregate state that grows with the number of records, if any.
fn unbounded_state(aggregate: &Aggregate) -> Option<&'static str> {
    let keeps = |memory| aggregate.calls.iter().any(|call| call.function.properties().memory == memory);
    if keeps(AggregateMemory::Values) {
        Some("every value of the window, because an aggregate needs them all: memory grows with the number of records")
    } else if keeps(AggregateMemory::DistinctValues) {
        Some("the distinct values of the window: memory grows with their number")
    } else {
        None
    }
}

/// Describes a node's state and its retention in one line.
pub fn state(plan: &Plan, node: &Node) -> Option<String> {
    let names = ExprNames { plan, layout: input_layout(plan, node), aggregate: None, parts: None };
    let stream = &plan.streams.get(node.stream as usize)?.name;
    let what = match &node.op {
        Op::Window { window: bounds, key, aggregate, allowed_lateness, empty, .. } => {
            let content = match aggregate {
                Some(aggregate) => unbounded_state(aggregate).unwrap_or("partial results of constant size"),
                None => "every record of the window, until it is released",
            };
            let until = retention(bounds, delay(plan, node), *allowed_lateness);
            let after = match empty {
                _ if node.op.is_time_window() && aggregate.as_ref().is_some_and(Aggregate::holds_values) => {
                    "; the last value of every key".into()
                }
                Some(empty) => format!("; each key until it has been silent for {}", duration(*empty)),
                None => String::new(),
            };
            format!(".window({}) {}: {content}; {until}{after}", window(bounds, &names), per(key, &names))
        }
        Op::Remember(remember) => {
            let content = match (remember.trailing.is_empty(), remember.previous.is_empty()) {
                (true, _) => "the values that prev reads",
                (false, true) => "the times and values that over: covers",
                (false, false) => "the values that prev reads and over: covers",
            };
            let until = match remember.expiry() {
                Some(ttl) => format!("until the key has been silent for {}", duration(ttl)),
                None => "kept indefinitely".into(),
            };
            format!(".remember {}: {content}, {until}", per(&remember.key, &names))
        }
        Op::Alarm(alarm) => {
            let until = match alarm.ttl {
                Some(ttl) => format!("until a key without an alarm has been silent for {}", duration(ttl)),
                None => "kept indefinitely".into(),
            };
            let record = if alarm.record.is_latest() { "latest" } else { "decisive" };
            format!(".alarm {}: the state of the alarm and the {record} record, {until}", per(&alarm.key, &names))
        }
        Op::Clocks(key) => format!("per: the clock of each {}, which streams without that key wait for", key.name),
        Op::Reorder { .. } => {
            format!("out_of_order: the records of the last {}, to sort them by time", duration(delay(plan, node)))
        }
        Op::AggregateRunning { key, .. } => {
            format!(".aggregate {}: partial results, kept indefinitely", per(key, &names))
        }
        Op::Distinct { per_window: true, .. } => return None,
        Op::Distinct { corrected: Some(lateness), .. } => {
            format!(".distinct: the values seen in each window, until {} after its end", duration(*lateness))
        }
        Op::Distinct { within: Some(within), .. } => {
            format!(".distinct: the values seen in the last {} of event time, and slightly longer", duration(*within))
        }
        Op::Distinct { forgets: true, .. } => ".distinct: the last 1000000 values seen (max_keys)".into(),
        Op::Distinct { .. } => ".distinct: every value ever seen".into(),
        Op::Limit(_) => ".limit: a counter".into(),
        Op::KeyedLimit { .. } => ".limit: a counter for each key".into(),
        Op::Timer { .. } => "timer: the time of its next record".into(),
        Op::Join(join) => {
            let span = join.window.saturating_add(delay(plan, node));
            let keys = join.equalities.iter().map(|group| composed::equality(plan, node, group));
            let found = match keys.collect::<Vec<_>>().as_slice() {
                [] => "every record is compared with every other, because there is no equality condition".to_string(),
                keys => format!("indexed by {}", keys.join(" and ")),
            };
            format!(
                "join: the records of the last {} of every input, {found}; freed as the watermark advances",
                duration(span)
            )
        }
        Op::Sequence(sequence) => {
            let more = match sequence.summary {
                Some(SequenceSummary::Trends(_)) => {
                    "; runs that later events cannot tell apart are merged into counts and sums"
                }
                Some(SequenceSummary::Forecast(_)) => "; one model for all keys, and the forecasts of the last horizon",
                None => "",
            };
            runs(plan, node, sequence) + more
        }
        Op::Table(_) | Op::View(_) | Op::Lookup(_) | Op::Changes(_) | Op::Enrich(_) => {
            tables::state(&node.op, delay(plan, node))?
        }
        Op::Input(_) | Op::Merge(_) | Op::Filter(_) | Op::Project { .. } | Op::Retype(_) => return None,
        Op::AggregateReleased { .. } | Op::ReleasedFilter(_) | Op::Process { .. } => return None,
        Op::Print(_) | Op::Log { .. } | Op::Score(_) => return None,
        Op::Alert { .. } | Op::Send { .. } | Op::Emit | Op::Late { .. } => return None,
    };
    let place = match &node.op {
        _ if plan.can_spill(node) => "; spills to disk",
        Op::Limit(_) | Op::Timer { .. } => "",
        _ => "; must fit in memory",
    };
    Some(format!("{stream} {what}{place}"))
}

/// Describes a window's retention and limits.
fn retention(bounds: &Window, delay: i64, lateness: i64) -> String {
    let kept = |span: i64, what: &str| {
        let span = duration(span.saturating_add(delay).saturating_add(lateness));
        format!(
            "for the keys of the last {span} of event time ({what}), freed as the watermark advances, even if a key never recurs"
        )
    };
    let mut what = vec!["its size"];
    what.extend((delay > 0).then_some("out_of_order"));
    what.extend((lateness > 0).then_some("allowed_lateness, for corrections"));
    let what = what.join(" + ");
    let timed = |period: Period| match period {
        Period::Time { size, slide } if size != slide => {
            format!("{}; stored once, however many windows overlap", kept(size, &what))
        }
        period => kept(period.length().1, &what),
    };
    match bounds {
        Window::Time { size, slide } => timed(Period::Time { size: *size, slide: *slide }),
        Window::Calendar(calendar) => timed(calendar.period),
        Window::WhileSame { max: Some(max), .. } => format!("until the value changes, at most {}", duration(*max)),
        Window::WhileSame { max: None, .. } => "until the value changes".into(),
        Window::Session { gap } | Window::LimitedSession { gap, .. } => {
            format!("for each open session, freed when the watermark is {} past its last record", duration(*gap))
        }
        Window::Count { size, slide } if size == slide => "freed when it is full".into(),
        Window::Count { .. } => "kept for every key that was ever seen".into(),
    }
}

/// Returns the watermark delay of a node's stream, in ns.
fn delay(plan: &Plan, node: &Node) -> i64 {
    let clock = plan.streams.get(node.stream as usize).map(|stream| stream.clock.as_slice()).unwrap_or_default();
    clock.iter().map(|term| term.delay).max().unwrap_or(0)
}

fn shown_webhook(url: Option<&str>) -> String {
    url.map_or_else(|| "no webhook".into(), rarog_connector_kinds::url_secrets::without_url_secrets)
}

/// Describes a sequence's state.
fn runs(plan: &Plan, node: &Node, sequence: &Sequence) -> String {
    let per = match sequence.key.as_slice() {
        [] => "in total".to_string(),
        keys => format!("per {}", keys.iter().map(|key| written(&key.name)).collect::<Vec<_>>().join(", ")),
    };
    let until = match sequence.longest_run() {
        Some(within) => {
            let span = duration(within.saturating_add(delay(plan, node)));
            format!("each until it matches or fails, at most {span} of event time after its first event")
        }
        None if sequence.key.is_empty() => "each until it matches or fails, possibly forever".to_string(),
        None => "with no time limit".to_string(),
    };
    match sequence.run_limit() {
        Some(limit) => format!("sequence: at most {limit} open runs {per} (max_runs), {until}"),
        None if sequence.key.is_empty() => format!("sequence: open runs, {until}"),
        None => format!("sequence: open runs {per}, {until}"),
    }
}

/// Returns the name by which a program calls the function.
fn function_name(function: Builtin) -> String {
    let variant = match function {
        Builtin::MinOf => "Min".into(),
        Builtin::MaxOf => "Max".into(),
        _ => format!("{function:?}"),
    };
    let mut name = String::new();
    for char in variant.trim_end_matches("Fn").chars() {
        if char.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(char.to_ascii_lowercase());
    }
    name
}

fn summary(sequence: &Sequence) -> String {
    match &sequence.summary {
        Some(SequenceSummary::Trends(trends)) => {
            let name = |(function, _): &(TrendFn, u32)| {
                TrendFn::NAMES.iter().find(|(_, known)| known == function).map(|(name, _)| *name)
            };
            let size = duration(trends.size);
            let slide = duration(trends.slide);
            let sliding = if trends.slide == trends.size { String::new() } else { format!(", sliding: {slide}") };
            format!(
                " .window({size}{sliding}) .trend_aggregate({})",
                trends.calls.iter().filter_map(name).collect::<Vec<_>>().join(", ")
            )
        }
        Some(SequenceSummary::Forecast(of)) => {
            format!(
                " .forecast(confidence: {}, horizon: {}, warmup: {}, max_depth: {})",
                of.confidence,
                duration(of.horizon),
                of.warmup,
                of.max_depth
            )
        }
        None => String::new(),
    }
}
