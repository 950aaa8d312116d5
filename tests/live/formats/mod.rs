//! Payload formats against independent implementations, and over real connectors.

mod binary;
#[cfg(feature = "parquet")]
mod columnar;
mod files;
mod guesses;
mod http;
mod influx;
#[cfg(feature = "parquet")]
mod lakes;
mod mqtt;
mod packed;
mod paths;
pub mod round_trips;
mod schemas;
mod sparkplug;
mod stores;

use super::directory::{Directory, TIMEOUT, data, json_lines, stop, wait_for_data, with_broker};
use rarog_testkit::in_checkout;
use rarog_testkit::tools::{SYSTEM_PYTHON, Tool};

/// Evaluates Python expressions in `peer.py`.
fn python(expressions: &[&str]) -> Vec<String> {
    script("peer.py", expressions)
}

/// Returns the lines that a Python script prints.
fn script(name: &str, arguments: &[&str]) -> Vec<String> {
    let output = Tool::PythonCodecs
        .command(SYSTEM_PYTHON)
        .arg(in_checkout(&format!("tests/live/formats/{name}")))
        .args(arguments)
        .output();
    let output = output.expect("Debian's Python is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(String::from).collect()
}

fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits")).collect()
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the program of a section in docs/guides/devices.md, with each of its addresses replaced.
fn documented(heading: &str, addresses: &[(&str, &str)]) -> String {
    let page = include_str!("../../../docs/guides/devices.md");
    let section = page.split_once(&format!("\n## {heading}\n")).expect("the section exists").1;
    let program = section.split("```").nth(1).and_then(|block| block.strip_prefix("vpl\n")).expect("it has a program");
    let program = addresses.iter().fold(program.to_owned(), |program, (shown, local)| program.replace(shown, local));
    let mut connectors = program.lines().filter(|line| line.starts_with("connector"));
    assert!(connectors.all(|line| line.contains("127.0.0.1")), "a connector is not local:\n{program}");
    program
}
