//! Arguments of `revisions`, `rollback`, `pause`, `resume`, `audit` and `backup`.

use super::shared::{ChangeArgs, Cluster, ReadArgs};
use crate::args::losses::LossArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog revisions sensors\n  rarog revisions sensors --json    with the programs and settings of each revision"
)]
pub struct RevisionsArgs {
    /// Name or id of the group
    pub group: String,
    #[command(flatten)]
    pub reading: ReadArgs,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog rollback sensors\n  rarog rollback sensors --to 4\n\nA rollback deploys the earlier programs and settings as a new revision. Operators keep their state as in any upgrade;\nstate that was dropped in the meantime does not come back."
)]
pub struct RollbackArgs {
    /// Name or id of the group
    pub group: String,
    /// Revision from `rarog revisions` [default: the previous one]
    #[arg(long, value_name = "N")]
    pub to: Option<u64>,
    #[command(flatten)]
    pub losses: LossArgs,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Example:\n  rarog pause sensors && rarog resume sensors\n\nA paused group keeps its state and its broker sessions. Brokers queue its messages, up to their own limits."
)]
pub struct PauseArgs {
    /// Name or id of the group
    pub group: String,
    #[command(flatten)]
    pub changing: ChangeArgs,
}

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example:\n  rarog audit --limit 200\n\nNeeds a key with the admin role.")]
pub struct AuditArgs {
    /// Number of entries, newest first
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    pub limit: u16,
    #[command(flatten)]
    pub reading: ReadArgs,
}

#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Example:\n  rarog backup -o plant.backup && rarog restore --cluster plant.backup --context spare\n\nThe cluster keeps running. The file contains secrets, and needs a key with the admin role."
)]
pub struct BackupArgs {
    /// Output file, overwritten if it exists
    #[arg(short, long, value_name = "FILE", default_value = "cluster.backup")]
    pub output: PathBuf,
    /// Leave out the state of pipelines that cannot provide it, instead of failing
    #[arg(long)]
    pub partial: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
