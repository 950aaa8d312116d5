//! Measures the resident memory of pipelines with the same table. Each case runs in its own process.

use crate::CHUNK;
use crate::lookups::{device_line, name, program};
use crate::pipeline::{Pipeline, thread};
use std::process::Command;

const ROWS: usize = 100_000;
/// The first argument of a child process.
pub const CHILD: &str = "resident";

fn resident_mb() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this is Linux");
    let kb =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<f64>().ok());
    kb.expect("VmRSS is present") * 1024.0 / 1e6
}

pub fn child([pipelines, groups]: [usize; 2]) {
    let before = resident_mb();
    let thread = thread();
    let mut all: Vec<_> =
        (0..pipelines).map(|number| Pipeline::start(&thread, number % groups, &program("str"))).collect();
    for pipeline in &mut all {
        let line = |device| device_line(name(device), device);
        for first in (0..ROWS).step_by(CHUNK) {
            pipeline.feed((first..ROWS).take(CHUNK).map(line));
        }
        let reading = format!(r#"{{"type":"Reading","id":"{}","celsius":100}}"#, name(ROWS - 1));
        assert_eq!(pipeline.feed([reading].into_iter()), 1);
    }
    println!("| {pipelines} | {groups} | {:.0} |", resident_mb() - before);
}

pub fn measure() {
    println!("\n| pipelines with {ROWS} rows | in groups | MB |\n|---|---|---|");
    for case in [["1", "1"], ["100", "1"], ["100", "100"]] {
        let status = Command::new(std::env::current_exe().expect("it is a file")).arg(CHILD).args(case).status();
        assert!(status.expect("it starts").success());
    }
}
