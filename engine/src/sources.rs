//! Reads programs from disk, with their imports, schemas and models.

pub use crate::imports::{Imports, embedded, embedded_as, read_file, read_text};

use crate::Options;
use rarog_lang::check::ConnectorOverride;
use rarog_lang::compile::Compiled;
use rarog_lang::compile::constants::Constants;
use rarog_lang::diagnostic::Diagnostic;
use rarog_lang::plan::{Connector, Plan};
use rarog_lang::redaction::without_passwords;
use rarog_lang::render::{SourceText, render_human};
use rarog_lang::time_zone;
use std::path::Path;
use std::sync::Arc;

/// What a program gets from outside of its files.
#[derive(Clone, Default)]
pub struct Environment {
    /// The connectors of the cluster or the group where it will run.
    pub registered: Vec<Connector>,
    /// Those of the command line.
    pub given: Vec<ConnectorOverride>,
    pub constants: Constants,
}

/// Compiles the text of the file `name`.
pub fn with_imports(name: String, text: &str, environment: &Environment) -> Compiled {
    let mut options = Options::new().name(name).directory("");
    options.constants.clone_from(&environment.constants);
    options.compile(text, &environment.registered, &environment.given)
}

pub fn compile_file(path: &Path, environment: &Environment) -> Result<Compiled, String> {
    Ok(with_imports(path.display().to_string(), &read_file(path)?, environment))
}

/// Renders diagnostics, redacting passwords in any URLs that they quote.
pub fn render_diagnostics(diagnostics: &[Diagnostic], sources: &[SourceText]) -> String {
    without_passwords(&render_human(diagnostics, sources))
}

pub fn parse_time_zone(name: &str) -> Result<Arc<str>, String> {
    time_zone::find(name).map(|_| name.into()).ok_or_else(|| match time_zone::for_city(name) {
        Some(zone) => format!("unknown time zone; did you mean {zone}?"),
        None => "unknown time zone; use a name such as Europe/Berlin or UTC, or an offset such as +01:00".into(),
    })
}

/// Sets the zone of times without one, unless a `.from` has set it.
pub fn set_default_zone(plan: &mut Plan, zone: Option<&Arc<str>>) {
    for input in &mut plan.inputs {
        input.times.zone = input.times.zone.take().or(zone.cloned());
    }
}

/// Sets the type of the events that name none.
pub fn set_default_event(plan: &mut Plan, event: &str) -> Result<(), String> {
    let known: Vec<&str> = plan.inputs.iter().map(|input| &*input.event).collect();
    if !known.contains(&event) {
        return Err(format!("the program has no event of this name; there are {}", known.join(", ")));
    }
    plan.untyped_event = Some(event.into());
    plan.is_event_given = true;
    Ok(())
}
