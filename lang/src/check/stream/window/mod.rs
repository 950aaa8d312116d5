//! `.window` and `.aggregate`.

mod bounds;
mod condition;
pub(super) mod rollups;

use super::aggregate::AggregateScope;
use super::chain::{Chain, ChainStage, Lateness, OpenWindow};
use super::graph::{column, count, hidden};
use super::items::RecordItem;
use super::record::shape::RecordShape;
use super::source::from::argument;
use crate::ast::{Arg, AstOp, ExprKind, Ident};
use crate::describe::duration;
use crate::diagnostic::Diagnostic;
use crate::plan::{Aggregate, AggregateCall, AggregateFn, ColumnDef, DAY, Expr, Key, MessageFormat, Node, Op, Window};
use crate::value::Type;

/// The `empty:` that E0824 suggests spans this many windows.
const SUGGESTED_EMPTY_WINDOWS: i64 = 10;

impl Chain<'_, '_> {
    pub(super) fn window(&mut self, word: &Ident, args: &[Arg]) {
        if self.stage != ChainStage::Before {
            let problem =
                Diagnostic::new("E0501", word.span, "a stream has one window, and its aggregate comes after it");
            self.expressions.report(problem.help("add a second stream that reads this one"));
            return;
        }
        let bounds = self.bounds(word, args);
        let keys = self.partition.as_mut().map(|partition| {
            partition.used = true;
            partition.keys.clone()
        });
        let keys = keys.unwrap_or_default();
        let key: Vec<Key> = keys.iter().map(|(key, _)| key.clone()).collect();
        if matches!(bounds, Some(Window::WhileSame { .. } | Window::LimitedSession { .. })) {
            self.reorder(word, &key);
        }
        let from_start = bounds.is_some() && self.starts_with_watermark(args, &key);
        let is_by_time = !matches!(bounds, Some(Window::Count { .. }));
        let is_whole = self.follows("aggregate") || self.follows("having");
        self.revises = self.corrects
            || is_by_time && is_whole && !key.is_empty() && self.has_key_clocks() && !self.expressions.has_v5_rules();
        let op = Op::Window {
            window: bounds.clone().unwrap_or(Window::Count { size: 1, slide: 1 }),
            key,
            empty: bounds.as_ref().and_then(|bounds| self.empty(bounds, args)),
            from_start,
            aggregate: None,
            allowed_lateness: 0,
            releases_again: false,
        };
        let before = self.record.clone();
        self.push_passthrough(op, word.span);
        let window = self.record.node;
        if !matches!(bounds, Some(Window::Count { .. })) {
            self.warn_on_arrival_time(word);
            if let Some(span) = self.late_source {
                super::source::report_late_input(self.expressions, span);
            }
            self.graph.need_late(before.node);
            // Keep an earlier sequence or join as the source of late records, because its outputs are never behind the
            // watermark.
            self.late.get_or_insert(Lateness { operator: window, record: before });
        }
        self.record.revised = self.revises;
        self.window = Some(OpenWindow { node: self.record.node, bounds, keys });
        self.stage = ChainStage::Windowed;
        self.record.windowed = true;
    }

    /// W0504: an event-time operator over a declared event without a time field.
    fn warn_on_arrival_time(&mut self, word: &Ident) {
        let Some(event) = self.event.clone() else { return };
        let Some(declared) = self.expressions.declared().event(&event) else { return };
        let timed = declared.fields.iter().any(|(name, ty)| *ty == Type::Time || super::TIME_NAMES.contains(&&**name));
        let named = self.subscriptions.iter().any(|of| {
            of.time_field.is_some()
                || of.computed_time.is_some()
                || of.by_arrival
                || self.codec_of(&of.form).is_some_and(|codec| codec.has_times)
        });
        if !timed && !named {
            let message = format!(
                "records without a timestamp use their arrival time here: {event} has no time field, so a replay can differ"
            );
            let problem = Diagnostic::new("W0504", word.span, message);
            let is_text =
                self.subscriptions.iter().any(|of| of.event == event && of.form.format == MessageFormat::Text);
            let help =
                if is_text { super::lints::TIME_OF_TEXT } else { "declare the time field: `timestamp: timestamp`" };
            self.expressions.report(problem.help(help));
        }
    }

    pub(super) fn aggregate(&mut self, word: &Ident, args: &[Arg]) {
        if self.stage == ChainStage::Aggregated {
            let problem = Diagnostic::new("E0501", word.span, "a stream has one aggregate");
            self.expressions.report(problem.help("add a second stream that reads this one"));
            return;
        }
        let windowed = self.stage == ChainStage::Windowed;
        if !windowed && !self.has_unknown_ops {
            let problem = Diagnostic::new("W0501", word.span, "aggregate without window: a running result per record");
            self.expressions.report(problem.help("put .window(…) before it for one result per window"));
        }
        let keys = self.state_keys();
        let items = self.named_items(args, implicit_count_name);
        let mut scope = AggregateScope::new(self.graph, &self.record, &keys, windowed || self.has_unknown_ops);
        let mut shape = RecordShape::default();
        let mut columns: Vec<(ColumnDef, Expr)> = Vec::new();
        for (index, (key, ty)) in (0..).zip(&keys) {
            shape.fields.insert(key.name.clone(), ty.clone());
            columns.push((column(key.name.clone(), ty.clone()), Expr::Key(index)));
        }
        for RecordItem { name, arg } in items {
            let typed = self.expressions.check(&arg.value, &mut scope);
            shape.fields.insert(name.name.clone(), typed.ty.clone());
            let keep_null = arg.value.kind == ExprKind::Null;
            let def = ColumnDef { keep_null, ..column(name.name.clone(), typed.ty) };
            match columns.iter_mut().find(|(def, _)| def.name == name.name) {
                Some(replaced) => *replaced = (def, typed.expr),
                None => columns.push((def, typed.expr)),
            }
        }
        let mut calls = scope.calls;
        if !shape.fields.contains_key("_partition") {
            shape.fields.insert("_partition".into(), Type::Str);
            columns.push((column("_partition".into(), Type::Str), Expr::Partition));
        }
        let defs: Vec<ColumnDef> = columns.iter().map(|(def, _)| def.clone()).collect();
        for (def, bound) in self.carried_bounds(&defs) {
            // Use the value from the last match.
            let call = Expr::Aggregate(u32::try_from(calls.len()).unwrap_or(u32::MAX));
            calls.push(AggregateCall { function: AggregateFn::Last, argument: Some(bound) });
            columns.push((def, call));
        }
        if self.has_empty_windows()
            && calls.iter().any(|call| call.function.holds_values())
            && self.expressions.omits_repair()
        {
            let window = self.window.as_ref().map(|window| &mut self.graph.nodes[window.node as usize].op);
            if let Some(Op::Window { empty, .. }) = window {
                *empty = None;
            }
        }
        if self.has_empty_windows() && !calls.contains(&AggregateCall::LATEST_TIME) {
            calls.push(AggregateCall::LATEST_TIME);
        }
        columns.extend(self.revision(&shape));
        let has_keyed = self.follows("remember") || self.follows("alarm") || self.follows_selection();
        let kept_keys = has_keyed.then(|| output_keys(&keys, &mut columns));
        let (columns, items): (Vec<ColumnDef>, Vec<Expr>) = columns.into_iter().unzip();
        self.add_aggregate(word, Aggregate { calls, items }, keys.into_iter().map(|(key, _)| key).collect(), columns);
        if let Some((partition, keys)) = self.partition.as_mut().zip(kept_keys) {
            (partition.keys, partition.after_window) = (keys, false);
        }
        let node = self.record.node;
        self.replace(node, shape, Some(self.ast.name.name.clone()));
        self.stage = ChainStage::Aggregated;
    }

    pub(super) fn has_empty_windows(&self) -> bool {
        let window = self.window.as_ref().map(|window| &self.graph.nodes[window.node as usize].op);
        matches!(window, Some(Op::Window { empty: Some(_), .. }))
    }

    /// Checks `empty:`, held values and reordering, which make a result depend on earlier windows (E0505, E0508, E0824).
    pub(super) fn check_continuity(&mut self) {
        let Some(window) = self.window.as_ref().filter(|_| !self.has_unknown_ops) else { return };
        let nodes = &self.graph.nodes[window.node as usize..];
        let Op::Window { aggregate, empty, .. } = &nodes[0].op else { return };
        let holding = nodes.iter().find_map(|node| match &node.op {
            Op::Window { aggregate: Some(of), .. } | Op::AggregateReleased { aggregate: of, .. } => {
                of.holding_function()
            }
            _ => None,
        });
        let reorders = |late: &Lateness| matches!(self.graph.nodes[late.operator as usize].op, Op::Reorder { .. });
        let what = match (empty, holding) {
            _ if !nodes[0].op.is_time_window() => return,
            (Some(_), _) => "empty:",
            (None, Some(function)) => function,
            (None, None) if self.late.as_ref().is_some_and(reorders) => ".remember with out_of_order",
            (None, None) => return,
        };
        if aggregate.is_none() && (empty.is_some() || holding.is_some()) {
            let message = format!("{what} needs an .aggregate directly after the window");
            let help = "move other operators before the window, or filter in the function: count(where: …); \
                        window_start and window_end cannot be used in its arguments";
            self.expressions.report(Diagnostic::new("E0505", nodes[0].span, message).help(help));
        } else if let Some((word, _)) = self.allowed_lateness {
            let problem = Diagnostic::new("E0508", word, format!(".allowed_lateness cannot be combined with {what}"));
            self.expressions.report(problem.help("raise out_of_order instead"));
        } else if let Some(problem) = missing_empty(&nodes[0])
            && !self.ast.ops.iter().any(|op| matches!(op, AstOp::Call(word, args) if &*word.name == "window" && argument(args, "empty").is_some()))
        {
            self.expressions.report(problem);
        }
    }

    /// Makes corrections re-emit the window's whole content.
    pub(super) fn releases_again(&mut self) {
        let window = self.window.as_ref().map(|window| &mut self.graph.nodes[window.node as usize].op);
        if let Some(Op::Window { releases_again, .. }) = window {
            *releases_again = true;
        }
    }

    /// The keys of the last `partition_by`, else the window's.
    pub(super) fn state_keys(&mut self) -> Vec<(Key, Type)> {
        let windowed = self.stage == ChainStage::Windowed;
        if let Some(partition) = self.partition.as_mut().filter(|partition| !windowed || partition.after_window) {
            partition.used = true;
            return partition.keys.clone();
        }
        self.window.as_ref().map(|window| window.keys.clone()).unwrap_or_default()
    }

    fn add_aggregate(&mut self, word: &Ident, aggregate: Aggregate, key: Vec<Key>, columns: Vec<ColumnDef>) {
        let layout = self.graph.closed(columns);
        let own_keys = self.partition.as_ref().is_some_and(|partition| partition.after_window);
        let op = match &self.window {
            Some(window) if window.node == self.record.node && !own_keys && !reads_window(&aggregate) => {
                let node = &mut self.graph.nodes[window.node as usize];
                if let Op::Window { aggregate: fused, .. } = &mut node.op {
                    *fused = Some(aggregate);
                }
                node.layout = layout;
                return;
            }
            Some(_) => {
                self.releases_again();
                Op::AggregateReleased { key, aggregate }
            }
            None => Op::AggregateRunning { key, aggregate },
        };
        self.record.node = self.graph.add(op, vec![self.record.node], layout, self.stream, word.span);
    }
}

/// E0824: a total over time lacks the windows in which its value does not change.
fn missing_empty(node: &Node) -> Option<Diagnostic> {
    let Op::Window { window, aggregate: Some(aggregate), empty: None, .. } = &node.op else { return None };
    let mut functions = aggregate.calls.iter().map(|call| call.function);
    let total = functions.find(|function| matches!(function, AggregateFn::TimeIn | AggregateFn::Integral(_)))?;
    let size = match window {
        Window::Time { size, .. } => *size,
        Window::Calendar(calendar) => calendar.period.length().1,
        _ => return None,
    };
    let span = size.saturating_mul(SUGGESTED_EMPTY_WINDOWS);
    let suggested = if span > DAY { span / DAY * DAY } else { span };
    let message = format!(
        "a window without records has no result, so {} would miss a value that holds for a whole window",
        total.properties().names[0]
    );
    let help = format!(
        "add the longest time for which a key may be silent: .window(…, empty: {}), or empty: 0s to leave such windows out",
        duration(suggested)
    );
    Some(Diagnostic::new("E0824", node.span, message).help(help))
}

/// Returns the keys of an aggregate in terms of its results. A key that an item replaces gets a hidden column.
fn output_keys(keys: &[(Key, Type)], columns: &mut Vec<(ColumnDef, Expr)>) -> Vec<(Key, Type)> {
    let output_key = |((key, ty), part): (&(Key, Type), u32)| {
        let index = columns.iter().position(|(_, item)| *item == Expr::Key(part)).unwrap_or_else(|| {
            columns.push((ColumnDef { hidden: true, ..column(hidden(&key.name).into(), ty.clone()) }, Expr::Key(part)));
            columns.len() - 1
        });
        (Key { name: key.name.clone(), value: Expr::Column(count(index)) }, ty.clone())
    };
    keys.iter().zip(0..).map(output_key).collect()
}

/// Returns whether an argument reads the window's bounds or revision, which exist only after the window fires.
fn reads_window(aggregate: &Aggregate) -> bool {
    let found = std::cell::Cell::new(false);
    let note = |expr: &Expr| {
        found.set(found.get() || matches!(expr, Expr::WindowStart | Expr::WindowEnd | Expr::Revision));
        None
    };
    for argument in aggregate.calls.iter().filter_map(|call| call.argument.as_ref()) {
        argument.map(&note);
    }
    found.get()
}

/// Returns the implicit name `count` for `count()`.
pub(super) fn implicit_count_name(arg: &Arg) -> Option<Ident> {
    match &arg.value.kind {
        ExprKind::Call(name, args) if &*name.name == "count" && super::aggregate::call::arity(args) == 0 => {
            Some(name.clone())
        }
        _ => None,
    }
}
