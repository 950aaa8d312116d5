//! A key that needs no allocation of its own if it has one part, as most have.

use super::KeyColumns;
use crate::heap_size::HeapSize;
use rarog_plan::value::Value;
use std::ops::Deref;
use std::sync::Arc;

#[derive(Debug)]
pub enum InlineKey {
    One(Value),
    Parts(Arc<[Value]>),
}

impl InlineKey {
    #[inline]
    pub fn of_row(keys: &KeyColumns, row: usize) -> InlineKey {
        match &keys.columns[..] {
            [column] => InlineKey::One(column.get(row)),
            _ => InlineKey::Parts(keys.values(row)),
        }
    }

    pub fn to_shared(&self) -> Arc<[Value]> {
        match self {
            InlineKey::One(value) => Arc::new([value.clone()]),
            InlineKey::Parts(parts) => parts.clone(),
        }
    }
}

impl From<Arc<[Value]>> for InlineKey {
    fn from(parts: Arc<[Value]>) -> InlineKey {
        match &parts[..] {
            [value] => InlineKey::One(value.clone()),
            _ => InlineKey::Parts(parts),
        }
    }
}

impl Deref for InlineKey {
    type Target = [Value];

    #[inline]
    fn deref(&self) -> &[Value] {
        match self {
            InlineKey::One(value) => std::slice::from_ref(value),
            InlineKey::Parts(parts) => parts,
        }
    }
}

impl HeapSize for InlineKey {
    fn heap_bytes(&self) -> usize {
        match self {
            InlineKey::One(value) => value.heap_bytes(),
            InlineKey::Parts(parts) => parts.heap_bytes(),
        }
    }
}
