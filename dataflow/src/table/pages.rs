//! A paged array with content-based page deduplication and copy-on-write.

use crate::state::heap_size::heap_size;
use foldhash::fast::FixedState;
use std::collections::HashSet;
use std::hash::Hash;
use std::sync::Arc;

/// Elements of a page.
pub const PAGE: usize = 256;

/// The pages that can be shared.
#[derive(Default)]
pub struct PagePool<T> {
    pages: HashSet<Arc<[T; PAGE]>, FixedState>,
    /// The pool size above which unused pages are removed.
    sweep_threshold: usize,
}

/// A paged array. Unwritten elements have the default value.
#[derive(Default)]
pub struct Pages<T> {
    pages: Vec<Arc<[T; PAGE]>>,
    /// The indices of the pages that are not in a pool.
    own: Vec<usize>,
}

heap_size!(Pages<T> { pages });

impl<T: Copy + Default + Eq + Hash> Pages<T> {
    /// Returns an upper bound on the written indices.
    pub fn end(&self) -> usize {
        self.pages.len() * PAGE
    }

    #[inline]
    pub fn get(&self, place: u32) -> T {
        self.pages.get(place as usize / PAGE).map_or_else(T::default, |page| page[place as usize % PAGE])
    }

    pub fn set(&mut self, place: u32, value: T) {
        let number = place as usize / PAGE;
        while self.pages.len() <= number {
            self.own.push(self.pages.len());
            self.pages.push(Arc::new([T::default(); PAGE]));
        }
        let page = &mut self.pages[number];
        if Arc::strong_count(page) > 1 {
            self.own.push(number);
        }
        Arc::make_mut(page)[place as usize % PAGE] = value;
    }

    /// Replaces modified pages with equal ones from the pool, or adds them to it.
    pub fn share(&mut self, pool: &mut PagePool<T>) {
        for number in self.own.drain(..) {
            let page = &mut self.pages[number];
            match pool.pages.get(page) {
                Some(known) => *page = known.clone(),
                None => _ = pool.pages.insert(page.clone()),
            }
        }
        if pool.pages.len() > pool.sweep_threshold {
            pool.pages.retain(|page| Arc::strong_count(page) > 1);
            pool.sweep_threshold = pool.pages.len() + pool.pages.len() / 4 + 16;
        }
    }
}
