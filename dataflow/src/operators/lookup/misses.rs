//! Decides what happens to records that find no row in a polled table: they wait for a fetch, unless fetches have not
//! helped lately.

use crate::batch::Chunk;
use crate::run::RunState;
use crate::table::fetched::{FetchResult, FetchedRows, TableFetcher};
use std::sync::{Arc, OnceLock};

/// Misses pass at once after this many fetches in a row have resolved none.
const MAX_FRUITLESS_FETCHES: u32 = 3;
/// The number of missed keys that are remembered. A new one replaces that with the same remainder of its hash.
const REMEMBERED_KEYS: usize = 1 << 16;

pub enum MissVerdict {
    /// The records have no row.
    Pass,
    /// Ask again once [`Misses::is_ready`].
    Wait,
    /// The source has these rows.
    Fetched(Arc<FetchedRows>),
    Failed(Arc<str>),
}

pub struct Misses {
    pub fetcher: Arc<dyn TableFetcher>,
    awaited: Option<Arc<OnceLock<FetchResult>>>,
    /// The latest fetch, and the last chunk that it answers.
    latest: Option<(Arc<FetchedRows>, u64)>,
    /// The number of fetches since one has resolved a miss.
    fruitless: u32,
    missed: Vec<u64>,
}

impl Misses {
    pub fn new(fetcher: Arc<dyn TableFetcher>) -> Misses {
        Misses { fetcher, awaited: None, latest: None, fruitless: 0, missed: Vec::new() }
    }

    pub fn is_ready(&self) -> bool {
        self.awaited.as_ref().is_none_or(|result| result.get().is_some())
    }

    /// Frees the rows of a fetch that has begun before this chunk.
    pub fn begin_chunk(&mut self, chunk: u64) {
        self.latest.take_if(|(_, last_chunk)| *last_chunk < chunk);
    }

    /// Decides about the misses of a chunk.
    pub fn verdict(&mut self, chunk: &Chunk, shared: &Arc<RunState>) -> MissVerdict {
        if let Some((rows, _)) = &self.latest {
            return MissVerdict::Fetched(rows.clone());
        }
        if self.awaited.is_none() && self.are_passed() && chunk.retries.is_none() {
            return MissVerdict::Pass;
        }
        let awaited = self.awaited.get_or_insert_with(|| {
            let awaited = Arc::new(OnceLock::new());
            let result = awaited.clone();
            let shared = Arc::downgrade(shared);
            let reply = move |fetched| {
                _ = result.set(fetched);
                if let Some(shared) = shared.upgrade() {
                    shared.wake_sources();
                }
            };
            self.fetcher.fetch(chunk, Box::new(reply));
            awaited
        });
        let Some(result) = awaited.get().cloned() else { return MissVerdict::Wait };
        self.awaited = None;
        match result {
            FetchResult::Rows { rows, last_chunk } => {
                self.fruitless += 1;
                self.latest = Some((rows.clone(), last_chunk));
                MissVerdict::Fetched(rows)
            }
            FetchResult::Failed(reason) => MissVerdict::Failed(reason),
            FetchResult::Nothing => MissVerdict::Pass,
        }
    }

    /// Returns whether misses pass without a fetch.
    pub fn are_passed(&self) -> bool {
        self.fruitless >= MAX_FRUITLESS_FETCHES
    }

    /// Notes that a key has missed although the source had it, or got it soon afterwards.
    pub fn note_resolved(&mut self) {
        self.fruitless = 0;
    }

    pub fn note_missed(&mut self, hashes: impl Iterator<Item = u64>) {
        self.missed.resize(REMEMBERED_KEYS, 0);
        for hash in hashes {
            self.missed[hash as usize % REMEMBERED_KEYS] = hash;
        }
    }

    pub fn has_missed(&self, hash: u64) -> bool {
        self.missed.get(hash as usize % REMEMBERED_KEYS) == Some(&hash)
    }
}
