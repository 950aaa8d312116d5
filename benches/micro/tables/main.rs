//! Compares tables and views with alternatives: `cargo bench -p rarog-bench-micro --bench tables`. Optional arguments
//! select the parts to run. All implementations must return the same result. Events are decoded before timing starts.

mod corrections;
mod lookups;
mod memory;
mod pipeline;
mod views;

use std::time::Instant;

/// The same allocator as in the rarog binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Records per chunk, as in live runs.
const CHUNK: usize = 8192;

const PARTS: [(&str, fn()); 4] = [
    ("lookups", lookups::measure),
    ("memory", memory::measure),
    ("views", views::measure),
    ("corrections", corrections::measure),
];

/// Returns a pseudo-random number below `bound`.
fn scattered(number: usize, bound: usize) -> usize {
    (rarog_lang::hash::hash128(&number.to_le_bytes()).0 % bound as u64) as usize
}

/// Runs `work` and returns the elapsed seconds and its result.
fn timed<T>(work: impl FnOnce() -> T) -> (f64, T) {
    let began = Instant::now();
    let result = work();
    (began.elapsed().as_secs_f64(), result)
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    match &arguments[..] {
        [word, pipelines, groups] if word == memory::CHILD => {
            memory::child([pipelines, groups].map(|text| text.parse().expect("it is a number")))
        }
        names => {
            for (_, measure) in
                PARTS.iter().filter(|(name, _)| names.is_empty() || names.iter().any(|wanted| wanted == name))
            {
                measure();
            }
        }
    }
}
