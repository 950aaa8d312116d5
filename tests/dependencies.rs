//! Checks the dependencies between the crates, which determine what an edit rebuilds, and that `cargo install --git`
//! finds exactly one package to install.

use rarog_testkit::{Scratch, checkout};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use toml::Table;

fn manifest(folder: &str) -> Table {
    let path = checkout().join(folder).join("Cargo.toml");
    fs::read_to_string(path).unwrap().parse().unwrap()
}

/// Returns the dependencies of the library in `folder`, directly or through other crates of the workspace.
fn dependencies(folder: &str) -> BTreeSet<String> {
    let root = manifest(".");
    let own = manifest(folder);
    let mut found = BTreeSet::new();
    let sections = ["dependencies", "build-dependencies"].into_iter().filter_map(|name| own.get(name)?.as_table());
    for name in sections.flat_map(Table::keys) {
        found.insert(name.clone());
        if name.starts_with("rarog-") {
            found.extend(dependencies(root["workspace"]["dependencies"][name]["path"].as_str().unwrap()));
        }
    }
    found
}

#[test]
fn running_a_plan_does_not_depend_on_the_compiler() {
    for folder in ["dataflow", "runtime", "connectors"] {
        let found = dependencies(folder);
        assert!(found.contains("rarog-connector-kinds"), "{folder}: {found:?}");
        assert!(!found.contains("rarog-lang"), "an edit in the checker would rebuild {folder}; use rarog-plan");
    }
}

#[test]
fn formats_know_no_operator() {
    let found = dependencies("dataflow/formats");
    assert!(found.contains("rarog-columns"), "{found:?}");
    assert!(!found.contains("rarog-dataflow") && !found.contains("timely"), "{found:?}");
}

#[test]
fn connector_declarations_have_no_dependencies() {
    assert_eq!(dependencies("connectors/kinds"), BTreeSet::new());
}

#[test]
fn test_kit_depends_on_no_product_crate() {
    assert_eq!(dependencies("tests/kit").iter().find(|name| name.starts_with("rarog")), None);
}

#[test]
fn control_plane_links_no_dataflow_or_broker_client() {
    let found = dependencies("control");
    assert!(!found.contains("timely") && !found.contains("rarog-connectors"), "{found:?}");
}

#[test]
fn pages_know_only_the_api() {
    let found = dependencies("ui");
    assert!(found.contains("rarog-api") && !found.contains("rarog-control"), "{found:?}");
}

/// Returns the manifests in and below a folder, except in hidden folders and build directories.
fn manifests(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        if entry.file_name() == "Cargo.toml" {
            found.push(entry.path());
        } else if entry.file_type().unwrap().is_dir() && !is_hidden && !entry.path().join("CACHEDIR.TAG").exists() {
            found.extend(manifests(&entry.path()));
        }
    }
    found
}

/// Returns the packages of a repository that have a binary. Like `cargo install --git`, it reads every manifest, also
/// those outside the workspace.
fn packages_with_binaries(repository: &Path) -> Vec<String> {
    let mut names = BTreeSet::new();
    for manifest in manifests(repository) {
        let describe = ["metadata", "--no-deps", "--format-version=1", "--offline", "--manifest-path"];
        let output = Command::new(env!("CARGO")).args(describe).arg(manifest).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
        for package in metadata["packages"].as_array().unwrap() {
            if package["targets"].as_array().unwrap().iter().any(|target| target["kind"][0] == "bin") {
                names.insert(package["name"].as_str().unwrap().to_owned());
            }
        }
    }
    names.into_iter().collect()
}

#[test]
fn only_root_package_has_binaries() {
    let names = packages_with_binaries(checkout());
    assert_eq!(names, ["rarog"], "`cargo install --git` would ask which one is meant; make the others examples");
}

#[test]
fn binaries_outside_the_workspace_are_counted() {
    let repository = Scratch::new("binaries");
    for (name, source, targets) in [
        ("declared", "tool.rs", "[[bin]]\nname = 'tool'\npath = 'tool.rs'"),
        ("example", "examples/tool.rs", ""),
        ("folder", "src/bin/tool.rs", ""),
        ("main", "src/main.rs", ""),
    ] {
        let package = repository.join(name);
        fs::create_dir_all(package.join(source).parent().unwrap()).unwrap();
        fs::write(package.join(source), "fn main() {}").unwrap();
        let manifest = format!("[workspace]\n[package]\nname = '{name}'\nedition = '2024'\n{targets}");
        fs::write(package.join("Cargo.toml"), manifest).unwrap();
    }
    assert_eq!(packages_with_binaries(&repository), ["declared", "folder", "main"]);
}
