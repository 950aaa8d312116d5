//! Commands that talk to a running cluster over its REST interface, or to one worker.
//!
//! ```text
//!   arguments ──> Target ──> Client ──> bodies ───┬──> Document ──> a text or JSON     commands that read
//!                (contexts)                       └──> wait                             commands that change something
//! ```
//! Each file holds one command or a few related ones.

mod alarms;
mod apply;
mod backup;
mod backup_file;
mod call;
mod connector_test;
mod connectors;
mod context;
mod contexts;
mod dead_letters;
mod deploy;
mod diff;
mod emit;
mod get;
mod graph;
mod health;
mod history;
mod keys;
mod letter_holders;
mod list;
mod losses;
mod members;
mod migrate;
mod moves;
mod names;
mod plans;
mod project;
mod query;
mod rates;
mod record;
mod results;
mod show;
mod spread;
mod stalled;
mod states;
mod status;
mod target;
mod top;
mod wait;
mod why;
mod wording;

pub use alarms::alarms;
pub use apply::apply;
pub use backup::backup;
pub use connectors::connectors;
pub use context::context;
pub use contexts::{ClusterContext, Contexts, normalized};
pub use dead_letters::dlq;
pub use deploy::{delete, deploy};
pub use diff::diff;
pub use get::get;
pub use graph::graph;
pub use health::health;
pub use history::{audit, revisions, rollback, set_paused};
pub use list::{groups, topology};
pub use members::{members, workers};
pub use moves::{drain, migrate, rebalance, rescale};
pub use project::{flatten, programs_in, source as flat_source};
pub use query::query;
pub use record::record;
pub use results::{results, tap};
pub use stalled::why_stalled;
pub use states::checkpoint;
pub use status::status;
pub use target::own_servers;
pub use target::with_run_fallback;
pub use top::top;
pub use why::explain_pipeline;

/// Re-exports for the cluster demo.
#[cfg(feature = "demo")]
pub use {
    call::{CONNECTORS, ClusterClient, GROUPS, WORKERS},
    target::Target,
};

use crate::args::RestoreArgs;
use crate::exit;
use crate::failure::{Failure, exit_code};
use std::process::ExitCode;

/// Returns the exit code of a checking command, where `Ok(false)` means that the check failed.
pub fn check_exit_code(command: &str, result: Result<bool, Failure>) -> ExitCode {
    match result {
        Ok(false) => ExitCode::from(exit::FAILED),
        result => exit_code(command, result.map(drop)),
    }
}

/// Restores a cluster's backup or a pipeline's checkpoint.
pub fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    match &args.backup {
        Some(file) => backup::restore(file, &args.cluster),
        None if args.accept_gap => states::accept_gap(args),
        None => states::restore(args),
    }
}
