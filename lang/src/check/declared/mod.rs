//! Symbol tables for a program and its imports.
//!
//! Events, streams and patterns share one namespace, and functions and globals another. Types, connectors and contexts
//! have one each. If a name is declared twice, the first declaration wins, but later passes still check the second.

mod collect;
mod inherit;
mod resolve;

use super::dependency::{DeclarationId, Dependencies, DependencyNode};
use crate::ast::{self, Ident, Item};
use crate::span::Span;
use crate::value::Type;
use indexmap::IndexMap;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::problems::Problems;

/// Fields with their types.
pub type FieldTypes = Arc<Vec<(Arc<str>, Type)>>;

#[derive(Clone, Debug)]
pub struct DeclaredEvent {
    /// The name at the declaration site.
    pub name: Ident,
    /// All fields in order, the parents' first.
    pub fields: FieldTypes,
    /// False if the declaration has an error, which suppresses errors about unknown fields.
    pub complete: bool,
}

impl DeclaredEvent {
    /// Returns the type of the event's records.
    pub fn record(&self) -> Type {
        if self.complete { Type::Record(self.name.name.clone(), self.fields.clone()) } else { super::types::open_map() }
    }
}

/// The declared signature of a function.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FnType {
    /// Name and type of each parameter.
    pub params: Vec<(Arc<str>, Type)>,
    /// Result type; `Any` if not declared.
    pub ret: Type,
}

/// A user function.
#[derive(Clone, Debug)]
pub struct DeclaredFunction<'a> {
    /// Index into the plan's functions.
    pub id: u32,
    pub ast: &'a ast::FnDecl,
    pub ty: Arc<FnType>,
    /// Whether the function emits, directly or through a callee.
    pub emits: bool,
}

/// The kind of a name in the namespace that events, streams and patterns share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    Event,
    Stream,
    Pattern,
}

/// All declarations by name.
#[derive(Debug, Default)]
pub struct Declarations<'a> {
    items: Vec<&'a Item>,
    named: IndexMap<Arc<str>, NameKind>,
    /// The span of the first declaration of each name in `named`.
    spans: HashMap<Arc<str>, Span>,
    events: IndexMap<Arc<str>, DeclaredEvent>,
    types: IndexMap<Arc<str>, Type>,
    functions: IndexMap<Arc<str>, DeclaredFunction<'a>>,
    globals: IndexMap<Arc<str>, &'a ast::Let>,
    connectors: IndexMap<Arc<str>, &'a ast::ConnectorDecl>,
    contexts: IndexMap<Arc<str>, &'a ast::ContextDecl>,
    /// Functions, then global lambdas, then other globals, including duplicates. A function or lambda has the same
    /// index here as in the plan.
    nodes: Vec<DependencyNode<'a>>,
    /// The signature of each node. For a global, the return type is its declared type.
    signatures: Vec<Arc<FnType>>,
    dependencies: Dependencies,
    self_dependent: HashSet<DeclarationId>,
}

impl<'a> Declarations<'a> {
    /// Collects `items`, in which imports are already expanded. `line` formats a span for messages, as in `line 3` or
    /// `line 3 of other.vpl`.
    pub fn new(items: Vec<&'a Item>, line: &dyn Fn(Span) -> String, problems: &mut Problems) -> Self {
        collect::collect(items, line, problems)
    }

    /// Returns the items in source order.
    pub fn items(&self) -> &[&'a Item] {
        &self.items
    }

    /// Returns all event names in source order.
    pub fn event_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.events.keys()
    }

    pub fn event(&self, name: &str) -> Option<&DeclaredEvent> {
        self.events.get(name)
    }

    /// The fields of an event, if it is declared.
    pub fn fields(&self, name: &str) -> Option<&FieldTypes> {
        self.events.get(name).map(|event| &event.fields)
    }

    /// Returns whether the name is an event, stream or pattern, or `None` for an undeclared event.
    pub fn named(&self, name: &str) -> Option<NameKind> {
        self.named.get(name).copied()
    }

    /// Returns whether `name` is the first declaration of an event, stream or pattern.
    pub fn is_first(&self, name: &Ident) -> bool {
        self.spans.get(&name.name) == Some(&name.span)
    }

    pub fn is_stream(&self, name: &str) -> bool {
        self.named(name) == Some(NameKind::Stream)
    }

    pub fn is_pattern(&self, name: &str) -> bool {
        self.named(name) == Some(NameKind::Pattern)
    }

    pub fn pattern(&self, name: &str) -> Option<&'a ast::PatternDecl> {
        if !self.is_pattern(name) {
            return None;
        }
        self.items.iter().find_map(|item| match item {
            Item::Pattern(pattern) if *pattern.name.name == *name => Some(pattern),
            _ => None,
        })
    }

    pub fn function(&self, name: &str) -> Option<&DeclaredFunction<'a>> {
        self.functions.get(name)
    }

    pub fn global(&self, name: &str) -> Option<&'a ast::Let> {
        self.globals.get(name).copied()
    }

    pub fn connector(&self, name: &str) -> Option<&'a ast::ConnectorDecl> {
        self.connectors.get(name).copied()
    }

    pub fn is_context(&self, name: &str) -> bool {
        self.contexts.contains_key(name)
    }

    /// Returns the stream names, for suggestions.
    pub fn stream_names(&self) -> Vec<Arc<str>> {
        self.named.iter().filter(|(_, named)| **named == NameKind::Stream).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the context names, for suggestions.
    pub fn context_names(&self) -> Vec<Arc<str>> {
        self.contexts.keys().cloned().collect()
    }

    /// Returns the names of functions and global lambdas.
    pub fn function_names(&self) -> Vec<Arc<str>> {
        let lambdas = self.globals.iter().filter(|(_, global)| matches!(global.value.kind, ast::ExprKind::Lambda(..)));
        self.functions.keys().chain(lambdas.map(|(name, _)| name)).cloned().collect()
    }

    pub fn global_names(&self) -> Vec<Arc<str>> {
        self.globals.keys().cloned().collect()
    }

    pub(super) fn contexts(&self) -> impl Iterator<Item = &'a ast::ContextDecl> {
        self.items.iter().filter_map(|item| match item {
            Item::Context(context) => Some(context),
            _ => None,
        })
    }

    pub(super) fn connectors(&self) -> impl Iterator<Item = &'a ast::ConnectorDecl> {
        self.items.iter().filter_map(|item| match item {
            Item::Connector(connector) => Some(connector),
            _ => None,
        })
    }

    /// Returns the number of nodes that become functions in the plan.
    pub(super) fn lowered_functions(&self) -> usize {
        let is_function = |node: &&DependencyNode| match node {
            DependencyNode::Function(_) => true,
            DependencyNode::Global(global) => matches!(global.value.kind, ast::ExprKind::Lambda(..)),
        };
        self.nodes.iter().filter(is_function).count()
    }

    /// Returns functions and globals in dependency order.
    pub(super) fn nodes_in_order(&self) -> impl Iterator<Item = (DeclarationId, DependencyNode<'a>)> {
        self.dependencies.order.iter().map(|id| (*id, self.nodes[*id]))
    }

    /// Returns whether any function reassigns a local with this name.
    pub(super) fn is_reassigned(&self, name: &str) -> bool {
        self.dependencies.reassigned.contains(name)
    }

    /// Returns the record fields that a function reads when `.process` calls it: the names that are neither locals nor
    /// globals.
    pub(super) fn record_fields(&self, id: DeclarationId) -> &[Ident] {
        self.dependencies.record_fields.get(&id).map_or(&[], |fields| fields)
    }

    /// Returns whether the global is in a dependency cycle, which has already been reported.
    pub(super) fn depends_on_itself(&self, id: DeclarationId) -> bool {
        self.self_dependent.contains(&id)
    }

    /// Returns a node's signature. For a global, the return type is its declared type.
    pub(super) fn signature(&self, id: DeclarationId) -> &Arc<FnType> {
        &self.signatures[id]
    }

    /// Resolves a type annotation. The flag is false if an error was reported.
    pub(super) fn resolve_type(&self, ty: &ast::TypeExpr, problems: &mut Problems) -> (Type, bool) {
        resolve::resolve(ty, &|name| self.type_named(name), &|| self.type_names(), problems)
    }

    fn type_named(&self, name: &str) -> Option<Type> {
        let event = || self.events.get(name).map(DeclaredEvent::record);
        self.types.get(name).cloned().or_else(|| super::types::builtin(name)).or_else(event)
    }

    fn type_names(&self) -> Vec<Arc<str>> {
        let builtin = super::types::BUILTIN.iter().map(|name| Arc::from(*name));
        self.types.keys().chain(self.events.keys()).cloned().chain(builtin).collect()
    }
}
