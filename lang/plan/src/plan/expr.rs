//! Expressions, statements and functions.

use super::{AggregateCall, BinOp, UnOp};
use crate::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A user-defined function. Locals occupy numbered slots of its frame, starting with the parameters.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Function {
    pub name: Arc<str>,
    /// Name and declared type of each parameter. Arguments are converted like event fields, and become null if that
    /// fails.
    pub params: Vec<(Arc<str>, Type)>,
    /// Declared return type. The result is converted like an argument.
    pub ret: Type,
    /// Number of slots in the frame.
    pub slots: u32,
    /// The function's value is that of `return`, or of the last statement.
    pub body: Vec<Stmt>,
}

/// A statement in a function or lambda body.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Stmt {
    /// `let`, `var` or `:=`: converts the value to the type and stores it in a slot.
    Set(u32, Type, Expr),
    /// Arms in order, then `else`.
    If(Vec<(Expr, Vec<Stmt>)>, Vec<Stmt>),
    /// `for slot in e`
    For(u32, Expr, Vec<Stmt>),
    /// `while e`
    While(Expr, Vec<Stmt>),
    Return(Option<Expr>),
    Break,
    Continue,
    /// `emit X(items)`. Null items are omitted unless they are the literal `null`.
    Emit(Arc<str>, Vec<(Arc<str>, Expr)>),
    /// An expression statement. Its value is discarded unless it is the last statement.
    Expr(Expr),
}

/// An expression with names resolved, constants folded, named arguments ordered and conversions made explicit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Expr {
    Const(Value),
    /// A column of the layout.
    Column(u32),
    /// A column of the record of an input (join) or of the last captured record of a slot (sequence), or a value of a
    /// [`Remember`].
    Of(u32, u32),
    /// A slot of the frame (parameter, local, lambda parameter). An expression outside a function has a frame, too.
    Local(u32),
    /// The record as a map.
    Record,
    EventTime,
    EventType,
    /// Start of the window that is firing.
    WindowStart,
    WindowEnd,
    /// Number of times the window has fired before, or null on its first firing.
    Revision,
    /// Result of call i of the aggregate.
    Aggregate(u32),
    /// Key i of the aggregate.
    Key(u32),
    /// The keys as strings, joined by `|`. A null key is written as `default`.
    Partition,
    Unary(UnOp, Box<Expr>),
    Binary(BinOp, Box<Expr>, Box<Expr>),
    And(Box<Expr>, Box<Expr>),
    Or(Box<Expr>, Box<Expr>),
    /// `??`
    Coalesce(Box<Expr>, Box<Expr>),
    /// `in`; `not in` is `Not(In)`.
    In(Box<Expr>, Box<Expr>),
    /// `is null`, `== null`.
    IsNull(Box<Expr>),
    /// `a..b`. The flag is true if `b` is included.
    Range(bool, Box<Expr>, Box<Expr>),
    /// `if c then a else b`
    If(Box<Expr>, Box<Expr>, Box<Expr>),
    /// `[a, b]`
    Array(Vec<Expr>),
    /// `{k: v}`
    Map(Vec<(Arc<str>, Expr)>),
    /// `a[i]`
    Index(Box<Expr>, Box<Expr>),
    /// `a[i:j]`
    Slice(Box<Expr>, Option<Box<Expr>>, Option<Box<Expr>>),
    /// Member access on a value, `m.k`.
    Member(Box<Expr>, Arc<str>),
    /// A call of a built-in function. Higher-order functions take an [`Expr::Lambda`] as their last argument.
    Call(Builtin, Vec<Expr>),
    /// A call of a user-defined function, with all arguments in parameter order.
    CallFn(u32, Vec<Expr>),
    /// Parameter slots and body of a lambda. Occurs only as an argument of `map`, `filter`, `any` or `all`; see also
    /// [`Expr::Apply`].
    Lambda(Vec<u32>, Box<Body>),
    /// A call of a lambda bound by `let`: parameter slots, body and arguments.
    Apply(Vec<u32>, Box<Body>, Vec<Expr>),
    /// Conversion to a declared type. Evaluates to null if it fails.
    Convert(Type, Box<Expr>),
    /// A property of the records captured in a slot (sequence), or an input's record (join, [`Capture::Record`] only).
    Captured(u32, Capture),
    /// Sequences only: time of the first captured record of a match.
    MatchStart,
}

/// A property of the records captured in a slot. Column numbers refer to the slot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Capture {
    /// `b.len`, `b.count`, `count(b)`
    Count,
    /// All records as an array of maps.
    Records,
    /// Column of the first record.
    First(u32),
    /// Column of the last record.
    Last(u32),
    /// Column of the record before the candidate, or null: `prev(b).f`.
    Previous(u32),
    /// Column of record `i`, or null if out of range. As in `a[i]`, negative indices count from the end.
    At(u32, Box<Expr>),
    /// Time of the last record.
    Time,
    /// The only or last record as a map, or null.
    Record,
    /// An aggregate over the records. Its argument reads each record through [`Expr::Of`] on this slot.
    Aggregate(Box<AggregateCall>),
}

/// Body of a lambda.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Body {
    Expr(Expr),
    /// A block, whose value is determined like that of a function body.
    Block(Vec<Stmt>),
}

/// Built-in functions (docs/language/functions.md). Synonyms share a variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(missing_docs)]
pub enum Builtin {
    Abs,
    Sqrt,
    Ln,
    Log10,
    Exp,
    Sin,
    Cos,
    Tan,
    Floor,
    Ceil,
    Round,
    Pow,
    Min,
    Max,
    Clamp,
    Len,
    Reverse,
    First,
    Last,
    Push,
    Pop,
    Sort,
    Unique,
    Sum,
    Avg,
    Contains,
    Get,
    Set,
    Keys,
    Values,
    RangeFn,
    MapFn,
    FilterFn,
    AnyFn,
    AllFn,
    Trim,
    Lower,
    Upper,
    StartsWith,
    EndsWith,
    Split,
    Replace,
    Substring,
    Join,
    Concat,
    ToString,
    ToInt,
    ToFloat,
    ToTimestamp,
    Seconds,
    Millis,
    TypeOf,
    IsNull,
    IsInt,
    IsFloat,
    IsString,
    IsBool,
    IsArray,
    IsMap,
    Coalesce,
    IfNull,
    Year,
    Month,
    Day,
    Weekday,
    Hour,
    Minute,
    Second,
    FormatTime,
    ParseTime,
    StartOf,
    Matches,
    Extract,
    ExtractAll,
    ReplaceMatches,
    Like,
    IndexOf,
    PadLeft,
    PadRight,
    Sha256,
    ParseJson,
    ToJson,
    FromBase64,
    FromHex,
    ToBase64,
    ToHex,
    Unpack,
    MinOf,
    MaxOf,
    Asin,
    Acos,
    Atan,
    Atan2,
    Distance,
    InPolygon,
    InNetwork,
    Captures,
    AddTime,
    /// A duration as an int, by which aggregate functions take it. Programs cannot call it.
    Nanos,
}
