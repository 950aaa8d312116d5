//! A filter index for the operators of one thread that read the same stream and must see every chunk.
//!
//! The first of them to get a chunk finds the candidates of all. Each takes its own when it gets that chunk.

use super::FilterIndex;
use crate::batch::{Chunk, Rows};
use crate::clock::{Progress, ProgressKey};
use crate::interface::OperatorContext;
use rarog_plan::plan::Expr;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

/// With fewer indexed readers, testing each condition is faster.
const MIN_READERS: usize = 8;
/// Readers that get a chunk in different slices leave candidates behind, so only this many batches are kept.
const MAX_BATCHES: usize = 32;

struct ChunkCandidates {
    /// Identifies the batch, by its chunk and its positions.
    batch: (u64, Arc<Vec<u64>>),
    /// The candidate rows of each reader.
    rows: Vec<Vec<u32>>,
    readers_left: usize,
    /// The late rows under the watermark of the last reader that asked.
    late: Option<(ProgressKey, Vec<u32>)>,
}

#[derive(Default)]
pub struct SharedIndex {
    /// The condition of each reader.
    conditions: Vec<Expr>,
    /// Built with the first rows, with the number of indexed readers.
    index: Option<(FilterIndex, usize)>,
    chunks: VecDeque<ChunkCandidates>,
}

/// An input of an operator that ignores the rows that fail a condition.
pub struct IndexedPort {
    pub port: usize,
    shared: Rc<RefCell<SharedIndex>>,
    reader: usize,
}

impl IndexedPort {
    pub fn new(shared: Rc<RefCell<SharedIndex>>, port: usize, condition: Expr) -> IndexedPort {
        let reader = shared.borrow().conditions.len();
        shared.borrow_mut().conditions.push(condition);
        IndexedPort { port, shared, reader }
    }

    /// Keeps the candidates, and the rows that are late under `progress`. Must be called once for all rows of the port.
    pub fn narrow(
        &self,
        chunk: &Chunk,
        rows: Rows,
        progress: Option<&Progress>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let SharedIndex { conditions, index, chunks } = &mut *self.shared.borrow_mut();
        if conditions.len() < MIN_READERS {
            return Some(rows);
        }
        let (index, readers) = index.get_or_insert_with(|| {
            let conditions: Vec<&Expr> = conditions.iter().collect();
            let index = FilterIndex::new(&conditions, context.input_layout(self.port), false, context);
            let readers = (0..conditions.len()).filter(|reader| index.is_indexed(*reader)).count();
            (index, readers)
        });
        if *readers < MIN_READERS || !index.is_indexed(self.reader) {
            return Some(rows);
        }
        let is_same = |known: &ChunkCandidates| known.batch.0 == chunk.seq && Arc::ptr_eq(&known.batch.1, &rows.pos);
        let place = chunks.iter().position(is_same).unwrap_or_else(|| {
            let mut candidates = vec![Vec::new(); conditions.len()];
            index.find(&rows, &mut candidates);
            chunks.truncate(MAX_BATCHES - 1);
            let batch = (chunk.seq, rows.pos.clone());
            chunks.push_front(ChunkCandidates { batch, rows: candidates, readers_left: *readers, late: None });
            0
        });
        let found = &mut chunks[place];
        let mut kept = std::mem::take(&mut found.rows[self.reader]);
        if let Some(progress) = progress {
            let key = progress.key();
            let known = found.late.take().filter(|(known, _)| *known == key);
            let (_, late) = found.late.insert(known.unwrap_or_else(|| (key, progress.late_rows(&rows))));
            if !late.is_empty() {
                kept.extend_from_slice(late);
                kept.sort();
                kept.dedup();
            }
        }
        found.readers_left -= 1;
        if found.readers_left == 0 {
            chunks.remove(place);
        }
        rows.select(&kept)
    }
}
