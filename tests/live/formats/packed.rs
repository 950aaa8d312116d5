//! Compressed files, Avro containers, and log records of several lines.

use super::{Directory, TIMEOUT, data, from_hex, json_lines, stop, wait_for_data};
use rarog_testkit::log_servers::LogServer;
use serde_json::{Value, json};
use std::io::Write;

const RECORDS: usize = 3000;

/// Returns a file whose records have the numbers from 0 on in `n`, written by Python's libraries.
fn packed(peer: &LogServer, kind: &str) -> Vec<u8> {
    from_hex(peer.call("packed_file", json!([kind, RECORDS])).as_str().expect("it is hex"))
}

fn numbers(lines: &str) -> Vec<Value> {
    json_lines(lines).iter().map(|record| record["data"]["n"].clone()).collect()
}

#[needs(Kafka)]
#[test]
fn packed_files_resume_from_checkpoints() {
    let peer = LogServer::kafka();
    let expected: Vec<Value> = (0..RECORDS).map(Value::from).collect();
    for (kind, name) in [
        ("gzip", "in.csv.gz"),
        ("zstd", "in.csv.zst"),
        ("null", "in.avro"),
        ("deflate", "in.avro"),
        ("zstandard", "in.avro"),
    ] {
        let file = packed(&peer, kind);
        let source = |path: &str| format!("connector i = file(path: \"DIR/{path}\")\nstream S = R.from(i).emit(n)");
        let given = ("stream S = R.emit(n)".to_owned(), format!("--input DIR/{name}"));
        for (program, input) in [given, (source(name), String::new()), (source("in.*"), String::new())] {
            let directory = Directory::new();
            directory.write(name, &file);
            let options = format!("{input} --batch-rows 1000 --checkpoint-interval 1ms");
            assert!(numbers(&directory.run_with_restarts(&program, &options)) == expected, "{kind}: {program}");
        }
        let directory = Directory::new();
        directory.write(name, &file[..file.len() - 9]);
        let mut process = directory.start("stream S = R.emit(n)", &format!("--input DIR/{name}"));
        assert!(
            !process.wait(TIMEOUT).success() && process.stderr().contains("cannot unpack"),
            "{kind}: {}",
            process.stderr()
        );
    }
}

/// Checkpoints store positions in the lines that a container is converted to.
#[test]
fn container_positions_are_stable() {
    let schema = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["long","string"]},{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}"#;
    let header = [
        &b"Obj\x01\x04\x14avro.codec\x0csnappy\x16avro.schema"[..],
        &[(2 * schema.len()) as u8 | 0x80, (schema.len() >> 6) as u8],
        schema.as_bytes(),
        &[0],
        &[7; 16],
    ];
    // Two records as one literal of Snappy, and their checksum.
    let block = [&from_hex("041a0718000200020278009ecf916e")[..], &[7; 16]];
    let directory = Directory::new();
    directory.write("in.avro", [header.concat(), block.concat()].concat());
    let process = directory.run("event R: n: int, at: any\nstream S = R.emit(n, at)", "--input DIR/in.avro");
    assert_eq!(data(&process), [json!({"n": 1, "at": "1970-01-01T00:00:00Z"})]);
    assert!(directory.read("dead.jsonl").contains(":72"), "{}", directory.read("dead.jsonl"));
}

const LOG: &str = "before\n2026-03-02T08:00:00Z failed\n\tat a\r\n\nCaused by b\n2026-03-02T08:00:05Z retry\n2026-03-02T08:00:06Z gave up\n\tat c\n";
const ENTRIES: [&str; 4] = [
    "before",
    "2026-03-02T08:00:00Z failed\n\tat a\n\nCaused by b",
    "2026-03-02T08:00:05Z retry",
    "2026-03-02T08:00:06Z gave up\n\tat c",
];

fn joining(parameters: &str) -> String {
    format!(
        "connector f = file({parameters})\nevent Line: value: str\n\
         stream S = Line.from(f, format: \"text\", multiline: r\"^\\d{{4}}-\").emit(n: value)"
    )
}

#[test]
fn records_of_several_lines_survive_restarts() {
    for (path, input) in [("app.log", ""), ("*.log", ""), ("none", "--input DIR/app.log")] {
        let directory = Directory::new();
        directory.write("app.log", LOG);
        let options = format!("{input} --batch-rows 1 --checkpoint-interval 1ms");
        let printed = directory.run_with_restarts(&joining(&format!("path: \"DIR/{path}\"")), &options);
        assert_eq!(numbers(&printed), ENTRIES, "{path}");
    }
}

#[test]
fn last_record_of_followed_file_ends_when_it_is_quiet() {
    let directory = Directory::new();
    directory.write("app.log", LOG);
    let process = directory.start(&joining("path: \"DIR/app.log\", follow: true"), "");
    wait_for_data(&process, 4);
    let mut file = std::fs::File::options().append(true).open(directory.path("app.log")).expect("it exists");
    file.write_all(b"2026-03-02T08:00:09Z again\n").expect("it is writable");
    let values: Vec<Value> = wait_for_data(&process, 5).iter().map(|result| result["n"].clone()).collect();
    assert_eq!(values, [&ENTRIES[..], &["2026-03-02T08:00:09Z again"]].concat());
    stop(process);
}
