//! Builds one batch from the merged rows of several. A column that a batch lacks is null in its rows, and left out
//! of their JSON.

use super::{BatchColumn, BatchValues, ColumnBatch, RowShapes};
use crate::decode::{RecordSource, TextSyntax};
use rarog_columns::span::NULL_SPAN;
use std::collections::HashSet;
use std::mem::discriminant;
use std::ops::Range;
use std::sync::Arc;

/// Consecutive rows of one batch.
struct BatchRun<'b> {
    batch: &'b Arc<ColumnBatch>,
    /// The index of the batch among the distinct ones.
    source: usize,
    rows: Range<usize>,
}

/// A column of the result.
struct GatheredColumn<'b> {
    name: &'b Arc<str>,
    /// By distinct batch.
    sources: Vec<Option<&'b BatchColumn>>,
}

impl ColumnBatch {
    /// Returns the rows that these records stand for, unless they are not all rows, or their columns conflict.
    pub(in crate::decode) fn gather(sources: &[RecordSource]) -> Option<Arc<ColumnBatch>> {
        let follows = |one: &RecordSource, next: &RecordSource| {
            Arc::ptr_eq(&one.file, &next.file) && one.position + 1 == next.position
        };
        let mut batches: Vec<&Arc<ColumnBatch>> = Vec::new();
        let mut runs = Vec::new();
        for run in sources.chunk_by(follows) {
            let TextSyntax::Columns(batch) = &run[0].file.syntax else { return None };
            let source = batches.iter().rposition(|known| Arc::ptr_eq(known, batch)).unwrap_or(batches.len());
            batches.extend((source == batches.len()).then_some(batch));
            let start = (run[0].position - batch.first_row) as usize;
            runs.push(BatchRun { batch, source, rows: start..start + run.len() });
        }
        let first = runs.first()?.batch;
        let rows = sources.len();
        if runs.len() == 1 && rows == first.rows {
            return Some(first.clone());
        }
        let differ = batches.iter().any(|batch| batch.names != first.names);
        // Otherwise the columns of one batch could change the event type or hide a field of another's rows.
        let is_plain = |batch: &&Arc<ColumnBatch>| {
            batch.column("event_type").is_some_and(|column| column.valid.is_none())
                && batch.names.iter().collect::<HashSet<_>>().len() == batch.names.len()
        };
        if differ && !batches.iter().all(is_plain) {
            return None;
        }
        let gathered = unite(&batches)?;
        let has_column = |source: usize| gathered.iter().map(|column| column.sources[source].is_some()).collect();
        let shapes = differ.then(|| RowShapes {
            of_rows: runs.iter().flat_map(|run| run.rows.clone().map(|_| run.source)).collect(),
            has_column: (0..batches.len()).map(has_column).collect(),
        });
        let bytes: usize = runs.iter().map(|run| run.batch.text.len() * run.rows.len() / run.batch.rows).sum();
        let mut text = String::with_capacity(bytes + runs.len() * gathered.len());
        text.extend(std::iter::repeat_n(' ', rows));
        let columns = gathered.iter().map(|column| column.concat(&runs, rows, &mut text)).collect();
        Some(Arc::new(ColumnBatch {
            names: gathered.iter().map(|column| column.name.clone()).collect(),
            columns,
            text: text.into(),
            rows,
            first_row: 0,
            warnings: Vec::new(),
            shapes,
        }))
    }
}

/// Returns the columns of all batches, in an order that keeps that of each. `None` if they disagree in order or type.
fn unite<'b>(batches: &[&'b Arc<ColumnBatch>]) -> Option<Vec<GatheredColumn<'b>>> {
    let mut united: Vec<GatheredColumn<'_>> = Vec::new();
    for (source, batch) in batches.iter().enumerate() {
        let mut next = 0;
        for (name, column) in batch.names.iter().zip(&batch.columns) {
            match united[next..].iter().position(|known| known.name == name) {
                Some(skipped) => next += skipped,
                None if source > 0 && united.iter().any(|known| known.name == name) => return None,
                None => united.insert(next, GatheredColumn { name, sources: vec![None; batches.len()] }),
            }
            united[next].sources[source] = Some(column);
            if discriminant(united[next].values()) != discriminant(&column.values) {
                return None;
            }
            next += 1;
        }
    }
    Some(united)
}

impl GatheredColumn<'_> {
    fn values(&self) -> &BatchValues {
        &self.sources.iter().flatten().next().expect("a batch has the column").values
    }

    fn concat(&self, runs: &[BatchRun<'_>], rows: usize, text: &mut String) -> BatchColumn {
        let mut values = match self.values() {
            BatchValues::Bool(_) => BatchValues::Bool(Vec::with_capacity(rows)),
            BatchValues::Int(_) => BatchValues::Int(Vec::with_capacity(rows)),
            BatchValues::Float(_) => BatchValues::Float(Vec::with_capacity(rows)),
            BatchValues::Time(_) => BatchValues::Time(Vec::with_capacity(rows)),
            BatchValues::Text(_) => BatchValues::Text(Vec::with_capacity(rows)),
            BatchValues::Json(_) => BatchValues::Json(Vec::with_capacity(rows)),
        };
        let mut valid = self.sources.iter().any(|column| column.is_none_or(|of| of.valid.is_some())).then(Vec::new);
        for BatchRun { batch, source, rows } in runs {
            let Some(column) = self.sources[*source] else {
                let valid = valid.get_or_insert_default();
                valid.resize(valid.len() + rows.len(), false);
                match &mut values {
                    BatchValues::Bool(to) => to.resize(valid.len(), false),
                    BatchValues::Float(to) => to.resize(valid.len(), 0.0),
                    BatchValues::Int(to) | BatchValues::Time(to) => to.resize(valid.len(), 0),
                    BatchValues::Text(to) | BatchValues::Json(to) => to.resize(valid.len(), (0, 0)),
                }
                continue;
            };
            match (&mut values, &column.values) {
                (BatchValues::Bool(to), BatchValues::Bool(from)) => to.extend_from_slice(&from[rows.clone()]),
                (BatchValues::Float(to), BatchValues::Float(from)) => to.extend_from_slice(&from[rows.clone()]),
                (BatchValues::Int(to), BatchValues::Int(from)) | (BatchValues::Time(to), BatchValues::Time(from)) => {
                    to.extend_from_slice(&from[rows.clone()]);
                }
                (BatchValues::Text(to), BatchValues::Text(from))
                    if from[rows.clone()]
                        .array_windows()
                        .any(|[(start, length), (next, _)]| start + length != *next) =>
                {
                    let mut copied = (NULL_SPAN, 0);
                    for &(start, length) in &from[rows.clone()] {
                        if (start, length) != copied {
                            text.push_str(&batch.text[start as usize..(start + length) as usize]);
                            copied = (start, length);
                        }
                        to.push((text.len() as u32 - length, length));
                    }
                }
                (BatchValues::Text(to), BatchValues::Text(from)) | (BatchValues::Json(to), BatchValues::Json(from)) => {
                    // These spans follow each other.
                    let start = from[rows.start].0;
                    let (last, length) = from[rows.end - 1];
                    let distance = (text.len() as u32).wrapping_sub(start);
                    text.push_str(&batch.text[start as usize..(last + length) as usize]);
                    text.push(' ');
                    to.extend(from[rows.clone()].iter().map(|(start, length)| (start.wrapping_add(distance), *length)));
                }
                _ => unreachable!("the types agree"),
            }
            match (&mut valid, &column.valid) {
                (Some(to), Some(from)) => to.extend_from_slice(&from[rows.clone()]),
                (Some(to), None) => to.resize(to.len() + rows.len(), true),
                (None, _) => {}
            }
        }
        BatchColumn { values, valid }
    }
}
