//! Finds the rules whose comparisons of a column with constants a row may satisfy.

use crate::batch::Rows;
use crate::column::Column;
use crate::state::key::KeyColumns;
use foldhash::HashMap;
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::BinOp;
use rarog_plan::value::Value;

/// A value of the column must be at least `limit` after multiplying it by `sign`.
#[derive(Clone, Copy)]
pub struct ColumnBound {
    pub column: u32,
    sign: f64,
    limit: f64,
}

impl ColumnBound {
    pub fn of(&(column, op, value): &(u32, BinOp, &Value)) -> Option<ColumnBound> {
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
pub struct ColumnIndex {
    /// Equality rules by the hash of their constant, each with an optional additional bound.
    equal: HashMap<u64, Vec<(u32, Option<ColumnBound>)>>,
    /// The limits with a positive and with a negative sign; ascending.
    bounds: [Vec<(f64, u32)>; 2],
}

impl ColumnIndex {
    pub fn add_equality(&mut self, rule: u32, value: &Value, bound: Option<ColumnBound>) {
        self.equal.entry(hash_values(std::slice::from_ref(value))).or_default().push((rule, bound));
    }

    pub fn add_bound(&mut self, rule: u32, bound: ColumnBound) {
        let bounds = &mut self.bounds[usize::from(bound.sign < 0.0)];
        bounds.insert(bounds.partition_point(|(limit, _)| *limit <= bound.limit), (bound.limit, rule));
    }

    pub fn find(&self, column: &Column, rows: &Rows, candidates: &mut [Vec<u32>]) {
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
