//! The errors of the coordinators' REST API.

use crate::error::ApiError;
use crate::http_client::HttpError;
use crate::limits::RETRY_AFTER_S;
use axum::http::StatusCode;
use rarog_model::command::CommandRefusal;

impl ApiError {
    /// The request is well-formed but cannot be performed.
    pub fn invalid(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "invalid_operation", message)
    }

    /// An invalid connector.
    pub fn connector(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, "connector_validation", message)
    }

    /// No such worker.
    pub fn no_worker(name: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "worker_not_found", format!("there is no worker {name}"))
    }

    /// No such group.
    pub fn no_group(id: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "group_not_found", format!("there is no pipeline group {id}"))
    }

    /// The worker is draining and accepts no pipelines.
    pub fn draining(name: &str) -> ApiError {
        let message = format!("worker {name} is being drained: choose another one");
        ApiError::new(StatusCode::CONFLICT, "worker_draining", message)
    }

    /// No such connector.
    pub fn no_connector(name: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "connector_not_found", format!("there is no connector {name}"))
    }

    /// No such migration.
    pub fn no_migration(id: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, "migration_not_found", format!("there is no migration {id}"))
    }

    /// No worker is ready.
    pub fn no_workers_available() -> ApiError {
        let message = "no worker is ready: start one, or deploy with ?wait_for_workers=true";
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_workers_available", message).retry_after(RETRY_AFTER_S)
    }

    /// The request must be sent to the leader.
    pub fn not_leader(leader: Option<&str>) -> ApiError {
        let message = match leader {
            Some(address) => format!("this coordinator is not the leader; {address} is"),
            None => "this coordinator is not the leader, and no leader is known".into(),
        };
        ApiError::new(StatusCode::MISDIRECTED_REQUEST, "not_leader", message)
    }

    /// A request that was forwarded to a worker has failed.
    pub fn routing(message: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_GATEWAY, "routing_failed", message)
    }
}

impl From<CommandRefusal> for ApiError {
    fn from(refusal: CommandRefusal) -> ApiError {
        let message = refusal.to_string();
        let (status, code) = match refusal {
            CommandRefusal::UnknownWorker(_) => (StatusCode::NOT_FOUND, "worker_not_found"),
            CommandRefusal::UnknownGroup(_) => (StatusCode::NOT_FOUND, "group_not_found"),
            CommandRefusal::UnknownPipeline(_) => (StatusCode::NOT_FOUND, "pipeline_not_found"),
            CommandRefusal::UnknownConnector(_) => (StatusCode::NOT_FOUND, "connector_not_found"),
            CommandRefusal::UnknownMigration(_) => (StatusCode::NOT_FOUND, "migration_not_found"),
            CommandRefusal::NameTaken(_) => (StatusCode::CONFLICT, "already_exists"),
            CommandRefusal::InUse { .. } => (StatusCode::CONFLICT, "in_use"),
            CommandRefusal::OtherInstance { .. } | CommandRefusal::Drained(_) => (StatusCode::CONFLICT, "superseded"),
            CommandRefusal::OldEpoch { .. } | CommandRefusal::Formed(_) | CommandRefusal::ChangedMeanwhile(_) => {
                (StatusCode::CONFLICT, "conflict")
            }
            CommandRefusal::NoTarget(_) | CommandRefusal::EarlierRelease(_) | CommandRefusal::Invalid(_) => {
                (StatusCode::BAD_REQUEST, "invalid_operation")
            }
        };
        ApiError::new(status, code, message)
    }
}

impl From<HttpError> for ApiError {
    fn from(error: HttpError) -> ApiError {
        ApiError::routing(error.to_string())
    }
}
