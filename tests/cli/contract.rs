//! Checks the access control of running servers against the OpenAPI document.

use crate::cli::cluster::Cluster;
use crate::cli::{rarog, shown};
use axum::http::Method;
use bytes::Bytes;
use rarog_api::http_client::HttpClient;
use rarog_api::seams::real::TcpNet;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// In ascending order of privilege.
const ROLES: [&str; 3] = ["viewer", "operator", "admin"];

fn document(args: &[&str]) -> Value {
    serde_json::from_str(&rarog(&[&["openapi"], args].concat()).exits(0).stdout).expect("it is JSON")
}

/// Returns each operation's method, path, minimum role (if any) and whether it has a body.
fn operations(document: &Value) -> Vec<(String, String, Option<usize>, bool)> {
    let paths = document["paths"].as_object().expect("it has paths");
    let of_path = |(path, methods): (&String, &Value)| {
        let methods = methods.as_object().expect("a path has methods").clone();
        let path = path.clone();
        methods.into_iter().map(move |(method, operation)| {
            let role = operation["x-rarog-role"].as_str();
            let role = role.map(|role| ROLES.iter().position(|it| *it == role).expect("it is a role"));
            assert_eq!(role.is_some(), operation["security"] != Value::Array(Vec::new()), "{method} {path}");
            (method.to_uppercase(), path.clone(), role, operation.get("requestBody").is_some())
        })
    };
    paths.iter().flat_map(of_path).collect()
}

#[test]
fn access_matrix_matches_snapshot() {
    for (name, args) in [("coordinator", &[][..]), ("worker", &["--worker"])] {
        let line = |(method, path, role, _): (String, String, Option<usize>, bool)| {
            format!("{:<10}{method:<7}{path}\n", role.map_or("everybody", |role| ROLES[role]))
        };
        let matrix: String = operations(&document(args)).into_iter().map(line).collect();
        shown::check(&format!("access-{name}.txt"), &matrix);
    }
}

struct Caller {
    http: HttpClient,
    runtime: tokio::runtime::Runtime,
}

impl Caller {
    fn call(&self, url: &str, method: &str, path: &str, key: Option<&str>, body: &str) -> (u16, Bytes) {
        let mut headers = vec![("content-type", "application/json")];
        headers.extend(key.map(|key| ("x-api-key", key)));
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let body = Bytes::from(body.to_owned());
        let request = self.http.request(url, method, path, &headers, body, Duration::from_secs(20));
        let response = self.runtime.block_on(request).expect("it answers");
        (response.status.as_u16(), response.body)
    }

    /// Calls every operation with every key. Each key is paired with its role on this server.
    fn check_access(&self, url: &str, document: &Value, keys: &[(Option<&str>, Option<usize>)]) {
        let (status, served) = self.call(url, "GET", "/openapi.json", None, "");
        let served: Value = serde_json::from_slice(&served).expect("it is JSON");
        assert!(status == 200 && served == *document, "{url} shows what `rarog openapi` prints");
        for (method, path, needed, has_body) in operations(document) {
            // No resource has this name, so the calls change nothing.
            let parts = path.split('/').map(|part| if part.starts_with('{') { "nobody" } else { part });
            let request_path = parts.collect::<Vec<_>>().join("/");
            for (key, role) in keys {
                let (status, _) = self.call(url, &method, &request_path, *key, if has_body { "{}" } else { "" });
                let expected = match (needed, role) {
                    (None, _) => None,
                    (Some(_), None) => Some(401),
                    (Some(needed), Some(role)) => (*role < needed).then_some(403),
                };
                let refused = [401, 403].contains(&status).then_some(status);
                assert_eq!(refused, expected, "{method} {url}{path} with {key:?} answers {status}");
            }
        }
    }
}

#[test]
fn routes_enforce_documented_roles() {
    let keys = r#"{"keys":[{"key":"v","role":"viewer"},{"key":"o","role":"operator"},{"key":"a","role":"admin"}]}"#;
    let cluster = Cluster::with_api_keys("contract", keys);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it starts");
    let caller = Caller { http: HttpClient::new(Arc::new(TcpNet)), runtime };
    let roles = [(None, None), (Some("wrong"), None), (Some("v"), Some(0)), (Some("o"), Some(1)), (Some("a"), Some(2))];
    caller.check_access(&cluster.url, &document(&[]), &roles);
    let worker_document = document(&["--worker"]);
    caller.check_access(
        &cluster.workers[0],
        &worker_document,
        &[(None, None), (Some("wrong"), None), (Some("admin"), Some(2))],
    );
    caller.check_access(
        &cluster.workers[1],
        &worker_document,
        &[(None, Some(0)), (Some("wrong"), None), (Some("admin"), Some(2))],
    );
}

#[test]
fn operation_ids_are_unique() {
    for args in [&[][..], &["--worker"]] {
        let document = document(args);
        let methods = document["paths"].as_object().expect("it has paths").values();
        let operations = methods.flat_map(|methods| methods.as_object().expect("a path has methods").values());
        let ids: Vec<&str> = operations.map(|it| it["operationId"].as_str().expect("each has one")).collect();
        let different: std::collections::BTreeSet<&&str> = ids.iter().collect();
        assert!(ids.len() > 10 && ids.len() == different.len(), "{ids:?}");
    }
}
