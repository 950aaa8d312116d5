//! What the pipelines of a group share of a table within a process: each key and each row once, and the index of the keys.
//!
//! Invariant: it says nothing of which rows a pipeline has, so no result depends on who else uses it. It goes with its last user.

use super::interner::Interner;
use super::packed::Packed;
use super::pages::PagePool;
use super::versions::{DELETED, Version};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

#[derive(Default)]
pub struct RowStore {
    /// The number of a key is its *slot*.
    pub keys: Interner,
    pub rows: Interner,
    pub row_pages: PagePool<u32>,
    pub time_pages: PagePool<i64>,
}

impl RowStore {
    /// The row of a version, unless that is a removal.
    pub fn row(&self, version: Version) -> Option<&Packed> {
        (version.row != DELETED).then(|| self.rows.get(version.row))
    }
}

/// A store and all who use it.
pub type SharedStore = Arc<RwLock<RowStore>>;

/// Group and table.
type StoreName = (Arc<str>, Arc<str>);

/// Operators are made on any thread and before their pipelines run, so they find each other here.
static STORES: Mutex<BTreeMap<StoreName, Weak<RwLock<RowStore>>>> = Mutex::new(BTreeMap::new());

/// The store of a table; without a group one of its own.
pub fn open(group: Option<&Arc<str>>, table: &Arc<str>) -> SharedStore {
    let Some(group) = group else { return SharedStore::default() };
    let mut stores = STORES.lock();
    let known = stores.entry((group.clone(), table.clone())).or_default();
    let store = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&store);
    store
}

/// Is this the last user of a store? Then nobody finds it any more.
pub fn close(store: &SharedStore) -> bool {
    let mut stores = STORES.lock();
    let is_last = Arc::strong_count(store) == 1;
    stores.retain(|_, known| known.strong_count() > 0 && !(is_last && known.as_ptr() == Arc::as_ptr(store)));
    is_last
}
