//! The libFuzzer entry point: `RAROG_TARGET=csv rarog-fuzz FOLDER`. `run.sh` builds it with coverage instrumentation.
#![no_main]

use libfuzzer_sys::fuzz_target;
use rarog_fuzz::allocation::CountingAllocator;
use rarog_fuzz::{Target, targets};
use std::sync::LazyLock;
use std::{env, fs};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("RAROG_TARGET").expect("RAROG_TARGET says which target");
    targets::named(&name).unwrap_or_else(|| panic!("there is no target {name}"))
});

/// Writes the target's seed corpus to `folder` and its dictionary next to it.
fn write_seeds(folder: &str) {
    fs::create_dir_all(folder).expect("RAROG_SEED_FOLDER can be written");
    for (number, seed) in (TARGET.seeds)().iter().enumerate() {
        fs::write(format!("{folder}/seed-{number}"), seed).expect("RAROG_SEED_FOLDER can be written");
    }
    let quoted =
        |word: &&str| format!("\"{}\"\n", word.bytes().map(|byte| format!("\\x{byte:02x}")).collect::<String>());
    let words: String = TARGET.words.iter().map(quoted).collect();
    fs::write(format!("{folder}.words"), words).expect("RAROG_SEED_FOLDER can be written");
}

fuzz_target!(
    init: if let Ok(folder) = env::var("RAROG_SEED_FOLDER") {
        write_seeds(&folder);
    },
    |input: &[u8]| TARGET.check(input)
);
