//! The values and limits that an alarm's condition compares, for charts.

use super::{Alarm, BinOp, Expr, Layout, UnOp};
use crate::value::{Type, Value};

/// The maximum number of values that are sampled for one alarm.
pub const SIGNAL_OPERANDS: usize = 4;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlarmSignal {
    pub operands: Vec<Expr>,
    pub charts: Vec<SignalChart>,
    /// The columns that the condition reads.
    pub columns: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct SignalChart {
    /// Indices of the operands that are compared with each other.
    pub operands: Vec<usize>,
    pub limits: Vec<SignalLimit>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SignalLimit {
    pub value: f64,
    /// Whether only `clear:` has it.
    pub clears: bool,
}

/// Returns the height of a value in a chart. Durations are in seconds.
#[inline]
pub fn charted(value: &Value) -> Option<f64> {
    match value {
        Value::Int(int) => Some(*int as f64),
        Value::Float(float) => Some(*float),
        Value::Bool(flag) => Some(f64::from(*flag)),
        Value::Duration(ns) => Some(*ns as f64 / 1e9),
        _ => None,
    }
}

fn constant(expr: &Expr) -> Option<f64> {
    if let Expr::Const(value) = expr { charted(value) } else { None }
}

impl Alarm {
    /// `layout` is that of its records.
    pub fn signal(&self, layout: &Layout) -> AlarmSignal {
        let is_key = |column: &u32| self.key.iter().any(|part| part.value == Expr::Column(*column));
        let mut columns: Vec<u32> = match &self.when {
            Some(_) => self.conditions().flat_map(|condition| condition.columns()).collect(),
            None => (0..layout.columns.len() as u32).collect(),
        };
        columns.sort_unstable();
        columns.dedup();
        columns.retain(|column| !is_key(column) && !layout.columns[*column as usize].hidden);
        let mut signal = AlarmSignal::default();
        for (condition, clears) in [(&self.when, false), (&self.clear, true)] {
            // A chain of `and` nests to the left, and can be long.
            let mut open = Vec::from_iter(condition);
            while let Some(part) = open.pop() {
                match part {
                    Expr::And(a, b) | Expr::Or(a, b) | Expr::Coalesce(a, b) => open.extend([&**b, a]),
                    Expr::If(test, then, otherwise) => open.extend([&**otherwise, then, test]),
                    Expr::Unary(UnOp::Not, a) => open.push(a),
                    Expr::Binary(BinOp::Lt | BinOp::Le | BinOp::Gt | BinOp::Ge, a, b) => {
                        signal.compare(&[a, b], clears)
                    }
                    Expr::In(a, range) => {
                        if let Expr::Range(_, from, to) = &**range {
                            signal.compare(&[a, from, to], clears);
                        }
                    }
                    _ => {}
                }
            }
        }
        // Without a limit, the fields themselves are the signal, or else the truth of the condition.
        let compared: Vec<u32> = signal.operands.iter().flat_map(|operand| operand.columns()).collect();
        for column in columns.iter().filter(|column| !compared.contains(column)) {
            if matches!(layout.columns[*column as usize].ty, Type::Int | Type::Float | Type::Bool | Type::Any) {
                signal.compare(&[&Expr::Column(*column)], false);
            }
        }
        let is_certain = |operand: &Expr| match operand {
            Expr::Column(column) => layout.columns[*column as usize].ty != Type::Any,
            _ => true,
        };
        if let Some(when) = &self.when
            && !signal.operands.iter().any(is_certain)
            && signal.charts.iter().all(|chart| chart.limits.is_empty() && chart.operands.len() == 1)
        {
            signal.compare(&[when], false);
        }
        AlarmSignal { columns, ..signal }
    }
}

impl AlarmSignal {
    fn compare(&mut self, sides: &[&Expr], clears: bool) {
        let mut operands = Vec::new();
        for side in sides.iter().filter(|side| !matches!(side, Expr::Const(_))) {
            let known = self.operands.iter().position(|operand| operand == *side);
            if known.is_none() && self.operands.len() < SIGNAL_OPERANDS {
                operands.push(self.operands.len());
                self.operands.push((*side).clone());
            }
            operands.extend(known);
        }
        if operands.is_empty() {
            return;
        }
        let shared = self.charts.iter().position(|chart| operands.iter().any(|of| chart.operands.contains(of)));
        let place = shared.unwrap_or_else(|| {
            self.charts.push(SignalChart { operands: Vec::new(), limits: Vec::new() });
            self.charts.len() - 1
        });
        let chart = &mut self.charts[place];
        for operand in operands {
            if !chart.operands.contains(&operand) {
                chart.operands.push(operand);
            }
        }
        for value in sides.iter().filter_map(|side| constant(side)) {
            if chart.limits.iter().all(|limit| limit.value != value) {
                chart.limits.push(SignalLimit { value, clears });
            }
        }
    }
}
