//! Arguments of the commands that look into pipelines while they run.

use super::Cluster;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// By what `top` sorts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SortOrder {
    /// Records taken in per second
    Events,
    /// Time of a processor
    Cpu,
    /// What its operators keep
    State,
    /// How far event time is behind
    Lag,
    /// Records that could not be used
    Dead,
}

/// Arguments of `top`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog top\n  rarog top --sort cpu\n  rarog top sensors/                           one group\n  rarog top --json | jq '.pipelines[0]'\n  rarog top --server http://127.0.0.1:9000     what one worker runs\n\nOn a terminal keys sort and filter, and q ends it."
)]
pub struct TopArgs {
    /// Only pipelines with this in their GROUP/NAME
    #[arg(value_name = "TEXT")]
    pub only: Option<String>,
    /// What comes first
    #[arg(long, value_enum, default_value = "events")]
    pub sort: SortOrder,
    /// Measure once, and end
    #[arg(long)]
    pub once: bool,
    /// Measure once, and print one JSON object with its "schema"
    #[arg(long)]
    pub json: bool,
    /// What rates are measured over
    #[arg(long, value_name = "D", default_value = "1s", value_parser = crate::args::run::duration)]
    pub every: Duration,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `tap`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog tap hot                              what comes in, until Ctrl-C\n  rarog tap hot Hot --where 'celsius > 80' --limit 10\n  rarog tap sensors/hot --sample 1000 --json | jq .data\n\nThe pipeline never waits: what goes by too fast is counted. Up to 5000 records a second\nare all shown."
)]
pub struct TapArgs {
    /// The pipeline: NAME, or GROUP/NAME; NAME#1 is one of its replicas
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Records of this stream or event type; by default all that come in
    #[arg(value_name = "STREAM")]
    pub stream: Option<String>,
    /// Only records for which this expression of the language is true
    #[arg(long = "where", value_name = "EXPR")]
    pub condition: Option<String>,
    /// Show one of N records
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub sample: Option<u64>,
    /// End after so many records
    #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Print one JSON object per record
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `record`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog record hot --limit 1000 -o tests/morning\n  rarog record sensors/hot --for 5m -o tests/rush\n  rarog test tests                          does it still do that?\n  rarog replay tests/rush --against new.vpl what would a new version do?\n\nRecords are kept as they came, also fields that the program does not read; what windows held before is not in it. The pipeline\nnever waits: if records went by too fast, the input says where they are missing, and the exit code is 1."
)]
pub struct RecordArgs {
    /// The pipeline: NAME, or GROUP/NAME; NAME#1 is one of its replicas
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// A new folder: program.vpl, input.evt, expected.jsonl
    #[arg(short, long, value_name = "DIR")]
    pub output: PathBuf,
    /// End after so many records
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: u64,
    /// End after this time; Ctrl-C does it, too
    #[arg(long = "for", value_name = "D", value_parser = crate::args::run::duration)]
    pub duration: Option<Duration>,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `why-stalled`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog why-stalled hot\n  rarog why-stalled sensors/hot --json | jq .event_times\n\nExit code 1 if something holds it."
)]
pub struct WhyStalledArgs {
    /// The pipeline: NAME, or GROUP/NAME; NAME#1 is one of its replicas
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Print one JSON object with its "schema"
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `query`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog query                                which tables and views there are\n  rarog query Devices\n  rarog query plant/Devices --key pump-1\n  rarog query plant SiteLoad --json | jq .rows\n\nWith --server the name of a pipeline stands for GROUP. Exit code 1 if there is no row with the key."
)]
pub struct QueryArgs {
    /// The table or view: NAME, GROUP/NAME, or GROUP NAME
    #[arg(value_name = "TABLE", num_args = 0..=2)]
    pub table: Vec<String>,
    /// Only rows with this key; once for each of its first parts
    #[arg(short, long, value_name = "VALUE", requires = "table", allow_hyphen_values = true)]
    pub key: Vec<String>,
    /// So many rows at the most, in the order of their keys
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub limit: u64,
    /// Leave out so many rows before them
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub offset: u64,
    /// Ask this pipeline of the group; by default the first that has the table and runs
    #[arg(long, value_name = "NAME", requires = "table")]
    pub pipeline: Option<String>,
    /// Print one JSON object with its "schema"
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
