//! Tests a connector from this worker, with its secrets and within its access policy.

use super::WorkerApi;
use axum::Json;
use axum::extract::State;
use rarog_api::error::ApiError;
use rarog_api::extract::JsonBody;
use rarog_api::types::{ConnectorTest, ConnectorView};
use rarog_model::spec::ConnectorSpec;
use std::sync::Arc;

pub(super) async fn test(
    State(worker): State<Arc<WorkerApi>>,
    JsonBody(ConnectorView { name, connector_type, params, description }): JsonBody<ConnectorView>,
) -> Result<Json<ConnectorTest>, ApiError> {
    let result = worker.executor.test_connector(ConnectorSpec { name, connector_type, params, description }).await;
    result.map(Json).map_err(|refused| ApiError::bad_request(refused.to_string()))
}
