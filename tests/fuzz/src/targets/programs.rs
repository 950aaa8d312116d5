//! VPL parsing, checking, formatting and diagnostic rendering.

use crate::{MemoryLimit, Target, files_of_cases};
use rarog::connector_kinds;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::diagnostic::Severity;
use rarog_lang::format::format;
use rarog_lang::render::{render_human, render_json};

/// A program, as `rarog check` and `rarog fmt` read it.
pub static PROGRAMS: Target = Target {
    name: "programs",
    seeds: || files_of_cases("program.vpl"),
    words: &[
        "stream S = E",
        "event E:\n    a: int\n",
        "\n",
        "\n    ",
        "for i in 0..9:\n    ",
        "{i}",
        "const N = ",
        "let a = ",
        "fn f(x): x",
        ".where(",
        ".emit(",
        ".window(",
        ".aggregate(",
        ".partition_by(",
        ".within(1s)",
        ".process(",
        ".from(c, topic: \"a\")",
        "merge(",
        "join(",
        "left_join(",
        " -> ",
        " as a",
        "all ",
        "not ",
        "SEQ(",
        " AND ",
        "NOT ",
        "x => ",
        "if a then b else ",
        "(",
        ")",
        "[",
        "]",
        "{",
        "}",
        ",",
        ".",
        "..",
        "?.",
        "??",
        "**",
        "<<",
        "\"",
        "'",
        "\\u{e9}",
        "#",
        "/*",
        "5s",
        "@2024-01-15",
    ],
    // Short `for` templates can expand to 8 MiB of source, and short constants to long values.
    memory: MemoryLimit { base: 512 << 20, per_byte: 4096 },
    run,
};

fn run(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let options = CompileOptions {
        connector_kinds: connector_kinds::all(),
        codecs: rarog_dataflow::codec::infos(),
        ..CompileOptions::default()
    };
    let compiled = compile(&text, &options);
    let has_errors = compiled.diagnostics.iter().any(|problem| problem.severity == Severity::Error);
    assert_eq!(compiled.plan.is_some(), !has_errors, "expected either a plan or errors");
    _ = render_human(&compiled.diagnostics, &compiled.sources);
    assert_eq!(render_json(&compiled.diagnostics, &compiled.sources).lines().count(), compiled.diagnostics.len());
    if let Ok(formatted) = format(&text) {
        assert_eq!(format(&formatted).as_ref(), Ok(&formatted), "formatting is idempotent");
    }
}
