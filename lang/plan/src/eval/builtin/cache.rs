//! A per-thread cache of compiled function arguments, such as regular expressions.

use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::Hash;
use std::rc::Rc;

/// A cache is emptied at this size, because arguments may come from events.
const MAX_ENTRIES: usize = 2048;
/// Longer arguments are invalid.
pub const MAX_KEY_BYTES: usize = 16 << 10;

pub struct CompiledCache<K, T>(RefCell<HashMap<K, Option<Rc<T>>>>);

impl<K: Hash + Eq, T> CompiledCache<K, T> {
    pub fn new() -> CompiledCache<K, T> {
        CompiledCache(RefCell::default())
    }

    /// Returns the cached value for `key`, compiling it on a miss. `bytes` is the key's size.
    pub fn get(&self, key: K, bytes: usize, compile: impl FnOnce() -> Option<T>) -> Option<Rc<T>> {
        if bytes > MAX_KEY_BYTES {
            return None;
        }
        let mut entries = self.0.borrow_mut();
        if entries.len() >= MAX_ENTRIES && !entries.contains_key(&key) {
            entries.clear();
        }
        entries.entry(key).or_insert_with(|| compile().map(Rc::new)).clone()
    }
}
