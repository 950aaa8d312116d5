//! Arguments of `run`, and of `simulate`, which is another form of it.

use super::ConnectorArgs;
use clap::{Args, ValueEnum};
use rarog_dataflow::text::TextFormat;
use rarog_lang::eval::interpreter::EVAL_STEPS;
use rarog_lang::plan::Plan;
use rarog_runtime::results::{ResultFormat, ResultTable};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Formats of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InputFormat {
    /// One event per line: `Type { k: v }`, with `@offset` and BATCH
    Evt,
    /// JSON: one object per line, an array of them, or indented ones
    #[value(alias = "json")]
    Jsonl,
    /// A table with the names of its columns above it
    Csv,
}

/// Formats of results on stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// One JSON object per line
    Jsonl,
    /// For people
    Pretty,
    /// One table for a spreadsheet, with a column for each field of any output
    Csv,
    /// Everything is evaluated and counted, nothing is printed
    None,
}

impl From<InputFormat> for TextFormat {
    fn from(format: InputFormat) -> TextFormat {
        match format {
            InputFormat::Evt => TextFormat::Evt,
            InputFormat::Jsonl => TextFormat::Json,
            InputFormat::Csv => TextFormat::Csv,
        }
    }
}

impl OutputFormat {
    /// The form of the results of these programs.
    pub fn of_results<'p>(self, plans: impl IntoIterator<Item = &'p Plan>) -> ResultFormat {
        match self {
            OutputFormat::Jsonl => ResultFormat::Jsonl,
            OutputFormat::Pretty => ResultFormat::Pretty,
            OutputFormat::Csv => ResultFormat::Csv(Arc::new(ResultTable::new(plans))),
            OutputFormat::None => ResultFormat::None,
        }
    }
}

const EXAMPLES: &str = "\
Examples:
  rarog run hot.vpl --input events.jsonl
  rarog run hot.vpl --input readings.csv     saved by a spreadsheet; fields between , ; | or tabs
  rarog run hot.vpl --input readings.csv --table Devices=devices.csv
  cat events.evt | rarog run hot.vpl --input - --input-format evt
  rarog run totals.vpl --input big.jsonl --output none --workers 2
  rarog run hot.vpl --connector broker=mqtt://localhost:1883 --name hot
  rarog run hot.vpl cold.vpl                 two pipelines side by side, live
  rarog run hot.vpl --ui                     and a page to watch it at http://127.0.0.1:9180/
  rarog run hot.vpl --metrics 9090           and numbers for Prometheus at http://127.0.0.1:9090/metrics

Without --input the programs are live: their connectors are opened, and Ctrl-C ends the run with a summary.";

/// Arguments of `run`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RunArgs {
    /// Programs; each is a pipeline of its own
    #[arg(required_unless_present = "file", value_name = "PROGRAM")]
    pub programs: Vec<PathBuf>,
    /// The same as PROGRAM (the form that Varpulis has)
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Read events from here instead of every `.from`; `-` is standard input
    #[arg(short, long, value_name = "FILE")]
    pub input: Option<PathBuf>,
    /// Format of the input; by default the file's extension decides, and without one its content
    #[arg(long, value_enum, requires = "input")]
    pub input_format: Option<InputFormat>,
    /// Read the rows of a table from this file, before the input; by default a table reads its own file, if it has one
    #[arg(long = "table", value_name = "NAME=FILE", requires = "input", value_parser = table_file)]
    pub tables: Vec<(String, PathBuf)>,
    /// What an event is that does not say its type [default: the only event type that the program reads]
    #[arg(long, value_name = "TYPE")]
    pub event: Option<String>,
    /// What to print on stdout [default: jsonl; none if the program is live and has a `.to`]
    #[arg(short, long, value_enum)]
    pub output: Option<OutputFormat>,
    /// Write records that cannot be used here, one JSON object per line; a live run adds to what is there
    #[arg(long, value_name = "FILE")]
    pub dead_letters: Option<PathBuf>,
    /// Threads for each pipeline
    #[arg(short, long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub workers: u16,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
    /// Who the run is towards brokers [default: the program's file name without extension]
    #[arg(long, value_name = "N", conflicts_with = "input")]
    pub name: Option<String>,
    /// Remove what brokers hold for this name, and its checkpoints, and begin anew
    #[arg(long)]
    pub forget: bool,
    /// Store checkpoints here, and go on from the last one
    #[arg(long, value_name = "DIR")]
    pub checkpoint_dir: Option<PathBuf>,
    /// Time from one checkpoint to the next [default: 1s live, 10s with --input]
    #[arg(long, value_name = "D", value_parser = duration, requires = "checkpoint_dir")]
    pub checkpoint_interval: Option<Duration>,
    /// A checkpoint behind every chunk, and end hard behind the first
    #[arg(long, hide = true, requires = "checkpoint_dir")]
    pub checkpoint_cut: bool,
    /// Give up with exit code 3 if a connector cannot be reached in this time [default: try for ever]
    #[arg(long, value_name = "D", value_parser = duration, conflicts_with = "input")]
    pub connect_timeout: Option<Duration>,
    /// Calls, turns of loops and the like that one evaluation may take
    #[arg(long, value_name = "N", default_value_t = EVAL_STEPS, value_parser = clap::value_parser!(u32).range(1..))]
    pub eval_steps: u32,
    /// Offer /metrics (Prometheus), /health and /ready here: a port of this machine, or HOST:PORT; 0 takes a free one
    #[arg(long, value_name = "ADDR", conflicts_with = "input")]
    pub metrics: Option<String>,
    /// Serve pages that show what the run does, at http://127.0.0.1:9180/, or on a free port if that one is taken
    #[arg(long, conflicts_with = "input")]
    pub ui: bool,
    /// Serve them here: a port of this machine, or HOST:PORT; 0 takes a free one
    #[arg(long, value_name = "ADDR", conflicts_with = "input")]
    pub ui_address: Option<String>,
    /// The key that the pages ask for; in the environment RAROG_UI_KEY
    #[arg(long, value_name = "KEY", env = "RAROG_UI_KEY", hide_env = true, hide_env_values = true)]
    pub ui_key: Option<String>,
    /// End with code 0 also if not one event could be used: for tests, which compare the dead letters
    #[arg(long, hide = true, requires = "input")]
    pub accept_unusable: bool,
    /// Records per chunk at the most
    #[arg(long, hide = true, value_parser = rows)]
    pub batch_rows: Option<usize>,
    /// Print each event on standard error as it is read
    #[arg(long, hide = true, requires = "input")]
    pub show_events: bool,
}

/// Arguments of `simulate`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  rarog simulate -p hot.vpl -e events.evt -w 2")]
pub struct SimulateArgs {
    /// The program
    #[arg(short = 'p', long, value_name = "FILE")]
    pub program: PathBuf,
    /// The events
    #[arg(short = 'e', long, value_name = "FILE")]
    pub events: PathBuf,
    /// Threads for the pipeline
    #[arg(short = 'w', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub workers: u16,
    /// Print no results
    #[arg(short = 'q', long)]
    pub quiet: bool,
    /// Also print each event on standard error, as it is read
    #[arg(short = 'v', long)]
    pub verbose: bool,
    /// Has no effect: events are always taken as fast as they can be read
    #[arg(long)]
    pub immediate: bool,
    /// Has no effect: a file of any size is read piece by piece
    #[arg(long)]
    pub preload: bool,
    /// Has no effect: threads share the work by the keys of the program
    #[arg(long, value_name = "FIELD")]
    pub partition_by: Option<String>,
}

impl From<SimulateArgs> for RunArgs {
    fn from(args: SimulateArgs) -> RunArgs {
        RunArgs {
            programs: vec![args.program],
            file: None,
            input: Some(args.events),
            input_format: None,
            tables: Vec::new(),
            event: None,
            output: args.quiet.then_some(OutputFormat::None),
            dead_letters: None,
            workers: args.workers,
            connectors: ConnectorArgs::default(),
            name: None,
            forget: false,
            checkpoint_dir: None,
            checkpoint_interval: None,
            checkpoint_cut: false,
            connect_timeout: None,
            eval_steps: EVAL_STEPS,
            metrics: None,
            ui: false,
            ui_address: None,
            ui_key: None,
            accept_unusable: false,
            batch_rows: None,
            show_events: args.verbose,
        }
    }
}

/// `5s`, `500ms`, `2m`: the units that a wait has.
pub fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let number = text[..digits].parse::<u32>();
    let unit = match &text[digits..] {
        "ms" => Some(Duration::from_millis(1)),
        "s" => Some(Duration::from_secs(1)),
        "m" => Some(Duration::from_secs(60)),
        "h" => Some(Duration::from_secs(3600)),
        _ => None,
    };
    match (number, unit) {
        (Ok(number), Some(unit)) if number > 0 => Ok(unit * number),
        _ => Err("a positive duration, such as 5s, 500ms or 2m".into()),
    }
}

fn table_file(text: &str) -> Result<(String, PathBuf), String> {
    let parts = text.split_once('=').filter(|(name, path)| !name.is_empty() && !path.is_empty());
    parts
        .map(|(name, path)| (name.into(), path.into()))
        .ok_or_else(|| "a table and a file, such as Devices=devices.csv".into())
}

fn rows(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|rows| (1..=1 << 20).contains(rows)).ok_or_else(|| "a number from 1 to 1048576".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_unit() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("4000000000h"), Ok(Duration::from_secs(3600) * 4_000_000_000));
        for wrong in ["", "5", "s", "0s", "-1s", "1.5s", "5 s", "99999999999s", "1d"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
    }
}
