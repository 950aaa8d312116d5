//! Streams: their source, their operators, and the steps of sequences.

use super::cursor::{ParseResult, Parser};
use super::expr::ChainLength;
use super::notes::{Begins, Glue};
use crate::ast::{
    Arg, AstExpr, AstOp, ChainKind, ExprKind, Ident, InputClause, JoinKind, PatternExpr, PatternExprKind, Quantifier,
    SequenceStep, StepClause, StepTarget, StreamDecl, StreamSource,
};
use crate::diagnostic::Diagnostic;
use crate::lexer::TokenKind;
use crate::span::Span;

/// The context of a step, which determines the syntax of its time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepContext {
    /// In a stream's chain: no time limit suffix.
    Chain,
    /// In `sequence(…)`: `.within(d)`.
    Sequence,
    /// In a pattern: `within d` before `->`.
    Pattern,
}

impl Parser<'_> {
    /// `stream ID [: T] = source { op }`
    pub(super) fn stream(&mut self, kind: ChainKind) -> ParseResult<StreamDecl> {
        self.bump();
        let name = self.name(&format!("the {}'s name", kind.word()))?;
        let ty = if self.eat(TokenKind::Colon) { Some(self.type_expr()?) } else { None };
        self.expect(TokenKind::Eq, if ty.is_some() { "`=`" } else { "`=` or `:`" })?;
        let source = self.source()?;
        let mut ops = Vec::new();
        let mut chain = ChainLength::new();
        while matches!(self.kind(), TokenKind::Arrow | TokenKind::Dot) {
            self.link(&mut chain, self.token().span)?;
            ops.push(self.op()?);
        }
        ops.shrink_to_fit();
        Ok(StreamDecl { kind, name, ty, source, ops })
    }

    fn source(&mut self) -> ParseResult<StreamSource> {
        let span = self.token().span;
        if self.kind() == TokenKind::OpenParen {
            return Ok(StreamSource::Pattern(self.pexpr()?));
        }
        if self.kind_at(1) != TokenKind::OpenParen {
            return Ok(StreamSource::Step(self.step(StepContext::Chain)?));
        }
        let join = |kind| move |inputs| StreamSource::Join(kind, span, inputs);
        match self.word() {
            "merge" => self.inputs(|inputs| StreamSource::Merge(span, inputs)),
            "join" | "inner_join" => self.inputs(join(JoinKind::Inner)),
            "left_join" => self.inputs(join(JoinKind::Left)),
            "right_join" => self.inputs(join(JoinKind::Right)),
            "full_join" => self.inputs(join(JoinKind::Full)),
            "timer" => {
                self.bump();
                Ok(StreamSource::Timer(span, self.args()?))
            }
            "late" => {
                self.bump();
                self.glue(Glue::Call);
                let stream = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
                    let stream = p.name("a stream")?;
                    p.expect(TokenKind::CloseParen, "`)`")?;
                    Ok(stream)
                })?;
                Ok(StreamSource::Late(span, stream))
            }
            "sequence" => self.sequence(span),
            "fork" => {
                let word = self.bump();
                self.skip_balanced()?;
                Ok(StreamSource::Unsupported(self.ident(&word)))
            }
            "SEQ" | "AND" | "OR" | "NOT" => Ok(StreamSource::Pattern(self.pexpr()?)),
            _ => Ok(StreamSource::Step(self.step(StepContext::Chain)?)),
        }
    }

    fn sequence(&mut self, span: Span) -> ParseResult<StreamSource> {
        self.bump();
        self.glue(Glue::Call);
        let steps = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            if p.kind() == TokenKind::CloseParen {
                return Err(p.fail("a step, such as a: A"));
            }
            p.list(TokenKind::CloseParen, "`,` or `)`", |p| {
                let name = p.name("a step, such as a: A")?;
                p.expect(TokenKind::Colon, "`:`")?;
                Ok((name, *p.step(StepContext::Sequence)?))
            })
        })?;
        Ok(StreamSource::Sequence(span, steps))
    }

    fn inputs(&mut self, make: impl FnOnce(Vec<InputClause>) -> StreamSource) -> ParseResult<StreamSource> {
        self.bump();
        self.glue(Glue::Call);
        let inputs = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            if p.kind() == TokenKind::CloseParen {
                return Err(p.fail("an event or stream"));
            }
            p.list(TokenKind::CloseParen, "`,` or `)`", Self::input)
        })?;
        Ok(make(inputs))
    }

    fn input(&mut self) -> ParseResult<InputClause> {
        let named = self.word() == "stream" && self.kind_at(1) == TokenKind::Word && self.kind_at(2) == TokenKind::Eq;
        let name = if named {
            self.bump();
            let name = self.name("a name")?;
            self.bump();
            Some(name)
        } else {
            None
        };
        let mut input = InputClause {
            name,
            source: self.name("an event or stream")?,
            alias: None,
            conditions: Vec::new(),
            on: Vec::new(),
        };
        loop {
            match self.kind() {
                TokenKind::Word if self.word() == "as" => self.alias(&mut input.alias)?,
                TokenKind::Word if self.word() == "where" => {
                    self.bump();
                    input.conditions.push(self.operator_expr()?);
                }
                TokenKind::Word if self.word() == "on" => {
                    let word = self.bump().span;
                    input.on.push((word, self.operator_expr()?));
                }
                TokenKind::Dot => {
                    self.glue(Glue::Apart);
                    self.bump();
                    let word = self.token();
                    match self.word() {
                        "where" | "filter" => {
                            self.bump();
                            input.conditions.push(self.bracketed_expr()?);
                        }
                        "on" => {
                            self.bump();
                            input.on.push((word.span, self.bracketed_expr()?));
                        }
                        "changes" | "lookup" => {
                            return Err(self.fail("where, filter or on (anything else needs a stream of its own)"));
                        }
                        _ => return Err(self.fail("where, filter or on")),
                    }
                }
                _ => return Ok(input),
            }
        }
    }

    /// Parses `( expr [,] )`.
    fn bracketed_expr(&mut self) -> ParseResult<AstExpr> {
        self.glue(Glue::Call);
        self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let expr = p.expr()?;
            p.eat(TokenKind::Comma);
            p.expect(TokenKind::CloseParen, "`)`")?;
            Ok(expr)
        })
    }

    /// Parses `as ID`, and rejects a second alias.
    fn alias(&mut self, alias: &mut Option<Ident>) -> ParseResult<()> {
        if alias.is_some() {
            return Err(self.fail_with("one alias", "it already has an alias: remove one of the two as"));
        }
        self.bump();
        // Only the first `_` is a name.
        *alias = Some(self.name("a name")?)
            .filter(|name| &*name.name != "_" || !std::mem::replace(&mut self.has_blank_alias, true));
        Ok(())
    }

    /// Parses one stream operator.
    fn op(&mut self) -> ParseResult<AstOp> {
        if self.kind() == TokenKind::Arrow {
            self.begins(Begins::Arrow);
            let arrow = self.bump().span;
            return Ok(AstOp::Then(arrow, *self.step(StepContext::Chain)?));
        }
        self.begins(Begins::Operator);
        self.bump();
        let name = self.any_name("an operator's name")?;
        match &*name.name {
            "emit" if self.word() == "as" => {
                self.bump();
                let ty = self.name("a type's name")?;
                Ok(AstOp::EmitAs { word: name.span, ty, args: self.args()? })
            }
            "not" if self.kind() == TokenKind::OpenParen => {
                self.glue(Glue::Call);
                let step = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
                    let step = p.step(StepContext::Chain)?;
                    p.expect(TokenKind::CloseParen, "`)`")?;
                    Ok(step)
                })?;
                Ok(AstOp::Not(name.span, *step))
            }
            "lookup" => Ok(AstOp::Call(name, self.lookup_args()?)),
            // Skip the arguments, which are not expressions. The checker rejects these operators by name.
            "fork" | "pattern" if self.kind() == TokenKind::OpenParen && !self.has_lambda() => {
                let open = self.at;
                self.skip_balanced()?;
                self.glue_as_is(open + 1..self.at);
                Ok(AstOp::Call(name, Vec::new()))
            }
            _ => Ok(AstOp::Call(name, self.args()?)),
        }
    }

    /// `( ID [as ID] {, arg} )`
    fn lookup_args(&mut self) -> ParseResult<Vec<Arg>> {
        self.glue(Glue::Call);
        self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let table = p.name("a table")?;
            let alias = if p.eat_word("as") { p.name("a name")? } else { table.clone() };
            let mut args =
                vec![Arg { name: Some(alias), value: AstExpr { kind: ExprKind::Name(table.name), span: table.span } }];
            if p.eat(TokenKind::Comma) {
                args.extend(p.arg_list()?.0);
            } else {
                p.expect(TokenKind::CloseParen, "`,` or `)`")?;
            }
            Ok(args)
        })
    }

    /// Returns whether the first argument is a lambda: `(x => …)` or `(name: x => …)`.
    fn has_lambda(&self) -> bool {
        let first = if self.kind_at(2) == TokenKind::Colon { 3 } else { 1 };
        self.is_lambda_at(first)
    }

    /// `step`
    pub(super) fn step(&mut self, context: StepContext) -> ParseResult<Box<SequenceStep>> {
        let start = self.token().span;
        if self.kind() == TokenKind::OpenParen {
            let group = self.group()?;
            return self.group_step(start, group, context);
        }
        let negated =
            matches!(self.word(), "not" | "NOT") && matches!(self.kind_at(1), TokenKind::Word | TokenKind::OpenParen);
        if negated {
            self.bump();
            if self.kind() == TokenKind::OpenParen {
                return self.negated_brackets(start, context);
            }
        }
        let all = !negated && self.word() == "all" && self.is_prefix();
        if all {
            self.bump();
        }
        if self.kind_at(1) == TokenKind::OpenParen && matches!(self.word(), "SEQ" | "AND" | "OR") {
            return Err(
                self.fail_with("an event or stream", "write the group as (A AND B), or give it a name by pattern")
            );
        }
        let target = StepTarget::Name(self.name("an event or stream")?);
        self.finish_step(SequenceStep { negated, all, ..bare(target, start) }, context)
    }

    /// Parses a step's quantifier and suffixes.
    fn finish_step(&mut self, step: SequenceStep, context: StepContext) -> ParseResult<Box<SequenceStep>> {
        let mut step = Box::new(step);
        self.quantifier(&mut step)?;
        self.suffixes(&mut step, context)?;
        step.span = step.span.to(self.last_span());
        Ok(step)
    }

    pub(super) fn group_step(
        &mut self,
        start: Span,
        group: Box<PatternExpr>,
        context: StepContext,
    ) -> ParseResult<Box<SequenceStep>> {
        self.finish_step(bare(StepTarget::Group(group), start), context)
    }

    /// Parses `not (step)` and negates the step. An already negated step is first wrapped in a group.
    fn negated_brackets(&mut self, start: Span, context: StepContext) -> ParseResult<Box<SequenceStep>> {
        let mut step = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let inner = p.step(context)?;
            p.expect(TokenKind::CloseParen, "`)`")?;
            Ok(inner)
        })?;
        if step.negated {
            step = doubly_negated(step);
        }
        step.negated = true;
        step.span = start;
        self.suffixes(&mut step, context)?;
        step.span = start.to(self.last_span());
        Ok(step)
    }

    /// Returns whether `all` is a prefix here, rather than an identifier.
    fn is_prefix(&self) -> bool {
        let next = self.tokens.get(self.at + 1);
        let begins_line = next.is_some_and(|next| next.start == self.lines[next.line as usize].start);
        let suffix =
            matches!(self.word_at(1), "as" | "where" | "within" | "WITHIN" | "partition" | "AND" | "OR" | "on");
        !self.word_at(1).is_empty() && !suffix && !begins_line
    }

    /// Parses an optional `+`, `*` or `?`.
    fn quantifier(&mut self, step: &mut SequenceStep) -> ParseResult<()> {
        let quantifier = match self.kind() {
            TokenKind::Plus => Quantifier::Plus,
            TokenKind::Star => Quantifier::Star,
            TokenKind::Question | TokenKind::QuestionDot => Quantifier::Optional,
            _ => return Ok(()),
        };
        if step.quantifier.is_some() {
            return Err(self.fail_with("one quantifier", "a step has one of + * ?"));
        }
        self.glue(Glue::Postfix);
        let half = self.eat_half(TokenKind::QuestionDot, TokenKind::Dot);
        let span = half.unwrap_or_else(|| self.bump().span);
        step.quantifier = Some((quantifier, span));
        Ok(())
    }

    fn suffixes(&mut self, step: &mut SequenceStep, context: StepContext) -> ParseResult<()> {
        let is_group = matches!(step.target, StepTarget::Group(_));
        loop {
            match self.kind() {
                TokenKind::Word if self.word() == "as" => self.alias(&mut step.alias)?,
                TokenKind::Word if self.word() == "where" && !is_group => {
                    self.bump();
                    step.conditions.push(self.operator_expr()?);
                }
                TokenKind::Word if self.is_step_limit(context) && !is_group => {
                    let word = self.bump().span;
                    let limit = self.expr()?;
                    self.limit(step, word, limit);
                }
                TokenKind::OpenBracket if !is_group => {
                    self.glue(Glue::Call);
                    let condition = self.bracketed(TokenKind::OpenBracket, "`[`", |p| {
                        let condition = p.expr()?;
                        p.expect(TokenKind::CloseBracket, "`]`")?;
                        Ok(condition)
                    })?;
                    step.conditions.push(condition);
                    self.quantifier(step)?;
                }
                TokenKind::Dot if !is_group && matches!(self.word_at(1), "increasing" | "decreasing") => {
                    self.monotone(step)?
                }
                TokenKind::Dot if StepClause::WORDS.contains(&self.word_at(1)) => self.clause(step)?,
                TokenKind::Dot if context == StepContext::Sequence => self.sequence_limit(step)?,
                _ => return Ok(()),
            }
        }
    }

    fn clause(&mut self, step: &mut SequenceStep) -> ParseResult<()> {
        let is_bare = step.conditions.is_empty() && step.alias.is_none();
        self.glue(if is_bare { Glue::Tight } else { Glue::Apart });
        self.bump();
        let word = self.any_name("a clause")?;
        if &*word.name != "until" {
            let is_count = &*word.name == "times";
            step.clauses.push(StepClause::Call(word, self.args()?));
            return if is_count { self.quantifier(step) } else { Ok(()) };
        }
        self.glue(Glue::Call);
        let end = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let end = p.step(StepContext::Chain)?;
            p.expect(TokenKind::CloseParen, "`)`")?;
            Ok(end)
        })?;
        step.clauses.push(StepClause::Until(word, end));
        Ok(())
    }

    /// Returns whether `within DUR` limits a pattern's step, because `->` or another suffix follows. Otherwise it
    /// limits the whole pattern.
    fn is_step_limit(&self, context: StepContext) -> bool {
        context == StepContext::Pattern
            && matches!(self.word(), "within" | "WITHIN")
            && self.kind_at(1) == TokenKind::Duration
            && (self.kind_at(2) == TokenKind::Arrow || matches!(self.word_at(2), "as" | "where"))
    }

    fn monotone(&mut self, step: &mut SequenceStep) -> ParseResult<()> {
        self.glue(Glue::Apart);
        self.bump();
        let word = self.bump();
        let increasing = self.token_text(&word) == "increasing";
        self.glue(Glue::Call);
        let field = self.bracketed(TokenKind::OpenParen, "`(`", |p| {
            let field = p.field_name("a field")?;
            p.expect(TokenKind::CloseParen, "`)`")?;
            Ok(field)
        })?;
        step.monotone.push((increasing, word.span, field));
        Ok(())
    }

    /// `.within(d)` of a step in `sequence()`.
    fn sequence_limit(&mut self, step: &mut SequenceStep) -> ParseResult<()> {
        self.glue(Glue::Apart);
        self.bump();
        let word = self.token().span;
        if !matches!(self.word(), "within" | "WITHIN") {
            return Err(self.fail("within, increasing or decreasing"));
        }
        self.bump();
        let limit = self.bracketed_expr()?;
        self.limit(step, word, limit);
        Ok(())
    }

    fn limit(&mut self, step: &mut SequenceStep, word: Span, limit: AstExpr) {
        if step.within.is_some() {
            let diagnostic = Diagnostic::new("E0404", word, "within is given twice");
            self.report(
                diagnostic.help("a step has one time limit; .within after the sequence limits the whole match"),
            );
        } else {
            step.within = Some((word, limit));
        }
    }
}

fn bare(target: StepTarget, span: Span) -> SequenceStep {
    SequenceStep {
        negated: false,
        all: false,
        target,
        quantifier: None,
        conditions: Vec::new(),
        alias: None,
        monotone: Vec::new(),
        within: None,
        clauses: Vec::new(),
        span,
    }
}

fn doubly_negated(inner: Box<SequenceStep>) -> Box<SequenceStep> {
    let span = inner.span;
    Box::new(bare(StepTarget::Group(PatternExpr { kind: PatternExprKind::Step(inner), span }.into()), span))
}
