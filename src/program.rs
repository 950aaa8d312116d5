//! Compiles program files: applies command-line connectors and prints diagnostics.

use crate::args::ConnectorArgs;
use crate::{exit, files};
use rarog_engine::sources::with_imports;
pub use rarog_engine::sources::{Imports, embedded, embedded_as, render_diagnostics};
use rarog_lang::check::ConnectorOverride;
use rarog_lang::check::suggestion::nearest;
use rarog_lang::compile::Compiled;
use rarog_lang::diagnostic::Diagnostic;
use rarog_lang::plan::{Connector, Plan};
use rarog_runtime::wiring::ends;
pub use rarog_server::connector_urls::{connector, connector_of_url, override_of};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

/// Compiles a program and returns its plan and source, with diagnostics on stderr. `live` means that its connectors
/// will be opened.
pub fn compile(program: &Path, connectors: &ConnectorArgs, live: bool) -> Result<(Plan, Arc<str>), ExitCode> {
    let mut compiled = front_end(program, connectors)?;
    let text = compiled.sources.first().map(|source| source.text.as_str().into()).unwrap_or_default();
    let tolerated: Vec<Diagnostic> = compiled.plan.iter().filter(|_| live).flat_map(ends::tolerated).collect();
    if !tolerated.is_empty() {
        compiled.plan = None;
        compiled.diagnostics.extend(tolerated);
        compiled.diagnostics.sort_by_key(|diagnostic| diagnostic.span);
    }
    keep_first(&mut compiled.diagnostics, "W0504");
    Ok((plan(compiled)?, text))
}

/// Keeps only the first diagnostic with this code. A run reports it once, while `check` shows every occurrence.
fn keep_first(diagnostics: &mut Vec<Diagnostic>, code: &str) {
    let mut seen = false;
    diagnostics.retain(|diagnostic| diagnostic.code != code || !std::mem::replace(&mut seen, true));
}

/// Compiles a text; diagnostics go to stderr.
#[cfg(feature = "demo")]
pub fn compile_text(name: &str, text: &str, connectors: &ConnectorArgs) -> Result<Plan, ExitCode> {
    plan(front_end_on_text(name.into(), text, connectors)?)
}

fn plan(compiled: Compiled) -> Result<Plan, ExitCode> {
    if !compiled.diagnostics.is_empty() {
        say!("{}", render_diagnostics(&compiled.diagnostics, &compiled.sources));
    }
    compiled.plan.ok_or(ExitCode::from(exit::FAILED))
}

/// Runs the front end and reports read errors on stderr.
pub fn front_end(program: &Path, connectors: &ConnectorArgs) -> Result<Compiled, ExitCode> {
    let text = files::read_program(program).map_err(usage)?;
    front_end_on_text(display_name(program), &text, connectors)
}

/// Parses the `--connector` options.
pub fn connector_overrides(connectors: &ConnectorArgs) -> Result<Vec<ConnectorOverride>, String> {
    connectors.urls.iter().map(|text| override_of(text)).collect()
}

/// Returns a program's name for messages.
pub fn display_name(program: &Path) -> String {
    if files::is_stdin(program) { "<stdin>".to_string() } else { program.display().to_string() }
}

/// Runs the front end on a file, with connectors that are registered where it will run, and those of the command line.
pub fn compile_with(program: &Path, registered: &[Connector], given: &[ConnectorOverride]) -> Result<Compiled, String> {
    Ok(with_imports(display_name(program), &files::read_program(program)?, registered, given))
}

fn front_end_on_text(name: String, text: &str, connectors: &ConnectorArgs) -> Result<Compiled, ExitCode> {
    Ok(with_imports(name, text, &[], &connector_overrides(connectors).map_err(usage)?))
}

/// Checks that each `--connector` option names a connector of one of the programs.
pub fn check_connectors(connectors: &ConnectorArgs, plans: &[&Plan]) -> Result<(), String> {
    let known: Vec<&str> = plans.iter().flat_map(|plan| &plan.connectors).map(|connector| &*connector.name).collect();
    let mut names = connectors.urls.iter().filter_map(|url| url.split_once('=')).map(|(name, _)| name);
    let Some(name) = names.find(|name| !known.contains(name)) else { return Ok(()) };
    let hint = match (nearest(name, known.iter().copied()), known.as_slice()) {
        (Some(suggestion), _) => format!("did you mean {suggestion}?"),
        (None, []) => "the program uses no connectors; remove the option".into(),
        (None, known) => format!("there are {}", known.join(", ")),
    };
    Err(format!("--connector {name}: the program has no connector of this name; {hint}"))
}

fn usage(message: String) -> ExitCode {
    say_line!("rarog: {message}");
    ExitCode::from(exit::USAGE)
}
