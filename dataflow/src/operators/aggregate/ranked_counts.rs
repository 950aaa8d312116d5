//! The counts behind `top_k` over values that enter and leave.

use crate::state::heap_size::{HeapSize, heap_size};
use rarog_plan::eval::order::{KeyValue, compare};
use rarog_plan::value::Value;
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::collections::hash_map::Entry;

/// A value in the total order of the language.
pub struct OrderedValue(pub Value);

impl Ord for OrderedValue {
    #[inline]
    fn cmp(&self, other: &OrderedValue) -> Ordering {
        if let (Value::Int(a), Value::Int(b)) = (&self.0, &other.0) { a.cmp(b) } else { compare(&self.0, &other.0) }
    }
}

impl PartialOrd for OrderedValue {
    fn partial_cmp(&self, other: &OrderedValue) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for OrderedValue {
    fn eq(&self, other: &OrderedValue) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for OrderedValue {}

#[derive(Default)]
pub struct RankedCounts {
    counts: std::collections::HashMap<KeyValue, ValueCount, foldhash::fast::RandomState>,
    ranking: BTreeSet<(Reverse<u64>, OrderedValue)>,
    /// The values whose counts differ from those in `ranking`.
    changed: Vec<KeyValue>,
    /// The number of values that are equal to a counted one and written differently, like 1 and 1.0.
    variants: u64,
}

struct ValueCount {
    count: u64,
    /// Its count in the ranking, or 0.
    ranked: u64,
    is_changed: bool,
}

impl HeapSize for ValueCount {
    fn heap_bytes(&self) -> usize {
        // Its entry in the ranking.
        2 * size_of::<(u64, Value)>()
    }
}

heap_size!(RankedCounts { counts, changed });

/// Returns whether two equal values are also written alike.
fn is_identical(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Float(a), Value::Float(b)) => a.to_bits() == b.to_bits(),
        (Value::Array(a), Value::Array(b)) => a.iter().zip(b.iter()).all(|(a, b)| is_identical(a, b)),
        (Value::Map(a), Value::Map(b)) => a.iter().zip(b.iter()).all(|(a, b)| a.0 == b.0 && is_identical(a.1, b.1)),
        _ => std::mem::discriminant(a) == std::mem::discriminant(b),
    }
}

impl RankedCounts {
    /// Adds a value with a `sign` of 1, and removes one that was added with -1.
    pub fn update(&mut self, value: &Value, sign: i64) {
        let mut entry = match self.counts.entry(KeyValue(value.clone())) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(ValueCount { count: 0, ranked: 0, is_changed: false }),
        };
        if !is_identical(&entry.key().0, value) {
            self.variants = self.variants.wrapping_add_signed(sign);
        }
        let counted = entry.get_mut();
        counted.count = counted.count.wrapping_add_signed(sign);
        if !std::mem::replace(&mut counted.is_changed, true) {
            self.changed.push(entry.key().clone());
        }
    }

    /// Returns `None` if it depends on the order of the values how the result is written.
    pub fn top(&mut self, k: u64) -> Option<Value> {
        for value in self.changed.drain(..) {
            let Entry::Occupied(mut entry) = self.counts.entry(value) else { continue };
            let ValueCount { count, ranked, .. } = *entry.get();
            if ranked != count && ranked > 0 {
                self.ranking.remove(&(Reverse(ranked), OrderedValue(entry.key().0.clone())));
            }
            if count == 0 {
                entry.remove();
                continue;
            }
            if ranked != count {
                self.ranking.insert((Reverse(count), OrderedValue(entry.key().0.clone())));
            }
            entry.insert(ValueCount { count, ranked: count, is_changed: false });
        }
        let best = self.ranking.iter().take(k.try_into().unwrap_or(usize::MAX)).map(|(_, value)| value.0.clone());
        (self.variants == 0).then(|| Value::Array(best.collect::<Vec<_>>().into()))
    }
}
