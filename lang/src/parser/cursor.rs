//! The parser's token cursor: lookahead, consuming tokens, error reporting, and the modes that control where
//! expressions end.

use super::message::{expected, is_reserved};
use super::notes::Notes;
use crate::ast::Ident;
use crate::diagnostic::Diagnostic;
use crate::field_name;
use crate::lexer::{SourceLine, Token, TokenKind};
use crate::limits::NESTING_LEVELS;
use crate::parser::expand::{DECLARATIONS, SOFT_DECLARATIONS};
use crate::span::Span;
use std::cmp::Ordering;

/// Aborts the current declaration. The error has already been reported.
#[derive(Debug)]
pub(super) struct Abort;

/// The result of a grammar rule.
pub(super) type ParseResult<T> = Result<T, Abort>;

/// Controls what terminates an expression in the current context.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mode {
    /// Line breaks matter: in a block or a top-level `let`, outside of brackets.
    pub lines: bool,
    /// `.name(` is the next operator of the stream, outside of brackets.
    pub operators: bool,
}

/// The parser state for one file.
pub(super) struct Parser<'a> {
    /// Whether the current declaration has had an `as _`.
    pub has_blank_alias: bool,
    pub text: &'a str,
    pub tokens: Vec<Token>,
    pub lines: Vec<SourceLine>,
    pub at: usize,
    pub depth: u32,
    pub mode: Mode,
    /// The maximum expression height in the current block.
    pub tallest: u32,
    pub diagnostics: Vec<Diagnostic>,
    /// Token annotations, collected only for the formatter.
    pub notes: Option<Notes>,
}

impl<'a> Parser<'a> {
    /// The current token.
    pub fn token(&self) -> Token {
        self.tokens[self.at]
    }

    pub fn kind(&self) -> TokenKind {
        self.tokens[self.at].kind
    }

    /// Peeks at the kind of the token `ahead` positions away. Returns `End` past the last token.
    pub fn kind_at(&self, ahead: usize) -> TokenKind {
        self.tokens.get(self.at + ahead).map_or(TokenKind::End, |token| token.kind)
    }

    /// Peeks at the word `ahead` positions away. Returns an empty string for other tokens.
    pub fn word_at(&self, ahead: usize) -> &'a str {
        match self.tokens.get(self.at + ahead) {
            Some(token) if token.kind == TokenKind::Word => self.token_text(token),
            _ => "",
        }
    }

    pub fn word(&self) -> &'a str {
        self.word_at(0)
    }

    pub fn token_text(&self, token: &Token) -> &'a str {
        &self.text[token.start as usize..token.end as usize]
    }

    /// Returns the span of the previous token.
    pub fn last_span(&self) -> Span {
        self.tokens[self.at.saturating_sub(1)].span
    }

    /// Consumes the current token, unless it is `End`.
    pub fn bump(&mut self) -> Token {
        let token = self.token();
        if token.kind != TokenKind::End {
            self.at += 1;
        }
        token
    }

    /// Consumes the current token if it has this kind.
    pub fn eat(&mut self, kind: TokenKind) -> bool {
        let found = self.kind() == kind;
        if found {
            self.bump();
        }
        found
    }

    /// Consumes the current token if it is this word.
    pub fn eat_word(&mut self, word: &str) -> bool {
        let found = self.word() == word;
        if found {
            self.bump();
        }
        found
    }

    /// Splits a two-character symbol: consumes its first character and leaves a `second` token.
    pub fn eat_half(&mut self, kind: TokenKind, second: TokenKind) -> Option<Span> {
        let token = self.token();
        if token.kind != kind {
            return None;
        }
        let middle = token.span.start + 1;
        let span = Span { start: middle, ..token.span };
        self.tokens[self.at] = Token { kind: second, start: token.start + 1, span, ..token };
        Some(Span { end: middle, ..token.span })
    }

    pub fn expect(&mut self, kind: TokenKind, what: &str) -> ParseResult<Token> {
        if self.kind() == kind { Ok(self.bump()) } else { Err(self.fail(what)) }
    }

    pub fn expect_word(&mut self, word: &str) -> ParseResult<Token> {
        if self.word() == word { Ok(self.bump()) } else { Err(self.fail(&format!("`{word}`"))) }
    }

    /// Parses an identifier that is not a reserved word.
    pub fn name(&mut self, what: &str) -> ParseResult<Ident> {
        if is_reserved(self.word()) {
            let diagnostic = expected(what, &self.token(), self.text);
            return Err(self.report(diagnostic.help(format!("{} is a keyword; choose another name", self.word()))));
        }
        self.any_name(what)
    }

    /// Returns whether the current line starts a declaration. Its keyword must not be consumed as a name by an
    /// incomplete previous line.
    pub fn begins_declaration(&self) -> bool {
        let is_soft = SOFT_DECLARATIONS.contains(&self.word()) && self.kind_at(2) == TokenKind::Eq;
        let begins = (is_soft || DECLARATIONS.contains(&self.word())) && self.is_in_column_0();
        let next = self.tokens.get(self.at + 1).filter(|next| next.line == self.token().line);
        begins
            && next.is_some_and(|next| match next.kind {
                TokenKind::Str => self.word() == "import",
                TokenKind::Word => !is_reserved(self.token_text(next)),
                _ => false,
            })
    }

    /// Parses a name in a position where reserved words are allowed.
    pub fn any_name(&mut self, what: &str) -> ParseResult<Ident> {
        if self.begins_declaration() {
            return Err(self.fail(what));
        }
        let token = self.expect(TokenKind::Word, what)?;
        Ok(self.ident(&token))
    }

    /// Parses a field name: any word, or a name in backticks.
    pub fn field_name(&mut self, what: &str) -> ParseResult<Ident> {
        if self.kind() != TokenKind::QuotedName {
            return self.any_name(what);
        }
        self.quoted_field_name(what, field_name::unquoted(self.token_text(&self.token())))
    }

    /// Consumes the current token, which quotes `name`.
    pub fn quoted_field_name(&mut self, what: &str, name: &str) -> ParseResult<Ident> {
        if !field_name::is_valid(name) {
            return Err(self.fail_with(what, "a field name cannot be empty or end with a space"));
        }
        Ok(Ident { name: name.into(), span: self.bump().span })
    }

    pub fn ident(&self, token: &Token) -> Ident {
        Ident { name: self.token_text(token).into(), span: token.span }
    }

    /// Reports E0110 at the current token, unless the lexer has already reported it as invalid.
    pub fn fail(&mut self, what: &str) -> Abort {
        let token = self.token();
        if token.kind != TokenKind::Error {
            self.diagnostics.push(expected(what, &token, self.text));
        }
        Abort
    }

    /// Like `fail`, with a help message.
    pub fn fail_with(&mut self, what: &str, help: &str) -> Abort {
        let token = self.token();
        if token.kind != TokenKind::Error {
            self.diagnostics.push(expected(what, &token, self.text).help(help));
        }
        Abort
    }

    pub fn report(&mut self, diagnostic: Diagnostic) -> Abort {
        self.diagnostics.push(diagnostic);
        Abort
    }

    /// Increases the nesting depth, and reports E0108 at `span` if it exceeds the limit.
    pub fn enter(&mut self, span: Span) -> ParseResult<()> {
        if self.depth == NESTING_LEVELS {
            let message = format!("nested deeper than {NESTING_LEVELS}");
            return Err(
                self.report(Diagnostic::new("E0108", span, message).help("split it: give parts a name with let or fn"))
            );
        }
        self.depth += 1;
        Ok(())
    }

    pub fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Parses inside brackets, one nesting level deeper. Line breaks and stream operators do not end expressions there.
    pub fn bracketed<T>(
        &mut self,
        open: TokenKind,
        what: &str,
        inner: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        let at = self.at;
        let token = self.expect(open, what)?;
        self.enter(token.span)?;
        let mode = std::mem::take(&mut self.mode);
        let value = inner(self).inspect_err(|Abort| self.hint_unclosed_bracket(at))?;
        self.mode = mode;
        self.leave();
        Ok(value)
    }

    /// If parsing ran into the next declaration or the end of the file, names the unclosed bracket in the error's help.
    fn hint_unclosed_bracket(&mut self, open: usize) {
        if self.kind() != TokenKind::End && !self.begins_declaration() {
            return;
        }
        let bracket = self.token_text(&self.tokens[open]);
        let before = self.tokens[..open].last();
        let owner = before.filter(|before| before.kind == TokenKind::Word).map(|before| self.token_text(before));
        let help = match owner {
            Some(owner) => format!("the {bracket} after {owner} is not closed"),
            None => format!("a {bracket} is not closed"),
        };
        let span = self.token().span;
        let missing = self.diagnostics.last_mut().filter(|last| last.code == "E0110" && last.span == span);
        if let Some(missing) = missing.filter(|missing| missing.help.is_none()) {
            missing.help = Some(help);
        }
    }

    /// Runs `inner` in another mode.
    pub fn with_mode<T>(&mut self, mode: Mode, inner: impl FnOnce(&mut Self) -> ParseResult<T>) -> ParseResult<T> {
        let before = std::mem::replace(&mut self.mode, mode);
        let value = inner(self)?;
        self.mode = before;
        Ok(value)
    }

    /// Returns whether the current token is the first on its line.
    pub fn is_first_of_line(&self) -> bool {
        self.at == 0 || self.tokens[self.at - 1].line < self.token().line
    }

    pub fn is_in_column_0(&self) -> bool {
        self.token().start == self.lines[self.token().line as usize].start
    }

    /// Returns a line's leading spaces and tabs.
    pub fn indent(&self, line: u32) -> &'a str {
        let line = self.lines[line as usize];
        &self.text[line.start as usize..(line.start + line.indent) as usize]
    }

    /// Compares the current line's indentation with `other`. Returns `None` if they mix spaces and tabs inconsistently.
    pub fn compare_indent(&self, other: &str) -> Option<Ordering> {
        let own = self.indent(self.token().line);
        match own.len().cmp(&other.len()) {
            Ordering::Less if other.starts_with(own) => Some(Ordering::Less),
            Ordering::Equal if own == other => Some(Ordering::Equal),
            Ordering::Greater if own.starts_with(other) => Some(Ordering::Greater),
            _ => None,
        }
    }
}
