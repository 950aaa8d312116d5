//! Differential tests against the reference decoder, with arbitrary documents, fixed-shape producers and mutated bytes.
//! Lines are decoded in chunks, where templates apply, and individually, where they do not.

use super::plans::{TestInput, lines, messages, plan};
use super::reference::{Outcome, alike, maps_alike, outcome, times_alike, types};
use crate::decode::DecodedChunk;
use crate::decode::Decoder;
use rarog_columns::batch::{Chunk, Rows, phase};
use rarog_columns::column::Column;
use rarog_plan::eval::access;
use rarog_plan::plan::{TimeNotation, TimeUnit};
use rarog_plan::value::{Type, Value};
use rarog_testkit::random::{Random, first_seed, setting};

const KEYS: [&str; 12] = [
    "a",
    "b",
    "c",
    "some_longer_name",
    "a key of twenty bytes or more",
    "at",
    "ts",
    "timestamp",
    "@timestamp",
    "data",
    "type",
    "x\\u0061",
];
const TEXTS: [&str; 19] = [
    "",
    "s0473",
    "plain text of some length, over sixteen bytes",
    "é☃🙂",
    "a\\nb",
    "\\\"",
    "\\u00e9\\ud83d\\ude42",
    "5s",
    "-2m",
    "1500ms",
    "2026-01-01T00:00:00.000Z",
    "1970-01-01T00:00:00+00:00",
    "2024-01-15T10:00:59",
    "A",
    "\\ud800",
    "tab\there",
    "2024-01-15 10:00:59 +0100",
    "1675439271.5",
    "\\u0031675439271",
];
const NUMBERS: [&str; 21] = [
    "0",
    "0.0",
    "1",
    "-17",
    "62.85",
    "5.0",
    "1e3",
    "-1.5E-3",
    "1767225600000",
    "1675439271",
    "9223372036854775807",
    "9223372036854775808",
    "-9223372036854775808",
    "-9223372036854775809",
    "123456789.123456789",
    "0.1",
    "12345678",
    "1234567.8",
    "01",
    "1.",
    "-",
];

fn random_number(random: &mut Random) -> String {
    match random.below(4) {
        0 => random.pick(&NUMBERS).to_string(),
        1 => (random.below(1 << 20) as i64 - 1000).to_string(),
        2 => (random.below(100_000) as f64 / 100.0).to_string(),
        _ => {
            let digits = 1 + random.below(20);
            let mut text: String = (0..digits).map(|_| char::from(b'1' + random.below(9) as u8)).collect();
            if random.once_in(2) {
                text.insert(1 + random.below(text.len()), '.');
                text.push('7');
            }
            text
        }
    }
}

fn random_value(random: &mut Random, depth: usize) -> String {
    match random.below(if depth > 3 { 6 } else { 11 }) {
        0 => random.pick(&["true", "false", "null"]).to_string(),
        1 | 2 => random_number(random),
        3..=5 => format!("\"{}\"", random.pick(&TEXTS)),
        6 | 7 => {
            let items: Vec<String> = (0..random.below(4)).map(|_| random_value(random, depth + 1)).collect();
            format!("[{}]", items.join(","))
        }
        _ => {
            let entries: Vec<String> = (0..random.below(5)).map(|_| random_entry(random, depth + 1)).collect();
            format!("{{{}}}", entries.join(", "))
        }
    }
}

fn random_entry(random: &mut Random, depth: usize) -> String {
    let keys = if random.once_in(2) { &KEYS[..3] } else { &KEYS };
    format!("\"{}\":{}", random.pick(keys), random_value(random, depth))
}

fn random_inputs(random: &mut Random) -> Vec<TestInput> {
    let types = types();
    let events = ["A", "B", "a_type_with_a_long_name", "U"];
    events
        .iter()
        .map(|event| {
            let names = ["a", "b", "c", "some_longer_name", "a key of twenty bytes or more", "at", "ts", "xa"];
            let declared: Vec<&str> = names.iter().filter(|_| !random.once_in(3)).copied().collect();
            let fields: Vec<_> =
                declared.into_iter().map(|name| (name, types[random.below(types.len())].clone())).collect();
            let more = ["type", "data", "timestamp", "z", "event_type"];
            let columns: Vec<_> = names.iter().chain(&more).filter(|_| random.once_in(2)).copied().collect();
            let mut of = if random.once_in(2) {
                TestInput::any(event, &columns)
            } else {
                TestInput::declared(event, &fields, &columns)
            };
            let paths = ["a.a", "a.b", "a.b.at", "b.c", "b.b.c", "c.a.a", "c.ts", "data.a", "xa.xa"];
            of.paths = paths.into_iter().filter(|_| random.once_in(2)).collect();
            of.whole = random.once_in(2);
            of.timed = random.once_in(2);
            if random.once_in(3) {
                let path = random.pick(&["at", "a.b", "b.at.ts"]);
                // The checker refuses a path into a field that has no members.
                let has_members = |ty: &Type| matches!(ty, Type::Any | Type::Map(..) | Type::Record(..));
                let is_leaf = |field| of.declared.iter().flatten().any(|(name, ty)| *name == field && !has_members(ty));
                let is_refused = path.split_once('.').is_some_and(|(field, _)| is_leaf(field));
                of.time_field = Some(if is_refused { "at" } else { path });
            }
            if random.once_in(3) {
                let unit = [None, Some(TimeUnit::Seconds), Some(TimeUnit::Nanoseconds)][random.below(3)];
                of.times = TimeNotation { unit, zone: Some("Europe/Berlin".into()), format: None };
            }
            of.read = *event != "U";
            of
        })
        .collect()
}

/// Returns the keys of one producer, with their surrounding whitespace.
fn random_producer(random: &mut Random) -> Vec<String> {
    let spaces = [["", ""], [" ", " "], ["", " "], ["\t", ""]][random.below(4)];
    let event = random.pick(&["A", "B", "a_type_with_a_long_name", "U", "V", "\\u0041"]);
    let mut keys = vec![format!("\"{}\":{}\"{event}\"", random.pick(&["type", "type", "event_type"]), spaces[0])];
    for _ in 0..random.below(8) {
        keys.insert(random.below(keys.len() + 1), format!("{}\"{}\":{}", spaces[1], random.pick(&KEYS), spaces[0]));
    }
    keys
}

/// Generates a record of a producer. `kinds` selects the usual type of each value.
fn random_record(random: &mut Random, keys: &[String], kinds: &[usize], nested: bool) -> String {
    let mut entries = Vec::new();
    for (key, kind) in keys.iter().zip(kinds) {
        if random.once_in(30) {
            continue;
        }
        let kind = if random.once_in(20) { 9 } else { *kind };
        entries.push(match kind {
            _ if key.ends_with('"') => key.clone(),
            0..=2 => format!("{key}{}", random_number(random,)),
            3..=5 => format!("{key}\"{}\"", random.pick(&TEXTS[..13])),
            6 => format!("{key}{}", random.pick(&["true", "false", "null"])),
            _ => format!("{key}{}", random_value(random, 1)),
        });
    }
    if nested {
        let split = 1 + random.below(entries.len().max(1));
        let inside = entries.split_off(split.min(entries.len())).join(",");
        entries.insert(random.below(entries.len() + 1), format!("\"data\":{{{inside}}}"));
    }
    format!("{{{}}}", entries.join(","))
}

fn random_mutated(random: &mut Random, line: &str) -> Vec<u8> {
    let mut bytes = line.as_bytes().to_vec();
    for _ in 0..1 + random.below(2) {
        let at = random.below(bytes.len() + 1);
        let any = b"{}[]\",:\\ue.-+019tfn \t\r\x01\x00\x7f\x80\xc3\xff"[random.below(28)];
        match random.below(3) {
            0 if at < bytes.len() => bytes[at] = any,
            1 if at < bytes.len() => _ = bytes.remove(at),
            _ => bytes.insert(at, any),
        }
    }
    bytes
}

fn random_chunk(random: &mut Random) -> Vec<Vec<u8>> {
    let producers: Vec<_> = (0..1 + random.below(3))
        .map(|_| {
            let keys = random_producer(random);
            let kinds: Vec<usize> = keys.iter().map(|_| random.below(10)).collect();
            (keys, kinds, random.once_in(4))
        })
        .collect();
    (0..60)
        .map(|_| {
            let (keys, kinds, nested) = &producers[random.below(producers.len())];
            let line =
                if random.once_in(12) { random_value(random, 0) } else { random_record(random, keys, kinds, *nested) };
            let line = if random.once_in(12) { format!(" {line} \r") } else { line };
            if random.once_in(6) { random_mutated(random, &line) } else { line.into_bytes() }
        })
        .collect()
}

/// Checks that the columns of members have the values that their paths select.
fn check_members(rows: &Rows) {
    for column in &rows.columns {
        let Column::Json(json) = column else { continue };
        for ((path, values), row) in
            json.members.iter().flat_map(|member| (0..rows.len()).map(move |row| (member, row)))
        {
            let expected = path.iter().fold(column.get(row), |value, name| access::member(&value, name));
            assert_eq!(values.get(row), expected, "{path:?} of {:?}", json.texts.get(row));
        }
    }
}

/// Fills the trie of key sequences, so that the following records are scanned as irregular ones.
fn make_irregular(decoder: &Decoder) {
    let records: Vec<String> = (0..2500).map(|key| format!("{{\"{key}\":1,\"type\":\"V\"}}")).collect();
    lines(decoder, records.join("\n").as_bytes());
    messages(decoder, Chunk::default(), &records.iter().map(|record| (record.as_bytes(), None)).collect::<Vec<_>>());
}

/// Returns the outcome of each line of a decoded chunk.
fn outcomes(decoded: &DecodedChunk, count: usize) -> Vec<Outcome> {
    let mut outcomes = vec![None; count];
    for dead in &decoded.dead {
        outcomes[dead.index as usize] = Some(Outcome::Dead(dead.reason));
    }
    let accepted: Vec<usize> = (0..count).filter(|index| outcomes[*index].is_none()).collect();
    assert_eq!(accepted.len() as u64, decoded.records);
    for index in &accepted {
        outcomes[*index] = Some(Outcome::Unread(None));
    }
    for (input, rows) in decoded.inputs.iter().enumerate() {
        let Some(rows) = rows else { continue };
        check_members(rows);
        for row in 0..rows.len() {
            let index = accepted[(rows.pos[row] >> phase::BITS) as usize];
            let columns = rows.columns.iter().map(|column| column.get(row)).collect();
            let whole = match rows.whole.as_ref().map(|whole| whole.get(row)) {
                Some(Value::Map(map)) => (*map).clone(),
                _ => Default::default(),
            };
            outcomes[index] = Some(Outcome::Row(input, Some(rows.time[row]), columns, whole));
        }
    }
    outcomes.into_iter().flatten().collect()
}

/// Returns whether an outcome matches the reference. `arrival` is the time of records without a timestamp.
fn same(ours: &Outcome, reference: &Outcome, inputs: &[TestInput], arrival: i64) -> bool {
    match (ours, reference) {
        (Outcome::Row(a, time, columns, whole), Outcome::Row(b, expected_time, expected, record)) => {
            let same_columns = columns.iter().zip(expected).all(|(a, b)| alike(a, b));
            let same_whole = !inputs[*a].whole || maps_alike(whole, record);
            a == b
                && time.is_some_and(|time| times_alike(time, expected_time.unwrap_or(arrival)))
                && columns.len() == expected.len()
                && same_columns
                && same_whole
        }
        (Outcome::Unread(_), Outcome::Unread(_)) => true,
        (a, b) => a == b,
    }
}

/// Checks a chunk as lines, and returns the number of decoded records.
fn check_lines(decoder: &Decoder, inputs: &[TestInput], chunk: &[Vec<u8>]) -> u64 {
    let mut text = chunk.join(&b'\n');
    text.push(b'\n');
    let decoded = lines(decoder, &text);
    let mut last = 0;
    let mut clocks = Vec::new();
    for (ours, line) in outcomes(&decoded, chunk.len()).iter().zip(chunk) {
        let reference = outcome(line, inputs, None);
        let details =
            || inputs.iter().map(|of| (of.event, &of.declared, &of.columns, of.time_field)).collect::<Vec<_>>();
        let line = String::from_utf8_lossy(line);
        assert!(same(ours, &reference, inputs, last), "{line}\n{ours:?}\n{reference:?}\n{:?}", details());
        if let Outcome::Row(_, time, ..) | Outcome::Unread(time) = reference {
            last = time.unwrap_or(last);
            clocks.push(clocks.last().copied().unwrap_or(i64::MIN).max(last));
        }
    }
    let ours = decoded.chunk.clocks.times();
    let same = ours.len() == clocks.len() && ours.iter().zip(&clocks).all(|(a, b)| times_alike(*a, *b));
    assert!(same, "{ours:?}\n{clocks:?}");
    decoded.records
}

fn check_messages(decoder: &Decoder, inputs: &[TestInput], chunk: &[Vec<u8>]) {
    const TOPICS: [Option<&str>; 4] = [None, Some("A"), Some("B"), Some("V")];
    const ARRIVAL: i64 = i64::MAX - 1;
    let topic = |index: usize| TOPICS[index / 5 % 4];
    let list: Vec<_> = chunk.iter().enumerate().map(|(index, line)| (&line[..], topic(index))).collect();
    let decoded = messages(decoder, Chunk { now: Some(ARRIVAL), ..Chunk::default() }, &list).chunk;
    for (index, (ours, line)) in outcomes(&decoded, chunk.len()).iter().zip(chunk).enumerate() {
        // Trailing NULs are not part of a message.
        let text = line.iter().rposition(|byte| *byte != 0).map_or(&line[..0], |last| &line[..=last]);
        let reference = outcome(text, inputs, topic(index));
        assert!(same(ours, &reference, inputs, ARRIVAL), "{}\n{ours:?}\n{reference:?}", String::from_utf8_lossy(line));
    }
}

#[test]
fn decoder_matches_reference() {
    let random = &mut Random(first_seed().unwrap_or(1));
    let mut records = 0;
    let rounds = setting("RAROG_PROGRAMS").unwrap_or(20);
    for _ in 0..rounds {
        let inputs = random_inputs(random);
        let decoder = Decoder::new(&plan(&inputs));
        let mut baseline = Decoder::new(&plan(&inputs));
        baseline.tables.instructions = rarog_columns::cpu::InstructionSet::BASELINE;
        let irregular = Decoder::new(&plan(&inputs));
        make_irregular(&irregular);
        for _ in 0..12 {
            let chunk: Vec<Vec<u8>> = random_chunk(random).into_iter().filter(|line| is_comparable(line)).collect();
            records += check_lines(&decoder, &inputs, &chunk);
            check_messages(&decoder, &inputs, &chunk);
            check_lines(&irregular, &inputs, &chunk);
            check_messages(&irregular, &inputs, &chunk);
            check_lines(&baseline, &inputs, &chunk);
            check_messages(&baseline, &inputs, &chunk);
            for line in chunk.iter().take(5) {
                check_lines(&Decoder::new(&plan(&inputs)), &inputs, std::slice::from_ref(line));
            }
        }
    }
    assert!(records > 4_000, "too little of it is valid: {records}");
}

/// Excludes known differences: blank lines are skipped, arrays may be several records, and messages may have trailing
/// NULs. serde_json also parses `-0` as a float and rejects out-of-range numbers.
fn is_comparable(line: &[u8]) -> bool {
    let blank = line.iter().all(|byte| matches!(byte, b' ' | b'\t' | b'\r'));
    let beyond = serde_json::from_slice::<serde_json::Value>(line)
        .is_err_and(|error| error.to_string().contains("out of range"));
    let is_array = line.trim_ascii_start().starts_with(b"[");
    !blank && !beyond && !is_array && !line.contains(&0) && !line.windows(2).any(|two| two == b"-0")
}
