//! Tests the checks of `.score` against the exports in `tests/models`.

use rarog_lang::compile::{CompileOptions, Compiled, compile};
use rarog_lang::plan::{ColumnSource, Op, Score};
use rarog_lang::{describe, model};
use rarog_testkit::checkout;
use std::fs::File;

fn compiled(name: &str, arguments: &str, emitted: &str) -> Compiled {
    let path = checkout().join(format!("tests/models/{name}.onnx"));
    let url = model::inline(File::open(path).expect("it exists"), false).expect("it is readable");
    let text = format!(
        "event E: a: float, n: int, city: str, flag: bool, other: any\n\
         stream S = E .score(model: \"{url}\", {arguments}) .emit({emitted})"
    );
    compile(&text, &CompileOptions::default())
}

/// Asserts that there is one diagnostic, which contains `expected`. An empty string stands for none.
#[track_caller]
fn check(name: &str, arguments: &str, expected: &str) {
    let diagnostics = compiled(name, arguments, "one: 1").diagnostics.into_iter();
    let found: Vec<String> =
        diagnostics.map(|it| format!("{} {}: {}", it.code, it.message, it.help.unwrap_or_default())).collect();
    assert_eq!(found.len(), usize::from(!expected.is_empty()), "{found:?}");
    assert!(found.concat().contains(expected), "{found:?}");
}

/// Returns the operator and its description. Only the output `p` is used.
fn score(name: &str, arguments: &str) -> (Score, String) {
    let plan = compiled(name, arguments, "p").plan.expect("it is valid");
    let found = plan.nodes.iter().find_map(|node| match &node.op {
        Op::Score(score) => Some((score.clone(), describe::operator(&plan, node))),
        _ => None,
    });
    found.expect("it scores")
}

#[test]
fn inputs_have_the_types_of_the_model() {
    let inputs = |name, inputs, expected| check(name, &format!("inputs: [{inputs}], outputs: [p]"), expected);
    inputs("one-hot", "a, n, city", "");
    inputs("one-hot", "other, other, other", "");
    inputs("one-hot", "a, a, n", "E0305 inputs takes a string for the model's input city");
    inputs("one-hot", "a, city", "in this order: \"a\", \"b\", \"city\"");
    inputs("booleans", "n, flag", "");
    inputs("booleans", "n, n", "takes true or false");
    inputs("double-linear", "a, a, city", "E0305 inputs takes a number here: this is a str");
}

#[test]
fn missing_is_optional() {
    check("missing-xgboost", "inputs: [a, a], outputs: [p]", "");
    check("missing-xgboost", "inputs: [a ?? 0.0, 1], outputs: [p]", "");
    check("missing-xgboost", "inputs: [a, a], outputs: [p], missing: true", "");
    check("missing-xgboost", "inputs: [a, a], outputs: [p], missing: false", "");
    check("missing-xgboost", "inputs: [a, a], outputs: [p], missing: 1", "E0305 missing takes true or false");
    check("forest-binary", "inputs: [a, a, a, a], outputs: [p]", "");
    check("forest-binary", "inputs: [a, a, a, a], outputs: [p], missing: true", "");
}

#[test]
fn output_that_is_named_after_another_class_is_refused() {
    let outputs = |outputs, expected| check("one-hot", &format!("inputs: [a, a, city], outputs: {outputs}"), expected);
    outputs("[fraud]", "E0804 output fraud would get the score of class \"ok\", not of \"fraud\"");
    outputs("[OK, Fraud]", "add `classes: [\"ok\", \"fraud\"]`");
    outputs("[fraud, ok]", "");
    outputs("[ok]", "");
    outputs("[risk]", "");
    outputs("[fraud], classes: [\"fraud\"]", "");
}

#[test]
fn rejects_invalid_classes() {
    let classes = |name, classes, expected| {
        check(name, &format!("inputs: [a, a, a], outputs: [p, q], classes: {classes}"), expected);
    };
    classes("double-logistic", "[\"ok\", \"frod\"]", "its classes are \"fraud\", \"ok\", \"review\"");
    classes("double-logistic", "[\"ok\", \"ok\"]", "E0217 class \"ok\" is given twice");
    classes("double-logistic", "[\"ok\"]", "one class per output");
    classes("double-linear", "[0, 1]", "names no classes");
}

#[test]
fn classes_select_outputs() {
    for (name, arguments, output) in [
        ("double-logistic", "inputs: [a, a, a], outputs: [p, q], classes: [\"review\", \"fraud\"]", 2),
        ("double-logistic", "inputs: [a, a, a], outputs: [q, p], classes: [\"review\", \"fraud\"]", 0),
        ("naive-bayes", "inputs: [a, a], outputs: [p], classes: [1]", 1),
        ("one-hot", "inputs: [a, a, city], outputs: [p]", 1),
    ] {
        assert_eq!(score(name, arguments).0.columns.sources, [ColumnSource::Answer(output)], "{arguments}");
    }
}

#[test]
fn options_are_only_described_and_serialized_if_set() {
    let (plain, description) = score("missing-xgboost", "inputs: [a, a], outputs: [p], missing: false");
    assert!(description.ends_with("outputs: [p])"), "{description}");
    let json = serde_json::to_value(&plain).expect("it serializes");
    assert!(json.get("missing").is_none() && json.get("classes").is_none());
    assert_eq!(serde_json::from_value::<Score>(json).expect("it deserializes"), plain);
    let (_, description) = score("missing-xgboost", "inputs: [a, a], outputs: [p], classes: [0], missing: true");
    assert!(description.ends_with("outputs: [p], classes: [\"0\"], missing: true)"), "{description}");
}
