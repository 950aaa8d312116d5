//! VPL programs, their diagnostics and their plans.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A VPL program. Responses show `***` in place of secrets.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Program")]
pub struct ProgramText {
    #[serde(alias = "vpl")]
    pub source: String,
}

/// A compiler error or warning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Diagnostic")]
pub struct DiagnosticView {
    /// The pipeline whose program it refers to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    pub severity: DiagnosticSeverity,
    /// 1-based.
    pub line: usize,
    /// 1-based, in characters.
    pub column: usize,
    /// For example `E0206`.
    pub code: String,
    pub message: String,
    /// How to fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl DiagnosticView {
    pub fn is_error(&self) -> bool {
        self.severity == DiagnosticSeverity::Error
    }
}

/// Errors prevent a deployment; warnings do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiagnosticSeverity {
    Error,
    Warning,
}

impl fmt::Display for DiagnosticSeverity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The result of checking a program.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Validated {
    /// Whether there are no errors.
    pub valid: bool,
    pub diagnostics: Vec<DiagnosticView>,
}

/// The operator graph of a program that is not deployed.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ProgramGraph {
    pub nodes: Vec<ProgramNode>,
    pub edges: Vec<ProgramEdge>,
}

/// An operator of a program.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ProgramNode {
    pub id: String,
    /// What it does, in one line.
    pub label: String,
    /// For example `source`, `filter`, `window` or `sink`.
    pub node_type: &'static str,
    pub config: ProgramNodeConfig,
}

/// The stream and output fields of an operator.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ProgramNodeConfig {
    pub stream: Option<String>,
    pub fields: Vec<String>,
}

/// An edge between two operators, by their ids.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ProgramEdge {
    pub id: String,
    pub source: String,
    pub target: String,
}
