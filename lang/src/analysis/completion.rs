//! Completion: puts a placeholder at the cursor, and asks the checker which names it would have accepted there.

use super::{analyze, is_name_char, name_in_line};
use crate::check::expression::function_names;
use crate::check::name_log::PLACEHOLDER;
use crate::check::operator_names;
use crate::compile::CompileOptions;
use crate::field_name;
use crate::lexer::{OriginMap, Token, TokenKind, lex};
use crate::parser::expand::{DECLARATIONS, SOFT_DECLARATIONS};
use crate::plan::{AggregateFn, TrendFn};
use std::collections::BTreeSet;

const SOURCES: [&str; 8] = ["merge", "join", "left_join", "right_join", "full_join", "timer", "late", "sequence"];
const TYPES: [&str; 7] = ["int", "float", "str", "bool", "timestamp", "duration", "any"];

/// Variants are listed in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompletionKind {
    /// A field, alias, constant, event, stream or connector.
    Name,
    Parameter,
    Operator,
    Function,
    Keyword,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Completion {
    pub kind: CompletionKind,
    pub name: String,
}

impl Completion {
    /// Returns the text that replaces the word before the cursor.
    pub fn text(&self) -> String {
        if self.kind == CompletionKind::Parameter { format!("{}: ", self.name) } else { self.name.clone() }
    }
}

/// Returns the part of a word that precedes the cursor.
pub fn word_before(text: &str, cursor: usize) -> &str {
    let before = &text[..cursor];
    &before[before.trim_end_matches(is_name_char).len()..]
}

/// The declaration at the cursor, cut off before the word that is being typed.
struct Probe<'p> {
    before: &'p str,
    closers: String,
    /// The later declarations.
    after: &'p str,
    options: &'p CompileOptions<'p>,
}

impl Probe<'_> {
    fn expected(&self, suffix: &str) -> BTreeSet<String> {
        let Probe { before, closers, after, .. } = self;
        let names =
            analyze(&format!("{before}{PLACEHOLDER}{suffix}{closers}\n{after}"), self.options).names.expected.take();
        let written = names.iter().map(|name| field_name::written(name).into_owned());
        written.filter(|name| super::is_name(name) && name != PLACEHOLDER).collect()
    }
}

/// Returns the completions at a byte offset, which must be on a character boundary.
pub fn complete(text: &str, cursor: usize, options: &CompileOptions) -> Vec<Completion> {
    let before = &text[..cursor - word_before(text, cursor).len()];
    let lines =
        |text: &str, from: usize| -> Vec<usize> { text.match_indices('\n').map(|(at, _)| from + at + 1).collect() };
    let declares = |start: &usize| name_in_line(&text[*start..]).is_some();
    let own = &before[lines(before, 0).into_iter().rfind(declares).unwrap_or(0)..];
    let after = &text[lines(&text[cursor..], cursor).into_iter().find(declares).unwrap_or(text.len())..];
    let marked = format!("{own}{PLACEHOLDER}");
    let mut tokens = lex(&marked, &OriginMap::identity(0, marked.len() as u32), &mut Vec::new()).tokens;
    tokens.retain(|token| token.kind != TokenKind::End);
    // In a comment, a string or a number, the placeholder is not a token of its own.
    if tokens.pop().is_none_or(|token| token.start as usize != own.len()) {
        return Vec::new();
    }
    let probe = Probe { before, closers: closers(&tokens), after, options };
    let mut found = Vec::new();
    let mut add = |kind, names: &mut dyn Iterator<Item = &str>| {
        found.extend(names.map(|name| Completion { kind, name: name.into() }));
    };
    let previous = tokens.last().map(|token| token.kind);
    let is_nested = !probe.closers.is_empty();
    let is_declaration = |keywords: &[&str]| keywords.contains(&own.split(' ').next().unwrap_or_default());
    if !is_nested && (before.is_empty() || before.ends_with('\n')) {
        add(CompletionKind::Keyword, &mut DECLARATIONS.iter().chain(SOFT_DECLARATIONS).copied());
    } else if is_declaration(&["event", "type"]) {
        add(CompletionKind::Keyword, &mut TYPES.into_iter().filter(|_| previous == Some(TokenKind::Colon)));
    } else {
        let is_kind = !is_nested && is_declaration(&["connector"]);
        let names = probe.expected(if is_kind { "()" } else { "" });
        add(CompletionKind::Name, &mut names.iter().map(|name| &**name));
        match previous {
            Some(TokenKind::Dot) if names.is_empty() && !is_nested => {
                add(CompletionKind::Operator, &mut operator_names())
            }
            Some(TokenKind::Dot | TokenKind::QuestionDot | TokenKind::Arrow) => {}
            _ if is_declaration(&["connector"]) => {}
            Some(TokenKind::Eq) if is_declaration(&["stream", "view"]) => {
                add(CompletionKind::Keyword, &mut SOURCES.into_iter())
            }
            _ => {
                add(CompletionKind::Function, &mut function_names().chain(AggregateFn::names().map(|of| of.name)));
                add(
                    CompletionKind::Function,
                    &mut TrendFn::NAMES.iter().map(|(name, _)| *name).filter(|_| own.contains(".trend_aggregate(")),
                );
                let functions = text.lines().filter(|line| line.starts_with("fn "));
                add(CompletionKind::Function, &mut functions.filter_map(name_in_line));
            }
        }
        if matches!(previous, Some(TokenKind::OpenParen | TokenKind::Comma)) {
            add(CompletionKind::Parameter, &mut probe.expected(": null").iter().map(|name| &**name));
        }
    }
    found.sort();
    found.dedup();
    found
}

fn closers(tokens: &[Token]) -> String {
    let mut open = Vec::new();
    for token in tokens {
        match token.kind {
            TokenKind::OpenParen => open.push(')'),
            TokenKind::OpenBracket => open.push(']'),
            TokenKind::OpenBrace => open.push('}'),
            TokenKind::CloseParen | TokenKind::CloseBracket | TokenKind::CloseBrace => _ = open.pop(),
            _ => {}
        }
    }
    open.into_iter().rev().collect()
}
