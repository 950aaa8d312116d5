//! A test helper that validates responses against the OpenAPI document.
//!
//! It is stricter than clients need to be: an undocumented member is an error, so that no field is added without
//! documentation.

use serde_json::{Map, Value};

/// Returns the documented operation for a request, if any.
fn operation<'d>(document: &'d Value, method: &str, path: &str) -> Option<&'d Value> {
    let given: Vec<&str> = path.split('/').collect();
    let literals = |template: &str| {
        let parts: Vec<&str> = template.split('/').collect();
        let fits = parts.len() == given.len()
            && parts.iter().zip(&given).all(|(part, given)| part.starts_with('{') || part == given);
        fits.then(|| parts.iter().filter(|part| !part.starts_with('{')).count())
    };
    let paths = document["paths"].as_object().expect("a document has paths");
    let best =
        paths.iter().filter_map(|(template, of)| Some((literals(template)?, of))).max_by_key(|(count, _)| *count);
    best?.1.get(method.to_lowercase())
}

/// Panics if the response does not match the document.
#[track_caller]
pub fn check(document: &Value, method: &str, path: &str, status: u16, body: &Value) {
    if let Err(reason) = validate(document, method, path, status, body) {
        panic!("{method} {path} answers {status}, and that is not what the document says: {reason}\n{body:#}");
    }
}

fn validate(document: &Value, method: &str, path: &str, status: u16, body: &Value) -> Result<(), String> {
    let Some(operation) = operation(document, method, path) else { return Ok(()) };
    // The router rejected the method or path, so the operation did not run.
    if [404, 405].contains(&status) && ["404", "405"].contains(&body["code"].as_str().unwrap_or_default()) {
        return Ok(());
    }
    let response = &operation["responses"][status.to_string()];
    if !response.is_object() {
        return Err("it has no such status".into());
    }
    conforms(document, &response["content"]["application/json"]["schema"], body)
}

fn conforms(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    if let Some(place) = schema["$ref"].as_str() {
        return conforms(document, document.pointer(&place[1..]).expect("the reference resolves"), value);
    }
    if value.is_null() && schema["nullable"] == true {
        return Ok(());
    }
    let has_kind = match schema["type"].as_str() {
        None => return Ok(()),
        Some("string") => value.is_string(),
        Some("integer") => value.is_i64() || value.is_u64(),
        Some("number") => value.is_number(),
        Some("boolean") => value.is_boolean(),
        Some("array") => value.is_array(),
        Some("object") => value.is_object(),
        Some(other) => return Err(format!("{other} is no type")),
    };
    if !has_kind {
        return Err(format!("{value} is no {}", schema["type"]));
    }
    if schema["enum"].as_array().is_some_and(|values| !values.contains(value)) {
        return Err(format!("{value} is none of {}", schema["enum"]));
    }
    for item in value.as_array().into_iter().flatten() {
        conforms(document, &schema["items"], item)?;
    }
    value.as_object().map_or(Ok(()), |members| object(document, schema, members))
}

fn object(document: &Value, schema: &Value, members: &Map<String, Value>) -> Result<(), String> {
    let mut required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    if let Some(missing) = required.find(|name| !members.contains_key(*name)) {
        return Err(format!("{missing} is missing"));
    }
    let known = schema.get("properties");
    let others = schema.get("additionalProperties");
    if known.is_none() && others.is_none() {
        return Ok(());
    }
    for (name, value) in members {
        let schema =
            known.and_then(|known| known.get(name)).or(others).ok_or_else(|| format!("{name} is not named"))?;
        conforms(document, schema, value).map_err(|reason| format!("{name}: {reason}"))?;
    }
    Ok(())
}

#[test]
fn nonconforming_responses_are_rejected() {
    use crate::auth::Role;
    use crate::types::WorkerView;
    use crate::{get, openapi};
    use rarog_testkit::assert_fails;
    use serde_json::json;

    async fn handler() {}
    let route = get::<_, _, ()>("/things/{id}", Role::Viewer, handler).summary("One").json_response::<WorkerView>(200);
    let document = openapi("things", [route.call]);
    let worker = json!({
        "id": "w", "address": "a", "status": "ready", "since": "2026-01-01T00:00:00Z", "pipelines_running": 1,
        "max_pipelines": 1, "cpu_cores": 1, "assigned_pipelines": ["p"], "events_processed": 1,
        "instance": "i", "has_key": true, "home": null, "seconds_since_heartbeat": 0.5,
    });
    let judged = |status: u16, member: &str, value: Value| {
        let mut body = worker.clone();
        body[member] = value;
        validate(&document, "GET", "/things/a", status, &body)
    };
    assert_eq!(judged(200, "home", json!(1)), Ok(()));
    for (status, member, value, reason) in [
        (201, "home", json!(1), "no such status"),
        (200, "home", json!("1"), r#"home: "1" is no "integer""#),
        (200, "status", json!("dead"), r#"status: "dead" is none of"#),
        (200, "id", json!(null), "id: null is no"),
        (200, "assigned_pipelines", json!([1]), "assigned_pipelines: 1 is no"),
        (200, "colour", json!("red"), "colour is not named"),
    ] {
        assert_fails(judged(status, member, value), reason);
    }
    assert_fails(validate(&document, "GET", "/things/a", 200, &json!({})), "is missing");
}
