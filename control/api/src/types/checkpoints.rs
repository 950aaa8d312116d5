//! Manual export and restore of operator state.

use data_encoding::BASE64;
use rarog_model::ids::Uuid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The serialized state of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Checkpoint")]
pub struct StateDocument {
    /// Base64-encoded.
    pub state: String,
}

/// An exported checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointTaken {
    #[schemars(with = "Uuid")]
    pub pipeline_id: String,
    pub events_processed: u64,
    /// Its state is empty if `transfer` is present.
    pub checkpoint: StateDocument,
    /// Present if the checkpoint is in the requested transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferSize>,
}

/// How a checkpoint is exported.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
pub struct ExportOptions {
    /// A new random id. The checkpoint is kept under this id for download in parts, instead of being returned.
    pub transfer: Option<Uuid>,
    /// With `transfer`: keep spilled state as segments to download, instead of reading it into the checkpoint.
    #[serde(default)]
    pub segments: bool,
}

/// The size of a backup that a worker holds for download or restore.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TransferSize {
    /// Parts are numbered from 0.
    pub parts: usize,
    pub bytes: usize,
    /// The number of segments of spilled state, which `bytes` does not include. They are numbered from 0.
    #[serde(default)]
    pub segments: usize,
}

/// How an uploaded backup is restored.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RestoreOptions {
    /// Restore even if the backup has no state for any operator of the pipeline.
    pub force: bool,
    /// Only check the backup and report what would happen.
    pub dry_run: bool,
}

/// Restarts a pipeline from an exported checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Restore")]
pub struct RestoreRequest {
    pub checkpoint: StateDocument,
    /// Restore even if the checkpoint has no state for any operator of the pipeline.
    #[serde(default)]
    pub force: bool,
}

/// The result of a restore.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Restored")]
pub struct RestoreReport {
    #[schemars(with = "Uuid")]
    pub pipeline_id: String,
    /// False for a dry run, and if the backup has none of this replica's keys.
    pub restored: bool,
    #[serde(flatten)]
    pub operators: RestoredOperators,
    /// What the restored state lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What a restore did to each stateful operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredOperators {
    /// Operators that resume with the restored state.
    pub kept: Vec<String>,
    /// Operators that start empty because the checkpoint has no state for them.
    pub new: Vec<String>,
    /// Operators in the checkpoint that the pipeline does not have. Their state is discarded.
    pub dropped: Vec<String>,
}

/// The answer to accepting a gap.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GapAccepted {
    pub accepted: bool,
}

impl StateDocument {
    /// Encodes a state.
    pub fn of(state: &[u8]) -> StateDocument {
        StateDocument { state: BASE64.encode(state) }
    }

    /// Decodes the state.
    pub fn state(&self) -> Result<Vec<u8>, String> {
        BASE64.decode(self.state.as_bytes()).map_err(|error| format!("checkpoint.state is not valid base64: {error}"))
    }
}
