//! The command line: arguments, terminal output, client commands, the demo and the language server.

#[macro_use]
mod stderr;
mod args;
mod cases;
mod check;
mod child;
mod client;
pub mod cluster;
mod comparison;
mod config;
#[cfg(feature = "demo")]
mod demo;
mod diagnostic_codes;
mod example;
pub mod exit;
mod failure;
mod files;
mod generate;
mod look;
mod lsp;
mod program;
mod run;
mod shell;
mod signals;
mod stdout;
mod terminal;
mod trial;
mod why;

pub use rarog_server::connector_kinds;

use args::Command;
use client::with_run_fallback;
use failure::exit_code;
use std::process::ExitCode;

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    let args::Cli { config, command } = config::parse();
    files::raise_open_limit();
    match command {
        Command::Run(args) => run::main(&args),
        Command::Look(args) => exit_code("look", look::main(&args)),
        Command::Simulate(args) => run::main(&args.into()),
        Command::Check(args) => check::check(&args),
        Command::Fmt(args) => check::format(&args),
        Command::Explain(args) => check::explain(&args),
        Command::Why(args) => why::main(&args),
        Command::Lsp(_) => exit_code("lsp", lsp::main()),
        Command::Compare => exit_code("compare", comparison::main()),
        Command::Trial(args) => exit_code("trial", trial::main(&args)),
        Command::Reference => shell::reference(),
        Command::Graph(args) => check::graph(&args),
        Command::Example(args) => example::main(&args),
        #[cfg(feature = "demo")]
        Command::Demo(args) => demo::main(&args),
        #[cfg(not(feature = "demo"))]
        Command::Demo(_) => {
            let message = "this build has no demo; build with the feature demo, or try rarog example";
            exit_code("demo", Err(failure::Failure::usage(message)))
        }
        Command::Generate(args) => generate::main(&args),
        Command::Coordinator(args) => cluster::coordinator(&args),
        Command::Worker(args) => cluster::worker(&args),
        Command::Test(args) => client::check_exit_code("test", cases::test(&args)),
        Command::Replay(args) => client::check_exit_code("replay", cases::replay(&args)),
        Command::Status(args) => client::check_exit_code("status", client::status(&args)),
        Command::Apply(args) => exit_code("apply", client::apply(&args)),
        Command::Diff(args) => client::check_exit_code("diff", client::diff(&args)),
        Command::Deploy(args) => exit_code("deploy", client::deploy(&args)),
        Command::Ls(args) => client::check_exit_code("ls", with_run_fallback(client::groups, &args)),
        Command::Get(args) => client::check_exit_code("get", client::get(&args)),
        Command::Results(args) => exit_code("results", with_run_fallback(client::results, &args)),
        Command::Tap(args) => exit_code("tap", with_run_fallback(client::tap, &args)),
        Command::Query(args) => client::check_exit_code("query", with_run_fallback(client::query, &args)),
        Command::Record(args) => client::check_exit_code("record", with_run_fallback(client::record, &args)),
        Command::Alarms(args) => client::check_exit_code("alarms", with_run_fallback(client::alarms, &args)),
        Command::Dlq(args) => client::check_exit_code("dlq", with_run_fallback(client::dlq, &args.action)),
        Command::Top(args) => exit_code("top", with_run_fallback(client::top, &args)),
        Command::WhyStalled(args) => {
            client::check_exit_code("why-stalled", with_run_fallback(client::why_stalled, &args))
        }
        Command::Topology(args) => client::check_exit_code("topology", client::topology(&args)),
        Command::Delete(args) => exit_code("delete", client::delete(&args)),
        Command::Migrate(args) => exit_code("migrate", client::migrate(&args)),
        Command::Rescale(args) => exit_code("rescale", client::rescale(&args)),
        Command::Pause(args) => exit_code("pause", client::set_paused(&args, true)),
        Command::Resume(args) => exit_code("resume", client::set_paused(&args, false)),
        Command::Revisions(args) => client::check_exit_code("revisions", client::revisions(&args)),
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
