//! Estimates the memory that state owns. Large collections are sampled, so the cost does not depend on their size.

use rarog_plan::eval::order::KeyValue;
use rarog_plan::value::Value;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, VecDeque};
use std::sync::Arc;

/// The number of elements that stand for a larger collection.
const SAMPLE: usize = 16;
/// The reference counts of an `Arc`.
const ARC_HEADER: usize = 16;

pub trait HeapSize {
    /// Returns the bytes that it owns, without its own size. Shared data is divided among its owners.
    fn heap_bytes(&self) -> usize;
}

/// Implements [`HeapSize`] for a struct as the sum of these fields.
macro_rules! heap_size {
    ($type:ident $(<$parameter:ident>)? { $($field:tt),* }) => {
        impl $(<$parameter: $crate::state::heap_size::HeapSize>)? $crate::state::heap_size::HeapSize
            for $type $(<$parameter>)?
        {
            fn heap_bytes(&self) -> usize {
                0 $(+ $crate::state::heap_size::HeapSize::heap_bytes(&self.$field))*
            }
        }
    };
}
pub(crate) use heap_size;

/// Returns the size of an allocation, as allocators round it.
pub fn allocated(bytes: usize) -> usize {
    bytes.next_multiple_of(16)
}

/// Estimates the sum over `0..count` from evenly spread indices.
pub fn sampled(count: usize, bytes_at: impl Fn(usize) -> usize) -> usize {
    let samples = count.min(SAMPLE.max(count.isqrt()));
    (0..samples).map(|sample| bytes_at(sample * count / samples)).sum::<usize>() * count / samples.max(1)
}

/// Estimates the sum over a collection without random access from its first elements.
pub fn leading(bytes: impl ExactSizeIterator<Item = usize>) -> usize {
    let count = bytes.len();
    let samples = count.min(SAMPLE.max(count.isqrt()));
    bytes.take(samples).sum::<usize>() * count / samples.max(1)
}

/// Large buffers are resident only as far as they are used.
fn buffer<T>(length: usize, capacity: usize) -> usize {
    allocated((capacity * size_of::<T>()).min(length * size_of::<T>() + (64 << 10)))
}

/// Nodes are about two thirds full.
fn tree<T>(length: usize) -> usize {
    if length == 0 { 0 } else { (length * 3 / 2).max(11) * size_of::<T>() + length * 2 }
}

fn table<T>(capacity: usize) -> usize {
    capacity * 8 / 7 * (size_of::<T>() + 1)
}

macro_rules! without_heap {
    ($($type:ty),*) => {
        $(impl $crate::state::heap_size::HeapSize for $type {
            fn heap_bytes(&self) -> usize {
                0
            }
        })*
    };
}
pub(crate) use without_heap;

without_heap!((), bool, u8, u32, u64, usize, i64, i32, i128, f32, f64, crate::state::arrival::Arrival);

impl<A: HeapSize, B: HeapSize> HeapSize for (A, B) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<A: HeapSize, B: HeapSize, C: HeapSize> HeapSize for (A, B, C) {
    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes() + self.1.heap_bytes() + self.2.heap_bytes()
    }
}

impl<T: HeapSize> HeapSize for Option<T> {
    fn heap_bytes(&self) -> usize {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl HeapSize for str {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl<T: HeapSize> HeapSize for [T] {
    fn heap_bytes(&self) -> usize {
        if std::mem::needs_drop::<T>() { sampled(self.len(), |at| self[at].heap_bytes()) } else { 0 }
    }
}

impl<T: HeapSize, const N: usize> HeapSize for [T; N] {
    fn heap_bytes(&self) -> usize {
        self[..].heap_bytes()
    }
}

impl<T: HeapSize + ?Sized> HeapSize for Box<T> {
    fn heap_bytes(&self) -> usize {
        allocated(size_of_val::<T>(self)) + T::heap_bytes(self)
    }
}

impl<T: HeapSize + ?Sized> HeapSize for Arc<T> {
    fn heap_bytes(&self) -> usize {
        (allocated(ARC_HEADER + size_of_val::<T>(self)) + T::heap_bytes(self)) / Arc::strong_count(self)
    }
}

impl<T: HeapSize> HeapSize for Vec<T> {
    fn heap_bytes(&self) -> usize {
        buffer::<T>(self.len(), self.capacity()) + self[..].heap_bytes()
    }
}

impl<T: HeapSize> HeapSize for VecDeque<T> {
    fn heap_bytes(&self) -> usize {
        let (front, back) = self.as_slices();
        buffer::<T>(self.len(), self.capacity()) + front.heap_bytes() + back.heap_bytes()
    }
}

impl<K: HeapSize, V: HeapSize> HeapSize for BTreeMap<K, V> {
    fn heap_bytes(&self) -> usize {
        tree::<(K, V)>(self.len()) + leading(self.iter().map(|(key, value)| key.heap_bytes() + value.heap_bytes()))
    }
}

impl<T: Copy> HeapSize for BinaryHeap<T> {
    fn heap_bytes(&self) -> usize {
        buffer::<T>(self.len(), self.capacity())
    }
}

impl<T: Copy> HeapSize for BTreeSet<T> {
    fn heap_bytes(&self) -> usize {
        tree::<T>(self.len())
    }
}

impl<K: HeapSize, V: HeapSize, S> HeapSize for HashMap<K, V, S> {
    fn heap_bytes(&self) -> usize {
        table::<(K, V)>(self.capacity())
            + leading(self.iter().map(|(key, value)| key.heap_bytes() + value.heap_bytes()))
    }
}

impl<K: Copy, V: Copy, S> HeapSize for hashbrown::HashMap<K, V, S> {
    fn heap_bytes(&self) -> usize {
        table::<(K, V)>(self.capacity())
    }
}

impl<T: HeapSize> HeapSize for hashbrown::HashTable<T> {
    fn heap_bytes(&self) -> usize {
        table::<T>(self.capacity()) + leading(self.iter().map(T::heap_bytes))
    }
}

impl<S> HeapSize for indexmap::IndexSet<u64, S> {
    fn heap_bytes(&self) -> usize {
        table::<usize>(self.capacity()) + buffer::<(u64, u64)>(self.len(), self.capacity())
    }
}

impl<K: HeapSize, V: HeapSize, S> HeapSize for indexmap::IndexMap<K, V, S> {
    fn heap_bytes(&self) -> usize {
        let entry = |at| self.get_index(at).map_or(0, |(key, value)| key.heap_bytes() + value.heap_bytes());
        table::<usize>(self.capacity())
            + buffer::<(u64, K, V)>(self.len(), self.capacity())
            + sampled(self.len(), entry)
    }
}

impl HeapSize for Value {
    fn heap_bytes(&self) -> usize {
        match self {
            Value::Str(text) => text.heap_bytes(),
            Value::Array(items) => items.heap_bytes(),
            Value::Map(fields) => fields.heap_bytes(),
            Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) | Value::Time(_) | Value::Duration(_) => 0,
        }
    }
}

heap_size!(KeyValue { 0 });
