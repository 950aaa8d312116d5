//! Errors and warnings about a program. docs/reference/errors.md lists their codes.

use crate::span::Span;

/// Whether a diagnostic prevents the program from running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The program is rejected.
    Error,
    /// The program runs, but may not do what the user intends.
    Warning,
}

/// An error or warning with a stable code, a source location, a message and an optional hint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// `E0206`, `W0201`, …
    pub code: &'static str,
    /// Derived from the code's first letter.
    pub severity: Severity,
    /// The source location.
    pub span: Span,
    /// What is wrong. Starts in lower case and names the offending item.
    pub message: String,
    /// How to fix it.
    pub help: Option<String>,
}

impl Diagnostic {
    /// Creates a diagnostic whose severity is derived from its code.
    pub fn new(code: &'static str, span: Span, message: impl Into<String>) -> Self {
        let severity = if code.starts_with('W') { Severity::Warning } else { Severity::Error };
        Diagnostic { code, severity, span, message: message.into(), help: None }
    }

    /// Returns whether this is an error about a program that can run, but would not do what it says (E08xx). A program
    /// that was deployed before the error existed keeps running.
    pub fn is_refusal(&self) -> bool {
        self.code.starts_with("E08")
    }

    /// Returns whether the program has no plan.
    pub fn is_fatal(&self) -> bool {
        self.severity == Severity::Error && !self.is_refusal()
    }

    /// Returns the name that its help suggests for the text at its span.
    pub fn suggestion(&self) -> Option<&str> {
        crate::suggestion::suggested(self.help.as_deref()?)
    }

    /// Adds a `help:` line.
    pub fn help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }
}
