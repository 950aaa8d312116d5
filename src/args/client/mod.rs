//! Arguments of the commands that talk to a running cluster: what they have in common, and a file for each kind of command.

mod contexts;
mod groups;
mod letters;
mod looks;
mod moves;
mod parts;

pub use contexts::{ContextAction, ContextArgs};
pub use groups::{ApplyArgs, DeleteArgs, DeployArgs, DiffArgs, GetArgs, LogsArgs, ResourceKind, StatusArgs};
pub use letters::{DlqAction, DlqArgs, LettersTarget};
pub use looks::{QueryArgs, RecordArgs, SortOrder, TapArgs, TopArgs, WhyStalledArgs};
pub use moves::{CheckpointArgs, DrainArgs, MigrateArgs, RebalanceArgs, RescaleArgs, RestoreArgs};
pub use parts::{
    AddConnectorArgs, ConnectorsAction, ConnectorsArgs, HealthArgs, MembersAction, MembersArgs, WorkersAction,
    WorkersArgs,
};

use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// Which cluster, and who calls. What is not given comes from the environment, then from the context in use.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Which cluster")]
pub struct Cluster {
    /// Coordinators; any of them answers, the next one is tried when one does not [env: RAROG_COORDINATOR]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub coordinator: Vec<String>,
    /// The coordinators and the key of a context, see `rarog context` [env: RAROG_CONTEXT]
    #[arg(long, value_name = "NAME", conflicts_with = "coordinator")]
    pub context: Option<String>,
    /// One worker alone, instead of a cluster
    #[arg(long, value_name = "URL", conflicts_with_all = ["coordinator", "context"])]
    pub server: Option<String>,
    /// Key for it [env: RAROG_API_KEY]
    #[arg(long, value_name = "KEY", hide_env_values = true)]
    pub api_key: Option<String>,
    #[command(flatten)]
    pub trust: TrustArgs,
    /// How long an answer may take, or with --wait what is waited for [default: 15s, with --wait 60s]
    #[arg(long, value_name = "D", value_parser = super::run::duration)]
    pub timeout: Option<Duration>,
}

impl Cluster {
    /// Does the command line say which one? What stands in the environment is not asked.
    pub fn is_named(&self) -> bool {
        !self.coordinator.is_empty() || self.context.is_some() || self.server.is_some()
    }
}

/// Whom a caller trusts behind `https://`, and who it is there.
#[derive(Clone, Debug, Default, Args)]
pub struct TrustArgs {
    /// Authorities that are trusted behind https:// [default: those that this machine trusts]
    #[arg(long, value_name = "FILE", env = "RAROG_CA_CERT")]
    pub ca_cert: Option<PathBuf>,
    /// Certificate to show to servers that ask for one
    #[arg(long, value_name = "FILE", env = "RAROG_CLIENT_CERT", requires = "client_key")]
    pub client_cert: Option<PathBuf>,
    /// The key that belongs to it
    #[arg(long, value_name = "FILE", env = "RAROG_CLIENT_KEY", requires = "client_cert")]
    pub client_key: Option<PathBuf>,
}

/// How to print an answer: the form that commands had before `--json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people
    Human,
    /// The same as --json
    Json,
}

/// What commands that read have in common.
#[derive(Clone, Debug, Args)]
pub struct ReadArgs {
    /// Print one JSON object with its "schema"; with --watch one per line
    #[arg(long)]
    pub json: bool,
    /// Go on and show what changes, looking every second or as often as is said here
    #[arg(long, value_name = "D", num_args = 0..=1, require_equals = true, default_missing_value = "1s",
          value_parser = super::run::duration)]
    pub watch: Option<Duration>,
    #[arg(long, value_enum, default_value = "human", hide = true)]
    format: Format,
    #[command(flatten)]
    pub cluster: Cluster,
}

impl ReadArgs {
    /// Is JSON asked for, in whatever way?
    pub fn wants_json(&self) -> bool {
        self.json || self.format == Format::Json
    }
}

/// What commands that change something have in common.
#[derive(Clone, Debug, Args)]
pub struct ChangeArgs {
    /// Come back when it has happened, not when it is decided; exit code 5 if that takes longer than --timeout
    #[arg(long)]
    pub wait: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
