//! The binary operator table: precedence and syntax node kinds.

use crate::ast::BinOp;
use crate::lexer::TokenKind;

/// Precedence, loosest first.
pub(super) mod level {
    pub const OR: u8 = 1;
    pub const AND: u8 = 2;
    pub const NOT: u8 = 3;
    pub const COMPARE: u8 = 4;
    pub const COALESCE: u8 = 5;
    pub const BIT_OR: u8 = 6;
    pub const BIT_XOR: u8 = 7;
    pub const BIT_AND: u8 = 8;
    pub const SHIFT: u8 = 9;
    pub const SUM: u8 = 10;
    pub const PRODUCT: u8 = 11;
    pub const POWER: u8 = 12;
}

/// The kind of syntax node that an operator builds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperatorForm {
    Binary(BinOp),
    And,
    Or,
    Coalesce,
    In { negated: bool },
    Is,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BinaryOperator {
    pub form: OperatorForm,
    pub level: u8,
}

impl BinaryOperator {
    pub fn from_symbol(kind: TokenKind) -> Option<BinaryOperator> {
        let (op, level) = match kind {
            TokenKind::QuestionQuestion => {
                return Some(BinaryOperator { form: OperatorForm::Coalesce, level: level::COALESCE });
            }
            TokenKind::EqEq => (BinOp::Eq, level::COMPARE),
            TokenKind::NotEq => (BinOp::Ne, level::COMPARE),
            TokenKind::Lt => (BinOp::Lt, level::COMPARE),
            TokenKind::Le => (BinOp::Le, level::COMPARE),
            TokenKind::Gt => (BinOp::Gt, level::COMPARE),
            TokenKind::Ge => (BinOp::Ge, level::COMPARE),
            TokenKind::Or => (BinOp::BitOr, level::BIT_OR),
            TokenKind::Caret => (BinOp::BitXor, level::BIT_XOR),
            TokenKind::And => (BinOp::BitAnd, level::BIT_AND),
            TokenKind::Shl => (BinOp::Shl, level::SHIFT),
            TokenKind::Shr => (BinOp::Shr, level::SHIFT),
            TokenKind::Plus => (BinOp::Add, level::SUM),
            TokenKind::Minus => (BinOp::Sub, level::SUM),
            TokenKind::Star => (BinOp::Mul, level::PRODUCT),
            TokenKind::Slash => (BinOp::Div, level::PRODUCT),
            TokenKind::Percent => (BinOp::Rem, level::PRODUCT),
            TokenKind::StarStar => (BinOp::Pow, level::POWER),
            _ => return None,
        };
        Some(BinaryOperator { form: OperatorForm::Binary(op), level })
    }

    /// Returns the operator for one or two keywords.
    pub fn from_words(word: &str, next: &str) -> Option<BinaryOperator> {
        let (form, level) = match (word, next) {
            ("and", _) => (OperatorForm::And, level::AND),
            ("or", _) => (OperatorForm::Or, level::OR),
            ("in", _) => (OperatorForm::In { negated: false }, level::COMPARE),
            ("not", "in") => (OperatorForm::In { negated: true }, level::COMPARE),
            ("is", _) => (OperatorForm::Is, level::COMPARE),
            _ => return None,
        };
        Some(BinaryOperator { form, level })
    }
}
