//! The model of input (ADR 34).

mod relations;

pub use relations::{InputRelations, OrderNeed, OrderedGroup};
