//! Spacing between adjacent lexemes on a line.

use super::lexemes::{Lexeme, LexemeKind};
use crate::lexer::TokenKind;
use crate::parser::notes::{Begins, Glue};

/// Returns the number of spaces between `left` and `right`.
pub(super) fn spaces_between(left: &Lexeme, right: &Lexeme) -> usize {
    if right.form == LexemeKind::LineComment {
        return 2;
    }
    if right.glue == Glue::AsIs {
        return usize::from(right.spaced || would_merge(left, right));
    }
    usize::from(!(sticks_right(left, right) || sticks_left(left, right)) || would_merge(left, right))
}

/// Returns whether `left` takes no space after it.
fn sticks_right(left: &Lexeme, right: &Lexeme) -> bool {
    let LexemeKind::Token(kind) = left.form else { return false };
    match kind {
        TokenKind::OpenParen | TokenKind::OpenBracket | TokenKind::Dot | TokenKind::QuestionDot => true,
        TokenKind::OpenBrace => left.glue != Glue::Padded || right.form == LexemeKind::Token(TokenKind::CloseBrace),
        _ => matches!(left.glue, Glue::Prefix | Glue::Tight),
    }
}

/// Returns whether `right` takes no space before it.
fn sticks_left(left: &Lexeme, right: &Lexeme) -> bool {
    let LexemeKind::Token(kind) = right.form else { return false };
    match kind {
        TokenKind::CloseParen
        | TokenKind::CloseBracket
        | TokenKind::Comma
        | TokenKind::Semicolon
        | TokenKind::Colon
        | TokenKind::QuestionDot => true,
        TokenKind::CloseBrace => right.glue != Glue::Padded || left.form == LexemeKind::Token(TokenKind::OpenBrace),
        TokenKind::Dot => right.begins != Begins::Operator && right.glue != Glue::Apart,
        _ => matches!(right.glue, Glue::Call | Glue::Postfix | Glue::Tight),
    }
}

/// Returns whether the two would lex differently without a space.
fn would_merge(left: &Lexeme, right: &Lexeme) -> bool {
    let word = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | '{' | '}');
    let (Some(last), Some(first)) = (left.text.chars().next_back(), right.text.chars().next()) else { return false };
    match (left.form, right.form) {
        (LexemeKind::Token(TokenKind::Time), _) => word(first) || matches!(first, ':' | '.' | '+' | '-'),
        (LexemeKind::Token(left), LexemeKind::Token(right)) if is_wordy(left) && is_wordy(right) => {
            word(last) && word(first)
        }
        _ => false,
    }
}

fn is_wordy(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::Word | TokenKind::Template | TokenKind::Int | TokenKind::Float | TokenKind::Duration)
}
