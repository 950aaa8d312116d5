//! Many stateless rules over one stream, as one operator of timely (ADR 31).
//!
//! ```text
//! rows ──► index of the filters ──► candidates of a rule ──► its filter ► … ► its outputs ──► one envelope for the collector
//! ```
//! Invariant: the index only excludes rows that a filter would drop. A rule without candidates does not run.

use super::chain::{OperatorChain, count};
use crate::batch::{Batch, Rows};
use crate::column::Column;
use crate::key_hash::hash_values;
use crate::operators::KeyColumns;
use crate::run_state::OutputRows;
use foldhash::HashMap;
use rarog_plan::plan::{BinOp, Expr, Op};
use rarog_plan::value::Value;
use std::collections::BTreeMap;

/// A value of the column must be at least `limit` after multiplying it by `sign`.
#[derive(Clone, Copy)]
struct ColumnBound {
    column: u32,
    sign: f64,
    limit: f64,
}

impl ColumnBound {
    fn of(&(column, op, value): &(u32, BinOp, &Value)) -> Option<ColumnBound> {
        let sign = match op {
            BinOp::Gt | BinOp::Ge => 1.0,
            BinOp::Lt | BinOp::Le => -1.0,
            _ => return None,
        };
        Some(ColumnBound { column, sign, limit: number(value)? * sign })
    }

    fn admits(&self, rows: &Rows, row: u32) -> bool {
        number(&rows.columns[self.column as usize].get(row as usize))
            .is_some_and(|value| value * self.sign >= self.limit)
    }
}

/// The rules whose conditions compare one column with constants.
#[derive(Default)]
struct ColumnIndex {
    /// Equality rules by the hash of their constant, each with an optional additional bound.
    equal: HashMap<u64, Vec<(u32, Option<ColumnBound>)>>,
    /// The limits with a positive and with a negative sign; ascending.
    bounds: [Vec<(f64, u32)>; 2],
}

impl ColumnIndex {
    fn find(&self, column: &Column, rows: &Rows, candidates: &mut [Vec<u32>]) {
        if !self.equal.is_empty() {
            for (row, hash) in (0..).zip(KeyColumns::new(vec![column.clone()], rows.len()).hashes) {
                let met = self
                    .equal
                    .get(&hash)
                    .into_iter()
                    .flatten()
                    .filter(|(_, bound)| bound.is_none_or(|bound| bound.admits(rows, row)));
                met.for_each(|(rule, _)| candidates[*rule as usize].push(row));
            }
        }
        for (bounds, sign) in self.bounds.iter().zip([1.0, -1.0]).filter(|(bounds, _)| !bounds.is_empty()) {
            let mut add = |row: u32, value: f64| {
                let met = bounds.iter().take_while(|(bound, _)| *bound <= value * sign);
                for (_, rule) in met {
                    candidates[*rule as usize].push(row);
                }
            };
            match column {
                Column::Float(floats) => {
                    for (row, value) in (0..).zip(floats.values.iter()) {
                        add(row, *value);
                    }
                }
                Column::Int(ints) => {
                    for (row, value) in (0..).zip(ints.values.iter()) {
                        add(row, *value as f64);
                    }
                }
                Column::Any(values) => {
                    for (row, value) in (0..).zip(values.iter()) {
                        if let Some(value) = number(value) {
                            add(row, value);
                        }
                    }
                }
                _ => {}
            }
        }
    }
}

/// Rounding keeps the order, so no candidate is missed.
fn number(value: &Value) -> Option<f64> {
    match *value {
        Value::Int(int) => Some(int as f64),
        Value::Float(float) => Some(float),
        _ => None,
    }
}

/// Appends the leading column-constant comparisons of a conjunction, and returns whether it has no other terms. It
/// stops at any other term, because that could produce a dead letter.
fn leading_comparisons<'e>(condition: &'e Expr, found: &mut Vec<(u32, BinOp, &'e Value)>) -> bool {
    match condition {
        Expr::And(first, second) => leading_comparisons(first, found) && leading_comparisons(second, found),
        Expr::Binary(op, a, b) => {
            let comparison = match (&**a, &**b) {
                (Expr::Column(column), Expr::Const(value)) => Some((*column, *op, value)),
                (Expr::Const(value), Expr::Column(column)) => Some((*column, crate::kernel::mirrored(*op), value)),
                _ => None,
            };
            found.extend(comparison);
            comparison.is_some()
        }
        _ => false,
    }
}

pub struct RuleSet {
    /// Each is a filter and what follows it, split after every sink.
    rules: Vec<Vec<OperatorChain>>,
    columns: BTreeMap<u32, ColumnIndex>,
    /// Parallel to `rules`. A rule that is not indexed gets all rows.
    is_indexed: Vec<bool>,
    candidates: Vec<Vec<u32>>,
}

impl RuleSet {
    pub fn new(rules: Vec<Vec<OperatorChain>>) -> RuleSet {
        let mut columns: BTreeMap<u32, ColumnIndex> = BTreeMap::new();
        let index = |(rule, chains): (u32, &Vec<OperatorChain>)| {
            let (mut found, Op::Filter(condition)) = (Vec::new(), &chains[0].context().node().op) else { return None };
            leading_comparisons(condition, &mut found);
            let bound = found.iter().find_map(ColumnBound::of);
            if let Some((column, _, value)) = found.iter().find(|(_, op, _)| *op == BinOp::Eq) {
                let equal = &mut columns.entry(*column).or_default().equal;
                equal.entry(hash_values(&[(*value).clone()])).or_default().push((rule, bound));
                return Some(());
            }
            bound.map(|of| {
                columns.entry(of.column).or_default().bounds[usize::from(of.sign < 0.0)].push((of.limit, rule))
            })
        };
        let is_indexed = (0..).zip(&rules).map(index).map(|indexed| indexed.is_some()).collect();
        columns
            .values_mut()
            .flat_map(|index| &mut index.bounds)
            .for_each(|bounds| bounds.sort_by(|a, b| a.0.total_cmp(&b.0)));
        RuleSet { candidates: vec![Vec::new(); rules.len()], rules, columns, is_indexed }
    }

    pub fn apply(&mut self, Batch { chunk, rows, .. }: &Batch) -> Vec<OutputRows> {
        let (mut outputs, Some(rows)) = (Vec::new(), rows) else { return Vec::new() };
        for (column, index) in &self.columns {
            index.find(&rows.columns[*column as usize], rows, &mut self.candidates);
        }
        for ((chains, candidates), is_indexed) in self.rules.iter_mut().zip(&mut self.candidates).zip(&self.is_indexed)
        {
            let mut passed: Option<Rows> = match candidates.len() {
                0 if *is_indexed => None,
                found if found == 0 || found == rows.len() => Some(rows.clone()),
                _ => Some(rows.take(candidates)),
            };
            candidates.clear();
            let filter = chains[0].context();
            filter.shared.counters.gauges.excluded(filter.node, rows.len() as u64 - count(&passed));
            for chain in chains {
                let Some(taken) = passed else { break };
                passed = chain.turn(chunk.clone(), vec![Some(taken)], None).rows;
                let sink =
                    chain.nodes().last().filter(|node| chain.context().plan().nodes[*node as usize].op.is_sink());
                outputs.extend(sink.and_then(|node| Some(OutputRows { node, rows: passed.clone()? })));
            }
        }
        outputs
    }
}
