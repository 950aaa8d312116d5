//! The shapes of what is sent and answered, as `shapes.json` has them, made into schemas.
//!
//! A shape is written like what it describes, with the kind of a value in its place: `"uint 1..64, how many"` is a kind, a range and a
//! description. A member whose name ends with `?` may be missing, a kind that ends with `?` may be null, `a|b` is one of these texts,
//! `"*"` stands for any name, and a capital letter begins the name of another shape.

use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use std::sync::LazyLock;

static SHAPES: LazyLock<Map<String, Value>> =
    LazyLock::new(|| serde_json::from_str(include_str!("shapes.json")).expect("the tests have read it"));

/// Where schemas are in a document.
const PLACE: &str = "#/components/schemas/";

/// How a document points to a shape.
pub fn reference(name: &str) -> Value {
    json!({"$ref": format!("{PLACE}{name}")})
}

/// The schemas of all shapes that a part of a document needs.
pub fn schemas(part: &Value) -> Value {
    let (mut schemas, mut names) = (Map::new(), BTreeSet::new());
    named(part, &mut names);
    while let Some(name) = names.pop_first() {
        if !schemas.contains_key(&name) {
            let schema = schema(of(&name));
            named(&schema, &mut names);
            schemas.insert(name, schema);
        }
    }
    schemas.into()
}

/// The members of a shape: name, whether it has to be there, schema.
pub fn members(name: &str) -> Vec<(String, bool, Value)> {
    of(name).as_object().into_iter().flatten().map(member).collect()
}

fn of(name: &str) -> &'static Value {
    SHAPES.get(name).unwrap_or_else(|| panic!("shapes.json has no {name}"))
}

/// Adds the names that a part of a document points to.
fn named(part: &Value, names: &mut BTreeSet<String>) {
    match part {
        Value::Object(members) => {
            let name = members.get("$ref").and_then(|it| it.as_str()?.strip_prefix(PLACE));
            names.extend(name.map(String::from));
            members.values().for_each(|value| named(value, names));
        }
        Value::Array(items) => items.iter().for_each(|item| named(item, names)),
        _ => {}
    }
}

fn member((name, shape): (&String, &Value)) -> (String, bool, Value) {
    match name.strip_suffix('?') {
        Some(name) => (name.into(), false, schema(shape)),
        None => (name.clone(), true, schema(shape)),
    }
}

fn schema(shape: &Value) -> Value {
    match shape {
        Value::String(text) => value(text),
        Value::Array(items) => json!({"type": "array", "items": schema(&items[0])}),
        Value::Object(members) if members.contains_key("*") => {
            json!({"type": "object", "additionalProperties": schema(&members["*"])})
        }
        Value::Object(members) => {
            let members: Vec<_> = members.iter().map(member).collect();
            let required: Vec<_> = members.iter().filter(|(_, is_required, _)| *is_required).map(|it| &it.0).collect();
            let mut schema = json!({"type": "object"});
            if !required.is_empty() {
                schema["required"] = json!(required);
            }
            schema["properties"] = members.into_iter().map(|(name, _, schema)| (name, schema)).collect();
            schema
        }
        other => panic!("{other} is no shape"),
    }
}

/// The schema of a text such as `uint 1..64, how many`.
fn value(text: &str) -> Value {
    let (what, description) = text.split_once(", ").map_or((text, None), |(what, rest)| (what, Some(rest)));
    let (kind, range) = what.split_once(' ').map_or((what, None), |(kind, range)| (kind, range.split_once("..")));
    let (kind, may_be_null) = kind.strip_suffix('?').map_or((kind, false), |kind| (kind, true));
    let mut schema = match kind {
        "any" => json!({}),
        "string" | "number" | "object" => json!({"type": kind}),
        "bool" => json!({"type": "boolean"}),
        "int" => json!({"type": "integer"}),
        "uint" => json!({"type": "integer", "minimum": 0}),
        "uuid" => json!({"type": "string", "format": "uuid"}),
        "time" => json!({"type": "string", "format": "date-time"}),
        "name" => json!({"type": "string", "pattern": "^[A-Za-z0-9_.-]{1,128}$"}),
        _ if kind.contains('|') => json!({"type": "string", "enum": kind.split('|').collect::<Vec<_>>()}),
        _ if kind.starts_with(char::is_uppercase) && may_be_null => schema(of(kind)),
        _ if kind.starts_with(char::is_uppercase) => return reference(kind),
        _ => panic!("{kind} is no kind of value"),
    };
    if may_be_null {
        schema["nullable"] = true.into();
        if let Some(values) = schema.get_mut("enum").and_then(Value::as_array_mut) {
            values.push(Value::Null);
        }
    }
    let bound = |text: &str| text.parse::<u64>().expect("ranges are numbers");
    if let Some((least, most)) = range {
        (schema["minimum"], schema["maximum"]) = (bound(least).into(), bound(most).into());
    }
    if let Some(description) = description {
        schema["description"] = description.into();
    }
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shape_can_be_written() {
        for (name, shape) in &*SHAPES {
            assert!(schema(shape).is_object(), "{name}");
        }
    }

    #[test]
    fn no_two_shapes_have_one_name() {
        let names = include_str!("shapes.json").lines().filter(|line| line.starts_with("  \""));
        assert_eq!(names.count(), SHAPES.len());
    }

    #[test]
    fn shapes_are_written_like_what_they_describe() {
        let shape =
            json!({"replicas?": "uint 1..64, how many", "home": "uint?", "names": ["string"], "of": {"*": "Page"}});
        let expected = json!({
            "type": "object",
            "required": ["home", "names", "of"],
            "properties": {
                "replicas": {"type": "integer", "minimum": 1, "maximum": 64, "description": "how many"},
                "home": {"type": "integer", "minimum": 0, "nullable": true},
                "names": {"type": "array", "items": {"type": "string"}},
                "of": {"type": "object", "additionalProperties": {"$ref": "#/components/schemas/Page"}},
            },
        });
        assert_eq!(schema(&shape), expected);
        assert_eq!(value("a|b?")["enum"], json!(["a", "b", null]));
    }
}
