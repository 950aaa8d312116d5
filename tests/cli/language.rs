//! Runs the example programs in the docs and compares their output with the documented output.
//!
//! An example is three consecutive fenced blocks: `vpl`, `evt`, `csv` or `ndjson`, and `jsonl`. `BLESS=1` writes the actual output
//! into the page instead of failing.

use crate::cli::scratch::Scratch;
use crate::cli::{checkout, manual, rarog};
use std::fs;
use std::ops::Range;

/// A program, its input, and the location of its expected output in the page.
struct Example<'t> {
    program: &'t str,
    /// File extension and content.
    input: (&'static str, &'t str),
    shown: Range<usize>,
}

/// The content of a fenced block that begins right at `from`, as a range.
fn block(text: &str, from: usize, kind: &str) -> Option<Range<usize>> {
    let fence = format!("```{kind}\n");
    let start = from + text[from..].starts_with(&fence).then_some(fence.len())?;
    let end = start + text[start..].find("```\n").expect("a block ends");
    Some(start..end)
}

fn examples(text: &str) -> Vec<Example<'_>> {
    let after = |block: &Range<usize>| block.end + "```\n".len();
    let starts = text.match_indices("```vpl\n").map(|(start, _)| start);
    starts
        .map(|start| {
            let program = block(text, start, "vpl").expect("the fence was found");
            let input =
                ["evt", "csv", "ndjson"].iter().find_map(|kind| Some((*kind, block(text, after(&program), kind)?)));
            let (kind, input) = input.expect("a program is followed by its input");
            let shown = block(text, after(&input), "jsonl").expect("an input is followed by what comes out");
            Example { program: &text[program], input: (kind, &text[input]), shown }
        })
        .collect()
}

#[test]
fn language_reference_examples() {
    let pages = manual::pages("docs/language").into_iter().filter(|page| !manual::is_generated(page));
    let pages: Vec<_> =
        pages.filter(|page| fs::read_to_string(page).is_ok_and(|text| text.contains("```vpl\n"))).collect();
    assert!(pages.len() >= 10, "{pages:?}");
    for page in pages {
        check_page_examples(&page.strip_prefix(checkout()).expect("a page of the checkout").to_string_lossy(), 0);
    }
}

#[test]
fn reference_command_prints_the_executed_page_within_its_size() {
    let page = "docs/reference/language.md";
    check_page_examples(page, 8);
    let printed = rarog(&["reference"]).exits(0).stdout;
    for file in [page, "docs/llms.txt"] {
        assert!(fs::read_to_string(checkout().join(file)).is_ok_and(|text| text == printed), "{file} differs");
    }
    let words = printed.split_whitespace().count();
    assert!(words <= 3500, "{words} words");
}

#[test]
fn migration_examples_have_the_documented_output() {
    check_page_examples("docs/guides/from-match-recognize.md", 0);
    check_page_examples("docs/guides/from-flink-cep.md", 1);
}

#[test]
fn recipe_examples() {
    check_page_examples("docs/guides/recipes.md", 24);
}

#[test]
fn device_examples() {
    check_page_examples("docs/guides/devices.md", 10);
}

#[test]
fn format_examples() {
    check_page_examples("docs/connectors/formats.md", 0);
}

#[test]
fn varpulis_difference_examples() {
    check_page_examples("docs/guides/from-varpulis.md", 1);
}

/// Runs the examples of a page and asserts that there are more than `least`.
fn check_page_examples(page: &str, least: usize) {
    let text = fs::read_to_string(checkout().join(page)).expect("the page");
    let scratch = Scratch::new(&page.replace(['/', '.'], "-"));
    scratch.file("fraud.onnx", include_bytes!("../../examples/fraud.onnx"));
    let examples = examples(&text);
    assert!(examples.len() > least, "{page} has examples");
    let mut blessed = text.clone();
    let mut wrong = Vec::new();
    for (index, example) in examples.iter().enumerate().rev() {
        let program = scratch.file(&format!("{index}.vpl"), example.program);
        let (kind, input) = example.input;
        let input = scratch.file(&format!("{index}.{kind}"), input);
        let finished = rarog(&["run", &program, "--input", &input]);
        let shown = &text[example.shown.clone()];
        if finished.code != Some(0) || finished.stdout != shown {
            wrong.push(format!(
                "{}\nshown:\n{shown}\nput out:\n{}\n{}",
                example.program, finished.stdout, finished.stderr
            ));
            blessed.replace_range(example.shown.clone(), &finished.stdout);
        }
    }
    if std::env::var_os("BLESS").is_some_and(|value| value == "1") {
        fs::write(checkout().join(page), blessed).expect("the reference can be written");
        return;
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
