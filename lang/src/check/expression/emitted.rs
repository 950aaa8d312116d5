//! The types of the fields that the function of a `.process` emits, given those of its arguments.

use super::Expressions;
use crate::check::types;
use crate::value::Type;
use indexmap::IndexMap;
use std::mem::take;
use std::sync::Arc;

/// The number of calls of emitting functions that are followed for one `.process`.
const MAX_CALLS: u32 = 16;
const BOUNDS: [&str; 5] = ["match_start", "match_end", "match_duration_ms", "window_start", "window_end"];

#[derive(Debug, Default)]
pub struct EmittedTypes {
    /// Set while a function is checked for its types.
    fields: Option<IndexMap<Arc<str>, Type>>,
    calls: u32,
}

impl Expressions<'_> {
    /// Returns the fields whose types are known. The function is checked once more for that, without effects.
    pub(super) fn emitted_fields(&mut self, function: &str, arguments: &[Type]) -> IndexMap<Arc<str>, Type> {
        let outer = (take(&mut self.problems), take(&mut self.quotients), self.error_count, self.inlined_bytes);
        self.emitted = EmittedTypes { fields: Some(IndexMap::new()), calls: 0 };
        self.follow_call(function, arguments);
        let EmittedTypes { fields, calls } = take(&mut self.emitted);
        let is_complete = calls <= MAX_CALLS && self.error_count == outer.2;
        (self.problems, self.quotients, self.error_count, self.inlined_bytes) = outer;
        let mut fields = if is_complete { fields.unwrap_or_default() } else { IndexMap::new() };
        // A known field would hide them.
        let is_taken = |name: &str| self.declared.global(name).is_some() || BOUNDS.contains(&name);
        fields.retain(|name, ty| !types::is_unknown(ty) && !is_taken(name));
        fields
    }

    pub(super) fn follow_call(&mut self, function: &str, arguments: &[Type]) {
        if let Some(function) = self.declared.function(function)
            && function.emits
            && self.emitted.fields.is_some()
        {
            self.emitted.calls += 1;
            if self.emitted.calls <= MAX_CALLS {
                self.lower_function(function.id as usize, function.ast, arguments);
            }
        }
    }

    pub(in crate::check) fn note_emitted(&mut self, name: &Arc<str>, ty: &Type) {
        if let Some(fields) = &mut self.emitted.fields {
            let known = fields.entry(name.clone()).or_insert(Type::Null);
            *known = types::join(take(known), ty.clone());
        }
    }
}
