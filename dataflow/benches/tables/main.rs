//! Tables and views, each beside what else could do their work: `cargo bench -p rarog-dataflow --bench tables`, with the names of
//! parts if only some are wanted. All that are compared have to give the same answer. Events are decoded before the time is taken.

mod corrections;
mod lookups;
mod memory;
mod pipeline;
mod views;

use std::time::Instant;

/// That of the binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Records of a chunk, as in live runs.
const CHUNK: usize = 8192;

const PARTS: [(&str, fn()); 4] = [
    ("lookups", lookups::measure),
    ("memory", memory::measure),
    ("views", views::measure),
    ("corrections", corrections::measure),
];

/// A number below a bound that looks random.
fn scattered(number: usize, bound: usize) -> usize {
    (rarog_lang::hash::hash128(&number.to_le_bytes()).0 % bound as u64) as usize
}

/// The seconds that something takes, and its answer.
fn timed<T>(work: impl FnOnce() -> T) -> (f64, T) {
    let began = Instant::now();
    let answer = work();
    (began.elapsed().as_secs_f64(), answer)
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
