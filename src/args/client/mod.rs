//! Arguments of the cluster client commands.

mod alarms;
mod contexts;
mod dead_letters;
mod groups;
mod history;
mod inspect;
mod moves;
mod parts;
mod shared;

pub use alarms::{AlarmListArgs, AlarmTarget, AlarmsAction, AlarmsArgs};
pub use contexts::{ContextAction, ContextArgs};
pub use dead_letters::{DeadLetterTarget, DlqAction, DlqArgs};
pub use groups::{ApplyArgs, DeleteArgs, DeployArgs, DiffArgs, Files, GetArgs, ResourceKind, ResultsArgs, StatusArgs};
pub use history::{AuditArgs, BackupArgs, PauseArgs, RevisionsArgs, RollbackArgs};
pub use inspect::{QueryArgs, RecordArgs, SortOrder, TapArgs, TopArgs, WhyStalledArgs};
pub use moves::{CheckpointArgs, DrainArgs, MigrateArgs, RebalanceArgs, RescaleArgs, RestoreArgs};
pub use parts::{
    AddConnectorArgs, ConnectorsAction, ConnectorsArgs, HealthArgs, MembersAction, MembersArgs, TestConnectorArgs,
    WorkersAction, WorkersArgs,
};
pub use shared::{ChangeArgs, Cluster, ReadArgs, TrustArgs};
