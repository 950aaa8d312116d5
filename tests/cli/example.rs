//! Tests of `example`, which writes a runnable program into an empty directory.

use crate::cli::scratch::Scratch;
use crate::cli::{checkout, process, rarog};
use process::Finished;
use std::fs;
use std::path::Path;

/// Runs `rarog` in a folder.
fn rarog_in(folder: &str, command: &str) -> Finished {
    let words: Vec<String> = command.split_whitespace().skip(1).map(String::from).collect();
    process::rarog(Path::new(folder), &words, Vec::new()).expect("rarog ends")
}

#[test]
fn example_runs_with_suggested_command() {
    let scratch = Scratch::new("example");
    let folder = scratch.path("");
    let stdout = rarog_in(&folder, "rarog example hot").exits(0).stdout;
    assert!(stdout.contains("wrote hot.vpl and hot.jsonl"), "{stdout}");
    let command = stdout.lines().last().expect("it says how to run it").trim();
    let wanted = rarog(&["run", "examples/hot.vpl", "--input", "examples/hot.jsonl"]).exits(0).stdout;
    assert_eq!(rarog_in(&folder, command).exits(0).stdout, wanted);
}

#[test]
fn all_examples_are_listed_and_written() {
    let list = rarog(&["example"]).exits(0).stdout;
    let names: Vec<&str> = list.split("\n\n").next().into_iter().flat_map(str::lines).collect();
    let scratch = Scratch::new("examples");
    let folder = scratch.path("");
    for line in names {
        let name = line.split(' ').next().expect("a line begins with a name");
        rarog_in(&folder, &format!("rarog example {name}")).exits(0);
    }
    let files = |folder: &Path| {
        let entries = fs::read_dir(folder).expect("the folder is there").flatten();
        let mut names: Vec<_> = entries.map(|entry| entry.file_name()).collect();
        names.sort();
        names
    };
    let written = files(Path::new(&folder));
    assert!(files(&checkout().join("examples")).iter().all(|file| written.contains(file)), "{written:?}");
}

#[test]
fn recipes_run_without_warnings_and_are_formatted() {
    let page = fs::read_to_string(checkout().join("docs/guides/recipes.md")).expect("the page");
    let names: Vec<&str> =
        page.lines().filter_map(|line| line.strip_prefix("`rarog example ")?.strip_suffix('`')).collect();
    assert_eq!(names.len(), page.matches("```vpl").count());
    let scratch = Scratch::new("recipes");
    let folder = scratch.path("");
    for name in names {
        let stdout = rarog_in(&folder, &format!("rarog example {name}")).exits(0).stdout;
        let ran = rarog_in(&folder, stdout.lines().last().expect("it says how to run it")).exits(0);
        assert!(page.contains(&format!("```jsonl\n{}```", ran.stdout)), "{name}: {}", ran.stdout);
        assert!(!ran.stderr.contains("warning"), "{name}: {}", ran.stderr);
        rarog_in(&folder, &format!("rarog fmt --check {name}.vpl")).exits(0);
    }
}

#[test]
fn example_never_overwrites_files() {
    let scratch = Scratch::new("example-there");
    let folder = scratch.path("");
    scratch.file("hot.jsonl", "mine");
    rarog_in(&folder, "rarog example hot").exits(2).stderr_has(&["hot.jsonl", "already"]);
    assert_eq!(scratch.read("hot.jsonl"), "mine");
    assert!(!Path::new(&scratch.path("hot.vpl")).exists(), "all files or none");
    rarog_in(&folder, "rarog example hto").exits(2).stderr_has(&["no example hto", "did you mean hot?"]);
    rarog_in(&folder, "rarog example volcano").exits(2).stderr_has(&["no example volcano", "hot, visits"]);
}
