//! Compares `.score` with ONNX Runtime on the exported models in `tests/models`.

use crate::cli::scratch::Scratch;
use crate::cli::{Finished, checkout, rarog};
use serde_json::{Value, json};
use std::fs;

const READING: &str = "event R: a: float, b: float, c: float, d: float, name: str\n";

fn model(name: &str) -> Vec<u8> {
    fs::read(checkout().join(format!("tests/models/{name}.onnx"))).expect("the model exists")
}

fn scored(run: &Finished) -> Vec<Value> {
    run.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["data"].take()).collect()
}

#[test]
fn scores_match_onnx_runtime_for_any_batch_size() {
    let scratch = Scratch::new("score-exports");
    let expected = include_str!("../models/expected.json");
    let expected: Value = serde_json::from_str(expected).expect("JSON");
    let rows: Vec<[f64; 4]> = serde_json::from_value(expected["inputs"].clone()).expect("rows");
    let lines: String =
        rows.iter().map(|[a, b, c, d]| format!("{}\n", json!({"a": a, "b": b, "c": c, "d": d}))).collect();
    let input = scratch.file("e.jsonl", lines.repeat(30));
    for (name, reference) in expected["models"].as_object().expect("models") {
        let outputs: Vec<Vec<f64>> = serde_json::from_value(reference["outputs"].clone()).expect("outputs");
        let names = ["p", "q", "r"][..outputs[0].len()].join(", ");
        scratch.file("m.onnx", model(name));
        let program = format!(
            "{READING}stream S = R .score(model: \"m.onnx\", inputs: [a, b, c, d], outputs: [{names}]) .emit({names})"
        );
        let command = ["run", &scratch.file("p.vpl", program), "--input", &input];
        let run = rarog(&command).exits(0);
        assert_eq!(scored(&run).len(), 30 * rows.len(), "{name}");
        for (got, wanted) in scored(&run).iter().zip(outputs.iter().cycle()) {
            let is_close =
                |(field, wanted): (&str, &f64)| got[field].as_f64().is_some_and(|got| (got - wanted).abs() <= 1e-5);
            assert!(names.split(", ").zip(wanted).all(is_close), "{name}: {got}, not {wanted:?}");
        }
        assert_eq!(
            rarog(&[&command[..], &["--batch-rows", "7", "--threads", "2"]].concat()).stdout,
            run.stdout,
            "{name}"
        );
    }
}

#[test]
fn single_output_is_positive_class_and_bad_input_is_null() {
    let scratch = Scratch::new("score-null");
    scratch.file("m.onnx", model("xgboost-binary"));
    let score = |outputs| format!(".score(model: \"m.onnx\", inputs: [a, b, c, d * 2], outputs: [{outputs}])");
    let program = format!("stream S = R {} {} .emit(a, same: p == second, p)", score("p"), score("first, second"));
    let input = scratch.file(
        "e.evt",
        "R { a: 1, b: 2.0, c: 0, d: 1 }\nR { a: 2, b: \"x\", c: 0, d: 1 }\nR { a: 3, b: 1e300, c: 0, d: 1 }\n",
    );
    let run = rarog(&["run", &scratch.file("p.vpl", program), "--input", &input])
        .exits(0)
        .stderr_has(&["4 got null from .score"]);
    let outputs = scored(&run);
    assert!(outputs[0]["same"] == true && outputs[0]["p"].as_f64() > Some(0.5), "{outputs:?}");
    assert_eq!(
        outputs[1..].iter().map(|of| (&of["a"], of.get("p"))).collect::<Vec<_>>(),
        [(&json!(2), None), (&json!(3), None)]
    );
}

#[test]
fn categories_and_missing_values_reach_the_model() {
    let scratch = Scratch::new("score-categories");
    scratch.file("m.onnx", model("imputed"));
    let program = r#"event R: a: float, gap: float, note: str
stream S = R
    .score(model: "m.onnx", inputs: [a, gap, note], outputs: [p], classes: [0], missing: true)
    .emit(a, p: round(p, 3))"#;
    let input = scratch.file(
        "e.jsonl",
        "{\"a\": 0.35, \"gap\": 0.33, \"note\": \"old\"}\n{\"a\": 0.91}\n{\"a\": 0.5, \"note\": \"unknown\"}\n",
    );
    let run = rarog(&["run", &scratch.file("p.vpl", program), "--input", &input])
        .exits(0)
        .stderr_has(&["1 got null from .score"]);
    let outputs: Vec<_> = scored(&run).iter().map(|output| output["p"].as_f64()).collect();
    assert_eq!(outputs, [Some(0.016), Some(0.591), None]);
}

#[test]
fn check_rejects_invalid_models() {
    let scratch = Scratch::new("score-check");
    let dense = model("dense");
    let at = dense.windows(7).position(|name| name == b"Sigmoid").expect("it has one");
    let cases = [
        (dense.clone(), "a, b, c", "p, q", "inputs takes 4 values"),
        (dense.clone(), "a, b, c, d", "p", "outputs takes 2 names"),
        (dense.clone(), "a, b, c, name", "p, q", "this is a str"),
        ([&dense[..at], b"MaxPool", &dense[at + 7..]].concat(), "a, b, c, d", "p, q", "not supported: MaxPool"),
        (dense[..dense.len() / 2].into(), "a, b, c, d", "p, q", "damaged"),
        (vec![0; 33 << 20], "a, b, c, d", "p, q", "more than 32 MiB"),
    ];
    for (bytes, inputs, outputs, message) in cases {
        scratch.file("m.onnx", bytes);
        let program = format!(
            "{READING}stream S = R .score(model: \"m.onnx\", inputs: [{inputs}], outputs: [{outputs}]) .emit(p)"
        );
        rarog(&["check", &scratch.file("p.vpl", program)]).exits(1).stderr_has(&[message, "1 error"]);
    }
}
