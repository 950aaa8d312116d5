//! Checks and lowers functions and globals: block-scoped statements, parameters and declared return types.

use super::declared::FnType;
use super::dependency::{DeclarationId, DependencyNode};
use super::expression::{EmittedShape, Expressions, Frame, Global, Local, Reassignment, is_long_range, is_within};
use super::name_log::{NameMeaning, NameUse};
use super::scope::{EmptyScope, Scope, TypedExpr};
use super::types;
use crate::ast::{self, Arg, AstExpr, ExprKind, Ident, LetKind, StmtKind};
use crate::diagnostic::Diagnostic;
use crate::limits::CONSTANT_STEPS;
use crate::plan::{self, Body, Expr, Stmt};
use crate::span::Span;
use crate::value::{Type, Value};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The maximum size of a global, counting elements and string bytes. Its value is inlined at every use.
const MAX_GLOBAL_SIZE: usize = 1 << 20;

impl Expressions<'_> {
    /// Lowers every function and evaluates every global, in dependency order.
    pub(super) fn lower_functions_and_globals(&mut self) {
        let declared = self.declared;
        self.functions = vec![plan::Function::default(); declared.lowered_functions()];
        for (id, node) in declared.nodes_in_order() {
            if declared.depends_on_itself(id) {
                self.globals.insert(node.name().name.clone(), Global::Invalid);
            }
        }
        for (id, node) in declared.nodes_in_order() {
            match node {
                DependencyNode::Function(function) => self.functions[id] = self.lower_function(id, function, &[]),
                DependencyNode::Global(global) => self.lower_global(id, global),
            }
        }
    }

    /// `arguments` has the types of one call, or is empty.
    pub(super) fn lower_function(
        &mut self,
        id: DeclarationId,
        function: &ast::FnDecl,
        arguments: &[Type],
    ) -> plan::Function {
        let argument = |slot: u32| arguments.get(slot as usize).cloned().unwrap_or_default();
        let FnType { params, ret } = FnType::clone(self.declared.signature(id));
        let result = (function.name.clone(), ret.clone());
        let mut frame = Frame::for_function(result);
        for ((name, ty), written) in params.iter().zip(&function.params) {
            let slot = frame.slot();
            let declared = ty.clone();
            let ty = if *ty == Type::Any && !self.declared.is_reassigned(name) { argument(slot) } else { ty.clone() };
            if frame.find(name).is_some() {
                continue;
            }
            let reassignment = Reassignment::Allowed;
            frame.declare(Local {
                name: name.clone(),
                span: written.name.span,
                slot,
                ty,
                declared,
                reassignment,
                lambda: None,
            });
        }
        let fields = self.declared.record_fields(id).iter().map(|field| field.name.clone());
        let fields: Vec<(Arc<str>, Type)> = fields.map(|name| (name, Type::Any)).collect();
        for (name, _) in &fields {
            let slot = frame.slot();
            frame.record_fields.insert(name.clone(), TypedExpr { expr: Expr::Local(slot), ty: argument(slot) });
        }
        let params = params.into_iter().chain(fields).collect();
        let outer = std::mem::replace(&mut self.frame, frame);
        self.report_duplicate_params(function.params.iter().map(|param| &param.name));
        let body = self.statements(&function.body, true, &mut EmptyScope);
        let frame = std::mem::replace(&mut self.frame, outer);
        plan::Function { name: function.name.name.clone(), params, ret, slots: frame.slots(), body }
    }

    fn lower_global(&mut self, id: DeclarationId, global: &ast::Let) {
        let name = &global.name.name;
        let lowered = if self.declared.depends_on_itself(id) {
            Global::Invalid
        } else if let ExprKind::Lambda(params, body) = &global.value.kind {
            let outer = std::mem::take(&mut self.frame);
            let lambda = self.lambda(params, body, &Type::Any, &mut EmptyScope);
            let frame = std::mem::replace(&mut self.frame, outer);
            let body = match lambda.body {
                Body::Expr(expr) => vec![Stmt::Expr(expr)],
                Body::Block(statements) => statements,
            };
            let params = params.iter().map(|param| (param.name.clone(), Type::Any)).collect();
            let ty = FnType { params, ret: Type::Any };
            let params = ty.params.clone();
            let slots = frame.slots();
            self.functions[id] = plan::Function { name: name.clone(), params, ret: Type::Any, slots, body };
            Global::Lambda(u32::try_from(id).expect("a program has fewer than 2^32 functions"), Arc::new(ty))
        } else {
            self.evaluate_global(id, global)
        };
        // If a global is declared twice, the first declaration wins.
        if self.declared.global(name).is_some_and(|first| first.name.span == global.name.span) {
            self.globals.insert(name.clone(), lowered);
        }
    }

    fn evaluate_global(&mut self, id: DeclarationId, global: &ast::Let) -> Global {
        let error_count = self.error_count();
        let mut typed = self.check(&global.value, &mut EmptyScope);
        if let ExprKind::Range(inclusive, symbol, from, to) = &global.value.kind {
            let range = self.range(*inclusive, *symbol, from, to, &mut EmptyScope).expr;
            if is_long_range(&range) {
                typed.expr = Expr::Const(Value::Null);
            }
            self.ranges.insert(global.name.name.clone(), range);
        }
        let declared = global.ty.as_ref().map(|_| self.declared.signature(id).ret.clone());
        self.check_declared(&global.name, declared.as_ref(), &typed.ty);
        self.trace_assignment(global.name.span, declared.as_ref(), &global.value);
        if self.error_count() != error_count {
            return Global::Invalid;
        }
        let ty = declared.clone().filter(|ty| *ty != Type::Any).unwrap_or(typed.ty);
        let Some(value) = self.evaluate(&conversion(typed.expr, declared)) else {
            let message = format!(
                "the constants of this program take more than {CONSTANT_STEPS} calls and loop iterations to evaluate, including {}",
                global.name.name
            );
            self.report(Diagnostic::new("E0109", global.name.span, message).help("compute it where it is used"));
            return Global::Invalid;
        };
        if !is_within(&value, MAX_GLOBAL_SIZE) {
            let message = format!("the value of {} is larger than 1 MiB", global.name.name);
            self.report(Diagnostic::new("E0109", global.name.span, message).help("compute it where it is used"));
            return Global::Invalid;
        }
        Global::Value(value, ty)
    }

    fn trace_assignment(&mut self, name: Span, declared: Option<&Type>, value: &AstExpr) {
        match declared {
            Some(Type::Int) => self.quotients.need_integer(value.span, "an int"),
            None | Some(Type::Any) => self.quotients.assign(name, value.span),
            Some(_) => {}
        }
    }

    /// Reports E0301 if the value can never have the declared type.
    fn check_declared(&mut self, name: &Ident, declared: Option<&Type>, found: &Type) {
        if let Some(declared) = declared
            && !types::converts(found, declared)
        {
            let declared = types::name(declared);
            let found = types::name(found);
            let message = format!("{} is declared {declared}, the value is {found}", name.name);
            self.report(Diagnostic::new("E0301", name.span, message));
        }
    }

    /// Lowers a lambda's block.
    pub(super) fn block(&mut self, statements: &[ast::AstStmt], scope: &mut dyn Scope) -> Vec<Stmt> {
        self.statements(statements, false, scope)
    }

    /// Lowers statements in a new scope. If `tail`, the last one is the function's return value.
    fn statements(&mut self, statements: &[ast::AstStmt], tail: bool, scope: &mut dyn Scope) -> Vec<Stmt> {
        let block = self.frame.enter();
        let mut lowered = Vec::with_capacity(statements.len());
        for (index, statement) in statements.iter().enumerate() {
            let tail = tail && index + 1 == statements.len();
            lowered.extend(self.statement(statement, tail, scope));
        }
        self.frame.leave(block);
        lowered
    }

    fn statement(&mut self, statement: &ast::AstStmt, tail: bool, scope: &mut dyn Scope) -> Option<Stmt> {
        Some(match &statement.kind {
            StmtKind::Let(binding) => self.binding(binding, scope),
            StmtKind::Assign(name, value) => return self.assignment(name, value, scope),
            StmtKind::If(arms, otherwise) => {
                let mut lowered = Vec::new();
                for (condition, body) in arms {
                    let condition = self.condition(condition, scope).expr;
                    lowered.push((condition, self.statements(body, tail, scope)));
                }
                Stmt::If(lowered, self.statements(otherwise.as_deref().unwrap_or_default(), tail, scope))
            }
            StmtKind::For(name, iterated, body) => self.for_loop(name, iterated, body, scope),
            StmtKind::While(condition, body) => {
                let condition = self.condition(condition, scope).expr;
                Stmt::While(condition, self.loop_body(body, scope))
            }
            StmtKind::Return(value) => {
                let value = value.as_ref().map(|value| {
                    let typed = self.check(value, scope);
                    self.check_result(value, &typed);
                    typed.expr
                });
                Stmt::Return(value)
            }
            StmtKind::Break | StmtKind::Continue => {
                let (word, lowered) = match &statement.kind {
                    StmtKind::Break => ("break", Stmt::Break),
                    _ => ("continue", Stmt::Continue),
                };
                if self.frame.loops == 0 {
                    self.report(Diagnostic::new("E0111", statement.span, format!("{word} outside of a loop")));
                }
                lowered
            }
            StmtKind::Emit(name, args) => self.emission(name, args, scope),
            StmtKind::Expr(value) => {
                let typed = self.check(value, scope);
                if tail {
                    self.check_result(value, &typed);
                }
                Stmt::Expr(typed.expr)
            }
        })
    }

    fn binding(&mut self, binding: &ast::Let, scope: &mut dyn Scope) -> Stmt {
        if let ExprKind::Lambda(params, body) = &binding.value.kind {
            self.bind_lambda(&binding.name, &binding.value, params, body, scope);
            return Stmt::Expr(Expr::Const(Value::Null));
        }
        let value = self.check(&binding.value, scope);
        let declared = binding.ty.as_ref().map(|ty| self.resolve_type(ty));
        self.check_declared(&binding.name, declared.as_ref(), &value.ty);
        self.trace_assignment(binding.name.span, declared.as_ref(), &binding.value);
        let reassignment = match binding.kind {
            LetKind::Var => Reassignment::Allowed,
            LetKind::Let if self.frame.emits && self.declared.is_reassigned(&binding.name.name) => {
                Reassignment::Warned(binding.word)
            }
            LetKind::Let | LetKind::Const => Reassignment::Forbidden,
        };
        let ty = match &declared {
            Some(declared) if *declared != Type::Any => declared.clone(),
            // Later assignments may change the type of an unannotated variable.
            _ if reassignment != Reassignment::Forbidden => Type::Any,
            _ => value.ty.clone(),
        };
        let slot = self.frame.slot();
        let declared = declared.unwrap_or(Type::Any);
        let name = binding.name.name.clone();
        let stored = declared.clone();
        self.frame.declare(Local { name, span: binding.name.span, slot, ty, declared, reassignment, lambda: None });
        Stmt::Set(slot, stored, value.expr)
    }

    fn assignment(&mut self, name: &Ident, written: &AstExpr, scope: &mut dyn Scope) -> Option<Stmt> {
        let value = self.check(written, scope);
        let Some(Local { slot, declared, reassignment, span, .. }) = self.frame.find(&name.name).cloned() else {
            self.no_such_variable(name);
            return None;
        };
        let assigned = NameUse { span: name.span, kind: NameMeaning::Local(span), ty: Some(value.ty.clone()) };
        if let Some(names) = &mut self.problems.names {
            names.uses.push(assigned.clone());
        }
        match reassignment {
            Reassignment::Allowed => {}
            Reassignment::Warned(word) => {
                let problem = Diagnostic::new("W0104", word, format!("{} is reassigned below", name.name));
                self.report(problem.help(format!("declare it with `var {}`", name.name)));
            }
            Reassignment::Forbidden => {
                let problem = Diagnostic::new("E0216", name.span, format!("{} is constant", name.name));
                self.report(problem.help(format!("declare it with `var {}`", name.name)));
                return None;
            }
        }
        self.check_declared(name, Some(&declared), &value.ty);
        self.trace_assignment(span, Some(&declared), written);
        Some(Stmt::Set(slot, declared, value.expr))
    }

    /// Reports an assignment to a global or to an unknown variable.
    fn no_such_variable(&mut self, name: &Ident) {
        let problem = match self.declared.global(&name.name).map(|global| global.kind) {
            Some(LetKind::Var) => {
                let message = format!("assignment to the top-level variable {} is not supported yet", name.name);
                Diagnostic::new("E0903", name.span, message).help("keep state in an aggregate or a local `var`")
            }
            Some(_) => Diagnostic::new("E0216", name.span, format!("{} is constant", name.name))
                .help(format!("declare a local with `var {} = …`", name.name)),
            None => {
                let help = self.did_you_mean(&name.name, || self.frame.names().collect());
                let problem = Diagnostic::new("E0207", name.span, format!("unknown variable {}", name.name));
                problem.help(help.unwrap_or_else(|| format!("declare it with `var {} = …`", name.name)))
            }
        };
        self.report(problem);
    }

    fn for_loop(&mut self, name: &Ident, iterated: &AstExpr, body: &[ast::AstStmt], scope: &mut dyn Scope) -> Stmt {
        self.quotients.need_integer(iterated.span, "the count of a loop");
        // The range is not materialized, because it may exceed the maximum array length.
        let iterated = match &iterated.kind {
            ExprKind::Range(inclusive, symbol, from, to) => self.range(*inclusive, *symbol, from, to, scope),
            _ => self.check(iterated, scope),
        };
        if iterated.ty == Type::Str {
            let problem = Diagnostic::new("E0805", name.span, "a loop over a string never runs");
            self.report(
                problem.help("iterate over characters with for i in 0..len(word): and word[i], or over words with split(word, \" \")"),
            );
        }
        let ty = match iterated.ty {
            Type::Array(element) => *element,
            Type::Int => Type::Int,
            Type::Map(..) | Type::Record(..) => types::open_array(),
            _ => Type::Any,
        };
        let block = self.frame.enter();
        let slot = self.frame.slot();
        let declared = Type::Any;
        let reassignment = Reassignment::Forbidden;
        self.frame.declare(Local {
            name: name.name.clone(),
            span: name.span,
            slot,
            ty,
            declared,
            reassignment,
            lambda: None,
        });
        let body = self.loop_body(body, scope);
        self.frame.leave(block);
        Stmt::For(slot, iterated.expr, body)
    }

    fn loop_body(&mut self, body: &[ast::AstStmt], scope: &mut dyn Scope) -> Vec<Stmt> {
        self.frame.loops += 1;
        let body = self.statements(body, false, scope);
        self.frame.loops -= 1;
        body
    }

    /// Reports E0301 if the return value can never have the declared type.
    fn check_result(&mut self, value: &AstExpr, typed: &TypedExpr) {
        if let Some((name, declared)) = self.frame.result.clone() {
            self.check_declared(&name, Some(&declared), &typed.ty);
            self.trace_assignment(name.span, Some(&declared), value);
        }
    }

    /// `emit X(items)`
    fn emission(&mut self, name: &Ident, args: &[Arg], scope: &mut dyn Scope) -> Stmt {
        if !self.frame.emits {
            let message = "emit can only be used in a function of .process";
            self.report(
                Diagnostic::new("E0308", name.span, message).help("move it into a `fn`, and call that in .process"),
            );
        }
        let mut names = HashSet::new();
        let mut items = Vec::new();
        for arg in args {
            let value = self.check(&arg.value, scope);
            let Some(item) = arg.name.as_ref().cloned().or_else(|| item_name(&arg.value)) else {
                let problem = Diagnostic::new("E0304", arg.value.span, "name this item");
                self.report(problem.help("write `name: value`"));
                continue;
            };
            if !names.insert(item.name.clone()) {
                self.report(Diagnostic::new("E0217", item.span, format!("field {} is given twice", item.name)));
            }
            self.note_emitted(&item.name, &value.ty);
            // Only a literal null is kept in the record, so wrap a computed null to distinguish it.
            let computed_null = value.expr == Expr::Const(Value::Null) && arg.value.kind != ExprKind::Null;
            let value = if computed_null { Expr::Convert(Type::Any, Box::new(value.expr)) } else { value.expr };
            items.push((item.name, value));
        }
        self.warn_of_lost_type(name, &items);
        Stmt::Emit(name.name.clone(), items)
    }

    /// Warns if only its type distinguishes an emitted record from another, because the stream's name replaces the type.
    fn warn_of_lost_type(&mut self, name: &Ident, items: &[(Arc<str>, Expr)]) {
        let constant = |value: &Expr| if let Expr::Const(value) = value { Some(value.clone()) } else { None };
        let by_name: BTreeMap<_, _> = items.iter().map(|(field, value)| (field.clone(), constant(value))).collect();
        let (fields, constants): (Vec<_>, Vec<_>) = by_name.into_iter().unzip();
        let shape = EmittedShape { event: name.name.clone(), constants };
        let first = self.frame.emitted.entry(fields).or_insert_with(|| shape.clone());
        if first.event != shape.event && first.constants == shape.constants {
            let message = format!(
                "{} and {} records cannot be told apart: both get the stream's name as their type",
                first.event, shape.event
            );
            let help = format!(
                "give each emit a field, such as `kind: \"{0}\"`, and select records with `.where(kind == \"{0}\")`",
                shape.event
            );
            self.report(Diagnostic::new("W0309", name.span, message).help(help));
        }
    }
}

/// Returns the implicit name of an item: `f` for both `f` and `a.f`.
pub fn item_name(value: &AstExpr) -> Option<Ident> {
    match &value.kind {
        ExprKind::Name(name) => Some(Ident { name: name.clone(), span: value.span }),
        ExprKind::Member(_, name) => Some(name.clone()),
        _ => None,
    }
}

/// Converts `expr` to the declared type, if any.
fn conversion(expr: Expr, declared: Option<Type>) -> Expr {
    match declared {
        Some(ty) if ty != Type::Any => Expr::Convert(ty, Box::new(expr)),
        _ => expr,
    }
}
