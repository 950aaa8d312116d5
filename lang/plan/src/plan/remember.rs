//! `.remember`: fields that are computed from the previous record of the same key.

use super::{ColumnSources, Expr, Key};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Expressions read the input layout, the items and the values of the previous record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Remember {
    pub key: Vec<Key>,
    /// The added fields, in order of evaluation.
    pub items: Vec<(Arc<str>, Expr)>,
    /// The arguments of `prev`. They are evaluated after the items and stored for the key's next record.
    pub previous: Vec<Expr>,
    /// The idle time after which a key expires, in ns.
    pub ttl: Option<i64>,
    pub columns: ColumnSources,
}

impl Remember {
    /// The part of an [`Expr::Of`] that indexes [`Remember::items`].
    pub const ITEMS: u32 = 0;
    /// The part of an [`Expr::Of`] that indexes the stored values of [`Remember::previous`].
    pub const PREVIOUS: u32 = 1;
}
