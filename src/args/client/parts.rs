//! Arguments of the commands that manage coordinators, workers and connectors.

use super::shared::{Cluster, ReadArgs, TrustArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Arguments of `health`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog health                             the coordinator on this machine\n  rarog health http://127.0.0.1:9000       a worker"
)]
pub struct HealthArgs {
    /// URL of the coordinator or worker
    #[arg(value_name = "URL", default_value = "http://127.0.0.1:9100")]
    pub url: String,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub trust: TrustArgs,
    /// Request timeout
    #[arg(long, value_name = "D", default_value = "2s", value_parser = crate::args::durations::duration)]
    pub timeout: Duration,
}

/// Arguments of `members`.
#[derive(Clone, Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  rarog members\n  rarog members add http://10.0.0.4:9100\n  rarog members remove 2\n  rarog members recover --force --coordinator http://10.0.0.2:9100"
)]
pub struct MembersArgs {
    /// Without a subcommand, the coordinators are listed
    #[command(subcommand)]
    pub action: Option<MembersAction>,
    #[command(flatten)]
    pub reading: ReadArgs,
}

#[derive(Clone, Debug, Subcommand)]
pub enum MembersAction {
    /// Add a coordinator, which must be running with a new --raft-node-id, and wait until it votes
    Add {
        /// Its address, as in its own --raft-peers: URL or ID=URL
        #[arg(value_name = "URL")]
        address: String,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Remove a coordinator, unless the others would have no quorum
    #[command(visible_alias = "rm")]
    Remove {
        /// Its node id
        id: u64,
        #[command(flatten)]
        cluster: Cluster,
    },
    /// Recover the cluster from one coordinator's state after a majority has lost its disks
    Recover {
        /// Confirm that changes known only to the lost coordinators are discarded
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        cluster: Cluster,
    },
}

/// Arguments of `workers`.
#[derive(Clone, Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  rarog workers\n  rarog workers rm worker-3                 remove a worker permanently\n  rarog workers reset --state-dir ./rarog-data/worker-1"
)]
pub struct WorkersArgs {
    /// Without a subcommand, the workers are listed
    #[command(subcommand)]
    pub action: Option<WorkersAction>,
    #[command(flatten)]
    pub reading: ReadArgs,
}

/// Operations on a worker that is offline.
#[derive(Clone, Debug, Subcommand)]
pub enum WorkersAction {
    /// Remove a worker that will not return from the cluster
    Rm {
        /// Name of the worker
        worker: String,
        #[command(flatten)]
        cluster: Box<Cluster>,
    },
    /// Allow a stopped worker to join another cluster and keep its state
    Adopt {
        /// State directory of the worker
        #[arg(long, value_name = "DIR")]
        state_dir: PathBuf,
    },
    /// Clear the placements of a stopped worker
    Reset {
        /// State directory of the worker
        #[arg(long, value_name = "DIR")]
        state_dir: PathBuf,
    },
}

/// Arguments of `connectors`.
#[derive(Clone, Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  rarog connectors\n  rarog connectors add plant mqtt://10.0.0.5:1883\n  rarog connectors rm plant"
)]
pub struct ConnectorsArgs {
    /// Without a subcommand, the connectors are listed
    #[command(subcommand)]
    pub action: Option<ConnectorsAction>,
    #[command(flatten)]
    pub reading: ReadArgs,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ConnectorsAction {
    /// List the connectors that programs can use without declaring them
    Ls {
        #[command(flatten)]
        reading: ReadArgs,
    },
    /// Register a connector; repeating the command has no effect
    Add(AddConnectorArgs),
    /// Find the step that fails: name, connection, TLS, login, rights or topic
    Test(TestConnectorArgs),
    /// Remove a connector that no group uses
    Rm {
        /// Name of the connector
        name: String,
        #[command(flatten)]
        cluster: Cluster,
    },
}

/// Arguments of `connectors test`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog connectors test plant                      a registered connector, from each worker\n  rarog connectors test kafka://localhost/orders   a URL, from this machine\n  rarog connectors test Db --program app.vpl       a declaration, from this machine\n\nNo data is read or written. The exit code is 1 if a step fails."
)]
pub struct TestConnectorArgs {
    /// Name of the connector, or a URL
    pub name: String,
    /// Test the connector that this program declares
    #[arg(long, value_name = "FILE")]
    pub program: Option<std::path::PathBuf>,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `connectors add`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog connectors add plant mqtt://user:password@10.0.0.5:1883 --param qos=1\n  rarog connectors add hook https://example.com/hook\n  rarog connectors add plant mqtt://10.0.0.6 --replace"
)]
pub struct AddConnectorArgs {
    /// Name by which programs refer to the connector
    pub name: String,
    /// URL of the connector, as for `rarog run --connector`
    pub url: String,
    /// Additional parameter that the URL cannot express
    #[arg(long = "param", value_name = "NAME=VALUE")]
    pub params: Vec<String>,
    /// Replace an existing connector with this name; groups that use it are updated
    #[arg(long)]
    pub replace: bool,
    /// Replace it even if a pipeline then loses input or outputs, or reads input again
    #[arg(long, requires = "replace")]
    pub no_keep_state: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
