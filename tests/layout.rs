//! Checks that the command line stays in `src`, that the modules of a crate have no import cycles, and that time is decided
//! in few places.

use crate::names::{CRATES, tokens};
use rarog_testkit::checkout;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// A module's path from the crate root.
type ModulePath = Vec<String>;

const MAX_TOP_LEVEL_MODULES: usize = 12;
/// The code that decides time (ADR 49).
const TIME_FOLDERS: [&str; 4] = [
    "dataflow/src/clock",
    "dataflow/src/operators/watermark/per_key",
    "runtime/src/order",
    "runtime/src/intake/clocks",
];
const MAX_TIME_BOOLEANS: usize = 30;
const HEADER_FIELDS: [&str; 5] = ["backlog_ends", "follows", "history", "idle", "outages"];
const COMMAND_LINE_WORDS: [&str; 3] = ["clap", "ExitCode", "indicatif"];
const PRINT_MACROS: [&str; 5] = ["dbg", "eprint", "eprintln", "print", "println"];

#[test]
fn libraries_have_no_command_line_code() {
    let mut reports = Vec::new();
    for folder in CRATES.iter().filter(|folder| **folder != "src") {
        for (module, text) in modules(folder) {
            reports
                .extend(command_line_words(&text).iter().map(|word| format!("{folder}/{}: {word}", module.join("/"))));
        }
    }
    assert!(reports.is_empty(), "this belongs in src:\n{}", reports.join("\n"));
}

#[test]
fn command_line_modules_have_no_cycles() {
    let found = cycles(&modules("src"), usize::MAX);
    assert!(found.is_empty(), "move what these modules share into a file of its own:\n{}", found.join("\n"));
}

#[test]
fn runtime_and_dataflow_have_few_modules() {
    for folder in ["runtime/src", "dataflow/src"] {
        let top_level = modules(folder).keys().filter(|module| module.len() == 1 && module[0] != "migrate").count();
        assert!(top_level <= MAX_TOP_LEVEL_MODULES, "{folder} has {top_level} top-level modules");
    }
}

#[test]
fn top_level_modules_have_no_cycles() {
    let of_crate = |folder: &&str| -> Vec<String> {
        cycles(&modules(folder), 1).iter().map(|import| format!("{folder}: {import}")).collect()
    };
    let found: Vec<String> = CRATES.iter().flat_map(of_crate).collect();
    assert!(found.is_empty(), "move what these modules share into the earlier one:\n{}", found.join("\n"));
}

#[test]
fn time_code_has_few_boolean_fields() {
    let mut fields = Vec::new();
    for text in TIME_FOLDERS.iter().flat_map(|folder| modules(folder).into_values()) {
        let is_boolean =
            |line: &&str| [": bool,", ": Option<bool>,", ": [bool; 2],"].iter().any(|end| line.ends_with(end));
        fields.extend(text.lines().filter(is_boolean).map(String::from));
    }
    assert!((1..=MAX_TIME_BOOLEANS).contains(&fields.len()), "use enums for some of these:\n{}", fields.join("\n"));
}

#[test]
fn operators_are_told_the_time() {
    for (module, text) in modules("dataflow/src/operators") {
        let is_wrapper = module == ["clocked"] || module.starts_with(&["watermark".into(), "per_key".into()]);
        let reads_header =
            |path: &[&str]| matches!(path, ["chunk" | "context", ".", field] if HEADER_FIELDS.contains(field));
        assert!(is_wrapper || !words(&text).windows(3).any(reads_header), "{} must use its Progress", module.join("/"));
    }
}

/// Returns the text of each module of a crate, without its tests.
fn modules(folder: &str) -> BTreeMap<ModulePath, String> {
    let mut found = BTreeMap::new();
    let mut folders = vec![(checkout().join(folder), ModulePath::new())];
    while let Some((folder, parent)) = folders.pop() {
        for entry in fs::read_dir(folder).expect("source directories are readable") {
            let path = entry.expect("source directories are readable").path();
            let mut module = parent.clone();
            match &*path.file_stem().unwrap_or_default().to_string_lossy() {
                name if name.ends_with("tests") => continue,
                "lib" | "mod" => {}
                name => module.push(name.into()),
            }
            if path.is_dir() {
                folders.push((path, module));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let mut text = fs::read_to_string(&path).expect("source files are readable");
                let tests = ["#[cfg(test)]\nmod tests {", "#[cfg(test)]\npub(crate) mod tests {"];
                text.truncate(tests.iter().find_map(|start| text.find(start)).unwrap_or(text.len()));
                found.insert(module, text);
            }
        }
    }
    found
}

fn words(text: &str) -> Vec<&str> {
    tokens(text).into_iter().map(|(word, _)| word).collect()
}

fn command_line_words(text: &str) -> Vec<&str> {
    let is_match =
        |pair: &[&str]| COMMAND_LINE_WORDS.contains(&pair[0]) || PRINT_MACROS.contains(&pair[0]) && pair[1] == "!";
    words(text).windows(2).filter(|pair| is_match(pair)).map(|pair| pair[0]).collect()
}

/// Adds the absolute paths of the path or `use` tree at the start of `words`, and returns the words after it.
fn read_paths<'w>(mut words: &'w [&'w str], mut path: ModulePath, paths: &mut Vec<ModulePath>) -> &'w [&'w str] {
    match words[0] {
        "{" => {
            while words[0] != "}" {
                let has_entry = matches!(words[0], "{" | ",") && words[1] != "}";
                words = if has_entry { read_paths(&words[1..], path.clone(), paths) } else { &words[1..] };
            }
            return &words[1..];
        }
        "crate" => path.clear(),
        "super" => _ = path.pop(),
        name => path.push(name.into()),
    }
    if let [_, ":", ":", rest @ ..] = words {
        return read_paths(rest, path, paths);
    }
    paths.push(path);
    &words[1..]
}

/// Returns the path behind each name that the crate's root imports or re-exports.
fn root_imports(modules: &BTreeMap<ModulePath, String>) -> BTreeMap<String, ModulePath> {
    let words = words(modules.get(&ModulePath::new()).map_or("", String::as_str));
    let mut imports = BTreeMap::new();
    for at in (0..words.len()).filter(|at| words[*at] == "use") {
        let mut paths = Vec::new();
        if let ["as", alias, ..] = read_paths(&words[at + 1..], ModulePath::new(), &mut paths) {
            imports.extend(paths.pop().map(|path| ((*alias).into(), path)));
        }
        imports.extend(paths.into_iter().filter_map(|path| Some((path.last()?.clone(), path))));
    }
    imports
}

/// Returns the imports that are part of a cycle among the top `levels`. A module depends on its submodules and on all that they
/// import.
fn cycles(modules: &BTreeMap<ModulePath, String>, levels: usize) -> Vec<String> {
    let root_imports = root_imports(modules);
    let mut edges = BTreeSet::new();
    for (module, text) in modules {
        let words = words(text);
        let mut paths = Vec::new();
        let mut rest = &words[..];
        while !rest.is_empty() {
            rest = match rest {
                ["crate" | "super", ":", ":", ..] => read_paths(rest, module.clone(), &mut paths),
                _ => &rest[1..],
            };
        }
        for mut path in paths {
            if !modules.contains_key(&path[..1])
                && let Some(imported) = root_imports.get(&path[0])
            {
                path.splice(..1, imported.iter().cloned());
                // It belongs to another crate.
                if !modules.contains_key(&path[..1]) {
                    continue;
                }
            }
            let shared = module.iter().zip(&path).take_while(|(one, other)| one == other).count();
            let (Some(from), true) = (module.get(..=shared), shared < levels) else { continue };
            if let Some(sibling) = path.get(..=shared).filter(|path| modules.contains_key(*path)) {
                edges.insert((from.join("::"), sibling.join("::")));
            } else {
                let parent = path[..shared].join("::");
                edges.extend([(from.join("::"), parent.clone()), (parent, from.join("::"))]);
            }
        }
    }
    let reaches = |start: &String, goal: &String| {
        let mut reached = BTreeSet::from([start]);
        while let Some((_, to)) = edges.iter().find(|(from, to)| reached.contains(from) && !reached.contains(to)) {
            reached.insert(to);
        }
        reached.contains(goal)
    };
    edges.iter().filter(|(from, to)| reaches(to, from)).map(|(from, to)| format!("{from} -> {to}")).collect()
}

#[test]
fn scanner_finds_violations() {
    assert_eq!(command_line_words("use clap::Args; // ExitCode\nprint(\"clap\"); println!();"), ["clap", "println"]);
    let modules = [
        ("a", ""),
        ("a/x", "use crate::{c as d, b::{self, B},};"),
        ("a/y", "use super::Shared;"),
        ("b", "pub(crate) fn f() { crate::a::y::g() }"),
        ("c", "// crate::a"),
    ];
    let modules = modules.map(|(path, text)| (path.split('/').map(String::from).collect(), text.into()));
    let modules = modules.into();
    assert_eq!(cycles(&modules, 2), ["a -> a::y", "a -> b", "a::y -> a", "b -> a"]);
    assert_eq!(cycles(&modules, 1), ["a -> b", "b -> a"]);
    let through_root =
        [("", "pub use a::A; pub use other::{x, y};"), ("a", "use crate::b::B;"), ("b", "use crate::{A, x};")];
    let module = |path: &str| path.split_terminator('/').map(String::from).collect();
    assert_eq!(cycles(&through_root.map(|(path, text)| (module(path), text.into())).into(), 1), ["a -> b", "b -> a"]);
}
