//! Compiles program files: applies command-line connectors and prints diagnostics.

use crate::args::{ConnectorArgs, ConstantArgs};
use crate::{exit, files};
use rarog_engine::sources::with_imports;
pub use rarog_engine::sources::{Environment, Imports, embedded, embedded_as, render_diagnostics};
use rarog_lang::check::suggestion::nearest;
use rarog_lang::compile::Compiled;
use rarog_lang::compile::constants::check_names;
use rarog_lang::diagnostic::Diagnostic;
use rarog_lang::plan::Plan;
use rarog_runtime::wiring::ends;
pub use rarog_server::connector_urls::{connector, connector_of_url, override_of};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

/// A program that has compiled.
pub struct CompiledFile {
    pub plan: Plan,
    pub source: Arc<str>,
    /// The names of its constants.
    pub constants: Vec<Arc<str>>,
}

/// Compiles a program, with diagnostics on stderr. `live` means that its connectors will be opened.
pub fn compile(program: &Path, environment: &Environment, live: bool) -> Result<CompiledFile, ExitCode> {
    let mut compiled = compile_with(program, environment).map_err(usage)?;
    let constants = std::mem::take(&mut compiled.constants);
    let source = compiled.sources.first().map(|source| source.text.as_str().into()).unwrap_or_default();
    let tolerated: Vec<Diagnostic> = compiled.plan.iter().filter(|_| live).flat_map(ends::tolerated).collect();
    if !tolerated.is_empty() {
        compiled.plan = None;
        compiled.diagnostics.extend(tolerated);
        compiled.diagnostics.sort_by_key(|diagnostic| diagnostic.span);
    }
    keep_first(&mut compiled.diagnostics, "W0504");
    Ok(CompiledFile { plan: plan(compiled)?, source, constants })
}

/// Keeps only the first diagnostic with this code. A run reports it once, while `check` shows every occurrence.
fn keep_first(diagnostics: &mut Vec<Diagnostic>, code: &str) {
    let mut seen = false;
    diagnostics.retain(|diagnostic| diagnostic.code != code || !std::mem::replace(&mut seen, true));
}

/// Compiles a text; diagnostics go to stderr.
#[cfg(feature = "demo")]
pub fn compile_text(name: &str, text: &str, connectors: &ConnectorArgs) -> Result<Plan, ExitCode> {
    plan(with_imports(name.into(), text, &environment(connectors, &ConstantArgs::default())?))
}

fn plan(compiled: Compiled) -> Result<Plan, ExitCode> {
    if !compiled.diagnostics.is_empty() {
        say!("{}", render_diagnostics(&compiled.diagnostics, &compiled.sources));
    }
    compiled.plan.ok_or(ExitCode::from(exit::FAILED))
}

/// Parses `--connector` and `--set`, and reports errors on stderr.
pub fn environment(connectors: &ConnectorArgs, constants: &ConstantArgs) -> Result<Environment, ExitCode> {
    let given = connectors.urls.iter().map(|text| override_of(text)).collect::<Result<_, _>>().map_err(usage)?;
    Ok(Environment { given, constants: constants.values(), registered: Vec::new() })
}

/// Returns a program's name for messages.
pub fn display_name(program: &Path) -> String {
    if files::is_stdin(program) { "<stdin>".to_string() } else { program.display().to_string() }
}

/// Runs the front end on a file.
pub fn compile_with(program: &Path, environment: &Environment) -> Result<Compiled, String> {
    Ok(with_imports(display_name(program), &files::read_program(program)?, environment))
}

/// Checks that each `--set` option names one of the `declared` constants, and reports an error on stderr.
pub fn check_constants(given: &ConstantArgs, declared: &[Arc<str>]) -> Result<(), ExitCode> {
    check_names(&given.values(), declared).map_err(|cause| usage(format!("--set: {cause}")))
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

pub fn usage(message: String) -> ExitCode {
    say_line!("rarog: {message}");
    ExitCode::from(exit::USAGE)
}
