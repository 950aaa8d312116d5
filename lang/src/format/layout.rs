//! Renders lexemes as text, with indentation and spacing.
//!
//! ```text
//! stream S = E                 a declaration: one level per enclosing template
//!     .emit(                   a continuation line: one level deeper than its statement
//!         a: f(x => {          in brackets: one level deeper than the opening line
//!             if x:            a statement in braces
//!                 return 1     in a block: one level deeper than the header
//!         }),
//!     )                        a closing bracket: aligned with the opening line
//! ```

use super::INDENT_COLUMNS;
use super::pieces::{Piece, PieceKind};
use super::spacing::blanks;
use crate::lexer::TokenKind;
use crate::parser::notes::Begins;
use std::ops::Range;

/// Renders the lexemes, keeping the source's line breaks and adding those in `breaks`.
pub(super) fn lay_out(pieces: &[Piece], breaks: &[bool], templates: &[Range<usize>], tokens: usize) -> String {
    let mut layout = Formatter {
        pieces,
        templates,
        out: String::new(),
        line_indent: 0,
        indents: vec![0; tokens],
        columns: vec![0; tokens],
        contexts: vec![BracketContext { content: 0, closing: 0, base: Some(0) }],
        next_token: next_tokens(pieces),
        next_template: 0,
        open_templates: Vec::new(),
        declaration_depth: 0,
    };
    for (at, piece) in pieces.iter().enumerate() {
        if at == 0 {
            layout.indent_line(at);
        } else if breaks[at] || piece.begins_line(&pieces[at - 1]) {
            layout.break_line(at);
        } else {
            layout.pad(blanks(&pieces[at - 1], piece));
        }
        layout.write(piece);
    }
    if !layout.out.is_empty() {
        layout.out.push('\n');
    }
    layout.out
}

/// An open bracket, or the top level.
struct BracketContext {
    /// The indentation of the enclosed lines.
    content: usize,
    /// Indentation of the closing bracket.
    closing: usize,
    /// The indentation of the current statement, if any.
    base: Option<usize>,
}

struct Formatter<'a> {
    pieces: &'a [Piece<'a>],
    templates: &'a [Range<usize>],
    out: String,
    /// Indentation of the current line.
    line_indent: usize,
    /// The output indentation of each token's line.
    indents: Vec<usize>,
    /// The source indentation of each token's line.
    columns: Vec<usize>,
    /// Innermost last.
    contexts: Vec<BracketContext>,
    /// For each lexeme, the first token at or after it.
    next_token: Vec<Option<usize>>,
    /// The next template to enter.
    next_template: usize,
    /// The end offsets of the enclosing templates.
    open_templates: Vec<usize>,
    /// The template depth at the start of the current declaration.
    declaration_depth: usize,
}

impl Formatter<'_> {
    fn break_line(&mut self, at: usize) {
        let piece = &self.pieces[at];
        self.out.push('\n');
        if piece.breaks > 1 {
            self.out.push('\n');
        }
        self.indent_line(at);
    }

    fn indent_line(&mut self, at: usize) {
        let piece = &self.pieces[at];
        self.line_indent = if piece.is_token() { self.indent(piece) } else { self.comment_indent(at) };
        self.pad(self.line_indent);
    }

    /// Indents a comment like the following code or, if it was indented further than that, like the preceding code.
    fn comment_indent(&mut self, at: usize) -> usize {
        let (column, next) = match self.next_token[at].map(|next| &self.pieces[next]) {
            Some(next) => (next.column, self.indent(next)),
            None => (0, 0),
        };
        let before = self.contexts.last().map_or(0, |context| context.base.unwrap_or(context.content));
        if column >= self.pieces[at].column { next } else { next.max(before) }
    }

    /// The indentation of a line that begins with this token.
    fn indent(&mut self, piece: &Piece) -> usize {
        let depth = self.template_depth(piece.start);
        let context = self.contexts.last().expect("the outermost context stays");
        match piece.begins {
            Begins::Declaration => depth * INDENT_COLUMNS,
            // This line continues the last iteration of a template that has ended. Indenting it would move it into the
            // template.
            _ if depth < self.declaration_depth => depth * INDENT_COLUMNS,
            Begins::Item { header } => self.indents[header] + INDENT_COLUMNS,
            Begins::Arm { header } => self.indents[header],
            Begins::Statement => context.content,
            Begins::Skipped { header, first } => {
                let deeper = piece.column.saturating_sub(self.columns[first]);
                self.indents[header] + INDENT_COLUMNS + deeper
            }
            _ if is_closing(piece) => context.closing,
            _ => context.base.map_or(context.content, |base| base + INDENT_COLUMNS),
        }
    }

    /// Returns the number of templates that enclose an offset. Offsets must not decrease.
    fn template_depth(&mut self, start: usize) -> usize {
        while let Some(template) = self.templates.get(self.next_template).filter(|template| template.start <= start) {
            self.next_template += 1;
            self.open_templates.push(template.end);
        }
        self.open_templates.retain(|end| *end > start);
        self.open_templates.len()
    }

    fn pad(&mut self, blanks: usize) {
        self.out.extend(std::iter::repeat_n(' ', blanks));
    }

    fn write(&mut self, piece: &Piece) {
        match piece.form {
            PieceKind::BlockComment => {
                self.out.extend(piece.text.split_inclusive('\n').map(|line| line.replace("\r\n", "\n")))
            }
            _ => self.out.push_str(piece.text),
        }
        let PieceKind::Token(kind) = piece.form else { return };
        self.indents[piece.token] = self.line_indent;
        self.columns[piece.token] = piece.column;
        if piece.begins == Begins::Declaration {
            self.declaration_depth = self.template_depth(piece.start);
        }
        if matches!(
            piece.begins,
            Begins::Declaration | Begins::Item { .. } | Begins::Arm { .. } | Begins::Statement | Begins::Skipped { .. }
        ) && let Some(context) = self.contexts.last_mut()
        {
            context.base = Some(self.line_indent);
        }
        match kind {
            TokenKind::OpenParen | TokenKind::OpenBracket | TokenKind::OpenBrace => {
                let closing = self.line_indent;
                self.contexts.push(BracketContext { content: closing + INDENT_COLUMNS, closing, base: None });
            }
            TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace if self.contexts.len() > 1 => {
                self.contexts.pop();
            }
            _ => {}
        }
    }
}

fn next_tokens(pieces: &[Piece]) -> Vec<Option<usize>> {
    let mut next = vec![None; pieces.len()];
    let mut last = None;
    for (at, piece) in pieces.iter().enumerate().rev() {
        last = if piece.is_token() { Some(at) } else { last };
        next[at] = last;
    }
    next
}

fn is_closing(piece: &Piece) -> bool {
    matches!(piece.form, PieceKind::Token(TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace))
}
