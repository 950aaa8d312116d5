//! Expressions, by precedence climbing: one loop for all binary operators, so that a bracket costs few stack frames.
//!
//! Every rule also returns the height of its tree, which bounds the recursion depth of later passes.

use super::cursor::{Mode, ParseResult, Parser};
use super::message::is_reserved;
use super::notes::Glue;
use super::operator::{BinaryOperator, OperatorForm, level};
use crate::ast::{AstExpr, BinOp, ExprKind, UnOp};
use crate::diagnostic::Diagnostic;
use crate::lexer::{TokenKind, number};
use crate::limits::{CHAIN_LINKS, TREE_LEVELS};
use crate::span::Span;

/// An expression and the height of its tree.
#[derive(Debug)]
pub(super) struct Tree {
    pub expr: AstExpr,
    pub height: u32,
}

impl Tree {
    pub fn leaf(kind: ExprKind, span: Span) -> Tree {
        Tree { expr: AstExpr { kind, span }, height: 1 }
    }
}

/// Counts the links of one chain.
pub(super) struct ChainLength {
    links: u32,
}

impl Parser<'_> {
    /// `expr`
    pub(super) fn expr(&mut self) -> ParseResult<AstExpr> {
        Ok(self.tree()?.expr)
    }

    /// `fexpr`: ended by the next operator of a stream.
    pub(super) fn operator_expr(&mut self) -> ParseResult<AstExpr> {
        let mode = Mode { operators: true, ..self.mode };
        self.with_mode(mode, Self::expr)
    }

    pub(super) fn tree(&mut self) -> ParseResult<Tree> {
        if self.is_lambda() {
            return self.lambda();
        }
        let left = self.binary(level::OR)?;
        self.range_after(left, level::OR)
    }

    /// Parses an optional `.. b` or `..= b`. Both bounds have precedence `min` or higher.
    fn range_after(&mut self, left: Tree, min: u8) -> ParseResult<Tree> {
        let inclusive = self.kind() == TokenKind::DotDotEq;
        if self.ends_at_line_break() || !(inclusive || self.kind() == TokenKind::DotDot) {
            return Ok(left);
        }
        self.glue(Glue::Tight);
        let symbol = self.bump().span;
        let right = self.binary(min)?;
        self.join(symbol, left, right, |a, b| ExprKind::Range(inclusive, symbol, a, b))
    }

    /// Builds a binary node.
    fn join(
        &mut self,
        op_span: Span,
        left: Tree,
        right: Tree,
        kind: impl FnOnce(Box<AstExpr>, Box<AstExpr>) -> ExprKind,
    ) -> ParseResult<Tree> {
        let height = left.height.max(right.height);
        let span = left.expr.span.to(right.expr.span);
        self.raise(op_span, height, AstExpr { kind: kind(left.expr.into(), right.expr.into()), span })
    }

    /// Wraps a node whose children have this height, and enforces the height limit.
    pub(super) fn raise(&mut self, op_span: Span, height: u32, expr: AstExpr) -> ParseResult<Tree> {
        if height >= TREE_LEVELS {
            return Err(self.too_long(op_span));
        }
        Ok(Tree { expr, height: height + 1 })
    }

    fn too_long(&mut self, op_span: Span) -> super::cursor::Abort {
        let message = format!("more than {CHAIN_LINKS} operators in a row");
        self.report(Diagnostic::new("E0108", op_span, message).help("split it: give parts a name with let"))
    }

    pub(super) fn link(&mut self, chain: &mut ChainLength, op_span: Span) -> ParseResult<()> {
        chain.links += 1;
        if chain.links > CHAIN_LINKS { Err(self.too_long(op_span)) } else { Ok(()) }
    }

    /// Parses operators of precedence `min` or higher.
    fn binary(&mut self, min: u8) -> ParseResult<Tree> {
        let mut left = self.prefix(min)?;
        let mut chain = ChainLength { links: 0 };
        let mut last = u8::MAX;
        while let Some(operator) = self.operator().filter(|operator| operator.level >= min) {
            if operator.level != last {
                chain.links = 0;
            } else if operator.level == level::COMPARE {
                return Err(self.chained_comparison());
            }
            last = operator.level;
            self.link(&mut chain, self.token().span)?;
            left = self.apply(left, operator)?;
        }
        Ok(left)
    }

    fn chained_comparison(&mut self) -> super::cursor::Abort {
        let diagnostic = Diagnostic::new("E0110", self.token().span, "comparisons do not chain");
        self.report(diagnostic.help("write a < b and b < c, or put one comparison into brackets"))
    }

    /// The current token as a binary operator, if it is one here.
    fn operator(&self) -> Option<BinaryOperator> {
        if self.ends_at_line_break() {
            return None;
        }
        match self.kind() {
            TokenKind::Word => BinaryOperator::from_words(self.word(), self.word_at(1)),
            kind => BinaryOperator::from_symbol(kind),
        }
    }

    /// Parses the operator and right operand of `left op right`.
    fn apply(&mut self, left: Tree, operator: BinaryOperator) -> ParseResult<Tree> {
        let symbol = self.bump().span;
        let level = operator.level;
        match operator.form {
            OperatorForm::Binary(BinOp::Pow) | OperatorForm::Coalesce => {
                self.enter(symbol)?;
                let right = self.binary(level)?;
                self.leave();
                let form = operator.form;
                self.join(symbol, left, right, |a, b| match form {
                    OperatorForm::Coalesce => ExprKind::Coalesce(symbol, a, b),
                    _ => ExprKind::Binary(BinOp::Pow, symbol, a, b),
                })
            }
            OperatorForm::Binary(op) => {
                let right = self.binary(level + 1)?;
                self.join(symbol, left, right, |a, b| ExprKind::Binary(op, symbol, a, b))
            }
            OperatorForm::And => {
                let right = self.binary(level + 1)?;
                self.join(symbol, left, right, |a, b| ExprKind::And(symbol, a, b))
            }
            OperatorForm::Or => {
                let right = self.binary(level + 1)?;
                self.join(symbol, left, right, |a, b| ExprKind::Or(symbol, a, b))
            }
            OperatorForm::In { negated } => {
                let op_span = if negated { symbol.to(self.bump().span) } else { symbol };
                let right = self.binary(level + 1)?;
                let right = self.range_after(right, level + 1)?;
                self.join(op_span, left, right, |a, b| ExprKind::In(negated, op_span, a, b))
            }
            OperatorForm::Is => self.is_test(left, symbol),
        }
    }

    /// Parses the rest of `is [not] null`, after `is`.
    fn is_test(&mut self, left: Tree, symbol: Span) -> ParseResult<Tree> {
        let negated = self.eat_word("not");
        let op_span = symbol.to(self.last_span());
        let operand = left.expr.span;
        if self.eat_word("null") {
            let span = operand.to(self.last_span());
            return self.raise(
                op_span,
                left.height,
                AstExpr { kind: ExprKind::IsNull(negated, op_span, left.expr.into()), span },
            );
        }
        let is_test = matches!(
            self.kind(),
            TokenKind::Word
                | TokenKind::Int
                | TokenKind::Float
                | TokenKind::Str
                | TokenKind::Duration
                | TokenKind::Time
        );
        if !is_test || (is_reserved(self.word()) && !matches!(self.word(), "true" | "false")) {
            return Err(self.fail(if negated { "`null`" } else { "`null` or `not null`" }));
        }
        let other = self.bump().span;
        self.raise(
            op_span,
            left.height,
            AstExpr { kind: ExprKind::IsOther(other, left.expr.into()), span: operand.to(other) },
        )
    }

    /// Parses `not` if precedence `min` allows it, or else a unary expression.
    fn prefix(&mut self, min: u8) -> ParseResult<Tree> {
        if min > level::NOT || self.word() != "not" {
            return self.unary();
        }
        let symbol = self.bump().span;
        self.enter(symbol)?;
        let operand = self.binary(level::NOT)?;
        self.leave();
        let span = symbol.to(operand.expr.span);
        let kind = ExprKind::Unary(UnOp::Not, symbol, operand.expr.into());
        self.raise(symbol, operand.height, AstExpr { kind, span })
    }

    fn unary(&mut self) -> ParseResult<Tree> {
        let op = match self.kind() {
            TokenKind::Minus => UnOp::Neg,
            TokenKind::Tilde => UnOp::BitNot,
            _ => return self.postfix(),
        };
        self.glue(Glue::Prefix);
        let symbol = self.bump().span;
        if op == UnOp::Neg && self.is_smallest_int() {
            let span = symbol.to(self.bump().span);
            return Ok(Tree::leaf(ExprKind::Int(i64::MIN), span));
        }
        self.enter(symbol)?;
        let operand = self.unary()?;
        self.leave();
        let span = symbol.to(operand.expr.span);
        self.raise(symbol, operand.height, AstExpr { kind: ExprKind::Unary(op, symbol, operand.expr.into()), span })
    }

    /// Returns whether the current token is 2^63 and is not followed by a postfix operator.
    fn is_smallest_int(&self) -> bool {
        let token = self.token();
        let tighter = matches!(self.kind_at(1), TokenKind::Dot | TokenKind::QuestionDot | TokenKind::OpenBracket);
        token.kind == TokenKind::Int && !tighter && number::int(self.token_text(&token)) == Ok(1 << 63)
    }

    /// Returns whether a line break ends the expression before the current token.
    pub(super) fn ends_at_line_break(&self) -> bool {
        if !self.mode.lines || !self.is_first_of_line() {
            return false;
        }
        match self.kind() {
            TokenKind::Word => !matches!(self.word(), "and" | "or" | "in" | "is" | "then" | "else" | "not"),
            TokenKind::Dot | TokenKind::QuestionDot | TokenKind::DotDot | TokenKind::DotDotEq => false,
            TokenKind::Minus => true,
            kind => BinaryOperator::from_symbol(kind).is_none(),
        }
    }
}

impl ChainLength {
    pub fn new() -> ChainLength {
        ChainLength { links: 0 }
    }
}
