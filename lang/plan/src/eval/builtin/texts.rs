//! String functions.

use crate::eval::access::{RANGE_LEN, array, characters};
use crate::eval::effort::within_limit;
use crate::eval::nesting::{TEXT_BYTES, is_bounded};
use crate::plan::Builtin;
use crate::value::Value;
use crate::value::text::{to_text, write_text};

/// Evaluates a string function. `None` means null.
pub(super) fn call(function: Builtin, args: &[Value]) -> Option<Value> {
    match (function, args) {
        (Builtin::Trim, [Value::Str(text)]) => Some(str_value(text.trim())),
        (Builtin::Lower, [Value::Str(text)]) => Some(str_value(text.to_lowercase())),
        (Builtin::Upper, [Value::Str(text)]) => Some(str_value(text.to_uppercase())),
        (Builtin::StartsWith, [Value::Str(text), Value::Str(part)]) => Some(Value::Bool(text.starts_with(&**part))),
        (Builtin::EndsWith, [Value::Str(text), Value::Str(part)]) => Some(Value::Bool(text.ends_with(&**part))),
        (Builtin::Split, [Value::Str(text), Value::Str(separator)]) => Some(split(text, separator)),
        (Builtin::Replace, [Value::Str(text), Value::Str(old), Value::Str(new)]) => replace(text, old, new),
        (Builtin::Substring, [Value::Str(text), Value::Int(from)]) => Some(substring(text, *from, i64::MAX)),
        (Builtin::Substring, [Value::Str(text), Value::Int(from), Value::Int(to)]) => Some(substring(text, *from, *to)),
        (Builtin::Join, [Value::Array(items), Value::Str(separator)]) => join(items, separator),
        (Builtin::IndexOf, [Value::Str(text), Value::Str(part)]) => {
            Some(Value::Int(text[..text.find(&**part)?].chars().count() as i64))
        }
        (Builtin::PadLeft | Builtin::PadRight, [Value::Str(text), Value::Int(width), fill @ ..]) => {
            let padding = padding(text, *width, fill)?;
            Some(str_value(if function == Builtin::PadLeft { padding + text } else { format!("{text}{padding}") }))
        }
        (Builtin::Concat, parts) => join(parts, ""),
        (Builtin::ToString, [Value::Str(text)]) => Some(Value::Str(text.clone())),
        (Builtin::ToString, [value]) => is_bounded(value).then(|| str_value(to_text(value))),
        _ => None,
    }
}

fn str_value(text: impl AsRef<str>) -> Value {
    Value::Str(text.as_ref().into())
}

/// Returns the padding that extends `text` to `width` characters.
fn padding(text: &str, width: i64, fill: &[Value]) -> Option<String> {
    let fill = match fill {
        [] => " ",
        [Value::Str(fill)] if !fill.is_empty() => fill,
        _ => return None,
    };
    let width = u64::try_from(width).ok().filter(|width| within_limit(*width <= RANGE_LEN))? as usize;
    Some(fill.chars().cycle().take(width.saturating_sub(text.chars().count())).collect())
}

fn split(text: &str, separator: &str) -> Value {
    if separator.is_empty() {
        return array(text.chars().map(|character| str_value(character.encode_utf8(&mut [0; 4]))).collect());
    }
    // A search for one character is several times faster.
    if let Ok(character) = separator.parse::<char>() {
        return array(text.split(character).map(str_value).collect());
    }
    array(text.split(separator).map(str_value).collect())
}

fn replace(text: &str, old: &str, new: &str) -> Option<Value> {
    if old.is_empty() {
        return Some(str_value(text));
    }
    let growth = new.len().saturating_sub(old.len());
    let fits =
        growth == 0 || text.matches(old).count().saturating_mul(growth) <= TEXT_BYTES - text.len().min(TEXT_BYTES);
    within_limit(fits).then(|| str_value(text.replace(old, new)))
}

/// Returns the characters `from..to`, with both bounds clamped to the string.
fn substring(text: &str, from: i64, to: i64) -> Value {
    let at = |bound: i64| usize::try_from(bound.max(0)).unwrap_or(usize::MAX);
    str_value(characters(text, at(from), at(to)))
}

fn join(items: &[Value], separator: &str) -> Option<Value> {
    let mut text = String::new();
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            text.push_str(separator);
        }
        if !is_bounded(item) {
            return None;
        }
        write_text(&mut text, item);
        if !within_limit(text.len() <= TEXT_BYTES) {
            return None;
        }
    }
    Some(str_value(text))
}
