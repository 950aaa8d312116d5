//! Arguments of `run` and of its Varpulis-compatible form, `simulate`.

use super::constants::ConstantArgs;
use super::durations::duration;
use super::input::InputArg;
use super::limits::LimitArgs;
use super::losses::LossArgs;
use super::period::PeriodArgs;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use rarog_connectors::text::LineFormat;
use rarog_dataflow::text::TextFormat;
use rarog_engine::sources::{parse_time_zone, set_default_event, set_default_zone};
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::input_end::InputEnd;
use rarog_lang::plan::Plan;
use rarog_runtime::checkpoint::CheckpointSettings;
use rarog_runtime::output::results::{ResultFormat, ResultTable};
use rarog_runtime::reader::dataset::Dataset;
use rarog_runtime::reader::text_format;
use rarog_runtime::run::replay::{FileInputs, InputFile, MergedInputs};
use rarog_server::run::RunMemory;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Formats of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum InputFormat {
    /// One event per line: `Type { k: v }`, with `@offset` and BATCH
    Evt,
    /// JSON: one object per line, an array of objects, or pretty-printed objects
    #[value(alias = "json")]
    Jsonl,
    /// CSV with a header row
    Csv,
}

fn input_end() -> impl TypedValueParser<Value = InputEnd> {
    let values = [
        ("close", "Open windows close, and absences that last beyond the last event are undecided"),
        ("flush", "Open windows close, and all absences fire"),
        ("keep", "Open windows and absences produce nothing"),
    ];
    PossibleValuesParser::new(values.map(|(name, help)| PossibleValue::new(name).help(help)))
        .try_map(|name| name.parse())
}

/// Formats of results on stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// One JSON object per line
    Jsonl,
    /// Human-readable text
    Pretty,
    /// One CSV table, with a column for every field of every output
    Csv,
    /// Evaluate and count results, but print nothing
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
    /// Returns the result format for these plans.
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
  rarog run hot.vpl --input readings.csv     a spreadsheet export, delimited by , ; | or tabs
  rarog run hot.vpl --input readings.csv --table Devices=devices.csv
  rarog run hot.vpl --input january.csv --input february.csv --sort --time-zone Europe/Berlin
  rarog run logs.vpl --input AccessLine=access.log --input AuthLine=auth.log
  cat events.evt | rarog run hot.vpl --input - --input-format evt
  rarog run totals.vpl --input big.jsonl --output none --threads 2
  rarog run hot.vpl --connector broker=mqtt://localhost:1883 --name hot
  rarog run hot.vpl --since 7d --set LIMIT=30        what it would have found last week; sends nothing
  rarog run hot.vpl cold.vpl                 two pipelines side by side, live
  rarog run hot.vpl --input events.jsonl --steps     how far the events came
  rarog run hot.vpl --input events.jsonl --ui        edit and try the program in a browser
  rarog run hot.vpl --ui                     with a web UI at http://127.0.0.1:9180/
  rarog run hot.vpl --metrics 9090           with Prometheus metrics at http://127.0.0.1:9090/metrics

Without --input the programs run live on their connectors. Ctrl-C stops the run and prints a summary.";

/// The options that select and interpret input files.
#[derive(Clone, Debug, Default, Args, Serialize, Deserialize)]
pub struct FileInputArgs {
    /// Read events from this file instead of the `.from` sources; `-` is standard input, and a folder stands for its Parquet and Arrow files. Repeat it, or quote a glob, to merge files by event time. TYPE=FILE gives the file an event type, and reads it as the `.from` of that type would
    #[arg(short, long, value_name = "FILE")]
    pub input: Vec<PathBuf>,
    /// Sort the input files by event time first; what exceeds memory goes to TMPDIR
    #[arg(long)]
    pub sort: bool,
    /// Time zone of timestamps without one, unless a `.from` specifies it: Europe/Berlin, UTC, +01:00
    #[arg(long, value_name = "ZONE", value_parser = parse_time_zone)]
    pub time_zone: Option<Arc<str>>,
    /// What the end of the input files does to event time [default: close; keep for a recording]
    #[arg(long, value_parser = input_end())]
    pub end: Option<InputEnd>,
    /// Input format; by default detected from the file extension or, if there is none, from the content
    #[arg(long, value_enum, requires = "input")]
    pub input_format: Option<InputFormat>,
    /// Load a table from this file before reading the input; by default a table reads its own file source, if it has
    /// one
    #[arg(long = "table", value_name = "NAME=FILE", requires = "input", value_parser = table_file)]
    pub tables: Vec<(String, PathBuf)>,
    /// Event type of input events that do not specify one [default: the only event type that the program reads]
    #[arg(long, value_name = "TYPE")]
    pub event: Option<String>,
}

/// Connectors given on the command line.
#[derive(Clone, Debug, Default, Args)]
pub struct ConnectorArgs {
    /// Set or override the URL of a connector, for example broker=mqtt://localhost:1883
    #[arg(long = "connector", value_name = "NAME=URL")]
    pub urls: Vec<String>,
}

/// Arguments of `run`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RunArgs {
    /// Program files; each runs as a separate pipeline
    #[arg(required_unless_present = "file", value_name = "PROGRAM")]
    pub programs: Vec<PathBuf>,
    /// Same as PROGRAM (for compatibility with Varpulis)
    #[arg(short = 'f', long = "file", value_name = "FILE")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub files: FileInputArgs,
    #[command(flatten)]
    pub period: PeriodArgs,
    /// Output format on stdout [default: jsonl; none if the program runs live and has a `.to`]
    #[arg(short, long, value_enum)]
    pub output: Option<OutputFormat>,
    /// Add to the summary how many records have entered and left each operator
    #[arg(long)]
    pub steps: bool,
    /// Also write dead letters to this file, one JSON object per line; a live run appends to it
    #[arg(long, value_name = "FILE")]
    pub dead_letters: Option<PathBuf>,
    /// Number of threads per pipeline
    #[arg(short = 'w', long, visible_alias = "workers", value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// For tests: run as this many timely processes, which are connected by sockets
    #[arg(long, hide = true, requires = "input", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=16))]
    pub processes: u8,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
    #[command(flatten)]
    pub constants: ConstantArgs,
    /// Name that identifies the run to brokers [default: the program's file name without extension]
    #[arg(long, value_name = "N", conflicts_with = "input")]
    pub name: Option<String>,
    /// Delete the broker sessions and checkpoints of this name, and start from scratch
    #[arg(long, conflicts_with = "since")]
    pub forget: bool,
    /// Store checkpoints and dead letters in this directory, and resume from the latest checkpoint [default: a live run uses
    /// ~/.local/state/rarog, with checkpoints if it has state and reads MQTT, Kafka, JetStream, HTTP or a followed file]
    #[arg(long, value_name = "DIR", conflicts_with = "since")]
    pub checkpoint_dir: Option<PathBuf>,
    /// Keep state only in memory, and lose it when the run stops
    #[arg(long, conflicts_with_all = ["checkpoint_dir", "checkpoint_interval"])]
    pub no_checkpoints: bool,
    #[command(flatten)]
    pub losses: LossArgs,
    /// Interval between checkpoints [default: 1s live, 10s with --input]
    #[arg(long, value_name = "D", value_parser = duration, conflicts_with = "since")]
    pub checkpoint_interval: Option<Duration>,
    /// Checkpoint after every chunk, and abort after the first checkpoint
    #[arg(long, hide = true, requires = "checkpoint_dir")]
    pub checkpoint_cut: bool,
    /// Exit with code 3 if a connector cannot be reached within this time [default: retry forever; 30s with --since]
    #[arg(long, value_name = "D", value_parser = duration, conflicts_with = "input")]
    pub connect_timeout: Option<Duration>,
    /// Memory limit in MiB; near the limit, the pipeline with the largest state is stopped [default: the memory available
    /// to the process]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..1 << 30))]
    pub max_memory: Option<u64>,
    #[command(flatten)]
    pub limits: LimitArgs,
    /// Serve /metrics (Prometheus), /health and /ready on a local port or HOST:PORT; 0 picks a free port
    #[arg(long, value_name = "ADDR", conflicts_with = "input")]
    pub metrics: Option<String>,
    /// Serve the web UI at http://127.0.0.1:9180/, or on a free port if 9180 is in use. With --input, it is an editor
    /// for trying the program on the files
    #[arg(long, conflicts_with = "since")]
    pub ui: bool,
    /// Address of the web UI: a local port, or HOST:PORT; 0 picks a free port
    #[arg(long, value_name = "ADDR", conflicts_with = "since")]
    pub ui_address: Option<String>,
    /// With the web UI: memory in MiB for the recent input that `rarog why` replays; 0 turns it off [default: 512]
    #[arg(long, value_name = "N", conflicts_with = "input", value_parser = clap::value_parser!(u32).range(..1 << 30))]
    pub why_memory: Option<u32>,
    /// Key required to access the web UI [env: RAROG_UI_KEY]
    #[arg(long, value_name = "KEY", env = "RAROG_UI_KEY", hide_env = true, hide_env_values = true)]
    pub ui_key: Option<String>,
    /// Exit with code 0 even if every event is rejected; for tests that compare dead letters
    #[arg(long, hide = true, requires = "input")]
    pub accept_unusable: bool,
    /// Maximum number of records per chunk, and of results per slice
    #[arg(long, hide = true, value_parser = rows)]
    pub batch_rows: Option<usize>,
    /// Print each event on standard error as it is read
    #[arg(long, hide = true, requires = "input")]
    pub show_events: bool,
}

impl FileInputArgs {
    /// Returns the declared format of an input file.
    pub fn format(&self, input: &Path) -> Option<TextFormat> {
        self.input_format.map(TextFormat::from).or_else(|| LineFormat::of_path(input).map(text_format))
    }

    fn inputs(&self) -> impl Iterator<Item = InputArg<'_>> {
        self.input.iter().map(|value| InputArg::parse(value, Path::new("")))
    }

    /// Returns the path of each `--input`.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.inputs().map(|input| input.path)
    }

    /// Makes its paths relative to a folder.
    pub fn move_to(&mut self, folder: &Path) {
        for value in &mut self.input {
            *value = InputArg::parse(value, folder).relative_to(folder);
        }
        for (_, path) in &mut self.tables {
            *path = folder.join(&*path);
        }
    }

    pub fn file_inputs(&self) -> Result<FileInputs, String> {
        let mut dataset = Dataset::default();
        let mut files = Vec::new();
        for InputArg { event, path } in self.inputs() {
            for path in dataset.expand(path).map_err(|error| error.to_string())? {
                files.push(InputFile { format: self.format(&path), path, event: event.map(Arc::from) });
            }
        }
        let mut tables = Vec::new();
        for (table, path) in &self.tables {
            let paths = dataset.expand(path).map_err(|error| error.to_string())?;
            tables.extend(paths.into_iter().map(|path| (table.clone(), path)));
        }
        Ok(FileInputs {
            events: MergedInputs { files, sorts: self.sort, ..MergedInputs::default() },
            dataset: Arc::new(dataset),
            tables,
            end: self.end,
            ..FileInputs::default()
        })
    }

    /// Applies the options to a single plan, and returns its inputs.
    pub fn inputs_of(&self, plan: &mut Plan) -> Result<FileInputs, String> {
        self.apply_to(plan)?;
        self.check_names(&[&*plan])?;
        self.file_inputs()
    }

    /// Sets the default time zone and event type of a plan.
    pub fn apply_to(&self, plan: &mut Plan) -> Result<(), String> {
        if self.inputs().all(|input| lacks_event(plan, &input)) {
            self.check_events(&[&*plan])?;
        }
        set_default_zone(plan, self.time_zone.as_ref());
        let Some(event) = self.event.as_deref() else { return Ok(()) };
        set_default_event(plan, event).map_err(|cause| format!("--event {event}: {cause}"))
    }

    fn check_events(&self, plans: &[&Plan]) -> Result<(), String> {
        let unknown = self.inputs().find(|input| plans.iter().all(|plan| lacks_event(plan, input)));
        let Some(InputArg { event: Some(event), path }) = unknown else { return Ok(()) };
        let known = plans.iter().flat_map(|plan| &plan.inputs).map(|input| &*input.event);
        let cause = unknown_name("event type", event, known);
        Err(format!("--input {event}={}: there is no such file, and {cause}", path.display()))
    }

    /// Checks that the event type of each `--input`, and each `--table`, is in one of these plans.
    pub fn check_names(&self, plans: &[&Plan]) -> Result<(), String> {
        self.check_events(plans)?;
        let known: Vec<&str> = plans.iter().flat_map(|plan| plan.tables()).map(|(_, name, _)| &**name).collect();
        let unknown = self.tables.iter().find(|(name, _)| !known.contains(&name.as_str()));
        unknown.map_or(Ok(()), |(name, _)| Err(format!("--table: {}", unknown_name("table", name, known))))
    }
}

impl RunArgs {
    pub fn memory(&self) -> RunMemory {
        let [max_memory, state_memory] =
            [self.max_memory, self.limits.state_memory].map(|mib| mib.map(|mib| mib << 20));
        RunMemory { max_memory, state_memory }
    }

    /// Applies the options to the default settings of checkpoints.
    pub fn checkpoints(&self, defaults: CheckpointSettings) -> CheckpointSettings {
        CheckpointSettings {
            dir: defaults.dir,
            interval: self.checkpoint_interval.unwrap_or(defaults.interval),
            forget: self.forget,
            on_loss: self.losses.policy(),
            cut: self.checkpoint_cut,
        }
    }

    pub fn has_ui(&self) -> bool {
        self.ui || self.ui_address.is_some()
    }
}

/// Arguments of `simulate`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  rarog simulate -p hot.vpl -e events.evt -w 2")]
pub struct SimulateArgs {
    /// Program file
    #[arg(short = 'p', long, value_name = "FILE")]
    pub program: PathBuf,
    /// Event file
    #[arg(short = 'e', long, value_name = "FILE")]
    pub events: PathBuf,
    /// Number of threads
    #[arg(short = 'w', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub workers: u16,
    /// Do not print results
    #[arg(short = 'q', long)]
    pub quiet: bool,
    /// Also print each event on standard error, as it is read
    #[arg(short = 'v', long)]
    pub verbose: bool,
    /// Ignored: events are always processed as fast as they can be read
    #[arg(long)]
    pub immediate: bool,
    /// Ignored: files of any size are streamed
    #[arg(long)]
    pub preload: bool,
    /// Ignored: work is partitioned across threads by the keys of the program
    #[arg(long, value_name = "FIELD")]
    pub partition_by: Option<String>,
}

impl From<SimulateArgs> for RunArgs {
    fn from(args: SimulateArgs) -> RunArgs {
        RunArgs {
            programs: vec![args.program],
            file: None,
            files: FileInputArgs { input: vec![args.events], ..FileInputArgs::default() },
            steps: false,
            why_memory: None,
            output: args.quiet.then_some(OutputFormat::None),
            dead_letters: None,
            threads: args.workers,
            processes: 1,
            period: PeriodArgs::default(),
            connectors: ConnectorArgs::default(),
            constants: ConstantArgs::default(),
            name: None,
            forget: false,
            checkpoint_dir: None,
            no_checkpoints: false,
            losses: LossArgs::default(),
            checkpoint_interval: None,
            checkpoint_cut: false,
            connect_timeout: None,
            max_memory: None,
            limits: LimitArgs::default(),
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

fn lacks_event(plan: &Plan, input: &InputArg<'_>) -> bool {
    input.event.is_some_and(|event| plan.inputs.iter().all(|known| *known.event != *event))
}

fn table_file(text: &str) -> Result<(String, PathBuf), String> {
    let parts = text.split_once('=').filter(|(name, path)| !name.is_empty() && !path.is_empty());
    parts
        .map(|(name, path)| (name.into(), path.into()))
        .ok_or_else(|| "expected NAME=FILE, such as Devices=devices.csv".into())
}

fn rows(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|rows| (1..=1 << 20).contains(rows))
        .ok_or_else(|| "expected a number from 1 to 1048576".into())
}
