//! Arguments of `test` and `replay`, which run programs on recorded input without a broker.

use super::constants::ConstantArgs;
use super::run::{ConnectorArgs, FileInputArgs};
use clap::{Args, Parser};
use std::path::PathBuf;

const FILES: &str = "\
A test case is a directory that contains
  program.vpl                    the program; it can be a single import: import \"../../hot.vpl\"
  input.jsonl                    the input events; also .evt, .csv, .parquet, .arrow, or --input in options.txt
  options.txt                    options of `rarog run`, such as --table Devices=devices.csv --sort; by default none
  expected.jsonl                 the expected output, as `rarog run` prints it
  expected_dead.jsonl            {\"reason\", \"count\"} of the expected dead letters; by default none
  expected_errors.jsonl          instead of input and output: {\"code\", \"line\"} of every error of `rarog check`";

/// Arguments of `test`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = format!("Examples:\n  rarog test                                run all cases under the current directory\n  rarog test cases/hot --bless              accept the actual output as the expected output\n\n{FILES}\n\nConnectors that a program uses without declaring them need not exist. Exit code 1 if a case fails.")
)]
pub struct TestArgs {
    /// Test cases, or directories that contain them
    #[arg(value_name = "DIR", default_value = ".")]
    pub folders: Vec<PathBuf>,
    /// Update differing or missing expectations with the actual results
    #[arg(long)]
    pub bless: bool,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
}

/// The options of `run` that a case can have.
#[derive(Parser)]
#[command(name = "options.txt", no_binary_name = true, disable_help_flag = true)]
pub struct CaseOptions {
    #[command(flatten)]
    pub files: FileInputArgs,
    #[command(flatten)]
    pub constants: ConstantArgs,
}

/// Arguments of `replay`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Example:\n  rarog replay cases/hot --against new.vpl\n\n--set applies to the program of --against. Exit code 1 if the outputs differ. `rarog test --help` describes test cases; their expectations are ignored here."
)]
pub struct ReplayArgs {
    /// Directory of the test case, with its program and input
    #[arg(value_name = "CASE")]
    pub case: PathBuf,
    /// Version of the program to compare against
    #[arg(long, value_name = "PROGRAM")]
    pub against: PathBuf,
    #[command(flatten)]
    pub constants: ConstantArgs,
    /// Print one JSON object with a "schema" field
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub connectors: ConnectorArgs,
}
