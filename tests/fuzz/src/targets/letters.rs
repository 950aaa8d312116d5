//! The dead-letter journal, with an arbitrary segment file.

use crate::{MemoryLimit, Target, file};
use rarog::cluster::executor::DeadLetterFolders;
use rarog_control::worker::letters::{Letter, Selection};
use rarog_model::ids::Uuid;
use rarog_testkit::Scratch;
use std::fs;

const STORED: &str =
    "tests/stored/cluster/worker/dead-letters/a3b87b99-40ad-89b8-8057-799d01d50b5c/00001797741861102704.jsonl";

/// Directory size limit, large enough for several maximum-size segments.
const LIMIT_BYTES: u64 = 64 << 20;

/// A segment of dead letters.
pub static DEAD_LETTERS: Target = Target {
    name: "dead-letters",
    seeds: || vec![file(STORED)],
    words: &[
        "\n",
        "{",
        "}",
        "\"",
        "\"id\":",
        "\"id\":18446744073709551615,",
        "\"reason\":\"late\",",
        "null",
        "\"raw_hex\":\"0\"",
        "\\u0000",
    ],
    memory: MemoryLimit { base: 1 << 20, per_byte: 64 },
    run,
};

fn run(input: &[u8]) {
    let scratch = Scratch::new("fuzz");
    let folder = scratch.join("fuzz");
    let pipeline = Uuid::from_u128(7);
    let of_pipeline = folder.join(pipeline.to_string());
    fs::create_dir_all(&of_pipeline).expect("the folder of temporary files can be written");
    fs::write(of_pipeline.join("00000000000000000001.jsonl"), input).expect("there is room");
    let dead_letters = DeadLetterFolders::new(folder.clone(), LIMIT_BYTES).of(pipeline);
    let all = Selection::default();
    let found = dead_letters.find(&all).expect("invalid lines are skipped");
    dead_letters.add(Letter { reason: "late".into(), raw: "new".into(), ..Letter::default() });
    dead_letters.flush().expect("appending works after any content");
    let more = dead_letters.find(&all).expect("it can still be read");
    assert_eq!(more.total, found.total + 1);
    assert_eq!(more.entries.last().map(|letter| &*letter.raw), Some("new"));
    assert_eq!(dead_letters.clear(&all).expect("they can be cleared"), more.total);
}
