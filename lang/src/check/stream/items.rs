//! Operators that make new records or keys: select, emit, process, partition_by.

use super::chain::{Chain, ChainStage, PartitionClause, implicit_name};
use super::graph::{Graph, column, hidden};
use super::record::RecordScope;
use super::record::shape::RecordShape;
use crate::ast::{Arg, ExprKind, Ident};
use crate::check::expression::ProcessCall;
use crate::diagnostic::Diagnostic;
use crate::plan::{ColumnDef, Expr, Key, Op};
use crate::value::Type;
use std::collections::HashSet;
use std::sync::Arc;

/// An item of a new record.
pub(super) struct RecordItem<'i> {
    pub name: Ident,
    pub arg: &'i Arg,
}

impl Chain<'_, '_> {
    /// Names the items. Reports E0304 for an unnamed item and E0217 for a duplicate.
    pub(super) fn named_items<'i>(
        &mut self,
        args: &'i [Arg],
        default: impl Fn(&Arg) -> Option<Ident>,
    ) -> Vec<RecordItem<'i>> {
        let mut items: Vec<RecordItem> = Vec::new();
        let mut names: HashSet<Arc<str>> = HashSet::new();
        for arg in args {
            let Some(name) = arg.name.clone().or_else(|| implicit_name(&arg.value)).or_else(|| default(arg)) else {
                let problem = Diagnostic::new("E0304", arg.value.span, "name this item");
                self.expressions.report(problem.help("write `name: …`"));
                items.push(RecordItem { name: Ident { name: "".into(), span: arg.value.span }, arg });
                continue;
            };
            if !names.insert(name.name.clone()) {
                let message = format!("field {} is given twice", name.name);
                self.expressions.report(Diagnostic::new("E0217", name.span, message).help("rename one of them"));
            }
            let end = args.last().map_or(0, |last| last.value.span.end);
            self.expressions.quotients.define_field(&name.name, arg.value.span, end);
            items.push(RecordItem { name, arg });
        }
        items
    }

    /// Adds a projection to these items. `event` is the new event type.
    fn project(&mut self, word: &Ident, args: &[Arg], event: Option<Arc<str>>) {
        let mut columns: Vec<ColumnDef> = Vec::new();
        let mut exprs: Vec<Expr> = Vec::new();
        let mut shape = RecordShape::default();
        for RecordItem { name, arg } in self.named_items(args, |_| None) {
            let typed = self.check(&arg.value);
            shape.fields.insert(name.name.clone(), typed.ty.clone());
            let keep_null = arg.value.kind == ExprKind::Null;
            columns.push(ColumnDef { keep_null, ..column(name.name, typed.ty) });
            exprs.push(typed.expr);
        }
        if let Some((def, expr)) = self.revision(&shape) {
            columns.push(def);
            exprs.push(expr);
        }
        self.keep_keys(&mut columns, &mut exprs);
        for (column, expr) in self.carried_bounds(&columns) {
            columns.push(column);
            exprs.push(expr);
        }
        let layout = self.graph.closed(columns);
        let inputs = vec![self.record.node];
        let ty = event.clone().or_else(|| self.record.event.clone());
        let node = self.graph.add(Op::Project { items: exprs, event }, inputs, layout, self.stream, word.span);
        self.replace(node, shape, ty);
    }

    /// Carries keys as hidden columns to the downstream window and aggregate.
    fn keep_keys(&mut self, columns: &mut Vec<ColumnDef>, exprs: &mut Vec<Expr>) {
        self.each_needed_key(|_, key, ty| {
            let index = u32::try_from(columns.len()).unwrap_or(u32::MAX);
            // The space keeps the name from clashing with an identifier.
            let name = format!("{} {index}", key.name).into();
            columns.push(ColumnDef { hidden: true, ..column(name, ty.clone()) });
            exprs.push(std::mem::replace(&mut key.value, Expr::Column(index)));
        });
    }

    /// Calls `take` for each key that downstream operators need.
    pub(super) fn each_needed_key(&mut self, mut take: impl FnMut(&mut Graph, &mut Key, &Type)) {
        let windowed = self.stage == ChainStage::Windowed;
        let compares_windows = windowed && self.corrects && self.follows("distinct");
        if !self.follows_keyed() && !compares_windows {
            return;
        }
        let window_keys = self.window.as_mut().filter(|_| windowed).map(|window| &mut window.keys);
        let pending = self.partition.as_mut().filter(|partition| partition.after_window == windowed);
        let pending = pending.map(|partition| &mut partition.keys);
        for (key, ty) in window_keys.into_iter().chain(pending).flatten() {
            take(self.graph, key, ty);
        }
    }

    pub(super) fn select(&mut self, word: &Ident, args: &[Arg]) {
        self.project(word, args, None);
    }

    pub(super) fn emit(&mut self, word: &Ident, ty: Option<&Ident>, args: &[Arg]) {
        let (hints, items): (Vec<Arg>, Vec<Arg>) = args.iter().cloned().partition(|arg| self.is_hint(arg));
        for hint in &hints {
            self.context_name(&hint.value);
        }
        if items.is_empty() && ty.is_none() {
            self.warn_on_empty_emit(word);
        }
        let event = ty.map_or(&self.ast.name.name, |ty| &ty.name).clone();
        self.project(word, &items, Some(event));
        self.has_output = true;
        self.push_passthrough(Op::Emit, word.span);
    }

    /// Returns whether `arg` is the scheduling hint `context: c`. If `c` is a known field and not a context, it is an
    /// ordinary item.
    fn is_hint(&self, arg: &Arg) -> bool {
        let ExprKind::Name(value) = &arg.value.kind else { return false };
        let is_field =
            self.record.shape.fields.contains_key(value) || self.expressions.declared().global(value).is_some();
        let known = self.expressions.declared().is_context(value) || !is_field;
        arg.name.as_ref().is_some_and(|name| &*name.name == "context") && known
    }

    pub(super) fn process(&mut self, word: &Ident, args: &[Arg]) {
        self.processed = true;
        let mut columns = Vec::new();
        let mut carried = Vec::new();
        self.keep_keys(&mut columns, &mut carried);
        for (def, value) in self.carried_bounds(&[]) {
            columns.push(ColumnDef { name: hidden(&def.name).into(), ..def });
            carried.push(value);
        }
        let bound = self.bind(word, &["function"], 1, args);
        let call = bound.args[0].and_then(|arg| {
            let mut scope = RecordScope { graph: self.graph, record: &self.record };
            self.expressions.process_call(&arg.value, &mut scope)
        });
        let is_valid = call.is_some();
        let ProcessCall { function, args, fields } = call.unwrap_or_default();
        let layout = self.graph.open_with(columns);
        let op = Op::Process { function, args, carried };
        let node = self.graph.add(op, vec![self.record.node], layout, self.stream, word.span);
        self.replace(node, RecordShape { open: true, ..RecordShape::of(fields) }, Some(self.ast.name.name.clone()));
        if !is_valid {
            self.invalidate_shape();
        }
    }

    pub(super) fn partition_by(&mut self, word: &Ident, args: &[Arg]) {
        if args.is_empty() {
            let problem = Diagnostic::new("E0303", word.span, "partition_by takes at least 1 argument, found 0");
            self.expressions.report(problem.help("name the key field: .partition_by(sensor_id)"));
        }
        self.drop_partition();
        self.refuse_partial_keys(args);
        let keys = self.keys(args);
        let behind_window = self.stage == ChainStage::Windowed;
        self.partition = Some(PartitionClause {
            keys,
            word: word.span,
            used: args.is_empty(),
            after_window: behind_window,
            args: args.to_vec(),
        });
    }

    pub(super) fn keys(&mut self, args: &[Arg]) -> Vec<(Key, Type)> {
        let mut keys: Vec<(Key, Type)> = Vec::new();
        for RecordItem { name, arg } in self.named_items(args, |_| None) {
            self.expressions.quotients.need_integer(arg.value.span, "a key");
            let typed = self.check(&arg.value);
            let ty = super::aggregate::key_type(&typed.ty);
            keys.push((Key { name: name.name, value: typed.expr }, ty));
        }
        keys
    }
}
