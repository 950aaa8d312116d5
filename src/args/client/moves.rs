//! Arguments of the commands that change the placement or state of pipelines.

use super::shared::{ChangeArgs, Cluster};
use crate::args::losses::LossArgs;
use clap::Args;
use rarog_model::settings::{MAX_THREADS, MAX_WORKERS};
use std::path::PathBuf;

/// Arguments of `drain`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Example:\n  rarog drain worker-1 --wait               afterwards its process can be stopped\n\nThe drained process receives no more pipelines; a new process with the same name does."
)]
pub struct DrainArgs {
    /// Name of the worker
    #[arg(value_name = "WORKER")]
    pub worker: String,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

/// Arguments of `migrate`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  rarog migrate sensors/hot --to worker-2 --wait")]
pub struct MigrateArgs {
    /// Pipeline, as NAME or GROUP/NAME; NAME#1 selects one replica
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Target worker
    #[arg(long, value_name = "WORKER")]
    pub to: String,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

/// Arguments of `rebalance`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  rarog rebalance --wait")]
pub struct RebalanceArgs {
    #[command(flatten)]
    pub changing: ChangeArgs,
}

/// Arguments of `rescale`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog rescale fraud --workers 4 --threads 2\n  rarog rescale hot --replicas 3\n\nWorkers and threads keep the state and the results of the pipeline, whatever its keys are.\nWith state or a partition key, --replicas means --workers. Otherwise old and new replicas overlap for a few seconds:\nrecords are duplicated, but none are lost."
)]
pub struct RescaleArgs {
    /// Pipeline, as NAME or GROUP/NAME
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    #[command(flatten)]
    pub parallelism: ParallelismArgs,
    /// Number of replicas [default: unchanged]
    #[arg(long, value_name = "N", required_unless_present_any = ["workers", "threads"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=64))]
    pub replicas: Option<u16>,
    /// Make --replicas mean --workers (for compatibility with Varpulis) [default: unchanged]
    #[arg(long, value_name = "FIELD")]
    pub partition_key: Option<String>,
    #[command(flatten)]
    pub losses: LossArgs,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

#[derive(Clone, Copy, Debug, Args)]
pub struct ParallelismArgs {
    /// Number of workers that compute a pipeline together [default: unchanged; 1 for a new pipeline]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_WORKERS)))]
    pub workers: Option<u16>,
    /// Number of threads on each of them [default: unchanged; 1 for a new pipeline]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_THREADS)))]
    pub threads: Option<u16>,
}

/// Arguments of `checkpoint`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog checkpoint sums\n  rarog checkpoint sensors/sums -o backup/sums.checkpoint\n\nThe pipeline keeps running. Failovers, migrations and upgrades transfer state automatically; use this file\nif the state is lost, or to move it to another cluster: rarog restore sums sums.checkpoint\nWithout --timeout, the command waits as long as the size of the state requires."
)]
pub struct CheckpointArgs {
    /// Pipeline, as NAME or GROUP/NAME
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Output file, overwritten if it exists [default: ./NAME.checkpoint]
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `restore`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog restore sums sums.checkpoint\n  rarog restore --cluster cluster.backup\n\nThe pipeline pauses briefly. Its operator state is replaced, so the effects of events after the checkpoint are lost.\nAcknowledged messages are not redelivered; files and generators resume from their position in the checkpoint. If the\nprogram has changed, state is restored for the operators that still match. The number of workers may differ from that\nof the backup. Without --timeout, the command waits as long as the size of the state requires."
)]
pub struct RestoreArgs {
    /// Pipeline, as NAME or GROUP/NAME
    #[arg(value_name = "PIPELINE", required_unless_present = "backup")]
    pub pipeline: Option<String>,
    /// File written by `rarog checkpoint`
    #[arg(value_name = "FILE", required_unless_present_any = ["backup", "accept_gap"])]
    pub files: Vec<PathBuf>,
    /// Restore all groups, connectors and states from a file of `rarog backup`, into a cluster without groups
    #[arg(long = "cluster", value_name = "FILE", conflicts_with_all = ["pipeline", "force", "server"])]
    pub backup: Option<PathBuf>,
    /// Let a pipeline that waits for lost workers, or to merge its keyed replicas, resume from the checkpoints that are
    /// available; `rarog status` says what is lost
    #[arg(long, conflicts_with_all = ["files", "backup", "force", "server"])]
    pub accept_gap: bool,
    /// Restore even if the file has no state for the pipeline's operators
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
