//! Rows that are fetched for lookups that have missed, before they reach their table.

use super::packed::{CellForm, NULL, Packed, PackedRows, cells, compare_cells};
use super::row_definition::RowDefinition;
use super::row_index::field_hash;
use super::{TableExport, TableRows};
use crate::batch::{Chunk, Rows};
use crate::column::Column;
use crate::kernel::Kernel;
use rarog_plan::plan::{Expr, NodeId, Op, Plan};
use rarog_plan::value::Value;
use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

/// Answers the misses of lookups in one table.
pub trait TableFetcher: Debug + Send + Sync {
    /// Replies, from any thread, with the result of a fetch that has begun after the chunk was cut. Must not block.
    fn fetch(&self, chunk: &Chunk, reply: Box<dyn FnOnce(FetchResult) + Send>);

    /// Receives the fetched rows that a chunk has used, or why it has got none.
    fn note_used(&self, _chunk: &Chunk, _rows: Result<TableExport, &str>) {}

    /// Describes a fetch that events have waited for longer than `limit`, or a failure that nothing else reports.
    fn trouble(&self, _limit: Duration) -> Option<String> {
        None
    }
}

/// By table.
pub type TableFetchers = BTreeMap<NodeId, Arc<dyn TableFetcher>>;

#[derive(Clone, Debug)]
pub enum FetchResult {
    /// The fetch has begun after the input of all chunks up to `last_chunk` had arrived.
    Rows {
        rows: Arc<FetchedRows>,
        last_chunk: u64,
    },
    Failed(Arc<str>),
    /// The misses pass. In a replay, the chunk has used no fetched rows.
    Nothing,
}

/// The latest row of each key, with its event time.
#[derive(Clone, Debug, Default)]
pub struct FetchedRows(pub(crate) HashMap<Packed, (i64, Packed)>);

impl FetchedRows {
    /// Applies the definition of a table to the records of its input.
    pub fn of(plan: &Plan, node: NodeId, inputs: impl Iterator<Item = Vec<Option<Rows>>>) -> FetchedRows {
        let (Op::Table(table), Some(input)) = (&plan.nodes[node as usize].op, plan.input_of_table(node)) else {
            return FetchedRows::default();
        };
        let mut before = &plan.nodes[plan.nodes[node as usize].inputs[0] as usize];
        let layout = &plan.layouts[before.layout as usize];
        let kernel = |expr: &Expr| Kernel::compile(expr, layout, plan.functions.clone().into());
        let mut conditions = Vec::from_iter(table.condition.as_ref().map(kernel));
        while let Op::Filter(condition) = &before.op {
            conditions.push(kernel(condition));
            before = &plan.nodes[before.inputs[0] as usize];
        }
        let mut definition = RowDefinition::new(table, kernel);
        let [mut deletes, mut clears] = [&table.deletes, &table.clears].map(|expr| expr.as_ref().map(kernel));
        let mut versions: HashMap<Packed, (i64, Option<Packed>)> = HashMap::new();
        for mut inputs in inputs {
            let records = inputs.swap_remove(input as usize);
            let records = conditions.iter_mut().fold(records, |records, condition| {
                let records = records?;
                let kept = condition.select(&records);
                records.select(&kept)
            });
            let Some(records) = records else { continue };
            let (keys, fields) = definition.eval(records.len(), |kernel| kernel.eval(&records));
            let rows = PackedRows::of(&fields, records.len(), CellForm::Exact);
            let [deletes, clears] = [&mut deletes, &mut clears].map(|of| of.as_mut().map(|of| of.eval(&records)));
            for (index, &time) in records.time.iter().enumerate() {
                let holds =
                    |column: &Option<Column>| column.as_ref().is_some_and(|of| of.get(index) == Value::Bool(true));
                let key = Packed::from(keys.get(index));
                if holds(&clears) {
                    versions.clear();
                } else if cells(&key).all(|cell| cell != NULL) && versions.get(&key).is_none_or(|known| known.0 <= time)
                {
                    versions.insert(key, (time, (!holds(&deletes)).then(|| rows.get(index).into())));
                }
            }
        }
        FetchedRows(versions.into_iter().filter_map(|(key, (time, row))| Some((key, (time, row?)))).collect())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|(key, (_, row))| size_of::<(Packed, i64, Packed)>() + key.len() + row.len()).sum()
    }

    /// Returns the keys by the hash of some fields, in key order.
    pub(crate) fn index(&self, table: &TableRows, fields: &[Arc<str>]) -> HashMap<u64, Vec<&Packed>> {
        let mut index: HashMap<u64, Vec<&Packed>> = HashMap::new();
        for (key, (_, row)) in &self.0 {
            index.entry(field_hash(&table.format, fields, row)).or_default().push(key);
        }
        for keys in index.values_mut() {
            keys.sort_unstable_by(|a, b| compare_cells(a, b));
        }
        index
    }
}

/// The fetched rows that a chunk has used, or why the fetch has failed.
pub type UsedFetch = Result<FetchedRows, Arc<str>>;

/// What the chunks of a live run have used, by the wall-clock time of the chunk.
#[derive(Debug, Default)]
pub struct ReplayedFetches(BTreeMap<Option<i64>, Result<Arc<FetchedRows>, Arc<str>>>);

impl ReplayedFetches {
    pub fn add(&mut self, now: Option<i64>, fetch: UsedFetch) {
        match (self.0.entry(now).or_insert_with(|| Ok(Arc::default())), fetch) {
            (Ok(known), Ok(rows)) => Arc::make_mut(known).0.extend(rows.0),
            (known, fetch) => *known = fetch.map(Arc::new),
        }
    }

    pub fn into_fetchers(by_table: BTreeMap<NodeId, ReplayedFetches>) -> TableFetchers {
        by_table.into_iter().map(|(table, fetches)| (table, Arc::new(fetches) as Arc<dyn TableFetcher>)).collect()
    }
}

impl TableFetcher for ReplayedFetches {
    fn fetch(&self, chunk: &Chunk, reply: Box<dyn FnOnce(FetchResult) + Send>) {
        reply(match self.0.get(&chunk.now) {
            Some(Ok(rows)) => FetchResult::Rows { rows: rows.clone(), last_chunk: chunk.seq },
            Some(Err(reason)) => FetchResult::Failed(reason.clone()),
            None => FetchResult::Nothing,
        });
    }
}
