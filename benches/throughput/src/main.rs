//! Compares the throughput and CPU-seconds per million events of `rarog run` with a hand-written baseline (the anchor)
//! for the same job, in one run. Build rarog with `cargo build --profile dist --no-default-features`, then measure it
//! with `cargo run --profile dist -p rarog-bench --example rarog-bench`.
//!
//! CPU per event is the slope between two input sizes, which excludes startup: (median CPU at the larger size - median
//! CPU at the smaller) / difference of the sizes. A measurement is valid only if both programs produce the same rows.

mod anchor;
mod inputs;
mod measure;
mod options;
mod ratios;
mod report;
mod rows;
mod soak;
mod workloads;

use options::{Options, USAGE};

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let Err(message) = run(&words.iter().map(String::as_str).collect::<Vec<_>>()) {
        eprintln!("rarog-bench: {message}");
        std::process::exit(1);
    }
}

fn run(words: &[&str]) -> Result<(), String> {
    match words {
        [.., "-h" | "--help"] => println!("{USAGE}"),
        ["anchor", rest @ ..] => {
            let (flags, operands): (Vec<&str>, Vec<&str>) = rest.iter().partition(|word| **word == "--count");
            let [workload, file] = operands[..] else { return Err("expected: anchor WORKLOAD FILE [--count]".into()) };
            println!("{}", anchor::run(workloads::named(workload)?, file.as_ref(), !flags.is_empty())?);
        }
        ["ratios", rest @ ..] => {
            let (rarog, groups) = options::binary_and_names(rest)?;
            ratios::compare(&rarog, &groups)?;
        }
        ["soak", rest @ ..] => {
            let (rarog, operators) = options::binary_and_names(rest)?;
            soak::run(&rarog, &operators)?;
        }
        _ => report::compare(&Options::parse(words)?)?,
    }
    Ok(())
}
