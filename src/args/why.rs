//! Arguments of `why`.

use super::client::Cluster;
use super::constants::ConstantArgs;
use super::run::FileInputArgs;
use clap::{ArgGroup, Args};

const EXAMPLES: &str = "\
Examples:
  rarog why logins.vpl --input events.jsonl --key user=bob      why did bob cause no alert?
  rarog why logins.vpl --input events.jsonl --result 3          what made the third result?
  rarog why security/logins --key user=bob                      the same for a running pipeline
  rarog why logins --result 5f0c…                               an output by its rarog-id

A running pipeline retains up to 64 MiB of its latest input, and replays it to answer.";

#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, group(ArgGroup::new("question").required(true).args(["key", "result"])))]
pub struct WhyArgs {
    /// With --input, a program file. Otherwise a pipeline, as NAME or GROUP/NAME
    #[arg(value_name = "PROGRAM|PIPELINE")]
    pub subject: String,
    /// Follow the events that have this value, or from which it is computed, and show what has stopped them
    #[arg(long, value_name = "FIELD=VALUE")]
    pub key: Option<String>,
    /// List the events that produced this result: its number from 1 with --input, its rarog-id in a pipeline, or `last`
    #[arg(long, value_name = "RESULT")]
    pub result: Option<String>,
    /// Consider only this stream and those that it reads
    #[arg(long, value_name = "STREAM")]
    pub stream: Option<String>,
    /// Only events at or after this time, such as 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "result")]
    pub from: Option<String>,
    /// Only events at or before this time
    #[arg(long, value_name = "TIME", conflicts_with = "result")]
    pub to: Option<String>,
    /// Maximum number of events, or of the records of one window
    #[arg(short = 'n', long, value_name = "N", default_value_t = 100)]
    pub limit: usize,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub files: FileInputArgs,
    #[command(flatten)]
    pub constants: ConstantArgs,
    #[command(flatten)]
    pub cluster: Cluster,
}
