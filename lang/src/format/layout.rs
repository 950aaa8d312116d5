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
use super::lexemes::{Lexeme, LexemeKind};
use super::spacing::spaces_between;
use crate::lexer::TokenKind;
use crate::parser::notes::Begins;
use std::ops::Range;

/// Renders the lexemes, keeping the source's line breaks and adding those in `breaks`.
pub(super) fn lay_out(lexemes: &[Lexeme], breaks: &[bool], templates: &[Range<usize>], tokens: usize) -> String {
    let mut layout = Formatter {
        lexemes,
        templates,
        out: String::new(),
        line_indent: 0,
        indents: vec![0; tokens],
        columns: vec![0; tokens],
        contexts: vec![BracketContext { content: 0, closing: 0, base: Some(0) }],
        next_token: next_tokens(lexemes),
        next_template: 0,
        open_templates: Vec::new(),
        declaration_depth: 0,
    };
    for (at, lexeme) in lexemes.iter().enumerate() {
        if at == 0 {
            layout.indent_line(at);
        } else if breaks[at] || lexeme.begins_line(&lexemes[at - 1]) {
            layout.break_line(at);
        } else {
            layout.pad(spaces_between(&lexemes[at - 1], lexeme));
        }
        layout.write(lexeme);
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
    lexemes: &'a [Lexeme<'a>],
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
        let lexeme = &self.lexemes[at];
        self.out.push('\n');
        if lexeme.breaks > 1 {
            self.out.push('\n');
        }
        self.indent_line(at);
    }

    fn indent_line(&mut self, at: usize) {
        let lexeme = &self.lexemes[at];
        self.line_indent = if lexeme.is_token() { self.indent(lexeme) } else { self.comment_indent(at) };
        self.pad(self.line_indent);
    }

    /// Indents a comment like the following code or, if it was indented further than that, like the preceding code.
    fn comment_indent(&mut self, at: usize) -> usize {
        let (column, next) = match self.next_token[at].map(|next| &self.lexemes[next]) {
            Some(next) => (next.column, self.indent(next)),
            None => (0, 0),
        };
        let before = self.contexts.last().map_or(0, |context| context.base.unwrap_or(context.content));
        if column >= self.lexemes[at].column { next } else { next.max(before) }
    }

    /// The indentation of a line that begins with this token.
    fn indent(&mut self, lexeme: &Lexeme) -> usize {
        let depth = self.template_depth(lexeme.start);
        let context = self.contexts.last().expect("the outermost context stays");
        match lexeme.begins {
            Begins::Declaration => depth * INDENT_COLUMNS,
            // This line continues the last iteration of a template that has ended. Indenting it would move it into the
            // template.
            _ if depth < self.declaration_depth => depth * INDENT_COLUMNS,
            Begins::Item { header } => self.indents[header] + INDENT_COLUMNS,
            Begins::Arm { header } => self.indents[header],
            Begins::Statement => context.content,
            Begins::Skipped { header, first } => {
                let deeper = lexeme.column.saturating_sub(self.columns[first]);
                self.indents[header] + INDENT_COLUMNS + deeper
            }
            _ if is_closing(lexeme) => context.closing,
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

    fn pad(&mut self, spaces: usize) {
        self.out.extend(std::iter::repeat_n(' ', spaces));
    }

    fn write(&mut self, lexeme: &Lexeme) {
        match lexeme.form {
            LexemeKind::BlockComment => {
                self.out.extend(lexeme.text.split_inclusive('\n').map(|line| line.replace("\r\n", "\n")))
            }
            _ => self.out.push_str(lexeme.text),
        }
        let LexemeKind::Token(kind) = lexeme.form else { return };
        self.indents[lexeme.token] = self.line_indent;
        self.columns[lexeme.token] = lexeme.column;
        if lexeme.begins == Begins::Declaration {
            self.declaration_depth = self.template_depth(lexeme.start);
        }
        if matches!(
            lexeme.begins,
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

fn next_tokens(lexemes: &[Lexeme]) -> Vec<Option<usize>> {
    let mut next = vec![None; lexemes.len()];
    let mut last = None;
    for (at, lexeme) in lexemes.iter().enumerate().rev() {
        last = if lexeme.is_token() { Some(at) } else { last };
        next[at] = last;
    }
    next
}

fn is_closing(lexeme: &Lexeme) -> bool {
    matches!(lexeme.form, LexemeKind::Token(TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace))
}
