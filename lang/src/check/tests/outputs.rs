//! Tests for lowering and validating `.to`.

use super::kinds::kinds;
use crate::compile::{CompileOptions, compile};

/// Returns the code and spanned text of each diagnostic.
fn errors(text: &str) -> Vec<(&'static str, String)> {
    let compiled = compile(text, &CompileOptions { connector_kinds: &kinds(), ..CompileOptions::default() });
    let part = |start: u32, end: u32| text[start as usize..end as usize].to_owned();
    compiled.diagnostics.iter().map(|problem| (problem.code, part(problem.span.start, problem.span.end))).collect()
}

fn program(connector: &str, output: &str) -> String {
    format!("connector b = {connector}\nevent R:\n    x: int\nstream S = R\n    .to(b{output})\n")
}

#[test]
fn exactly_once_requires_checkpoints() {
    let once = "delivery: \"exactly_once\"";
    let at_least_once = "delivery: \"at_least_once\"";
    for (connector_param, output_param, expected) in
        [("", "", false), ("", once, true), ("", at_least_once, false), (once, "", true), (once, at_least_once, false)]
    {
        let comma = |text: &str| if text.is_empty() { String::new() } else { format!(", {text}") };
        let text = program(&format!("mqtt(host: \"h\"{})", comma(connector_param)), &comma(output_param));
        let compiled = compile(&text, &CompileOptions { connector_kinds: &kinds(), ..CompileOptions::default() });
        let plan = compiled.plan.unwrap_or_else(|| panic!("{text}\n{:?}", compiled.diagnostics));
        assert_eq!((plan.delivers_once(), plan.needs_checkpoints()), (expected, expected), "{text}");
    }
}

#[test]
fn unsupported_delivery_is_rejected() {
    let mqtt = "mqtt(host: \"h\")";
    assert_eq!(errors(&program(mqtt, ", delivery: \"twice\"")), [("E0305", "\"twice\"".to_owned())]);
    assert_eq!(errors(&program(mqtt, ", delivery: 1")), [("E0305", "1".to_owned())]);
    let file = program("file(path: \"p\")", ", delivery: \"exactly_once\"");
    assert_eq!(errors(&file), [("E0304", "delivery".to_owned())]);
}
