//! Tokens and the line table.
//!
//! To stay small, a token holds no value. [`super::number`], [`super::quoted`] and [`crate::value::time`] parse it from
//! the text on demand.

use crate::span::Span;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TokenKind {
    /// An identifier or keyword.
    Word,
    /// A field name in backticks.
    QuotedName,
    /// `12`
    Int,
    /// `1.5`, `1e3`
    Float,
    /// `5s`
    Duration,
    /// `@2024-01-15`
    Time,
    /// `"text"`
    Str,
    /// `f"{room} is warm"`
    Template,
    /// Invalid input, which has been reported.
    Error,
    /// The end of the text.
    End,
    OpenParen,
    CloseParen,
    OpenBracket,
    CloseBracket,
    OpenBrace,
    CloseBrace,
    Comma,
    Semicolon,
    Colon,
    Assign,
    Dot,
    DotDot,
    DotDotEq,
    QuestionDot,
    QuestionQuestion,
    Question,
    Plus,
    Minus,
    Star,
    StarStar,
    Slash,
    Percent,
    EqEq,
    Arrow,
    FatArrow,
    Eq,
    NotEq,
    Lt,
    Le,
    Gt,
    Ge,
    Shl,
    Shr,
    And,
    AndAnd,
    Or,
    OrOr,
    Caret,
    Tilde,
}

/// Returns the longest symbol at the start of `bytes`, and its length.
pub(super) fn symbol(bytes: &[u8]) -> Option<(TokenKind, usize)> {
    let at = |index: usize| bytes.get(index).copied().unwrap_or(0);
    let long = match (at(0), at(1)) {
        (b'.', b'.') if at(2) == b'=' => return Some((TokenKind::DotDotEq, 3)),
        (b'.', b'.') => TokenKind::DotDot,
        (b'?', b'.') => TokenKind::QuestionDot,
        (b'?', b'?') => TokenKind::QuestionQuestion,
        (b'*', b'*') => TokenKind::StarStar,
        (b'=', b'=') => TokenKind::EqEq,
        (b'=', b'>') => TokenKind::FatArrow,
        (b'!', b'=') => TokenKind::NotEq,
        (b'<', b'=') => TokenKind::Le,
        (b'<', b'<') => TokenKind::Shl,
        (b'>', b'=') => TokenKind::Ge,
        (b'>', b'>') => TokenKind::Shr,
        (b'-', b'>') => TokenKind::Arrow,
        (b':', b'=') => TokenKind::Assign,
        (b'&', b'&') => TokenKind::AndAnd,
        (b'|', b'|') => TokenKind::OrOr,
        _ => return short(at(0)).map(|kind| (kind, 1)),
    };
    Some((long, 2))
}

fn short(byte: u8) -> Option<TokenKind> {
    Some(match byte {
        b'(' => TokenKind::OpenParen,
        b')' => TokenKind::CloseParen,
        b'[' => TokenKind::OpenBracket,
        b']' => TokenKind::CloseBracket,
        b'{' => TokenKind::OpenBrace,
        b'}' => TokenKind::CloseBrace,
        b',' => TokenKind::Comma,
        b';' => TokenKind::Semicolon,
        b':' => TokenKind::Colon,
        b'.' => TokenKind::Dot,
        b'?' => TokenKind::Question,
        b'+' => TokenKind::Plus,
        b'-' => TokenKind::Minus,
        b'*' => TokenKind::Star,
        b'/' => TokenKind::Slash,
        b'%' => TokenKind::Percent,
        b'=' => TokenKind::Eq,
        b'<' => TokenKind::Lt,
        b'>' => TokenKind::Gt,
        b'&' => TokenKind::And,
        b'|' => TokenKind::Or,
        b'^' => TokenKind::Caret,
        b'~' => TokenKind::Tilde,
        _ => return None,
    })
}

/// A token, with its position in both the expanded text and the original source.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub kind: TokenKind,
    /// First byte in the expanded text.
    pub start: u32,
    /// One past its last byte in the expanded text.
    pub end: u32,
    /// The zero-based line number in the expanded text.
    pub line: u32,
    /// The span in the original source.
    pub span: Span,
}

/// A line of the expanded text.
#[derive(Clone, Copy, Debug)]
pub struct SourceLine {
    /// First byte.
    pub start: u32,
    /// The number of leading spaces and tabs.
    pub indent: u32,
}

/// The lexer's output.
#[derive(Debug)]
pub struct TokenStream {
    /// All tokens; the last one is [`TokenKind::End`].
    pub tokens: Vec<Token>,
    pub lines: Vec<SourceLine>,
}
