//! Key hashing. Hashes locate keyed state, so they must be stable across threads, runs and checkpoints.

mod hasher;
#[cfg(test)]
mod tests;

use crate::column::Column;
use hasher::KeyHasher;
use rarog_plan::eval::order::{hash_key, hash_text_key};
use rarog_plan::value::Value;
use std::hash::Hasher;
use std::sync::LazyLock;

/// A fixed seed: peers and runs must agree on where a key lives.
const LOOKUP_SEED: u64 = 0x0072_6172_6f67;

/// The hash of a text in a key, or of a packed key.
#[inline]
pub fn hash_bytes(bytes: &[u8]) -> u64 {
    let mut hasher = KeyHasher::new(LOOKUP_SEED);
    hasher.write(bytes);
    hasher.finish()
}

/// The hash of a value in a key.
#[inline]
pub fn hash_value(value: &Value) -> u64 {
    if let Value::Str(text) = value {
        return hash_bytes(text.as_bytes());
    }
    let mut hasher = KeyHasher::new(LOOKUP_SEED);
    hash_key(value, &mut hasher);
    hasher.finish()
}

/// The hash of a key that is null.
#[inline]
pub fn null_hash() -> u64 {
    static HASH: LazyLock<u64> = LazyLock::new(|| hash_values(&[Value::Null]));
    *HASH
}

/// Extends a key hash by one more value.
#[inline]
pub fn combined(hash: u64, value: u64) -> u64 {
    hash.rotate_left(5) ^ value
}

/// Hashes a key, consistently with the hashes of key columns.
#[inline]
pub fn hash_values(key: &[Value]) -> u64 {
    key.iter().fold(0, |hash: u64, value| combined(hash, hash_value(value)))
}

/// The seed of the secondary hash, which is independent of the lookup hash.
const CHECK_SEED: u64 = 0x0063_6865_636b;

/// Returns the hash of each row's key, as [`hash_values`] does.
pub fn hash_rows(columns: &[Column], rows: usize) -> Vec<u64> {
    let mut hashes = vec![0u64; rows];
    for column in columns {
        match column {
            Column::Str(texts) => {
                let null = hash_value(&Value::Null);
                for (row, hash) in hashes.iter_mut().enumerate() {
                    *hash = combined(*hash, texts.bytes(row).map_or(null, hash_bytes));
                }
            }
            column => {
                for (row, hash) in hashes.iter_mut().enumerate() {
                    *hash = combined(*hash, hash_value(&column.get(row)));
                }
            }
        }
    }
    hashes
}

/// Number of bins of keyed state.
pub const BINS: usize = 256;

/// Returns the bin for a key's hash.
#[inline]
pub fn bin(hash: u64) -> u8 {
    (hash >> 32) as u8
}

/// Returns the peer that owns a bin.
#[inline]
pub fn peer(bin: u8, peers: usize) -> usize {
    usize::from(bin) % peers
}

/// Returns the secondary hash of a key.
pub fn check_values(key: &[Value]) -> u64 {
    let mut hasher = KeyHasher::new(CHECK_SEED);
    for value in key {
        hash_key(value, &mut hasher);
    }
    hasher.finish()
}

/// Returns the secondary hash of a key that is one text.
#[inline]
pub fn check_text(text: &[u8]) -> u64 {
    let mut hasher = KeyHasher::new(CHECK_SEED);
    hash_text_key(text, &mut hasher);
    hasher.finish()
}

/// Returns the secondary hash of a packed key.
pub fn check_bytes(key: &[u8]) -> u64 {
    let mut hasher = KeyHasher::new(CHECK_SEED);
    hasher.write(key);
    hasher.finish()
}

/// Returns a fingerprint that changes if the hash function does.
pub fn hash_check() -> u64 {
    let key = [Value::Str("rarog".into()), Value::Int(7), Value::Float(0.5), Value::Null];
    hash_values(&key)
}
