//! The syntax tree that the parser makes and the checker reads. One type per rule of the grammar (docs/language.md, "Grammar").
//!
//! Every node that a diagnostic can point at carries a [`Span`]. `for` templates are expanded before this tree exists.

use crate::span::Span;
use std::sync::Arc;

/// A name as it stands in the text.
#[derive(Clone, Debug, PartialEq)]
pub struct Ident {
    /// The text.
    pub name: Arc<str>,
    pub span: Span,
}

/// A whole program: its declarations in the order of the text.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Program {
    /// Declarations.
    pub items: Vec<Item>,
}

/// A top-level declaration.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// `event T …`
    Event(EventDecl),
    /// `type T …`
    Type(TypeDecl),
    /// `stream S = …`, `table T = …`, `view V = …`
    Stream(StreamDecl),
    /// `pattern P = …`
    Pattern(PatternDecl),
    /// `connector C = kind(…)`
    Connector(ConnectorDecl),
    /// `context c(…)`
    Context(ContextDecl),
    /// `fn f(…): …`
    Fn(FnDecl),
    /// `let`, `var`, `const`
    Global(Let),
    /// `import "f"`
    Import(Import),
    /// `config …` (ignored, W0101); the span is that of the word.
    Config(Span),
}

/// `event ID [extends ID] fields`
#[derive(Clone, Debug, PartialEq)]
pub struct EventDecl {
    pub name: Ident,
    /// Parent.
    pub extends: Option<Ident>,
    /// Own fields.
    pub fields: Vec<FieldDecl>,
}

/// `ID : T`
#[derive(Clone, Debug, PartialEq)]
pub struct FieldDecl {
    pub name: Ident,
    pub ty: TypeExpr,
}

/// `type ID = T` or `type ID fields`
#[derive(Clone, Debug, PartialEq)]
pub struct TypeDecl {
    pub name: Ident,
    /// What it stands for.
    pub body: TypeBody,
}

/// Right side of a `type`.
#[derive(Clone, Debug, PartialEq)]
pub enum TypeBody {
    /// `= T`
    Alias(TypeExpr),
    /// fields
    Struct(Vec<FieldDecl>),
}

/// A type as written.
#[derive(Clone, Debug, PartialEq)]
pub struct TypeExpr {
    pub kind: TypeKind,
    pub span: Span,
}

/// Forms of a type.
#[derive(Clone, Debug, PartialEq)]
pub enum TypeKind {
    Name(Ident),
    /// `[T]`
    Array(Box<TypeExpr>),
    /// `{K: V}`
    Map(Box<TypeExpr>, Box<TypeExpr>),
    /// `StreamDecl<T>`
    Stream(Box<TypeExpr>),
    /// `T?`
    Optional(Box<TypeExpr>),
    /// `(T, U)`: parsed so that it can be refused by name (E0902).
    Tuple,
}

/// `connector ID = ID args`
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectorDecl {
    pub name: Ident,
    /// `mqtt`, `file`, …
    pub kind: Ident,
    /// Parameters.
    pub args: Vec<Arg>,
}

/// `context ID [(cores: e)]`
#[derive(Clone, Debug, PartialEq)]
pub struct ContextDecl {
    pub name: Ident,
    /// `cores:`
    pub cores: Option<AstExpr>,
}

/// `import "f"`
#[derive(Clone, Debug, PartialEq)]
pub struct Import {
    /// As written.
    pub path: Arc<str>,
    /// The string's place.
    pub span: Span,
}

/// Which word introduced a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetKind {
    /// `let`
    Let,
    /// `var`
    Var,
    /// `const`
    Const,
}

/// `let ID [: T] = expr`, at top level or in a function.
#[derive(Clone, Debug, PartialEq)]
pub struct Let {
    /// Word.
    pub kind: LetKind,
    /// The word's place.
    pub word: Span,
    pub name: Ident,
    /// Annotation.
    pub ty: Option<TypeExpr>,
    pub value: AstExpr,
}

/// `fn ID(params) [-> T] body`
#[derive(Clone, Debug, PartialEq)]
pub struct FnDecl {
    pub name: Ident,
    /// Parameters.
    pub params: Vec<Param>,
    /// Result type.
    pub ret: Option<TypeExpr>,
    /// Statements.
    pub body: Vec<AstStmt>,
}

/// `ID [: T]`
#[derive(Clone, Debug, PartialEq)]
pub struct Param {
    pub name: Ident,
    pub ty: Option<TypeExpr>,
}

/// A statement with its place.
#[derive(Clone, Debug, PartialEq)]
pub struct AstStmt {
    pub kind: StmtKind,
    /// The whole statement.
    pub span: Span,
}

/// Forms of a statement.
#[derive(Clone, Debug, PartialEq)]
pub enum StmtKind {
    /// A binding.
    Let(Let),
    /// `x := e`
    Assign(Ident, AstExpr),
    /// `if … elif … else`; the first arm is the `if`.
    If(Vec<(AstExpr, Vec<AstStmt>)>, Option<Vec<AstStmt>>),
    /// `for x in e:`
    For(Ident, AstExpr, Vec<AstStmt>),
    /// `while e:`
    While(AstExpr, Vec<AstStmt>),
    /// `return [e]`
    Return(Option<AstExpr>),
    /// `break`
    Break,
    /// `continue`
    Continue,
    /// `emit X(…)`
    Emit(Ident, Vec<Arg>),
    /// An expression.
    Expr(AstExpr),
}

/// The word with which a chain of operators is declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChainKind {
    /// `stream`
    Stream,
    /// `table`
    Table,
    /// `view`
    View,
}

impl ChainKind {
    /// As it is written.
    pub fn word(self) -> &'static str {
        match self {
            ChainKind::Stream => "stream",
            ChainKind::Table => "table",
            ChainKind::View => "view",
        }
    }
}

/// `stream ID [: T] = source ops`, and the same with `table` or `view`
#[derive(Clone, Debug, PartialEq)]
pub struct StreamDecl {
    /// Word.
    pub kind: ChainKind,
    pub name: Ident,
    /// Annotation (W0102).
    pub ty: Option<TypeExpr>,
    /// Where the records come from.
    pub source: StreamSource,
    /// Operators in the order of the text.
    pub ops: Vec<AstOp>,
}

/// First part of a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum StreamSource {
    /// `merge(…)`; the span is the word's.
    Merge(Span, Vec<InputClause>),
    /// `join(…)` and its outer forms.
    Join(JoinKind, Span, Vec<InputClause>),
    /// `timer(…)`
    Timer(Span, Vec<Arg>),
    /// `late(S)`
    Late(Span, Ident),
    /// `sequence(a: A, …)`: each step with its name as alias.
    Sequence(Span, Vec<(Ident, SequenceStep)>),
    /// `fork(…)` and other source words that are known and refused (E0901).
    Unsupported(Ident),
    /// A type, stream or pattern name, possibly the first step of a sequence.
    Step(Box<SequenceStep>),
    /// A pattern expression that begins with `(`, `SEQ(`, `AND(`, `OR(` or `NOT(`.
    Pattern(Box<PatternExpr>),
}

/// Which unmatched records a join keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum JoinKind {
    /// `join`, `inner_join`
    Inner,
    /// `left_join`
    Left,
    /// `right_join`
    Right,
    /// `full_join`
    Full,
}

impl JoinKind {
    /// Does it keep those of this input?
    pub fn keeps(self, input: u32) -> bool {
        matches!((self, input), (JoinKind::Full, _) | (JoinKind::Left, 0) | (JoinKind::Right, 1))
    }
}

/// An input of `merge` or `join`.
#[derive(Clone, Debug, PartialEq)]
pub struct InputClause {
    /// `stream X =`
    pub name: Option<Ident>,
    /// Event type or stream.
    pub source: Ident,
    /// `as X`
    pub alias: Option<Ident>,
    /// `where e`, `.where(e)`, `.filter(e)`
    pub conditions: Vec<AstExpr>,
    /// `on e`, `.on(e)`; the span is the word's.
    pub on: Vec<(Span, AstExpr)>,
}

/// An operator of a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum AstOp {
    /// `-> step`; the span is the arrow's.
    Then(Span, SequenceStep),
    /// `.emit as T(args)`
    EmitAs {
        /// The word `emit`.
        word: Span,
        /// `T`
        ty: Ident,
        /// Items.
        args: Vec<Arg>,
    },
    /// `.not(step)`; the span is the word's.
    Not(Span, SequenceStep),
    /// `.name(args)`. The `T as t` of `.lookup` is the first argument, `t: T`.
    Call(Ident, Vec<Arg>),
}

/// Repetition of a pattern step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantifier {
    /// `+`
    Plus,
    /// `*`
    Star,
    /// `?`
    Optional,
}

/// A step of a sequence, or a plain source name (then only `target` and perhaps `alias` and `conditions` are set).
#[derive(Clone, Debug, PartialEq)]
pub struct SequenceStep {
    /// `not`/`NOT` before it.
    pub negated: bool,
    /// `all` before it.
    pub all: bool,
    pub target: StepTarget,
    /// `+ * ?` with its place.
    pub quantifier: Option<(Quantifier, Span)>,
    /// `where e` and `[e]`; they add up.
    pub conditions: Vec<AstExpr>,
    /// `as X`
    pub alias: Option<Ident>,
    /// `.increasing(f)` (true) or `.decreasing(f)` (false); the span is the word's.
    pub monotone: Vec<(bool, Span, Ident)>,
    /// `.within(e)` of a step in `sequence()`, or `within d` of a step in a pattern; the span is the word's.
    pub within: Option<(Span, AstExpr)>,
    pub clauses: Vec<StepClause>,
    /// The whole step.
    pub span: Span,
}

/// A clause that says how a step or group repeats, or follows the one before.
#[derive(Clone, Debug, PartialEq)]
pub enum StepClause {
    /// `.until(step)`
    Until(Ident, Box<SequenceStep>),
    /// `.times(…)`, `.follows(…)` or `.greedy()`
    Call(Ident, Vec<Arg>),
}

impl StepClause {
    pub const WORDS: [&str; 4] = ["times", "until", "follows", "greedy"];

    pub fn word(&self) -> &Ident {
        let (StepClause::Until(word, _) | StepClause::Call(word, _)) = self;
        word
    }
}

impl SequenceStep {
    pub fn is_counted(&self) -> bool {
        self.clauses.iter().any(|clause| &*clause.word().name == "times")
    }
}

/// What a step takes.
#[derive(Clone, Debug, PartialEq)]
pub enum StepTarget {
    /// An event type, stream or pattern.
    Name(Ident),
    /// `( pexpr )`. In a pattern only where the group carries a quantifier, a sign, or an alias and is neither `And` nor `Or`:
    /// otherwise the group is what stands in it, `(A OR B) as x` the `Or` with that alias. Behind `->` in a stream always.
    Group(Box<PatternExpr>),
}

/// `pattern ID = pexpr {within e | partition by f, …}`
#[derive(Clone, Debug, PartialEq)]
pub struct PatternDecl {
    pub name: Ident,
    /// Body.
    pub expr: PatternExpr,
    /// Each `within e`; the span is the word's.
    pub within: Vec<(Span, AstExpr)>,
    /// Each `partition by`; the span is the word's. A key is a field or a nested field, and has no explicit name.
    pub partition: Vec<(Span, Vec<Arg>)>,
}

/// A pattern expression.
#[derive(Clone, Debug, PartialEq)]
pub struct PatternExpr {
    pub kind: PatternExprKind,
    pub span: Span,
}

/// Forms of a pattern expression.
#[derive(Clone, Debug, PartialEq)]
pub enum PatternExprKind {
    /// `a -> b -> …` or `SEQ(a, b, …)`, at least two (a `SEQ` may have one).
    Seq(Vec<PatternExpr>),
    /// `a AND b`, `AND(a, b) [as X]`
    And(Vec<PatternExpr>, Option<Ident>),
    /// `a OR b`, `OR(a, b) [as X]`
    Or(Vec<PatternExpr>, Option<Ident>),
    Step(Box<SequenceStep>),
}

/// `[ID:] expr`
#[derive(Clone, Debug, PartialEq)]
pub struct Arg {
    /// Name, if given.
    pub name: Option<Ident>,
    pub value: AstExpr,
}

/// An expression with its place.
#[derive(Clone, Debug, PartialEq)]
pub struct AstExpr {
    pub kind: ExprKind,
    /// The whole expression.
    pub span: Span,
}

/// Binary operators, without `and or ?? in` and ranges, which have forms of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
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
    Div,
    Rem,
    Pow,
    BitOr,
    BitXor,
    BitAnd,
    Shl,
    Shr,
}

impl BinOp {
    /// As it is written.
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
            BinOp::Div => "/",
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub enum UnOp {
    /// `-`
    Neg,
    /// `~`
    BitNot,
    /// `not`
    Not,
}

/// Forms of an expression. Where a form has an operator symbol or name, its place is the `Span` beside it.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprKind {
    /// Integer literal.
    Int(i64),
    /// Float literal.
    Float(f64),
    /// String literal, escapes decoded.
    Str(Arc<str>),
    /// `f"a {b}"`: the literal parts and expressions, in order.
    Template(Vec<AstExpr>),
    /// Duration literal in ns.
    Duration(i64),
    /// Timestamp literal in ns since the epoch.
    Time(i64),
    /// `true`, `false`
    Bool(bool),
    /// `null`
    Null,
    Name(Arc<str>),
    /// `op e`
    Unary(UnOp, Span, Box<AstExpr>),
    /// `a op b`
    Binary(BinOp, Span, Box<AstExpr>, Box<AstExpr>),
    /// `a and b`
    And(Span, Box<AstExpr>, Box<AstExpr>),
    /// `a or b`
    Or(Span, Box<AstExpr>, Box<AstExpr>),
    /// `a ?? b`
    Coalesce(Span, Box<AstExpr>, Box<AstExpr>),
    /// `a [not] in b`; true when negated.
    In(bool, Span, Box<AstExpr>, Box<AstExpr>),
    /// `a is [not] null`; true when negated.
    IsNull(bool, Span, Box<AstExpr>),
    /// `a is X` with something else than `null` (E0902); the span is that of X.
    IsOther(Span, Box<AstExpr>),
    /// `a..b`, `a..=b` (true).
    Range(bool, Span, Box<AstExpr>, Box<AstExpr>),
    /// `if c then a else b`
    If(Box<AstExpr>, Box<AstExpr>, Box<AstExpr>),
    /// `[a, b]`
    Array(Vec<AstExpr>),
    /// `{k: v}`
    Map(Vec<(Ident, AstExpr)>),
    /// `x => e`, `(a, b) => e`
    Lambda(Vec<Ident>, Box<LambdaBody>),
    /// `e.f` and `e?.f` without arguments.
    Member(Box<AstExpr>, Ident),
    /// `e.f(args)`: a call of `f` with `e` as first argument, unless `e` names an alias (`b.first.f`).
    Method(Box<AstExpr>, Ident, Vec<Arg>),
    /// `f(args)`
    Call(Ident, Vec<Arg>),
    /// `e[i]`; the span is the bracket's.
    Index(Box<AstExpr>, Span, Box<AstExpr>),
    /// `e[a:b]`
    Slice(Box<AstExpr>, Span, Option<Box<AstExpr>>, Option<Box<AstExpr>>),
}

/// What stands behind `=>`.
#[derive(Clone, Debug, PartialEq)]
pub enum LambdaBody {
    /// An expression.
    Expr(AstExpr),
    /// `{ stmt; stmt }`
    Block(Vec<AstStmt>),
}
