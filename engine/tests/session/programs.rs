//! Compilation and its options.

use crate::{TestResult, checkout, data};
use rarog_engine::{Options, Program};
use serde_json::json;

#[test]
fn error_holds_all_diagnostics() {
    let text = "event E: value: int\nstream S = E.where(valeu > 1).emit(other)";
    let error = Program::compile(text, &Options::new().name("hot.vpl")).expect_err("two unknown fields");
    let [first, _] = error.diagnostics() else { panic!("{error}") };
    assert_eq!((first.code, &*first.file, first.line, first.column), ("E0206", "hot.vpl", 2, 20));
    assert_eq!(first.help.as_deref(), Some("did you mean `value`?"));
    assert!(error.to_string().contains("--> hot.vpl:2:20"), "{error}");
}

#[test]
fn disk_is_read_only_with_a_directory() -> TestResult {
    let text = format!("import {:?}", checkout("examples/logins.vpl"));
    let error = Program::compile(&text, &Options::new()).expect_err("no directory");
    assert!(error.to_string().contains("Options::directory"), "{error}");
    Program::compile(&text, &Options::new().directory("."))?;
    Ok(())
}

#[test]
fn imports_and_models_come_from_memory() -> TestResult {
    let model = std::fs::read(checkout("tests/stored/0.3.0/model.onnx"))?;
    let text = "import \"a.vpl\"\nstream S = E.score(model: \"m.onnx\", inputs: [v, v, v, v], outputs: [score])\n    .emit(n: N, scored: score != null)";
    let program = Program::compile(text, &Options::new().file("a.vpl", "const N = 7").file("m.onnx", model))?;
    assert_eq!(data(program.session().start()?.push("", json!({"v": 1}))?), json!([{"n": 7, "scored": true}]));
    Ok(())
}

#[test]
fn connectors_can_be_external() -> TestResult {
    let text = r#"stream S = E.from(broker, topic: "a").emit(v)"#;
    let error = Program::compile(text, &Options::new().connector("broker", "mqt")).expect_err("no such kind");
    assert!(error.to_string().contains("did you mean mqtt?"), "{error}");
    let program = Program::compile(text, &Options::new().connector("broker", "mqtt"))?;
    assert_eq!(data(program.session().start()?.push("broker", json!({"v": 1}))?), json!([{"v": 1}]));
    Ok(())
}
