//! The operators of expressions.

use serde::{Deserialize, Serialize};

/// Binary operators, except `and or ?? in` and ranges, which have their own expression kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum BinOp {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    Add,
    Sub,
    Mul,
    /// The division in `to_int(a / b)`. The quotient of two ints is an int.
    #[serde(rename = "Div")]
    TruncDiv,
    Rem,
    Pow,
    BitOr,
    BitXor,
    BitAnd,
    Shl,
    Shr,
    /// The quotient of two numbers is a float.
    #[serde(rename = "Quotient")]
    Div,
}

impl BinOp {
    /// Returns the operator's source text.
    pub fn symbol(self) -> &'static str {
        match self {
            BinOp::Eq => "==",
            BinOp::Ne => "!=",
            BinOp::Lt => "<",
            BinOp::Le => "<=",
            BinOp::Gt => ">",
            BinOp::Ge => ">=",
            BinOp::Add => "+",
            BinOp::Sub => "-",
            BinOp::Mul => "*",
            BinOp::Div | BinOp::TruncDiv => "/",
            BinOp::Rem => "%",
            BinOp::Pow => "**",
            BinOp::BitOr => "|",
            BinOp::BitXor => "^",
            BinOp::BitAnd => "&",
            BinOp::Shl => "<<",
            BinOp::Shr => ">>",
        }
    }
}

/// Unary operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UnOp {
    /// `-`
    Neg,
    /// `~`
    BitNot,
    /// `not`
    Not,
}
