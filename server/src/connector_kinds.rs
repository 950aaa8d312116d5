//! Describes this build's connector kinds to the checker and to coordinators.

use crate::key_owner::key_owner;
use crate::ordered_input;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use rarog_api::error::ApiError;
use rarog_connectors::http::{BodyError, FieldUse, json_objects};
use rarog_control::compile::ConnectorRules;
use rarog_lang::connector_kind::{KINDS, KindDeclaration};
use rarog_runtime::wiring::ends;

/// Returns the connector rules for coordinators and workers.
pub fn rules() -> ConnectorRules {
    ConnectorRules {
        kinds: all(),
        codecs: rarog_dataflow::codec::infos(),
        of_plan: ends::problems_on_workers,
        of_connector: |connector| ends::check_connector(connector).map_err(|error| error.to_string()),
        key_owner,
        ordered_inputs: ordered_input::notes,
        split_body,
    }
}

fn split_body(headers: &HeaderMap, body: Bytes, uses: FieldUse<'_>) -> Result<Vec<Bytes>, ApiError> {
    json_objects(headers, body, uses).map_err(|error| match error {
        BodyError::Bad(reason) => ApiError::bad_request(reason),
        other => ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", other.to_string()),
    })
}

pub fn all() -> &'static [&'static KindDeclaration] {
    KINDS
}
