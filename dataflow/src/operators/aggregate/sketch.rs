//! `approx_count_distinct`: a HyperLogLog sketch that is exact while it is small.
//!
//! Invariant: the estimate depends only on the set of values, not on their order or on how sketches were merged.

use crate::state::heap_size::heap_size;
use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use std::hash::Hash;

/// 2^14 registers give a standard error of 0.8 %.
const INDEX_BITS: u32 = 14;
const REGISTERS: usize = 1 << INDEX_BITS;
/// The largest value of a register.
const MAX_RANK: usize = (64 - INDEX_BITS + 1) as usize;
/// The number of hashes that use as much memory as the registers.
pub const EXACT_VALUES: usize = REGISTERS / 8;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Sketch {
    /// Ascending. Empty once there are registers.
    hashes: Vec<u64>,
    registers: Vec<u8>,
    /// How many registers have each value, so that an estimate does not read them all.
    histogram: Vec<u32>,
}

heap_size!(Sketch { hashes, registers, histogram });
heap_size!(SlidingSketch { hashes, places, union });

impl Sketch {
    /// Adds the hash of a key.
    pub fn add(&mut self, hash: u64) {
        // The finalizer of SplitMix64: the bits of key hashes are not independent enough.
        let hash = (hash ^ hash >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let hash = (hash ^ hash >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        self.insert(hash ^ hash >> 31);
    }

    fn insert(&mut self, hash: u64) {
        if !self.registers.is_empty() {
            let (register, rank) = place(hash);
            self.raise(register, rank);
        } else if let Err(place) = self.hashes.binary_search(&hash) {
            self.hashes.insert(place, hash);
            if self.hashes.len() > EXACT_VALUES {
                self.use_registers();
            }
        }
    }

    fn use_registers(&mut self) {
        (self.registers, self.histogram) = (vec![0; REGISTERS], vec![0; MAX_RANK + 1]);
        self.histogram[0] = REGISTERS as u32;
        for hash in std::mem::take(&mut self.hashes) {
            self.insert(hash);
        }
    }

    fn raise(&mut self, register: usize, rank: u8) {
        if rank > self.registers[register] {
            self.set(register, rank);
        }
    }

    fn set(&mut self, register: usize, rank: u8) {
        self.histogram[usize::from(std::mem::replace(&mut self.registers[register], rank))] -= 1;
        self.histogram[usize::from(rank)] += 1;
    }

    pub fn merge(&mut self, other: &Sketch) {
        if self.registers.is_empty() && !other.registers.is_empty() {
            self.use_registers();
        }
        if self.registers.is_empty() && other.hashes.len() > 4 {
            self.hashes = union(&self.hashes, &other.hashes);
            if self.hashes.len() > EXACT_VALUES {
                self.use_registers();
            }
            return;
        }
        for hash in &other.hashes {
            self.insert(*hash);
        }
        for (register, rank) in other.registers.iter().enumerate() {
            self.raise(register, *rank);
        }
    }

    /// The improved raw estimator of Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017), without
    /// its correction for counts near 2^64.
    pub fn estimate(&self) -> i64 {
        let Some((&unused, used)) = self.histogram.split_first() else { return self.hashes.len() as i64 };
        let registers = REGISTERS as f64;
        let powers = std::iter::successors(Some((f64::from(unused) / registers, 0.5)), |(x, y)| Some((x * x, y * 2.0)));
        let sigma: f64 = powers.take(32).map(|(x, y)| x * f64::max(y, 1.0)).sum();
        let sum = used.iter().rev().fold(0.0, |sum, count| (sum + f64::from(*count)) * 0.5) + registers * sigma;
        (registers * registers / (2.0 * std::f64::consts::LN_2 * sum)).round() as i64
    }
}

/// Returns the register of a hash, and the value to which it raises it.
fn place(hash: u64) -> (usize, u8) {
    let rank = (hash << INDEX_BITS).leading_zeros().min(64 - INDEX_BITS) + 1;
    ((hash >> (64 - INDEX_BITS)) as usize, rank as u8)
}

/// The union of exact sketches that enter and leave it.
#[derive(Default)]
pub struct SlidingSketch {
    /// How many of the sketches have each hash.
    hashes: HashMap<u64, u32>,
    /// How many of the hashes have each place, once there have been too many for an exact count.
    places: HashMap<(usize, u8), u32>,
    union: Sketch,
}

/// Counts a key up or down. Returns whether it has appeared or disappeared.
fn count<K: Hash + Eq + Copy>(counts: &mut HashMap<K, u32>, key: K, enters: bool) -> bool {
    let count = counts.entry(key).or_default();
    *count = if enters { *count + 1 } else { *count - 1 };
    if enters { *count == 1 } else { *count == 0 && counts.remove(&key).is_some() }
}

impl SlidingSketch {
    pub fn update(&mut self, exact: &Sketch, enters: bool) {
        for &hash in &exact.hashes {
            if count(&mut self.hashes, hash, enters) && !self.union.registers.is_empty() {
                self.update_register(hash, enters);
            }
        }
        if self.hashes.len() > EXACT_VALUES && self.union.registers.is_empty() {
            self.union.use_registers();
            for hash in self.hashes.keys().copied().collect::<Vec<u64>>() {
                self.update_register(hash, true);
            }
        }
    }

    fn update_register(&mut self, hash: u64, enters: bool) {
        let (register, rank) = place(hash);
        if count(&mut self.places, (register, rank), enters) && rank >= self.union.registers[register] {
            let highest = (1..=rank).rev().find(|rank| self.places.contains_key(&(register, *rank)));
            self.union.set(register, highest.unwrap_or(0));
        }
    }

    pub fn estimate(&self) -> i64 {
        if self.hashes.len() > EXACT_VALUES { self.union.estimate() } else { self.hashes.len() as i64 }
    }
}

/// Merges ascending lists. The loop has no branch on the hashes, which are random.
fn union(a: &[u64], b: &[u64]) -> Vec<u64> {
    let mut merged = Vec::with_capacity(a.len() + b.len());
    let mut in_a = 0;
    let mut in_b = 0;
    while let (Some(&of_a), Some(&of_b)) = (a.get(in_a), b.get(in_b)) {
        merged.push(of_a.min(of_b));
        in_a += usize::from(of_a <= of_b);
        in_b += usize::from(of_b <= of_a);
    }
    merged.extend_from_slice(&a[in_a..]);
    merged.extend_from_slice(&b[in_b..]);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_columns::key_hash::hash_value;
    use rarog_plan::value::Value;

    fn sketch(values: impl Iterator<Item = Value>) -> Sketch {
        let mut sketch = Sketch::default();
        for value in values {
            sketch.add(hash_value(&value));
        }
        sketch
    }

    #[test]
    fn estimate_error_is_bounded() {
        assert_eq!(sketch((0..4096).map(|int| Value::Int(int % 2048))).estimate(), 2048);
        for count in [2049, 5_000, 16_000, 40_000, 100_000, 400_000] {
            for value in [Value::Int, |int| Value::Str(format!("user-{int}").into())] {
                let estimate = sketch((0..count).map(value)).estimate();
                assert!((estimate - count).abs() * 100 <= 3 * count, "{estimate} for {count}");
            }
        }
    }

    #[test]
    fn sliding_sketch_estimates_its_panes() {
        let panes = |panes: std::ops::Range<i64>| sketch((panes.start * 400..panes.end * 400 + 100).map(Value::Int));
        let mut sliding = SlidingSketch::default();
        for end in 1..=30 {
            sliding.update(&panes(end - 1..end), true);
            assert_eq!(sliding.estimate(), panes(0..end).estimate());
        }
        for start in 1..30 {
            sliding.update(&panes(start - 1..start), false);
            assert_eq!(sliding.estimate(), panes(start..30).estimate());
        }
    }

    #[test]
    fn merged_sketches_estimate_their_union() {
        for (first, second) in [(100, 100), (1500, 1500), (100, 9000), (9000, 100), (9000, 9000)] {
            let mut merged = sketch((0..first).map(Value::Int));
            merged.merge(&sketch((first - 50..first + second).map(Value::Int)));
            assert_eq!(merged.estimate(), sketch((0..first + second).rev().map(Value::Int)).estimate());
        }
    }
}
