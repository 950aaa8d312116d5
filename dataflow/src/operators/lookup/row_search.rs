//! `lookup(all: true)`: one record for each row that satisfies the condition.

use super::moments;
use crate::batch::result_rank::ResultRank;
use crate::batch::{Chunk, Rows};
use crate::interface::OperatorContext;
use crate::kernel::Kernel;
use crate::operators::extended::extended;
use crate::order::slice::Cut;
use crate::table::fetched::FetchedRows;
use crate::table::packed::{Packed, PackedRows};
use crate::table::{OvertakingRows, TableRows};
use rarog_plan::plan::{ColumnSources, Lookup};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The pairs of a record and a row that are tested at a time.
const BLOCK_PAIRS: usize = 16_384;

/// A record, and a row if it has one.
type RecordAndKey<'k> = (u32, Option<&'k CandidateRow>);

/// The key of a row, and the row itself if it has been fetched and is not in the table yet.
pub type CandidateRow = (Packed, Option<Packed>);

pub struct RowSearch<'s> {
    pub lookup: &'s Lookup,
    pub chunk: &'s Chunk,
    pub table: &'s TableRows,
    pub overtaking: &'s OvertakingRows,
    pub context: &'s OperatorContext,
}

/// Records with the keys of their candidate rows, and how far they have been searched.
pub struct SearchedRecords {
    rows: Rows,
    hashes: Vec<u64>,
    keys: HashMap<u64, Vec<CandidateRow>>,
    next: SearchPosition,
}

#[derive(Default)]
struct SearchPosition {
    row: usize,
    /// The index among the keys of that record.
    key: usize,
    /// The matches of that record so far.
    matches: u64,
}

impl SearchedRecords {
    /// `hashes` are those of the values that the records equate with `fields`.
    pub fn new(rows: Rows, fields: &[Arc<str>], hashes: Vec<u64>, table: &TableRows) -> SearchedRecords {
        let mut keys: HashMap<u64, Vec<CandidateRow>> = HashMap::new();
        for &hash in &hashes {
            keys.entry(hash)
                .or_insert_with(|| table.keys_with(fields, hash).into_iter().map(|key| (key, None)).collect());
        }
        SearchedRecords { rows, hashes, keys, next: SearchPosition::default() }
    }

    /// Returns the records without candidates.
    pub fn missed(&self) -> Vec<u32> {
        (0..).zip(&self.hashes).filter(|(_, hash)| self.keys[hash].is_empty()).map(|(row, _)| row).collect()
    }

    /// Gives the missed records their candidates among fetched rows, and returns these rows.
    pub fn add_fetched(&mut self, fetched: &FetchedRows, fields: &[Arc<str>], table: &TableRows) -> FetchedRows {
        let index = fetched.index(table, fields);
        let mut used = FetchedRows::default();
        for (hash, &time) in self.hashes.iter().zip(self.rows.time.iter()) {
            let Some(candidates) = self.keys.get_mut(hash).filter(|candidates| candidates.is_empty()) else { continue };
            for key in index.get(hash).into_iter().flatten() {
                let (written, row) = &fetched.0[*key];
                if table.lasts(*written, time) {
                    candidates.push(((*key).clone(), Some(row.clone())));
                    used.0.insert((*key).clone(), (*written, row.clone()));
                }
            }
        }
        used
    }

    /// Returns the point before the results that are still missing, if there are any.
    pub fn rest(&self) -> Option<Cut> {
        let SearchPosition { row, matches, .. } = self.next;
        (row < self.rows.len()).then(|| Cut::before(&self.rows, row).with_rank(rank(&self.rows, row, matches)))
    }
}

fn rank(rows: &Rows, row: usize, number: u64) -> ResultRank {
    ResultRank::of(rows, row).numbered(rows.pos[row], number).branch(number)
}

impl RowSearch<'_> {
    /// Searches until the operator should pause.
    pub fn rows(&self, records: &mut SearchedRecords, mut condition: Option<&mut Kernel>) -> Option<Rows> {
        let SearchedRecords { rows, hashes, keys, next } = records;
        let block_pairs = BLOCK_PAIRS.min(self.context.output.rows());
        let mut found: Vec<RecordAndKey> = Vec::new();
        let mut ranks = Vec::new();
        let mut missed = 0;
        while next.row < rows.len() && !self.context.should_pause(found.len()) {
            let first = next.row;
            let mut block: Vec<RecordAndKey> = Vec::new();
            while next.row < rows.len() && block.len() < block_pairs {
                let rest = &keys[&hashes[next.row]][next.key..];
                let taken = rest.len().min(block_pairs - block.len());
                block.extend(rest[..taken].iter().map(|key| (next.row as u32, Some(key))));
                (next.row, next.key) =
                    if taken < rest.len() { (next.row, next.key + taken) } else { (next.row + 1, 0) };
            }
            let mut matched = self.matching(rows, &block, condition.as_deref_mut()).into_iter().peekable();
            for row in first..=next.row {
                while let Some(pair) = matched.next_if(|(of, _)| *of as usize == row) {
                    found.push(pair);
                    ranks.push(rank(rows, row, next.matches));
                    next.matches += 1;
                }
                if row < next.row && std::mem::take(&mut next.matches) == 0 {
                    if self.lookup.outer {
                        found.push((row as u32, None));
                        ranks.push(rank(rows, row, 0));
                    } else {
                        missed += 1;
                    }
                }
            }
        }
        self.context.shared.env.counters.no_row.fetch_add(missed, Ordering::Relaxed);
        let rank = Some(Arc::new(ranks));
        (!found.is_empty()).then(|| Rows { rank, ..self.joined(rows, &found, &self.lookup.columns).0 })
    }

    /// Returns the pairs whose key has a row at the record's time that satisfies the condition.
    fn matching<'k>(
        &self,
        rows: &Rows,
        pairs: &[RecordAndKey<'k>],
        condition: Option<&mut Kernel>,
    ) -> Vec<RecordAndKey<'k>> {
        if pairs.is_empty() {
            return Vec::new();
        }
        // Most pairs fail, so whole records are built only if the condition may read them.
        let reads_record = self.lookup.residual.as_ref().is_some_and(|residual| residual.reads_record());
        let whole = self.lookup.columns.whole.clone().filter(|_| reads_record);
        let (joined, mut found) = self.joined(rows, pairs, &ColumnSources { whole, ..self.lookup.columns.clone() });
        if let Some(condition) = condition {
            let candidates = joined.take(&found);
            found = condition.select(&candidates).into_iter().map(|place| found[place as usize]).collect();
            self.context.limit_hits_over(self.context.layout(), self.chunk, &candidates, &condition.limit_hits());
        }
        found.into_iter().map(|place| pairs[place as usize]).collect()
    }

    /// Returns a record for each pair, and which of them have a row.
    fn joined(&self, rows: &Rows, pairs: &[RecordAndKey], columns: &ColumnSources) -> (Rows, Vec<u32>) {
        let records = rows.take(&pairs.iter().map(|(row, _)| *row).collect::<Vec<_>>());
        let no_key = Packed::join(&[]);
        let keys = PackedRows::of_packed(pairs.iter().map(|(_, key)| key.map_or(&no_key, |(key, _)| key)));
        self.table.look_up(&keys, moments(self.chunk, &records, self.table, self.context), self.overtaking, |found| {
            let rows = found.into_iter().zip(pairs);
            let found: Vec<_> =
                rows.map(|(row, (_, key))| key.and_then(|(_, fetched)| fetched.as_deref().or(row))).collect();
            let with_rows = (0..).zip(&found).filter_map(|(place, row)| row.and(Some(place))).collect();
            (
                extended(records.clone(), columns, |source| self.table.format.column(source, &found), self.context),
                with_rows,
            )
        })
    }
}
