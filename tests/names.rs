//! Checks that type names are unique within each crate, so a search for a name finds one type.
//!
//! Scans the source text. Private types are included. Test code is not, nor the frozen copies of types in `migrate`.

use rarog_testkit::checkout;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Source folders of the crates.
pub(crate) const CRATES: [&str; 18] = [
    "connectors/kinds/src",
    "connectors/src",
    "control/api/src",
    "control/copies/src",
    "control/model/src",
    "control/src",
    "dataflow/columns/src",
    "dataflow/formats/src",
    "dataflow/kernels/src",
    "dataflow/src",
    "engine/src",
    "lang/plan/src",
    "lang/src",
    "python/src",
    "runtime/src",
    "server/src",
    "src",
    "ui/src",
];

/// Conventional names that may repeat: a module's error, and the private part of a shared type.
const IDIOMS: [&str; 2] = ["Error", "Inner"];

#[test]
fn type_names_are_unique_per_crate() {
    let mut shared = Vec::new();
    for folder in CRATES {
        let mut types: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let root = checkout().join(folder);
        assert!(root.is_dir(), "{folder} is no folder: has the crate moved?");
        read(&root, &mut types);
        let twice = types.into_iter().filter(|(name, locations)| locations.len() > 1 && !IDIOMS.contains(&&**name));
        shared.extend(twice.map(|(name, locations)| format!("{name}\n    {}", locations.join("\n    "))));
    }
    assert!(
        shared.is_empty(),
        "these names stand for several types of one crate. Say in each name what the thing is, with a noun of the domain \
         (`WaitingRecord` and `IndexEntry` for two types `Entry`), and rename its file and variables with it:\n{}",
        shared.join("\n")
    );
}

/// Collects the names and locations of all types under `folder`.
fn read(folder: &Path, types: &mut BTreeMap<String, Vec<String>>) {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a folder can be listed").path()).collect();
    paths.retain(|path| path.file_stem().is_none_or(|name| name != "migrate"));
    paths.sort();
    let mut tests = Vec::new();
    for path in paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "rs")) {
        let text = fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let found = declared(&text);
        tests.extend(found.tests.iter().map(|module| match module.strip_suffix(".rs") {
            Some(file) => path.with_file_name(file),
            None => children(path).join(module),
        }));
        if tests.iter().any(|test| path.with_extension("") == *test) {
            continue;
        }
        for (name, line) in found.types {
            types.entry(name).or_default().push(format!("{}:{line}", path.display()));
        }
    }
    // A `tests.rs` may sort before the file that declares it.
    for locations in types.values_mut() {
        locations.retain(|place| !tests.iter().any(|test| place.starts_with(&format!("{}.rs:", test.display()))));
    }
    types.retain(|_, locations| !locations.is_empty());
    for path in paths.iter().filter(|path| path.is_dir() && !tests.contains(path)) {
        read(path, types);
    }
}

/// Returns the directory of a file's submodules.
fn children(file: &Path) -> PathBuf {
    let is_root = file.file_stem().is_some_and(|name| ["mod", "lib", "main"].iter().any(|root| name == *root));
    if is_root { file.with_file_name("") } else { file.with_extension("") }
}

/// The declarations of a file.
#[derive(Debug, Default, PartialEq)]
struct Declared {
    /// Type names and their line numbers.
    types: Vec<(String, usize)>,
    /// Out-of-line test modules: their names, or their `#[path]` if given.
    tests: Vec<String>,
}

fn declared(text: &str) -> Declared {
    let tokens = tokens(text);
    let word = |at: usize| tokens.get(at).map_or("", |(word, _)| *word);
    let mut found = Declared::default();
    let mut at = 0;
    // For each open brace, whether it belongs to an `impl` or `trait`, where `type` declares an associated type.
    let mut open = Vec::new();
    let mut associated = false;
    while at < tokens.len() {
        match word(at) {
            "#" if (1..7).map(|ahead| word(at + ahead)).eq(["[", "cfg", "(", "test", ")", "]"]) => {
                let (end, module) = test_item(&word, at + 7, tokens.len());
                found.tests.extend(module.map(String::from));
                at = end;
            }
            "impl" | "trait" if open.last() != Some(&true) => associated = true,
            ";" => associated = false,
            "{" => open.push(std::mem::take(&mut associated)),
            "}" => _ = open.pop(),
            _ => {}
        }
        let declares = match word(at) {
            "struct" | "enum" | "trait" => true,
            "union" => word(at + 2) == "{",
            "type" => open.last() != Some(&true),
            _ => false,
        };
        let name = word(at + 1);
        if declares && name.starts_with(char::is_alphabetic) {
            found.types.push((name.to_string(), text[..tokens[at].1].lines().count()));
        }
        at += 1;
    }
    found
}

/// Returns the end of the item at `at`, and its name or path if it is an out-of-line module.
fn test_item<'t>(word: &dyn Fn(usize) -> &'t str, mut at: usize, end: usize) -> (usize, Option<&'t str>) {
    let mut depth = 0;
    let mut module = None;
    while at < end {
        match word(at) {
            "path" if depth == 1 && word(at + 1) == "=" => module = Some(word(at + 2).trim_matches('"')),
            "mod" if depth == 0 && word(at + 2) == ";" => module = module.or(Some(word(at + 1))),
            "{" | "(" | "[" => depth += 1,
            "}" if depth == 1 => return (at, None),
            "}" | ")" | "]" => depth -= 1,
            ";" if depth == 0 => return (at, module),
            _ => {}
        }
        at += 1;
    }
    (at, None)
}

/// Splits source into words, string literals and punctuation, with their offsets. Skips comments.
pub(crate) fn tokens(text: &str) -> Vec<(&str, usize)> {
    let mut tokens = Vec::new();
    let mut at = 0;
    while let Some(first) = text[at..].chars().next() {
        let rest = &text[at..];
        let word = rest.find(|ch: char| !ch.is_alphanumeric() && ch != '_').unwrap_or(rest.len());
        let length = match first {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            '/' if rest.starts_with("/*") => comment(rest),
            '"' => {
                let length = quoted(rest);
                tokens.push((&rest[..length], at));
                length
            }
            '\'' => char_or_lifetime(rest),
            _ if ["r", "br", "cr"].contains(&&rest[..word]) && rest[word..].starts_with(['"', '#']) => {
                word + raw(&rest[word..])
            }
            _ => {
                let length = if word == 0 { first.len_utf8() } else { word };
                if !first.is_whitespace() {
                    tokens.push((&rest[..length], at));
                }
                length
            }
        };
        at += length;
    }
    tokens
}

/// Returns the length of a possibly nested block comment.
fn comment(text: &str) -> usize {
    let mut depth = 0;
    for (at, _) in text.match_indices(['*', '/']) {
        match text.get(at..at + 2) {
            Some("/*") => depth += 1,
            Some("*/") if depth == 1 => return at + 2,
            Some("*/") => depth -= 1,
            _ => {}
        }
    }
    text.len()
}

/// Returns the length of a string literal.
fn quoted(text: &str) -> usize {
    let mut escaped = false;
    for (at, ch) in text.char_indices().skip(1) {
        match ch {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

/// Returns the length of a raw string from its first `#` or quote. `r#type` is an identifier.
fn raw(text: &str) -> usize {
    let hashes = text.len() - text.trim_start_matches('#').len();
    if !text[hashes..].starts_with('"') {
        return hashes;
    }
    let end = format!("\"{}", "#".repeat(hashes));
    text[hashes + 1..].find(&end).map_or(text.len(), |at| hashes + 1 + at + end.len())
}

/// Length of `'a'`, `'\n'` or `'a`.
fn char_or_lifetime(text: &str) -> usize {
    let mut chars = text.char_indices().skip(1);
    match (chars.next(), chars.next()) {
        (Some((_, '\\')), Some((at, ch))) => {
            let after = at + ch.len_utf8();
            text[after..].find('\'').map_or(text.len(), |quote| after + quote + 1)
        }
        (Some(_), Some((at, '\''))) => at + 1,
        _ => 1,
    }
}

#[test]
fn scanner_finds_only_type_declarations() {
    let text = r##"
        //! struct Comment;
        /* enum Outer { /* enum Nested */ } */
        pub(crate) struct One<'a>(&'a str);
        const TEXT: &str = "struct Text { \" }";
        const RAW: &str = r#"struct Raw "#;
        const LETTERS: [char; 3] = ['"', '\'', '{'];
        trait Two { type Associated; }
        impl Two for One<'_> { type Associated = (); fn f() { struct Three; } }
        type Four = One<'static>;
        #[cfg(test)]
        mod tests { struct Test { field: u8 } }
        #[cfg(test)]
        mod cases;
        #[cfg(test)]
        #[path = "one_tests.rs"]
        mod tests;
        macro_rules! five { ($name:ident) => { struct $name; } }
        enum Six {}
    "##;
    let found = declared(text);
    let names: Vec<&str> = found.types.iter().map(|(name, _)| &**name).collect();
    assert_eq!(names, ["One", "Two", "Three", "Four", "Six"]);
    assert_eq!(found.types[0].1, 4);
    assert_eq!(found.tests, ["cases", "one_tests.rs"]);
}
