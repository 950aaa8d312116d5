//! Tokens and the table of lines.
//!
//! A token holds no value: [`super::number`], [`super::quoted`] and [`crate::eval::time`] read it from the text when the
//! parser asks, so that a token stays small.

use crate::span::Span;

/// What a token is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TokenKind {
    /// A name or a word of the language.
    Word,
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
    /// Text that is no token; a diagnostic was given.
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

/// The symbol at the beginning of a text, the longest one, and its length in bytes.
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

/// One token: where it stands in the expanded text, and in the program as it was written.
#[derive(Clone, Copy, Debug)]
pub struct Token {
    pub kind: TokenKind,
    /// First byte in the expanded text.
    pub start: u32,
    /// One past its last byte in the expanded text.
    pub end: u32,
    /// Number of its line in the expanded text, from 0.
    pub line: u32,
    /// Its place in the program.
    pub span: Span,
}

/// A line of the expanded text.
#[derive(Clone, Copy, Debug)]
pub struct SourceLine {
    /// First byte.
    pub start: u32,
    /// Bytes of blanks and tabs that it begins with.
    pub indent: u32,
}

/// What the lexer makes of a text.
#[derive(Debug)]
pub struct TokenStream {
    /// All tokens; the last one is [`TokenKind::End`].
    pub tokens: Vec<Token>,
    /// All lines.
    pub lines: Vec<SourceLine>,
}
