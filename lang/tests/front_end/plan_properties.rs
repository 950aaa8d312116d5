//! Tests of the properties that are derived from a plan.

use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;

fn plan(text: &str) -> Plan {
    let compiled = compile(text, &CompileOptions::default());
    compiled.plan.unwrap_or_else(|| panic!("{text}: {:?}", compiled.diagnostics))
}

/// Returns whether the stream has checkpointed state, and whether that state holds record data.
fn state(stream: &str) -> (bool, bool) {
    let plan = plan(&format!("event A:\n    v: int\nstream S = {stream}\n"));
    (plan.nodes.iter().any(|node| node.op.has_state()), plan.remembers_records())
}

#[test]
fn timer_state_holds_no_records() {
    assert_eq!(state("timer(2s)\n    .emit(tick)"), (true, false));
    assert_eq!(state("timer(2s)\n    .limit(3)\n    .emit(tick)"), (true, true));
}

#[test]
fn stateful_and_stateless_operators() {
    for stream in ["A.limit(3)", "A.distinct(v)", "A.window(3).aggregate(n: count())", "A as a -> A as b .within(1m)"] {
        assert_eq!(state(stream), (true, true), "{stream}");
    }
    for stream in ["A.where(v > 1)", "A.print(v)", "A.select(v).emit(v)"] {
        assert_eq!(state(stream), (false, false), "{stream}");
    }
}

fn max_emitted(text: &str) -> Vec<Option<u64>> {
    compile(text, &CompileOptions::default()).plan.expect("it is a program").max_emitted()
}

#[test]
fn loop_bounds() {
    let of = |body: &str| {
        let text = format!(
            "event A: n: int, xs: [int]\nfn one(n: int):\n    emit P(n: n)\nfn none(n: int) -> int: n + 1\n\
             fn f(n: int, xs: [int]):\n    {body}\nstream S = A .process(f(n, xs))\n"
        );
        *max_emitted(&text).last().expect("there are functions")
    };
    let many = [
        ("emit P(n: none(n))", Some(1)),
        ("if n > 1:\n        emit P(n: 1)\n        emit P(n: 2)\n    else:\n        emit P(n: 3)", Some(3)),
        ("for i in 0..3:\n        for j in [1, 2]:\n            emit P(n: i)", Some(6)),
        ("for i in range(min(10, len(xs))):\n        emit P(n: i)\n    one(n)", Some(11)),
        ("for i in 0..n:\n        none(i)\n    emit P(n: 1)", Some(1)),
        ("for i in 0..n:\n        emit P(n: i)", None),
        ("for x in xs:\n        one(x)", None),
        ("while n > 1:\n        emit P(n: 1)", None),
        ("for i in 0..1000:\n        for j in 0..1000:\n            emit P(n: i)", Some(1_000_000)),
    ];
    for (body, expected) in many {
        assert_eq!(of(body), expected, "{body}");
    }
}

#[test]
fn bounds_propagate_through_calls() {
    let mut text = "event A: n: int\nfn f0(n: int):\n    emit P(n: n)\n".to_owned();
    for number in 1..70 {
        let before = number - 1;
        text += &format!("fn f{number}(n: int):\n    f{before}(n)\n    f{before}(n)\n");
    }
    text += "fn g(n: int):\n    if n > 0: g(n - 1)\n    emit P(n: n)\nstream S = A .process(f69(n))\n";
    let found = max_emitted(&text);
    assert_eq!(found[59], Some(1 << 59));
    assert_eq!((found[69], found[70]), (None, None), "overflow and recursion are unbounded");
}

#[test]
fn division_follows_renamed_keys() {
    let divided = |text: &str| -> Vec<bool> {
        let plan = compile(text, &CompileOptions::default()).plan.expect("it compiles");
        let with_state = (0..).zip(&plan.nodes).filter(|(_, node)| node.op.remembers_records());
        with_state.map(|(id, _)| plan.is_divided_by(id, "k")).collect()
    };
    let renamed = "stream A = R.partition_by(k).window(1m).aggregate(k, n: count())\n\
                   stream B = A.select(key: k, n: n).distinct(key)\n";
    assert_eq!(divided(renamed), [true, true]);
    assert_eq!(divided("stream C = R.partition_by(k, l).window(1m).aggregate(n: count())\n"), [false]);
}

#[test]
fn operators_are_keyed_by_every_part_of_their_key() {
    for (stream, is_keyed) in [
        ("A.partition_by(k).window(1m).aggregate(n: count())", true),
        ("A.partition_by(l, k).aggregate(n: count())", true),
        ("A.distinct(l, k)", true),
        ("A.select(k, l).distinct()", true),
        ("join(A as a, B as b).on(a.l == b.l and a.k == b.k).window(1m).emit(l: a.l)", true),
        ("A as a -> B as b .within(1m).partition_by(k).emit(l: a.l)", true),
        ("A.partition_by(l).window(1m).aggregate(n: count())", false),
        ("A.select(k: l).partition_by(k).aggregate(n: count())", false),
        ("A.select(l).distinct()", false),
        ("A.limit(3)", false),
        ("join(A as a, B as b).on(a.k == b.l).window(1m).emit(l: a.l)", false),
        ("A as a -> B as b .within(1m).emit(l: a.l)", false),
    ] {
        let plan = compile(&format!("stream S = {stream}\n"), &CompileOptions::default()).plan.expect(stream);
        let mut stateful = (0..).zip(&plan.nodes).filter(|(_, node)| node.op.remembers_records());
        assert_eq!(stateful.all(|(id, _)| plan.is_keyed_by(id, "k")), is_keyed, "{stream}");
    }
}
