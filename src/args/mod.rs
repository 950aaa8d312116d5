//! The command line, as clap reads it: one type per subcommand. What the options do stands with those who do it.

mod cases;
mod client;
mod cluster;
mod config;
mod environment;
mod look;
mod run;
mod shell;

pub use cases::{ReplayArgs, TestArgs};
pub use client::*;
pub use cluster::{CoordinatorArgs, LogFormat, ServerArgs, TlsArgs};
pub use config::{ConfigAction, ConfigArgs};
pub use environment::{is_secret, variable_of};
pub use look::LookArgs;
pub use run::{OutputFormat, RunArgs, SimulateArgs};
pub use shell::{CompletionsArgs, ManArgs, OpenapiArgs};

use crate::exit;
use clap::error::{ContextKind, ContextValue};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use rarog_lang::check::suggestion::nearest;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  rarog example hot                          a program to begin with, and its input
  rarog run hot.vpl --input hot.jsonl        run a program on a file of events
  rarog run hot.vpl                          run it live, on its connectors
  rarog look mqtt://localhost 'tele/#'       see what comes, before there is a program for it
  rarog check hot.vpl                        all mistakes of a program at once
  rarog explain hot.vpl                      what it reads, keeps and promises
  rarog demo                                 broker, sensors and alerts in one process
  rarog coordinator                          a cluster, and with `rarog server --coordinator URL` a worker for it
  rarog apply -f sensors                     run a folder of programs on the cluster
  rarog status                               is everything all right there?

Exit codes: 0 ok, 1 a check failed or something differs, 2 usage or unreadable file, 3 cannot reach a connector or the
cluster, 4 refused or taken over, 5 not in time";

/// Complex event processing: VPL pipelines on timely dataflow
#[derive(Debug, Parser)]
#[command(name = "rarog", version, arg_required_else_help = true, after_help = EXAMPLES)]
pub struct Cli {
    /// Read options from this file alone; see `rarog config --help`
    #[arg(long, value_name = "FILE", global = true, hide = true)]
    pub config: Option<PathBuf>,
    /// What to do
    #[command(subcommand)]
    pub command: Command,
}

/// The whole command line, for what is made from it.
pub fn command() -> clap::Command {
    environment::named(Cli::command())
}

/// Reads the command line and what files add to it; ends the process if it cannot be used, or with the help that it asks for.
pub fn parse() -> Cli {
    let completed = crate::config::complete(std::env::args_os().collect()).unwrap_or_else(|why| {
        say_line!("rarog: {why}");
        std::process::exit(exit::USAGE.into())
    });
    let parsed = command().try_get_matches_from(&completed.words);
    let cli = parsed.and_then(|matches| Cli::from_arg_matches(&matches));
    cli.unwrap_or_else(|mut error| {
        let typed = error.get(ContextKind::InvalidSubcommand).map(ToString::to_string);
        if let Some(meant) = typed.and_then(|typed| meant(&typed)) {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![meant]));
        }
        let option = error.get(ContextKind::InvalidArg).map(ToString::to_string).unwrap_or_default();
        let option = option.split([' ', '=', '[']).next().and_then(|option| option.strip_prefix("--"));
        if let Some((option, place)) = option.and_then(|option| completed.added.get_key_value(option)) {
            let tip = format!("--{option} comes from {place}").into();
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
        }
        error.exit()
    })
}

/// The subcommand that was probably meant: also of letters that were exchanged.
fn meant(typed: &str) -> Option<String> {
    let command = Cli::command();
    nearest(typed, command.get_subcommands().map(clap::Command::get_name)).map(String::from)
}

/// Subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run programs on a file, on standard input, or live on their connectors
    Run(RunArgs),
    /// Show what comes from a broker or a file, and write the declarations that fit it
    Look(LookArgs),
    /// Run a program on a file of events (the form that Varpulis has)
    Simulate(SimulateArgs),
    /// Check programs: all diagnostics at once
    Check(CheckArgs),
    /// Format programs in place
    Fmt(FmtArgs),
    /// Say in words what a program reads, keeps, promises and loses
    Explain(ExplainArgs),
    /// Draw the graph of a program, or show what the operators of a running pipeline do
    Graph(GraphArgs),
    /// Write a program to begin with, and its input, into this folder
    Example(ExampleArgs),
    /// Show it all at once: a broker, sensors and alerts in this process
    #[cfg(feature = "demo")]
    Demo(DemoArgs),
    /// Write events out of a seed, as JSON lines
    Generate(GenerateArgs),
    /// Decide where pipelines run: one of the coordinators of a cluster
    Coordinator(Box<CoordinatorArgs>),
    /// Run pipelines: a worker of a cluster
    Server(Box<ServerArgs>),
    /// Run the cases of a project: what has to come out of recorded input
    Test(TestArgs),
    /// Compare two versions of a program on recorded input
    Replay(ReplayArgs),
    /// Say on one screen whether a cluster is all right, and if not, what to do
    Status(StatusArgs),
    /// Make a cluster run what folders and programs say
    Apply(ApplyArgs),
    /// Show what `apply` would change, and which state would be lost
    Diff(DiffArgs),
    /// Deploy programs to a cluster
    Deploy(DeployArgs),
    /// List the groups and pipelines of a cluster
    #[command(
        after_help = "Examples:\n  rarog ls\n  rarog ls --watch\n  rarog ls --json | jq '.pipeline_groups[].name'\n  rarog ls --server http://127.0.0.1:9000     what one worker runs"
    )]
    Ls(ReadArgs),
    /// Show a group, a pipeline, a worker or a connector
    Get(GetArgs),
    /// Show what a pipeline puts out, as it comes
    Logs(LogsArgs),
    /// Show records as they pass through a pipeline, without slowing it
    Tap(TapArgs),
    /// Record what comes into a pipeline, as a case for `test` and `replay`
    Record(RecordArgs),
    /// Show the rows of a table or view, as they are at one moment
    Query(QueryArgs),
    /// Count, show, replay and delete the records that a pipeline could not use
    Dlq(DlqArgs),
    /// Show which pipelines do most, cost most, or are most behind
    Top(TopArgs),
    /// Say which input holds the event time of a pipeline, and since when
    WhyStalled(WhyStalledArgs),
    /// Show which worker runs what
    #[command(after_help = "Example:\n  rarog topology")]
    Topology(ReadArgs),
    /// Delete a group of pipelines
    Delete(DeleteArgs),
    /// Move a pipeline to another worker
    Migrate(MigrateArgs),
    /// Change the number of replicas of a pipeline
    Rescale(RescaleArgs),
    /// Save what the operators of a running pipeline hold
    Checkpoint(CheckpointArgs),
    /// Let a pipeline go on with what was saved
    Restore(RestoreArgs),
    /// Spread the pipelines over the workers, with as few moves as possible
    Rebalance(RebalanceArgs),
    /// Move everything away from a worker, so that it can be stopped
    Drain(DrainArgs),
    /// List, register and forget connectors that programs may name
    Connectors(ConnectorsArgs),
    /// List the coordinators of a cluster, or recover it
    Members(MembersArgs),
    /// List the workers of a cluster, forget one, or free one from another cluster
    Workers(WorkersArgs),
    /// Ask a coordinator or worker whether it is well; exit code 0 if it is
    Health(HealthArgs),
    /// Name the clusters that you work with, and choose one
    Context(ContextArgs),
    /// Show which options count, and where they come from
    Config(ConfigArgs),
    /// Print what the REST interface offers, as an OpenAPI document
    Openapi(OpenapiArgs),
    /// Print what a shell needs to complete command lines
    Completions(CompletionsArgs),
    /// Write manual pages
    Man(ManArgs),
}

/// Formats of diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DiagnosticFormat {
    /// With the lines of the program, on stderr
    Human,
    /// One object per diagnostic, on stdout
    Json,
}

/// Connectors given on the command line.
#[derive(Clone, Debug, Default, Args)]
pub struct ConnectorArgs {
    /// Where a connector of the program is, whatever the program says: broker=mqtt://localhost:1883
    #[arg(long = "connector", value_name = "NAME=URL")]
    pub urls: Vec<String>,
}

/// Arguments of `check`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog check hot.vpl\n  rarog check sensors                         a folder of programs\n  rarog check --format json hot.vpl | jq .message"
)]
pub struct CheckArgs {
    /// Programs, or folders of them; `-` is standard input
    #[arg(required = true, value_name = "PROGRAM")]
    pub programs: Vec<PathBuf>,
    /// How to print diagnostics
    #[arg(long, value_enum, default_value = "human")]
    pub format: DiagnosticFormat,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
}

/// Arguments of `fmt`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  rarog fmt hot.vpl\n  rarog fmt --check *.vpl")]
pub struct FmtArgs {
    /// Programs; `-` is standard input, and what is formatted goes to standard output
    #[arg(required = true, value_name = "PROGRAM")]
    pub programs: Vec<PathBuf>,
    /// Change nothing; exit code 1 if a program is not formatted
    #[arg(long)]
    pub check: bool,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  rarog explain hot.vpl")]
pub struct ExplainArgs {
    /// The program; `-` is standard input
    #[arg(value_name = "PROGRAM")]
    pub program: PathBuf,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
}

/// Formats of a graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum GraphFormat {
    /// Text
    Ascii,
    /// Graphviz
    Dot,
    /// A diagram for Markdown
    Mermaid,
    /// A picture
    Svg,
    /// JSON
    Json,
}

/// Arguments of `graph`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog graph hot.vpl\n  rarog graph --format svg hot.vpl > hot.svg\n  rarog graph --live hot                     what the operators of a pipeline do at the moment\n  rarog graph --live sensors/hot --json | jq '.operators[].busy'"
)]
pub struct GraphArgs {
    /// The program; `-` is standard input. With --live a pipeline: NAME, or GROUP/NAME; NAME#1 is one of its replicas
    #[arg(value_name = "PROGRAM")]
    pub program: PathBuf,
    /// Look into a pipeline that runs, until Ctrl-C: rates, what passes, how old records are, load, state, event time
    #[arg(long, conflicts_with = "urls")]
    pub live: bool,
    /// With --live: measure once, and end
    #[arg(long, requires = "live")]
    pub once: bool,
    /// The same as --format json; with --live measured once
    #[arg(long, conflicts_with = "format")]
    pub json: bool,
    /// With --live: what rates are measured over
    #[arg(long, value_name = "D", default_value = "1s", value_parser = run::duration)]
    pub every: std::time::Duration,
    /// How to draw it
    #[arg(long, value_enum, default_value = "ascii")]
    pub format: GraphFormat,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
    #[command(flatten)]
    pub cluster: Cluster,
}

impl GraphArgs {
    /// How to draw it, in whatever way that is said.
    pub fn shape(&self) -> GraphFormat {
        if self.json { GraphFormat::Json } else { self.format }
    }
}

/// Arguments of `demo`.
#[cfg(feature = "demo")]
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog demo\n  rarog demo --seconds 10 --rate 20000\n  rarog demo --cluster            kill a worker and the leader, and count what is lost"
)]
pub struct DemoArgs {
    /// Start a cluster on this machine, kill a worker and then the leader, and account for every event; needs mosquitto
    #[arg(long)]
    pub cluster: bool,
    /// With --cluster: print the account as one JSON object
    #[arg(long, requires = "cluster")]
    pub json: bool,
    /// With --cluster: write the last screen here, as SVG
    #[arg(long, value_name = "FILE", requires = "cluster", hide = true)]
    pub picture: Option<PathBuf>,
    /// End after this time, with a summary; by default it goes on until Ctrl-C, with --cluster for 10 s
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub seconds: Option<u64>,
    /// Sensor readings per second [default: 1000, with --cluster 2000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub rate: Option<u64>,
    /// Serve its pages here: a port of this machine, or HOST:PORT [default: 9180, or a free port if that one is taken]
    #[arg(long, value_name = "ADDR", conflicts_with = "cluster")]
    pub ui_address: Option<String>,
}

/// Arguments of `example`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog example                              what there is\n  rarog example hot && rarog run hot.vpl --input hot.jsonl\n\nNo file is written over."
)]
pub struct ExampleArgs {
    /// Which one; without it they are listed
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
}

/// Arguments of `generate`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog generate --count 5\n  rarog generate readings --rate 100 | rarog run examples/sensors.vpl --input -\n  rarog generate sensors --count 1000000 --output sensors.jsonl"
)]
pub struct GenerateArgs {
    /// Which events
    #[arg(value_enum, default_value = "readings")]
    pub set: crate::generate::Set,
    /// How many; by default 1000, and readings with a --rate go on until they are stopped
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
    /// What the events depend on; each set has its own default
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// How many different sensors the readings have (100)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: Option<u64>,
    /// Readings per second; by default as fast as they are taken
    #[arg(long, value_name = "N", value_parser = rate, allow_negative_numbers = true)]
    pub rate: Option<f64>,
    /// Write here instead of to standard output
    #[arg(short, long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 => Ok(rate),
        _ => Err("a rate is a positive number of events per second".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }
}
