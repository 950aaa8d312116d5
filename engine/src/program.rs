//! Compiled programs and their diagnostics.

use crate::sources::render_diagnostics;
use crate::{Options, SessionBuilder};
use rarog_lang::check::suggestion::unknown_name;
use rarog_lang::compile::{Compiled, constants};
use rarog_lang::connector_kind::KINDS;
use rarog_lang::diagnostic;
use rarog_lang::plan::Plan;
use rarog_lang::redaction::without_passwords;
use rarog_lang::render::SourceText;
use rarog_lang::span::Span;
use std::fmt;
use std::sync::Arc;

/// A compiled VPL program. It is cheap to clone, and can start any number of sessions.
#[derive(Clone)]
pub struct Program {
    plan: Arc<Plan>,
    warnings: Arc<[Diagnostic]>,
}

impl Program {
    /// Compiles a program, or returns all its errors.
    pub fn compile(text: impl AsRef<str>, options: &Options) -> Result<Program, CompileError> {
        let Compiled { plan, mut diagnostics, sources, constants, .. } =
            options.compile(text.as_ref(), &options.connectors, &[]);
        let kinds = || KINDS.iter().map(|kind| kind.name);
        for connector in options.connectors.iter().filter(|of| kinds().all(|kind| *kind != *of.kind)) {
            let message = format!("Options::connector: {}", unknown_name("connector kind", &connector.kind, kinds()));
            diagnostics.push(diagnostic::Diagnostic::new("E0204", Span::default(), message));
        }
        if plan.is_some()
            && let Err(message) = constants::check_names(&options.constants, &constants)
        {
            diagnostics.push(diagnostic::Diagnostic::new("E0207", Span::default(), message));
        }
        let diagnostics: Vec<_> = diagnostics.iter().map(|found| Diagnostic::new(found, &sources)).collect();
        match plan.filter(|_| !diagnostics.iter().any(Diagnostic::is_error)) {
            Some(plan) => Ok(Program { plan: Arc::new(plan), warnings: diagnostics.into() }),
            None => Err(CompileError { diagnostics }),
        }
    }

    /// Returns the compiler's warnings.
    pub fn warnings(&self) -> &[Diagnostic] {
        &self.warnings
    }

    /// Returns the names of the tables and views.
    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.plan.tables().map(|(_, name, _)| &**name)
    }

    /// Returns a builder for a new session.
    pub fn session(&self) -> SessionBuilder {
        SessionBuilder::new(self.plan.clone())
    }

    #[cfg(feature = "frames")]
    pub(crate) fn with_plan(&self, plan: Plan) -> Program {
        Program { plan: Arc::new(plan), warnings: self.warnings.clone() }
    }

    #[doc(hidden)]
    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The plan may contain passwords.
        f.debug_struct("Program").finish_non_exhaustive()
    }
}

/// The program has errors. `Display` renders them as `rarog check` does.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{}", diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct CompileError {
    diagnostics: Vec<Diagnostic>,
}

impl CompileError {
    /// Returns the errors and warnings.
    pub fn diagnostics(&self) -> &[Diagnostic] {
        &self.diagnostics
    }
}

/// An error or a warning of the compiler. `Display` renders it with its source line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// The stable code, such as `E0206` or `W0201`.
    pub code: &'static str,
    /// What is wrong.
    pub message: String,
    /// How to fix it.
    pub help: Option<String>,
    /// The name of the program or import.
    pub file: String,
    /// The line, from 1.
    pub line: usize,
    /// The column in characters, from 1.
    pub column: usize,
    rendered: String,
}

impl Diagnostic {
    pub(crate) fn new(found: &diagnostic::Diagnostic, sources: &[SourceText]) -> Diagnostic {
        let source = sources.get(usize::from(found.span.file));
        let position = source.map(|source| source.position(found.span.start));
        Diagnostic {
            code: found.code,
            message: without_passwords(&found.message),
            help: found.help.as_deref().map(without_passwords),
            file: source.map(|source| source.name.clone()).unwrap_or_default(),
            line: position.map_or(1, |position| position.line),
            column: position.map_or(1, |position| position.column),
            rendered: render_diagnostics(std::slice::from_ref(found), sources),
        }
    }

    /// Returns whether it prevents the program from running.
    pub fn is_error(&self) -> bool {
        self.code.starts_with('E')
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.rendered.trim_end())
    }
}
