//! The table storage that a group's pipelines share within a process: deduplicated keys and rows, and the key index.
//!
//! Invariant: the store does not record which rows a pipeline has, so results never depend on its other users. It is
//! freed with its last user.

use super::interner::Interner;
use super::packed::Packed;
use super::pages::PagePool;
use super::versions::{DELETED, Version};
use crate::state::heap_size::heap_size;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

#[derive(Default)]
pub struct RowStore {
    /// A key's id is its *slot*.
    pub keys: Interner,
    pub rows: Interner,
    pub row_pages: PagePool<u32>,
    pub time_pages: PagePool<i64>,
}

heap_size!(RowStore { keys, rows });

impl RowStore {
    /// The row of a version, unless that is a removal.
    pub fn row(&self, version: Version) -> Option<&Packed> {
        (version.row != DELETED).then(|| self.rows.get(version.row))
    }
}

pub type SharedStore = Arc<RwLock<RowStore>>;

/// Group and table.
type StoreName = (Arc<str>, Arc<str>);

/// A global registry, because operators are built on arbitrary threads before their pipelines run.
static STORES: Mutex<BTreeMap<StoreName, Weak<RwLock<RowStore>>>> = Mutex::new(BTreeMap::new());

/// Returns the group's store for a table, or a private one if there is no group.
pub fn open(group: Option<&Arc<str>>, table: &Arc<str>) -> SharedStore {
    let Some(group) = group else { return SharedStore::default() };
    let mut stores = STORES.lock();
    let known = stores.entry((group.clone(), table.clone())).or_default();
    let store = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&store);
    store
}

/// Unregisters the store if the caller is its last user, and returns whether it was.
pub fn close(store: &SharedStore) -> bool {
    let mut stores = STORES.lock();
    let is_last = Arc::strong_count(store) == 1;
    stores.retain(|_, known| known.strong_count() > 0 && !(is_last && known.as_ptr() == Arc::as_ptr(store)));
    is_last
}
