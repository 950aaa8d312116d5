//! Parses the expressions in a text template. The template is one token, so each expression gets its own parser.

use super::cursor::{Abort, ParseResult, Parser};
use super::expr::{ChainLength, Tree};
use crate::ast::{AstExpr, ExprKind};
use crate::lexer::template::{self, TemplateSegment};
use crate::lexer::{OriginMap, Token, TokenKind, lex};
use crate::span::Span;
use std::ops::Range;

impl Parser<'_> {
    pub(super) fn template(&mut self) -> ParseResult<Tree> {
        let token = self.bump();
        let (segments, _) = template::scan(self.token_text(&token)).expect("the lexer has accepted it");
        self.enter(token.span)?;
        let mut parts = Vec::new();
        let mut highest = 0;
        let mut chain = ChainLength::new();
        for segment in segments {
            self.link(&mut chain, token.span)?;
            let tree = match segment {
                TemplateSegment::Text(text) => Tree::leaf(ExprKind::Str(text.into()), token.span),
                TemplateSegment::Expr(range) => self.embedded(&token, range)?,
            };
            highest = highest.max(tree.height);
            parts.push(tree.expr);
        }
        self.leave();
        // The checker turns the parts into a chain of concatenations.
        let height = highest + parts.len() as u32;
        self.raise(token.span, height, AstExpr { kind: ExprKind::Template(parts), span: token.span })
    }

    /// Parses the expression in `range` of a template, and its closing brace.
    fn embedded(&mut self, token: &Token, range: Range<usize>) -> ParseResult<Tree> {
        let text = &self.token_text(token)[range.start..=range.end];
        // After a `for` has replaced a placeholder, offsets in the token differ from those in the program.
        let is_verbatim = token.span.end - token.span.start == token.end - token.start;
        let start = token.span.start + range.start as u32;
        let map_span = |span: Span| {
            if is_verbatim { Span { start: start + span.start, end: start + span.end, ..span } } else { token.span }
        };
        let mut lexical = Vec::new();
        let mut lexed = lex(text, &OriginMap::identity(token.span.file, text.len() as u32), &mut lexical);
        for token in &mut lexed.tokens {
            token.span = map_span(token.span);
        }
        for diagnostic in &mut lexical {
            diagnostic.span = map_span(diagnostic.span);
        }
        let mut parser = Parser { depth: self.depth, diagnostics: lexical, ..Parser::new(text, lexed) };
        let tree = parser.tree().and_then(|tree| match parser.kind() {
            TokenKind::CloseBrace => Ok(tree),
            _ => Err(parser.fail_with("`}`", "there are no format specifiers; use a function, such as round(t, 1)")),
        });
        let is_valid = parser.diagnostics.is_empty();
        self.diagnostics.append(&mut parser.diagnostics);
        if is_valid { tree } else { Err(Abort) }
    }
}
