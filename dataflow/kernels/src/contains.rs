//! The `in` operator for array elements, map keys, substrings and ranges.

use crate::arithmetic::map;
use crate::compare::{PredicateResult, eval_predicate};
use crate::operand::{Operand, OperandView, PrimOperand, TextOperand, both};
use hashbrown::HashSet;
use rarog_plan::eval::access::range_contains;
use rarog_plan::eval::ops;
use rarog_plan::value::{Value, range};
use std::sync::Arc;

/// Sets up to this size use a linear search.
const LINEAR_SEARCH_MAX: usize = 8;

/// A constant array, with its numbers and strings indexed for lookup.
#[derive(Debug)]
pub struct ConstantSet {
    items: Value,
    /// Ints and integral floats.
    ints: SetElements<i64>,
    /// Floats, and ints that floats hold exactly, by their bits (0.0 for both zeros).
    floats: SetElements<u64>,
    texts: SetElements<Box<[u8]>>,
    /// Whether the array contains null, so that a miss yields null.
    nulls: bool,
}

/// Elements of one type.
#[derive(Debug)]
enum SetElements<T> {
    Few(Vec<T>),
    Many(HashSet<T, foldhash::fast::FixedState>),
}

impl<T: std::hash::Hash + Eq> SetElements<T> {
    fn new(items: impl Iterator<Item = T>) -> SetElements<T> {
        let items: Vec<T> = items.collect();
        match items.len() {
            ..=LINEAR_SEARCH_MAX => SetElements::Few(items),
            _ => SetElements::Many(items.into_iter().collect()),
        }
    }

    #[inline]
    fn has<Q: ?Sized + std::hash::Hash + Eq>(&self, item: &Q) -> bool
    where
        T: std::borrow::Borrow<Q>,
    {
        match self {
            SetElements::Few(items) => items.iter().any(|one| one.borrow() == item),
            SetElements::Many(items) => items.contains(item),
        }
    }
}

/// Returns the bits of a float, with -0.0 normalized to 0.0.
fn bits(float: f64) -> u64 {
    (float + 0.0).to_bits()
}

impl ConstantSet {
    pub fn new(items: Arc<Vec<Value>>) -> ConstantSet {
        let whole = |float: f64| ops::truncated(float).filter(|int| *int as f64 == float);
        let ints = items.iter().filter_map(|item| match item {
            Value::Int(int) => Some(*int),
            Value::Float(float) => whole(*float),
            _ => None,
        });
        let floats = items.iter().filter_map(|item| match item {
            Value::Int(int) => ops::truncated(*int as f64).filter(|back| back == int).map(|int| bits(int as f64)),
            Value::Float(float) => Some(bits(*float)),
            _ => None,
        });
        let texts = items.iter().filter_map(|item| match item {
            Value::Str(text) => Some(text.as_bytes().into()),
            _ => None,
        });
        ConstantSet {
            ints: SetElements::new(ints),
            floats: SetElements::new(floats),
            texts: SetElements::new(texts),
            nulls: items.contains(&Value::Null),
            items: Value::Array(items),
        }
    }
}

/// `a in [constants]`
pub fn among(a: &Operand, set: &ConstantSet, rows: usize) -> Operand {
    if let Operand::Const(value) = a {
        return Operand::Const(ops::contains(value, &set.items));
    }
    let values = match a.view() {
        OperandView::Null => return Operand::Const(Value::Null),
        OperandView::Int(ints) => map(&ints, rows, |int| set.ints.has(&int)),
        OperandView::Float(floats) => map(&floats, rows, |float| set.floats.has(&bits(float))),
        OperandView::Str(texts) => {
            (0..rows).map(|row| texts.bytes(row).is_some_and(|text| set.texts.has(text))).collect()
        }
        _ => return one_by_one(a, &Operand::Const(set.items.clone()), rows),
    };
    let mut valid = a.valid(rows);
    if set.nulls {
        let hits = values.clone();
        valid = both(&valid, &super::operand::flags(hits.into_iter()));
    }
    PredicateResult::Rows(values, valid).into_operand(rows)
}

/// `a in b`
pub fn contains(a: &Operand, b: &Operand, rows: usize) -> Operand {
    match (a, b) {
        (Operand::Const(a), Operand::Const(b)) => return Operand::Const(ops::contains(a, b)),
        (_, Operand::Const(Value::Null)) | (Operand::Const(Value::Null), _) => return Operand::Const(Value::Null),
        _ => {}
    }
    match (a.view(), b.view()) {
        (OperandView::Str(TextOperand::One(part)), OperandView::Str(texts)) => {
            let finder = memchr::memmem::Finder::new(part);
            eval_predicate(rows, |row| Some(finder.find(texts.bytes(row)?).is_some())).into_operand(rows)
        }
        (OperandView::Str(parts), OperandView::Str(texts)) => {
            eval_predicate(rows, |row| Some(texts.get(row)?.contains(parts.get(row)?))).into_operand(rows)
        }
        _ => one_by_one(a, b, rows),
    }
}

/// `x in from..to` (`..=` if `included`) without making the array.
pub fn within([x, from, to]: &[Operand; 3], included: bool, rows: usize) -> Operand {
    match (x, from, to, x.view()) {
        (Operand::Const(x), Operand::Const(from), Operand::Const(to), _) => {
            return Operand::Const(range_contains(x, from, to, included));
        }
        (_, Operand::Const(from), Operand::Const(to), OperandView::Int(PrimOperand::Each(ints)))
            if let Some(bounds) = range(from, to, included) =>
        {
            let (from, to) = bounds.into_inner();
            let values = ints.values.iter().map(|int| (from <= *int) & (*int <= to)).collect();
            return PredicateResult::Rows(values, ints.valid.clone()).into_operand(rows);
        }
        _ => {}
    }
    let mut a = Value::Null;
    let mut b = Value::Null;
    let mut c = Value::Null;
    let answer = |row| flag(range_contains(x.at(row, &mut a), from.at(row, &mut b), to.at(row, &mut c), included));
    eval_predicate(rows, answer).into_operand(rows)
}

fn one_by_one(a: &Operand, b: &Operand, rows: usize) -> Operand {
    let mut left = Value::Null;
    let mut right = Value::Null;
    eval_predicate(rows, |row| flag(ops::contains(a.at(row, &mut left), b.at(row, &mut right)))).into_operand(rows)
}

fn flag(value: Value) -> Option<bool> {
    if let Value::Bool(flag) = value { Some(flag) } else { None }
}
