//! Arguments of `dlq`.

use super::shared::Cluster;
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Arguments of `dlq`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Examples:\n  rarog dlq ls hot                          counts and times by reason\n  rarog dlq show hot --reason bad_field\n  rarog dlq replay hot                      after fixing the program\n  rarog dlq purge hot --reason late --yes\n\n`rarog top --sort dead` shows which pipelines have dead letters."
)]
pub struct DlqArgs {
    #[command(subcommand)]
    pub action: DlqAction,
}

#[derive(Clone, Debug, Subcommand)]
pub enum DlqAction {
    /// Count dead letters by reason, with the times of the first and the last
    #[command(after_help = "Example:\n  rarog dlq ls sensors/hot --json | jq '.reasons[].count'")]
    Ls {
        /// Print one JSON object with a "schema" field
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        of: DeadLetterTarget,
    },
    /// Show the newest dead letters with their error, source and payload
    #[command(
        after_help = "Examples:\n  rarog dlq show hot --limit 5\n  rarog dlq show hot --reason bad_json --json | jq -r '.entries[].raw'"
    )]
    Show {
        #[command(flatten)]
        which: DeadLetterFilter,
        /// Maximum number of dead letters
        #[arg(short = 'n', long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=1000))]
        limit: u64,
        /// Print one JSON object with a "schema" field
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        of: DeadLetterTarget,
    },
    /// Replay dead letters that were rejected on input, oldest first
    #[command(
        after_help = "Examples:\n  rarog dlq replay hot\n  rarog dlq replay hot --reason bad_field --limit 10\n\nRecords are injected into this pipeline only, through their original source; nothing is published to their topic. A record\nthat is rejected again becomes a dead letter again, and the exit code is 1. These are not replayed: records that were already\nprocessed (late, eval_limit), oversized records, and invalid .evt lines. With --reason undeliverable, rejected outputs\nare sent to their sinks again."
    )]
    Replay {
        #[command(flatten)]
        which: DeadLetterFilter,
        /// Maximum number of dead letters
        #[arg(short = 'n', long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// Print one JSON object with a "schema" field
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        of: DeadLetterTarget,
    },
    /// Delete dead letters
    #[command(after_help = "Example:\n  rarog dlq purge hot --reason bad_json --yes")]
    Purge {
        #[command(flatten)]
        which: DeadLetterFilter,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
        #[command(flatten)]
        of: DeadLetterTarget,
    },
}

/// The pipeline whose dead letters a command operates on.
#[derive(Clone, Debug, Args)]
pub struct DeadLetterTarget {
    /// Pipeline, as NAME or GROUP/NAME, or the name of a `rarog run` on this machine; NAME#1 selects one replica
    #[arg(value_name = "PIPELINE")]
    pub pipeline: String,
    /// The --checkpoint-dir of the run, if it has one
    #[arg(long, value_name = "DIR", conflicts_with_all = ["coordinator", "context", "server"])]
    pub checkpoint_dir: Option<PathBuf>,
    #[command(flatten)]
    pub cluster: Cluster,
}

/// A filter on dead letters.
#[derive(Clone, Debug, Args)]
pub struct DeadLetterFilter {
    /// Only dead letters with this reason, such as bad_json or late
    #[arg(long, value_name = "REASON")]
    pub reason: Option<String>,
}
