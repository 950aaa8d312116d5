//! Compares the throughput and CPU-seconds per million events of `rarog run` with a hand-written baseline (the anchor)
//! for the same job, in one run. Build rarog with `cargo build --profile dist --no-default-features`, then measure it
//! with `cargo run --profile dist -p rarog-bench --example rarog-bench`.
//!
//! CPU per event is the slope between two input sizes, which excludes startup: (median CPU at the larger size - median
//! CPU at the smaller) / difference of the sizes. A measurement is valid only if both programs produce the same rows.

mod anchor;
mod inputs;
mod measure;
mod ratios;
mod report;
mod rows;
mod soak;
mod workloads;

use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;
use workloads::Workload;

/// Benchmark `rarog run` against hand-written baselines
#[derive(Parser)]
#[command(name = "rarog-bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    part: Option<Part>,
    #[command(flatten)]
    options: Options,
}

/// Benchmark subcommands.
#[derive(Subcommand)]
enum Part {
    /// Run one baseline and print its row count and checksum
    Anchor {
        #[arg(value_parser = workloads::named)]
        workload: &'static Workload,
        file: PathBuf,
        /// Count rows only
        #[arg(long)]
        count: bool,
    },
    /// Compare the cost of related programs: many rules, forecasts, trends, and scaling with input size
    Ratios {
        /// Groups to run [default: all]
        groups: Vec<String>,
        /// The rarog binary to run [default: the one built with this benchmark]
        #[arg(long, value_name = "FILE")]
        rarog: Option<PathBuf>,
    },
    /// Flood each operator with a million keys and check that memory is freed when they expire
    Soak {
        /// Operators to test [default: all]
        operators: Vec<String>,
        /// The rarog binary to run [default: the one built with this benchmark]
        #[arg(long, value_name = "FILE")]
        rarog: Option<PathBuf>,
    },
}

/// Benchmark options.
#[derive(Args)]
struct Options {
    /// Workloads to run [default: all]
    #[arg(value_parser = workloads::named)]
    workloads: Vec<&'static Workload>,
    /// Number of events in the small input
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    small: u64,
    /// Number of events in the large input
    #[arg(long, value_name = "N", default_value_t = 4_000_000, value_parser = clap::value_parser!(u64).range(2..))]
    large: u64,
    /// Number of events for the correctness check
    #[arg(long, value_name = "N", default_value_t = 400_000, value_parser = clap::value_parser!(u64).range(1..))]
    checked: u64,
    /// Runs of each program at each size
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    repeats: u16,
    /// Worker counts to measure, such as 1,2; correctness is always checked with 1 and 2
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1", value_parser = clap::value_parser!(u16).range(1..))]
    workers: Vec<u16>,
    /// Also measure JSON lines to /dev/null, as nanoseconds per row
    #[arg(long)]
    encode: bool,
    /// The rarog binary to measure [default: the one built with this benchmark]
    #[arg(long, value_name = "FILE")]
    rarog: Option<PathBuf>,
}

fn main() -> ExitCode {
    let Cli { part, options } = Cli::parse();
    let done = match part {
        Some(Part::Anchor { workload, file, count }) => {
            anchor::run(workload, &file, count).map(|rows| println!("{rows}"))
        }
        Some(Part::Ratios { groups, rarog }) => ratios::compare(&rarog.unwrap_or_else(report::default_binary), &groups),
        Some(Part::Soak { operators, rarog }) => soak::run(&rarog.unwrap_or_else(report::default_binary), &operators),
        None => report::compare(&options),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("rarog-bench: {message}");
            ExitCode::FAILURE
        }
    }
}
