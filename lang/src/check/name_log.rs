//! Records name resolutions for editor support.

use super::scope::Resolution;
use crate::span::Span;
use crate::value::Type;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// Inserted at the cursor, so that the checker lists the names that are valid there.
pub const PLACEHOLDER: &str = "__cursor__";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameMeaning {
    /// A parameter or variable, with its declaration.
    Local(Span),
    Global,
    /// An alias or a source.
    Object,
    Field,
    /// A field of this receiver.
    Member(Span),
}

#[derive(Clone, Debug)]
pub struct NameUse {
    pub span: Span,
    pub kind: NameMeaning,
    pub ty: Option<Type>,
}

#[derive(Clone, Debug, Default)]
pub struct NameLog {
    pub uses: Vec<NameUse>,
    /// The names that could replace [`PLACEHOLDER`].
    pub expected: RefCell<BTreeSet<String>>,
}

impl NameLog {
    pub(super) fn add(&mut self, span: Span, kind: NameMeaning, found: &Resolution) {
        let (kind, ty) = match found {
            Resolution::Value(value) => (kind, Some(value.ty.clone())),
            Resolution::Object(_) if kind == NameMeaning::Field => (NameMeaning::Object, None),
            Resolution::Object(_) | Resolution::Invalid | Resolution::Unknown => return,
        };
        self.uses.push(NameUse { span, kind, ty });
    }
}
