//! Checks that all plans are well formed, and compares the plans of small programs with expected output.
//!
//! Each file in `plans/` holds programs, each followed by `=>` and its plan, one fact per line (see [`facts`]).

use crate::composites::{join_errors, parts, sequence_errors};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::describe;
use rarog_lang::plan::{Aggregate, AlertPart, Expr, Key, Layout, Node, Op, Plan, TopicPart};
use rarog_testkit::{Random, checkout};
use std::path::PathBuf;

fn tests() -> PathBuf {
    checkout().join("lang/tests")
}

/// Returns a node's expressions, each with the index of the input that it reads.
fn expressions(node: &Node) -> Vec<(usize, &Expr)> {
    fn key_exprs(key: &[Key]) -> impl Iterator<Item = &Expr> {
        key.iter().map(|key| &key.value)
    }
    fn call_arguments(aggregate: &Aggregate) -> impl Iterator<Item = &Expr> {
        aggregate.calls.iter().filter_map(|call| call.argument.as_ref())
    }
    fn first(exprs: Vec<&Expr>) -> Vec<(usize, &Expr)> {
        exprs.into_iter().map(|expr| (0, expr)).collect()
    }
    match &node.op {
        Op::Merge(branches) => branches
            .iter()
            .filter_map(|branch| branch.condition.as_ref().map(|condition| (branch.input as usize, condition)))
            .collect(),
        Op::Filter(condition) => vec![(0, condition)],
        Op::Project { items, .. } | Op::Print(items) => first(items.iter().collect()),
        Op::Window { key, aggregate, .. } => {
            first(key_exprs(key).chain(aggregate.iter().flat_map(call_arguments)).collect())
        }
        Op::AggregateReleased { key, aggregate } | Op::AggregateRunning { key, aggregate } => {
            first(key_exprs(key).chain(call_arguments(aggregate)).collect())
        }
        Op::Distinct { by, .. } => first(by.iter().collect()),
        Op::Process { args, .. } => first(args.iter().collect()),
        Op::Log { message, data, .. } => first(message.iter().chain(data).collect()),
        Op::Alert { message, .. } => first(
            message
                .iter()
                .filter_map(|part| match part {
                    AlertPart::Field(field) => Some(field),
                    AlertPart::Text(_) => None,
                })
                .collect(),
        ),
        Op::Send { topic, .. } => first(
            topic
                .iter()
                .filter_map(|part| match part {
                    TopicPart::Field { value, .. } => Some(value),
                    TopicPart::Text(_) => None,
                })
                .collect(),
        ),
        _ => Vec::new(),
    }
}

/// Returns the plan's well-formedness violations.
fn flaws(plan: &Plan) -> Vec<String> {
    let mut flaws = Vec::new();
    let layout = |node: u32| &plan.layouts[plan.nodes[node as usize].layout as usize];
    for (id, node) in plan.nodes.iter().enumerate() {
        let mut check = |is_valid: bool, what: &str| {
            if !is_valid {
                flaws.push(format!("node {id} {}: {what}", describe::operator(plan, node)));
            }
        };
        check(node.inputs.iter().all(|input| (*input as usize) < id), "inputs are not in topological order");
        check((node.layout as usize) < plan.layouts.len(), "it has no layout");
        check((node.stream as usize) < plan.streams.len(), "stream index out of range");
        let own = &plan.layouts[node.layout as usize];
        for (input, expr) in expressions(node) {
            let width = layout(node.inputs[input]).columns.len();
            for part in parts(expr) {
                if let Expr::Column(column) = part {
                    check((column as usize) < width, "it reads a column that its input does not have");
                }
            }
        }
        match &node.op {
            Op::Filter(_)
            | Op::ReleasedFilter(_)
            | Op::Distinct { .. }
            | Op::Limit(_)
            | Op::Print(_)
            | Op::Log { .. }
            | Op::Alert { .. }
            | Op::Send { .. }
            | Op::Emit
            | Op::Retype(_) => {
                let same = node.inputs.len() == 1 && node.layout == plan.nodes[node.inputs[0] as usize].layout;
                check(same, "a pass-through node changes the layout");
                if let Op::Send { connector, .. } = &node.op {
                    check((*connector as usize) < plan.connectors.len(), "connector index out of range");
                }
            }
            Op::Project { items, .. } => check(items.len() == own.columns.len(), "wrong item count"),
            Op::Window { key, aggregate: Some(aggregate), .. }
            | Op::AggregateReleased { key, aggregate }
            | Op::AggregateRunning { key, aggregate } => {
                check(aggregate.items.len() == own.columns.len(), "wrong item count");
                for part in aggregate.items.iter().flat_map(parts) {
                    match part {
                        Expr::Key(at) => check((at as usize) < key.len(), "key index out of range"),
                        Expr::Aggregate(at) => check((at as usize) < aggregate.calls.len(), "call index out of range"),
                        Expr::Column(_) => check(false, "an item reads a record"),
                        _ => {}
                    }
                }
            }
            Op::Merge(branches) => {
                for branch in branches {
                    let Some(input) = node.inputs.get(branch.input as usize) else {
                        check(false, "a branch without input");
                        continue;
                    };
                    check(branch.columns.len() == own.columns.len(), "a branch without all columns");
                    for (column, def) in branch.columns.iter().zip(&own.columns) {
                        let fits = column.is_none_or(|at| {
                            layout(*input).columns.get(at as usize).is_some_and(|of| of.name == def.name)
                        });
                        check(fits, "branch column mismatch");
                    }
                }
            }
            Op::Process { function, .. } => {
                check((*function as usize) < plan.functions.len(), "function index out of range")
            }
            Op::Join(join) => {
                let widths: Vec<usize> = node.inputs.iter().map(|input| layout(*input).columns.len()).collect();
                let found = join_errors(join, &widths, own.columns.len());
                for flaw in &found {
                    check(false, flaw);
                }
            }
            Op::Sequence(sequence) => {
                let widths: Vec<usize> = node.inputs.iter().map(|input| layout(*input).columns.len()).collect();
                let found = sequence_errors(sequence, &widths, own.columns.len());
                for flaw in &found {
                    check(false, flaw);
                }
            }
            Op::Input(input) => check(plan.inputs[*input as usize].layout == node.layout, "an input of another layout"),
            _ => {}
        }
    }
    for stream in &plan.streams {
        if stream.node as usize >= plan.nodes.len() {
            flaws.push(format!("stream {} has no node", stream.name));
        }
        if stream
            .clock
            .iter()
            .any(|term| term.delay < 0 || term.input.is_some_and(|at| at as usize >= plan.inputs.len()))
        {
            flaws.push(format!("stream {} has an invalid clock", stream.name));
        }
    }
    for input in &plan.inputs {
        if input.subscriptions.iter().any(|at| plan.subscriptions[*at as usize].event != input.event) {
            flaws.push(format!("input {} has another one's subscription", input.event));
        }
    }
    flaws
}

fn plan(program: &str) -> Plan {
    let compiled = compile(program, &CompileOptions::default());
    let errors: Vec<_> = compiled.diagnostics.iter().filter(|problem| problem.code.starts_with('E')).collect();
    compiled.plan.or(compiled.draft).unwrap_or_else(|| panic!("{program}\n{errors:?}"))
}

#[test]
fn golden_plans_are_well_formed() {
    let mut count = 0;
    let mut failures = String::new();
    for case in std::fs::read_dir(tests().join("../../tests/cases")).expect("the cases are there").flatten() {
        let Ok(program) = std::fs::read_to_string(case.path().join("program.vpl")) else { continue };
        let compiled = compile(&program, &CompileOptions::default());
        if let Some(plan) = compiled.plan.or(compiled.draft) {
            count += 1;
            for flaw in flaws(&plan) {
                failures += &format!("{}: {flaw}\n", case.file_name().display());
            }
        }
    }
    assert!(count > 50, "only {count} cases have a plan");
    assert!(failures.is_empty(), "{failures}");
}

/// Operators that often form a valid chain in random order.
const OPERATORS: [&str; 27] = [
    ".where(a > 1)",
    ".filter(b != k)",
    ".having(n > 1)",
    ".select(a, b: k)",
    ".select(k: a, a: 1, n: 2)",
    ".emit(a, b, k: k, z: null)",
    ".emit as T (a: n ?? 1, k)",
    ".partition_by(k)",
    ".partition_by(k, b)",
    ".partition_by(p: a + 1)",
    ".window(5s)",
    ".window(3, sliding: 1)",
    ".window(session: 2s)",
    ".window(calendar: \"week\", time_zone: \"Europe/Berlin\")",
    ".aggregate(n: count(), a: sum(a), b: last(b))",
    ".aggregate(n: count(), s: sum(to_int(window_start)), k: max(k))",
    ".distinct(k)",
    ".distinct()",
    ".limit(3)",
    ".process(f(a))",
    ".print(a, k)",
    ".log(message: a)",
    ".alert(webhook: \"u\", message: \"{a} {k}\")",
    ".to(C)",
    ".where(window_end is null)",
    ".watermark(out_of_order: 1s)",
    ".emit(w: window_start, a)",
];

/// Sources for random programs. Later streams may also read earlier ones.
const SOURCES: [&str; 9] = [
    "E",
    "F",
    "merge(E, F)",
    "merge(stream X = E .where(a > 1), F where X2 is null)",
    "timer(2s)",
    "join(E, F where a > 1) .on(E.k == F.k and E.a < F.a)",
    "full_join(E as a, F as b) .on(b.k == a.k) .window(2s)",
    "E as a -> F where a > a.a and k == a.k as b .within(1m)",
    "E as k -> all F where a > prev(b).a ?? 0 as b -> not E where a > count(b) .within(1m) .partition_by(k)",
];

/// Generates a program with a few streams from a seed.
fn random_program(seed: u64) -> String {
    let mut random = Random(seed);
    let mut below = |limit| random.below(limit);
    let mut program =
        "connector C = console()\nevent F: a: int, b: str, k: str\nfn f(x: int):\n    emit X(a: x, b: 1, k: x)\n"
            .to_string();
    for stream in 0..1 + below(4) {
        let source = match below(3) {
            0 if stream > 0 => format!("S{}", below(stream)),
            1 if stream > 1 => match below(3) {
                0 => format!("merge(S{}, S{}, E)", below(stream), below(stream)),
                1 => {
                    format!("join(S{} as a, S{} as b, E) .on(a.k == b.k and b.k == E.k)", below(stream), below(stream))
                }
                _ => format!("S{} as a -> S{} where b == a.b .within(2s)", below(stream), below(stream)),
            },
            _ => SOURCES[below(SOURCES.len())].to_string(),
        };
        program += &format!("stream S{stream} = {source}");
        for _ in 0..below(7) {
            program += &format!(" {}", OPERATORS[below(OPERATORS.len())]);
        }
        program += "\n";
    }
    program
}

#[test]
fn random_plans_are_well_formed() {
    let mut plans = 0;
    for seed in 0..3_000 {
        let program = random_program(seed);
        let compiled = compile(&program, &CompileOptions::default());
        if let Some(plan) = compiled.plan.or(compiled.draft) {
            plans += 1;
            let flaws = flaws(&plan);
            assert!(flaws.is_empty(), "{program}\n{}", flaws.join("\n"));
        }
    }
    assert!(plans > 300, "only {plans} programs have a plan");
}

fn columns(layout: &Layout) -> String {
    let names = layout.columns.iter().map(|column| match (column.hidden, column.keep_null) {
        (true, _) => format!("({})", column.name.trim()),
        (false, true) => format!("{}!", column.name),
        (false, false) => column.name.to_string(),
    });
    let mut names: Vec<String> = names.collect();
    names.extend(layout.open.then(|| "…".to_string()));
    names.join(" ")
}

/// Formats a plan with one fact per line.
fn facts(plan: &Plan) -> Vec<String> {
    let mut facts = Vec::new();
    for input in &plan.inputs {
        let mut fact = format!("input {}: {}", input.event, columns(&plan.layouts[input.layout as usize]));
        if input.whole {
            fact += ", whole";
        }
        if let Some(field) = &input.time_field {
            fact += &format!(", at {field}");
        }
        fact.extend(input.times.parameters().map(|parameters| format!(", {parameters}")));
        for at in &input.subscriptions {
            let from = &plan.subscriptions[*at as usize];
            fact += &format!(", from {}", plan.connectors[from.connector as usize].name);
            for (name, value) in &from.params {
                fact += &format!(" {name}={}", rarog_lang::value::text::to_text(value));
            }
            fact.extend(from.idle.map(|idle| format!(" idle {}", describe::duration(idle))));
        }
        facts.push(fact);
    }
    for (id, node) in plan.nodes.iter().enumerate() {
        let inputs: Vec<String> = node.inputs.iter().map(u32::to_string).collect();
        let output = matches!(node.op, Op::Emit | Op::Send { output: true, .. });
        let output_marker = if output { " -> out" } else { "" };
        let kind = format!("{:?}", node.op);
        let kind = kind.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default().to_string();
        let kind = match &node.op {
            Op::Window { aggregate: Some(_), .. } => "WindowAggregate".to_string(),
            _ => kind,
        };
        let layout = columns(&plan.layouts[node.layout as usize]);
        facts.push(format!(
            "{id} {kind} [{}] {}: {layout}{output_marker}",
            inputs.join(" "),
            plan.streams[node.stream as usize].name
        ));
        let (items, whole) = match &node.op {
            Op::Join(join) => (&join.items, join.whole),
            Op::Sequence(sequence) => (&sequence.items, sequence.whole),
            _ => continue,
        };
        let names = describe::ExprNames { plan, layout: None, aggregate: None, parts: Some(node) };
        let items: Vec<String> = items.iter().map(|item| names.expr(item)).collect();
        facts.push(format!("  {}{}", describe::operator(plan, node), if whole { ", whole" } else { "" }));
        facts.push(format!("  = {}", items.join(" | ")));
    }
    for stream in &plan.streams {
        let terms = stream.clock.iter().map(|term| {
            let of = term.input.map_or("all", |input| &plan.inputs[input as usize].event);
            format!("{of}-{}", describe::duration(term.delay))
        });
        let mut terms: Vec<String> = terms.collect();
        terms.sort();
        facts.push(format!("stream {}: node {}, {}", stream.name, stream.node, terms.join(" ")));
    }
    facts
}

#[test]
fn plans_match_expected() {
    let mut different = String::new();
    for file in std::fs::read_dir(tests().join("plans")).expect("the plans are there").flatten() {
        let text = std::fs::read_to_string(file.path()).expect("the file is there");
        for case in text.split("---\n") {
            let (program, expected) = case.split_once("=>\n").expect("a program and its plan");
            let plan = plan(program);
            let mut found = facts(&plan);
            found.extend(flaws(&plan));
            let expected: Vec<&str> = expected.lines().filter(|line| !line.is_empty()).collect();
            if found != expected {
                different += &format!("{program}=>\n{}\n---\n", found.join("\n"));
            }
        }
    }
    assert!(different.is_empty(), "\n{different}");
}
