//! `rarog run`: programs on a file, on standard input, or live on their connectors.

mod editor;
pub mod live;
mod memory;
mod on_file;
mod past;
pub mod progress_bar;

use crate::args::RunArgs;
use crate::failure::{Failure, exit_code};
use crate::program::CompiledFile;
use crate::{client, exit, files, program};
use rarog_lang::compile::constants::{self, Constants};
use rarog_lang::plan::Plan;
use rarog_runtime::support::secrets::Secrets;
use rarog_server::run::host_registry::HostRegistry;
use rarog_server::run::{NamedPlan, session_guard};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

/// Runs programs.
pub fn main(args: &RunArgs) -> ExitCode {
    args.limits.install();
    let programs: Vec<PathBuf> = args.file.iter().chain(&args.programs).cloned().collect();
    let on_stdin =
        programs.iter().map(PathBuf::as_path).chain(args.files.paths()).filter(|path| files::is_stdin(path)).count();
    if on_stdin > 1 {
        say_line!("rarog run: only one input can be read from standard input; put the others into files");
        return ExitCode::from(exit::USAGE);
    }
    if args.limits.max_ahead.is_some() && !args.files.input.is_empty() {
        say_line!("rarog run: --max-ahead applies only to live input, because files have no clock; remove it");
        return ExitCode::from(exit::USAGE);
    }
    if args.has_ui() && !args.files.input.is_empty() {
        return exit_code("run", editor::edit(args, &programs));
    }
    let named = check_dead_letter_path(args, &programs).and_then(|()| names(args, &programs));
    let ended = match named {
        Ok(names) => match compile(args, &programs, names) {
            Ok(pipelines) => known_connectors(args, &pipelines).and_then(|()| run(args, pipelines)),
            Err(code) => return code,
        },
        Err(failure) => Err(failure),
    };
    exit_code("run", ended)
}

fn known_connectors(args: &RunArgs, pipelines: &[NamedPlan]) -> Result<(), Failure> {
    let plans: Vec<&Plan> = pipelines.iter().map(|pipeline| &*pipeline.plan).collect();
    program::check_connectors(&args.connectors, &plans).map_err(Failure::usage)
}

fn run(args: &RunArgs, pipelines: Vec<NamedPlan>) -> Result<(), Failure> {
    if let Some(period) = args.period.period(args.files.time_zone.as_ref()).map_err(Failure::usage)? {
        past::run(args, pipelines, period)
    } else if args.files.input.is_empty() {
        let programs: Vec<PathBuf> = args.file.iter().chain(&args.programs).cloned().collect();
        let secrets = Secrets::of_run();
        let folder = files::state_folder().unwrap_or_else(std::env::temp_dir);
        let registry = HostRegistry::of_host(&folder);
        let held = session_guard::hold(registry, &programs, &pipelines, &secrets, args.name.is_none())?;
        live::run(args, pipelines, secrets, held.successor())
    } else {
        on_file::run(args, pipelines)
    }
}

/// Checks that the dead-letter file would not overwrite an input.
fn check_dead_letter_path(args: &RunArgs, programs: &[PathBuf]) -> Result<(), Failure> {
    let Some(dead) = args.dead_letters.as_deref().and_then(|dead| dead.canonicalize().ok()) else { return Ok(()) };
    match programs
        .iter()
        .chain(args.files.tables.iter().map(|(_, path)| path))
        .map(PathBuf::as_path)
        .chain(args.files.paths())
        .find(|read| read.canonicalize().is_ok_and(|read| read == dead))
    {
        Some(read) if dead.is_file() => {
            let message =
                format!("--dead-letters would overwrite {}, which is an input; choose another file", read.display());
            Err(Failure::usage(message))
        }
        _ => Ok(()),
    }
}

/// Returns a unique name for each program, which identifies it at brokers and in the summary.
fn names(args: &RunArgs, programs: &[PathBuf]) -> Result<Vec<String>, Failure> {
    if let Some(name) = &args.name {
        if programs.len() > 1 {
            return Err(Failure::usage(
                "--name applies to a single program; several programs are named after their files",
            ));
        }
        return Ok(vec![name.clone()]);
    }
    let name = |path: &PathBuf| {
        path.file_stem()
            .filter(|_| !files::is_stdin(path))
            .map_or("program".into(), |stem| stem.to_string_lossy().into_owned())
    };
    let names: Vec<String> = programs.iter().map(name).collect();
    for (index, name) in names.iter().enumerate() {
        if names[..index].contains(name) {
            let hint = if !args.files.input.is_empty() { "" } else { ", or run them separately with --name" };
            let message = format!("two programs have the name {name}; rename one{hint}");
            return Err(Failure::usage(message));
        }
    }
    Ok(names)
}

/// Compiles every program before any of them runs.
fn compile(args: &RunArgs, programs: &[PathBuf], names: Vec<String>) -> Result<Vec<NamedPlan>, ExitCode> {
    let environment = program::environment(&args.connectors, &args.constants)?;
    let mut declared = Vec::new();
    let mut compile = |path: &Path, name| {
        let CompiledFile { mut plan, source, constants } =
            program::compile(path, &environment, args.files.input.is_empty())?;
        declared.extend(constants);
        args.files.apply_to(&mut plan).map_err(|message| {
            say_line!("rarog: {message}");
            ExitCode::from(exit::USAGE)
        })?;
        // The programs of a run are one group.
        plan.group = Some("".into());
        // Inlining fails for a model that is too large to send. Only a recording would miss it.
        let flat = if args.has_ui() { flat_source(path, &source, &environment.constants) } else { None };
        Ok(NamedPlan { name, path: path.into(), plan: Arc::new(plan), source, flat_source: flat })
    };
    let plans: Vec<Result<_, ExitCode>> = programs.iter().zip(names).map(|(path, name)| compile(path, name)).collect();
    let plans = plans.into_iter().collect::<Result<_, _>>()?;
    program::check_constants(&args.constants, &declared)?;
    Ok(plans)
}

fn flat_source(path: &Path, source: &str, given: &Constants) -> Option<Arc<str>> {
    let mut flat = client::flatten(path, source.into()).ok()?.text.into();
    // Those of imports are not set yet.
    constants::set(&mut flat, given).ok()?;
    Some(flat)
}
