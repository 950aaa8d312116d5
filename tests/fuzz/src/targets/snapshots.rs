//! Snapshots of sessions, as they are and with valid checksums.

use crate::{MemoryLimit, Target, file};
use rarog_engine::{Error, Options, Output, Program};
use serde_json::Value;
use std::sync::LazyLock;

/// The magic bytes and the format.
const PREFIX_BYTES: usize = 12;

pub static SNAPSHOTS: Target = Target {
    name: "snapshots",
    seeds: || vec![file("tests/stored/0.4.0/snapshots/operators.snapshot")],
    words: &["rarogss\n", "\"parts\":[", "\"length\":", "\"next_chunk\":", "\"highest\":", "null", "{", "}", ",", "\n"],
    memory: MemoryLimit { base: 16 << 20, per_byte: 256 },
    run: |input| {
        for bytes in [Some(input.to_vec()), fix_checksums(input)].into_iter().flatten() {
            // Only a panic is a failure.
            _ = resume(&bytes);
        }
    },
};

static PROGRAM: LazyLock<Program> = LazyLock::new(|| {
    let text = file("tests/stored/operators.vpl");
    Program::compile(String::from_utf8_lossy(&text), &Options::default()).expect("it compiles")
});

fn fix_checksums(input: &[u8]) -> Option<Vec<u8>> {
    let mut sections = input.get(PREFIX_BYTES + 4..)?.splitn(2, |byte| *byte == b'\n');
    let mut header: Value = serde_json::from_slice(sections.next()?).ok()?;
    let states = sections.next()?;
    let mut rest = states;
    for operator in header.get_mut("operators")?.as_array_mut()? {
        for part in operator.get_mut("parts")?.as_array_mut()? {
            let content = rest.split_off(..rest.len().min(part.get("length")?.as_u64()? as usize))?;
            part["length"] = content.len().into();
            part["crc"] = crc32fast::hash(content).into();
        }
    }
    let header = header.to_string().into_bytes();
    let crc = crc32fast::hash(&header).to_le_bytes();
    Some([&input[..PREFIX_BYTES], &crc, &header, b"\n", &states[..states.len() - rest.len()]].concat())
}

fn resume(bytes: &[u8]) -> Result<Output, Error> {
    // Panics are counted by thread name.
    let builder = PROGRAM.session().thread_name(std::thread::current().name().unwrap_or_default());
    let mut session = builder.restore(bytes).allow_state_loss(true).start()?;
    let input = file("tests/stored/input.jsonl");
    session.push_json("", &input[input.len() / 2..])?;
    session.finish()
}
