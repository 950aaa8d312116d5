//! Finds out which tools are missing. libtest can only ignore a test at compile time.
//!
//! Every rerun rebuilds the tests, so this script watches only what could change its answer. It never watches a missing
//! path, which Cargo always considers changed. `./test` touches this file after it installs something.

use rarog_testkit::tools::{self, NO_SKIP, SYSTEM_DIRECTORIES, Tool};
use std::path::Path;

fn main() {
    for variable in ["RAROG_CACHE", "XDG_CACHE_HOME", "HOME"] {
        watch_variable(variable);
    }
    let mut missing = Vec::new();
    for tool in Tool::ALL {
        let Some(files) = tool.installed_files() else {
            missing.push(format!("{tool:?}"));
            continue;
        };
        for file in files {
            watch_path(&file);
            if is_only_on_path(&file) {
                watch_variable("PATH");
            }
        }
    }
    if !missing.is_empty() {
        watch_variable(NO_SKIP);
        watch_variable("PATH");
        // Cargo scans directories recursively, and other entries of the PATH may be large or contain build output.
        for directory in tools::search_path() {
            if directory.is_dir() && (directory.ends_with("bin") || directory.ends_with("sbin")) {
                watch_path(&directory);
            }
        }
    }
    if std::env::var_os(NO_SKIP).is_some() {
        missing.clear();
    }
    println!("cargo::rustc-env=MISSING_TOOLS={}", missing.join(" "));
}

fn is_only_on_path(file: &Path) -> bool {
    let is_in = |directory: &Path| file.parent() == Some(directory);
    !SYSTEM_DIRECTORIES.iter().any(|directory| is_in(directory.as_ref()))
        && tools::search_path().iter().any(|directory| is_in(directory))
}

fn watch_variable(name: &str) {
    println!("cargo::rerun-if-env-changed={name}");
}

fn watch_path(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}
