//! The audit log: which key has changed what.
//!
//! An entry is a change of its own, which follows the one that it records. If it cannot be replicated, it is only logged.

use super::{RestContext, RestState, ok};
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::response::Response;
use rarog_api::CLUSTER_BASE;
use rarog_api::auth::{Access, Role};
use rarog_api::error::ApiError;
use rarog_api::extract::QueryParams;
use rarog_api::page::Page;
use rarog_api::server::ClientAddress;
use rarog_api::types::{AuditEntry, AuditLog, Moment};
use rarog_model::command::Change;
use rarog_model::state::AuditRecord;

const ACTION_CHARS: usize = 300;

/// The suffixes of routes that are not audited, because they carry events or transfer parts, or change nothing.
const UNRECORDED: [&str; 9] = [
    "/trials",
    "/program/changes",
    "/heartbeat",
    "/inject",
    "/inject-batch",
    "/events",
    "/test",
    "/{part}",
    "/{transfer}",
];

/// Audit information that a handler attaches to its response.
#[derive(Clone)]
pub(super) enum AuditDetail {
    Subject(String),
    Unchanged,
}

impl AuditDetail {
    pub fn attach(subject: String, mut response: Response) -> Response {
        response.extensions_mut().insert(AuditDetail::Subject(subject));
        response
    }
}

/// A request that is recorded if it succeeds, or if its response has an [`AuditDetail`].
pub(super) struct AuditedRequest {
    key: String,
    address: String,
    action: String,
    changes: bool,
}

impl AuditedRequest {
    pub fn of(rest: &RestContext, access: Access, request: &Request) -> Option<AuditedRequest> {
        let route = request.extensions().get::<MatchedPath>()?.as_str();
        let path = request.uri().path();
        let is_privileged = matches!(access, Access::Role(Role::Operator | Role::Admin));
        (is_privileged && !UNRECORDED.iter().any(|end| route.ends_with(end))).then(|| AuditedRequest {
            key: rest.keys.name_of(request.headers()),
            address: request.extensions().get::<ClientAddress>().map_or("", |peer| peer.ip()).into(),
            action: format!("{} {}", request.method(), path.strip_prefix(CLUSTER_BASE).unwrap_or(path)),
            changes: ![Method::GET, Method::HEAD].contains(request.method()),
        })
    }

    pub async fn record(self, rest: &RestContext, detail: Option<AuditDetail>) {
        let AuditedRequest { key, address, action, changes } = self;
        let action = match detail {
            Some(AuditDetail::Subject(subject)) => format!("{action}: {subject}"),
            None if changes => action,
            None | Some(AuditDetail::Unchanged) => return,
        };
        let action: String = action.chars().take(ACTION_CHARS).collect();
        tracing::info!(key, address, "audit: {action}");
        if let Err(error) = rest.submit(Change::Audit { key, address, action }).await {
            tracing::warn!(?error, "the audit entry was not replicated");
        }
    }
}

pub(super) async fn list(State(rest): RestState, QueryParams(page): QueryParams<Page>) -> Result<Response, ApiError> {
    let state = rest.read().await;
    let view = |record: &AuditRecord| {
        let AuditRecord { at_ms, key, address, action } = record.clone();
        AuditEntry { at: Moment(at_ms), key, address, action }
    };
    let (entries, pagination) = page.of(state.audit.iter().rev(), view)?;
    Ok(ok(AuditLog { entries, pagination }))
}
