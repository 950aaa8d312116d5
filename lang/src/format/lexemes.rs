//! Splits a program into tokens and comments, each with the whitespace that precedes it.

use crate::lexer::{Token, TokenKind};
use crate::parser::Annotated;
use crate::parser::expand::BOM;
use crate::parser::notes::{Begins, Glue};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LexemeKind {
    Token(TokenKind),
    /// `# …`, `// …`
    LineComment,
    /// `/* … */`
    BlockComment,
}

/// A token or comment.
#[derive(Clone, Debug)]
pub(super) struct Lexeme<'a> {
    pub text: &'a str,
    pub form: LexemeKind,
    /// The token index.
    pub token: usize,
    pub glue: Glue,
    pub begins: Begins,
    /// The number of line breaks since the previous lexeme.
    pub breaks: usize,
    /// Whether whitespace or a line break precedes it.
    pub spaced: bool,
    /// The source indentation of its line.
    pub column: usize,
    /// First byte in the source.
    pub start: usize,
}

impl Lexeme<'_> {
    pub fn is_token(&self) -> bool {
        matches!(self.form, LexemeKind::Token(_))
    }

    /// Returns whether this lexeme starts a line after `before`, regardless of chain breaks.
    pub fn begins_line(&self, before: &Lexeme) -> bool {
        let follows_comment = match before.form {
            LexemeKind::LineComment => true,
            // The indentation of a multi-line comment's last line is meaningless, so a token after it starts a new
            // line.
            LexemeKind::BlockComment => before.text.contains('\n') && self.is_token(),
            LexemeKind::Token(_) => false,
        };
        self.breaks > 0 || follows_comment
    }
}

/// Splits a program into lexemes.
pub(super) fn split<'a>(text: &'a str, annotated: &Annotated) -> Vec<Lexeme<'a>> {
    let pos = if text.starts_with(BOM) { BOM.len() } else { 0 };
    let mut splitter = Splitter { text, pos, breaks: 0, spaced: true, column: 0, lexemes: Vec::new() };
    splitter.measure();
    for (at, token) in annotated.tokens.iter().enumerate() {
        let start = token.span.start as usize;
        let end = token.span.end as usize;
        // The value of a placeholder can be several tokens; it is written once.
        if start < splitter.pos {
            continue;
        }
        splitter.comments(start);
        if token.kind == TokenKind::End {
            break;
        }
        splitter.token(at, token, annotated.notes.glue[at], annotated.notes.begins[at], end);
    }
    splitter.lexemes
}

struct Splitter<'a> {
    text: &'a str,
    pos: usize,
    breaks: usize,
    spaced: bool,
    column: usize,
    lexemes: Vec<Lexeme<'a>>,
}

impl Splitter<'_> {
    /// Records the indentation of the line that starts at the current position.
    fn measure(&mut self) {
        let rest = &self.text.as_bytes()[self.pos..];
        self.column = rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
    }

    /// Consumes the comments and whitespace before `until`.
    fn comments(&mut self, until: usize) {
        while self.pos < until {
            let rest = &self.text[self.pos..until];
            if rest.starts_with('#') || rest.starts_with("//") {
                let line_end = rest.find('\n').unwrap_or(rest.len());
                self.push(LexemeKind::LineComment, self.pos + line_end, usize::MAX, Glue::Usual, Begins::Nothing);
            } else if let Some(inner) = rest.strip_prefix("/*") {
                let length = inner.find("*/").map_or(rest.len(), |at| at + 4);
                self.push(LexemeKind::BlockComment, self.pos + length, usize::MAX, Glue::Usual, Begins::Nothing);
            } else {
                let is_break = rest.starts_with('\n');
                self.pos += rest.chars().next().map_or(1, char::len_utf8);
                self.spaced = true;
                if is_break {
                    self.breaks += 1;
                    self.measure();
                }
            }
        }
    }

    fn token(&mut self, at: usize, token: &Token, glue: Glue, begins: Begins, end: usize) {
        let halves = match token.kind {
            TokenKind::QuestionDot if glue != Glue::Usual => Some((TokenKind::Question, TokenKind::Dot)),
            TokenKind::Ge if glue == Glue::Postfix => Some((TokenKind::Gt, TokenKind::Eq)),
            _ => None,
        };
        let Some((first, second)) = halves else {
            return self.push(LexemeKind::Token(token.kind), end, at, glue, begins);
        };
        self.push(LexemeKind::Token(first), self.pos + 1, at, Glue::Postfix, Begins::Nothing);
        self.push(LexemeKind::Token(second), end, at, Glue::Apart, begins);
    }

    fn push(&mut self, form: LexemeKind, end: usize, token: usize, glue: Glue, begins: Begins) {
        let text = self.text[self.pos..end].trim_end();
        let breaks = self.breaks;
        let spaced = self.spaced;
        let column = self.column;
        let start = self.pos;
        self.lexemes.push(Lexeme { text, form, token, glue, begins, breaks, spaced, column, start });
        self.pos = end;
        self.breaks = 0;
        self.spaced = false;
        if form == LexemeKind::BlockComment && text.contains('\n') {
            let line = end - text.len() + text.rfind('\n').map_or(0, |at| at + 1);
            let rest = &self.text.as_bytes()[line..];
            self.column = rest.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        }
    }
}
