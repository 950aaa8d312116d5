//! The options that client commands share.

use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// Cluster address and credentials. Missing options are taken from the environment, then from the current context.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Connection options")]
pub struct Cluster {
    /// Coordinator URLs; if one does not respond, the next is tried [env: RAROG_COORDINATOR]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub coordinator: Vec<String>,
    /// Use the coordinators and API key of this context; see `rarog context` [env: RAROG_CONTEXT]
    #[arg(long, value_name = "NAME", conflicts_with = "coordinator")]
    pub context: Option<String>,
    /// Connect to a single worker instead of a cluster
    #[arg(long, value_name = "URL", conflicts_with_all = ["coordinator", "context"])]
    pub server: Option<String>,
    /// API key [env: RAROG_API_KEY]
    #[arg(long, value_name = "KEY", hide_env_values = true)]
    pub api_key: Option<String>,
    /// File whose first line is the API key [env: RAROG_API_KEY_FILE]
    #[arg(long, value_name = "FILE", conflicts_with = "api_key")]
    pub api_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub trust: TrustArgs,
    /// Request timeout or, with --wait, the maximum time to wait [default: 15s, with --wait 60s]
    #[arg(long, value_name = "D", value_parser = crate::args::durations::duration)]
    pub timeout: Option<Duration>,
}

impl Cluster {
    /// Returns whether the command line selects a cluster. The environment is not consulted.
    pub fn is_named(&self) -> bool {
        !self.coordinator.is_empty() || self.context.is_some() || self.server.is_some()
    }
}

/// TLS options of a client: trusted CAs and the client certificate.
#[derive(Clone, Debug, Default, Args)]
pub struct TrustArgs {
    /// CA certificates to trust for HTTPS [default: the system trust store]
    #[arg(long, value_name = "FILE", env = "RAROG_CA_CERT")]
    pub ca_cert: Option<PathBuf>,
    /// Client certificate for servers that require one
    #[arg(long, value_name = "FILE", env = "RAROG_CLIENT_CERT", requires = "client_key")]
    pub client_cert: Option<PathBuf>,
    /// Private key for --client-cert
    #[arg(long, value_name = "FILE", env = "RAROG_CLIENT_KEY", requires = "client_cert")]
    pub client_key: Option<PathBuf>,
}

/// Values of `--format`, which predates `--json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text
    Human,
    /// Same as --json
    Json,
}

/// Options shared by read-only commands.
#[derive(Clone, Debug, Args)]
pub struct ReadArgs {
    /// Print one JSON object with a "schema" field; with --watch one per line
    #[arg(long)]
    pub json: bool,
    /// Keep running and show changes, polling every second or at the given interval
    #[arg(long, value_name = "D", num_args = 0..=1, require_equals = true, default_missing_value = "1s",
          value_parser = crate::args::durations::duration)]
    pub watch: Option<Duration>,
    #[arg(long, value_enum, default_value = "human", hide = true)]
    format: Format,
    #[command(flatten)]
    pub cluster: Cluster,
}

impl ReadArgs {
    /// Returns whether `--json` or `--format json` was given.
    pub fn wants_json(&self) -> bool {
        self.json || self.format == Format::Json
    }
}

/// Options shared by commands that modify the cluster.
#[derive(Clone, Debug, Args)]
pub struct ChangeArgs {
    /// Wait until the change has taken effect, not only until it is accepted; exit code 5 if --timeout expires
    #[arg(long)]
    pub wait: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
