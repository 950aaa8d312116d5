//! Checks that `cargo install --git` finds exactly one package to install.

use crate::cli::checkout;
use serde_json::Value;
use std::process::Command;

#[test]
fn only_root_package_has_binaries() {
    let mut command = Command::new(env!("CARGO"));
    let command = command.args(["metadata", "--no-deps", "--format-version", "1", "--offline"]).current_dir(checkout());
    let output = command.output().expect("cargo runs this test");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    let targets = |package: &Value| package["targets"].as_array().cloned().unwrap_or_default();
    let has_binary = |package: &&Value| targets(package).iter().any(|target| target["kind"][0] == "bin");
    let packages = metadata["packages"].as_array().expect("a workspace has packages");
    let names: Vec<&Value> = packages.iter().filter(has_binary).map(|package| &package["name"]).collect();
    assert_eq!(names, ["rarog"], "cargo install would ask which one is meant; make the others examples");
}
