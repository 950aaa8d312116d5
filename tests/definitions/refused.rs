//! An unsupported operator in a random program is the only error that it adds.

use crate::definitions::generate::{self, Area};
use crate::definitions::run::{SEED, seeds};
use crate::definitions::text::vpl;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_testkit::Random;

pub fn all(programs: u64) {
    for seed in seeds(programs) {
        let area = [Area::Windows, Area::Joins, Area::Sequences][(seed % 3) as usize];
        let mut text = vpl(&generate::case(area, seed).program);
        let places: Vec<usize> = text.match_indices("    .emit").map(|(place, _)| place).collect();
        if places.is_empty() {
            continue;
        }
        let errors = |text: &str| {
            let diagnostics = compile(text, &CompileOptions::default()).diagnostics;
            Vec::from_iter(diagnostics.into_iter().map(|problem| problem.code).filter(|code| code.starts_with('E')))
        };
        let refusals = errors(&text);
        text.insert_str(Random::scrambled(seed).pick(&places), "    .map(x)\n");
        let mut added = errors(&text);
        added.retain(|code| !refusals.contains(code));
        assert_eq!(added, ["E0901"], "{SEED}={seed}\n{text}");
    }
}
