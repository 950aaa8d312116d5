//! Arguments of `alarms`.

use super::shared::{Cluster, ReadArgs};
use clap::{Args, Subcommand};
use serde_json::Value;

/// Arguments of `alarms`.
#[derive(Clone, Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  rarog alarms                              of all pipelines\n  rarog alarms cold --state raised --json\n  rarog alarms acknowledge cold device=a\n  rarog alarms shelve cold device=a --for 30m"
)]
pub struct AlarmsArgs {
    #[command(subcommand)]
    pub action: Option<AlarmsAction>,
    #[command(flatten)]
    pub list: AlarmListArgs,
}

#[derive(Clone, Debug, Subcommand)]
pub enum AlarmsAction {
    /// List the alarms that are active, shelved, or cleared but not acknowledged (the default)
    #[command(visible_alias = "list", after_help = "Example:\n  rarog alarms ls cold --search freezer")]
    Ls(AlarmListArgs),
    /// Acknowledge an alarm, which stops its reminders
    #[command(visible_alias = "ack", after_help = "Example:\n  rarog alarms acknowledge cold device=a --by ann")]
    Acknowledge {
        /// Refuse unless the alarm was raised at this time, as listed
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
        #[command(flatten)]
        of: AlarmTarget,
    },
    /// Raise no alarm for a key for some time
    #[command(after_help = "Example:\n  rarog alarms shelve cold device=a --for 30m")]
    Shelve {
        /// For how long
        #[arg(long = "for", value_name = "D")]
        duration: String,
        #[command(flatten)]
        of: AlarmTarget,
    },
    /// End the shelving of a key
    #[command(after_help = "Example:\n  rarog alarms unshelve cold device=a")]
    Unshelve(AlarmTarget),
}

#[derive(Clone, Debug, Args)]
pub struct AlarmListArgs {
    /// Pipeline, as NAME or GROUP/NAME [default: all]
    #[arg(value_name = "PIPELINE")]
    pub pipeline: Option<String>,
    /// Only the alarms of this stream
    #[arg(long, value_name = "NAME")]
    pub stream: Option<String>,
    /// Only alarms in this state
    #[arg(long, value_name = "STATE", value_parser = ["raised", "acknowledged", "cleared", "shelved"])]
    pub state: Option<String>,
    /// Only alarms with this text in their key
    #[arg(long, value_name = "TEXT")]
    pub search: Option<String>,
    /// Maximum number of alarms
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub limit: u64,
    #[command(flatten)]
    pub reading: ReadArgs,
}

/// The alarm that a command is for.
#[derive(Clone, Debug, Args)]
pub struct AlarmTarget {
    /// Pipeline, as NAME or GROUP/NAME
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// The key, with one value for each field of .partition_by
    #[arg(value_name = "FIELD=VALUE", value_parser = key_field)]
    pub key: Vec<(String, Value)>,
    /// The stream with the .alarm, if the pipeline has several
    #[arg(long, value_name = "NAME")]
    pub stream: Option<String>,
    /// Who gives the command [default: the name of the API key]
    #[arg(long, value_name = "NAME")]
    pub by: Option<String>,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// A value is JSON if it is written exactly as JSON is printed, and otherwise text.
fn key_field(text: &str) -> Result<(String, Value), String> {
    let (field, value) = text.split_once('=').ok_or("write the field and its value, as in device=a")?;
    let json = serde_json::from_str::<Value>(value).ok();
    let exact = json.filter(|json| serde_json::to_string(json).is_ok_and(|printed| printed == value));
    Ok((field.into(), exact.unwrap_or_else(|| value.into())))
}
