//! Patterns: `->`, `OR`, `AND`, `SEQ(…)`, groups.
//!
//! Parentheses are normally dropped: `(A OR B) as x` is an `Or` with that alias. A group becomes a step only if no
//! other node can represent it: if it has a quantifier or negation, or is an aliased sequence or step.

use super::cursor::{ParseResult, Parser};
use super::expr::ChainLength;
use super::notes::Glue;
use super::stream::StepContext;
use crate::ast::{Arg, AstExpr, ExprKind, Ident, PatternDecl, PatternExpr, PatternExprKind, SequenceStep, StepTarget};
use crate::lexer::TokenKind;
use crate::span::Span;

impl Parser<'_> {
    /// `pattern ID = pexpr { within expr | partition by ID { "." ID }, … }`
    pub(super) fn pattern(&mut self) -> ParseResult<PatternDecl> {
        self.bump();
        let name = self.name("the pattern's name")?;
        self.expect(TokenKind::Eq, "`=`")?;
        let expr = self.pexpr()?;
        let mut pattern = PatternDecl { name, expr: *expr, within: Vec::new(), partition: Vec::new() };
        loop {
            match self.word() {
                "within" | "WITHIN" => {
                    let word = self.bump().span;
                    pattern.within.push((word, self.expr()?));
                }
                "partition" => {
                    let word = self.bump().span;
                    let keyword_span = word.to(self.expect_word("by")?.span);
                    let mut fields = vec![self.pattern_key()?];
                    while self.eat(TokenKind::Comma) {
                        fields.push(self.pattern_key()?);
                    }
                    pattern.partition.push((keyword_span, fields));
                }
                _ => return Ok(pattern),
            }
        }
    }

    /// `ID { "." ID }`
    fn pattern_key(&mut self) -> ParseResult<Arg> {
        let field = self.field_name("a field")?;
        let mut value = AstExpr { kind: ExprKind::Name(field.name), span: field.span };
        let mut chain = ChainLength::new();
        while self.kind() == TokenKind::Dot {
            self.link(&mut chain, self.token().span)?;
            self.bump();
            let member = self.field_name("a field")?;
            let span = value.span.to(member.span);
            value = AstExpr { kind: ExprKind::Member(Box::new(value), member), span };
        }
        Ok(Arg { name: None, value })
    }

    /// `por { "->" por }`
    pub(super) fn pexpr(&mut self) -> ParseResult<Box<PatternExpr>> {
        let first = self.por()?;
        self.parts(first, |p| p.kind() == TokenKind::Arrow, Self::por, PatternExprKind::Seq)
    }

    fn por(&mut self) -> ParseResult<Box<PatternExpr>> {
        let first = self.pand()?;
        self.parts(first, |p| p.word() == "OR", Self::pand, |parts| PatternExprKind::Or(parts, None))
    }

    fn pand(&mut self) -> ParseResult<Box<PatternExpr>> {
        let first = self.pprim()?;
        self.parts(first, |p| p.word() == "AND", Self::pprim, |parts| PatternExprKind::And(parts, None))
    }

    /// Parses further operands while `is_operator` matches, and combines them with `first`.
    fn parts(
        &mut self,
        first: Box<PatternExpr>,
        is_operator: fn(&Self) -> bool,
        part: fn(&mut Self) -> ParseResult<Box<PatternExpr>>,
        make: fn(Vec<PatternExpr>) -> PatternExprKind,
    ) -> ParseResult<Box<PatternExpr>> {
        if !is_operator(self) {
            return Ok(first);
        }
        let start = first.span;
        let mut parts = vec![*first];
        let mut chain = ChainLength::new();
        while is_operator(self) {
            self.link(&mut chain, self.token().span)?;
            self.bump();
            parts.push(*part(self)?);
        }
        Ok(Box::new(PatternExpr { kind: make(parts), span: start.to(self.last_span()) }))
    }

    fn pprim(&mut self) -> ParseResult<Box<PatternExpr>> {
        let start = self.token().span;
        if self.kind() == TokenKind::OpenParen {
            let group = self.group()?;
            return self.after_group(start, group);
        }
        match if self.kind_at(1) == TokenKind::OpenParen { self.word() } else { "" } {
            "SEQ" => self.members(start, |members, _| PatternExprKind::Seq(members)),
            "AND" => self.members(start, PatternExprKind::And),
            "OR" => self.members(start, PatternExprKind::Or),
            _ => self.plain_step(),
        }
    }

    fn plain_step(&mut self) -> ParseResult<Box<PatternExpr>> {
        let step = self.step(StepContext::Pattern)?;
        let span = step.span;
        Ok(Box::new(PatternExpr { kind: PatternExprKind::Step(step), span }))
    }

    /// Parses `( pexpr {, pexpr} [,] )` after a keyword, and the alias of an `AND` or `OR`.
    fn members(
        &mut self,
        start: Span,
        make: fn(Vec<PatternExpr>, Option<Ident>) -> PatternExprKind,
    ) -> ParseResult<Box<PatternExpr>> {
        let is_sequence = self.word() == "SEQ";
        self.bump();
        self.glue(Glue::Call);
        let members = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            if p.kind() == TokenKind::CloseParen {
                return Err(p.fail("a step"));
            }
            p.list(TokenKind::CloseParen, "`,` or `)`", |p| Ok(*p.pexpr()?))
        })?;
        let alias = if !is_sequence && self.eat_word("as") { Some(self.name("a name")?) } else { None };
        Ok(Box::new(PatternExpr { kind: make(members, alias), span: start.to(self.last_span()) }))
    }

    /// `( pexpr )`
    pub(super) fn group(&mut self) -> ParseResult<Box<PatternExpr>> {
        let start = self.token().span;
        let mut group = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let group = p.pexpr()?;
            p.expect(TokenKind::CloseParen, "`)`")?;
            Ok(group)
        })?;
        group.span = start.to(self.last_span());
        Ok(group)
    }

    /// Parses the suffixes of a group in a pattern.
    fn after_group(&mut self, start: Span, group: Box<PatternExpr>) -> ParseResult<Box<PatternExpr>> {
        let step = self.group_step(start, group, StepContext::Pattern)?;
        Ok(unwrapped(step))
    }
}

/// Unwraps a group that has no modifiers, or else keeps it as a step.
fn unwrapped(step: Box<SequenceStep>) -> Box<PatternExpr> {
    let span = step.span;
    let plain = step.quantifier.is_none() && !step.negated && step.clauses.is_empty();
    let SequenceStep { target: StepTarget::Group(group), alias, .. } = *step else {
        return Box::new(PatternExpr { kind: PatternExprKind::Step(step), span });
    };
    let kind = match (plain, alias, group.kind) {
        (true, None, kind) => kind,
        (true, alias, PatternExprKind::Or(members, None)) => PatternExprKind::Or(members, alias),
        (true, alias, PatternExprKind::And(members, None)) => PatternExprKind::And(members, alias),
        (_, alias, kind) => {
            let target = StepTarget::Group(PatternExpr { kind, span: group.span }.into());
            PatternExprKind::Step(Box::new(SequenceStep { target, alias, ..*step }))
        }
    };
    Box::new(PatternExpr { kind, span })
}
