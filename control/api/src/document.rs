//! Generates the OpenAPI 3.0 document from route definitions.

use crate::auth::{Access, KEY_HEADER};
use crate::route::{ApiRoute, CLUSTER_BASE, Operation, ResponseBody, get};
use crate::schema::{AnyJson, BodyType, Components};
use crate::types::ErrorBody;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The path at which the document is served.
pub const PATH: &str = "/openapi.json";

const DESCRIPTION: &str = "Every error has a human-readable `error` and a machine-readable `code`. Any coordinator serves any \
    request; a response served without a quorum has the header `x-rarog-stale`, its age in ms. `x-rarog-role` is the minimum role \
    of the API key: viewer, operator or admin. A server without keys requires none.";

/// A serialized OpenAPI document.
#[derive(Clone, Default)]
pub struct OpenApiDocument(Bytes);

impl OpenApiDocument {
    /// Serializes the document for these operations and its own route.
    pub fn of(title: &str, calls: impl IntoIterator<Item = Operation>) -> OpenApiDocument {
        OpenApiDocument(format!("{:#}\n", openapi(title, calls)).into())
    }
}

impl IntoResponse for OpenApiDocument {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "application/json")], self.0).into_response()
    }
}

/// Builds the OpenAPI document for these operations and its own route.
pub fn openapi(title: &str, calls: impl IntoIterator<Item = Operation>) -> Value {
    let mut components = Components::new();
    let mut paths: Map<String, Value> = Map::new();
    let calls: Vec<Operation> = calls.into_iter().chain([document_route(OpenApiDocument::default()).call]).collect();
    let all: BTreeSet<&str> = calls.iter().map(|call| &*call.path).collect();
    for call in &calls {
        if let (Some(method), Some(summary)) = (&call.method, call.summary) {
            let of_path = paths.entry(call.path.clone()).or_insert_with(|| json!({}));
            of_path[method.as_str().to_lowercase()] = operation(call, method, summary, &all, &mut components);
        }
    }
    json!({
        "openapi": "3.0.3",
        "info": {"title": title, "version": env!("CARGO_PKG_VERSION"), "description": DESCRIPTION},
        "components": {
            "schemas": components.into_schemas(),
            "securitySchemes": {"key": {"type": "apiKey", "in": "header", "name": KEY_HEADER}},
        },
        "paths": paths,
    })
}

fn operation(
    call: &Operation,
    method: &Method,
    summary: &str,
    all: &BTreeSet<&str>,
    components: &mut Components,
) -> Value {
    let mut short = [CLUSTER_BASE, "/api/v1"].into_iter().filter_map(|base| call.path.strip_prefix(base));
    let tag = short.clone().next().unwrap_or(&call.path).split('/').nth(1);
    // A stripped path may equal another route's path, and operation IDs must be unique.
    let path = short.find(|path| !all.contains(path)).unwrap_or(&call.path);
    let words: Vec<&str> = path.split(['/', '{', '}', '.', '-']).filter(|word| !word.is_empty()).collect();
    let mut operation = json!({
        "operationId": format!("{}_{}", method.as_str().to_lowercase(), words.join("_")),
        "summary": summary,
        "tags": [tag],
        "parameters": parameters(call, components),
        "responses": responses(call, components),
        "security": [],
    });
    if let Some((body, is_optional)) = call.body {
        operation["requestBody"] = json!({"required": !is_optional, "content": json_of(components.request(body))});
    }
    if call.takes_bytes {
        operation["requestBody"] = json!({"required": true, "content": binary()});
    }
    if let Access::Role(role) = call.access {
        operation["security"] = json!([{"key": []}]);
        operation["x-rarog-role"] = role.name().into();
    }
    operation
}

fn json_of(schema: Value) -> Value {
    json!({"application/json": {"schema": schema}})
}

fn binary() -> Value {
    json!({"application/octet-stream": {"schema": {"type": "string", "format": "binary"}}})
}

fn parameters(call: &Operation, components: &mut Components) -> Vec<Value> {
    let in_path = call.path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    let in_path =
        in_path.map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}));
    let in_query = call.query.iter().flat_map(|query| components.query_parameters(*query));
    in_path.chain(in_query).collect()
}

fn responses(call: &Operation, components: &mut Components) -> Value {
    let mut responses = Map::new();
    let reason = |status: u16| StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
    for (status, content) in &call.responses {
        let content = match content {
            ResponseBody::Json(body) => json_of(components.response(*body)),
            // No type, because tools apply the schema either to the whole text or to each parsed event.
            ResponseBody::Events => json!({"text/event-stream": {"schema": {"description": "Server-sent events."}}}),
            ResponseBody::Bytes => binary(),
            ResponseBody::Metrics => json!({"text/plain": {"schema": {"type": "string"}}}),
        };
        responses.insert(status.to_string(), json!({"description": reason(*status), "content": content}));
    }
    let error = json_of(components.response(BodyType::of::<ErrorBody>()));
    for status in errors(call) {
        responses.insert(status.to_string(), json!({"description": reason(status), "content": error}));
    }
    responses.into()
}

/// Returns an operation's declared and implied error statuses.
fn errors(call: &Operation) -> BTreeSet<u16> {
    // The key's role or the request's origin may be forbidden.
    let may_be_forbidden = matches!(call.access, Access::Role(_)) || call.method != Some(Method::GET);
    let implied = [
        (call.body.is_some() || !call.query.is_empty() || call.path.contains('{'), &[400][..]),
        (call.body.is_some(), &[408, 413, 415]),
        (matches!(call.access, Access::Role(_)), &[401]),
        (may_be_forbidden, &[403]),
        (call.method != Some(Method::GET), &[429]),
        (call.path.starts_with(CLUSTER_BASE), &[421]),
    ];
    let implied = implied.iter().filter(|(applies, _)| *applies).flat_map(|(_, statuses)| *statuses);
    call.errors.iter().chain(implied).copied().collect()
}

/// The route that serves the document.
pub(super) fn document_route(document: OpenApiDocument) -> ApiRoute<()> {
    let answer = move || async move { document };
    get(PATH, Access::Open, answer).summary("Get this OpenAPI document").json_response::<AnyJson>(200)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Role;
    use crate::page::Page;
    use crate::{get, post};

    #[test]
    fn document_lists_roles_parameters_and_responses() {
        let handler = async || ();
        let routes = [
            get::<_, _, ()>("/things/{id}", Role::Viewer, handler)
                .summary("One")
                .query::<Page>()
                .json_response::<Page>(200)
                .errors(&[404]),
            post("/things/{id}", Role::Operator, handler)
                .summary("Change one")
                .body::<Page>()
                .json_response::<Page>(200),
            get("/inside", Access::Servers, handler),
            get("/api/v1/cluster/counts", Role::Viewer, handler).summary("Counts").json_response::<Page>(200),
            get("/counts", Role::Viewer, handler).summary("Counts for others").json_response::<Page>(200),
        ];
        let document = openapi("things", routes.map(|route| route.call));
        let of_path = &document["paths"]["/things/{id}"];
        let statuses =
            |of: &Value| of["responses"].as_object().expect("the request succeeds").keys().cloned().collect::<Vec<_>>();
        assert_eq!(statuses(&of_path["get"]), ["200", "400", "401", "403", "404"]);
        assert_eq!(statuses(&of_path["post"]), ["200", "400", "401", "403", "408", "413", "415", "429"]);
        assert_eq!(of_path["post"]["x-rarog-role"], "operator");
        let id = |path: &str| document["paths"][path]["get"]["operationId"].as_str();
        let ids = ["/things/{id}", "/api/v1/cluster/counts", "/counts"].map(id);
        assert_eq!(ids, [Some("get_things_id"), Some("get_cluster_counts"), Some("get_counts")]);
        let names: Vec<_> =
            of_path["get"]["parameters"].as_array().expect("a list").iter().map(|it| &it["name"]).collect();
        assert_eq!(names, ["id", "limit", "offset"]);
        assert_eq!(document["paths"].as_object().expect("paths").len(), 4, "internal routes are omitted");
        assert!(document["components"]["schemas"]["Error"].is_object());
    }
}
