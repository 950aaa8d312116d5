//! The arguments of an aggregate function, in `.aggregate`, in views and over Kleene steps.

use super::held;
use crate::ast::{Arg, AstExpr, ExprKind, Ident};
use crate::check::expression::{Expressions, Parameters};
use crate::check::scope::{Resolution, Scope, TypedExpr};
use crate::check::stream::lints;
use crate::diagnostic::Diagnostic;
use crate::plan::{AggregateCall, AggregateFn, AggregateName, BinOp, Builtin, Expr, ParameterKind};
use crate::value::{Type, Value};

const FILTER: &str = "where";
const GAPS: &str = "gaps";

/// Returns whether an argument is `where:` or `gaps:`.
pub fn is_option(arg: &Arg) -> bool {
    arg.name.as_ref().is_some_and(|name| [FILTER, GAPS].contains(&&*name.name))
}

/// Counts the arguments other than options.
pub fn arity(args: &[Arg]) -> usize {
    args.iter().filter(|arg| !is_option(arg)).count()
}

/// Looks up an aggregate function. Returns `None` for scalar overloads such as `min(a, b)`.
pub fn find(name: &str, arity: usize) -> Option<AggregateName> {
    let is_function = matches!(name, "min" | "max") && arity > 1;
    AggregateFn::named(name).filter(|_| !is_function)
}

pub fn is_aggregate(name: &str, arity: usize) -> bool {
    find(name, arity).is_some()
}

/// A call whose arguments are assigned to parameters, but not checked yet.
pub struct BoundCall<'e> {
    function: AggregateFn,
    value: Option<&'e AstExpr>,
    by: Option<&'e AstExpr>,
    constant: Option<&'e AstExpr>,
    filter: Option<&'e AstExpr>,
    gaps: Option<&'e AstExpr>,
}

impl<'e> BoundCall<'e> {
    pub fn new(called: AggregateName, name: &Ident, args: &'e [Arg], expressions: &mut Expressions) -> Option<Self> {
        if matches!(called.function, AggregateFn::Integral(_)) && arity(args) == 1 && args[0].name.is_none() {
            let problem = Diagnostic::new("E0303", name.span, "integral needs per:, the unit of time in its rate");
            expressions.report(problem.help("per: 1h turns kW into kWh, and per: 1m litres per minute into litres"));
            return None;
        }
        let parameter = called.function.properties().parameter.filter(|_| !called.is_shorthand);
        let by = called.function.ranks().then_some("by");
        let first = if called.function == AggregateFn::TimeIn { "condition" } else { "x" };
        let mut names: Vec<&str> = [first].into_iter().chain(by).chain(parameter.map(|of| of.name)).collect();
        let positional = names.len();
        let is_last_optional = called.function == AggregateFn::Count || parameter.is_some_and(|of| of.optional);
        names.extend(args.iter().any(|arg| arg.name.is_some()).then_some(FILTER));
        names.extend((called.function.holds_values() && names.contains(&FILTER)).then_some(GAPS));
        let required = positional - usize::from(is_last_optional);
        let bound = expressions.bind(name, Parameters { names: &names, positional, required, given: 0 }, args);
        let given = |wanted: &str| Some(&bound.args[names.iter().position(|name| *name == wanted)?]?.value);
        let value = given(first);
        let filter = given(FILTER);
        let distinct = value.and_then(|value| distinct_argument(name, value));
        let function = match called.function {
            AggregateFn::Count if distinct.is_some() => AggregateFn::CountDistinct,
            AggregateFn::Count if value.or(filter).is_some() => AggregateFn::CountValues,
            AggregateFn::First if filter.is_some() => AggregateFn::FirstWhere,
            AggregateFn::Last if filter.is_some() => AggregateFn::LastWhere,
            function => function,
        };
        let constant = parameter.and_then(|parameter| given(parameter.name));
        bound.ok.then_some(BoundCall {
            function,
            value: distinct.or(value),
            by: given("by"),
            constant,
            filter,
            gaps: given(GAPS),
        })
    }

    /// Checks the arguments in the scope of the records. Returns the call and its result.
    pub fn check(
        self,
        name: &Ident,
        scope: &mut dyn Scope,
        expressions: &mut Expressions,
    ) -> Option<(AggregateCall, CallResult)> {
        let error_count = expressions.error_count();
        let value = self.value.map(|value| match self.function {
            AggregateFn::TimeIn => expressions.condition(value, scope),
            _ => expressions.check(value, scope),
        });
        let (mut value, mut ty) = value.map(|of| (of.expr, of.ty)).unzip();
        let by = self.by.map(|by| expressions.check(by, scope).expr);
        let mut filter = self.filter.map(|filter| expressions.condition(filter, scope).expr);
        let gaps = match self.gaps {
            Some(gaps) if !expressions.omits_repair() => expressions.flag(GAPS, gaps),
            _ => None,
        };
        let function = match self.function.properties().parameter.zip(self.constant) {
            Some((parameter, constant)) => match parameter.kind {
                ParameterKind::Count(of) => of(expressions.positive_integer(parameter.name, constant)?),
                ParameterKind::Fraction(of) => of(fraction(parameter.name, constant, expressions)?),
                ParameterKind::Duration(of) => of(expressions.positive_duration(parameter.name, constant)?),
            },
            None => self.function,
        };
        if expressions.error_count() != error_count {
            return None;
        }
        use AggregateFn::{Avg, CountValues, Ema, Percentile, Stddev, Sum, TimeAvg};
        let conversion = match (function, &ty) {
            (Sum | Avg | Percentile(_) | Stddev | Ema(_) | TimeAvg, Some(Type::Duration))
                if !expressions.has_v5_rules() =>
            {
                value = value.map(|value| Expr::Call(Builtin::Nanos, vec![value]));
                ty = Some(Type::Int);
                Some(Type::Duration)
            }
            (Sum, Some(Type::Float)) if !expressions.has_v5_rules() => Some(Type::Float),
            _ => None,
        };
        if let Some(ty) = &ty {
            lints::check_argument_type(function, name, ty, expressions);
        }
        if let (CountValues, Some(value)) = (function, self.value) {
            lints::refuse_counted_condition(value, expressions);
        }
        let mut argument = match function {
            _ if function.holds_values() => {
                let value = value?;
                let mut tail = Vec::from_iter(gaps.map(|gaps| Expr::Const(Value::Bool(gaps))));
                if gaps.is_none() && !expressions.has_v5_rules() {
                    match self.filter.zip(filter.as_ref()) {
                        Some((written, filter)) if held::selects_tag(filter, &[&value]) => {
                            expressions.report(held::undecided_gaps(written.span, name));
                        }
                        _ => {
                            tail =
                                held::ends_and_operands(&value, filter.as_ref(), &mut |column| scope.sent_null(column))
                        }
                    }
                }
                let value = match filter.take_if(|_| !tail.is_empty() && gaps != Some(false)) {
                    Some(filter) => Expr::If(filter.into(), value.into(), Expr::Const(Value::Null).into()),
                    None => value,
                };
                Some(Expr::Array([Expr::EventTime, value].into_iter().chain(tail).collect()))
            }
            AggregateFn::FirstWhere | AggregateFn::LastWhere => Some(Expr::Array(Vec::from_iter(value))),
            _ if function.ranks() => Some(Expr::Array(by.into_iter().chain(value).collect())),
            _ => value,
        };
        if let Some(filter) = filter {
            let value = argument.unwrap_or(Expr::Const(Value::Bool(true)));
            argument = Some(Expr::If(filter.into(), value.into(), Expr::Const(Value::Null).into()));
        }
        let ty = function.result_type(&ty.unwrap_or(Type::Any));
        Some((AggregateCall { function, argument }, CallResult { ty, conversion }))
    }
}

/// Turns the value of a call into that of the expression.
pub struct CallResult {
    ty: Type,
    /// Durations are aggregated in ns, and the sum of no floats is an int.
    conversion: Option<Type>,
}

impl CallResult {
    pub fn of(self, value: Expr) -> Resolution {
        Resolution::Value(match self.conversion {
            None => TypedExpr { expr: value, ty: self.ty },
            Some(ty @ Type::Duration) => {
                TypedExpr { expr: Expr::Binary(BinOp::Mul, value.into(), Expr::Const(Value::Duration(1)).into()), ty }
            }
            Some(ty) => TypedExpr { expr: Expr::Convert(ty.clone(), value.into()), ty },
        })
    }
}

/// Extracts `x` from `count(distinct(x))`.
fn distinct_argument<'e>(name: &Ident, value: &'e AstExpr) -> Option<&'e AstExpr> {
    match &value.kind {
        ExprKind::Call(inner, args) if &*name.name == "count" && &*inner.name == "distinct" && args.len() == 1 => {
            Some(&args[0].value)
        }
        _ => None,
    }
}

/// Evaluates a fraction from 0 to 1. Larger values are percentages.
fn fraction(name: &str, value: &AstExpr, expressions: &mut Expressions) -> Option<f64> {
    let (share, is_one) =
        expressions.expect_constant(name, value, "a number from 0 to 100", "0.95 and 95 are the same", |value| {
            let q = match value {
                Value::Int(int) => *int as f64,
                Value::Float(float) => *float,
                _ => return None,
            };
            let share = if q > 1.0 { q / 100.0 } else { q };
            (0.0..=1.0).contains(&share).then_some((share, matches!(value, Value::Int(1))))
        })?;
    if is_one {
        lints::refuse_percentile_one(value, expressions);
    }
    Some(share)
}
