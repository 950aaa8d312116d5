//! Sets constants from outside of a program, by rewriting their declarations.
//!
//! ```text
//! const LIMIT = 10 * 10   +   LIMIT: 30   ─►   const LIMIT = 30
//! ```
//! The result is an ordinary program, so deployments, recordings and comparisons have the values that run. Invariant:
//! only a literal of the constant's type is inserted, and lines keep their numbers.

use super::CompileOptions;
use super::import::{self, Loaded};
use crate::ast::{AstExpr, ExprKind, Item, Let};
use crate::check::{constant_types, suggestion::unknown_name, types};
use crate::diagnostic::Diagnostic;
use crate::parser::parse;
use crate::plan::UnOp;
use crate::value::text::to_text;
use crate::value::{Type, Value};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Values by the name of their constant. Where the constant is no `str`, a string is a literal, such as `"5m"`.
pub type Constants = BTreeMap<String, Json>;

/// Fails if a value is for none of the `declared` constants.
pub fn check_names<'d>(constants: &Constants, declared: impl IntoIterator<Item = &'d Arc<str>>) -> Result<(), String> {
    let declared: BTreeSet<&str> = declared.into_iter().map(|name| &**name).collect();
    match constants.keys().find(|name| !declared.contains(name.as_str())) {
        Some(name) => Err(unknown_name("constant", name, declared)),
        None => Ok(()),
    }
}

/// Sets those of the constants that a program without imports declares, and returns the names of all that it declares.
pub fn set(text: &mut Arc<str>, constants: &Constants) -> Result<Vec<Arc<str>>, String> {
    let loaded = import::load(text, &CompileOptions::default());
    if let Some(problem) = loaded.syntax_error() {
        let line = loaded.sources[0].position(problem.span.start).line;
        return Err(format!("line {line}: {}", problem.message));
    }
    let texts = rewrite(&loaded, constants).map_err(|problem| problem.message)?;
    *text = texts[0].as_str().into();
    Ok(names(&loaded))
}

fn declarations(loaded: &Loaded) -> impl Iterator<Item = &Let> {
    loaded.items().into_iter().filter_map(|item| match item {
        Item::Global(global) if !matches!(global.value.kind, ExprKind::Lambda(..)) => Some(global),
        _ => None,
    })
}

pub(super) fn names(loaded: &Loaded) -> Vec<Arc<str>> {
    declarations(loaded).map(|global| global.name.name.clone()).collect()
}

/// Returns the new text of each file.
pub(super) fn rewrite(loaded: &Loaded, constants: &Constants) -> Result<Vec<String>, Box<Diagnostic>> {
    let types = constant_types(loaded.items(), &loaded.sources);
    let mut edits = BTreeMap::new();
    for Let { name, written, .. } in declarations(loaded) {
        let Some(given) = constants.get(&*name.name) else { continue };
        let refuse = |cause: &str| Diagnostic::new("E0301", name.span, format!("cannot set {}: {cause}", name.name));
        let source = &loaded.sources[usize::from(name.span.file)].text;
        if source.get(name.span.start as usize..name.span.end as usize) != Some(&name.name) {
            return Err(refuse("a for template declares it").into());
        }
        let ty = types.get(&name.name).ok_or_else(|| refuse("its declaration has an error"))?;
        let Some(value) = typed(from_json(given), ty) else {
            let hint = if *ty == Type::Int { "; for fractions, declare it as a float" } else { "" };
            return Err(refuse(&format!("{given} is not a literal of its type, {}{hint}", types::name(ty))).into());
        };
        edits.insert((written.file, written.start as usize, written.end as usize), literal(&value));
    }
    let mut texts: Vec<String> = loaded.sources.iter().map(|source| source.text.clone()).collect();
    for ((file, start, end), literal) in edits.into_iter().rev() {
        let text = &mut texts[usize::from(file)];
        let line_breaks = text[start..end].replace(|char| !matches!(char, '\r' | '\n'), "");
        text.replace_range(start..end, &(literal + &line_breaks));
    }
    Ok(texts)
}

fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => {
            number.as_i64().map(Value::Int).or(number.as_f64().map(Value::Float)).unwrap_or_default()
        }
        Json::String(text) => Value::Str(text.as_str().into()),
        Json::Array(items) => Value::Array(Arc::new(items.iter().map(from_json).collect())),
        Json::Object(members) => Value::Map(Arc::new(
            members.iter().map(|(name, member)| (name.as_str().into(), from_json(member))).collect(),
        )),
    }
}

/// Converts a value to a type, if that loses nothing.
fn typed(value: Value, ty: &Type) -> Option<Value> {
    Some(match (value, ty) {
        (value, Type::Any | Type::Null)
        | (value @ Value::Bool(_), Type::Bool)
        | (value @ Value::Int(_), Type::Int)
        | (value @ Value::Float(_), Type::Float)
        | (value @ Value::Str(_), Type::Str)
        | (value @ Value::Time(_), Type::Time)
        | (value @ Value::Duration(_), Type::Duration) => value,
        (Value::Int(int), Type::Float) => Value::Float(int as f64),
        (Value::Str(text), Type::Time) if !text.starts_with('@') => typed(parse_literal(&format!("@{text}"))?, ty)?,
        (Value::Str(text), _) => typed(parse_literal(&text)?, ty)?,
        (Value::Array(items), Type::Array(ty)) => {
            Value::Array(Arc::new(items.iter().map(|item| typed(item.clone(), ty)).collect::<Option<_>>()?))
        }
        (Value::Map(members), Type::Map(..) | Type::Record(..)) => {
            let mut members = Arc::unwrap_or_clone(members);
            if let Type::Record(_, fields) = ty {
                for (name, ty) in fields.iter() {
                    let member = members.get_mut(name)?;
                    *member = typed(std::mem::take(member), ty)?;
                }
            } else if let Type::Map(_, ty) = ty {
                for member in members.values_mut() {
                    *member = typed(std::mem::take(member), ty)?;
                }
            }
            Value::Map(Arc::new(members))
        }
        _ => return None,
    })
}

fn parse_literal(text: &str) -> Option<Value> {
    let (program, problems) = parse(&format!("const VALUE = {text}\n"), 0);
    match (&program.items[..], &problems[..]) {
        ([Item::Global(global)], []) => value_of(&global.value),
        _ => None,
    }
}

fn value_of(expr: &AstExpr) -> Option<Value> {
    Some(match &expr.kind {
        ExprKind::Null => Value::Null,
        ExprKind::Bool(value) => Value::Bool(*value),
        ExprKind::Int(int) => Value::Int(*int),
        ExprKind::Float(float) => Value::Float(*float),
        ExprKind::Str(text) => Value::Str(text.clone()),
        ExprKind::Time(ns) => Value::Time(*ns),
        ExprKind::Duration(ns) => Value::Duration(*ns),
        ExprKind::Unary(UnOp::Neg, _, operand) => match operand.kind {
            ExprKind::Int(int) => Value::Int(int.checked_neg()?),
            ExprKind::Float(float) => Value::Float(-float),
            ExprKind::Duration(ns) => Value::Duration(-ns),
            _ => return None,
        },
        ExprKind::Array(items) => Value::Array(Arc::new(items.iter().map(value_of).collect::<Option<_>>()?)),
        ExprKind::Map(members) => {
            let members = members.iter().map(|(key, member)| Some((key.name.clone(), value_of(member)?)));
            Value::Map(Arc::new(members.collect::<Option<_>>()?))
        }
        _ => return None,
    })
}

fn literal(value: &Value) -> String {
    match value {
        Value::Null => "null".into(),
        Value::Bool(_) | Value::Int(_) | Value::Duration(_) => to_text(value),
        Value::Float(float) => format!("{float:?}"),
        Value::Time(_) => format!("@{}", to_text(value)),
        // Rust's escapes are those of VPL.
        Value::Str(text) => format!("{text:?}"),
        Value::Array(items) => format!("[{}]", items.iter().map(literal).collect::<Vec<_>>().join(", ")),
        Value::Map(members) => {
            let members = members.iter().map(|(key, member)| format!("{key:?}: {}", literal(member)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::compile;
    use serde_json::json;

    fn with(program: &str, value: Json) -> Result<String, String> {
        let mut text = program.into();
        set(&mut text, &[("X".to_owned(), value)].into())?;
        Ok(text.to_string())
    }

    #[test]
    fn values_become_literals_of_the_type() {
        for (old, value, new) in [
            ("(1 + 2) * (3 + 4)", json!(30), "30"),
            ("1", json!("-0x10"), "-16"),
            ("1.5", json!("30"), "30.0"),
            ("1.5", json!(1e300), "1e300"),
            ("\"a\"", json!("30"), "\"30\""),
            ("true", json!("false"), "false"),
            ("2 * 1m", json!("90s"), "90s"),
            ("@2026-01-01", json!("2027-02-03T04:05:06+01:00"), "@2027-02-03T03:05:06Z"),
            ("[1s]", json!(["1m", "2h"]), "[1m, 2h]"),
            ("[[1.5]]", json!("[[1, -2.5], []]"), "[[1.0, -2.5], []]"),
            ("{a: 1.5}", json!({"b c": 2}), "{\"b c\": 2.0}"),
        ] {
            let program = |value| format!("const X = {value} # note\nconst Y = X\n");
            assert_eq!(with(&program(old), value), Ok(program(new)));
            assert!(compile(&program(new), &CompileOptions::default()).plan.is_some(), "{new}");
        }
    }

    #[test]
    fn values_are_never_program_text() {
        for value in ["1 + 1", "Y", "len(\"a\")", "1\nstream S = A", "1 const Z = 2", "1.5", "null", "", "[1]"] {
            let error = with("const X = 1\nconst Y = 2\n", json!(value)).expect_err(value);
            assert!(error.starts_with("cannot set X: ") && error.contains("its type, int"), "{error}");
        }
        for text in ["\"\nstream S = A .emit(x: \"", "\\", "{i} \r\0\t\u{7f}\u{301} é 🔥", "'# /*", ""] {
            let program = with("const X = \"a\"\n", json!(text)).expect("any text is a str");
            let value = program.strip_prefix("const X = ").and_then(parse_literal);
            assert_eq!(value, Some(Value::Str(text.into())));
        }
    }

    #[test]
    fn lines_keep_their_numbers() {
        let program = "const X = [\r\n  1,\r\n  2\r\n]\r\nconst Y = 2\r\n";
        assert_eq!(with(program, json!([3])), Ok("const X = [3]\r\n\r\n\r\n\r\nconst Y = 2\r\n".into()));
    }

    #[test]
    fn sets_the_constants_of_imports() {
        let read = |_: &str, path: &str| Ok((path.to_owned(), "const X = 1\n".to_owned()));
        let constants = [("X".to_owned(), json!(7)), ("Z".to_owned(), json!(1))].into();
        let options = CompileOptions { imports: Some(&read), constants: Some(&constants), ..CompileOptions::default() };
        let compiled = compile("import \"limits.vpl\"\nconst Y = X\n", &options);
        assert!(compiled.plan.is_some());
        assert_eq!(compiled.sources[1].text, "const X = 7\n");
        let error = check_names(&constants, &compiled.constants).expect_err("Z is unknown");
        assert!(error.starts_with("there is no constant Z; "), "{error}");
    }

    #[test]
    fn refuses_the_constants_of_templates() {
        let mut text = "for i in 1..=2:\n    const X{i} = {i}\n".into();
        let error = set(&mut text, &[("X1".to_owned(), json!(7))].into()).expect_err("it has two declarations");
        assert_eq!(error, "cannot set X1: a for template declares it");
    }
}
