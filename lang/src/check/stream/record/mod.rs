//! The scope of a stream's records: fields, aliases and window bounds.

pub(super) mod composite;
pub(super) mod conjuncts;
pub(super) mod extension;
pub(super) mod match_scope;
pub(super) mod match_shape;
pub(super) mod mentions;
pub(super) mod shape;

use super::aggregate::call::{arity, is_aggregate};
use super::graph::Graph;
use super::lints::refuse_absent_field;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::Expressions;
use crate::check::name_log::PLACEHOLDER;
use crate::check::scope::{Object, Resolution, Scope, TypedExpr};
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::plan::{Expr, MessageProperty, NodeId};
use crate::span::Span;
use crate::value::{Type, Value};
use match_scope::MatchScope;
use match_shape::{MatchKind, MatchShape, REVISION};
use shape::RecordShape;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The static type of the records at one point in a stream.
#[derive(Clone, Debug)]
pub(super) struct StreamRecord {
    /// The node that produces the records.
    pub node: NodeId,
    /// The fields. For matches and join rows, only the added fields.
    pub shape: RecordShape,
    /// The names that refer to the record: alias, source and event type.
    pub names: Vec<Arc<str>>,
    /// Those of the names that only the records from some inputs of a merge have, with those inputs.
    pub partial_names: HashMap<Arc<str>, BTreeSet<usize>>,
    /// The fields that an input of a merge never has, with the name of that input.
    pub partial_fields: HashMap<Arc<str>, Arc<str>>,
    /// Names that went out of scope when the record was replaced.
    pub replaced: Vec<Arc<str>>,
    /// Whether `window_start` and `window_end` are defined.
    pub windowed: bool,
    /// The event type, if all records have the same one.
    pub event: Option<Arc<str>>,
    /// The parts of a sequence match or join row.
    pub matched: Option<Arc<MatchShape>>,
    /// Whether `match_start`, `match_end` and `match_duration_ms` are defined.
    pub matches: bool,
    /// Whether the records were matches before an invalid operator, so that their aliases are unknown.
    pub lost_match: bool,
    /// Whether `_revision` is defined.
    pub revised: bool,
    /// For the late records of a sequence or join: the stream's name and the possible fields, if all are known.
    pub late_fields: Option<Arc<(Arc<str>, RecordShape)>>,
}

impl StreamRecord {
    /// Describes a node's records, without aliases.
    pub fn new(node: NodeId, shape: RecordShape) -> StreamRecord {
        StreamRecord {
            node,
            shape,
            names: Vec::new(),
            partial_names: HashMap::new(),
            partial_fields: HashMap::new(),
            replaced: Vec::new(),
            windowed: false,
            event: None,
            matched: None,
            matches: false,
            lost_match: false,
            revised: false,
            late_fields: None,
        }
    }

    /// Returns whether the records are sequence matches or derived from them.
    pub fn derives_from_match(&self) -> bool {
        self.matches || self.matched.as_ref().is_some_and(|matched| matched.kind == MatchKind::Sequence)
    }

    /// Returns the fields that downstream streams see. Matches and join rows are flattened to `part_f`.
    pub fn into_shape(self) -> RecordShape {
        let Some(matched) = self.matched else { return self.shape };
        let mut shape = matched.shape();
        shape.fields.extend(self.shape.fields.iter().map(|(name, ty)| (name.clone(), ty.clone())));
        shape
    }
}

/// The first object number for added rows and keys.
const ADDED: u32 = 3 << 30;

/// Returns the index of the added field that `object` refers to, if any.
fn added(object: Object) -> Option<u32> {
    object.0.checked_sub(ADDED)
}

/// Resolves names against a stream's current record.
pub(super) struct RecordScope<'s> {
    pub graph: &'s mut Graph,
    pub record: &'s StreamRecord,
}

impl RecordScope<'_> {
    fn matched(&mut self) -> Option<MatchScope<'_>> {
        let matched = self.record.matched.as_deref()?;
        Some(MatchScope::new(self.graph, matched))
    }

    /// Turns an expression over the parts of a match or join row into one of its columns.
    fn composed(&mut self, found: Resolution, span: Span, expressions: &mut Expressions) -> Resolution {
        match found {
            Resolution::Value(typed) => Resolution::Value(self.composed_value(typed, span, expressions)),
            other => other,
        }
    }

    fn composed_value(&mut self, typed: TypedExpr, span: Span, expressions: &mut Expressions) -> TypedExpr {
        match typed.expr {
            Expr::Const(_) | Expr::EventTime => typed,
            _ => self.item(typed, span, expressions),
        }
    }

    /// Returns the column of a match or join row that computes `typed`.
    fn item(&mut self, typed: TypedExpr, span: Span, expressions: &mut Expressions) -> TypedExpr {
        let Some(matched) = self.record.matched.as_deref() else { return typed };
        if conjuncts::reads(&typed.expr).local {
            let message = "reading a parameter in an expression over captured events is not supported yet";
            expressions.report(Diagnostic::new("E0900", span, message));
            return expressions.error_expr();
        }
        if matched.summary == Some(match_shape::SummaryKind::Trends)
            && super::sequence::trends::reads_one_match(&typed.expr)
        {
            let problem =
                Diagnostic::new("E0404", span, "this describes a single match, and .trend_aggregate has merged them");
            expressions
                .report(problem.help("use an item of .trend_aggregate, such as count_events(b), or window_start"));
            return expressions.error_expr();
        }
        let column = self.graph.item(matched.composite, typed.expr, &typed.ty);
        let column = self.graph.lift(self.record.node, None, column);
        TypedExpr { expr: Expr::Column(column), ty: typed.ty }
    }

    pub fn name_of(&mut self, object: Object) -> Arc<str> {
        if let Some(number) = added(object) {
            return self.graph.added_field(number).name.clone();
        }
        match self.matched() {
            Some(matched) => matched.name_of(object),
            None => self.record.names[object.0 as usize].clone(),
        }
    }

    /// Reports E0213 if a bare name in a table join could be a field of several tables.
    fn is_ambiguous(&self, name: &Ident, expressions: &mut Expressions) -> bool {
        let rows = self.graph.rows_with(self.record.node, &name.name);
        if rows.len() > 1 {
            let candidates: Vec<String> =
                rows.iter().map(|row| format!("{}.{}", self.graph.added_field(*row).name, name.name)).collect();
            let problem =
                Diagnostic::new("E0213", name.span, format!("{} may be a field of several tables", name.name));
            expressions.report(problem.help(format!("say which: {}", candidates.join(" or "))));
        }
        rows.len() > 1
    }

    fn field(&mut self, name: &Arc<str>) -> Option<TypedExpr> {
        let ty = self.record.shape.fields.get(name)?.clone();
        let typed = self.column(name, ty)?;
        let is_computed = !self.graph.is_open(self.record.node);
        Some(if &**name == REVISION && is_computed { or_zero(typed) } else { typed })
    }

    fn column(&mut self, name: &Arc<str>, ty: Type) -> Option<TypedExpr> {
        let column = self.graph.column(self.record.node, name, &ty)?;
        Some(TypedExpr { expr: Expr::Column(column), ty })
    }

    /// Resolves `match_start`, `match_end` or `match_duration_ms`, from the match or from a carried column. All three
    /// are columns, because a window changes the record's event time.
    pub fn match_bound(&mut self, name: &Ident, expressions: &mut Expressions) -> Option<TypedExpr> {
        let ty = match &*name.name {
            "match_start" | "match_end" => Type::Time,
            "match_duration_ms" => Type::Int,
            _ => return None,
        };
        match self.record.matched.as_deref().map(|matched| matched.match_bound(&name.name)) {
            Some(bound) => bound.map(|bound| self.item(bound, name.span, expressions)),
            None if self.record.matches && !self.record.shape.fields.contains_key(&name.name) => {
                match self.graph.hidden_column(self.record.node, &name.name) {
                    Some(column) => Some(TypedExpr { expr: Expr::Column(column), ty }),
                    None => self.column(&name.name, ty),
                }
            }
            None => None,
        }
    }

    /// Resolves `event_time(alias)` where the alias is the current record.
    fn time_of(&self, name: &Ident, args: &[Arg]) -> Option<Resolution> {
        let [Arg { name: None, value: AstExpr { kind: ExprKind::Name(alias), .. } }] = args else { return None };
        let is_own_time = &*name.name == "event_time" && self.record.names.contains(alias);
        is_own_time.then(|| Resolution::Value(TypedExpr { expr: Expr::EventTime, ty: Type::Time }))
    }

    /// `topic()`, `key()`, `header("name")` and the like.
    fn property(&mut self, name: &Ident, args: &[Arg], expressions: &Expressions) -> Option<Resolution> {
        let property = match (&*name.name, args) {
            ("header", [Arg { name: None, value: AstExpr { kind: ExprKind::Str(header), .. } }]) => {
                MessageProperty::Header(header.clone())
            }
            (name, []) => MessageProperty::of_function(name)?,
            _ => return None,
        };
        if expressions.declared().global(&name.name).is_some() || expressions.is_user_function(&name.name) {
            return None;
        }
        self.graph.property(self.record.node, property).map(Resolution::Value)
    }

    /// Resolves `_revision` after the record has been replaced.
    fn carried(&self, name: &str) -> Option<TypedExpr> {
        match name {
            REVISION if self.record.revised => Some(or_zero(TypedExpr { expr: Expr::Revision, ty: Type::Int })),
            _ => None,
        }
    }

    /// Makes a value of a merged record null unless the record came through the input that `object` names.
    fn through(&mut self, object: Object, value: TypedExpr, expressions: &mut Expressions) -> TypedExpr {
        let name = &self.record.names[object.0 as usize];
        if !self.record.partial_names.contains_key(name) || expressions.has_v5_rules() {
            return value;
        }
        let Some(mark) = self.column(&super::graph::mark_of(name), Type::Bool) else { return value };
        TypedExpr { expr: Expr::If(mark.expr.into(), value.expr.into(), Expr::Const(Value::Null).into()), ..value }
    }

    fn open(&mut self, name: &Arc<str>) -> Option<TypedExpr> {
        if self.record.shape.open { self.column(name, Type::Any) } else { None }
    }
}

/// Defaults `_revision` to 0, because a first result has none.
fn or_zero(revision: TypedExpr) -> TypedExpr {
    let zero = Expr::Const(Value::Int(0));
    TypedExpr { expr: Expr::Coalesce(Box::new(revision.expr), Box::new(zero)), ..revision }
}

/// Resolves `window_start` or `window_end`.
pub(super) fn window_bound(name: &str) -> Option<TypedExpr> {
    match name {
        "window_start" => Some(TypedExpr { expr: Expr::WindowStart, ty: Type::Time }),
        "window_end" => Some(TypedExpr { expr: Expr::WindowEnd, ty: Type::Time }),
        _ => None,
    }
}

impl Scope for RecordScope<'_> {
    fn name(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution {
        if let Some(number) = self.graph.find_added(self.record.node, &name.name) {
            return match self.graph.added_field(number).members {
                Some(_) => Resolution::Object(Object(ADDED + number)),
                None => Resolution::Value(self.graph.added_value(self.record.node, number)),
            };
        }
        if self.record.shape.fields.contains_key(&name.name) && self.is_ambiguous(name, expressions) {
            return Resolution::Invalid;
        }
        let hidden = self.record.matched.as_ref().is_some_and(|matched| matched.find(&name.name).is_some());
        if let Some(bound) = self.match_bound(name, expressions).filter(|_| !hidden) {
            return Resolution::Value(bound);
        }
        if let Some(mut matched) = self.matched() {
            let found = matched.name(name, expressions);
            if found != Resolution::Unknown {
                return self.composed(found, name.span, expressions);
            }
        }
        if let Some(position) = self.record.names.iter().position(|known| *known == name.name) {
            return Resolution::Object(Object(u32::try_from(position).unwrap_or(u32::MAX)));
        }
        if let Some(field) = self.field(&name.name) {
            return Resolution::Value(field);
        }
        if let Some(bound) = window_bound(&name.name).filter(|_| self.record.windowed) {
            return Resolution::Value(bound);
        }
        if let Some(carried) = self.carried(&name.name) {
            return Resolution::Value(carried);
        }
        let hides_global = expressions.declared().global(&name.name).is_some();
        if self.record.replaced.contains(&name.name) && !hides_global {
            let message = format!("{} is not visible here: an earlier operator replaced the record", name.name);
            let help = format!("keep the fields you need: .select(x: {}.x)", name.name);
            expressions.report(Diagnostic::new("E0214", name.span, message).help(help));
            return Resolution::Invalid;
        }
        Resolution::Unknown
    }

    fn open_field(&mut self, name: &Ident, expressions: &mut Expressions) -> Resolution {
        if let Some(mut matched) = self.matched() {
            let found = matched.open_field(name, expressions);
            return self.composed(found, name.span, expressions);
        }
        if self.is_ambiguous(name, expressions) {
            return Resolution::Invalid;
        }
        refuse_absent_field(self.record, name, expressions);
        self.open(&name.name).map_or(Resolution::Unknown, Resolution::Value)
    }

    fn object(&mut self, object: Object, called: &AstExpr, expressions: &mut Expressions) -> TypedExpr {
        if let Some(number) = added(object) {
            return self.graph.added_value(self.record.node, number);
        }
        if let Some(mut matched) = self.matched() {
            let typed = matched.object(object, called, expressions);
            return self.composed_value(typed, called.span, expressions);
        }
        let name = self.record.names[object.0 as usize].clone();
        if let Some(field) = self.field(&name) {
            return field;
        }
        self.graph.need_whole(self.record.node);
        let shape = &self.record.shape;
        let ty = if shape.open {
            types::open_map()
        } else {
            let fields = shape.fields.iter().map(|(name, ty)| (name.clone(), ty.clone())).collect();
            Type::Record(name, Arc::new(fields))
        };
        self.through(object, TypedExpr { expr: Expr::Record, ty }, expressions)
    }

    fn member(&mut self, object: Object, name: &Ident, expressions: &mut Expressions) -> Resolution {
        if let Some(number) = added(object) {
            if let Some(shape) = self.graph.added_field(number).members.as_ref().filter(|_| *name.name == *PLACEHOLDER)
            {
                expressions.did_you_mean(&name.name, || shape.fields.keys().collect());
            }
            return self
                .graph
                .added_member(self.record.node, number, &name.name)
                .map_or(Resolution::Unknown, Resolution::Value);
        }
        if let Some(mut matched) = self.matched() {
            let found = matched.member(object, name, expressions);
            return self.composed(found, name.span, expressions);
        }
        if let Some(field) = self.field(&name.name).or_else(|| self.open(&name.name)) {
            return Resolution::Value(self.through(object, field, expressions));
        }
        let of = &self.record.names[object.0 as usize];
        let known: Vec<Arc<str>> = self.record.shape.fields.keys().cloned().collect();
        let problem = Diagnostic::new("E0206", name.span, format!("{of} has no field {}", name.name));
        let help = expressions.did_you_mean(&name.name, || known);
        expressions.report(problem.help(help.unwrap_or_else(|| "declare it in the event".into())));
        Resolution::Invalid
    }

    fn index(&mut self, object: Object, index: &AstExpr, expressions: &mut Expressions) -> Resolution {
        if added(object).is_some() {
            return Resolution::Unknown;
        }
        match self.matched() {
            Some(mut matched) => {
                let found = matched.index(object, index, expressions);
                self.composed(found, index.span, expressions)
            }
            None => match &index.kind {
                // A field whose name is not an identifier. Unknown names fall back to indexing the record as a map.
                ExprKind::Str(name) if !name.ends_with(' ') => {
                    let field = self.field(name).or_else(|| self.open(name));
                    field.map_or(Resolution::Unknown, |field| {
                        Resolution::Value(self.through(object, field, expressions))
                    })
                }
                _ => Resolution::Unknown,
            },
        }
    }

    fn call(&mut self, name: &Ident, args: &[Arg], span: Span, expressions: &mut Expressions) -> Option<Resolution> {
        let Some(matched) = self.record.matched.as_deref() else {
            let is_replaced = expressions.declared().function(&name.name).is_some();
            let takes_alias = is_aggregate(&name.name, arity(args)) || &*name.name == "event_time";
            return if is_replaced {
                None
            } else if self.record.lost_match && takes_alias {
                Some(Resolution::Invalid)
            } else {
                self.time_of(name, args).or_else(|| self.property(name, args, expressions))
            };
        };
        if matched.kind == MatchKind::Sequence
            && args.iter().any(|arg| mentions::lambda_reads_kleene(&arg.value, matched))
        {
            // A lambda that reads captured events through its parameter must be evaluated in the sequence operator.
            let call = AstExpr { kind: ExprKind::Call(name.clone(), args.to_vec()), span };
            let typed = expressions.check(&call, &mut MatchScope::new(self.graph, matched));
            return Some(Resolution::Value(self.composed_value(typed, span, expressions)));
        }
        let found = self.matched()?.call(name, args, span, expressions)?;
        Some(self.composed(found, span, expressions))
    }

    fn reads_member(&mut self, column: u32, member: &Arc<str>) {
        self.graph.reads_member(self.record.node, column, member);
    }

    fn sent_null(&mut self, column: u32) -> Option<Expr> {
        self.graph.sent_null(self.record.node, column)
    }

    fn has_record(&self) -> bool {
        true
    }

    fn names(&self) -> Vec<Arc<str>> {
        if let Some(matched) = &self.record.matched {
            return matched.names().chain(self.record.shape.fields.keys().cloned()).collect();
        }
        let bounds = ["window_start", "window_end"].into_iter().filter(|_| self.record.windowed).map(Arc::from);
        self.record.shape.fields.keys().chain(&self.record.names).cloned().chain(bounds).collect()
    }
}
