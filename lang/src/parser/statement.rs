//! Statements, bodies and indented blocks. Blocks are found by comparing indentation, as there are no indent tokens.

use super::cursor::{Abort, Mode, ParseResult, Parser};
use super::expr::Tree;
use super::notes::Begins;
use super::operator::BinaryOperator;
use crate::ast::{AstStmt, Let, LetKind, StmtKind};
use crate::diagnostic::Diagnostic;
use crate::lexer::TokenKind;
use std::cmp::Ordering;

impl Parser<'_> {
    /// Parses a colon and then an inline statement or a block. `header` is the header's first token.
    pub(super) fn body(&mut self, header: usize) -> ParseResult<Vec<AstStmt>> {
        let colon = self.expect(TokenKind::Colon, "`:`")?.span;
        self.enter(colon)?;
        let mode = Mode { lines: true, operators: false };
        let statements = self.with_mode(mode, |p| {
            if p.kind() == TokenKind::End || p.is_first_of_line() {
                p.block(header, Self::statement)
            } else {
                Ok(vec![p.statement()?])
            }
        })?;
        self.leave();
        Ok(statements)
    }

    /// Parses equally indented items that are indented more than the line of token `header`.
    pub(super) fn block<T>(
        &mut self,
        header: usize,
        mut item: impl FnMut(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<Vec<T>> {
        let outer = self.indent(self.tokens[header].line);
        let inside = if self.kind() == TokenKind::End { Some(Ordering::Less) } else { self.compare_indent(outer) };
        match inside {
            Some(Ordering::Greater) => {}
            Some(_) => return Err(self.missing_block()),
            None => return Err(self.inconsistent()),
        }
        let own = self.indent(self.token().line);
        let mut items = Vec::new();
        loop {
            self.begins(Begins::Item { header });
            items.push(item(self)?);
            let closed = matches!(
                self.kind(),
                TokenKind::End
                    | TokenKind::CloseBrace
                    | TokenKind::CloseParen
                    | TokenKind::CloseBracket
                    | TokenKind::Semicolon
                    | TokenKind::Comma
            );
            if closed {
                return Ok(items);
            }
            if !self.is_first_of_line() {
                return Err(self.fail("the end of the line"));
            }
            match self.compare_indent(own) {
                Some(Ordering::Equal) => {}
                Some(Ordering::Less)
                    if matches!(self.compare_indent(outer), Some(Ordering::Less | Ordering::Equal)) =>
                {
                    return Ok(items);
                }
                _ => return Err(self.inconsistent()),
            }
        }
    }

    fn missing_block(&mut self) -> Abort {
        let diagnostic = Diagnostic::new("E0107", self.token().span, "expected an indented block");
        self.block_problem(diagnostic.help("indent the lines that belong to the colon above, all alike"))
    }

    fn inconsistent(&mut self) -> Abort {
        let diagnostic = Diagnostic::new("E0107", self.token().span, "inconsistent indentation");
        self.block_problem(diagnostic.help("lines of one block begin with the same spaces and tabs"))
    }

    fn block_problem(&mut self, diagnostic: Diagnostic) -> Abort {
        if self.kind() == TokenKind::Error { Abort } else { self.report(diagnostic) }
    }

    /// `stmt`
    pub(super) fn statement(&mut self) -> ParseResult<AstStmt> {
        let start = self.token().span;
        let kind = self.statement_kind()?;
        Ok(AstStmt { kind, span: start.to(self.last_span()) })
    }

    fn statement_kind(&mut self) -> ParseResult<StmtKind> {
        if self.kind() == TokenKind::Word && self.kind_at(1) == TokenKind::Assign {
            let name = self.name("a name")?;
            self.bump();
            return Ok(StmtKind::Assign(name, self.whole_expr()?));
        }
        let next_is_name = self.kind_at(1) == TokenKind::Word && !matches!(self.word_at(1), "and" | "or" | "in" | "is");
        match self.word() {
            "let" | "var" | "const" if next_is_name => Ok(StmtKind::Let(self.binding()?)),
            "if" => self.if_statement(),
            "for" if next_is_name => self.for_statement(),
            "while" if !self.is_operand() => {
                let header = self.at;
                self.bump();
                let condition = self.whole_expr()?;
                Ok(StmtKind::While(condition, self.body(header)?))
            }
            "return" if !self.is_operand() => {
                self.bump();
                let value = if self.at_statement_end() { None } else { Some(self.whole_expr()?) };
                Ok(StmtKind::Return(value))
            }
            "break" | "continue" if self.is_alone() => {
                let word = self.bump();
                Ok(if self.token_text(&word) == "break" { StmtKind::Break } else { StmtKind::Continue })
            }
            "emit" if self.kind_at(1) == TokenKind::Word && self.kind_at(2) == TokenKind::OpenParen => {
                self.bump();
                let name = self.any_name("a name")?;
                Ok(StmtKind::Emit(name, self.args()?))
            }
            "elif" | "else" => Err(self.fail_with("a statement", "align it with its if")),
            _ => Ok(StmtKind::Expr(self.whole_expr()?)),
        }
    }

    /// Parses a statement's expression, and counts its height toward the enclosing lambda.
    fn whole_tree(&mut self) -> ParseResult<Tree> {
        let tree = self.tree()?;
        self.tallest = self.tallest.max(tree.height);
        Ok(tree)
    }

    fn whole_expr(&mut self) -> ParseResult<crate::ast::AstExpr> {
        Ok(self.whole_tree()?.expr)
    }

    /// Returns whether the current word is an identifier, because an infix or postfix operator follows.
    fn is_operand(&self) -> bool {
        let next = self.tokens.get(self.at + 1).filter(|next| next.line == self.token().line);
        next.is_some_and(|next| match next.kind {
            TokenKind::Minus => false,
            TokenKind::Dot | TokenKind::QuestionDot | TokenKind::DotDot | TokenKind::DotDotEq => true,
            TokenKind::Word => BinaryOperator::from_words(self.token_text(next), self.word_at(2)).is_some(),
            kind => BinaryOperator::from_symbol(kind).is_some(),
        })
    }

    /// Returns whether the current word is the whole statement.
    fn is_alone(&self) -> bool {
        let next = &self.tokens[(self.at + 1).min(self.tokens.len() - 1)];
        next.line > self.token().line
            || matches!(next.kind, TokenKind::End | TokenKind::CloseBrace | TokenKind::Semicolon)
            || matches!(self.word_at(1), "elif" | "else")
    }

    fn at_statement_end(&self) -> bool {
        self.is_first_of_line()
            || matches!(self.kind(), TokenKind::End | TokenKind::CloseBrace | TokenKind::Semicolon)
            || matches!(self.word(), "elif" | "else")
    }

    /// `let ID [: T] = expr`
    pub(super) fn binding(&mut self) -> ParseResult<Let> {
        let word = self.bump();
        let kind = match self.token_text(&word) {
            "let" => LetKind::Let,
            "var" => LetKind::Var,
            _ => LetKind::Const,
        };
        let name = self.name("a name")?;
        let ty = if self.eat(TokenKind::Colon) { Some(self.type_expr()?) } else { None };
        self.expect(TokenKind::Eq, if ty.is_some() { "`=`" } else { "`=` or `:`" })?;
        let first = self.tokens[self.at].span;
        let value = self.whole_expr()?;
        Ok(Let { kind, word: word.span, name, ty, value, written: first.to(self.last_span()) })
    }

    fn for_statement(&mut self) -> ParseResult<StmtKind> {
        let header = self.at;
        self.bump();
        let name = self.name("a name")?;
        self.expect_word("in")?;
        let over = self.whole_expr()?;
        Ok(StmtKind::For(name, over, self.body(header)?))
    }

    /// `if c: … elif c: … else: …`, or an expression that begins with `if`.
    fn if_statement(&mut self) -> ParseResult<StmtKind> {
        let header = self.at;
        let word = self.bump();
        self.enter(word.span)?;
        let condition = self.whole_tree()?;
        if self.word() == "then" {
            let tree = self.if_expr_after(word.span, condition)?;
            self.tallest = self.tallest.max(tree.height);
            return Ok(StmtKind::Expr(tree.expr));
        }
        self.leave();
        if self.kind() != TokenKind::Colon {
            return Err(self.fail("`:` or `then`"));
        }
        let mut arms = vec![(condition.expr, self.body(header)?)];
        while self.is_arm("elif", header) {
            self.begins(Begins::Arm { header });
            self.bump();
            let condition = self.whole_expr()?;
            arms.push((condition, self.body(header)?));
        }
        let mut otherwise = None;
        if self.is_arm("else", header) {
            self.begins(Begins::Arm { header });
            self.bump();
            if self.word() == "if" {
                return Err(self.fail_with("`:`", "write elif instead of else if"));
            }
            otherwise = Some(self.body(header)?);
        }
        Ok(StmtKind::If(arms, otherwise))
    }

    /// Returns whether `word` continues the `if` at token `header`, on the same line or at the same indentation.
    fn is_arm(&self, word: &str, header: usize) -> bool {
        self.word() == word
            && (!self.is_first_of_line()
                || self.compare_indent(self.indent(self.tokens[header].line)) == Some(Ordering::Equal))
    }
}
