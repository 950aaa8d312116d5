//! The structure of the manual: links, the table of contents and generated pages.

use crate::cli::{checkout, rarog, rarog_with};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

const GENERATED: &str = "<!-- Generated from";

/// Lists the files below a directory, except build products and data that tests must not change.
fn files(directory: &Path) -> Vec<PathBuf> {
    let skipped = [".git", "target", "results", "node_modules", "docker/dist", "tests/stored"];
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("the directory exists") {
        let path = entry.expect("the directory is readable").path();
        if !path.is_dir() {
            found.push(path);
        } else if !skipped.iter().any(|name| path.ends_with(name)) {
            found.extend(files(&path));
        }
    }
    found.sort();
    found
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Lists the Markdown files below a directory of the checkout.
pub fn pages(directory: &str) -> Vec<PathBuf> {
    files(&checkout().join(directory)).into_iter().filter(|path| is_markdown(path)).collect()
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).expect("the page is readable")
}

pub fn is_generated(page: &Path) -> bool {
    read(page).starts_with(GENERATED)
}

/// Compares a generated page with its expected content, or rewrites it with `BLESS=1`.
pub fn check_generated(page: &str, source: &str, content: &str) {
    let path = checkout().join(page);
    let expected = format!("{GENERATED} {source} by the tests, with BLESS=1. Do not edit. -->\n\n{content}");
    if std::env::var_os("BLESS").is_some_and(|value| value == "1") {
        fs::write(&path, &expected).expect("the page is writable");
    }
    assert!(read(&path) == expected, "{page} is out of date; run this test with BLESS=1");
}

fn without_code_blocks(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

/// Returns the id that GitHub and mdBook give a heading.
pub fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

fn anchors(text: &str) -> Vec<String> {
    let prose = without_code_blocks(text);
    prose.lines().filter_map(|line| Some(anchor(line.strip_prefix('#')?.split_once(' ')?.1))).collect()
}

/// Returns the targets of local links and images.
fn links(text: &str) -> Vec<String> {
    let prose = without_code_blocks(text);
    let mut targets = Vec::new();
    for opening in ["](", " src=\"", " srcset=\""] {
        targets.extend(prose.split(opening).skip(1).filter_map(|rest| rest.split([')', '"']).next()));
    }
    targets.into_iter().filter(|target| !target.contains("://")).map(String::from).collect()
}

/// Returns the file that a link refers to, if both the file and the anchor exist.
fn resolve(page: &Path, link: &str) -> Option<PathBuf> {
    let (path, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { page.to_owned() } else { page.parent()?.join(path) };
    let target = target.canonicalize().ok()?;
    (fragment.is_empty() || anchors(&read(&target)).iter().any(|anchor| anchor == fragment)).then_some(target)
}

/// Returns the words that name a Markdown file, with their anchors. Links are left out: in source files, they are part of
/// generated pages and are checked there.
fn page_references(text: &str) -> Vec<&str> {
    let parts = text.split("](").enumerate();
    let unlinked = parts.map(|(index, part)| part.split_once(')').filter(|_| index > 0).map_or(part, |(_, rest)| rest));
    let words = unlinked.flat_map(|part| part.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c)));
    let is_page =
        |word: &&str| !word.starts_with("//") && word.split('#').next().is_some_and(|path| is_markdown(path.as_ref()));
    words.map(|word| word.trim_end_matches('.')).filter(is_page).collect()
}

#[test]
fn links_resolve() {
    let docs = checkout().join("docs");
    let site = docs.canonicalize().expect("the manual exists");
    // The site has only what is in `docs`, and mdBook renames its README without updating links.
    let is_on_site = |target: &Path| target.starts_with(&site) && target.is_file() && !target.ends_with("README.md");
    let mut broken = Vec::new();
    for page in pages("") {
        let is_site_page = page.starts_with(&docs) && !page.ends_with("docs/SUMMARY.md");
        for link in links(&read(&page)) {
            if !resolve(&page, &link).is_some_and(|target| !is_site_page || is_on_site(&target)) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Covers diagnostics, help texts, comments and scripts. A path is relative to the checkout or to its file.
#[test]
fn references_in_source_files_resolve() {
    let root = checkout().join("README.md");
    let mut broken = Vec::new();
    for file in files(checkout()).iter().filter(|file| !is_markdown(file)) {
        let text = fs::read_to_string(file).ok().filter(|text| text.contains(".md")).unwrap_or_default();
        for reference in page_references(&text) {
            if resolve(&root, reference).or_else(|| resolve(file, reference)).is_none() {
                broken.push(format!("{}: {reference}", file.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn link_check_detects_missing_files_and_anchors() {
    let page = checkout().join("README.md");
    let text = "[a](#limits) [b](#missing) [c](https://example.org) <img src=\"missing.png\">\n```\n[d](code)\n```";
    let broken: Vec<String> = links(text).into_iter().filter(|link| resolve(&page, link).is_none()).collect();
    assert_eq!(broken, ["#missing", "missing.png"]);
    assert_eq!(page_references("[a](CONTRIBUTING.md); see README.md#limits."), ["README.md#limits"]);
}

#[test]
fn summary_lists_every_page() {
    let summary = checkout().join("docs/SUMMARY.md");
    let listed: BTreeSet<PathBuf> = links(&read(&summary)).iter().map(|link| summary.with_file_name(link)).collect();
    for page in pages("docs") {
        assert!(page == summary || listed.contains(&page), "add {} to docs/SUMMARY.md", page.display());
    }
}

#[test]
fn connector_pages_have_the_standard_sections_and_a_valid_example() {
    let is_shared = |page: &Path| {
        ["overview", "formats", "csv", "schemas", "parquet", "tables"]
            .iter()
            .any(|name| page.with_extension("").ends_with(name))
    };
    for page in pages("docs/connectors").iter().filter(|page| !is_shared(page)) {
        let text = read(page);
        let sections: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("## ")).collect();
        assert!(matches!(sections[..], ["Example", "Parameters", .., "Delivery", "Limits"]), "{page:?}: {sections:?}");
        let (_, example) = text.split("```").nth(1).and_then(|block| block.split_once('\n')).expect("an example");
        rarog_with(&["check", "-"], example).exits(0);
    }
}

#[test]
fn command_page_is_up_to_date() {
    let help = rarog(&["--help"]).exits(0).stdout;
    let mut page = String::from("# Commands\n\n`rarog COMMAND --help` lists the options of a command, with examples. ");
    page += "See also the [command-line conventions](cli.md).\n";
    let groups = help.split("\n\n").filter_map(|paragraph| paragraph.split_once(":\n"));
    for (heading, commands) in groups.take_while(|(heading, _)| *heading != "Options") {
        page += &format!("\n## {heading}\n\n| command | purpose |\n|---|---|\n");
        for (name, purpose) in commands.lines().filter_map(|line| line.trim().split_once(' ')) {
            page += &format!("| `rarog {name}` | {} |\n", purpose.trim());
        }
    }
    check_generated("docs/reference/commands.md", "the help text", &page);
}
