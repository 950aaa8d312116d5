//! Cluster connectors, which programs can use without declaring them.
//!
//! Creating an identical connector is a no-op. A different one with the same name is rejected, so that conflicting
//! scripts do not overwrite each other. Invariant: invalid connectors are rejected before replication, and secrets are
//! never returned.

use super::audit::AuditDetail;
use super::losses::ClusterEdit;
use super::worker_call::{WorkerCall, parse_response};
use super::{RestState, json_response, ok};
use crate::compile::ProgramCompiler;
use crate::coordinator::limits::{CONNECTOR_PARAMS, CONNECTORS, check_text};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use futures_util::future::join_all;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams, QueryParams};
use rarog_api::limits::NAME_CHARS;
use rarog_api::page::Page;
use rarog_api::types::{
    ConnectorTest, ConnectorTests, ConnectorUpdate, ConnectorView, Deleted, EditOptions, RegisteredConnectors,
    SilentWorker,
};
use rarog_model::command::{Change, CommandOutcome};
use rarog_model::names::ADDRESS_PARAMS;
use rarog_model::spec::{ConnectorSpec, URL_PARAMS, is_pem};
use rarog_model::state::{ClusterState, StoredConnector, WorkerStatus};
use serde_json::json;

/// The maximum size of a parameter that holds certificates.
const PEM_BYTES: usize = 32 << 10;

pub(super) async fn list(State(rest): RestState, QueryParams(page): QueryParams<Page>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let connectors = state.connectors.values();
    let (connectors, pagination) = page.of(connectors, |connector| ConnectorView::of(&connector.spec))?;
    Ok(ok(RegisteredConnectors { connectors, total: pagination.total, pagination }))
}

pub(super) async fn show(State(rest): RestState, PathParams(name): PathParams<String>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let connector = state.connectors.get(&name).ok_or_else(|| ApiError::no_connector(&name))?;
    Ok(ok(ConnectorView::of(&connector.spec)))
}

/// Tests from all ready workers concurrently, because networks, secrets and access policies differ between them.
pub(super) async fn test(
    State(rest): RestState,
    PathParams(name): PathParams<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let connector = state.connectors.get(&name).ok_or_else(|| ApiError::no_connector(&name))?;
    let ready = state.workers.iter().filter(|(_, worker)| worker.status == WorkerStatus::Ready);
    let workers: Vec<String> = ready.map(|(id, _)| id.to_string()).collect();
    if workers.is_empty() {
        return Err(ApiError::routing("no worker is ready to test the connector"));
    }
    let body = json!(connector.spec).to_string();
    let ask =
        |worker| WorkerCall::post("/api/v1/connector-tests", &headers, body.clone()).relay_json(&rest, &state, worker);
    let answers = join_all(workers.iter().map(|worker| ask(worker))).await;
    let mut all = ConnectorTests::default();
    for (worker, answer) in workers.iter().zip(answers) {
        match answer.and_then(|answer| parse_response(worker, answer)) {
            Ok(test) => all.tests.push(ConnectorTest { worker_id: Some(worker.clone()), ..test }),
            Err(error) => all.untested.push(SilentWorker { worker_id: worker.clone(), reason: error.to_string() }),
        }
    }
    Ok(ok(all))
}

pub(super) async fn create(
    State(rest): RestState,
    JsonBody(ConnectorView { name, connector_type, params, description }): JsonBody<ConnectorView>,
) -> Result<Response, ApiError> {
    let spec = ConnectorSpec { name, connector_type, params, description };
    check(&spec, &rest.compiler).map_err(ApiError::connector)?;
    if rest.state().connectors.len() >= CONNECTORS {
        return Err(ApiError::connector(format!("the cluster has {CONNECTORS} connectors, which is the limit")));
    }
    let shown = ConnectorView::of(&spec);
    let outcome = rest.submit(Change::PutConnector { spec, replace: false }).await?;
    let status = if outcome == CommandOutcome::Unchanged { StatusCode::OK } else { StatusCode::CREATED };
    Ok(AuditDetail::attach(format!("connector {}", shown.name), json_response(status, shown)))
}

pub(super) async fn update(
    State(rest): RestState,
    PathParams(name): PathParams<String>,
    QueryParams(options): QueryParams<EditOptions>,
    JsonBody(update): JsonBody<ConnectorUpdate>,
) -> Result<Response, ApiError> {
    if update.name.is_some_and(|other| other != name) {
        return Err(ApiError::connector(
            "the name in the body differs from the name in the path: a connector cannot be renamed",
        ));
    }
    let ConnectorUpdate { connector_type, params, description, .. } = update;
    let mut spec = ConnectorSpec { name, connector_type, params, description };
    let state = rest.read().await;
    let stored = state.connectors.get(&spec.name).ok_or_else(|| ApiError::no_connector(&spec.name))?;
    restore_redacted(&mut spec, &stored.spec).map_err(ApiError::connector)?;
    check(&spec, &rest.compiler).map_err(ApiError::connector)?;
    check_users(&rest.compiler, &state, &spec, None).map_err(ApiError::connector)?;
    let mut after = ClusterState::clone(&state);
    after.connectors.insert(spec.name.clone(), StoredConnector { spec: spec.clone(), revision: 0 });
    ClusterEdit { before: &state, after: &after, group: None }.check_losses(&rest, options.keep_state)?;
    let shown = ConnectorView::of(&spec);
    rest.submit(Change::PutConnector { spec, replace: true }).await?;
    Ok(json_response(StatusCode::OK, shown))
}

pub(super) async fn remove(State(rest): RestState, PathParams(name): PathParams<String>) -> Result<Response, ApiError> {
    rest.submit(Change::RemoveConnector { name }).await?;
    Ok(json_response(StatusCode::OK, Deleted { deleted: true }))
}

/// Replaces redacted values with the stored secrets. Fails if the server address has changed, because a client that
/// does not know the secrets could otherwise send them to its own server.
fn restore_redacted(spec: &mut ConnectorSpec, stored: &ConnectorSpec) -> Result<(), String> {
    let shown = stored.redacted();
    let mut kept = Vec::new();
    for (name, value) in &mut spec.params {
        if let (Some(known), Some(shown)) = (stored.params.get(name), shown.params.get(name))
            && value == shown
            && known != shown
        {
            value.clone_from(known);
            kept.push(name.clone());
        }
    }
    // Disabling TLS counts as a change, because it allows eavesdropping.
    let place = |of: &ConnectorSpec| {
        let params = ADDRESS_PARAMS
            .iter()
            .chain(&URL_PARAMS)
            .chain(&["tls", "registry", "oauth_token_url"])
            .map(|name| of.params.get(*name).cloned());
        (of.connector_type.clone(), params.collect::<Vec<_>>())
    };
    match kept.first() {
        Some(name) if place(spec) != place(stored) => Err(format!(
            "the connector now points to another server, and {name} is redacted: provide its value, or omit it"
        )),
        _ => Ok(()),
    }
}

/// Checks the connectors that are deployed with a group, and returns a state that has them.
pub(super) fn with_connectors(
    compiler: &ProgramCompiler,
    state: &ClusterState,
    group: &str,
    connectors: &[ConnectorSpec],
) -> Result<ClusterState, ApiError> {
    let mut next = state.clone();
    for spec in connectors {
        let checked = check(spec, compiler).and_then(|()| check_users(compiler, state, spec, Some(group)));
        checked.map_err(|error| ApiError::connector(format!("connector {}: {error}", spec.name)))?;
        next.connectors.insert(spec.name.clone(), StoredConnector { spec: spec.clone(), revision: 0 });
    }
    if next.connectors.len() > CONNECTORS {
        return Err(ApiError::connector(format!("the cluster has {CONNECTORS} connectors, which is the limit")));
    }
    Ok(next)
}

/// Checks that the update breaks no pipeline that uses the connector, apart from those of a group that is replaced too.
fn check_users(
    compiler: &ProgramCompiler,
    state: &ClusterState,
    spec: &ConnectorSpec,
    replaced: Option<&str>,
) -> Result<(), String> {
    let mut changed = state.connectors.clone();
    changed.insert(spec.name.clone(), StoredConnector { spec: spec.clone(), revision: 0 });
    for group in state.groups.values().filter(|group| Some(&*group.spec.name) != replaced) {
        let uses = |name| group.facts.get(name).is_some_and(|facts| facts.connectors.contains(&spec.name));
        for pipeline in group.spec.pipelines.iter().filter(|pipeline| uses(&pipeline.name)) {
            let admit = |connectors| compiler.readmit(&pipeline.source, connectors);
            let reason = match (admit(&state.connectors), admit(&changed)) {
                (Ok(_), Err(problems)) => {
                    Some(problems.into_iter().find(|of| of.is_error()).map(|of| of.message).unwrap_or_default())
                }
                (Ok(_), Ok(program)) if pipeline.replicas > 1 && pipeline.partition_key.is_none() => {
                    program.single_replica_reason()
                }
                _ => None,
            };
            if let Some(reason) = reason {
                let of = format!("pipeline {} of group {}", pipeline.name, group.spec.name);
                return Err(format!("{of} could no longer use the connector: {reason}"));
            }
        }
    }
    Ok(())
}

/// Validates a connector.
fn check(spec: &ConnectorSpec, compiler: &ProgramCompiler) -> Result<(), String> {
    let is_name = spec.name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && spec.name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if !is_name {
        return Err("a connector name must start with a letter or _, followed by letters, digits and _".into());
    }
    if spec.name.len() > NAME_CHARS {
        return Err(format!("the name of the connector has {} characters; the limit is {NAME_CHARS}", spec.name.len()));
    }
    if spec.params.len() > CONNECTOR_PARAMS {
        return Err(format!("there are {} parameters; the limit is {CONNECTOR_PARAMS}", spec.params.len()));
    }
    for (name, value) in &spec.params {
        check_text("the name of a parameter", name)?;
        if !is_pem(value) || value.len() > PEM_BYTES {
            check_text(&format!("parameter {name}"), value)?;
        }
    }
    check_text("the description", spec.description.as_deref().unwrap_or_default())?;
    compiler.check_connector(spec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn redacted_secrets_are_bound_to_server() {
        let params = [("url", "https://hooks.example/T0/S"), ("token", "hush")];
        let stored = ConnectorSpec {
            name: "hook".into(),
            connector_type: "http".into(),
            params: params.map(|(name, value)| (name.into(), value.into())).into(),
            description: None,
        };
        let mut same = stored.redacted();
        assert!(same.params.values().all(|value| value.contains("***")), "{same:?}");
        restore_redacted(&mut same, &stored).expect("nothing has changed");
        assert_eq!(same, stored);
        for (name, value) in [
            ("url", "https://other.example/***"),
            ("url", "http://hooks.example/***"),
            ("tls", "false"),
            ("registry", "http://other"),
        ] {
            let mut changed = stored.redacted();
            changed.params.insert(name.into(), value.into());
            assert_fails(restore_redacted(&mut changed, &stored), "points to another server");
        }
        let mut other_kind = ConnectorSpec { connector_type: "mqtt".into(), ..stored.redacted() };
        assert_fails(restore_redacted(&mut other_kind, &stored), "points to another server");
    }
}
