//! The syntax tree, with one type per grammar rule (docs/reference/grammar.md).
//!
//! Every node that a diagnostic can point at carries a [`Span`]. `for` templates are expanded before this tree exists.

pub use crate::plan::{BinOp, JoinKind, UnOp};
use crate::span::Span;
use std::sync::Arc;

/// An identifier.
#[derive(Clone, Debug, PartialEq)]
pub struct Ident {
    pub name: Arc<str>,
    pub span: Span,
}

/// A program's declarations, in source order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Program {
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
    /// `config …` (ignored, W0101), with the keyword's span.
    Config(Span),
}

/// `event ID [extends ID] fields`
#[derive(Clone, Debug, PartialEq)]
pub struct EventDecl {
    pub name: Ident,
    /// The parent event.
    pub extends: Option<Ident>,
    /// Excludes inherited fields.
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
    pub body: TypeBody,
}

/// The right-hand side of a `type` declaration.
#[derive(Clone, Debug, PartialEq)]
pub enum TypeBody {
    /// `= T`
    Alias(TypeExpr),
    /// A field list.
    Struct(Vec<FieldDecl>),
}

/// A type as written.
#[derive(Clone, Debug, PartialEq)]
pub struct TypeExpr {
    pub kind: TypeKind,
    pub span: Span,
}

#[derive(Clone, Debug, PartialEq)]
pub enum TypeKind {
    Name(Ident),
    /// `[T]`
    Array(Box<TypeExpr>),
    /// `{K: V}`
    Map(Box<TypeExpr>, Box<TypeExpr>),
    /// `Stream<T>`
    Stream(Box<TypeExpr>),
    /// `T?`
    Optional(Box<TypeExpr>),
    /// `(T, U)`: parsed only to report a specific error (E0902).
    Tuple,
}

/// `connector ID = ID args`
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectorDecl {
    pub name: Ident,
    /// `mqtt`, `file`, …
    pub kind: Ident,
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
    /// The span of the string literal.
    pub span: Span,
}

/// The keyword that introduced a binding.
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
    pub kind: LetKind,
    /// The keyword's span.
    pub word: Span,
    pub name: Ident,
    /// The type annotation.
    pub ty: Option<TypeExpr>,
    pub value: AstExpr,
    /// The span of the value, with any parentheses.
    pub written: Span,
}

/// `fn ID(params) [-> T] body`
#[derive(Clone, Debug, PartialEq)]
pub struct FnDecl {
    pub name: Ident,
    pub params: Vec<Param>,
    /// The return type.
    pub ret: Option<TypeExpr>,
    pub body: Vec<AstStmt>,
}

/// `ID [: T]`
#[derive(Clone, Debug, PartialEq)]
pub struct Param {
    pub name: Ident,
    pub ty: Option<TypeExpr>,
}

/// A statement with its span.
#[derive(Clone, Debug, PartialEq)]
pub struct AstStmt {
    pub kind: StmtKind,
    /// The whole statement.
    pub span: Span,
}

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
    Expr(AstExpr),
}

/// The keyword that declares an operator chain.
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
    /// Returns the keyword.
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
    pub kind: ChainKind,
    pub name: Ident,
    /// The type annotation (W0102).
    pub ty: Option<TypeExpr>,
    pub source: StreamSource,
    /// The operators in source order.
    pub ops: Vec<AstOp>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum StreamSource {
    /// `merge(…)`, with the keyword's span.
    Merge(Span, Vec<InputClause>),
    /// `join(…)` and its outer forms.
    Join(JoinKind, Span, Vec<InputClause>),
    /// `timer(…)`
    Timer(Span, Vec<Arg>),
    /// `late(S)`
    Late(Span, Ident),
    /// `sequence(a: A, …)`: each step with its name as alias.
    Sequence(Span, Vec<(Ident, SequenceStep)>),
    /// `fork(…)` and other recognized but unsupported sources (E0901).
    Unsupported(Ident),
    /// A type, stream or pattern name, possibly the first step of a sequence.
    Step(Box<SequenceStep>),
    /// A pattern expression that begins with `(`, `SEQ(`, `AND(`, `OR(` or `NOT(`.
    Pattern(Box<PatternExpr>),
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
    /// `on e` or `.on(e)`, with the keyword's span.
    pub on: Vec<(Span, AstExpr)>,
}

/// An operator of a stream.
#[derive(Clone, Debug, PartialEq)]
pub enum AstOp {
    /// `-> step`, with the arrow's span.
    Then(Span, SequenceStep),
    /// `.emit as T(args)`
    EmitAs {
        /// The span of `emit`.
        word: Span,
        /// `T`
        ty: Ident,
        args: Vec<Arg>,
    },
    /// `.not(step)`, with the keyword's span.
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
    /// Whether the step has a `not` or `NOT` prefix.
    pub negated: bool,
    /// Whether the step has an `all` prefix.
    pub all: bool,
    pub target: StepTarget,
    /// `+`, `*` or `?`, with its span.
    pub quantifier: Option<(Quantifier, Span)>,
    /// `where e` and `[e]`, combined with `and`.
    pub conditions: Vec<AstExpr>,
    /// `as X`
    pub alias: Option<Ident>,
    /// `.increasing(f)` (true) or `.decreasing(f)` (false), with the keyword's span.
    pub monotone: Vec<(bool, Span, Ident)>,
    /// `.within(e)` on a step in `sequence()`, or `within d` on a step in a pattern, with the keyword's span.
    pub within: Option<(Span, AstExpr)>,
    pub clauses: Vec<StepClause>,
    /// The whole step.
    pub span: Span,
}

/// A repetition or contiguity clause of a step or group.
#[derive(Clone, Debug, PartialEq)]
pub enum StepClause {
    /// `.until(step)`
    Until(Ident, Box<SequenceStep>),
    /// `.times(…)`, `.follows(…)`, `.greedy()` or `.during(…)`
    Call(Ident, Vec<Arg>),
}

impl StepClause {
    pub const WORDS: [&str; 5] = ["times", "until", "follows", "greedy", "during"];

    pub fn word(&self) -> &Ident {
        let (StepClause::Until(word, _) | StepClause::Call(word, _)) = self;
        word
    }
}

impl SequenceStep {
    /// Returns whether the step is a name without a prefix, quantifier or clause.
    pub(crate) fn is_single_event(&self) -> bool {
        matches!(self.target, StepTarget::Name(_))
            && !self.negated
            && !self.all
            && self.quantifier.is_none()
            && self.monotone.is_empty()
            && self.clauses.is_empty()
    }

    /// Returns the name and arguments of the first clause with this name.
    pub fn clause(&self, name: &str) -> Option<(&Ident, &[Arg])> {
        self.clauses.iter().find_map(|clause| match clause {
            StepClause::Call(word, args) if &*word.name == name => Some((word, args.as_slice())),
            _ => None,
        })
    }

    pub fn is_counted(&self) -> bool {
        self.clauses.iter().any(|clause| &*clause.word().name == "times")
    }
}

/// The input that a step matches.
#[derive(Clone, Debug, PartialEq)]
pub enum StepTarget {
    /// An event type, stream or pattern.
    Name(Ident),
    /// `( pexpr )`. Always used after `->` in a stream. In a pattern, used only if the group has a quantifier or a
    /// prefix, or has an alias and is neither `And` nor `Or`. Otherwise the parentheses are dropped: `(A OR B) as x` is
    /// an `Or` with that alias.
    Group(Box<PatternExpr>),
}

/// `pattern ID = pexpr {within e | partition by f, …}`
#[derive(Clone, Debug, PartialEq)]
pub struct PatternDecl {
    pub name: Ident,
    pub expr: PatternExpr,
    /// Each `within e`, with the keyword's span.
    pub within: Vec<(Span, AstExpr)>,
    /// Each `partition by`, with the keyword's span. A key is a field or a nested field, and has no explicit name.
    pub partition: Vec<(Span, Vec<Arg>)>,
}

/// A pattern expression.
#[derive(Clone, Debug, PartialEq)]
pub struct PatternExpr {
    pub kind: PatternExprKind,
    pub span: Span,
}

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
    pub name: Option<Ident>,
    pub value: AstExpr,
}

/// An expression with its span.
#[derive(Clone, Debug, PartialEq)]
pub struct AstExpr {
    pub kind: ExprKind,
    /// The whole expression.
    pub span: Span,
}

/// The kinds of expression. The `Span` in a variant locates its operator.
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
    /// `a is X` where X is not `null` (E0902), with the span of X.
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
    /// `e[i]`, with the bracket's span.
    Index(Box<AstExpr>, Span, Box<AstExpr>),
    /// `e[a:b]`
    Slice(Box<AstExpr>, Span, Option<Box<AstExpr>>, Option<Box<AstExpr>>),
}

/// The part of a lambda after `=>`.
#[derive(Clone, Debug, PartialEq)]
pub enum LambdaBody {
    Expr(AstExpr),
    /// `{ stmt; stmt }`
    Block(Vec<AstStmt>),
}
