//! Manual export and restore of operator state.

use crate::model::ids::Uuid;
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
    pub checkpoint: StateDocument,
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

/// The result of a restore. The operator lists are absent in 0.1.0.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Restored")]
#[schemars(extend("required" = ["pipeline_id", "restored"]))]
pub struct RestoreReport {
    #[schemars(with = "Uuid")]
    pub pipeline_id: String,
    pub restored: bool,
    #[serde(flatten)]
    pub operators: RestoredOperators,
}

/// What a restore did to each stateful operator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoredOperators {
    /// Operators that resume with the restored state.
    #[serde(default)]
    pub kept: Vec<String>,
    /// Operators that start empty because the checkpoint has no state for them.
    #[serde(default)]
    pub new: Vec<String>,
    /// Operators in the checkpoint that the pipeline does not have. Their state is discarded.
    #[serde(default)]
    pub dropped: Vec<String>,
}
