//! Evaluates one expression on one record. The interpreter folds constants, runs functions with loops, computes the
//! items of aggregates, and is the reference for the vectorized kernels.
//!
//! It uses an explicit work stack instead of recursion, so no nesting of expressions, calls or operator chains can
//! overflow the thread's stack. An evaluation that exceeds a limit returns null.

mod bulk;
mod calls;
mod each;
mod expressions;
mod machine;
mod statements;

use crate::plan::{Capture, Expr, Function};
use crate::value::{Map, Value};
pub use machine::revision;
use machine::{EvalMachine, Stacks, read};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

/// Maximum depth of user function calls in one evaluation.
pub const CALL_DEPTH: u32 = 128;
/// Default step limit of one evaluation; see [`set_eval_steps`]. Steps are user function calls, loop iterations, lambda
/// applications and the cost of large values.
pub const EVAL_STEPS: u32 = 20_000_000;
/// The process-wide step limit.
static ALLOWED_STEPS: AtomicU32 = AtomicU32::new(EVAL_STEPS);

/// Sets the process-wide step limit for evaluations that start afterwards.
pub fn set_eval_steps(steps: u32) {
    ALLOWED_STEPS.store(steps, Relaxed);
}

/// Returns the process-wide step limit.
pub fn eval_steps() -> u32 {
    ALLOWED_STEPS.load(Relaxed)
}

/// The number of steps between checks of the cancellation flag.
const CANCEL_CHECK_STEPS: u32 = 4096;

/// The data that an expression can read besides its frame. Anything that a kind of record lacks is null.
pub trait RecordAccess {
    /// Returns the value of a column.
    fn column(&self, column: u32) -> Value;
    /// Returns the value of a chain of member accesses on a column, if that is known without the column's value.
    fn member(&self, _expr: &Expr) -> Option<Value> {
        None
    }
    /// Returns a column of a join input or captured element.
    fn of(&self, _input: u32, _column: u32) -> Value {
        Value::Null
    }
    /// The record as a map.
    fn record(&self) -> Value {
        Value::Null
    }
    /// Event time, ns.
    fn time(&self) -> i64 {
        0
    }
    fn event_type(&self) -> Arc<str> {
        Arc::from("")
    }
    /// Start and end of the window that is firing, in ns.
    fn window(&self) -> Option<(i64, i64)> {
        None
    }
    /// Number of times this window has fired before.
    fn revision(&self) -> u64 {
        0
    }
    /// Returns the result of an aggregate call.
    fn aggregate(&self, _call: u32) -> Value {
        Value::Null
    }
    /// A key of the aggregate.
    fn key(&self, _key: u32) -> Value {
        Value::Null
    }
    /// The keys as one string.
    fn partition(&self) -> Value {
        Value::Null
    }
    /// Time of the first captured record of a match, ns.
    fn match_start(&self) -> i64 {
        0
    }
    /// A property of the records that a sequence has captured. Never called with [`Capture::At`].
    fn captured(&self, _element: u32, _capture: &Capture) -> Value {
        Value::Null
    }
    /// A column of the captured record at index `at`, which is in range.
    fn captured_at(&self, _element: u32, _column: u32, _at: usize) -> Value {
        Value::Null
    }
}

/// An empty record, for evaluating constants and the arguments of `.process`.
pub struct EmptyRecord;

impl RecordAccess for EmptyRecord {
    fn column(&self, _: u32) -> Value {
        Value::Null
    }
}

/// Evaluates the expressions of one plan, reusing its stacks across evaluations.
///
/// `F` holds the plan's functions: `&[Function]`, `Vec<Function>`, `Arc<[Function]>`.
///
/// ```
/// use rarog_plan::eval::interpreter::{EmptyRecord, Evaluator};
/// use rarog_plan::plan::{BinOp, Expr, Function};
/// use rarog_plan::value::Value;
///
/// let number = |int| Box::new(Expr::Const(Value::Int(int)));
/// let mut evaluator = Evaluator::new(Vec::<Function>::new());
/// let sum = Expr::Binary(BinOp::Add, number(1), number(2));
/// assert_eq!(evaluator.eval(&sum, &EmptyRecord), Value::Int(3));
/// ```
pub struct Evaluator<F> {
    functions: F,
    stacks: Stacks,
    limit_hit: bool,
    budget: EvalBudget,
}

/// The limits of one evaluation.
#[derive(Clone)]
pub(crate) struct EvalBudget {
    /// Remaining steps.
    pub steps: u32,
    /// Cancellation flag.
    pub halted: Option<Arc<AtomicBool>>,
}

impl<F: AsRef<[Function]>> Evaluator<F> {
    /// Creates an evaluator for expressions that call these functions.
    pub fn new(functions: F) -> Evaluator<F> {
        let budget = EvalBudget { steps: eval_steps(), halted: None };
        Evaluator { functions, stacks: Stacks::default(), limit_hit: false, budget }
    }

    /// Sets the step limit of each evaluation.
    pub fn with_steps(mut self, steps: u32) -> Evaluator<F> {
        self.budget.steps = steps;
        self
    }

    /// Sets a cancellation flag. Soon after the flag is set, evaluations return null as if they had exceeded a limit.
    pub fn halted_by(mut self, halted: Arc<AtomicBool>) -> Evaluator<F> {
        self.budget.halted = Some(halted);
        self
    }

    /// Returns the step limit of each evaluation, which is 0 after a cancellation.
    pub fn steps(&self) -> u32 {
        if self.budget.halted.as_ref().is_some_and(|halted| halted.load(Relaxed)) { 0 } else { self.budget.steps }
    }

    pub fn functions(&self) -> &[Function] {
        self.functions.as_ref()
    }

    /// Evaluates an expression on a record. Returns null if a limit is exceeded.
    pub fn eval(&mut self, expr: &Expr, record: &dyn RecordAccess) -> Value {
        // Most items are a column or a constant.
        if let Some(value) = read(expr, record) {
            return value;
        }
        self.eval_counted(expr, record).0
    }

    /// Evaluates an expression and also returns the number of remaining steps.
    pub fn eval_counted(&mut self, expr: &Expr, record: &dyn RecordAccess) -> (Value, u32) {
        let mut machine = EvalMachine::new(self.functions.as_ref(), record, &self.budget, &mut self.stacks);
        let value = machine.run(expr);
        let steps = machine.steps;
        self.limit_hit |= machine.finish(&mut self.stacks).limit_hit;
        (value, steps)
    }

    /// Returns whether a condition evaluates to true.
    pub fn holds(&mut self, expr: &Expr, record: &dyn RecordAccess) -> bool {
        self.eval(expr, record) == Value::Bool(true)
    }

    /// Calls a user function. Arguments are converted to the parameters' types.
    pub fn call(&mut self, function: u32, args: Vec<Value>) -> Value {
        self.invoke(function, args).0
    }

    /// Calls a function for `.process` and returns the emitted records in order, as (event type, fields). Null items
    /// are omitted unless they are the literal `null`. Returns no records if a limit is exceeded.
    pub fn process(&mut self, function: u32, args: Vec<Value>) -> Vec<(Arc<str>, Map)> {
        self.invoke(function, args).1
    }

    fn invoke(&mut self, function: u32, args: Vec<Value>) -> (Value, Vec<(Arc<str>, Map)>) {
        let mut machine = EvalMachine::new(self.functions.as_ref(), &EmptyRecord, &self.budget, &mut self.stacks);
        let value = machine.run_call(function, args);
        let end = machine.finish(&mut self.stacks);
        self.limit_hit |= end.limit_hit;
        (value, if end.limit_hit { Vec::new() } else { end.emitted })
    }

    /// Returns whether an evaluation has exceeded a limit since the last [`Evaluator::reset`].
    pub fn limit_hit(&self) -> bool {
        self.limit_hit
    }

    /// Clears the limit flag before the next record.
    pub fn reset(&mut self) {
        self.limit_hit = false;
    }
}

#[cfg(test)]
mod tests;
