//! The command line and the glue between all crates. It is a library so that tests can run the engine in-process.

#[macro_use]
mod stderr;
mod args;
mod cases;
mod check;
mod client;
pub mod cluster;
mod config;
pub mod connector_kinds;
mod connector_test;
#[cfg(feature = "demo")]
mod demo;
mod diagnostic_codes;
mod example;
mod failure;
mod files;
mod generate;
mod group_manifest;
mod inspection;
mod look;
mod lsp;
mod ordered_input;
mod pipeline_metrics;
mod program;
mod run;
mod shell;
mod signals;
mod stdout;
mod trial;
mod why;

use args::Command;
use failure::exit_code;
use std::process::ExitCode;

/// Exit codes (docs/reference/cli.md); 0 is ok.
pub mod exit {
    /// A check or a pipeline failed.
    pub const FAILED: u8 = 1;
    /// A usage error or an unreadable file.
    pub const USAGE: u8 = 2;
    /// A connector could not be reached in time.
    pub const UNREACHABLE: u8 = 3;
    /// Another run of the same name has taken the connection.
    pub const TAKEN_OVER: u8 = 4;
    /// The cluster rejected the request, because of insufficient permissions or its current state.
    pub const REFUSED: u8 = 4;
    /// The operation timed out.
    pub const TIMED_OUT: u8 = 5;
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let args::Cli { config, command } = args::parse();
    match command {
        Command::Run(args) => run::main(&args),
        Command::Look(args) => exit_code("look", look::main(&args)),
        Command::Simulate(args) => run::main(&args.into()),
        Command::Check(args) => check::check(&args),
        Command::Fmt(args) => check::format(&args),
        Command::Explain(args) => check::explain(&args),
        Command::Why(args) => why::main(&args),
        Command::Lsp(_) => exit_code("lsp", lsp::main()),
        Command::Trial => exit_code("trial", trial::main()),
        Command::Graph(args) => check::graph(&args),
        Command::Example(args) => example::main(&args),
        #[cfg(feature = "demo")]
        Command::Demo(args) => demo::main(&args),
        Command::Generate(args) => generate::main(&args),
        Command::Coordinator(args) => cluster::coordinator(&args),
        Command::Server(args) => cluster::server(&args),
        Command::Test(args) => client::check_exit_code("test", cases::test(&args)),
        Command::Replay(args) => client::check_exit_code("replay", cases::replay(&args)),
        Command::Status(args) => client::check_exit_code("status", client::status(&args)),
        Command::Apply(args) => exit_code("apply", client::apply(&args)),
        Command::Diff(args) => client::check_exit_code("diff", client::diff(&args)),
        Command::Deploy(args) => exit_code("deploy", client::deploy(&args)),
        Command::Ls(args) => client::check_exit_code("ls", client::groups(&args)),
        Command::Get(args) => client::check_exit_code("get", client::get(&args)),
        Command::Logs(args) => exit_code("logs", client::logs(&args)),
        Command::Tap(args) => exit_code("tap", client::tap(&args)),
        Command::Query(args) => client::check_exit_code("query", client::query(&args)),
        Command::Record(args) => client::check_exit_code("record", client::record(&args)),
        Command::Dlq(args) => client::check_exit_code("dlq", client::dlq(&args.action)),
        Command::Top(args) => exit_code("top", client::top(&args)),
        Command::WhyStalled(args) => client::check_exit_code("why-stalled", client::why_stalled(&args)),
        Command::Topology(args) => client::check_exit_code("topology", client::topology(&args)),
        Command::Delete(args) => exit_code("delete", client::delete(&args)),
        Command::Migrate(args) => exit_code("migrate", client::migrate(&args)),
        Command::Rescale(args) => exit_code("rescale", client::rescale(&args)),
        Command::Pause(args) => exit_code("pause", client::set_paused(&args, true)),
        Command::Resume(args) => exit_code("resume", client::set_paused(&args, false)),
        Command::History(args) => client::check_exit_code("history", client::history(&args)),
        Command::Rollback(args) => exit_code("rollback", client::rollback(&args)),
        Command::Audit(args) => client::check_exit_code("audit", client::audit(&args)),
        Command::Backup(args) => exit_code("backup", client::backup(&args)),
        Command::Checkpoint(args) => exit_code("checkpoint", client::checkpoint(&args)),
        Command::Restore(args) => exit_code("restore", client::restore(&args)),
        Command::Rebalance(args) => exit_code("rebalance", client::rebalance(&args)),
        Command::Drain(args) => exit_code("drain", client::drain(&args)),
        Command::Connectors(args) => client::check_exit_code("connectors", client::connectors(&args)),
        Command::Members(args) => client::check_exit_code("members", client::members(&args)),
        Command::Workers(args) => client::check_exit_code("workers", client::workers(&args)),
        Command::Health(args) => exit_code("health", client::health(&args)),
        Command::Context(args) => exit_code("context", client::context(&args)),
        Command::Config(args) => exit_code("config", config::show(&args, config)),
        Command::Openapi(args) => shell::openapi(&args),
        Command::Completions(args) => shell::completions(&args),
        Command::Man(args) => shell::man(&args),
    }
}
