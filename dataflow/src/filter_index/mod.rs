//! An index of many conditions over the same rows (ADR 31). It finds each condition's *candidates* in one pass.
//!
//! Invariant: for a row that is not a candidate, the condition is not true and hits no limit.

mod columns;
mod shared;
mod texts;

pub use shared::{IndexedPort, SharedIndex};

use crate::batch::Rows;
use crate::kernel::Traits;
use crate::operators::OperatorContext;
use columns::{ColumnBound, ColumnIndex};
use indexmap::IndexMap;
use rarog_plan::plan::{BinOp, Expr, Layout};
use rarog_plan::value::Value;
use std::collections::BTreeMap;
use texts::{Literal, TextIndex, required_literals};

/// Conditions are analyzed recursively, to this depth.
const DEPTH: u32 = 256;

/// Something that a row must satisfy.
enum Probe<'e> {
    Equal(u32, &'e Value, Option<ColumnBound>),
    Bound(ColumnBound),
    Text(&'e Expr, Literal),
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

fn leading_probe(condition: &Expr) -> Option<Probe<'_>> {
    let mut found = Vec::new();
    leading_comparisons(condition, &mut found);
    let bound = found.iter().find_map(ColumnBound::of);
    let equality = found.iter().find(|(_, op, _)| *op == BinOp::Eq);
    equality.map(|(column, _, value)| Probe::Equal(*column, value, bound)).or(bound.map(Probe::Bound))
}

/// Returns probes of which a row must satisfy one, for a condition that cannot hit a limit.
fn probes(condition: &Expr, depth: u32) -> Option<Vec<Probe<'_>>> {
    let leading = leading_probe(condition);
    if let Some(equality @ Probe::Equal(..)) = leading {
        return Some(vec![equality]);
    }
    let depth = depth.checked_sub(1)?;
    let found = match condition {
        Expr::Or(a, b) => probes(a, depth).zip(probes(b, depth)).map(|(a, b)| a.into_iter().chain(b).collect()),
        Expr::And(a, b) => [b, a].into_iter().filter_map(|side| probes(side, depth)).max_by_key(|of| selectivity(of)),
        _ => members(condition).or_else(|| {
            let (subject, literals) = required_literals(condition)?;
            Some(literals.into_iter().map(|literal| Probe::Text(subject, literal)).collect())
        }),
    };
    found.or(leading.map(|bound| vec![bound]))
}

/// Returns the equalities of `column in [constants]`.
fn members(condition: &Expr) -> Option<Vec<Probe<'_>>> {
    let Expr::In(value, among) = condition else { return None };
    let (Expr::Column(column), Expr::Const(Value::Array(values))) = (&**value, &**among) else { return None };
    Some(values.iter().map(|value| Probe::Equal(*column, value, None)).collect())
}

/// A higher value stands for fewer candidates.
fn selectivity(probes: &[Probe]) -> Option<usize> {
    let of = |probe: &Probe| match probe {
        Probe::Equal(..) => 8,
        Probe::Text(_, literal) => literal.len(),
        Probe::Bound(_) => 0,
    };
    probes.iter().map(of).min()
}

pub struct FilterIndex {
    columns: BTreeMap<u32, ColumnIndex>,
    texts: Vec<TextIndex>,
    is_indexed: Vec<bool>,
}

impl FilterIndex {
    /// Indexes conditions over rows of this layout, except those that have only numeric bounds unless `uses_bounds`.
    pub fn new(conditions: &[&Expr], layout: &Layout, uses_bounds: bool, context: &OperatorContext) -> FilterIndex {
        let traits = Traits::new(&context.functions);
        let mut columns: BTreeMap<u32, ColumnIndex> = BTreeMap::new();
        let mut texts: Vec<(&Expr, IndexMap<Literal, Vec<u32>>)> = Vec::new();
        let mut is_indexed = Vec::new();
        for (rule, condition) in (0..).zip(conditions) {
            let found = if traits.can_hit(condition) {
                leading_probe(condition).map(|probe| vec![probe])
            } else {
                probes(condition, DEPTH)
            };
            let found = found.filter(|probes| uses_bounds || selectivity(probes) != Some(0));
            is_indexed.push(found.is_some());
            for probe in found.into_iter().flatten() {
                match probe {
                    Probe::Equal(column, value, bound) => {
                        columns.entry(column).or_default().add_equality(rule, value, bound)
                    }
                    Probe::Bound(bound) => columns.entry(bound.column).or_default().add_bound(rule, bound),
                    Probe::Text(subject, literal) => {
                        let known = texts.iter().position(|(known, _)| *known == subject).unwrap_or(texts.len());
                        texts.extend((known == texts.len()).then(|| (subject, IndexMap::new())));
                        texts[known].1.entry(literal).or_default().push(rule);
                    }
                }
            }
        }
        let texts =
            texts.into_iter().map(|(subject, of)| TextIndex::new(context.kernel(subject, layout), of)).collect();
        FilterIndex { columns, texts, is_indexed }
    }

    /// Every row is a candidate of a condition that is not indexed.
    pub fn is_indexed(&self, condition: usize) -> bool {
        self.is_indexed[condition]
    }

    /// Fills an empty list for each indexed condition with its candidates, in ascending order.
    pub fn find(&mut self, rows: &Rows, candidates: &mut [Vec<u32>]) {
        for (column, index) in &self.columns {
            index.find(&rows.columns[*column as usize], rows, candidates);
        }
        for index in &mut self.texts {
            index.find(rows, candidates);
        }
        for rows in candidates.iter_mut().filter(|rows| !rows.is_sorted_by(|a, b| a < b)) {
            rows.sort_unstable();
            rows.dedup();
        }
    }
}
