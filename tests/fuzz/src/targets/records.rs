//! Record decoding: `.evt`, JSON, CSV, auto-detected formats and broker messages.

use crate::{MemoryLimit, Target, file, files_of_cases};
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedChunk, Decoder, IncomingMessage, TimeCarryChain, batch_offset_after};
use rarog_dataflow::encode::record_json;
use rarog_dataflow::text::FileReader;
use rarog_dataflow::text::TextFormat;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use std::sync::{Arc, LazyLock};

/// Lines of `.evt`.
pub static EVT: Target = Target {
    name: "evt",
    seeds: || {
        let mut seeds = files_of_cases("input.evt");
        seeds.extend([file("examples/visits.evt"), file("tests/stored/recording/input.evt")]);
        seeds
    },
    words: &[
        "Reading { ",
        "a: ",
        "BATCH 5\n",
        "BATCH ",
        "@5s ",
        "@1 ",
        "# ",
        "//",
        "\n",
        ";",
        "[",
        "]",
        "[x}, ",
        "{",
        "}",
        "(",
        ")",
        ", ",
        ": ",
        "\"",
        "'",
        "\\",
        "nil",
        "true",
        "{\"type\":\"Reading\"}",
    ],
    memory: RECORD_MEMORY,
    run: |input| read(input, Some(TextFormat::Evt)),
};

/// JSON, a record per line or one document.
pub static JSON_LINES: Target = Target {
    name: "json",
    seeds: || {
        let mut seeds = files_of_cases("input.jsonl");
        seeds.extend([file("examples/hot.jsonl"), file("tests/stored/input.jsonl")]);
        seeds.push(JSON.into());
        seeds
    },
    words: JSON_WORDS,
    memory: RECORD_MEMORY,
    run: |input| read(input, Some(TextFormat::Json)),
};

/// Rows of CSV.
pub static CSV: Target = Target {
    name: "csv",
    seeds: || TABLES.map(Vec::from).into(),
    words: &[
        "a,",
        ";",
        "\t",
        "|",
        "\"",
        "\"\"",
        "\n",
        "\r\n",
        "\r",
        "1.234,5",
        "1,234.5",
        "sep=;\n",
        "2024-01-15",
        "\u{feff}",
        "\u{e9}",
    ],
    memory: RECORD_MEMORY,
    run: |input| read(input, Some(TextFormat::Csv)),
};

/// Input whose format is auto-detected.
pub static ANY_TEXT: Target = Target {
    name: "text",
    seeds: || {
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let mut seeds: Vec<Vec<u8>> = TABLES.map(Vec::from).into();
        seeds.extend([
            JSON.into(),
            file("examples/visits.evt"),
            wide(&format!("\u{feff}{JSON}")),
            wide("{\"a\":1}\r\n"),
            file("tests/live/formats/columnar/legacy.stream"),
            b"a,b\n1\0\0,\x01\x02\n2\0,\x03\n".into(),
        ]);
        seeds
    },
    words: JSON_WORDS,
    memory: RECORD_MEMORY,
    run: |input| read(input, None),
};

/// A message: the topic on the first line, then the payload.
pub static MESSAGES: Target = Target {
    name: "messages",
    seeds: || DEVICE_MESSAGES.map(Vec::from).into(),
    words: JSON_WORDS,
    // Each array element copies the envelope's fields, up to 64 times the message size in total.
    memory: MemoryLimit { base: 16 << 20, per_byte: 4096 },
    run: message,
};

/// Every line of a few bytes may become a dead letter with its reason.
const RECORD_MEMORY: MemoryLimit = MemoryLimit { base: 8 << 20, per_byte: 2048 };

const JSON: &str = "{\"type\":\"Reading\",\"at\":1767254400000,\"sensor\":\"s1\",\"celsius\":21.5}\n\
    {\"type\":\"Room\",\"place\":{\"room\":[1,{\"x\":2}]}}\n\
    {\"event_type\":\"Reading\",\"timestamp\":\"2026-01-01T08:00:00Z\",\"data\":{\"sensor\":\"\\u00e9\\n\",\"celsius\":-1e-3}}\n\
    {\"@topic\":\"plant/7/state\",\"@retained\":true,\"@payload\":\"on\"}\n[{\"a\":null},{\"b\":[true,false]}]\n";

const JSON_WORDS: &[&str] = &[
    "{",
    "}",
    "[",
    "]",
    "[{",
    "}]",
    ",",
    ":",
    "\"",
    "\\",
    "\\u00e9",
    "\\ud83d",
    "\\ud83d\\ude00",
    "null",
    "true",
    "1e9",
    "-0",
    "\n",
    "\"type\":\"Reading\",",
    "\"event_type\":\"Other\",",
    "\"type\":\"Room\",",
    "\"data\":{",
    "\"at\":",
    "\"sensor\":\"s\",",
    "\"celsius\":1,",
    "\"place\":{\"room\":[",
    "\"@topic\":\"batch/1\",",
    "\"@payload_hex\":\"00ff\",",
    "\"readings\":[{",
    "\u{feff}",
    "\0",
];

const TABLES: [&str; 6] = [
    "at,sensor,celsius\n2026-01-01T08:00:00Z,s1,21.5\n2026-01-01T08:00:01Z,s2,-3\n",
    "sensor;celsius;note\r\n007;21,5;\"dry; \"\"warm\"\"\"\r\ns2;1.234,5;\"two\nlines\"\r\n",
    "\u{feff}\"at\"\t\"sensor\"\t\"\"\n\"01.02.2026 10:00\"\t\"s1\"\t\"x\"\n",
    "Report of plant 7\n\nsensor,sensor,,value\n1,2,3,4\n,,,\n",
    "a|b|c\n1|2|3\n4|5|6|7\n",
    "sensor\ns1\ns2\n",
];

const DEVICE_MESSAGES: [&str; 13] = [
    "plant/7/state\n{\"celsius\":70,\"at\":1767254400000}",
    "plant/7/state\n[{\"celsius\":70},{\"celsius\":71}]",
    "batch/9\n{\"device\":\"d\",\"readings\":[{\"celsius\":70,\"at\":1},{\"celsius\":71}]}",
    "batch/9\n{\"type\":\"Batch\",\"data\":{\"device\":\"d\",\"readings\":[1,2]}}",
    "text/kitchen/lamp\non",
    "text/kitchen/lamp\n21.5\0",
    "rows/1\nkitchen,21.5\nhall,19\n",
    "table/1\nroom;celsius\nkitchen;21,5\n",
    "raw/1\n\u{1}\u{2}\u{3}",
    "jobs/1\n[{\"took\":\"-3 days +04:05:06.5\"},{\"took\":\"P1DT2H3.5S\"},{\"took\":\"1 mon\"}]",
    "jobs/1\n{\"took\":{\"@rarog:count\":\"90ms\",\"raw\":90,\"field\":\"took\"}}",
    "jobs/1\n{\"schema\":{\"type\":\"struct\",\"fields\":[{\"field\":\"took\",\"type\":\"int64\",\
     \"name\":\"io.debezium.time.MicroDuration\"}]},\"payload\":{\"took\":90}}",
    "ticks/1\n[17,[\"a\",1.5],null]",
];

/// Covers declared and undeclared types, whole and partial reads, and every message format.
const PROGRAM: &str = r#"
connector broker = mqtt(host: "localhost")

event Reading:
    at: timestamp
    sensor: str
    celsius: float

event Row:
    room: str
    celsius: float

event Job:
    took: duration

event Tick:
    value: [any]

stream Jobs = Job
    .from(broker, topic: "jobs/+")
    .emit(took)

stream Ticks = Tick
    .from(broker, topic: "ticks/+")
    .emit(first: value[0])

stream Warm = Reading
    .where(celsius > 20.0)
    .window(1m)
    .aggregate(n: count(), high: max(celsius))
    .emit(n, high)

stream Rooms = Room
    .emit(room: place.room[0], x: place.room[1].x, all: place)

stream Others = Other
    .emit(whole: a, b)

stream States = State
    .from(broker, topic: "plant/{device}/state")
    .emit(device, celsius)

stream Batches = Element
    .from(broker, topic: "batch/{number}", each: readings)
    .emit(number, device, celsius)

stream Lamps = Lamp
    .from(broker, topic: "text/{path...}", format: "text")
    .emit(path, value)

stream Rows = Row
    .from(broker, topic: "rows/#", format: "csv", fields: ["room", "celsius"])
    .emit(room, celsius)

stream Tables = Line
    .from(broker, topic: "table/+", format: "csv")
    .emit(room, celsius)

stream Raws = Raw
    .from(broker, topic: "raw/{id}", format: "hex")
    .emit(id, value)
"#;

static PLAN: LazyLock<Plan> = LazyLock::new(|| {
    let compiled = compile(PROGRAM, &CompileOptions::default());
    compiled.plan.unwrap_or_else(|| panic!("{:?}", compiled.diagnostics))
});

/// The result of decoding: the record count, and each dead letter's reason and position.
#[derive(Debug, Default, PartialEq)]
struct TextSummary {
    records: u64,
    dead: Vec<(&'static str, Option<u64>)>,
}

impl TextSummary {
    fn add(&mut self, chunk: &DecodedChunk) {
        self.records += chunk.records;
        self.dead.extend(chunk.dead.iter().map(|dead| (dead.reason, dead.position)));
    }
}

fn read(input: &[u8], format: Option<TextFormat>) {
    let whole = in_chunks(input, format, None);
    assert_eq!(in_chunks(input, format, Some(3)), whole, "decoding is independent of chunk size");
}

/// Decodes the input in chunks of `rows` records, or by size if `None`.
fn in_chunks(input: &[u8], format: Option<TextFormat>, rows: Option<usize>) -> Result<TextSummary, String> {
    let decoder = Decoder::new(&PLAN);
    let mut carries = TimeCarryChain::default();
    let mut reader = FileReader::new(format, rows, 0, None);
    let mut rest = input;
    let mut summary = TextSummary::default();
    let mut batch = 0;
    let mut chunks = 0;
    while let Some(part) = reader.next(|reader| Ok(reader.take_from(&mut rest))).map_err(|error| error.to_string())? {
        chunks += 1;
        assert!(chunks <= input.len() + 1, "chunking does not terminate");
        let decoded = decoder.text(Chunk::default(), &part, batch, &carries.carry());
        check_nested_output(&decoded);
        summary.add(&decoded);
        batch = batch_offset_after(&part.text, batch);
    }
    Ok(summary)
}

/// Nested values are written from their text until they are parsed. Both ways must agree.
fn check_nested_output(decoded: &DecodedChunk) {
    for (rows, input) in
        decoded.inputs.iter().zip(&PLAN.inputs).filter_map(|(rows, input)| Some((rows.as_ref()?, input)))
    {
        let layout = &PLAN.layouts[input.layout as usize];
        let written = || Vec::from_iter((0..rows.len()).map(|row| record_json(rows, layout, row)));
        let copied = written();
        for column in &rows.columns {
            column.parsed();
        }
        assert_eq!(copied, written());
    }
}

fn message(input: &[u8]) {
    let at = input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len());
    let topic = String::from_utf8_lossy(&input[..at]);
    let payload = input.get(at + 1..).unwrap_or_default();
    let decoder = Decoder::new(&PLAN);
    let topic = Arc::from(&*topic);
    // Brokers report which subscriptions a message matches. Here they are matched by topic.
    let reading = decoder.readings().of_recorded(&topic, false);
    let messages = [IncomingMessage::new(payload, &reading); 2];
    let chunk = || Chunk { now: Some(1_767_254_400_000_000_000), ..Chunk::default() };
    let first = decoder.messages(chunk(), &messages);
    assert_eq!(first.chunk.records as usize, first.messages.len(), "every record maps to a message");
    let second = decoder.messages(chunk(), &messages);
    assert_eq!(first.messages, second.messages, "decoder state does not affect later messages");
}
