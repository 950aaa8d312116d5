//! Checking, trying and deploying a program while it is edited.

use crate::state_changes::{EditImpact, StatefulOperator};
use crate::types::{DiagnosticView, Explanation, StepCount, WhyQuery};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A program that may be incomplete.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AnalysisRequest {
    pub source: String,
    /// The byte offset at which to complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<u32>,
}

/// The diagnostics of all declarations that can be parsed, and what can be written at the cursor.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProgramAnalysis {
    pub diagnostics: Vec<DiagnosticView>,
    /// Each replaces the word before the cursor.
    pub completions: Vec<String>,
}

/// A program to run on sample events, without connectors.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrialRequest {
    pub source: String,
    /// In any format of `rarog run --input`. If it is empty, `rarog run --ui --input` uses its files.
    #[serde(default)]
    pub events: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<WhyQuery>,
}

/// The outcome of a trial.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrialReport {
    /// If there is an error, the program was not run.
    pub diagnostics: Vec<DiagnosticView>,
    pub events_in: u64,
    pub result_count: u64,
    /// The first results, each a JSON line.
    pub results: Vec<String>,
    pub steps: Vec<StepCount>,
    pub why: Option<Explanation>,
    /// Dead letters, warnings, and the lines of `.print` and `.log`.
    pub notes: Vec<String>,
}

/// A new program for one pipeline. The pipeline and its group are created if they do not exist.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProgramUpdate {
    pub source: String,
    /// Refuse the update if the group is not at this revision; 0 for a group that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
}

/// What a program update would change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProgramChanges {
    /// The current revision of the group; 0 if it does not exist.
    pub revision: u64,
    pub is_new: bool,
    /// A unified diff; empty if the program is unchanged.
    pub diff: String,
    pub operators: Vec<StatefulOperator>,
    #[serde(default)]
    pub impacts: Vec<EditImpact>,
}
