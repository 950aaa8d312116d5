//! Runs the seeds of an area and reports failures.

use crate::definitions::case::{Case, Verdict};
use crate::definitions::engine::Setting;
use crate::definitions::generate::{self, Area};
use crate::definitions::shrink::shrink;
use crate::definitions::text::vpl;
use rarog_lang::input_end::InputEnd;
use rarog_testkit::random;
use std::fs;
use std::ops::Range;
use std::path::Path;

pub use rarog_testkit::random::SEED;

/// The run stops after this many failing seeds.
const MAX_FAILURES: usize = 3;
/// At most one in this many programs may be too expensive for the reference model.
const MIN_PASSES_PER_SKIP: usize = 500;
/// With other seeds than the default ones, this many more may be too expensive by chance.
const CHANCE_SKIPS: usize = 3;

/// Returns the seeds of `programs` programs, unless the environment overrides them.
pub fn seeds(programs: u64) -> Range<u64> {
    random::seeds(0..programs, "RAROG_PROGRAMS")
}

/// Checks `programs` programs of an area, unless the environment overrides the seeds.
pub fn area(area: Area, programs: u64) {
    let seeds = seeds(programs);
    let chance_skips = if seeds.start > 0 && seeds.end - seeds.start > 1 { CHANCE_SKIPS } else { 0 };
    let mut agreed = 0;
    let mut unsupported = 0;
    let mut too_long = 0;
    let mut failed = Vec::new();
    for seed in seeds {
        let case = generate::case(area, seed);
        let settings = generate::settings(seed);
        match case.check(&settings) {
            Verdict::Agrees => agreed += 1,
            Verdict::Unsupported => unsupported += 1,
            Verdict::TooLong => too_long += 1,
            Verdict::Differs(message) if failed.len() < MAX_FAILURES => failed.push((seed, case, settings, message)),
            Verdict::Differs(_) => break,
        }
    }
    let shown: Vec<String> =
        failed.iter().map(|(seed, case, settings, message)| fail(area, *seed, case, settings, message)).collect();
    assert!(failed.is_empty(), "{}", shown.join("\n"));
    assert_eq!(unsupported, 0, "{area:?}: programs were rejected as unsupported");
    assert!(
        too_long <= agreed / MIN_PASSES_PER_SKIP + chance_skips,
        "{area:?}: the definition takes too long for {too_long} programs"
    );
    println!("{area:?}: {agreed} programs agree, {too_long} are too expensive for the model");
}

/// Shrinks the case, saves it as a golden case, and returns a report with the command to reproduce it.
fn fail(area: Area, seed: u64, case: &Case, settings: &[Setting], message: &str) -> String {
    let small = shrink(case, settings);
    let name = format!("{area:?}-{seed}").to_lowercase();
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("definitions").join(&name);
    let (outputs, late) = small.expected(InputEnd::Close).expect("the model has evaluated this case");
    let lines = small.format.lines(&small.events);
    let mut files = vec![
        ("program.vpl", vpl(&small.program)),
        (small.format.file(), lines),
        ("expected.jsonl", outputs),
        ("about.txt", format!("what seed {seed} of {area:?} found\n")),
    ];
    if late > 0 {
        files.push(("expected_dead.jsonl", format!("{{\"reason\": \"late\", \"count\": {late}}}\n")));
    }
    let written = fs::create_dir_all(&folder)
        .and_then(|()| files.iter().try_for_each(|(file, text)| fs::write(folder.join(file), text)));
    let written = written.map_or_else(|error| format!("not written: {error}"), |()| folder.display().to_string());
    let shown: String = files.iter().map(|(file, text)| format!("--- {file}\n{text}")).collect();
    let now = match small.check(settings) {
        Verdict::Differs(message) => message,
        _ => "the shrunk case is flaky".into(),
    };
    format!(
        "the engine and the definition differ for seed {seed}: {message}\n\
         Again: {SEED}={seed} ./test definitions::{}\n\
         Shrunk ({written}): {now}\n{shown}",
        format!("{area:?}").to_lowercase()
    )
}
