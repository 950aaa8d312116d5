//! The source formatter for `rarog fmt`.
//!
//! ```text
//! text ─► tokens and comments (lexemes) ─► line breaks (chains) ─► indentation and spacing (layout) ─► text
//! ```
//! It changes only whitespace: all tokens and comments are preserved, `for` templates are not expanded, and the result
//! parses to the same tree. The author's line breaks are kept, except that a long operator chain gets one operator per
//! line. Formatting is idempotent.

mod chains;
mod layout;
mod lexemes;
mod meaning;
mod spacing;

use crate::diagnostic::{Diagnostic, Severity};
use crate::lexer::with_line_feeds;
use crate::limits::PROGRAM_BYTES;
use crate::parser::{annotate, parse};

/// The width of one indentation level.
const INDENT_COLUMNS: usize = 4;

/// The line width above which each operator gets its own line.
const LINE_COLUMNS: usize = 100;

/// The maximum number of operators on one line.
const OPERATORS_IN_LINE: usize = 3;

/// Formats a program, or returns all its errors.
///
/// ```
/// let text = "stream  S=E .where( a>1 )\n .emit(a:a)";
/// assert_eq!(rarog_lang::format::format(text).unwrap(), "stream S = E\n    .where(a > 1)\n    .emit(a: a)\n");
/// ```
pub fn format(text: &str) -> Result<String, Vec<Diagnostic>> {
    let text = &*with_line_feeds(text);
    let (program, diagnostics) = parse(text, 0);
    if diagnostics.iter().any(|diagnostic| diagnostic.severity == Severity::Error) {
        return Err(diagnostics);
    }
    let Some(annotated) = annotate(text) else { return Ok(text.into()) };
    let lexemes = lexemes::split(text, &annotated);
    let breaks = chains::breaks(&lexemes);
    let formatted = layout::lay_out(&lexemes, &breaks, &annotated.templates, annotated.tokens.len());
    let (again, problems) = parse(&formatted, 0);
    // A formatter bug must never change the meaning of a program.
    let same = problems.is_empty() && meaning::fingerprint(&again) == meaning::fingerprint(&program);
    debug_assert!(
        same || formatted.len() > PROGRAM_BYTES || with_line_feeds(&formatted) != formatted,
        "formatting changed the meaning: {text:?} is not {formatted:?}"
    );
    Ok(if same { formatted } else { text.into() })
}
