//! Maps the errors of Raft to statuses and codes.

use crate::raft::{COMMAND_LIMIT_BYTES, SubmitError};
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_api::limits::RETRY_AFTER_S;

impl From<SubmitError> for ApiError {
    fn from(error: SubmitError) -> ApiError {
        let code = match error {
            SubmitError::NoLeader => "no_leader",
            SubmitError::OutcomeUnknown => "outcome_unknown",
            SubmitError::TooLarge { .. } => return ApiError::too_large("the change", COMMAND_LIMIT_BYTES, "bytes"),
        };
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, error.to_string()).retry_after(RETRY_AFTER_S)
    }
}
