//! Resolves events and types in dependency order: parents and field types first.
//!
//! A type is a finite tree at run time, so it cannot be recursive. The expanded size is limited, because a short
//! program could otherwise declare an exponentially large type.

use super::resolve::{names, resolve, size};
use super::{DeclaredEvent, FieldTypes};
use crate::ast::{self, FieldDecl, Ident, TypeBody};
use crate::check::dependency::components;
use crate::check::problems::Problems;
use crate::check::types;
use crate::diagnostic::Diagnostic;
use crate::value::Type;
use indexmap::IndexMap;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The maximum number of nodes in a fully expanded type.
const MAX_TYPE_NODES: u64 = 1 << 17;
/// The maximum total number of inherited fields in a program.
const MAX_INHERITED_FIELDS: usize = 1 << 20;
/// The maximum nesting depth of a type.
const MAX_TYPE_DEPTH: u32 = 128;

/// A declaration that defines a type.
#[derive(Clone, Copy)]
enum Declaration<'a> {
    Event(&'a ast::EventDecl),
    Type(&'a ast::TypeDecl),
}

impl<'a> Declaration<'a> {
    fn name(self) -> &'a Ident {
        match self {
            Declaration::Event(event) => &event.name,
            Declaration::Type(ty) => &ty.name,
        }
    }

    fn fields(self) -> &'a [FieldDecl] {
        match self {
            Declaration::Event(event) => &event.fields,
            Declaration::Type(ast::TypeDecl { body: TypeBody::Struct(fields), .. }) => fields,
            Declaration::Type(_) => &[],
        }
    }

    fn parent(self) -> Option<&'a Ident> {
        match self {
            Declaration::Event(event) => event.extends.as_ref(),
            Declaration::Type(_) => None,
        }
    }

    fn named_types(self) -> Vec<&'a str> {
        let mut found = Vec::new();
        match self {
            Declaration::Type(ast::TypeDecl { body: TypeBody::Alias(ty), .. }) => names(ty, &mut found),
            other => {
                for field in other.fields() {
                    names(&field.ty, &mut found);
                }
            }
        }
        found
    }
}

/// Resolved events and types by name.
#[derive(Default)]
pub(super) struct Resolved {
    pub(super) events: IndexMap<Arc<str>, DeclaredEvent>,
    pub(super) types: IndexMap<Arc<str>, Type>,
    /// All event and type names, resolved or not.
    declared: HashSet<Arc<str>>,
    /// The number of inherited fields so far.
    inherited: usize,
    /// The node count and depth of each struct or event, keyed by the address of its fields.
    sizes: HashMap<usize, (u64, u32)>,
}

/// Resolves all events and types. Each list holds one declaration per name.
pub(super) fn resolve_all<'a>(
    events: &[&'a ast::EventDecl],
    type_declarations: &[&'a ast::TypeDecl],
    problems: &mut Problems,
) -> Resolved {
    let declarations: Vec<Declaration> = (events.iter().map(|event| Declaration::Event(event)))
        .chain(type_declarations.iter().map(|ty| Declaration::Type(ty)))
        .collect();
    let place = |(index, declaration): (usize, &Declaration<'a>)| (&*declaration.name().name, index);
    let event_indices: HashMap<&str, usize> = declarations[..events.len()].iter().enumerate().map(place).collect();
    let type_indices: HashMap<&str, usize> = declarations.iter().enumerate().skip(events.len()).map(place).collect();
    let cyclic = find_inheritance_cycles(&declarations[..events.len()], &event_indices, problems);
    let uses: Vec<Vec<usize>> = (declarations.iter().enumerate())
        .map(|(index, declaration)| {
            let named = declaration.named_types().into_iter().filter_map(|name| {
                let builtin = types::builtin(name).is_some();
                type_indices.get(name).or_else(|| event_indices.get(name).filter(|_| !builtin)).copied()
            });
            let parent = declaration.parent().filter(|_| !cyclic.contains(&index));
            named.chain(parent.and_then(|parent| event_indices.get(&*parent.name).copied())).collect()
        })
        .collect();
    let declared = declarations.iter().map(|declaration| declaration.name().name.clone()).collect();
    let mut resolved = Resolved { declared, ..Resolved::default() };
    for mut component in components(&uses) {
        component.sort_unstable_by_key(|index| declarations[*index].name().span);
        let is_acyclic = component.len() == 1 && !uses[component[0]].contains(&component[0]);
        if !is_acyclic {
            let name = declarations[component[0]].name();
            let problem = Diagnostic::new("E0215", name.span, format!("{} depends on itself", name.name));
            problems.report(problem.help("types cannot be recursive: refer to the other record by an id"));
        }
        for index in component {
            let parent_known = is_acyclic && !cyclic.contains(&index);
            resolved.add(declarations[index], is_acyclic, parent_known, &declarations, problems);
        }
    }
    resolved
}

/// Reports each inheritance cycle once (E0203) and returns all events that are in a cycle.
fn find_inheritance_cycles(
    events: &[Declaration],
    indices: &HashMap<&str, usize>,
    problems: &mut Problems,
) -> HashSet<usize> {
    let parent = |event: &Declaration| event.parent().and_then(|parent| indices.get(&*parent.name).copied());
    let uses: Vec<Vec<usize>> = events.iter().map(|event| parent(event).into_iter().collect()).collect();
    let mut cyclic = HashSet::new();
    for component in components(&uses) {
        if component.len() > 1 || uses[component[0]].contains(&component[0]) {
            let first = component.iter().map(|index| events[*index].name()).min_by_key(|name| name.span);
            let name = first.expect("a component has a member");
            problems.report(Diagnostic::new("E0203", name.span, format!("event {} extends itself", name.name)));
            cyclic.extend(component);
        }
    }
    cyclic
}

impl Resolved {
    /// Resolves one declaration. If `is_acyclic`, its field types are already resolved. If `parent_known`, so is its
    /// parent, provided that it is declared.
    fn add(
        &mut self,
        declaration: Declaration,
        is_acyclic: bool,
        parent_known: bool,
        all: &[Declaration],
        problems: &mut Problems,
    ) {
        let name = declaration.name();
        if let Declaration::Type(ast::TypeDecl { body: TypeBody::Alias(ty), .. }) = declaration {
            let resolved = self.resolve(ty, is_acyclic, all, problems).0;
            let resolved = self.check_size(name, resolved, problems);
            self.types.insert(name.name.clone(), resolved);
            return;
        }
        let mut fields = Vec::new();
        let mut complete = is_acyclic && parent_known;
        if let Some(parent) = declaration.parent() {
            complete &= is_acyclic && parent_known && self.inherit_fields(name, parent, &mut fields, all, problems);
        }
        let mut seen: HashSet<Arc<str>> = fields.iter().map(|(field, _)| field.clone()).collect();
        for field in declaration.fields() {
            let (ty, ok) = self.resolve(&field.ty, is_acyclic, all, problems);
            complete &= ok;
            if seen.insert(field.name.name.clone()) {
                fields.push((field.name.name.clone(), ty));
            } else {
                let message = format!("field {} is given twice", field.name.name);
                problems.report(Diagnostic::new("E0217", field.name.span, message));
            }
        }
        let mut fields: FieldTypes = Arc::new(fields);
        let (parts, depth) = self.size_of(&fields);
        if parts > MAX_TYPE_NODES || depth > MAX_TYPE_DEPTH {
            self.too_large(name, problems);
            (fields, complete) = (Arc::default(), false);
        }
        let size = self.size_of(&fields);
        self.sizes.insert(Arc::as_ptr(&fields).addr(), size);
        match declaration {
            Declaration::Event(_) => {
                let event = DeclaredEvent { name: name.clone(), fields, complete };
                self.events.insert(name.name.clone(), event);
            }
            Declaration::Type(_) => {
                let ty = if complete { Type::Record(name.name.clone(), fields) } else { types::open_map() };
                self.types.insert(name.name.clone(), ty);
            }
        }
    }

    /// Appends the parent's fields to `fields`. Returns `false` if they are incomplete.
    fn inherit_fields(
        &mut self,
        name: &Ident,
        parent: &Ident,
        fields: &mut Vec<(Arc<str>, Type)>,
        all: &[Declaration],
        problems: &mut Problems,
    ) -> bool {
        let Some(event) = self.events.get(&parent.name) else {
            self.unknown_parent(parent, all, problems);
            return false;
        };
        self.inherited += event.fields.len();
        if self.inherited > MAX_INHERITED_FIELDS {
            self.inherited -= event.fields.len();
            let message = format!("the events of a program inherit more than {MAX_INHERITED_FIELDS} fields");
            problems.report(
                Diagnostic::new("E0108", name.span, message)
                    .help("declare fewer fields, or use fewer levels of inheritance"),
            );
            return false;
        }
        fields.extend(event.fields.iter().cloned());
        event.complete
    }

    /// Resolves a type. In a recursive declaration, returns `Any` but still reports unknown names.
    fn resolve(
        &self,
        ty: &ast::TypeExpr,
        is_acyclic: bool,
        all: &[Declaration],
        problems: &mut Problems,
    ) -> (Type, bool) {
        let known = || {
            let builtin = types::BUILTIN.iter().map(|name| Arc::from(*name));
            all.iter().map(|declaration| declaration.name().name.clone()).chain(builtin).collect()
        };
        let named = |name: &str| {
            let event = || self.events.get(name).map(DeclaredEvent::record);
            let found = self.types.get(name).cloned().or_else(|| types::builtin(name)).or_else(event);
            // In a cycle, a name can be declared but not yet resolved.
            found.or_else(|| (!is_acyclic && self.declared.contains(name)).then_some(Type::Any))
        };
        let (ty, ok) = resolve(ty, &named, &known, problems);
        if is_acyclic { (ty, ok) } else { (Type::Any, false) }
    }

    fn unknown_parent(&self, parent: &Ident, all: &[Declaration], problems: &mut Problems) {
        let events = all.iter().filter(|declaration| matches!(declaration, Declaration::Event(_)));
        let problem = Diagnostic::new("E0202", parent.span, format!("unknown event {}", parent.name));
        let help = problems.did_you_mean(&parent.name, || events.map(|event| event.name().name.clone()).collect());
        problems.report(problem.help(help.unwrap_or_else(|| format!("declare it with `event {}: …`", parent.name))));
    }

    fn size_of(&self, fields: &FieldTypes) -> (u64, u32) {
        let known = |fields: &FieldTypes| self.sizes.get(&Arc::as_ptr(fields).addr()).copied().unwrap_or((1, 1));
        fields.iter().fold((1, 1), |(parts, depth): (u64, u32), (_, ty)| {
            let (field_parts, field_depth) = size(ty, &known);
            (parts.saturating_add(field_parts), depth.max(field_depth + 1))
        })
    }

    fn check_size(&self, name: &Ident, ty: Type, problems: &mut Problems) -> Type {
        let known = |fields: &FieldTypes| self.sizes.get(&Arc::as_ptr(fields).addr()).copied().unwrap_or((1, 1));
        let (parts, depth) = size(&ty, &known);
        if parts > MAX_TYPE_NODES || depth > MAX_TYPE_DEPTH {
            self.too_large(name, problems);
            return Type::Any;
        }
        ty
    }

    fn too_large(&self, name: &Ident, problems: &mut Problems) {
        let message = format!(
            "type {} is nested deeper than {MAX_TYPE_DEPTH} or has more than {MAX_TYPE_NODES} parts",
            name.name
        );
        problems.report(
            Diagnostic::new("E0108", name.span, message).help("use `any` for the parts that need no type checking"),
        );
    }
}
