//! Vectorized string functions that avoid allocating a value per row.

use crate::compare::eval_predicate;
use crate::operand::{Operand, OperandView, TextOperand};
use rarog_columns::column::{Column, Prim, StrColumn};
use rarog_plan::eval::access::characters;
use rarog_plan::eval::builtin::places::Network;
use rarog_plan::eval::nesting::TEXT_BYTES;
use rarog_plan::plan::Builtin;
use rarog_plan::value::Value;
use rarog_plan::value::text::{is_number, write_text};
use std::sync::Arc;

/// Calls a function with at least one column argument. Returns `None` if there is no vectorized version.
pub fn call(function: Builtin, args: &[Operand], rows: usize) -> Option<Column> {
    match (function, args) {
        (Builtin::Len, [a]) => lengths(a, rows),
        (Builtin::Lower, [a]) => changed(a, rows, str::make_ascii_lowercase, str::to_lowercase),
        (Builtin::Upper, [a]) => changed(a, rows, str::make_ascii_uppercase, str::to_uppercase),
        (Builtin::Trim, [Operand::Column(Column::Str(texts))]) => Some(texts.parts(|_, text| Some(text.trim()))),
        (Builtin::Substring, [Operand::Column(Column::Str(texts)), bounds @ ..]) => substrings(texts, bounds),
        (Builtin::ToInt, [Operand::Column(Column::Str(texts))]) => {
            Some(Column::Int(parsed(texts, |text| text.parse().ok())))
        }
        (Builtin::ToFloat, [Operand::Column(Column::Str(texts))]) => Some(Column::Float(parsed(texts, float))),
        (Builtin::InNetwork, [Operand::Column(Column::Str(addresses)), Operand::Const(Value::Str(network))]) => {
            in_network(addresses, network)
        }
        (Builtin::StartsWith, [a, b]) => tested(a, b, rows, |text, part| text.starts_with(part)),
        (Builtin::EndsWith, [a, b]) => tested(a, b, rows, |text, part| text.ends_with(part)),
        (Builtin::ToString, [Operand::Column(Column::Str(texts))]) => Some(Column::Str(texts.clone())),
        (Builtin::ToString | Builtin::Concat, args) => joined(args, rows),
        _ => None,
    }
}

fn lengths(a: &Operand, rows: usize) -> Option<Column> {
    let OperandView::Str(texts) = a.view() else { return None };
    let values = (0..rows).map(|row| texts.get(row).map_or(0, |text| text.chars().count() as i64)).collect();
    Some(Column::Int(Prim { values: Arc::new(values), valid: a.valid(rows) }))
}

fn tested(a: &Operand, b: &Operand, rows: usize, test: impl Fn(&[u8], &[u8]) -> bool) -> Option<Column> {
    let (OperandView::Str(texts), OperandView::Str(parts)) = (a.view(), b.view()) else { return None };
    match eval_predicate(rows, |row| Some(test(texts.bytes(row)?, parts.bytes(row)?))).into_operand(rows) {
        Operand::Column(column) => Some(column),
        Operand::Const(_) => None,
    }
}

fn changed(a: &Operand, rows: usize, change_ascii: fn(&mut str), change: fn(&str) -> String) -> Option<Column> {
    let OperandView::Str(TextOperand::Each(texts)) = a.view() else { return None };
    let bytes = texts.text_bytes();
    if let Column::Str(mut copy) = texts.compact()
        && copy.extra.is_empty()
        && copy.text.is_ascii()
        && let Some(text) = Arc::get_mut(&mut copy.text)
    {
        change_ascii(text);
        return Some(Column::Str(copy));
    }
    StrColumn::build(bytes, (0..rows).map(|row| texts.get(row)), |out, text| {
        if !text.is_ascii() {
            return out.push_str(&change(text));
        }
        let start = out.len();
        out.push_str(text);
        change_ascii(&mut out[start..]);
    })
}

fn in_network(addresses: &StrColumn, network: &str) -> Option<Column> {
    let network = Network::parse(network)?;
    let is_inside = |row| Some(network.contains(addresses.get(row)?.parse().ok()?));
    Some(Column::Bool(Prim::collect((0..addresses.spans.len()).map(is_inside), false)))
}

fn substrings(texts: &StrColumn, bounds: &[Operand]) -> Option<Column> {
    let (from, to) = match bounds {
        [Operand::Const(Value::Int(from))] => (*from, i64::MAX),
        [Operand::Const(Value::Int(from)), Operand::Const(Value::Int(to))] => (*from, *to),
        _ => return None,
    };
    Some(texts.parts(|_, text| Some(characters(text, from.max(0) as usize, to.max(0) as usize))))
}

fn parsed<T: Copy + Default>(texts: &StrColumn, parse: impl Fn(&str) -> Option<T>) -> Prim<T> {
    Prim::collect((0..texts.spans.len()).map(|row| parse(texts.get(row)?)), T::default())
}

fn float(text: &str) -> Option<f64> {
    if is_number(text) { text.parse().ok().filter(|float: &f64| float.is_finite()) } else { None }
}

/// Concatenates the arguments as text. The result is null if any argument is.
fn joined(args: &[Operand], rows: usize) -> Option<Column> {
    if args.iter().any(|arg| matches!(arg.view(), OperandView::Any)) {
        return None;
    }
    let valid: Vec<_> = args.iter().map(|arg| arg.valid(rows)).collect();
    let row = |row: usize| valid.iter().all(|valid| valid.as_ref().is_none_or(|valid| valid[row])).then_some(row);
    let mut longest = 0;
    let mut scratch = Value::Null;
    let column = StrColumn::build(0, (0..rows).map(row), |out, row| {
        let start = out.len();
        for arg in args {
            match arg.view() {
                OperandView::Str(texts) => out.push_str(texts.get(row).unwrap_or_default()),
                _ => write_text(out, arg.at(row, &mut scratch)),
            }
        }
        longest = longest.max(out.len() - start);
    });
    // Oversized strings exceed a limit, which the per-value fallback handles.
    column.filter(|_| longest <= TEXT_BYTES)
}
