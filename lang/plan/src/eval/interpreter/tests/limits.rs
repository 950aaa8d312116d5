//! Tests for evaluation limits and bounded stack usage.

use super::super::machine::{EvalMachine, Stacks};
use super::super::{CALL_DEPTH, EvalBudget};
use super::*;
use crate::limits::{CHAIN_LINKS, NESTING_LEVELS};
use std::sync::atomic::AtomicBool;
use std::thread;

/// `fn f(n): return if n <= 1 then 1 else f(n - 1) + 1`, whose value is the number of nested calls.
fn nested_calls() -> Function {
    let next = Expr::CallFn(0, vec![binary(BinOp::Sub, local(0), int(1))]);
    let last = binary(BinOp::Le, local(0), int(1));
    function(1, 1, vec![ret(Expr::If(last.into(), int(1).into(), add(next, int(1)).into()))])
}

#[test]
fn call_depth_is_limited() {
    let mut evaluator = Evaluator::new([nested_calls()]);
    let depth = i64::from(CALL_DEPTH);
    assert_eq!(evaluator.call(0, vec![Value::Int(depth)]), Value::Int(depth));
    assert!(!evaluator.limit_hit());
    let beyond = Expr::Array(vec![int(1), Expr::CallFn(0, vec![int(depth + 1)])]);
    assert_eq!(evaluator.eval(&beyond, &EmptyRecord), Value::Null);
    assert!(evaluator.limit_hit());
    // The flag stays set until `reset`, but the evaluator remains usable.
    assert_eq!(evaluator.eval(&Expr::CallFn(0, vec![int(depth)]), &EmptyRecord), Value::Int(depth));
    assert!(evaluator.limit_hit());
    evaluator.reset();
    assert!(!evaluator.limit_hit());
}

/// Evaluates `expr` with a budget of `steps`.
fn run_with(steps: u32, expr: &Expr) -> (Value, bool) {
    let budget = EvalBudget { steps, halted: None };
    let mut machine = EvalMachine::new(&[], &EmptyRecord, &budget, &mut Stacks::default());
    let value = machine.run(expr);
    (value, machine.limit_hit)
}

#[test]
fn loop_iterations_cost_steps() {
    let block = |stmt: Stmt| Expr::Apply(vec![], Body::Block(vec![set(0, int(0)), stmt, ret(local(0))]).into(), vec![]);
    let count = || set(0, add(local(0), int(1)));
    let loops = [
        block(Stmt::For(1, int(5), vec![count()])),
        block(Stmt::While(binary(BinOp::Lt, local(0), int(5)), vec![count()])),
        block(Stmt::For(1, int(1), vec![Stmt::For(1, int(4), vec![count(), Stmt::Continue]), count()])),
    ];
    // Applying the block also costs a step.
    for (expr, steps) in loops.iter().zip([6, 6, 6]) {
        assert_eq!(run_with(steps, expr), (Value::Int(5), false));
        assert_eq!(run_with(steps - 1, expr), (Value::Null, true));
    }
    let mapped = Expr::Call(Builtin::MapFn, vec![Expr::Const(list(&[1, 2, 3])), lambda(0, local(0))]);
    assert_eq!(run_with(3, &mapped), (list(&[1, 2, 3]), false));
    assert_eq!(run_with(2, &mapped), (Value::Null, true));
}

#[test]
fn exponential_calls_hit_step_limit() {
    // Each calls the one before it twice: 2 ^ 41 calls, 41 deep.
    let twice = |callee: u32| add(Expr::CallFn(callee, vec![]), Expr::CallFn(callee, vec![]));
    let functions: Vec<Function> =
        (0..41).map(|at| function(0, 0, vec![ret(if at == 0 { int(1) } else { twice(at - 1) })])).collect();
    let mut evaluator = Evaluator::new(&functions[..]).with_steps(10_000);
    assert_eq!(evaluator.eval(&Expr::CallFn(12, vec![]), &EmptyRecord), Value::Int(4096));
    assert!(!evaluator.limit_hit());
    assert_eq!(evaluator.eval(&Expr::CallFn(40, vec![]), &EmptyRecord), Value::Null);
    assert!(evaluator.limit_hit());
}

#[test]
fn cancellation_stops_evaluation() {
    let endless = function(0, 0, vec![Stmt::While(bool(true), vec![])]);
    let halted = Arc::new(AtomicBool::new(true));
    let functions = [endless];
    let mut evaluator = Evaluator::new(functions).with_steps(u32::MAX).halted_by(halted);
    assert_eq!(evaluator.call(0, vec![]), Value::Null);
    assert!(evaluator.limit_hit());
}

#[test]
fn limit_discards_emitted_records() {
    let emit = || Stmt::Emit("X".into(), vec![]);
    let functions = [function(0, 0, vec![emit(), ret(Expr::CallFn(0, vec![]))]), function(0, 0, vec![emit(), emit()])];
    let mut evaluator = Evaluator::new(functions);
    assert_eq!(evaluator.process(0, vec![]), []);
    assert!(evaluator.limit_hit());
    assert_eq!(evaluator.process(1, vec![]).len(), 2);
}

#[test]
fn large_values_cost_steps() {
    let text = |bytes: usize| Expr::Const(Value::Str("a".repeat(bytes).into()));
    let items = |count: usize| Expr::Const(Value::Array(Arc::new(vec![Value::Int(1); count])));
    let small = |word: &str| Expr::Const(Value::Str(word.into()));
    let replace = |in_text: Expr| Expr::Call(Builtin::Replace, vec![in_text, small("b"), small("c")]);
    let large = 1 << 20;
    let costly = [
        replace(text(large)),
        add(text(large), small("x")),
        Expr::Call(Builtin::Sort, vec![items(large)]),
        Expr::In(small("b").into(), items(large).into()),
        Expr::Index(text(large).into(), int(7).into()),
        Expr::Slice(items(large).into(), Some(int(1).into()), None),
    ];
    for expr in &costly {
        assert!(run_with(large as u32 / 32, expr) == (Value::Null, true), "{}", format!("{expr:?}").split_at(40).0);
        assert!(!run_with(large as u32 / 8, expr).1);
    }
    // Small values and constant-time operations are free.
    let free = [replace(text(1000)), Expr::Index(items(large).into(), int(7).into())];
    assert!(free.iter().all(|expr| !run_with(0, expr).1));
}

#[test]
fn long_bodies_and_large_results_cost_steps() {
    let text = |bytes: usize| Expr::Const(Value::Str("a".repeat(bytes).into()));
    let block = |stmts: Vec<Stmt>| Expr::Apply(vec![], Body::Block(stmts).into(), vec![]);
    let repeat = |body: Vec<Stmt>| block(vec![Stmt::For(1, int(100), body), ret(int(1))]);
    let doubled = |slot: u32| set(slot, Expr::Array(vec![local(slot), local(slot)]));
    let nested = |last: Expr| {
        let build = Stmt::For(1, int(16), vec![doubled(0), doubled(2)]);
        block(vec![set(0, int(1)), set(2, int(1)), build, ret(last)])
    };
    let costly = [
        Expr::Call(Builtin::RangeFn, vec![int(100_000)]),
        Expr::Range(false, int(0).into(), int(100_000).into()),
        Expr::Call(Builtin::Replace, vec![text(8000), text(1), text(8000)]),
        repeat(vec![set(0, add(int(1), int(1))); 10_000]),
        nested(binary(BinOp::Eq, local(0), local(2))),
        nested(Expr::Call(Builtin::ToString, vec![local(0)])),
    ];
    for expr in &costly {
        assert!(run_with(300, expr) == (Value::Null, true), "{}", &format!("{expr:?}")[..40]);
    }
    // One step covers a typical loop body.
    assert_eq!(run_with(101, &repeat(vec![set(0, add(int(1), int(1))); 50])), (Value::Int(1), false));
}

#[test]
fn oversized_value_is_null_when_traversed() {
    // 60 times 300,000 elements, which are shared.
    let many = Expr::Array(vec![Expr::Call(Builtin::RangeFn, vec![int(100_000)]); 3]);
    let push = |slot: u32, element: Expr| set(slot, Expr::Call(Builtin::Push, vec![local(slot), element]));
    let grown = |last: Expr| {
        let start = [set(2, many.clone()), set(0, Expr::Array(vec![]))];
        let grow = Stmt::For(1, int(60), vec![push(0, local(2))]);
        call(function(0, 3, start.into_iter().chain([grow, ret(last)]).collect()), &[])
    };
    assert_eq!(grown(Expr::Call(Builtin::Len, vec![local(0)])), Value::Int(60));
    assert_eq!(grown(local(0)), Value::Null);
    assert_eq!(grown(Expr::Call(Builtin::ToString, vec![local(0)])), Value::Null);
}

#[test]
fn deepest_program_fits_small_stack() {
    // Maximum call depth, with maximum expression nesting, block nesting and chain length in each call.
    let mut body = Expr::CallFn(0, vec![binary(BinOp::Sub, local(0), int(1))]);
    for _ in 0..CHAIN_LINKS {
        body = add(body, int(1));
    }
    for level in 0..NESTING_LEVELS {
        body = match level % 4 {
            0 => Expr::Coalesce(null().into(), body.into()),
            1 => Expr::If(bool(true).into(), body.into(), null().into()),
            2 => Expr::Index(Expr::Array(vec![body]).into(), int(0).into()),
            _ => Expr::Apply(vec![1], Body::Expr(local(1)).into(), vec![body]),
        };
    }
    let mut stmts = vec![ret(body)];
    for level in 0..NESTING_LEVELS {
        let inner = if level == 0 {
            vec![Stmt::If(vec![(binary(BinOp::Le, local(0), int(1)), vec![ret(int(0))])], stmts)]
        } else {
            stmts
        };
        stmts = vec![match level % 3 {
            0 => Stmt::For(1, int(2), inner),
            1 => Stmt::While(bool(true), inner),
            _ => Stmt::If(vec![(bool(true), inner)], vec![]),
        }];
    }
    let functions = [function(1, 2, stmts)];
    let expected = Value::Int(i64::from(CHAIN_LINKS) * i64::from(CALL_DEPTH - 1));
    let run = || Evaluator::new(&functions).call(0, vec![Value::Int(CALL_DEPTH.into())]);
    let small = thread::Builder::new().stack_size(64 << 10);
    let value = thread::scope(|scope| small.spawn_scoped(scope, run).expect("a thread can start").join());
    assert_eq!(value.expect("64 KiB of stack are enough"), expected);
}

#[test]
fn value_depth_and_size_are_limited() {
    let once = vec![Stmt::For(1, int(1000), vec![set(0, Expr::Array(vec![local(0)]))]), ret(local(0))];
    let shown = crate::value::text::to_text(&call(function(1, 2, once), &[Value::Int(1)]));
    assert!(shown.len() < 2000, "{shown}");
    let text = vec![Stmt::For(1, int(70), vec![set(0, add(local(0), local(0)))]), ret(local(0))];
    assert_eq!(call(function(1, 2, text), &[Value::Str("x".into())]), Value::Null);
}

fn search(function: Builtin, args: &[&str]) -> (Value, bool) {
    let args = args.iter().map(|arg| Expr::Const(Value::Str((*arg).into())));
    run_with(20_000_000, &Expr::Call(function, args.collect()))
}

#[test]
fn many_matches_are_within_the_search_limit() {
    // The searches end at a space, at the longest possible match, and at the end of the text.
    let words = format!("1{}", " ".repeat(63)).repeat(12_000);
    let cases = [(words.clone(), "[0-9]+", 12_000), (words, "1.", 12_000), ("<ab>".repeat(25_000), "<.*?>", 25_000)];
    for (text, pattern, count) in cases {
        let (Value::Array(found), false) = search(Builtin::ExtractAll, &[&text, pattern]) else { panic!("{pattern}") };
        assert_eq!(found.len(), count, "{pattern}");
    }
}

#[test]
fn search_limit_is_an_evaluation_limit() {
    let text = "a".repeat(1 << 20);
    assert_eq!(search(Builtin::ExtractAll, &[&text, "a+?"]), (Value::Null, true));
    assert_eq!(search(Builtin::ReplaceMatches, &[&text, "a+?", ""]), (Value::Null, true));
}
