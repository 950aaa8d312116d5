//! Command-line definitions for clap, one type per subcommand. The commands are implemented in other modules.

mod access;
mod cases;
mod client;
mod cluster;
mod command_groups;
mod config;
mod constants;
mod durations;
mod environment;
mod input;
mod limits;
mod look;
mod losses;
mod period;
mod run;
mod scaling;
mod shell;
mod why;

pub use access::WorkerAccess;
pub use cases::{CaseOptions, ReplayArgs, TestArgs};
pub use client::*;
pub use cluster::{CoordinatorArgs, LogFormat, TlsArgs, WorkerArgs};
pub use config::{ConfigAction, ConfigArgs};
pub use constants::ConstantArgs;
pub use environment::{is_secret, variable_of};
pub use limits::LimitArgs;
pub use look::LookArgs;
pub use losses::LossArgs;
pub use period::PeriodArgs;
pub use run::{ConnectorArgs, FileInputArgs, InputFormat, OutputFormat, RunArgs, SimulateArgs};
pub use shell::{CompletionsArgs, ManArgs, OpenapiArgs};
pub use why::WhyArgs;

use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  rarog example hot                          write a starter program and sample input
  rarog run hot.vpl --input hot.jsonl        run a program on a file of events
  rarog run hot.vpl                          run it live, on its connectors
  rarog look mqtt://localhost 'tele/#'       inspect messages before writing a program
  rarog reference                            read the language on a few pages
  rarog check hot.vpl                        report all errors in a program
  rarog explain hot.vpl                      describe its inputs, state and guarantees
  rarog why hot.vpl -i hot.jsonl --key sensor=s1    find out why a rule has not fired
  rarog demo                                 run a broker, sensors and alerts in one process
  rarog coordinator                          start a cluster; `rarog worker --coordinator URL` adds a worker
  rarog apply -f sensors                     deploy a directory of programs to the cluster
  rarog status                               check the health of the cluster

Exit codes: 0 success, 1 check failed or differences found, 2 usage error or unreadable file, 3 connector or cluster
unreachable, 4 rejected or taken over, 5 timeout";

/// Complex event processing: VPL pipelines on timely dataflow
#[derive(Debug, Parser)]
#[command(name = "rarog", version, arg_required_else_help = true, after_help = EXAMPLES)]
pub struct Cli {
    /// Read options only from this file; see `rarog config --help`
    #[arg(long, value_name = "FILE", global = true, hide = true)]
    pub config: Option<PathBuf>,
    #[command(subcommand)]
    pub command: Command,
}

/// Builds the clap command, including its environment variables.
pub fn command() -> clap::Command {
    environment::with_env_vars(command_groups::with_grouped_help(Cli::command()))
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run programs on a file, on standard input, or live on their connectors
    Run(RunArgs),
    /// Inspect messages from a broker or a file, and infer declarations for them
    Look(LookArgs),
    /// Run a program on a file of events (for compatibility with Varpulis)
    Simulate(SimulateArgs),
    /// Check programs and report all diagnostics
    Check(CheckArgs),
    /// Format programs in place
    Fmt(FmtArgs),
    /// Describe a program's inputs, state and delivery guarantees, and what it can lose
    Explain(ExplainArgs),
    /// Explain what produced a result, or why a key's events produced none
    Why(WhyArgs),
    /// Print the language on a few pages, with examples and common mistakes
    #[command(
        after_help = "Examples:\n  rarog reference | less\n  rarog reference > vpl.txt    context for a language model"
    )]
    Reference,
    /// Start a language server for editors, on standard input and output
    #[command(after_help = "Example:\n  rarog lsp\n\nEditors start it themselves: see docs/guides/editors.md.")]
    Lsp(LspArgs),
    /// Run one trial of the editor
    #[command(hide = true)]
    Trial(TrialArgs),
    /// Run one comparison of a worker
    #[command(hide = true)]
    Compare,
    /// Draw the dataflow graph of a program, or show live operator metrics of a pipeline
    Graph(GraphArgs),
    /// Write a starter program and sample input to the current directory
    Example(ExampleArgs),
    /// Run a demo with a broker, sensors and alerts in one process
    Demo(DemoArgs),
    /// Generate events from a seed, as JSON lines
    Generate(GenerateArgs),
    /// Start a coordinator, which schedules the pipelines of a cluster
    Coordinator(Box<CoordinatorArgs>),
    /// Start a worker, which runs pipelines
    #[command(alias = "server")]
    Worker(Box<WorkerArgs>),
    /// Run test cases: compare the output for recorded input with the expected output
    Test(TestArgs),
    /// Compare two versions of a program on recorded input
    Replay(ReplayArgs),
    /// Summarize the health of a cluster and suggest fixes
    Status(StatusArgs),
    /// Update a cluster to match directories and program files
    Apply(ApplyArgs),
    /// Show what `apply` would change, and which state would be lost
    Diff(DiffArgs),
    /// Deploy programs to a cluster
    Deploy(DeployArgs),
    /// List the groups and pipelines of a cluster
    #[command(
        after_help = "Examples:\n  rarog ls\n  rarog ls --watch\n  rarog ls --json | jq '.pipeline_groups[].name'\n  rarog ls --server http://127.0.0.1:9000     the pipelines of one worker"
    )]
    Ls(ReadArgs),
    /// Show a group, a pipeline, a worker or a connector
    Get(GetArgs),
    /// Follow the results of a pipeline
    #[command(alias = "logs")]
    Results(ResultsArgs),
    /// Show records as they pass through a pipeline, without slowing it down
    Tap(TapArgs),
    /// Record the input of a pipeline as a test case for `test` and `replay`
    Record(RecordArgs),
    /// Show a consistent snapshot of the rows of a table or view
    Query(QueryArgs),
    /// List, acknowledge and shelve alarms
    Alarms(AlarmsArgs),
    /// Count, show, replay and delete the dead letters of a pipeline
    Dlq(DlqArgs),
    /// Rank pipelines by throughput, resource usage or lag
    Top(TopArgs),
    /// Show which input holds back the watermark of a pipeline, and since when
    WhyStalled(WhyStalledArgs),
    /// Show which pipelines run on which worker
    #[command(after_help = "Example:\n  rarog topology")]
    Topology(ReadArgs),
    /// Delete a group of pipelines
    Delete(DeleteArgs),
    /// Move a pipeline to another worker
    Migrate(MigrateArgs),
    /// Change the number of workers, threads or replicas of a pipeline
    Rescale(RescaleArgs),
    /// Stop reading the input of a group, and keep its state and sessions
    Pause(PauseArgs),
    /// Resume a paused group
    Resume(PauseArgs),
    /// List the revisions of a group
    Revisions(RevisionsArgs),
    /// Deploy an earlier revision of a group
    Rollback(RollbackArgs),
    /// Show which key changed what, and when
    Audit(AuditArgs),
    /// Save all groups, connectors and states of a running cluster to a file
    Backup(BackupArgs),
    /// Save the operator state of a running pipeline to a file
    Checkpoint(CheckpointArgs),
    /// Restore the state of a pipeline from a checkpoint file, or a cluster from a backup
    Restore(RestoreArgs),
    /// Balance pipelines across workers with as few migrations as possible
    Rebalance(RebalanceArgs),
    /// Move all pipelines off a worker so that it can be stopped
    Drain(DrainArgs),
    /// List, register and remove the connectors that programs can refer to
    Connectors(ConnectorsArgs),
    /// List, add or remove the coordinators of a cluster, or recover it
    Members(MembersArgs),
    /// List the workers of a cluster, remove one, or detach one from its previous cluster
    Workers(WorkersArgs),
    /// Check the health of a coordinator or worker; exit code 0 if it is healthy
    Health(HealthArgs),
    /// Manage named cluster connections and select the current one
    Context(ContextArgs),
    /// Show the effective options and where they are set
    Config(ConfigArgs),
    /// Print the OpenAPI document of the REST API
    Openapi(OpenapiArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Generate man pages
    Man(ManArgs),
}

/// Formats of diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DiagnosticFormat {
    /// Human-readable text with source lines, on stderr
    Human,
    /// One JSON object per diagnostic, on stdout
    Json,
}

/// Arguments of `check`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog check hot.vpl\n  rarog check sensors                         a directory of programs\n  rarog check --format json hot.vpl | jq .message"
)]
pub struct CheckArgs {
    /// Program files or directories; `-` is standard input
    #[arg(required = true, value_name = "PROGRAM")]
    pub programs: Vec<PathBuf>,
    /// Output format of diagnostics
    #[arg(long, value_enum, default_value = "human")]
    pub format: DiagnosticFormat,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
    #[command(flatten)]
    pub constants: ConstantArgs,
}

/// Arguments of `fmt`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  rarog fmt hot.vpl\n  rarog fmt --check *.vpl")]
pub struct FmtArgs {
    /// Program files; `-` reads standard input and writes to standard output
    #[arg(required = true, value_name = "PROGRAM")]
    pub programs: Vec<PathBuf>,
    /// Do not modify files; exit code 1 if a program is not formatted
    #[arg(long)]
    pub check: bool,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog explain hot.vpl\n  rarog explain E0206         a wrong and a corrected example of a diagnostic"
)]
pub struct ExplainArgs {
    /// Program file, or the code of a diagnostic; `-` is standard input
    #[arg(value_name = "PROGRAM")]
    pub program: PathBuf,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
    #[command(flatten)]
    pub constants: ConstantArgs,
}

/// Arguments of `lsp`.
#[derive(Debug, Args)]
pub struct LspArgs {
    /// The default; some editors pass it
    #[arg(long, hide = true)]
    pub stdio: bool,
}

/// Arguments of `trial`.
#[derive(Debug, Args)]
pub struct TrialArgs {
    /// Exit when the resident memory exceeds this
    #[arg(long, value_name = "MIB")]
    pub max_memory: u32,
}

/// Formats of a graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum GraphFormat {
    /// Plain text
    Ascii,
    /// Graphviz
    Dot,
    /// Mermaid diagram, for Markdown
    Mermaid,
    /// SVG image
    Svg,
    /// JSON
    Json,
}

/// Arguments of `graph`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog graph hot.vpl\n  rarog graph --format svg hot.vpl > hot.svg\n  rarog graph --live hot                     live operator metrics of a pipeline\n  rarog graph --live sensors/hot --json | jq '.operators[].busy'"
)]
pub struct GraphArgs {
    /// Program file; `-` is standard input. With --live: a pipeline, as NAME or GROUP/NAME; NAME#1 selects one replica
    #[arg(value_name = "PROGRAM")]
    pub program: PathBuf,
    /// Monitor a running pipeline until Ctrl-C: rates, selectivity, record age, load, state size, event time
    #[arg(long, conflicts_with = "urls")]
    pub live: bool,
    /// With --live: measure once and exit
    #[arg(long, requires = "live")]
    pub once: bool,
    /// Same as --format json; with --live, measure once
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
    /// With --live: interval over which rates are measured
    #[arg(long, value_name = "D", default_value = "1s", value_parser = durations::duration)]
    pub every: std::time::Duration,
    /// Output format
    #[arg(long, value_enum, default_value = "ascii")]
    pub format: GraphFormat,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
    #[command(flatten)]
    pub constants: ConstantArgs,
    #[command(flatten)]
    pub cluster: Cluster,
}

impl GraphArgs {
    /// Returns the output format, taking `--json` into account.
    pub fn output_format(&self) -> GraphFormat {
        if self.json { GraphFormat::Json } else { self.format }
    }
}

/// Arguments of `demo`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog demo\n  rarog demo --seconds 10 --rate 20000\n  rarog demo --cluster            kill a worker and the leader, and count what is lost"
)]
pub struct DemoArgs {
    /// Start a cluster on this machine, kill a worker and then the leader, and account for every event; needs mosquitto
    #[arg(long)]
    pub cluster: bool,
    /// With --cluster: print the report as one JSON object
    #[arg(long, requires = "cluster")]
    pub json: bool,
    /// With --cluster: write the final screen to this file as SVG
    #[arg(long, value_name = "FILE", requires = "cluster", hide = true)]
    pub picture: Option<PathBuf>,
    /// Stop after N seconds and print a summary; by default run until Ctrl-C, or for 10 s with --cluster
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seconds: Option<u64>,
    /// Sensor readings per second [default: 1000, with --cluster 2000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub rate: Option<u64>,
    /// Address of the web UI: a local port, or HOST:PORT [default: 9180, or a free port if 9180 is in use]
    #[arg(long, value_name = "ADDR", conflicts_with = "cluster")]
    pub ui_address: Option<String>,
}

/// Arguments of `example`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog example                              list the examples\n  rarog example hot && rarog run hot.vpl --input hot.jsonl\n\nExisting files are never overwritten."
)]
pub struct ExampleArgs {
    /// Name of the example; omit it to list all examples
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
}

/// Arguments of `generate`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog generate --count 5\n  rarog generate readings --rate 100 | rarog run examples/sensors.vpl --input -\n  rarog generate sensors --count 1000000 --output sensors.jsonl"
)]
pub struct GenerateArgs {
    /// Data set to generate
    #[arg(value_enum, default_value = "readings")]
    pub set: Set,
    /// Number of events; by default 1000, or unlimited for readings with --rate
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
    /// Random seed; each data set has its own default
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Number of distinct sensors in readings [default: 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: Option<u64>,
    /// Readings per second; by default as fast as the consumer reads them
    #[arg(long, value_name = "N", value_parser = rate, allow_negative_numbers = true)]
    pub rate: Option<f64>,
    /// Write to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 => Ok(rate),
        _ => Err("expected a positive number of events per second".into()),
    }
}

/// A benchmark data set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Set {
    /// Sensor readings with a few keys, optionally unbounded; accepts --keys and --rate
    Readings,
    /// SensorReading: 1000 sensors, temperatures from 0 to 100
    Sensors,
    /// StockTick: 100 symbols, random-walk prices, volumes
    Ticks,
    /// Login, Transfer, PwChange and Logout: 20000 users
    Auth,
    /// Click: 5000 users, values
    Clicks,
    /// Order, each followed by its Payment a few seconds later
    Orders,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cli_definition_is_valid() {
        command().debug_assert();
    }
}
