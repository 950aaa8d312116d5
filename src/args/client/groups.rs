//! Arguments of commands about groups and pipelines.

use super::shared::{ChangeArgs, Cluster, ReadArgs};
use crate::args::constants::ConstantArgs;
use crate::args::losses::LossArgs;
use crate::args::period::PeriodArgs;
use crate::args::run::FileInputArgs;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

/// Arguments of `deploy`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog deploy hot.vpl cold.vpl --group sensors\n  rarog deploy hot.vpl --group sensors --replace\n  rarog deploy --server http://127.0.0.1:9000 -f hot.vpl -n hot     on one worker, without a cluster"
)]
pub struct DeployArgs {
    /// Program files; each becomes a pipeline named after its file
    #[arg(value_name = "PROGRAM", required_unless_present = "file")]
    pub programs: Vec<PathBuf>,
    /// Name of the group [default: the file name of the first program]
    #[arg(short, long, value_name = "NAME")]
    pub group: Option<String>,
    /// Replace the programs of an existing group with this name; settings that are not given stay as they are
    #[arg(long)]
    pub replace: bool,
    #[command(flatten)]
    pub constants: ConstantArgs,
    #[command(flatten)]
    pub losses: LossArgs,
    #[command(flatten)]
    pub parallelism: super::moves::ParallelismArgs,
    /// Number of replicas of each pipeline [default: unchanged; 1 for a new pipeline]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub replicas: Option<u16>,
    /// Make --replicas mean --workers (for compatibility with Varpulis) [default: unchanged]
    #[arg(long, value_name = "FIELD")]
    pub partition_key: Option<String>,
    /// Same as PROGRAM (for compatibility with Varpulis)
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// With --server: name of the pipeline
    #[arg(short, long, value_name = "NAME", requires = "server")]
    pub name: Option<String>,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

/// Directories and programs that describe the desired state of a cluster.
#[derive(Clone, Debug, Args)]
pub struct Files {
    /// Directories (each a group with one pipeline per .vpl file) and programs (each a group of its own)
    #[arg(short = 'f', long = "file", value_name = "PATH", num_args = 1.., required_unless_present = "paths")]
    pub files: Vec<PathBuf>,
    /// Same as --file
    #[arg(value_name = "PATH")]
    pub paths: Vec<PathBuf>,
    #[command(flatten)]
    pub constants: ConstantArgs,
}

impl Files {
    /// Returns the paths given with `--file` and as positional arguments.
    pub fn all(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.iter().chain(&self.paths)
    }
}

/// Arguments of `apply`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog apply -f sensors                    a directory is a group\n  rarog apply -f pipelines --wait           a directory of such directories\n  rarog apply -f sensors --no-keep-state    even if windows or sequences lose their state\n  rarog diff -f sensors                     preview the changes\n\nA group.toml (or group.json) in the directory holds the deployment settings:\n  name = \"sensors\"                          by default the directory name\n  [constants]\n  LIMIT = 30\n  [pipelines.hot]\n  workers = 3\n  threads = 2\n  affinity = \"worker-1\"\n  state = \"required\"                        refuse losses even with --no-keep-state\n  [connectors.plant]\n  type = \"mqtt\"\n  host = \"10.0.0.5\"\n  password = \"$PLANT_PASSWORD\"              from the environment"
)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub files: Files,
    #[command(flatten)]
    pub losses: LossArgs,
    /// Leave the groups paused, so that they read nothing until `rarog resume`
    #[arg(long)]
    pub paused: bool,
    /// Print the groups in this format instead of deploying them
    #[arg(long, value_enum, value_name = "FORMAT", conflicts_with_all = ["keep_state", "no_keep_state", "paused", "wait"])]
    pub emit: Option<ManifestFormat>,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum ManifestFormat {
    /// PipelineGroup resources for kubectl
    K8s,
}

/// Arguments of `diff`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog diff -f sensors\n  rarog diff -f sensors --since 7d      also compare the results on the last week\n  rarog diff -f sensors > /dev/null && echo nothing to do\n\nExit code 1 if there are differences."
)]
pub struct DiffArgs {
    #[command(flatten)]
    pub files: Files,
    #[command(flatten)]
    pub period: PeriodArgs,
    #[command(flatten)]
    pub input: FileInputArgs,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `delete`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  rarog delete sensors")]
pub struct DeleteArgs {
    /// Name or id of the group, or of a pipeline with --server
    #[arg(value_name = "GROUP")]
    pub group: String,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

/// Kinds of resources that `get` can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ResourceKind {
    /// A group of pipelines
    Group,
    /// A pipeline: NAME, or GROUP/NAME
    Pipeline,
    /// A worker
    Worker,
    /// A connector
    Connector,
}

/// Arguments of `get`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog get pipeline hot\n  rarog get pipeline sensors/hot --watch\n  rarog get worker worker-1 --json | jq .status"
)]
pub struct GetArgs {
    /// Kind of resource
    #[arg(value_enum, value_name = "KIND")]
    pub kind: ResourceKind,
    /// Name of the resource
    #[arg(value_name = "NAME")]
    pub name: String,
    #[command(flatten)]
    pub reading: ReadArgs,
}

/// Arguments of `status`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog status\n  rarog status --wait --timeout 30s         wait until the cluster is healthy\n  rarog status --wait --workers 3           and has at least three workers\n  rarog status --watch\n\nExit code 1 if the cluster is unhealthy, 5 if --wait times out."
)]
pub struct StatusArgs {
    /// Wait until the cluster is healthy
    #[arg(long, conflicts_with = "watch")]
    pub wait: bool,
    /// With --wait: also wait for at least N workers
    #[arg(long, value_name = "N", requires = "wait", default_value_t = 0, hide_default_value = true)]
    pub workers: usize,
    #[command(flatten)]
    pub reading: ReadArgs,
}

/// Arguments of `results`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog results hot                         until Ctrl-C\n  rarog results sensors/hot --count 10 --json | jq .data"
)]
pub struct ResultsArgs {
    /// Pipeline, as NAME or GROUP/NAME; NAME#1 selects one replica
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Stop after N outputs
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// Print one JSON object per output
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
