//! `lookup(all: true)`: one record for each row that satisfies the condition.

use super::OperatorContext;
use super::extended::extended;
use super::key::KeyColumns;
use super::lookup::moments;
use crate::batch::{Chunk, Rows};
use crate::kernel::Kernel;
use crate::result_rank::ResultRank;
use crate::table::TableRows;
use crate::table::packed::{Packed, PackedRows};
use rarog_plan::plan::{ColumnSources, Lookup};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The pairs of a record and a row that are tested at a time.
const BLOCK_PAIRS: usize = 16_384;

/// A record, and the key of a row if it has one.
type RecordAndKey<'k> = (u32, Option<&'k Packed>);

pub struct RowSearch<'s> {
    pub lookup: &'s Lookup,
    pub chunk: &'s Chunk,
    pub table: &'s TableRows,
    pub context: &'s OperatorContext,
}

impl RowSearch<'_> {
    /// `values` are what the records equate with `fields`.
    pub fn rows(
        &self,
        rows: &Rows,
        fields: &[Arc<str>],
        values: &KeyColumns,
        mut condition: Option<&mut Kernel>,
    ) -> Option<Rows> {
        let mut keys: HashMap<u64, Vec<Packed>> = HashMap::new();
        for &hash in &values.hashes {
            keys.entry(hash).or_insert_with(|| self.table.keys_with(fields, hash));
        }
        let of_record = |(row, hash): (u32, &u64)| keys[hash].iter().map(move |key| (row, Some(key)));
        let mut pairs = (0..).zip(&values.hashes).flat_map(of_record).peekable();
        let mut matched = Vec::new();
        while pairs.peek().is_some() {
            let block: Vec<RecordAndKey> = pairs.by_ref().take(BLOCK_PAIRS).collect();
            matched.extend(self.matching(rows, &block, condition.as_deref_mut()));
        }
        let has_row = |row: &u32| matched.binary_search_by_key(row, |(row, _): &RecordAndKey| *row).is_ok();
        let missed: Vec<RecordAndKey> =
            (0..rows.len() as u32).filter(|row| !has_row(row)).map(|row| (row, None)).collect();
        if self.lookup.outer {
            matched.extend(missed);
            matched.sort_by_key(|(row, _)| *row);
        } else {
            self.context.shared.counters.no_row.fetch_add(missed.len() as u64, Ordering::Relaxed);
        }
        let numbered = matched.chunk_by(|a, b| a.0 == b.0).flat_map(|of_record| of_record.iter().zip(0..));
        let rank = |(&(row, _), number): (&RecordAndKey, u64)| {
            ResultRank::of(rows, row as usize).numbered(rows.pos[row as usize], number)
        };
        let rank = Some(Arc::new(numbered.map(rank).collect()));
        (!matched.is_empty()).then(|| Rows { rank, ..self.joined(rows, &matched, &self.lookup.columns).0 })
    }

    /// Returns the pairs whose key has a row at the record's time that satisfies the condition.
    fn matching<'k>(
        &self,
        rows: &Rows,
        pairs: &[RecordAndKey<'k>],
        condition: Option<&mut Kernel>,
    ) -> Vec<RecordAndKey<'k>> {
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
        let keys = PackedRows::of_packed(pairs.iter().map(|(_, key)| key.unwrap_or(&no_key)));
        self.table.look_up(&keys, moments(self.chunk, &records, self.table, self.context), |mut found| {
            for (row, (_, key)) in found.iter_mut().zip(pairs) {
                *row = key.and(*row);
            }
            let with_rows = (0..).zip(&found).filter_map(|(place, row)| row.and(Some(place))).collect();
            (
                extended(records.clone(), columns, |source| self.table.format.column(source, &found), self.context),
                with_rows,
            )
        })
    }
}
