//! A per-thread cache of compiled function arguments, such as regular expressions.
//!
//! A constant of a program stays cached for as long as the program exists. The number of other entries is bounded.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// After this many new entries, those without an owner are evicted.
const SPARE_ENTRIES: usize = 2048;
/// Longer arguments are invalid.
pub const MAX_KEY_BYTES: usize = 16 << 10;

struct CacheEntry<T> {
    compiled: Option<Rc<T>>,
    owner: Option<Weak<str>>,
}

pub struct CompiledCache<K, T> {
    entries: HashMap<K, CacheEntry<T>>,
    evicts_at: usize,
}

impl<K: Hash + Eq, T> CompiledCache<K, T> {
    pub fn new() -> CompiledCache<K, T> {
        CompiledCache { entries: HashMap::new(), evicts_at: SPARE_ENTRIES }
    }

    /// Returns the cached value for `key`, compiling it on a miss. `bytes` is the key's size. The entry is not evicted
    /// while `owner`, a constant of the program, exists.
    pub fn get<Q>(
        &mut self,
        key: &Q,
        bytes: usize,
        owner: Option<&Arc<str>>,
        compile: impl FnOnce() -> Option<T>,
    ) -> Option<Rc<T>>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        if bytes > MAX_KEY_BYTES {
            return None;
        }
        if let Some(entry) = self.entries.get(key) {
            return entry.compiled.clone();
        }
        if self.entries.len() >= self.evicts_at {
            self.entries.retain(|_, entry| entry.owner.as_ref().is_some_and(|owner| owner.strong_count() > 0));
            self.evicts_at = self.entries.len() + SPARE_ENTRIES;
        }
        let compiled = compile().map(Rc::new);
        let entry = CacheEntry { compiled: compiled.clone(), owner: owner.map(Arc::downgrade) };
        self.entries.insert(key.to_owned(), entry);
        compiled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_compile_once_and_other_entries_are_bounded() {
        let mut cache = CompiledCache::<String, ()>::new();
        let constants: Vec<Arc<str>> = (0..5000).map(|rule| format!("rule {rule}").into()).collect();
        let mut compilations = 0;
        for batch in 0..3 {
            for constant in &constants {
                cache.get(&**constant, 0, Some(constant), || {
                    compilations += 1;
                    Some(())
                });
                cache.get(&*format!("{constant} of event {batch}"), 0, None, || Some(()));
                assert!(cache.entries.len() <= constants.len() + SPARE_ENTRIES);
            }
        }
        assert_eq!(compilations, constants.len());

        drop(constants);
        for event in 0..2 * SPARE_ENTRIES {
            cache.get(&*event.to_string(), 0, None, || Some(()));
        }
        assert!(cache.entries.len() <= SPARE_ENTRIES);
    }
}
