//! Black-box tests of the command line: exit codes, stdout versus stderr, and actionable error messages.
//!
//! Language semantics are tested in tests/cases, brokers in tests/live.

mod access;
mod allowed;
mod cluster;
mod compose;
mod config;
mod constants;
mod contexts;
mod contract;
mod demo;
mod diagnostics;
#[cfg(target_os = "linux")]
mod disk;
mod documents;
mod edits;
mod example;
mod files;
mod front_end;
mod functions;
mod generate;
mod help;
mod history;
mod http;
#[cfg(target_os = "linux")]
mod image;
mod inputs;
mod language;
mod life;
mod limits;
mod look;
mod looks;
mod lsp;
mod manual;
#[cfg(target_os = "linux")]
mod memory;
mod merged_files;
mod payloads;
mod projects;
mod recordings;
mod run;
mod run_clients;
mod score;
mod screens;
mod shortcuts;
mod shown;
#[cfg(target_os = "linux")]
mod slices;
mod spill;
mod states;
mod stdin;
pub mod stored;
mod streams;
mod tables;
mod time_order;
pub mod tour;
mod trailing;
mod why;
mod why_random;

use process::Finished;
use rarog_testkit::{checkout, ports, process, scratch};

/// Runs `rarog` in the checkout.
fn rarog(args: &[&str]) -> Finished {
    rarog_with(args, "")
}

/// Like `rarog`, but writes `stdin` to standard input.
fn rarog_with(args: &[&str], stdin: &str) -> Finished {
    let args: Vec<String> = args.iter().map(ToString::to_string).collect();
    process::rarog(checkout(), &args, stdin.into()).expect("rarog ends")
}
