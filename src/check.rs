//! The commands that need only the compiler: `check`, `fmt`, `explain` and `graph`.

use crate::args::{
    CheckArgs, ConnectorArgs, ConstantArgs, DiagnosticFormat, ExplainArgs, FmtArgs, GraphArgs, GraphFormat,
};
use crate::failure::exit_code;
use crate::program::Environment;
use crate::{client, diagnostic_codes, exit, files, program, stdout};
use rarog_lang::diagnostic::Severity;
use rarog_lang::graph;
use rarog_lang::plan::Plan;
use rarog_lang::render::{SourceText, render_json};
use rarog_model::redaction::without_passwords;
use rarog_server::connector_kinds;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Prints every diagnostic of every program; exit code 1 if there is an error, 2 if a program cannot be read.
pub fn check(args: &CheckArgs) -> ExitCode {
    let mut code = 0;
    let mut errors = 0;
    let mut warnings = 0;
    let mut plans = Vec::new();
    let mut codes = Vec::new();
    let mut declared = Vec::new();
    let environment = program::environment(&args.connectors, &args.constants);
    let programs = match environment.and_then(|given| programs(args, &given).map_err(program::usage)) {
        Ok(programs) => programs,
        Err(code) => return code,
    };
    for (path, environment) in &programs {
        let compiled = match program::compile_with(path, environment) {
            Ok(mut compiled) => {
                compiled.diagnostics.extend(compiled.plan.iter().flat_map(rarog_runtime::wiring::ends::problems));
                compiled.diagnostics.sort_by_key(|diagnostic| diagnostic.span);
                compiled
            }
            Err(message) => {
                say_line!("rarog: {message}");
                code = exit::USAGE;
                continue;
            }
        };
        let of_program = compiled.diagnostics.iter().filter(|d| d.severity == Severity::Error).count();
        codes.extend(compiled.diagnostics.iter().map(|diagnostic| (diagnostic.severity, diagnostic.code)));
        errors += of_program;
        warnings += compiled.diagnostics.len() - of_program;
        match args.format {
            DiagnosticFormat::Human => {
                say!("{}", program::render_diagnostics(&compiled.diagnostics, &compiled.sources))
            }
            DiagnosticFormat::Json => {
                stdout::print(&without_passwords(&render_json(&compiled.diagnostics, &compiled.sources)))
            }
        }
        declared.extend(compiled.constants);
        plans.extend(compiled.plan.or(compiled.draft));
    }
    // The connectors of a program that failed to compile are unknown.
    let known = program::check_connectors(&args.connectors, &plans.iter().collect::<Vec<_>>());
    if let (Err(message), true) = (known, plans.len() == programs.len()) {
        say_line!("rarog check: {message}");
        code = exit::USAGE;
    }
    if plans.len() == programs.len() && program::check_constants(&args.constants, &declared).is_err() {
        code = exit::USAGE;
    }
    if let (DiagnosticFormat::Human, Some((_, code))) =
        (args.format, codes.iter().min_by_key(|(severity, _)| *severity))
    {
        say_line!(
            "{}, {}; `rarog explain {code}` shows an example",
            count(errors, "error"),
            count(warnings, "warning")
        );
    }
    ExitCode::from(if errors > 0 { code.max(exit::FAILED) } else { code })
}

/// Returns the given programs and those in the given directories, each with its group's connectors and constants.
fn programs(args: &CheckArgs, given: &Environment) -> Result<Vec<(PathBuf, Environment)>, String> {
    let mut programs = Vec::new();
    for path in &args.programs {
        if path.is_dir() {
            programs.extend(client::programs_in(path, given).map_err(|failure| failure.message)?);
        } else {
            programs.push((path.clone(), given.clone()));
        }
    }
    Ok(programs)
}

fn count(number: usize, word: &str) -> String {
    format!("{number} {word}{}", if number == 1 { "" } else { "s" })
}

/// Formats programs in place, or lists the unformatted ones.
pub fn format(args: &FmtArgs) -> ExitCode {
    let mut code = 0;
    for path in &args.programs {
        match format_file(path, args.check) {
            Ok(true) => {}
            Ok(false) => {
                say_line!("{} is not formatted; run rarog fmt {0}", path.display());
                code = code.max(exit::FAILED);
            }
            Err((failure, message)) => {
                say!("{message}");
                code = code.max(failure);
            }
        }
    }
    ExitCode::from(code)
}

fn format_file(path: &Path, check: bool) -> Result<bool, (u8, String)> {
    let usage = |message: String| (exit::USAGE, format!("rarog: {message}\n"));
    let text = files::read_program(path).map_err(usage)?;
    let formatted = rarog_lang::format::format(&text).map_err(|diagnostics| {
        let sources = [SourceText::new(path.display().to_string(), text.clone())];
        (exit::FAILED, program::render_diagnostics(&diagnostics, &sources))
    })?;
    if check {
        return Ok(formatted == text);
    }
    if files::is_stdin(path) {
        stdout::print(&formatted);
        return Ok(true);
    }
    if formatted == text {
        return Ok(true);
    }
    fs::write(path, formatted).map_err(|error| usage(files::cannot_write(path, &error)))?;
    Ok(true)
}

/// Prints a description of the plan.
pub fn explain(args: &ExplainArgs) -> ExitCode {
    if let Some(code) = args.program.to_str().filter(|word| diagnostic_codes::is_code(word) && !args.program.exists()) {
        return exit_code("explain", diagnostic_codes::explain(code).map(|text| stdout::print(&text)));
    }
    with_draft(&args.program, &args.connectors, &args.constants, |plan| {
        let mut text = rarog_lang::explain::explain(plan, connector_kinds::all());
        let sections = [
            ("Costs", rarog_dataflow::operators::costs::notes(plan)),
            ("On several workers", rarog_server::ordered_input::notes(plan)),
        ];
        for (title, notes) in sections.into_iter().filter(|(_, notes)| !notes.is_empty()) {
            text += &format!("{title}\n  {}\n", notes.join("\n  "));
        }
        text
    })
}

/// Draws the plan.
pub fn graph(args: &GraphArgs) -> ExitCode {
    if args.live {
        return exit_code("graph", client::with_run_fallback(client::graph, args));
    }
    if args.cluster.is_named() {
        say_line!("rarog graph: this draws a program; use --live to query a pipeline on a cluster");
        return ExitCode::from(exit::USAGE);
    }
    with_draft(
        &args.program,
        &args.connectors,
        &args.constants,
        match args.output_format() {
            GraphFormat::Ascii => graph::graph_ascii,
            GraphFormat::Dot => |plan: &Plan| graph::drawing(plan).dot(),
            GraphFormat::Mermaid => |plan: &Plan| graph::drawing(plan).mermaid(),
            GraphFormat::Svg => |plan: &Plan| graph::drawing(plan).svg(),
            GraphFormat::Json => graph::graph_json,
        },
    )
}

/// Prints a plan, with diagnostics on stderr. A plan that this build cannot run yet is still printed, with exit code 1.
fn with_draft(
    path: &Path,
    connectors: &ConnectorArgs,
    constants: &ConstantArgs,
    show: impl Fn(&Plan) -> String,
) -> ExitCode {
    let environment = program::environment(connectors, constants);
    let compiled = match environment.and_then(|given| program::compile_with(path, &given).map_err(program::usage)) {
        Ok(compiled) => compiled,
        Err(code) => return code,
    };
    say!("{}", program::render_diagnostics(&compiled.diagnostics, &compiled.sources));
    if let Some(plan) = compiled.plan.as_ref().or(compiled.draft.as_ref()) {
        if let Err(message) = program::check_connectors(connectors, &[plan]) {
            say_line!("rarog: {message}");
            return ExitCode::from(exit::USAGE);
        }
        if let Err(code) = program::check_constants(constants, &compiled.constants) {
            return code;
        }
        stdout::print(&show(plan));
    }
    ExitCode::from(if compiled.plan.is_some() { 0 } else { exit::FAILED })
}
