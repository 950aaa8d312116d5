//! What an alarm compiles from its plan. The instances of all keys that have their own clocks share it.

use super::checks::Checker;
use super::commands::{CommandReader, CommandRows};
use super::turn::RecordConditions;
use crate::batch::{Chunk, Rows};
use crate::column::Column;
use crate::interface::{KeyEvaluator, OperatorContext, PreparedRows};
use crate::kernel::Kernel;
use parking_lot::Mutex;
use rarog_plan::plan::{Alarm, Expr};
use rarog_plan::value::Value;

/// Indexes of [`PreparedRows::values`].
const WHEN: usize = 0;
const CLEAR: usize = 1;
/// The operands of the signal follow, in a run that samples them.
pub const OPERANDS: usize = 2;

pub struct AlarmRules {
    pub plan: Alarm,
    /// Whether an instance has the keys of one clock.
    pub has_key_clocks: bool,
    /// The columns whose current values the alarm list shows.
    pub signal_columns: Vec<u32>,
    pub checker: Option<Mutex<Checker>>,
    kernels: Mutex<AlarmKernels>,
}

struct AlarmKernels {
    key: KeyEvaluator,
    conditions: [Option<Kernel>; OPERANDS],
    operands: Vec<Kernel>,
    commands: Option<CommandReader>,
}

impl AlarmRules {
    pub fn new(alarm: &Alarm, context: &OperatorContext) -> AlarmRules {
        let layout = context.input_layout(0);
        let kernel = |expr: &Expr| context.kernel(expr, layout);
        let signal = alarm.signal(layout);
        AlarmRules {
            plan: alarm.clone(),
            has_key_clocks: context.plan().key_clock(context.node).is_some(),
            checker: alarm.checks.as_ref().map(|checks| Mutex::new(Checker::new(checks, context))),
            kernels: Mutex::new(AlarmKernels {
                key: KeyEvaluator::new(&alarm.key, context),
                conditions: [&alarm.when, &alarm.clear].map(|condition| condition.as_ref().map(kernel)),
                operands: signal.operands.iter().map(kernel).collect(),
                commands: alarm.commands.as_ref().map(|fields| CommandReader::new(fields, &alarm.key, context)),
            }),
            signal_columns: signal.columns,
        }
    }

    /// Also returns the rows for which a condition has hit a limit.
    pub fn evaluate(&self, rows: &Rows, context: &OperatorContext) -> (PreparedRows, Vec<u32>) {
        let AlarmKernels { key, conditions, operands, .. } = &mut *self.kernels.lock();
        let mut values = Vec::from_iter(conditions.iter_mut().map(|kernel| Some(kernel.as_mut()?.eval(rows))));
        let limit_hits = conditions.iter_mut().flatten().flat_map(|kernel| kernel.limit_hits()).collect();
        if context.shared.env.alarms.is_some() {
            values.extend(operands.iter_mut().map(|operand| Some(operand.eval(rows))));
        }
        (PreparedRows { rows: rows.clone(), keys: key.of(rows), values }, limit_hits)
    }

    pub fn commands<'r>(&self, chunk: &Chunk, rows: &'r Rows, context: &OperatorContext) -> Option<CommandRows<'r>> {
        Some(self.kernels.lock().commands.as_mut()?.read(chunk, rows, context))
    }
}

fn truth(column: &Column, row: usize) -> Option<bool> {
    if let Value::Bool(is_true) = column.get(row) { Some(is_true) } else { None }
}

impl RecordConditions {
    #[inline]
    pub fn of(evaluated: &PreparedRows, row: usize) -> RecordConditions {
        let when = evaluated.values[WHEN].as_ref().map_or(Some(false), |when| truth(when, row));
        let clear = evaluated.values[CLEAR].as_ref();
        RecordConditions { when, clears: clear.map_or(when == Some(false), |clear| truth(clear, row) == Some(true)) }
    }
}
