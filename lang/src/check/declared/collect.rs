//! Collects declarations in one pass, reports duplicates (E0201), and finds the dependencies of functions and globals.

use super::{Declarations, DeclaredFunction, FnType, NameKind, inherit};
use crate::ast::{self, AstOp, ExprKind, Ident, Item, LetKind, TypeBody};
use crate::check::dependency::{DeclarationId, Dependencies, DependencyNode};
use crate::check::problems::Problems;
use crate::diagnostic::Diagnostic;
use crate::span::Span;
use crate::value::Type;
use std::collections::HashMap;
use std::sync::Arc;

/// Maps each name to the kind and span of its first declaration.
type NameSpace = HashMap<Arc<str>, (&'static str, Span)>;

/// The symbol tables under construction.
struct Collection<'a, 'c> {
    declared: Declarations<'a>,
    named: NameSpace,
    callable: NameSpace,
    types: NameSpace,
    connectors: NameSpace,
    contexts: NameSpace,
    events: Vec<&'a ast::EventDecl>,
    type_declarations: Vec<&'a ast::TypeDecl>,
    /// Types in duplicate declarations, which are checked but never used.
    unread_types: Vec<&'a ast::TypeExpr>,
    functions: Vec<(DependencyNode<'a>, bool)>,
    lambdas: Vec<(DependencyNode<'a>, bool)>,
    values: Vec<(DependencyNode<'a>, bool)>,
    line: &'c dyn Fn(Span) -> String,
    problems: &'c mut Problems,
}

pub(super) fn collect<'a>(
    items: Vec<&'a Item>,
    line: &dyn Fn(Span) -> String,
    problems: &mut Problems,
) -> Declarations<'a> {
    let mut collection = Collection {
        declared: Declarations::default(),
        named: NameSpace::new(),
        callable: NameSpace::new(),
        types: NameSpace::new(),
        connectors: NameSpace::new(),
        contexts: NameSpace::new(),
        events: Vec::new(),
        type_declarations: Vec::new(),
        unread_types: Vec::new(),
        functions: Vec::new(),
        lambdas: Vec::new(),
        values: Vec::new(),
        line,
        problems,
    };
    for item in &items {
        collection.item(item);
    }
    let Collection { mut declared, named, events, type_declarations, unread_types, .. } = collection;
    let nodes = collection.functions.into_iter().chain(collection.lambdas).chain(collection.values).collect();
    declared.spans = named.into_iter().map(|(name, (_, place))| (name, place)).collect();
    let resolved = inherit::resolve_all(&events, &type_declarations, problems);
    (declared.events, declared.types, declared.items) = (resolved.events, resolved.types, items);
    for ty in unread_types {
        declared.resolve_type(ty, problems);
    }
    declared.add_nodes(nodes, problems);
    declared
}

impl<'a> Collection<'a, '_> {
    fn item(&mut self, item: &'a Item) {
        match item {
            Item::Event(event) => {
                if self.declare_named(&event.name, "event", NameKind::Event) {
                    self.events.push(event);
                } else {
                    self.unread_types.extend(event.fields.iter().map(|field| &field.ty));
                }
            }
            Item::Stream(stream) => {
                self.declare_named(&stream.name, stream.kind.word(), NameKind::Stream);
            }
            Item::Pattern(pattern) => {
                self.declare_named(&pattern.name, "pattern", NameKind::Pattern);
            }
            Item::Type(ty) => {
                if declare(&mut self.types, &ty.name, "type", self.line, self.problems) {
                    self.type_declarations.push(ty);
                } else {
                    match &ty.body {
                        TypeBody::Alias(ty) => self.unread_types.push(ty),
                        TypeBody::Struct(fields) => self.unread_types.extend(fields.iter().map(|field| &field.ty)),
                    }
                }
            }
            Item::Connector(connector) => {
                if declare(&mut self.connectors, &connector.name, "connector", self.line, self.problems) {
                    self.declared.connectors.insert(connector.name.name.clone(), connector);
                }
            }
            Item::Context(context) => {
                if declare(&mut self.contexts, &context.name, "context", self.line, self.problems) {
                    self.declared.contexts.insert(context.name.name.clone(), context);
                }
            }
            Item::Fn(function) => {
                let first = declare(&mut self.callable, &function.name, "function", self.line, self.problems);
                self.functions.push((DependencyNode::Function(function), first));
            }
            Item::Global(global) => self.global(global),
            Item::Config(word) => {
                self.problems.report(Diagnostic::new("W0101", *word, "config is ignored").help("leave it out"));
            }
            Item::Import(_) => {}
        }
    }

    fn declare_named(&mut self, name: &Ident, what: &'static str, named: NameKind) -> bool {
        let new = declare(&mut self.named, name, what, self.line, self.problems);
        if new {
            self.declared.named.insert(name.name.clone(), named);
        }
        new
    }

    fn global(&mut self, global: &'a ast::Let) {
        let first = declare(&mut self.callable, &global.name, keyword(global.kind), self.line, self.problems);
        if first {
            self.declared.globals.insert(global.name.name.clone(), global);
        }
        warn_on_var(global, self.problems);
        let lambda = matches!(global.value.kind, ExprKind::Lambda(..));
        if lambda { &mut self.lambdas } else { &mut self.values }.push((DependencyNode::Global(global), first));
    }
}

/// Records a declaration. Reports an error and returns `false` if the name is taken.
fn declare(
    names: &mut NameSpace,
    name: &Ident,
    what: &'static str,
    line: &dyn Fn(Span) -> String,
    problems: &mut Problems,
) -> bool {
    match names.get(&name.name) {
        None => {
            names.insert(name.name.clone(), (what, name.span));
            true
        }
        Some((what, first)) => {
            let message = format!("{} is already declared as {what} in {}", name.name, line(*first));
            problems.report(Diagnostic::new("E0201", name.span, message).help("rename one of them"));
            false
        }
    }
}

fn keyword(kind: LetKind) -> &'static str {
    match kind {
        LetKind::Let => "let",
        LetKind::Var => "var",
        LetKind::Const => "const",
    }
}

fn warn_on_var(global: &ast::Let, problems: &mut Problems) {
    if global.kind == LetKind::Var {
        let problem = Diagnostic::new("W0103", global.word, "var is a constant at top level");
        problems.report(problem.help("write `let` or `const`"));
    }
}

impl<'a> Declarations<'a> {
    fn add_nodes(&mut self, nodes: Vec<(DependencyNode<'a>, bool)>, problems: &mut Problems) {
        let mut ids: HashMap<Arc<str>, DeclarationId> = HashMap::new();
        for (id, (node, first)) in nodes.iter().enumerate() {
            let signature = self.annotations(*node, problems);
            self.signatures.push(Arc::new(signature));
            if *first {
                ids.insert(node.name().name.clone(), id);
            }
        }
        let (nodes, firsts): (Vec<DependencyNode>, Vec<bool>) = nodes.into_iter().unzip();
        self.dependencies = Dependencies::of(&nodes, &ids, self.process_functions(&ids));
        self.report_cycles(&nodes, problems);
        for (id, (node, first)) in nodes.iter().zip(firsts).enumerate() {
            if let DependencyNode::Function(ast) = *node
                && first
            {
                let ty = self.signatures[id].clone();
                let emits = self.dependencies.emitting.contains(&id);
                let id = u32::try_from(id).expect("a program has fewer than 2^32 functions");
                self.functions.insert(ast.name.name.clone(), DeclaredFunction { id, ast, ty, emits });
            }
        }
        self.nodes = nodes;
    }

    /// Returns the functions that `.process` calls.
    fn process_functions(&self, ids: &HashMap<Arc<str>, DeclarationId>) -> Vec<DeclarationId> {
        let ops = self.items.iter().filter_map(|item| match item {
            Item::Stream(stream) => Some(&stream.ops),
            _ => None,
        });
        let called = ops.flatten().filter_map(|op| match op {
            AstOp::Call(word, args) if &*word.name == "process" => match &args.first()?.value.kind {
                ExprKind::Call(function, _) => ids.get(&function.name).copied(),
                _ => None,
            },
            _ => None,
        });
        called.collect()
    }

    fn annotations(&self, node: DependencyNode, problems: &mut Problems) -> FnType {
        let mut resolved = |ty: &Option<ast::TypeExpr>| match ty {
            Some(ty) => self.resolve_type(ty, problems).0,
            None => Type::Any,
        };
        match node {
            DependencyNode::Function(function) => {
                let params =
                    function.params.iter().map(|param| (param.name.name.clone(), resolved(&param.ty))).collect();
                FnType { params, ret: resolved(&function.ret) }
            }
            DependencyNode::Global(global) => FnType { params: Vec::new(), ret: resolved(&global.ty) },
        }
    }

    /// Reports E0215 once per dependency cycle that contains a global.
    fn report_cycles(&mut self, nodes: &[DependencyNode], problems: &mut Problems) {
        for cycle in &self.dependencies.cycles {
            let globals = || cycle.iter().filter(|id| matches!(nodes[**id], DependencyNode::Global(_)));
            self.self_dependent.extend(globals());
            if let Some(name) = globals().map(|id| nodes[*id].name()).min_by_key(|name| name.span) {
                problems.report(Diagnostic::new("E0215", name.span, format!("{} depends on itself", name.name)));
            }
        }
    }
}
