//! Sequence partition keys. They come from the pattern, from `.partition_by` between the arrows, or from the first one
//! after them, unless it reads an alias.

use super::{DraftSequence, SequenceInput};
use crate::ast::{Arg, AstExpr, AstOp, ExprKind, Ident, PatternDecl, StreamDecl};
use crate::check::stream::Streams;
use crate::check::stream::chain::{Chain, PartitionClause, implicit_name};
use crate::check::stream::record::mentions;
use crate::check::stream::record::{RecordScope, StreamRecord};
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::{ENRICH_FIELDS, Expr, SequenceKey};
use crate::value::{Type, Value};
use std::sync::Arc;

/// The maximum number of keys in a sequence. Each key has one expression per input.
const MAX_SEQUENCE_KEYS: usize = 64;

impl<'s, 'a: 's> Streams<'s, 'a> {
    /// Checks a sequence's keys, once all its inputs are known.
    pub fn sequence_keys(
        &mut self,
        ast: &StreamDecl,
        pattern: Option<&PatternDecl>,
        draft: &mut DraftSequence,
    ) -> Vec<SequenceKey> {
        let mut keys: Vec<SequenceKey> = Vec::new();
        let pattern_keys = pattern.iter().flat_map(|pattern| pattern.partition.iter().flat_map(|(_, keys)| keys));
        for key in pattern_keys {
            let found = self.pattern_key(key, draft);
            let name = implicit_name(&key.value).expect("the parser accepts only fields");
            self.add_key(&name, found, draft, &mut keys);
        }
        draft.matched.key_operators = self.key_operators(ast, draft);
        for index in draft.matched.key_operators.clone() {
            let AstOp::Call(word, args) = &ast.ops[index] else { continue };
            if args.is_empty() {
                let problem = Diagnostic::new("E0303", word.span, "partition_by takes at least 1 argument, found 0");
                self.expressions.report(problem.help("name the key field: .partition_by(sensor_id)"));
            }
            for arg in args {
                let found = match &arg.value.kind {
                    ExprKind::Name(name) if self.expressions.declared().global(name).is_none() => {
                        self.plain_key(&Ident { name: name.clone(), span: arg.value.span }, draft)
                    }
                    _ => self.computed_key(arg, draft),
                };
                let Some(name) = arg.name.clone().or_else(|| implicit_name(&arg.value)) else {
                    let problem = Diagnostic::new("E0304", arg.value.span, "name this item");
                    self.expressions.report(problem.help("write `name: …`"));
                    continue;
                };
                self.add_key(&name, found, draft, &mut keys);
            }
        }
        keys
    }

    /// Returns the `.partition_by` operators that key the sequence itself: those between the arrows, or the first one
    /// after them.
    fn key_operators(&self, ast: &StreamDecl, draft: &DraftSequence) -> Vec<usize> {
        let last_arrow = ast.ops.iter().rposition(|op| matches!(op, AstOp::Then(..)));
        let mut found = Vec::new();
        let mut replaced = false;
        for (index, op) in ast.ops.iter().enumerate() {
            let AstOp::Call(word, args) = op else {
                replaced |= matches!(op, AstOp::EmitAs { .. });
                continue;
            };
            let precedes_summary = super::summary::position(ast).is_some_and(|summary| index < summary);
            replaced |= !precedes_summary
                && matches!(&*word.name, "emit" | "select" | "aggregate" | "process" | "window" | "remember" | "alarm");
            if &*word.name != "partition_by" {
                continue;
            }
            let inside = precedes_summary || last_arrow.is_some_and(|last| index < last);
            let first_after = found.is_empty() && !replaced;
            if inside || (first_after && self.reads_events(args, &ast.ops[..index], draft)) {
                found.push(index);
            }
        }
        found
    }

    /// Returns whether keys that follow the steps and the operators `before` read the incoming events, not the match.
    fn reads_events(&self, keys: &[Arg], before: &[AstOp], draft: &DraftSequence) -> bool {
        let reads_any =
            |is_alias: &dyn Fn(&Arc<str>) -> bool| keys.iter().any(|key| mentions::reads_alias(&key.value, is_alias));
        let is_step = |name: &Arc<str>| {
            draft.matched.find(name).is_some() || draft.inputs.iter().any(|input| input.names.contains(name))
        };
        let is_known_to_match = |name: &Arc<str>| {
            is_step(name)
                || draft.matched.has_field(name)
                || draft.matched.match_bound(name).is_some()
                || name.starts_with("_count_")
                || &**name == "_partition"
                || self.expressions.declared().global(name).is_some()
                || before.iter().any(|op| adds_field(op, name))
        };
        // `x.f` can be a nested field of the event or of the match. It is the event's if the keys do not resolve
        // against the match.
        let mut names = keys.iter().flat_map(|key| mentions::free_names(&key.value));
        !reads_any(&|_| true) || !reads_any(&is_step) && !names.all(is_known_to_match)
    }

    /// A key of `partition by`.
    pub fn pattern_key(&mut self, key: &Arg, draft: &DraftSequence) -> (Vec<Expr>, Type) {
        match &key.value.kind {
            ExprKind::Name(name) => self.plain_key(&Ident { name: name.clone(), span: key.value.span }, draft),
            _ => self.computed_key(key, draft),
        }
    }

    fn add_key(
        &mut self,
        name: &Ident,
        found: (Vec<Expr>, Type),
        draft: &mut DraftSequence,
        keys: &mut Vec<SequenceKey>,
    ) {
        if keys.len() == MAX_SEQUENCE_KEYS {
            let message = format!("a sequence with more than {MAX_SEQUENCE_KEYS} keys is not supported yet");
            self.expressions.report(Diagnostic::new("E0900", name.span, message));
        }
        if keys.len() >= MAX_SEQUENCE_KEYS {
            return;
        }
        if keys.iter().any(|key| key.name == name.name) {
            let problem = Diagnostic::new("E0217", name.span, format!("field {} is given twice", name.name));
            self.expressions.report(problem.help("rename one of them"));
        }
        let (values, ty) = found;
        draft.matched.keys.push((name.name.clone(), ty));
        keys.push(SequenceKey { name: name.name.clone(), values });
    }

    /// A plain key must be a field of every declared type involved.
    fn plain_key(&mut self, key: &Ident, draft: &DraftSequence) -> (Vec<Expr>, Type) {
        let mut values = Vec::with_capacity(draft.inputs.len());
        let mut ty = None;
        self.expressions.quotients.need_integer_field(key);
        for input in &draft.inputs {
            let Some(own) = input.shape.field_type(&key.name) else {
                self.report_missing_key(key, input);
                break;
            };
            let column = self.graph.column(input.node, &key.name, &own);
            values.push(column.map_or(Expr::Const(Value::Null), Expr::Column));
            ty = Some(ty.map_or(own.clone(), |ty| types::join(ty, own)));
        }
        (values, crate::check::stream::aggregate::key_type(&ty.unwrap_or_default()))
    }

    fn report_missing_key(&mut self, key: &Ident, input: &SequenceInput) {
        let of = input.names.first().cloned().unwrap_or_default();
        let problem = Diagnostic::new("E0206", key.span, format!("{of} has no field {}", key.name));
        let help = self.expressions.did_you_mean(&key.name, || input.shape.fields.keys().collect());
        self.expressions.report(problem.help(help.unwrap_or_else(|| "declare it in the event".into())));
    }

    /// A computed key must be valid for every input type.
    fn computed_key(&mut self, arg: &Arg, draft: &DraftSequence) -> (Vec<Expr>, Type) {
        let mut values = Vec::with_capacity(draft.inputs.len());
        let mut ty = None;
        let error_count = self.expressions.error_count();
        self.expressions.quotients.need_integer(arg.value.span, "a key");
        for input in &draft.inputs {
            let record =
                StreamRecord { names: input.names.clone(), ..StreamRecord::new(input.node, input.shape.clone()) };
            let mut scope = RecordScope { graph: &mut self.graph, record: &record };
            let typed = self.expressions.check(&arg.value, &mut scope);
            if self.expressions.error_count() != error_count {
                break;
            }
            values.push(typed.expr);
            ty = Some(ty.map_or(typed.ty.clone(), |ty| types::join(ty, typed.ty)));
        }
        (values, crate::check::stream::aggregate::key_type(&ty.unwrap_or_default()))
    }
}

impl Chain<'_, '_> {
    /// Keeps a sequence's keys, which are fields of its matches, as the keys of a later window or aggregate.
    pub fn keep_sequence_keys(&mut self, op: &AstOp) {
        let AstOp::Call(word, args) = op else { return };
        if &*word.name != "partition_by" || !self.follows_keyed() {
            return;
        }
        let names = args.iter().filter_map(|arg| arg.name.clone().or_else(|| implicit_name(&arg.value)));
        let fields = names.map(|name| Arg { name: None, value: read(name) });
        let mut args = self.partition.take().map(|partition| partition.args).unwrap_or_default();
        args.extend(fields);
        let keys = self.keys(&args);
        self.partition = Some(PartitionClause { keys, word: word.span, used: true, after_window: false, args });
    }
}

fn read(name: Ident) -> AstExpr {
    AstExpr { kind: ExprKind::Name(name.name), span: name.span }
}

/// Returns whether `.lookup` or `.enrich` adds a field of this name.
fn adds_field(op: &AstOp, name: &Arc<str>) -> bool {
    let AstOp::Call(word, args) = op else { return false };
    let is_named = |item: &AstExpr| matches!(&item.kind, ExprKind::Name(field) | ExprKind::Str(field) if field == name);
    let lists = |arg: &Arg| matches!(&arg.value.kind, ExprKind::Array(items) if items.iter().any(is_named));
    match &*word.name {
        "lookup" => args.first().and_then(|table| table.name.as_ref()).is_some_and(|alias| alias.name == *name),
        "enrich" => args.iter().any(lists) || ENRICH_FIELDS.contains(&&**name),
        _ => false,
    }
}
