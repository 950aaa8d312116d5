//! Migrations of pipelines between workers.

use crate::types::Pagination;
use rarog_model::ids::Uuid;
use rarog_model::state::MigrationReason;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A page of migrations, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Migrations")]
pub struct MigrationList {
    pub migrations: Vec<MigrationView>,
    /// Number of entries on all pages.
    pub total: usize,
    pub pagination: Pagination,
}

/// The migration of one replica.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Migration")]
pub struct MigrationView {
    pub id: Uuid,
    pub pipeline_name: String,
    pub group_id: Uuid,
    /// Empty if the replica had no worker.
    pub source_worker: String,
    pub target_worker: String,
    pub status: MigrationProgress,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub reason: MigrationReason,
    pub elapsed_ms: u64,
}

/// The status of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationProgress {
    Pending,
    InProgress,
    Completed,
    Failed,
}

impl fmt::Display for MigrationProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Migrates a replica to another worker.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Target")]
pub struct MigrateRequest {
    pub target_worker_id: String,
}

/// Confirms that a migration has started.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MigrationStarted {
    pub migration_id: Uuid,
    pub pipeline: String,
    pub group_id: Uuid,
    /// Always `started`.
    pub status: String,
}

/// The migrations that a rebalance has started.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Rebalanced {
    pub migrations_started: usize,
    pub migration_ids: Vec<Uuid>,
    /// The pipelines that restart on other secondaries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secondaries: Vec<MovedSecondaries>,
}

/// The new further workers of a pipeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct MovedSecondaries {
    pub group_id: Uuid,
    pub pipeline: String,
    pub workers: Vec<String>,
}
