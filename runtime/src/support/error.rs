//! The errors of wiring, opening and running a pipeline.
//!
//! Errors that stop a pipeline are converted to [`PipelineError`], whose variant selects the exit code. Secrets are redacted in
//! that conversion, by [`Secrets::redact`](crate::support::secrets::Secrets::redact).

use crate::support::secrets::SecretError;
use rarog_connectors::access::AccessError;
use rarog_connectors::connector::ConnectionError;
use rarog_connectors::error::{ConfigError, OpenError, ReadError};
use rarog_dataflow::state::files;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a pipeline cannot start or continue. Each message names the cause and, where possible, a remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PipelineError {
    /// The program, a connector's parameters or a file is invalid.
    #[error("{0}")]
    Unusable(String),
    /// The first connection to a server timed out.
    #[error("{0}")]
    Unreachable(String),
    /// Another client has connected with the same client id.
    #[error("{0}")]
    TakenOver(String),
    /// A dependency failed while the pipeline was running.
    #[error("{0}")]
    Failed(String),
}

impl PipelineError {
    /// Prefixes the message with a label.
    pub fn labelled(self, label: &str) -> PipelineError {
        self.with_message(|message| format!("{label}{message}"))
    }

    /// Transforms the message and keeps the variant.
    pub fn with_message(self, change: impl Fn(String) -> String) -> PipelineError {
        match self {
            PipelineError::Unusable(message) => PipelineError::Unusable(change(message)),
            PipelineError::Unreachable(message) => PipelineError::Unreachable(change(message)),
            PipelineError::TakenOver(message) => PipelineError::TakenOver(change(message)),
            PipelineError::Failed(message) => PipelineError::Failed(change(message)),
        }
    }
}

impl From<ConnectionError> for PipelineError {
    fn from(error: ConnectionError) -> PipelineError {
        match error {
            ConnectionError::TakenOver(message) => PipelineError::TakenOver(message),
            ConnectionError::Unreachable(message) => PipelineError::Unreachable(message),
            ConnectionError::Unusable(message) => PipelineError::Unusable(message),
            other => PipelineError::Failed(other.to_string()),
        }
    }
}

impl From<OpenError> for PipelineError {
    fn from(error: OpenError) -> PipelineError {
        PipelineError::Unusable(match error {
            OpenError::Read(ReadError { path, error }) => files::cannot_read(&path, &error),
            other => other.to_string(),
        })
    }
}

impl From<WiringError> for PipelineError {
    fn from(error: WiringError) -> PipelineError {
        PipelineError::Unusable(error.to_string())
    }
}

impl From<InputError> for PipelineError {
    fn from(error: InputError) -> PipelineError {
        match error {
            InputError::OutOfOrder { .. } => PipelineError::Failed(error.to_string()),
            _ => PipelineError::Unusable(error.to_string()),
        }
    }
}

/// The sources and sinks of a plan cannot be set up. The message may contain secrets and must be redacted before display.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WiringError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("connector {connector}: this build has no connectors of kind {kind}")]
    UnknownKind { connector: Arc<str>, kind: Arc<str> },
    #[error("connector {connector}: {error}")]
    Secret { connector: Arc<str>, error: SecretError },
    /// A variable in a subscription's topic pattern cannot be resolved.
    #[error("connector {connector}: topic: {reason}")]
    TopicPattern { connector: Arc<str>, reason: String },
    #[error("connector {connector}: the same input is a history and an ordinary source; use it as one of them")]
    SharedHistory { connector: Arc<str> },
    #[error(".alert: {0}")]
    WebhookSecret(SecretError),
}

/// The resources of a program that a worker's access policy forbids, each with the label of the endpoint that uses it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(|(end, error)| format!("{end}: {error}")).collect::<Vec<_>>().join("; "))]
pub struct PolicyViolations(pub Vec<(String, AccessError)>);

/// An input file, a table file or a recording cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InputError {
    #[error("repeated_hour: needs the order of a single file; join the files with cat, and leave out --sort")]
    NeedsFileOrder,
    #[error(
        "{name} is not in time order: it has a record of {time}, and results up to {reached} are already out; run it \
         again with --sort"
    )]
    OutOfOrder { name: String, time: Arc<str>, reached: Arc<str> },
    #[error("{} has fewer records than its checkpoint has sorted; use --forget to start over", .0)]
    Shortened(String),
    #[error("{}", files::cannot_read(path, error))]
    File { path: PathBuf, error: io::Error },
    #[error("{}; supply its rows with --table {table}=FILE", files::cannot_read(path, error))]
    TableFile { table: String, path: PathBuf, error: io::Error },
    #[error("cannot read {name}: {error}")]
    Text { name: String, error: io::Error },
    #[error("{} cannot be reread, so it cannot be checkpointed; use a file", .0.display())]
    NotSeekable(PathBuf),
    #[error("{}, line {line}: invalid recorded response: {error}", path.display())]
    RecordedAnswer { path: PathBuf, line: u64, error: serde_json::Error },
    #[error("{}, line {line}: invalid recording: {reason}", path.display())]
    Recording { path: PathBuf, line: u64, reason: String },
    #[error("the program computes its rows, so --table cannot supply them; supply its inputs instead")]
    ComputedTable,
    #[error("cannot sort in {directory}: {0}; set TMPDIR to a directory with room for the input", directory = std::env::temp_dir().display())]
    Sort(io::Error),
    #[error(transparent)]
    Read(#[from] rarog_connectors::error::ReadError),
    #[error("the run was interrupted")]
    Cancelled,
    #[error("no file matches {}", .0.display())]
    NoMatch(PathBuf),
    #[error(
        "cannot read the {table}: {reason}; export its rows to Parquet files in another folder, for example with Spark \
         or DuckDB"
    )]
    LakeTable { table: String, reason: String },
    #[error("{} has no current file of the {table}; the table is empty, or its rows are in other files", path.display())]
    NoCurrentFile { path: PathBuf, table: String },
    #[error("history {connector}: {error}")]
    History { connector: Arc<str>, error: HistoryError },
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    #[error("it has no end; remove follow:, and name a regular file")]
    Endless,
    #[error(
        "none of its records has a valid event time; run it with --input to see why, or name the field with timestamp:"
    )]
    Untimed,
    #[error(
        "its last event is at {0}, which is in the future; remove that event, or if it has local times, set time_zone:"
    )]
    Future(String),
    #[error(
        "its records differ from those before the checkpoint; restore them, or start without state. The ORDER BY of a query must have no ties"
    )]
    Changed,
}

impl InputError {
    pub(crate) fn out_of_order(name: String, time: i64, reached: i64) -> InputError {
        let [time, reached] = [time, reached].map(|time| to_text(&Value::Time(time)).into());
        InputError::OutOfOrder { name, time, reached }
    }

    pub(crate) fn file(path: &Path, error: io::Error) -> InputError {
        InputError::File { path: path.into(), error }
    }
}
