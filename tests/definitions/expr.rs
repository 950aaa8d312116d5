//! Expressions, with their evaluation and VPL formatting.

use crate::definitions::value::{V, finite};
use std::collections::BTreeSet;
use std::fmt;

/// An expression.
#[derive(Clone, Debug)]
pub enum Ex {
    /// A literal.
    Lit(V),
    /// A bare name.
    Name(String),
    /// `a.f`: a field of an alias, join input or step.
    Of(String, String),
    /// `not e`
    Not(Box<Ex>),
    /// `-e`
    Neg(Box<Ex>),
    /// `e is null`
    IsNull(Box<Ex>),
    /// A binary operator.
    Bin(Op, Box<Ex>, Box<Ex>),
    /// `if c then a else b`
    If(Box<Ex>, Box<Ex>, Box<Ex>),
    /// An aggregate over a window's content or a Kleene step's captures.
    Agg(Agg, Option<Box<Ex>>),
    /// `max_by(x, by)` and the like
    Ranked(Ranking, Box<Ex>, Box<Ex>),
    /// An aggregate function and its `where:`.
    Filtered(Box<Ex>, Box<Ex>),
    /// `prev(e)` in `.remember`
    Before(Box<Ex>),
    /// An aggregate function in `.remember`, with its `over:` and `current:`.
    Trailing(Box<Ex>, Over, bool),
    /// `time_avg`, `time_in` or `integral` in `.remember`.
    Held(Box<HeldCall>),
    /// `b.first.f`
    First(String, String),
    /// `b.len`
    Len(String),
    /// `b[i].f`
    At(String, i64, String),
    /// `prev(b).f`
    Prev(String, String),
    /// A function call.
    Call(Func, Vec<Ex>),
    /// `event_time()`, `event_time(a)`
    EventTime(Option<String>),
}

#[derive(Clone, Copy, Debug)]
pub enum Over {
    Duration(i64),
    Records(usize),
}

#[derive(Clone, Debug)]
pub struct HeldCall {
    pub function: HeldFn,
    pub argument: Ex,
    pub filter: Option<Ex>,
    pub has_gaps: bool,
    pub over: Over,
    pub has_current: bool,
    pub carry: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum HeldFn {
    TimeAvg,
    /// In hours, because the model has no durations.
    TimeIn,
    /// The integral over time, measured in hours.
    Integral,
}

impl HeldCall {
    pub fn carries(&self) -> bool {
        self.carry.unwrap_or(true)
    }
}

impl fmt::Display for HeldCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HeldCall { argument, has_gaps, over, has_current, .. } = self;
        let filter = self.filter.as_ref().map(|filter| format!(", where: {filter}")).unwrap_or_default();
        let carry = self.carry.map(|carry| format!(", carry: {carry}")).unwrap_or_default();
        let arguments = format!("{argument}{filter}, gaps: {has_gaps}, over: {over}, current: {has_current}{carry}");
        match self.function {
            HeldFn::TimeAvg => write!(f, "time_avg({arguments})"),
            HeldFn::TimeIn => write!(f, "(time_in({arguments}) / 1h)"),
            HeldFn::Integral => write!(f, "integral({arguments}, per: 1h)"),
        }
    }
}

impl fmt::Display for Over {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Over::Duration(ns) => write!(f, "{ns}ns"),
            Over::Records(n) => write!(f, "{n}"),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Ranking {
    Max,
    Min,
    Top(usize),
}

/// Functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Func {
    /// `type_of`
    TypeOf,
    IntToFloat,
}

/// Binary operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Op {
    And,
    Or,
    Coalesce,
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
    /// `to_int(a / b)`
    IntDiv,
    Rem,
}

/// Aggregate functions.
#[derive(Clone, Copy, Debug, PartialEq)]
#[allow(missing_docs)]
pub enum Agg {
    Count,
    Sum,
    Avg,
    Min,
    Max,
    Variance,
    Stddev,
    First,
    Last,
    Ema(Option<i64>),
    CountDistinct,
    DistinctCount,
    CountOfDistinct,
    ApproxCountDistinct,
    Collect,
    TopK(i64),
    Percentile(f64),
    Median,
    P50,
    P95,
    P99,
}

/// Resolves the names in an expression.
pub trait Scope {
    /// A bare name.
    fn name(&self, name: &str) -> V;
    /// `alias.field`
    fn of(&self, _alias: &str, _field: &str) -> V {
        V::Null
    }
    /// The records of an alias: fields by name.
    fn elements(&self, _alias: &str) -> Vec<&dyn Scope> {
        Vec::new()
    }
    /// Time of the record, or of the (last) record of an alias.
    fn time(&self, _alias: Option<&str>) -> V {
        V::Null
    }
    /// An aggregate function.
    fn aggregate(&self, _agg: Agg, _argument: Option<&Ex>) -> V {
        V::Null
    }
    fn ranked(&self, _ranking: Ranking, _value: &Ex, _by: &Ex) -> V {
        V::Null
    }
    fn filtered(&self, _call: &Ex, _condition: &Ex) -> V {
        V::Null
    }
    fn before(&self, _value: &Ex) -> V {
        V::Null
    }
    fn trailing(&self, _call: &Ex, _over: Over, _has_current: bool) -> V {
        V::Null
    }
    fn held(&self, _call: &HeldCall) -> V {
        V::Null
    }
}

/// Returns whether the condition evaluates to exactly `true`.
pub fn holds(condition: &Ex, scope: &dyn Scope) -> bool {
    matches!(condition.eval(scope), V::Bool(true))
}

impl Ex {
    pub fn eval(&self, scope: &dyn Scope) -> V {
        match self {
            Ex::Lit(value) => value.clone(),
            Ex::Name(name) => scope.name(name),
            Ex::Of(alias, field) => scope.of(alias, field),
            Ex::Not(inner) => match inner.eval(scope) {
                V::Bool(value) => V::Bool(!value),
                _ => V::Null,
            },
            Ex::Neg(inner) => match inner.eval(scope) {
                V::Int(int) => int.checked_neg().map_or(V::Null, V::Int),
                V::Float(float) => V::Float(-float),
                _ => V::Null,
            },
            Ex::IsNull(inner) => V::Bool(inner.eval(scope).is_null()),
            Ex::Bin(op, left, right) => binary(*op, left.eval(scope), right.eval(scope)),
            Ex::If(condition, yes, no) => if holds(condition, scope) { yes } else { no }.eval(scope),
            Ex::Agg(agg, argument) => scope.aggregate(*agg, argument.as_deref()),
            Ex::Ranked(ranking, value, by) => scope.ranked(*ranking, value, by),
            Ex::Filtered(call, condition) => scope.filtered(call, condition),
            Ex::Before(value) => scope.before(value),
            Ex::Trailing(call, over, has_current) => scope.trailing(call, *over, *has_current),
            Ex::Held(call) => scope.held(call),
            Ex::First(alias, field) => scope.elements(alias).first().map_or(V::Null, |first| first.name(field)),
            Ex::Len(alias) => V::Int(scope.elements(alias).len() as i64),
            Ex::At(alias, index, field) => {
                let elements = scope.elements(alias);
                let index = if *index < 0 { index + elements.len() as i64 } else { *index };
                usize::try_from(index).ok().and_then(|at| elements.get(at)).map_or(V::Null, |at| at.name(field))
            }
            Ex::Prev(alias, field) => scope.elements(alias).last().map_or(V::Null, |last| last.name(field)),
            Ex::Call(func, arguments) => call(*func, &arguments[0].eval(scope)),
            Ex::EventTime(alias) => scope.time(alias.as_deref()),
        }
    }

    /// Collects the expression's bare names.
    pub fn names<'e>(&'e self, names: &mut BTreeSet<&'e str>) {
        match self {
            Ex::Name(name) => _ = names.insert(name),
            Ex::Not(inner) | Ex::Neg(inner) | Ex::IsNull(inner) => inner.names(names),
            Ex::Bin(_, left, right) => {
                for side in [left, right] {
                    side.names(names);
                }
            }
            Ex::If(condition, yes, no) => {
                for part in [condition, yes, no] {
                    part.names(names);
                }
            }
            Ex::Agg(_, Some(argument)) => argument.names(names),
            Ex::Call(_, arguments) => {
                for argument in arguments {
                    argument.names(names);
                }
            }
            _ => {}
        }
    }

    pub fn without_conversion(&self) -> &Ex {
        if let Ex::Call(Func::IntToFloat, arguments) = self { &arguments[0] } else { self }
    }

    /// A bare name.
    pub fn name(name: &str) -> Ex {
        Ex::Name(name.into())
    }

    pub fn int(int: i64) -> Ex {
        Ex::Lit(V::Int(int))
    }

    /// `left op right`
    pub fn bin(op: Op, left: Ex, right: Ex) -> Ex {
        Ex::Bin(op, Box::new(left), Box::new(right))
    }
}

fn call(func: Func, argument: &V) -> V {
    match (func, argument) {
        (Func::IntToFloat, V::Int(int)) => V::Float(*int as f64),
        (Func::IntToFloat, value) => value.clone(),
        (Func::TypeOf, value) => V::Str(
            match value {
                V::Null => "null",
                V::Bool(_) => "bool",
                V::Int(_) => "int",
                V::Float(_) => "float",
                V::Str(_) => "string",
                V::Time(_) => "timestamp",
                V::Array(_) => "array",
            }
            .into(),
        ),
    }
}

fn binary(op: Op, left: V, right: V) -> V {
    match op {
        Op::And | Op::Or => return logic(op == Op::And, &left, &right),
        Op::Coalesce => return if left.is_null() { right } else { left },
        _ if left.is_null() || right.is_null() => return V::Null,
        _ => {}
    }
    let order = left.order(&right);
    let ordered = |holds: bool| if left.comparable(&right) { V::Bool(holds) } else { V::Null };
    match op {
        Op::Eq => V::Bool(order.is_eq()),
        Op::Ne => V::Bool(order.is_ne()),
        Op::Lt => ordered(order.is_lt()),
        Op::Le => ordered(order.is_le()),
        Op::Gt => ordered(order.is_gt()),
        Op::Ge => ordered(order.is_ge()),
        _ => arithmetic(op, &left, &right),
    }
}

/// Three-valued: null unless the other side decides.
fn logic(and: bool, left: &V, right: &V) -> V {
    let bool_of = |value: &V| if let V::Bool(value) = value { Some(*value) } else { None };
    match (bool_of(left), bool_of(right)) {
        (Some(a), Some(b)) => V::Bool(if and { a && b } else { a || b }),
        (Some(a), None) | (None, Some(a)) if a != and => V::Bool(a),
        _ => V::Null,
    }
}

fn arithmetic(op: Op, left: &V, right: &V) -> V {
    if let (V::Int(a), V::Int(b)) = (left, right)
        && op != Op::Div
    {
        let result = match op {
            Op::Add => a.checked_add(*b),
            Op::Sub => a.checked_sub(*b),
            Op::Mul => a.checked_mul(*b),
            Op::IntDiv => a.checked_div(*b),
            _ => a.checked_rem(*b),
        };
        return result.map_or(V::Null, V::Int);
    }
    if let (Op::Add, V::Str(a), V::Str(b)) = (op, left, right) {
        return V::Str(format!("{a}{b}"));
    }
    let (Some(a), Some(b)) = (left.number(), right.number()) else { return V::Null };
    match op {
        Op::Add => finite(a + b),
        Op::Sub => finite(a - b),
        Op::Mul => finite(a * b),
        Op::Div if b != 0.0 => finite(a / b),
        Op::IntDiv if (a / b).abs() < i64::MAX as f64 => V::Int((a / b) as i64),
        Op::Rem if b != 0.0 => finite(a % b),
        _ => V::Null,
    }
}

impl fmt::Display for Ex {
    /// Parenthesizes every operator, because these tests cover semantics, not precedence.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Ex::Lit(V::Str(text)) => write!(f, "{text:?}"),
            Ex::Lit(value) => f.write_str(&value.text()),
            Ex::Name(name) => f.write_str(name),
            Ex::Of(alias, field) => write!(f, "{alias}.{field}"),
            Ex::Not(inner) => write!(f, "(not {inner})"),
            Ex::Neg(inner) => write!(f, "(-{inner})"),
            Ex::IsNull(inner) => write!(f, "({inner} is null)"),
            Ex::Bin(Op::IntDiv, left, right) => write!(f, "to_int({left} / {right})"),
            Ex::Bin(op, left, right) => write!(f, "({left} {} {right})", op.text()),
            Ex::If(condition, yes, no) => write!(f, "(if {condition} then {yes} else {no})"),
            Ex::Agg(agg, argument) => agg.write(f, argument.as_deref()),
            Ex::Ranked(Ranking::Max, value, by) => write!(f, "max_by({value}, {by})"),
            Ex::Ranked(Ranking::Min, value, by) => write!(f, "min_by({value}, {by})"),
            Ex::Ranked(Ranking::Top(k), value, by) => write!(f, "top_by({value}, {by}, {k})"),
            Ex::Filtered(call, condition) => {
                let call = call.to_string();
                let comma = if call == "count()" { "" } else { ", " };
                write!(f, "{}{comma}where: {condition})", &call[..call.len() - 1])
            }
            Ex::Before(value) => write!(f, "prev({value})"),
            Ex::Trailing(call, over, has_current) => {
                let call = call.to_string();
                let comma = if call == "count()" { "" } else { ", " };
                write!(f, "{}{comma}over: {over}, current: {has_current})", &call[..call.len() - 1])
            }
            Ex::Held(call) => write!(f, "{call}"),
            Ex::First(alias, field) => write!(f, "{alias}.first.{field}"),
            Ex::Len(alias) => write!(f, "{alias}.len"),
            Ex::At(alias, index, field) => write!(f, "{alias}[{index}].{field}"),
            Ex::Prev(alias, field) => write!(f, "prev({alias}).{field}"),
            Ex::Call(func, arguments) => {
                let name = match func {
                    Func::TypeOf => "type_of",
                    Func::IntToFloat => "to_float",
                };
                write!(f, "{name}({})", arguments[0])
            }
            Ex::EventTime(alias) => write!(f, "event_time({})", alias.as_deref().unwrap_or_default()),
        }
    }
}

impl Op {
    fn text(self) -> &'static str {
        match self {
            Op::And => "and",
            Op::Or => "or",
            Op::Coalesce => "??",
            Op::Eq => "==",
            Op::Ne => "!=",
            Op::Lt => "<",
            Op::Le => "<=",
            Op::Gt => ">",
            Op::Ge => ">=",
            Op::Add => "+",
            Op::Sub => "-",
            Op::Mul => "*",
            Op::Div | Op::IntDiv => "/",
            Op::Rem => "%",
        }
    }
}

impl Agg {
    fn write(self, f: &mut fmt::Formatter<'_>, argument: Option<&Ex>) -> fmt::Result {
        let name = match self {
            Agg::Count => "count",
            Agg::Sum => "sum",
            Agg::Avg => "avg",
            Agg::Min => "min",
            Agg::Max => "max",
            Agg::Variance => "variance",
            Agg::Stddev => "stddev",
            Agg::First => "first",
            Agg::Last => "last",
            Agg::Ema(_) => "ema",
            Agg::CountDistinct => "count_distinct",
            Agg::DistinctCount => "distinct_count",
            Agg::CountOfDistinct => "count(distinct",
            Agg::ApproxCountDistinct => "approx_count_distinct",
            Agg::Collect => "collect",
            Agg::TopK(_) => "top_k",
            Agg::Percentile(_) => "percentile",
            Agg::Median => "median",
            Agg::P50 => "p50",
            Agg::P95 => "p95",
            Agg::P99 => "p99",
        };
        let argument = argument.map(ToString::to_string).unwrap_or_default();
        match self {
            Agg::Ema(Some(n)) => write!(f, "{name}({argument}, {n})"),
            Agg::TopK(k) => write!(f, "{name}({argument}, {k})"),
            Agg::Percentile(q) => write!(f, "{name}({argument}, {q:?})"),
            Agg::CountOfDistinct => write!(f, "{name}({argument}))"),
            _ => write!(f, "{name}({argument})"),
        }
    }
}
