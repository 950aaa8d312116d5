//! Type soundness: compares static types with the evaluator's results on sample values of all kinds.
//!
//! - An expression is rejected if and only if it is null (or, for `==`, `!=` and `in`, constant) for all values.
//! - The value of an accepted expression has its static type, or is null.

use super::{Record, outcome};
use crate::check::expression::signatures;
use crate::check::types::{converts, name};
use crate::eval::convert::convert;
use crate::eval::interpreter::{self, Evaluator};
use crate::plan::Expr;
use crate::value::{Map, Type, Value};
use std::sync::Arc;

const FIELDS_PER_KIND: usize = 3;

/// A field with sample values.
#[derive(Clone)]
struct Field {
    name: &'static str,
    ty: Type,
    samples: Vec<Value>,
}

fn array(items: &[Value]) -> Value {
    Value::Array(Arc::new(items.to_vec()))
}

/// Returns `FIELDS_PER_KIND` fields of each kind.
fn fields() -> Vec<Field> {
    let text = |text: &str| Value::Str(text.into());
    let map = |entries: &[(&str, f64)]| {
        let entries: Map = entries.iter().map(|(key, value)| (Arc::from(*key), Value::Float(*value))).collect();
        Value::Map(Arc::new(entries))
    };
    let of = |element: Type| Type::Array(Box::new(element));
    let field = |name, ty, samples: Vec<Value>| Field { name, ty, samples };
    let kinds = [
        field("b", Type::Bool, vec![Value::Bool(true), Value::Bool(false)]),
        field("i", Type::Int, vec![Value::Int(1), Value::Int(-3), Value::Int(0)]),
        field("f", Type::Float, vec![Value::Float(0.5), Value::Float(-2.0), Value::Float(1.0)]),
        field("s", Type::Str, vec![text("a"), text("12"), text("2024-01-01T00:00:00Z"), text("5s")]),
        field("t", Type::Time, vec![Value::Time(5_000_000_000), Value::Time(0)]),
        field("d", Type::Duration, vec![Value::Duration(2_000_000_000), Value::Duration(1)]),
        field("xs", of(Type::Int), vec![array(&[Value::Int(1), Value::Int(2)]), array(&[])]),
        field(
            "ws",
            of(Type::Str),
            vec![array(&[text("a"), text("b")]), array(&[text("2024-01-01T00:00:00Z")]), array(&[])],
        ),
        field(
            "m",
            Type::Map(Box::new(Type::Str), Box::new(Type::Float)),
            vec![map(&[("a", 0.5)]), map(&[("a", 1.0)]), map(&[])],
        ),
    ];
    let named = |prefix: &str, field: &Field| Field { name: format!("{prefix}{}", field.name).leak(), ..field.clone() };
    ["", "other_", "third_"].iter().flat_map(|prefix| kinds.iter().map(|field| named(prefix, field))).collect()
}

struct Row<'r>(&'r [&'r Value]);

impl interpreter::RecordAccess for Row<'_> {
    fn column(&self, column: u32) -> Value {
        self.0[column as usize].clone()
    }
    fn event_type(&self) -> Arc<str> {
        "E".into()
    }
}

/// Returns whether `value` is null or has type `ty`.
fn has_type(value: &Value, ty: &Type) -> bool {
    match (value, ty) {
        (Value::Null, _) | (_, Type::Any) => true,
        (Value::Bool(_), Type::Bool)
        | (Value::Int(_), Type::Int)
        | (Value::Float(_), Type::Float)
        | (Value::Str(_), Type::Str)
        | (Value::Time(_), Type::Time)
        | (Value::Duration(_), Type::Duration) => true,
        (Value::Array(items), Type::Array(element)) => items.iter().all(|item| has_type(item, element)),
        (Value::Map(map), Type::Map(_, element)) => map.values().all(|item| has_type(item, element)),
        _ => false,
    }
}

/// The values of an expression over all combinations of samples of the fields that it names.
fn values(expr: &Expr, fields: &[Field], used: &[usize]) -> Vec<Value> {
    let mut evaluator = Evaluator::new([]);
    let mut chosen = vec![0; used.len()];
    let mut values = Vec::new();
    loop {
        let mut row: Vec<&Value> = fields.iter().map(|field| &field.samples[0]).collect();
        for (field, sample) in used.iter().zip(&chosen) {
            row[*field] = &fields[*field].samples[*sample];
        }
        values.push(evaluator.eval(expr, &Row(&row)));
        let Some(next) = (0..used.len()).find(|index| chosen[*index] + 1 < fields[used[*index]].samples.len()) else {
            return values;
        };
        chosen[next] += 1;
        chosen[..next].fill(0);
    }
}

/// Compares an expression's static type with its values. If `reject_constant`, the checker must also reject an
/// expression whose value never varies.
fn check_soundness(text: &str, fields: &[Field], used: &[usize], reject_constant: bool, differences: &mut Vec<String>) {
    let scope = |typed: bool| Record {
        fields: fields.iter().map(|field| (field.name, if typed { field.ty.clone() } else { Type::Any })).collect(),
        open: false,
    };
    let untyped = outcome("", text, &mut scope(false));
    assert_eq!(untyped.errors(), [], "{text}: untyped operands must be accepted");
    let values = values(&untyped.typed().expr, fields, used);
    let null = values.iter().all(|value| *value == Value::Null);
    let pointless = null || reject_constant && values.iter().all(|value| *value == values[0]);
    let typed = outcome("", text, &mut scope(true));
    match (typed.errors().as_slice(), pointless) {
        ([], false) => {
            let ty = &typed.typed().ty;
            if let Some(value) = values.iter().find(|value| !has_type(value, ty)) {
                differences.push(format!("{text} is {ty:?}, but gives {value:?}"));
            }
        }
        ([("E0301" | "E0206", _)], true) => {}
        // `avg` accepts any array and skips non-numeric elements.
        ([], true) if text.starts_with("avg(") => {}
        ([], true) => differences.push(format!("{text} is accepted, but always gives {:?}", values[0])),
        (errors, pointless) => differences.push(format!("{text}: {errors:?}, pointless {pointless}, {values:?}")),
    }
}

/// Returns all combinations of `count` kinds, with a distinct field for each position.
fn choices(fields: usize, count: usize) -> Vec<Vec<usize>> {
    let kinds = fields / FIELDS_PER_KIND;
    let longer = |shorter: Vec<usize>| {
        (0..kinds).map(move |kind| [shorter.clone(), vec![shorter.len() * kinds + kind]].concat())
    };
    (0..count).fold(vec![Vec::new()], |shorter, _| shorter.into_iter().flat_map(longer).collect())
}

#[test]
fn operator_types_are_sound() {
    let fields = fields();
    let mut differences = Vec::new();
    for operator in
        ["+", "-", "*", "/", "%", "**", "|", "&", "^", "<<", ">>", "<", "<=", ">", ">=", "==", "!=", "..", "in"]
    {
        for used in choices(fields.len(), 2) {
            let text = format!("{} {operator} {}", fields[used[0]].name, fields[used[1]].name);
            check_soundness(&text, &fields, &used, matches!(operator, "==" | "!=" | "in"), &mut differences);
        }
    }
    for used in choices(fields.len(), 1) {
        for operator in ["-", "~", "not "] {
            check_soundness(&format!("{operator}{}", fields[used[0]].name), &fields, &used, false, &mut differences);
        }
        for suffix in ["[0]", "[0:1]", "['a']", ".a"] {
            check_soundness(&format!("{}{suffix}", fields[used[0]].name), &fields, &used, false, &mut differences);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn function_types_are_sound() {
    let fields = fields();
    let mut differences = Vec::new();
    for (name, arguments) in signatures() {
        for count in arguments {
            for used in choices(fields.len(), count) {
                let args: Vec<&str> = used.iter().map(|field| fields[*field].name).collect();
                check_soundness(
                    &format!("{name}({})", args.join(", ")),
                    &fields,
                    &used,
                    name == "contains",
                    &mut differences,
                );
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn static_conversions_match_runtime() {
    let fields = &fields()[..9];
    let array_of = |element: Type| Type::Array(Box::new(element));
    let map_of = |element: Type| Type::Map(Box::new(Type::Str), Box::new(element));
    let more = [array_of(Type::Float), array_of(Type::Time), map_of(Type::Int), map_of(Type::Str), Type::Any];
    // Skip empty collections, which match any element type.
    let is_informative = |value: &&Value| match value {
        Value::Array(items) => !items.is_empty(),
        Value::Map(map) => !map.is_empty(),
        _ => true,
    };
    for to in fields.iter().map(|field| field.ty.clone()).chain(more) {
        for from in fields {
            let some = from.samples.iter().filter(is_informative).any(|value| convert(&to, value.clone()).is_some());
            assert_eq!(converts(&from.ty, &to), some, "{} to {}", name(&from.ty), name(&to));
        }
    }
}
