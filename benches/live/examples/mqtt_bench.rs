//! Measures broker-to-broker throughput and latency, alternating with a bare client as the baseline.
//!
//! ```text
//! cargo build --release && cargo run --release -p rarog-bench-live --example mqtt_bench -- rate [--events N] [--rounds N]
//! cargo build --release && cargo run --release -p rarog-bench-live --example mqtt_bench -- latency [--seconds N] [--rate N]
//! cargo build --release && cargo run --release -p rarog-bench-live --example mqtt_bench -- once [the same options]
//! ```
//!
//! - `rate`: each contestant takes over a persistent session with a backlog, forwards the half of the readings above 50
//!   degrees at QoS 1, and acknowledges each reading manually. The rate is the event count divided by the time from
//!   first to last output.
//! - `latency`: readings at a steady rate, timestamped by the process that receives the outputs.
//! - `once`: both, for `rarog run` without checkpoints, with them, and with `delivery: "exactly_once"`.

use rarog_bench_live::{Contestant, latency, rate};

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |name: &str, default: usize| {
        let at = arguments.iter().position(|argument| argument == name);
        at.and_then(|at| arguments.get(at + 1)).and_then(|text| text.parse().ok()).unwrap_or(default)
    };
    let print_latency = |contestant| {
        let latency = latency::measure(contestant, number("--seconds", 20), number("--rate", 1000));
        println!("{contestant:?}: {}", latency.expect("the broker delivers all outputs"));
    };
    match arguments.first().map(String::as_str) {
        Some("latency") => {
            for contestant in [Contestant::Bare, Contestant::Rarog] {
                print_latency(contestant);
            }
        }
        Some("once") => {
            let contestants = [Contestant::Rarog, Contestant::Checkpoints, Contestant::ExactlyOnce];
            for contestant in contestants {
                print_latency(contestant);
            }
            rate::compare(&contestants, number("--events", 200_000), number("--rounds", 3));
        }
        _ => {
            let contestants = [Contestant::Bare, Contestant::Rarog];
            rate::compare(&contestants, number("--events", 200_000), number("--rounds", 3));
        }
    }
}
