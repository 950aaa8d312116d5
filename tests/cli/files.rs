//! File dialects and encodings: the same table always produces the same results, and unreadable files report a reason.

use crate::cli::scratch::Scratch;
use crate::cli::{rarog, rarog_with};
use serde_json::Value;
use std::fs::File;
use std::process::{Command, Stdio};

const PROGRAM: &str = "\
event Reading:
    at: timestamp
    sensor: str
    celsius: float
    note: str
stream All = Reading .emit(at, sensor, celsius, note)
";

const TABLE: &str = "\
event_type,at,sensor,celsius,note
Reading,2026-01-01T08:00:00Z,007,21.5,Büro
Reading,2026-01-01T08:01:00Z,s2,1234.25,\"dry, \"\"warm\"\"\"
Reading,2026-01-01T08:02:00Z,s3,-3,
";

fn program(scratch: &Scratch) -> String {
    scratch.file("p.vpl", PROGRAM)
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Encodes as Windows-1252. For the characters used here, the byte equals the code point.
fn cp1252(text: &str) -> Vec<u8> {
    text.chars().map(|ch| u8::try_from(u32::from(ch)).expect("a Windows-1252 character")).collect()
}

#[test]
fn csv_dialects_produce_same_results() {
    let scratch = Scratch::new("tables");
    let program = program(&scratch);
    let expected = rarog(&["run", &program, "--input", &scratch.file("table.csv", TABLE)]).exits(0).stdout;
    let values: Vec<Value> = expected.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!(values[0]["data"]["sensor"], "007");
    assert_eq!(values[0]["data"]["note"], "Büro");
    assert_eq!(values[1]["data"]["note"], "dry, \"warm\"");
    assert_eq!([&values[1]["data"]["celsius"], &values[2]["data"]["celsius"]], [1234.25, -3.0]);
    assert_eq!((values.len(), values[2]["data"].get("note")), (3, None), "{expected}");
    let german = "Event Type;At;Sensor;Celsius;Note
Reading;2026-01-01T08:00:00Z;007;21,5;Büro
Reading;2026-01-01T08:01:00Z;s2;1.234,25;\"dry, \"\"warm\"\"\"
Reading;2026-01-01T08:02:00Z;s3;-3;
";
    let titled = format!("Readings of the week;;;;\r\n;;;;\r\n{}\r\n;;;;\r\n", german.replace('\n', "\r\n"));
    for (name, bytes, detected) in [
        ("a.csv", TABLE.replace('\n', "\r\n").into_bytes(), ", between fields"),
        ("b.csv", TABLE.replace('\n', "\r").into_bytes(), ", between fields"),
        ("c.csv", format!("\u{feff}{TABLE}").into_bytes(), ", between fields"),
        ("d.csv", german.into(), "; between fields, decimal comma"),
        ("e.csv", cp1252(german), "; between fields, decimal comma, cp1252"),
        ("f.csv", cp1252(&titled), "; between fields, decimal comma, cp1252, header in line 3"),
        ("g.txt", utf16(&german.replace(';', "\t")), "a tab between fields, decimal comma, UTF-16"),
        ("h.csv", format!("sep=;\n{german}").into_bytes(), "; between fields, decimal comma, header in line 2"),
        ("i.TSV", german.replace(';', "|").into_bytes(), "| between fields, decimal comma"),
    ] {
        let input = scratch.file(name, bytes);
        let finished =
            rarog(&["run", &program, "--input", &input]).exits(0).stderr_has(&[&format!("{name}: {detected}\n")]);
        assert_eq!(finished.stdout, expected, "{name}: {}", finished.stderr);
    }
    let piped = rarog_with(&["run", &program, "--input", "-"], TABLE).exits(0);
    assert_eq!(piped.stdout, expected, "without a name the content decides");
}

#[test]
fn untyped_rows_default_to_only_event_type() {
    let scratch = Scratch::new("untyped");
    let input =
        scratch.file("export.csv", "ts,device,celsius\n2026-01-01T08:00:05Z,hall,20\n2026-01-01T08:00:25Z,hall,22\n");
    let program =
        scratch.file("p.vpl", "stream Mean = Reading .window(1m) .aggregate(mean: avg(celsius)) .emit(mean)\n");
    let finished = rarog(&["run", &program, "--input", &input]).exits(0);
    assert!(finished.stdout.contains("\"mean\":21.0"), "{}\n{}", finished.stdout, finished.stderr);
}

#[test]
fn file_without_the_column_of_the_time_or_a_key_is_an_error() {
    let scratch = Scratch::new("vital-columns");
    let program = "event R: device: str, ts: timestamp\nstream S = R .partition_by(device) .window(1m) .aggregate(n: count()) .emit(n)";
    let program = scratch.file("p.vpl", program);
    for (header, missing) in [("at,device", "event time"), ("ts,sensor", "device")] {
        let input = scratch.file("export.csv", format!("{header}\n2026-01-01T08:00:05Z,hall\n"));
        rarog(&["run", &program, "--input", &input]).exits(2).stderr_has(&["no column", missing]);
    }
}

#[test]
fn json_arrays_and_multiline_records() {
    let scratch = Scratch::new("documents");
    let program = program(&scratch);
    let records = [
        r#"{"type":"Reading","at":"2026-01-01T08:00:00Z","sensor":"s1","note":"a, b\n}"}"#,
        r#"{"type":"Reading","at":"2026-01-01T08:01:00Z","sensor":"s2","celsius":5}"#,
    ];
    let lines = records.join("\n");
    let expected = rarog(&["run", &program, "--input", &scratch.file("lines.jsonl", &lines)]).exits(0).stdout;
    assert_eq!(expected.lines().count(), 2, "{expected}");
    let indented =
        records.map(|record| record.replace(",\"", ",\n    \"").replace("{\"type", "{\n    \"type")).join("\n");
    for (name, bytes) in [
        ("array.json", format!("[{}]", records.join(",")).into_bytes()),
        ("open.json", format!("[\n{},\n]\n", records.join(",\n")).into_bytes()),
        ("commas.jsonl", format!("{},\n", records.join(",\n")).into_bytes()),
        ("indented.json", indented.into_bytes()),
        ("old.jsonl", lines.replace('\n', "\r").into_bytes()),
        ("wide.jsonl", utf16(&lines)),
        ("none", format!("[{}]", records.join(",")).into_bytes()),
    ] {
        let finished = rarog(&["run", &program, "--input", &scratch.file(name, bytes)]).exits(0);
        assert_eq!(finished.stdout, expected, "{name}: {}", finished.stderr);
    }
    let comma = scratch.file("comma.jsonl", "{\"type\":\"Reading\",\"sensor\":\"s1\",}\n");
    rarog(&["run", &program, "--input", &comma]).exits(1).stderr_has(&["a trailing comma"]);
}

#[test]
fn unsupported_files_are_rejected_early() {
    let scratch = Scratch::new("refused");
    let program = program(&scratch);
    for (name, bytes, reason) in [
        ("a.csv.gz", &b"\x1f\x8b\x08\0\0"[..], "cannot unpack this gzip file: it ends early"),
        ("a.xlsx", b"PK\x03\x04\x14\0", "save the sheet as CSV"),
        ("bare.csv", b"Reading,2026-01-01T08:00:00Z,s1,20\n", "add a header line above it"),
    ] {
        let finished =
            rarog(&["run", &program, "--input", &scratch.file(name, bytes)]).exits(2).stderr_has(&[name, reason]);
        assert_eq!(finished.stdout, "");
    }
    let other = scratch.file("other.csv", "event_type,at,sensor,temp\nReading,2026-01-01T08:00:00Z,s1,20\n");
    rarog(&["run", &program, "--input", &other]).exits(0).stderr_has(&["no column for celsius, note", "sensor, temp"]);
}

#[test]
fn dead_letters_include_row_and_offset() {
    let scratch = Scratch::new("rows");
    let program = program(&scratch);
    let dead = scratch.path("dead.jsonl");
    let rows = ["Reading;;s1;warm;ü", "Reading;;s2;1;\"a\";b;c", "Reading;;s3;1;\"open"];
    let text = format!("event_type;at;sensor;celsius;note\n{}\nReading;;s4;1;ok\n", rows.join("\n"));
    for bytes in [text.clone().into_bytes(), cp1252(&text), utf16(&text)] {
        let width = if bytes.starts_with(b"\xff\xfe") { 2 } else { 1 };
        let input = scratch.file("in.csv", &bytes);
        let finished = rarog(&["run", &program, "--input", &input, "--dead-letters", &dead]).exits(0);
        assert_eq!(finished.stdout.lines().count(), 1, "{}", finished.stderr);
        let letters: Vec<Value> =
            scratch.read("dead.jsonl").lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        assert_eq!(letters.len(), 3, "{letters:?}");
        for (letter, (row, reason)) in
            letters.iter().zip(rows.iter().zip(["but received \"warm\"", "7 fields", "is not at its end"]))
        {
            assert_eq!(letter["raw"], *row);
            assert!(letter["detail"].as_str().is_some_and(|detail| detail.contains(reason)), "{letter}");
            let position = letter["position"].as_u64().expect("a position") as usize;
            assert!(bytes[position..].starts_with(b"R") && position.is_multiple_of(width), "{letter}");
            let follows = &bytes[position + 11 * width];
            assert_eq!(*follows, row.as_bytes()[11], "{letter}");
        }
    }
}

/// Runs the program to completion, crashing and resuming after every second record.
fn run_with_restarts(scratch: &Scratch, program: &str, input: &str, more: &[&str]) -> String {
    let output = scratch.path("out");
    let state = scratch.path("state");
    for _ in 0..50 {
        let append = File::options().create(true).append(true).open(&output).expect("the folder is writable");
        let mut command = Command::new(env!("CARGO_BIN_EXE_rarog"));
        command.args([
            "run",
            program,
            "--input",
            input,
            "--checkpoint-dir",
            &state,
            "--checkpoint-cut",
            "--batch-rows=2",
        ]);
        let status = command.args(more).stdin(Stdio::null()).stdout(append).stderr(Stdio::null()).status();
        match status.expect("rarog starts").code() {
            Some(86) => {}
            code => {
                assert_eq!(code, Some(0));
                return scratch.read("out");
            }
        }
    }
    panic!("the run does not finish");
}

#[test]
fn run_resumes_at_correct_row() {
    let program = "stream N = E .aggregate(n: count(), total: sum(v)) .emit(n, total, t)\n".replace(", t)", ")");
    let rows: String = (0..20).map(|n| format!("E;{n},5;\"ü\n{n}\"\n")).collect();
    let table = format!("event_type;v;t\n{rows}");
    let array =
        format!("[{}]", (0..20).map(|n| format!("{{\"type\":\"E\",\n\"v\":{n}.5}}")).collect::<Vec<_>>().join(","));
    for (name, bytes) in [
        ("a.csv", table.clone().into_bytes()),
        ("b.csv", cp1252(&table)),
        ("c.csv", utf16(&table)),
        ("d.json", array.into_bytes()),
    ] {
        let scratch = Scratch::new(&format!("pieces-{name}"));
        let program = scratch.file("p.vpl", &program);
        let input = scratch.file(name, bytes);
        let whole = rarog(&["run", &program, "--input", &input]).exits(0).stdout;
        assert!(whole.lines().count() == 20 && whole.contains("\"total\":200.0"), "{name}: {whole}");
        assert_eq!(run_with_restarts(&scratch, &program, &input, &[]), whole, "{name}");
    }
}

#[test]
fn csv_output_is_single_table() {
    let scratch = Scratch::new("sheet");
    let program = scratch.file(
        "p.vpl",
        "stream Hot = E .where(v > 1) .emit(name, v, list: [1, 2])\nstream Sums = E .window(2) .aggregate(sum: sum(v)) .emit(sum, name: \"x\")\n",
    );
    let events = [("=1+1", 2), ("a, \\\"b\\\"", 1), ("-5", 3), ("+49 30", 4)];
    let events: String =
        events.iter().map(|(name, v)| format!("{{\"type\":\"E\",\"name\":\"{name}\",\"v\":{v}}}\n")).collect();
    let input = scratch.file("in.jsonl", events);
    let table = "\
event_type,timestamp,name,v,list,sum
Hot,1970-01-01T00:00:00Z,'=1+1,2,\"[1,2]\",
Sums,1970-01-01T00:00:00Z,x,,,3
Hot,1970-01-01T00:00:00Z,-5,3,\"[1,2]\",
Hot,1970-01-01T00:00:00Z,'+49 30,4,\"[1,2]\",
Sums,1970-01-01T00:00:00Z,x,,,7
";
    assert_eq!(rarog(&["run", &program, "--input", &input, "--output", "csv"]).exits(0).stdout, table);
    assert_eq!(
        run_with_restarts(&scratch, &program, &input, &["--output", "csv"]),
        table,
        "one header, whatever happens"
    );
    let again = scratch.file("again.csv", table);
    let read = scratch.file("q.vpl", "event Hot:\n    v: int\nstream S = Hot .aggregate(sum: sum(v)) .emit(sum)\n");
    let summed = rarog(&["run", &read, "--input", &again]).exits(0).stdout;
    assert!(summed.ends_with("{\"sum\":9}}\n"), "CSV output round-trips: {summed}");
}

#[test]
fn file_connector_reads_csv() {
    let scratch = Scratch::new("from");
    let table = scratch.file("table.csv", TABLE);
    let declared = PROGRAM.replace("Reading .emit", "Reading .from(table) .emit");
    let program = scratch.file("p.vpl", format!("connector table = file(path: \"{table}\")\n{declared}"));
    let finished = rarog(&["run", &program]).exits(0).stderr_has(&["table.csv: , between fields"]);
    assert_eq!(finished.stdout, rarog(&["run", &program, "--input", &table]).exits(0).stdout);
    assert_eq!(finished.stdout.lines().count(), 3);
    let bare = scratch.file("bare.csv", "1,2\n3,4\n");
    let program = scratch.file("q.vpl", format!("connector table = file(path: \"{bare}\")\n{declared}"));
    rarog(&["run", &program]).exits(2).stderr_has(&["cannot read", "bare.csv", "column names"]);
}

const WEATHER: &str = "\
event Weather:
    at: timestamp
    temperature: float
stream Mean = Weather
    .from(logger, format: \"csv\", fields: [\"at\", \"temperature\"])
    .window(1h)
    .aggregate(n: count(), mean: avg(temperature))
    .emit(n, mean)
";

#[test]
fn fields_name_headerless_columns() {
    let scratch = Scratch::new("headerless");
    let rows = "2026-03-02T08:00:00Z,4.5\n2026-03-02T08:30:00Z,5.5\n";
    let german = rows.replace(',', ";").replace('.', ",");
    let reordered = "Temperature,At\n4.5,2026-03-02T08:00:00Z\n5.5,2026-03-02T08:30:00Z\n";
    let broker_program = scratch.file("broker.vpl", format!("connector logger = mqtt(host: \"localhost\")\n{WEATHER}"));
    for (name, bytes) in [("a.csv", rows.into()), ("b.log", utf16(&german)), ("c.csv", reordered.into())] {
        let input = scratch.file(name, bytes);
        let program = scratch.file("p.vpl", format!("connector logger = file(path: \"{input}\")\n{WEATHER}"));
        for args in [
            &["run", &program][..],
            &["run", &program, "--input", &input],
            &["run", &broker_program, "--input", &input],
        ] {
            let finished = rarog(args).exits(0);
            let mean = r#"{"event_type":"Mean","timestamp":"2026-03-02T09:00:00Z","data":{"n":2,"mean":5.0}}"#;
            assert_eq!(finished.stdout.trim_end(), mean, "{args:?}: {}", finished.stderr);
        }
    }
}

#[test]
fn headerless_files_keep_first_row() {
    let scratch = Scratch::new("headerless-text");
    let logins = scratch.file("logins.csv", "user,ann\nadmin,bob\nuser,cy\nuser,ann\nadmin,bob\n");
    let staff = scratch.file("staff.csv", "ann;007\nbob;008\n");
    let guests = scratch.file("guests.txt", "009|cy\n");
    let program = format!(
        "connector f = file(path: \"{logins}\")
event Person: name: str, room: str
table People = Person
    .from(f, path: \"{staff}\", fields: [\"name\", \"room\"])
    .from(f, path: \"{guests}\", fields: [\"room\", \"name\"])
    .key(name)
stream Rooms = Login .from(f, fields: [\"role\", \"user\"]) .lookup(People as p, on: user == p.name) .emit(room: p.room)
"
    );
    let program = scratch.file("p.vpl", program);
    for output in [rarog(&["run", &program]).exits(0).stdout, run_with_restarts(&scratch, &program, &logins, &[])] {
        let room = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["data"]["room"].clone();
        assert_eq!(output.lines().map(room).collect::<Vec<_>>(), ["007", "008", "009", "007", "008"]);
    }
}
