//! Editor support: diagnostics despite syntax errors, completion, and the definition and type of each name.
//!
//! The whole program is checked again for every request.

mod completion;
mod symbols;

pub use completion::{Completion, CompletionKind, complete, word_before};
pub use symbols::{RenameError, Symbol};

use crate::ast::{Ident, Item};
use crate::check::name_log::NameLog;
use crate::check::problems::Problems;
use crate::compile::import::{self, Loaded};
use crate::compile::{CompileOptions, check_loaded};
use crate::diagnostic::{Diagnostic, Severity};
use crate::field_name;
use crate::parser::expand::{DECLARATIONS, SOFT_DECLARATIONS};
use crate::plan::Plan;
use crate::render::SourceText;
use crate::span::Span;
use std::collections::{BTreeSet, HashSet};

pub struct Analysis {
    /// In source order.
    pub diagnostics: Vec<Diagnostic>,
    /// Indexed by file number.
    pub sources: Vec<SourceText>,
    /// Set if there is no error.
    pub plan: Option<Plan>,
    loaded: Loaded,
    names: NameLog,
}

/// Checks the declarations that have no syntax error.
pub fn analyze(text: &str, options: &CompileOptions) -> Analysis {
    let mut loaded = import::load(text, options);
    let sources = std::mem::take(&mut loaded.sources);
    let (plan, mut problems) = check_loaded(&loaded, &sources, options, Problems::with_name_log());
    let names = problems.names.take().unwrap_or_default();
    let mut analysis = Analysis { diagnostics: problems.finish(), sources, plan: None, loaded, names };
    analysis.drop_follow_on_errors();
    if analysis.diagnostics.iter().all(|problem| problem.severity == Severity::Warning) {
        analysis.plan = plan;
    }
    analysis
}

impl Analysis {
    pub fn text(&self, span: Span) -> &str {
        let source = self.sources.get(usize::from(span.file));
        source.and_then(|source| source.text.get(span.start as usize..span.end as usize)).unwrap_or_default()
    }

    /// Returns the names of the program's own declarations, in source order.
    pub fn declarations(&self) -> BTreeSet<Span> {
        let names = self.loaded.items().into_iter().filter_map(declared_name);
        names.map(|name| name.span).filter(|span| span.file == 0).collect()
    }

    /// Returns the text that would fix a diagnostic in place of the name at its span.
    pub fn fix<'d>(&self, diagnostic: &'d Diagnostic) -> Option<&'d str> {
        let name = diagnostic.suggestion().filter(|_| is_name(self.text(diagnostic.span)))?;
        if field_name::written(name) == name {
            return Some(name);
        }
        // The help shows the name in backticks.
        diagnostic.help.as_deref()?.trim_start_matches(|ch| ch != '`').strip_suffix('?')
    }

    /// A declaration with a syntax error is missing from the tree, so its name seems unknown and its inputs unused.
    fn drop_follow_on_errors(&mut self) {
        if self.loaded.diagnostics.is_empty() {
            return;
        }
        let items = self.loaded.items();
        let parsed: HashSet<&str> = items.iter().filter_map(|item| Some(&*declared_name(item)?.name)).collect();
        let lines = self.sources.iter().flat_map(|source| source.text.lines());
        let broken: HashSet<&str> = lines.filter_map(name_in_line).filter(|name| !parsed.contains(name)).collect();
        let follows = |problem: &Diagnostic| {
            let is_unused = matches!(problem.code, "W0202" | "W0203") && !broken.is_empty();
            !self.loaded.diagnostics.contains(problem) && (is_unused || broken.contains(self.text(problem.span)))
        };
        self.diagnostics = self.diagnostics.iter().filter(|problem| !follows(problem)).cloned().collect();
    }
}

fn is_name_char(ch: char) -> bool {
    ch.is_ascii_alphanumeric() || ch == '_'
}

/// Returns whether `text` is a word, or a name in backticks.
fn is_name(text: &str) -> bool {
    let inner = field_name::unquoted(text);
    if inner != text {
        return field_name::is_valid(inner) && !inner.contains(['`', '\n']);
    }
    text.starts_with(|first: char| !first.is_ascii_digit()) && text.chars().all(is_name_char)
}

/// Returns the name that a line declares.
fn name_in_line(line: &str) -> Option<&str> {
    let (keyword, rest) = line.split_once(' ')?;
    let is_keyword = DECLARATIONS.contains(&keyword) || SOFT_DECLARATIONS.contains(&keyword);
    rest.trim_start().split(|ch| !is_name_char(ch)).next().filter(|_| is_keyword)
}

fn declared_name(item: &Item) -> Option<&Ident> {
    Some(match item {
        Item::Event(of) => &of.name,
        Item::Type(of) => &of.name,
        Item::Stream(of) => &of.name,
        Item::Pattern(of) => &of.name,
        Item::Connector(of) => &of.name,
        Item::Context(of) => &of.name,
        Item::Fn(of) => &of.name,
        Item::Global(of) => &of.name,
        Item::Import(_) | Item::Config(_) => return None,
    })
}

#[cfg(test)]
mod tests;
