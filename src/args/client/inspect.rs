//! Arguments of the commands that inspect running pipelines.

use super::shared::Cluster;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;

/// Sort keys of `top`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SortOrder {
    /// Input records per second
    Events,
    /// CPU time
    Cpu,
    /// Size of the operator state
    State,
    /// Event-time lag
    Lag,
    /// Dead letters
    Dead,
}

/// Arguments of `top`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog top\n  rarog top --sort cpu\n  rarog top sensors/                           one group\n  rarog top --json | jq '.pipelines[0]'\n  rarog top --server http://127.0.0.1:9000     the pipelines of one worker\n\nIn a terminal, use the keyboard to sort and filter; q quits."
)]
pub struct TopArgs {
    /// Only pipelines whose GROUP/NAME contains this text
    #[arg(value_name = "TEXT")]
    pub only: Option<String>,
    /// Sort key
    #[arg(long, value_enum, default_value = "events")]
    pub sort: SortOrder,
    /// Measure once and exit
    #[arg(long)]
    pub once: bool,
    /// Measure once, and print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    /// Interval over which rates are measured
    #[arg(long, value_name = "D", default_value = "1s", value_parser = crate::args::durations::duration)]
    pub every: Duration,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `tap`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog tap hot                              input records, until Ctrl-C\n  rarog tap hot Hot --where 'celsius > 80' --limit 10\n  rarog tap sensors/hot --sample 1000 --json | jq .data\n\nA tap never blocks the pipeline: records that arrive too fast are skipped and counted. At up to 5000 records\nper second, none are skipped."
)]
pub struct TapArgs {
    /// Pipeline, as NAME or GROUP/NAME; NAME#1 selects one replica
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Stream or event type to tap; by default all input records
    #[arg(value_name = "STREAM")]
    pub stream: Option<String>,
    /// Only records that satisfy this VPL expression
    #[arg(long = "where", value_name = "EXPR")]
    pub condition: Option<String>,
    /// Show one in N records
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub sample: Option<u64>,
    /// Stop after N records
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
    after_help = "Examples:\n  rarog record hot --limit 1000 -o tests/morning\n  rarog record sensors/hot --for 5m -o tests/rush\n  rarog test tests                          check for regressions\n  rarog replay tests/rush --against new.vpl compare with a new version\n\nRecords are saved as received, including fields that the program does not read.\nThe case starts with the state of the pipeline, which needs the operator role, and expects the results of the live run.\nRecording never blocks the pipeline: if records arrive too fast, the input file marks the gaps and the exit code is 1."
)]
pub struct RecordArgs {
    /// Pipeline, as NAME or GROUP/NAME; NAME#1 selects one replica
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// New directory for program.vpl, input.evt and expected.jsonl
    #[arg(short, long, value_name = "DIR")]
    pub output: PathBuf,
    /// Stop after N records
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: u64,
    /// Stop after this time, or on Ctrl-C
    #[arg(long = "for", value_name = "D", value_parser = crate::args::durations::duration)]
    pub duration: Option<Duration>,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `why-stalled`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog why-stalled hot\n  rarog why-stalled sensors/hot --json | jq .event_times\n\nExit code 1 if event time is stalled."
)]
pub struct WhyStalledArgs {
    /// Pipeline, as NAME or GROUP/NAME; NAME#1 selects one replica
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// Arguments of `query`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog query                                list the tables and views\n  rarog query Devices\n  rarog query plant/Devices --key pump-1\n  rarog query plant SiteLoad --json | jq .rows\n\nWith --server, GROUP is the name of a pipeline. Exit code 1 if no row has the key."
)]
pub struct QueryArgs {
    /// Table or view, as NAME, GROUP/NAME, or GROUP NAME
    #[arg(value_name = "TABLE", num_args = 0..=2)]
    pub table: Vec<String>,
    /// Only rows with this key or key prefix; repeat the option for each part of a composite key
    #[arg(short, long, value_name = "VALUE", requires = "table", allow_hyphen_values = true)]
    pub key: Vec<String>,
    /// Maximum number of rows, in key order
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub limit: u64,
    /// Skip the first N rows
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub offset: u64,
    /// Pipeline of the group to query; by default the first running pipeline that has the table
    #[arg(long, value_name = "NAME", requires = "table")]
    pub pipeline: Option<String>,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub cluster: Cluster,
}
