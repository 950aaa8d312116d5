//! Checks `src/lsp/functions.toml` against the compiler, runs its examples, and generates the manual's page from it.

use crate::cli::manual::check_generated;
use crate::cli::scratch::Scratch;
use crate::cli::{rarog, rarog_with};
use rarog_lang::analysis::{CompletionKind, complete};
use rarog_lang::compile::CompileOptions;
use rarog_lang::plan::MessageProperty;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

const INTRODUCTION: &str = "\
# Functions

Unless stated otherwise, a function returns null if an argument is null or invalid. An argument of the wrong type is a compile error
if its type is known statically, and so is an invalid constant pattern, format or time zone.

In signatures, `number` is an int or a float, and `T` is the same type wherever it occurs. `name?` is an optional parameter. One with
a default value can also be passed by name, and `…` repeats the last parameter. Examples show their results as JSON.

";

#[derive(Deserialize)]
struct FunctionCatalog {
    sections: Vec<FunctionSection>,
}

#[derive(Deserialize)]
struct FunctionSection {
    title: String,
    introduction: String,
    context: Option<ExampleContext>,
    functions: Vec<FunctionDoc>,
}

#[derive(Deserialize)]
struct ExampleContext {
    program: String,
    input: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FunctionDoc {
    signature: String,
    #[serde(default)]
    aliases: Vec<String>,
    description: String,
    example: String,
    result: String,
}

impl FunctionDoc {
    fn name(&self) -> &str {
        self.signature.split_once('(').expect("a signature has parentheses").0
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.name()).chain(self.aliases.iter().map(String::as_str))
    }
}

fn sections() -> Vec<FunctionSection> {
    toml::from_str::<FunctionCatalog>(include_str!("../../src/lsp/functions.toml")).expect("valid TOML").sections
}

#[test]
fn every_function_is_documented() {
    let text = "stream S = E+ .within(1m) .trend_aggregate(n: ";
    let completions = complete(text, text.len(), &CompileOptions::default());
    let offered = completions.iter().filter(|completion| completion.kind == CompletionKind::Function);
    let mut known: BTreeSet<&str> = offered.map(|completion| completion.name.as_str()).collect();
    known.extend(MessageProperty::FUNCTIONS.map(|(name, _)| name));
    known.extend(["header", "prev"]);
    let sections = sections();
    let documented = sections.iter().flat_map(|section| &section.functions).flat_map(FunctionDoc::names).collect();
    assert_eq!(known.symmetric_difference(&documented).copied().collect::<Vec<_>>(), [""; 0]);
}

/// The compiler lists the parameters of a scalar function when it is called without arguments.
#[test]
fn scalar_signatures_match_the_compiler() {
    let mut checked = BTreeSet::new();
    for section in sections().iter().filter(|section| section.context.is_none()) {
        for function in section.functions.iter().filter(|function| checked.insert(function.name().to_owned())) {
            let parameters = function.signature.split(['(', ')']).nth(1).expect("a signature has parentheses");
            let names: Vec<&str> = parameters.split(", ").filter_map(|text| text.split([':', '?']).next()).collect();
            let usage = format!("{}({})", function.name(), names.join(", "));
            rarog_with(&["check", "-"], &format!("const A = {}()\n", function.name())).exits(1).stderr_has(&[&usage]);
        }
    }
}

#[test]
fn examples_have_the_documented_results() {
    let scratch = Scratch::new("functions");
    let plain = ExampleContext { program: "stream S = E .emit(value: EXAMPLE)".into(), input: "E { }\n".into() };
    for section in sections() {
        let context = section.context.as_ref().unwrap_or(&plain);
        let input = scratch.file("input.evt", &context.input);
        for function in &section.functions {
            let call = format!("{}(", function.name());
            assert!(function.example.contains(&call), "{} does not call its function", function.example);
            let expected: Value = serde_json::from_str(&function.result).expect("a result is JSON");
            for name in function.names() {
                let example = function.example.replace(&call, &format!("{name}("));
                let program = scratch.file("example.vpl", context.program.replace("EXAMPLE", &example));
                let output = rarog(&["run", &program, "--input", &input]).exits(0).stdout;
                let last: Value = serde_json::from_str(output.lines().last().unwrap_or("null")).expect("JSON");
                assert_eq!(last["data"]["value"], expected, "{example}");
            }
        }
    }
}

#[test]
fn function_page_is_up_to_date() {
    let mut page = String::from(INTRODUCTION);
    for section in sections() {
        page += &format!("- [{}](#{})\n", section.title, crate::cli::manual::anchor(&section.title));
    }
    for section in sections() {
        page += &format!("\n## {}\n\n{}\n", section.title, section.introduction);
        if let Some(ExampleContext { program, input }) = &section.context {
            page += "\nThe examples show the last `value` of this program:\n\n";
            page += &format!("```vpl\n{program}```\n\n```evt\n{input}```\n");
        }
        for function in &section.functions {
            let names = function.names().collect::<Vec<_>>().join("`, `");
            let FunctionDoc { signature, description, example, result, .. } = function;
            page +=
                &format!("\n### `{names}`\n\n`{signature}`\n\n{description}\n\n```vpl\n{example}  # {result}\n```\n");
        }
    }
    check_generated("docs/language/functions.md", "src/lsp/functions.toml", &page);
}
