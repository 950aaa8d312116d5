//! A recursive descent parser over the tokens of the expanded text.
//!
//! ```text
//! text ─► expand ─► lex ─► declarations ┬► streams ─► patterns ┬► expressions ─► operators, primaries
//!                                       └► statements ─────────┘
//! ```
//! It reports all errors in one pass, recovering at the next declaration. Recursion is limited to
//! [`NESTING_LEVELS`](crate::limits::NESTING_LEVELS) brackets, and the running time is linear.

mod cursor;
mod declaration;
pub mod expand;
mod expr;
pub(crate) mod message;
pub(crate) mod notes;
mod operator;
mod pattern;
mod primary;
mod statement;
mod stream;
mod template;
mod types;

use crate::ast::{Let, Program};
use crate::diagnostic::Diagnostic;
use crate::lexer::{OriginMap, Token, TokenKind, TokenStream, lex, with_line_feeds};
use crate::limits::PROGRAM_BYTES;
use crate::span::Span;
use cursor::{Mode, Parser};
use expand::{DECLARATIONS, expand, expand_once};
use notes::{Begins, Glue, Notes};
use std::ops::Range;

/// Parses a program. `file` is its file number in spans. If there are errors, the tree still holds the valid
/// declarations.
pub fn parse(text: &str, file: u16) -> (Program, Vec<Diagnostic>) {
    if text.len() > PROGRAM_BYTES {
        let start = Span { file, start: 0, end: 0 };
        let message = format!("the program is larger than {} MiB", PROGRAM_BYTES >> 20);
        let diagnostic =
            Diagnostic::new("E0109", start, message).help("split it into several pipelines, or repeat parts by for");
        return (Program::default(), vec![diagnostic]);
    }
    let text = &*with_line_feeds(text);
    let mut syntax = Vec::new();
    let expanded = expand(text, file, &mut syntax);
    let mut lexical = Vec::new();
    let lexed = lex(&expanded.text, &expanded.origin, &mut lexical);
    let mut parser = Parser::new(&expanded.text, lexed);
    let program = parser.program();
    syntax.append(&mut parser.diagnostics);
    (program, merge_diagnostics(text, lexical, syntax))
}

/// The `let`, `var` or `const` at the beginning of a text, if it has no error.
pub(crate) fn first_global(text: &str) -> Option<Let> {
    let mut lexical = Vec::new();
    let lexed = lex(text, &OriginMap::identity(0, text.len() as u32), &mut lexical);
    let mut parser = Parser::new(text, lexed);
    parser.mode = Mode { lines: true, operators: false };
    parser.binding().ok()
}

/// A program's tokens with annotations for the formatter. Templates are expanded exactly once.
pub(crate) struct Annotated {
    /// All tokens; the last one is the end.
    pub tokens: Vec<Token>,
    /// One per token.
    pub notes: Notes,
    /// The source byte ranges of the template bodies.
    pub templates: Vec<Range<usize>>,
}

/// Parses a program for the formatter. Returns `None` on any error, even in a template with zero iterations.
pub(crate) fn annotate(text: &str) -> Option<Annotated> {
    let mut problems = Vec::new();
    let (expanded, templates) = expand_once(text, &mut problems);
    let lexed = lex(&expanded.text, &expanded.origin, &mut problems);
    let tokens = lexed.tokens.clone();
    let mut parser = Parser::new(&expanded.text, lexed);
    parser.notes = Some(Notes::new(tokens.len()));
    parser.program();
    let notes = parser.notes.take()?;
    (problems.is_empty() && parser.diagnostics.is_empty()).then_some(Annotated { tokens, notes, templates })
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, lexed: TokenStream) -> Parser<'a> {
        Parser {
            text,
            tokens: lexed.tokens,
            has_blank_alias: false,
            lines: lexed.lines,
            at: 0,
            depth: 0,
            mode: Mode::default(),
            tallest: 0,
            diagnostics: Vec::new(),
            notes: None,
        }
    }

    /// Parses all declarations. Syntax errors are suppressed in a declaration that has a lexical error.
    fn program(&mut self) -> Program {
        let mut items = Vec::new();
        while self.kind() != TokenKind::End {
            let begin = self.at;
            self.begins(Begins::Declaration);
            if self.notes.is_some() && self.word() == "for" {
                self.skip_template_header();
                continue;
            }
            let known = self.diagnostics.len();
            match self.item() {
                Ok(item) => items.push(item),
                Err(cursor::Abort) => {
                    self.resume(begin + 1);
                    if self.tokens[begin..self.at].iter().any(|token| token.kind == TokenKind::Error) {
                        self.diagnostics.truncate(known);
                    }
                }
            }
        }
        Program { items }
    }

    /// Skips an already validated `for v in a..b:`, which only the formatter's input still contains.
    fn skip_template_header(&mut self) {
        while !matches!(self.kind(), TokenKind::Colon | TokenKind::End) {
            match self.kind() {
                TokenKind::DotDot | TokenKind::DotDotEq => self.glue(Glue::Tight),
                TokenKind::Minus => self.glue(Glue::Prefix),
                _ => {}
            }
            self.bump();
        }
        self.bump();
    }

    /// Recovers at the next declaration in column 0, at or after token `from`. This may be on the line of the error.
    fn resume(&mut self, from: usize) {
        self.depth = 0;
        self.mode = Mode::default();
        self.at = self.at.max(from).min(self.tokens.len() - 1);
        let problem = self.at;
        while self.at > from && !self.is_first_of_line() {
            self.at -= 1;
        }
        if self.at < from || !self.begins_declaration() {
            self.at = problem;
        }
        let begins = |p: &Self| {
            DECLARATIONS.contains(&p.word()) || p.begins_declaration() || matches!(p.word(), "if" | "for" | "while")
        };
        while self.kind() != TokenKind::End && !(begins(self) && self.is_in_column_0()) {
            self.at += 1;
        }
    }
}

/// Sorts and deduplicates the diagnostics, and drops syntax errors on lines with a lexical error.
fn merge_diagnostics(text: &str, mut lexical: Vec<Diagnostic>, mut syntax: Vec<Diagnostic>) -> Vec<Diagnostic> {
    let sort_key = |diagnostic: &Diagnostic| (diagnostic.span.start, diagnostic.span.end, diagnostic.code);
    lexical.sort_by_key(sort_key);
    syntax.sort_by_key(sort_key);
    if !lexical.is_empty() && !syntax.is_empty() {
        let starts: Vec<usize> =
            text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n').map(|(at, _)| at + 1).collect();
        let line = |diagnostic: &Diagnostic| starts.partition_point(|start| *start <= diagnostic.span.start as usize);
        let lexical_lines: Vec<usize> = lexical.iter().map(line).collect();
        syntax.retain(|diagnostic| lexical_lines.binary_search(&line(diagnostic)).is_err());
    }
    let mut all = lexical;
    all.append(&mut syntax);
    all.sort_by_key(sort_key);
    all.dedup_by_key(|diagnostic| (diagnostic.code, diagnostic.span));
    all
}
