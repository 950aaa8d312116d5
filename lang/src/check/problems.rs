//! A program's diagnostics, deduplicated and sorted by position.

use super::name_log::{NameLog, PLACEHOLDER};
use super::suggestion::did_you_mean;
use crate::diagnostic::{Diagnostic, Severity};
use crate::span::Span;
use std::collections::HashSet;

/// The maximum number of diagnostics that get a spelling suggestion.
const MAX_SUGGESTIONS: usize = 100;

/// Collects diagnostics. Duplicates with the same code and span are dropped, so an error in a `for` template is
/// reported once.
#[derive(Clone, Debug, Default)]
pub struct Problems {
    list: Vec<Diagnostic>,
    seen: HashSet<(&'static str, Span)>,
    /// Set only for editor analysis.
    pub names: Option<NameLog>,
}

impl Problems {
    pub fn with_name_log() -> Problems {
        Problems { names: Some(NameLog::default()), ..Problems::default() }
    }

    /// Records a diagnostic.
    pub fn report(&mut self, problem: Diagnostic) {
        if self.seen.insert((problem.code, problem.span)) {
            self.list.push(problem);
        }
    }

    /// Returns a `help:` line that suggests the closest name in `known`. Only the first errors get one, because
    /// comparing names is expensive.
    pub fn did_you_mean<N: AsRef<str>>(&self, name: &str, known: impl FnOnce() -> Vec<N>) -> Option<String> {
        if let Some(names) = self.names.as_ref().filter(|_| name == PLACEHOLDER) {
            names.expected.borrow_mut().extend(known().iter().map(|name| name.as_ref().to_owned()));
            return None;
        }
        if self.list.len() >= MAX_SUGGESTIONS {
            return None;
        }
        did_you_mean(name, known().iter().map(AsRef::as_ref))
    }

    /// Returns whether there are errors other than refusals.
    pub fn has_errors(&self) -> bool {
        self.list.iter().any(Diagnostic::is_fatal)
    }

    /// Returns whether the plan is complete, although this build may not support it (E0900).
    pub fn has_plan(&self) -> bool {
        self.list.iter().all(|problem| !problem.is_fatal() || problem.code == "E0900")
    }

    /// Returns the diagnostics in source order. E0900 (not supported by this build) is dropped if there are other
    /// errors.
    pub fn finish(mut self) -> Vec<Diagnostic> {
        let has_other_errors = self.list.iter().any(|p| p.severity == Severity::Error && p.code != "E0900");
        if has_other_errors {
            self.list.retain(|problem| problem.code != "E0900");
        }
        self.list.sort_by_key(|problem| (problem.span, problem.code));
        self.list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(code: &'static str, start: u32) -> Diagnostic {
        Diagnostic::new(code, Span { file: 0, start, end: start + 1 }, "x")
    }

    fn codes(problems: Problems) -> Vec<&'static str> {
        problems.finish().iter().map(|problem| problem.code).collect()
    }

    #[test]
    fn diagnostics_are_deduplicated_and_sorted() {
        let mut problems = Problems::default();
        for problem in [at("E0206", 9), at("E0301", 2), at("E0206", 9), at("E0206", 4)] {
            problems.report(problem);
        }
        assert_eq!(codes(problems), ["E0301", "E0206", "E0206"]);
    }

    #[test]
    fn other_errors_suppress_e0900() {
        let mut problems = Problems::default();
        problems.report(at("E0900", 1));
        problems.report(at("W0103", 2));
        assert_eq!(codes(problems), ["E0900", "W0103"]);
        let mut problems = Problems::default();
        problems.report(at("E0900", 1));
        problems.report(at("E0206", 2));
        assert_eq!(codes(problems), ["E0206"]);
    }
}
