//! Resolves type expressions to types.

use super::FieldTypes;
use crate::ast::{TypeExpr, TypeKind};
use crate::check::problems::Problems;
use crate::diagnostic::Diagnostic;
use crate::value::Type;
use std::sync::Arc;

/// Resolves `ty`. On an error (E0209, E0902), the invalid part becomes `Any` and the flag is false.
pub(super) fn resolve(
    ty: &TypeExpr,
    named: &dyn Fn(&str) -> Option<Type>,
    known: &dyn Fn() -> Vec<Arc<str>>,
    problems: &mut Problems,
) -> (Type, bool) {
    match &ty.kind {
        TypeKind::Name(name) => match named(&name.name) {
            Some(ty) => (ty, true),
            None => {
                let problem = Diagnostic::new("E0209", name.span, format!("unknown type {}", name.name));
                let near = problems.did_you_mean(&name.name, known);
                let declare = || format!("declare it with `type {} = …` or `event {0}: …`", name.name);
                problems.report(problem.help(near.unwrap_or_else(declare)));
                (Type::Any, false)
            }
        },
        TypeKind::Array(element) => {
            let (element, ok) = resolve(element, named, known, problems);
            (Type::Array(Box::new(element)), ok)
        }
        TypeKind::Map(key, value) => {
            let (key, key_ok) = resolve(key, named, known, problems);
            let (value, value_ok) = resolve(value, named, known, problems);
            (Type::Map(Box::new(key), Box::new(value)), key_ok && value_ok)
        }
        TypeKind::Stream(inner) | TypeKind::Optional(inner) => resolve(inner, named, known, problems),
        TypeKind::Tuple => {
            let problem = Diagnostic::new("E0902", ty.span, "tuple types are not supported yet");
            problems.report(problem.help("use an array `[T]` or a struct `type N: …`"));
            (Type::Any, false)
        }
    }
}

/// Collects the names that a type refers to.
pub(super) fn names<'t>(ty: &'t TypeExpr, found: &mut Vec<&'t str>) {
    match &ty.kind {
        TypeKind::Name(name) => found.push(&name.name),
        TypeKind::Array(inner) | TypeKind::Stream(inner) | TypeKind::Optional(inner) => names(inner, found),
        TypeKind::Map(key, value) => {
            names(key, found);
            names(value, found);
        }
        TypeKind::Tuple => {}
    }
}

/// Returns the node count and depth of the fully expanded type.
pub(super) fn size(ty: &Type, record_size: &dyn Fn(&FieldTypes) -> (u64, u32)) -> (u64, u32) {
    match ty {
        Type::Array(element) => {
            let (parts, depth) = size(element, record_size);
            (parts.saturating_add(1), depth + 1)
        }
        Type::Map(key, value) => {
            let (kp, kd) = size(key, record_size);
            let (vp, vd) = size(value, record_size);
            (kp.saturating_add(vp).saturating_add(1), kd.max(vd) + 1)
        }
        Type::Record(_, fields) => record_size(fields),
        _ => (1, 1),
    }
}
