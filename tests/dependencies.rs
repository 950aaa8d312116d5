//! Checks the dependencies between the crates, which determine what an edit rebuilds.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use toml::Table;

fn manifest(folder: &str) -> Table {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder).join("Cargo.toml");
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
