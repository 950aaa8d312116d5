//! An array whose pages are shared with all others that have the same content, and copied when they are written.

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
    /// With more than so many it is looked which are not used any more.
    room: usize,
}

/// What was never written is the default.
#[derive(Default)]
pub struct Pages<T> {
    pages: Vec<Arc<[T; PAGE]>>,
    /// Those that no pool has.
    own: Vec<usize>,
}

impl<T: Copy + Default + Eq + Hash> Pages<T> {
    /// Nothing was written from here on.
    pub fn end(&self) -> usize {
        self.pages.len() * PAGE
    }

    /// An element.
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

    /// Takes the pool's pages for those that were written, and gives it the others.
    pub fn share(&mut self, pool: &mut PagePool<T>) {
        for number in self.own.drain(..) {
            let page = &mut self.pages[number];
            match pool.pages.get(page) {
                Some(known) => *page = known.clone(),
                None => _ = pool.pages.insert(page.clone()),
            }
        }
        if pool.pages.len() > pool.room {
            pool.pages.retain(|page| Arc::strong_count(page) > 1);
            pool.room = pool.pages.len() + pool.pages.len() / 4 + 16;
        }
    }
}
