//! Comments in a program with inlined imports that say where its lines were written.
//!
//! ```text
//! #@ line 1 of units.vpl
//! const LIMIT = 8.0
//! #@ line 3
//! ```
//! Only deployed programs are read this way, since for any other program the text itself is what its user sees.

use crate::types::DiagnosticView;
use rarog_lang::embedded::abbreviated;
use rarog_lang::plan::Plan;

const PREFIX: &str = "#@ line ";

/// Says where the line after it was written.
pub struct LineMark<'t> {
    pub line: usize,
    /// `None` for the program itself.
    pub file: Option<&'t str>,
}

impl<'t> LineMark<'t> {
    /// Appends the mark as a line of its own.
    pub fn write(&self, text: &mut String) {
        let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
        let file = self.file.map(|file| format!(" of {}", file.replace('\n', " "))).unwrap_or_default();
        *text += &format!("{separator}{PREFIX}{}{file}\n", self.line);
    }

    fn parse(line: &'t str) -> Option<LineMark<'t>> {
        let place = line.strip_prefix(PREFIX)?.trim_end();
        let (line, file) = place.split_once(" of ").map_or((place, None), |(line, file)| (line, Some(file)));
        Some(LineMark { line: line.parse().ok()?, file })
    }
}

/// Removes the marks from a program that is going to be edited.
pub fn without_marks(text: &str) -> String {
    text.split_inclusive('\n').filter(|line| LineMark::parse(line).is_none()).collect()
}

/// Returns a program as diffs show it: without marks, and with embedded files abbreviated.
pub fn for_diff(text: &str) -> String {
    abbreviated(&without_marks(text))
}

/// The marks of a program, each with the number of the line after it.
pub struct LineMarks<'t>(Vec<(usize, LineMark<'t>)>);

impl<'t> LineMarks<'t> {
    pub fn of(text: &'t str) -> LineMarks<'t> {
        LineMarks((2..).zip(text.lines()).filter_map(|(next, line)| Some((next, LineMark::parse(line)?))).collect())
    }

    fn origin(&self, line: usize) -> LineMark<'t> {
        match self.0[..self.0.partition_point(|(first, _)| *first <= line)].last() {
            Some((first, mark)) => LineMark { line: mark.line.saturating_add(line - first), file: mark.file },
            None => LineMark { line, file: None },
        }
    }

    pub fn relocate_operators(&self, plan: &mut Plan) {
        for written in plan.written.iter_mut().flatten() {
            let origin = self.origin(written.line as usize);
            written.line = origin.line as u32;
            written.file = origin.file.map(String::from);
        }
    }

    pub fn relocated(&self, mut problems: Vec<DiagnosticView>) -> Vec<DiagnosticView> {
        for problem in &mut problems {
            let origin = self.origin(problem.line);
            problem.line = origin.line;
            if let Some(file) = origin.file {
                problem.message = format!("in {file}: {}", problem.message);
            }
        }
        problems
    }
}
