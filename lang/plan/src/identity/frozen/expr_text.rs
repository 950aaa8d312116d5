//! The text of an expression, by which ids know the values of a `.remember` and the conditions of a table.

use super::{encoded, function_names};
use crate::plan::{AggregateFn, Body, Expr, Node, Op, Plan, Remember, Trailing, TrailingRange, UnOp};
use crate::value::Value;
use crate::value::text::to_text;

const RESERVED: [&str; 11] = ["true", "false", "null", "and", "or", "not", "in", "is", "if", "then", "else"];

/// Returns a field's name, in backticks unless it is an identifier or cannot have them.
pub fn field(name: &str) -> String {
    let is_word = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|char| char.is_ascii_alphanumeric() || char == '_');
    let can_be_quoted = !name.is_empty() && !name.ends_with(' ') && !name.contains(['`', '\n']);
    if can_be_quoted && (!is_word || RESERVED.contains(&name)) { format!("`{name}`") } else { name.into() }
}

/// Writes the expressions of a node that has one input and no captures.
pub struct ExprText<'p> {
    pub plan: &'p Plan,
    pub node: &'p Node,
}

impl ExprText<'_> {
    pub fn of(&self, expr: &Expr) -> String {
        let two = |a: &Expr, operator: &str, b: &Expr| format!("{} {operator} {}", self.operand(a), self.operand(b));
        match expr {
            Expr::Const(Value::Str(text)) => encoded(text),
            Expr::Const(time @ Value::Time(_)) => format!("@{}", to_text(time)),
            Expr::Const(value) => to_text(value),
            Expr::Column(column) => self.column(*column),
            Expr::Of(part, index) => self.remembered(*part, *index as usize),
            Expr::Local(slot) => format!("local {slot}"),
            Expr::Record => "the record".into(),
            Expr::EventTime => "event_time()".into(),
            Expr::MatchStart => "match_start".into(),
            Expr::EventType => "event_type()".into(),
            Expr::WindowStart => "window_start".into(),
            Expr::WindowEnd => "window_end".into(),
            Expr::Revision => "_revision".into(),
            Expr::Aggregate(call) => format!("aggregate {call}"),
            Expr::Key(key) => format!("key {key}"),
            Expr::Partition => "_partition".into(),
            Expr::Unary(UnOp::Not, a) => format!("not {}", self.operand(a)),
            Expr::Unary(UnOp::Neg, a) => format!("-{}", self.operand(a)),
            Expr::Unary(UnOp::BitNot, a) => format!("~{}", self.operand(a)),
            Expr::Binary(operator, a, b) => two(a, function_names::operator(*operator).1, b),
            Expr::And(a, b) => two(a, "and", b),
            Expr::Or(a, b) => two(a, "or", b),
            Expr::Coalesce(a, b) => two(a, "??", b),
            Expr::In(a, b) => two(a, "in", b),
            Expr::IsNull(a) => format!("{} is null", self.operand(a)),
            Expr::Range(is_closed, a, b) => two(a, if *is_closed { "..=" } else { ".." }, b),
            Expr::If(condition, a, b) => format!("if {} then {} else {}", self.of(condition), self.of(a), self.of(b)),
            Expr::Array(items) => format!("[{}]", self.list(items)),
            Expr::Map(items) => {
                let items = items.iter().map(|(key, value)| format!("{}: {}", field(key), self.of(value)));
                format!("{{{}}}", items.collect::<Vec<_>>().join(", "))
            }
            Expr::Index(a, index) => format!("{}[{}]", self.operand(a), self.of(index)),
            Expr::Slice(a, from, to) => {
                let bound = |bound: &Option<Box<Expr>>| bound.as_ref().map_or(String::new(), |bound| self.of(bound));
                format!("{}[{}:{}]", self.operand(a), bound(from), bound(to))
            }
            Expr::Member(a, name) => format!("{}.{}", self.operand(a), field(name)),
            Expr::Call(function, args) => format!("{}({})", function_names::builtin(*function).1, self.list(args)),
            Expr::CallFn(function, args) => {
                format!("{}({})", self.plan.functions[*function as usize].name, self.list(args))
            }
            Expr::Lambda(_, body) | Expr::Apply(_, body, _) => match &**body {
                Body::Expr(expr) => format!("… => {}", self.of(expr)),
                Body::Block(_) => "… => {…}".into(),
            },
            Expr::Convert(_, a) => self.of(a),
            Expr::Captured(..) => unreachable!("only joins and sequences capture records"),
        }
    }

    fn operand(&self, expr: &Expr) -> String {
        use Expr::{And, Binary, Coalesce, If, In, Or, Range};
        match expr {
            Binary(..) | And(..) | Or(..) | Coalesce(..) | In(..) | If(..) | Range(..) => {
                format!("({})", self.of(expr))
            }
            _ => self.of(expr),
        }
    }

    fn list(&self, exprs: &[Expr]) -> String {
        exprs.iter().map(|expr| self.of(expr)).collect::<Vec<_>>().join(", ")
    }

    fn column(&self, index: u32) -> String {
        let input = &self.plan.nodes[self.node.inputs[0] as usize];
        match self.plan.layouts[input.layout as usize].columns.get(index as usize) {
            Some(column) if column.hidden => column.name.to_string(),
            Some(column) => field(&column.name),
            None => format!("column {index}"),
        }
    }

    fn remembered(&self, part: u32, index: usize) -> String {
        let Op::Remember(remember) = &self.node.op else { unreachable!("other nodes with one input have no parts") };
        match part {
            Remember::ITEMS => field(&remember.items[index].0),
            Remember::TRAILING => self.trailing(&remember.trailing[index]),
            _ => format!("prev({})", self.of(&remember.previous[index])),
        }
    }

    fn trailing(&self, trailing: &Trailing) -> String {
        let function = trailing.call.function;
        let (_, name) = function_names::aggregate(function);
        let (argument, filter) = self.argument(function, trailing.call.argument.as_ref());
        let constant = match function {
            AggregateFn::Ema(number) | AggregateFn::Percentile(number) => format!(", {number}"),
            AggregateFn::TopK(k) | AggregateFn::TopBy(k) => format!(", {k}"),
            AggregateFn::Integral(per) => format!(", per: {}", to_text(&Value::Duration(per))),
            _ => String::new(),
        };
        let comma = if trailing.call.argument.is_some() { ", " } else { "" };
        let over = match trailing.over {
            TrailingRange::Duration(ns) => to_text(&Value::Duration(ns)),
            TrailingRange::Records(count) => count.to_string(),
        };
        let current = if trailing.has_current { "" } else { ", current: false" };
        let carry = if trailing.carries { ", carry: true" } else { "" };
        format!("{name}({argument}{constant}{filter}{comma}over: {over}{current}{carry})")
    }

    /// Returns the argument of an aggregate function, and its `where:`.
    fn argument(&self, function: AggregateFn, argument: Option<&Expr>) -> (String, String) {
        let is_packed = function.ranks()
            || function.holds_values()
            || matches!(function, AggregateFn::FirstWhere | AggregateFn::LastWhere);
        let (argument, filter) = match argument {
            Some(Expr::If(filter, value, _)) if is_packed => (Some(&**value), format!(", where: {}", self.of(filter))),
            argument => (argument, String::new()),
        };
        let argument = match argument {
            Some(Expr::Array(parts)) if function.ranks() => format!("{}, {}", self.of(&parts[1]), self.of(&parts[0])),
            Some(Expr::Array(parts)) if function.holds_values() && parts.len() == 3 => {
                format!("{}, gaps: {}", self.of(&parts[1]), self.of(&parts[2]))
            }
            Some(Expr::Array(parts)) if is_packed => self.list(&parts[parts.len() - 1..]),
            Some(argument) => self.of(argument),
            None => String::new(),
        };
        (argument, filter)
    }
}
