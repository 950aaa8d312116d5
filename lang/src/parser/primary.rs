//! Primary and postfix expressions: literals, names, calls, members, indices, parentheses, `if` and lambdas.

use super::cursor::{Mode, ParseResult, Parser};
use super::expr::{ChainLength, Tree};
use super::message::is_reserved;
use super::notes::{Begins, Glue};
use crate::ast::{Arg, AstExpr, ExprKind, Ident, LambdaBody};
use crate::lexer::{TokenKind, number, quoted};
use crate::span::Span;
use crate::value::time::parse_timestamp_literal;

impl Parser<'_> {
    /// A primary with its members, calls and indices.
    pub(super) fn postfix(&mut self) -> ParseResult<Tree> {
        let mut tree = self.primary()?;
        let mut chain = ChainLength::new();
        loop {
            if self.ends_at_line_break() {
                return Ok(tree);
            }
            let op_span = self.token().span;
            tree = match self.kind() {
                TokenKind::Dot | TokenKind::QuestionDot if !self.is_operator() => {
                    self.link(&mut chain, op_span)?;
                    self.member(tree)?
                }
                TokenKind::OpenBracket => {
                    self.link(&mut chain, op_span)?;
                    self.index(tree)?
                }
                TokenKind::OpenParen if self.follows_name(&tree) => {
                    self.link(&mut chain, op_span)?;
                    self.call(tree)?
                }
                _ => return Ok(tree),
            };
        }
    }

    /// Returns whether the current `.` starts the next stream operator.
    fn is_operator(&self) -> bool {
        let emit_as = || {
            self.word_at(1) == "emit"
                && self.word_at(2) == "as"
                && self.kind_at(3) == TokenKind::Word
                && self.kind_at(4) == TokenKind::OpenParen
        };
        self.mode.operators
            && self.kind() == TokenKind::Dot
            && self.kind_at(1) == TokenKind::Word
            && (self.kind_at(2) == TokenKind::OpenParen || emit_as())
    }

    /// Only a bare name can be called, not one in brackets.
    fn follows_name(&self, tree: &Tree) -> bool {
        matches!(tree.expr.kind, ExprKind::Name(_)) && self.tokens[self.at - 1].kind == TokenKind::Word
    }

    fn member(&mut self, tree: Tree) -> ParseResult<Tree> {
        let dot = self.bump().span;
        let is_quoted = self.kind() == TokenKind::QuotedName;
        let name = self.field_name("a name")?;
        if is_quoted || self.kind() != TokenKind::OpenParen || self.ends_at_line_break() {
            let span = tree.expr.span.to(name.span);
            return self.raise(dot, tree.height, AstExpr { kind: ExprKind::Member(tree.expr.into(), name), span });
        }
        let (args, height) = self.args_with_height()?;
        let span = tree.expr.span.to(self.last_span());
        let kind = ExprKind::Method(tree.expr.into(), name, args);
        self.raise(dot, tree.height.max(height), AstExpr { kind, span })
    }

    fn call(&mut self, tree: Tree) -> ParseResult<Tree> {
        let name_span = tree.expr.span;
        let ExprKind::Name(name) = tree.expr.kind else { return Ok(tree) };
        let (args, height) = self.args_with_height()?;
        let kind = ExprKind::Call(Ident { name, span: name_span }, args);
        self.raise(name_span, height, AstExpr { kind, span: name_span.to(self.last_span()) })
    }

    /// `[i]`, `[a:b]`
    fn index(&mut self, tree: Tree) -> ParseResult<Tree> {
        let start = self.token().span;
        self.glue(Glue::Call);
        let (from, to) = self.bracketed(TokenKind::OpenBracket, "`[`", |p| {
            let from = if p.kind() == TokenKind::Colon { None } else { Some(p.tree()?) };
            let mut to = None;
            if p.kind() == TokenKind::Colon {
                p.glue(Glue::Tight);
                p.bump();
                to = Some(if p.kind() == TokenKind::CloseBracket { None } else { Some(p.tree()?) });
            }
            p.expect(TokenKind::CloseBracket, if to.is_some() { "`]`" } else { "`]` or `:`" })?;
            Ok((from, to))
        })?;
        let op_span = start.to(self.last_span());
        let span = tree.expr.span.to(op_span);
        let height = |part: &Option<Tree>| part.as_ref().map_or(0, |part| part.height);
        let highest = tree.height.max(height(&from)).max(to.as_ref().map_or(0, height));
        let boxed = |part: Option<Tree>| part.map(|part| Box::new(part.expr));
        let object = Box::new(tree.expr);
        let kind = match (from, to) {
            (Some(at), None) => ExprKind::Index(object, op_span, at.expr.into()),
            (from, to) => ExprKind::Slice(object, op_span, boxed(from), boxed(to.flatten())),
        };
        self.raise(op_span, highest, AstExpr { kind, span })
    }

    /// `( [arg {, arg} [,]] )`
    pub(super) fn args(&mut self) -> ParseResult<Vec<Arg>> {
        Ok(self.args_with_height()?.0)
    }

    fn args_with_height(&mut self) -> ParseResult<(Vec<Arg>, u32)> {
        self.glue(Glue::Call);
        self.bracketed(TokenKind::OpenParen, "`(`", Self::arg_list)
    }

    /// Parses arguments up to `)`, and also returns their maximum height.
    pub(super) fn arg_list(&mut self) -> ParseResult<(Vec<Arg>, u32)> {
        let mut highest = 0;
        let args = self.list(TokenKind::CloseParen, "`,` or `)`", |p| {
            let named = matches!(p.kind(), TokenKind::Word | TokenKind::QuotedName) && p.kind_at(1) == TokenKind::Colon;
            let name = if named { Some(p.field_name("a name")?) } else { None };
            if named {
                p.bump();
            }
            let value = p.tree()?;
            highest = highest.max(value.height);
            Ok(Arg { name, value: value.expr })
        })?;
        Ok((args, highest))
    }

    /// Parses a comma-separated list up to `close`, allowing a trailing comma.
    pub(super) fn list<T>(
        &mut self,
        close: TokenKind,
        separator: &str,
        mut element: impl FnMut(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<Vec<T>> {
        let mut elements = Vec::new();
        while !self.eat(close) {
            elements.push(element(self)?);
            if !self.eat(TokenKind::Comma) {
                self.expect(close, separator)?;
                break;
            }
        }
        // `Vec` reserves at least four elements, which is wasteful for typical lists.
        elements.shrink_to_fit();
        Ok(elements)
    }

    fn primary(&mut self) -> ParseResult<Tree> {
        let token = self.token();
        let written = self.token_text(&token);
        let kind = match token.kind {
            TokenKind::Int => match number::int(written).ok().and_then(|value| i64::try_from(value).ok()) {
                Some(value) => ExprKind::Int(value),
                None => return Err(self.int_out_of_range()),
            },
            TokenKind::Float => ExprKind::Float(number::float(written).unwrap_or_default()),
            TokenKind::Duration => ExprKind::Duration(number::duration(written).unwrap_or_default()),
            TokenKind::Time => ExprKind::Time(parse_timestamp_literal(&written[1..]).unwrap_or_default()),
            TokenKind::Str => ExprKind::Str(quoted::value(written).into()),
            TokenKind::Template => return self.template(),
            TokenKind::Word => return self.word_primary(),
            TokenKind::QuotedName => {
                return Ok(Tree::leaf(ExprKind::Name(self.field_name("a field")?.name), token.span));
            }
            TokenKind::OpenParen => return self.parenthesised(),
            TokenKind::OpenBracket => return self.array(),
            TokenKind::OpenBrace => return self.map(),
            _ => return Err(self.fail("an expression")),
        };
        self.bump();
        Ok(Tree::leaf(kind, token.span))
    }

    fn int_out_of_range(&mut self) -> super::cursor::Abort {
        let token = self.token();
        let fault = number::int_out_of_range(self.token_text(&token));
        self.report(crate::diagnostic::Diagnostic::new(fault.code, token.span, fault.message).help(fault.help))
    }

    fn word_primary(&mut self) -> ParseResult<Tree> {
        let token = self.token();
        let kind = match self.word() {
            "true" => ExprKind::Bool(true),
            "false" => ExprKind::Bool(false),
            "null" => ExprKind::Null,
            "if" => return self.if_expr(),
            word if is_reserved(word) || self.begins_declaration() => return Err(self.fail("an expression")),
            word => ExprKind::Name(word.into()),
        };
        self.bump();
        Ok(Tree::leaf(kind, token.span))
    }

    fn parenthesised(&mut self) -> ParseResult<Tree> {
        let start = self.token().span;
        let mut tree = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let tree = p.tree()?;
            p.expect(TokenKind::CloseParen, "`)`")?;
            Ok(tree)
        })?;
        tree.expr.span = start.to(self.last_span());
        Ok(tree)
    }

    fn array(&mut self) -> ParseResult<Tree> {
        let start = self.token().span;
        let mut highest = 0;
        let elements = self.bracketed(TokenKind::OpenBracket, "`[`", |p| {
            p.list(TokenKind::CloseBracket, "`,` or `]`", |p| {
                let tree = p.tree()?;
                highest = highest.max(tree.height);
                Ok(tree.expr)
            })
        })?;
        let span = start.to(self.last_span());
        self.raise(start, highest, AstExpr { kind: ExprKind::Array(elements), span })
    }

    fn map(&mut self) -> ParseResult<Tree> {
        let start = self.token().span;
        let mut highest = 0;
        let entries = self.bracketed(TokenKind::OpenBrace, "`{`", |p| {
            p.list(TokenKind::CloseBrace, "`,` or `}`", |p| {
                let key = p.key()?;
                p.expect(TokenKind::Colon, "`:`")?;
                let tree = p.tree()?;
                highest = highest.max(tree.height);
                Ok((key, tree.expr))
            })
        })?;
        let span = start.to(self.last_span());
        self.raise(start, highest, AstExpr { kind: ExprKind::Map(entries), span })
    }

    fn key(&mut self) -> ParseResult<Ident> {
        let token = self.token();
        if token.kind != TokenKind::Str {
            return self.field_name("a key");
        }
        self.bump();
        Ok(Ident { name: quoted::value(self.token_text(&token)).into(), span: token.span })
    }

    /// `if c then a else b`
    fn if_expr(&mut self) -> ParseResult<Tree> {
        let word = self.bump().span;
        self.enter(word)?;
        let condition = self.tree()?;
        self.if_expr_after(word, condition)
    }

    /// Parses an `if` expression from `then`. The caller has already increased the nesting depth.
    pub(super) fn if_expr_after(&mut self, word: Span, condition: Tree) -> ParseResult<Tree> {
        self.expect_word("then")?;
        let yes = self.tree()?;
        self.expect_word("else")?;
        let no = self.tree()?;
        self.leave();
        let height = condition.height.max(yes.height).max(no.height);
        let span = word.to(no.expr.span);
        let kind = ExprKind::If(condition.expr.into(), yes.expr.into(), no.expr.into());
        self.raise(word, height, AstExpr { kind, span })
    }

    /// Returns whether `x =>` or `(a, b) =>` is next.
    pub(super) fn is_lambda(&self) -> bool {
        self.is_lambda_at(0)
    }

    /// Like `is_lambda`, but `first` tokens ahead.
    pub(super) fn is_lambda_at(&self, first: usize) -> bool {
        match self.kind_at(first) {
            TokenKind::Word => self.kind_at(first + 1) == TokenKind::FatArrow,
            TokenKind::OpenParen => {
                let mut ahead = first + 1;
                while self.kind_at(ahead) == TokenKind::Word && self.kind_at(ahead + 1) == TokenKind::Comma {
                    ahead += 2;
                }
                ahead += usize::from(self.kind_at(ahead) == TokenKind::Word);
                self.kind_at(ahead) == TokenKind::CloseParen && self.kind_at(ahead + 1) == TokenKind::FatArrow
            }
            _ => false,
        }
    }

    pub(super) fn lambda(&mut self) -> ParseResult<Tree> {
        let start = self.token().span;
        let params = if self.eat(TokenKind::OpenParen) {
            self.list(TokenKind::CloseParen, "`,` or `)`", |p| p.name("a name"))?
        } else {
            vec![self.name("a name")?]
        };
        let arrow = self.expect(TokenKind::FatArrow, "`=>`")?.span;
        self.enter(arrow)?;
        let (body, height) = if self.is_block() { self.lambda_block()? } else { self.lambda_expr()? };
        self.leave();
        let span = start.to(self.last_span());
        self.raise(arrow, height, AstExpr { kind: ExprKind::Lambda(params, body.into()), span })
    }

    fn lambda_expr(&mut self) -> ParseResult<(LambdaBody, u32)> {
        let tree = self.tree()?;
        Ok((LambdaBody::Expr(tree.expr), tree.height))
    }

    /// Returns whether the `{` after `=>` starts a block. `{}` and `{key: …` are maps.
    fn is_block(&self) -> bool {
        let is_entry = matches!(self.kind_at(1), TokenKind::Word | TokenKind::QuotedName | TokenKind::Str)
            && self.kind_at(2) == TokenKind::Colon;
        self.kind() == TokenKind::OpenBrace && self.kind_at(1) != TokenKind::CloseBrace && !is_entry
    }

    /// Parses `{ stmt; stmt }`. Line breaks are significant, as in any block.
    fn lambda_block(&mut self) -> ParseResult<(LambdaBody, u32)> {
        let outer = std::mem::take(&mut self.tallest);
        self.glue(Glue::Padded);
        let statements = self.bracketed(TokenKind::OpenBrace, "`{`", |p| {
            p.mode = Mode { lines: true, operators: false };
            let mut statements = Vec::new();
            while !p.eat(TokenKind::CloseBrace) {
                p.begins(Begins::Statement);
                statements.push(p.statement()?);
                p.eat(TokenKind::Semicolon);
            }
            p.glue_at(p.at - 1, Glue::Padded);
            Ok(statements)
        })?;
        let height = std::mem::replace(&mut self.tallest, outer);
        Ok((LambdaBody::Block(statements), height))
    }
}
