//! Tables in runs on files.

use crate::cli::rarog;
use crate::cli::scratch::Scratch;

const EXAMPLE: [&str; 4] = ["run", "examples/maintenance/program.vpl", "--input", "examples/maintenance/input.jsonl"];

#[test]
fn the_maintenance_example_gives_what_it_expects() {
    let expected = include_str!("../../examples/maintenance/expected.jsonl");
    assert_eq!(rarog(&EXAMPLE).exits(0).says(&["table Devices: 3 rows", "dead 0"]).stdout, expected);
    rarog(&["test", "examples/maintenance"]).exits(0);
    rarog(&["fmt", "--check", EXAMPLE[1]]).exits(0);
}

#[test]
fn a_table_is_given_another_file() {
    let scratch = Scratch::new("table-files");
    let with = |table: &str, file: &str| {
        rarog(&[&EXAMPLE[..], &["--table", &format!("{table}={}", scratch.path(file))]].concat())
    };
    scratch.file("fans.json", r#"[{"device_id": "fan-7", "site": "north", "limit": 25}]"#);
    scratch.file("fans.csv", "\u{feff}device_id;site;limit\r\nfan-7;north;25,0\r\n");
    for file in ["fans.json", "fans.csv"] {
        let outputs = with("Devices", file).exits(0).stdout;
        let pages: Vec<_> = outputs
            .lines()
            .filter(|line| line.contains("Page"))
            .filter_map(|line| Some(line.split_once("\"data\":")?.1))
            .collect();
        assert_eq!(pages, [r#"{"device_id":"fan-7","temperature":30.0,"limit":25.0,"team":"early"}}"#]);
    }
    with("Device", "fans.csv").exits(2).says(&["did you mean Devices?"]);
    with("Devices", "none.csv").exits(2).says(&["table Devices", "none.csv"]);
    with("HotByTeam", "fans.csv").exits(2).says(&["computes its rows"]);
}

#[test]
fn rows_of_an_undeclared_event_have_the_columns_that_are_read_and_their_own_times() {
    let scratch = Scratch::new("table-columns");
    scratch.file(
        "p.vpl",
        "table T = R .key(k) .ttl(1d)\nstream S = E .lookup(T as t, on: k == t.k) .emit(v: t.v, w: t.w)\n",
    );
    scratch.file("t.csv", "K,V,timestamp\n1,10,2025-06-01T00:00:00Z\n2,20,\n");
    scratch.file("e.csv", "k,timestamp\n1,2026-01-01T00:00:00Z\n2,2026-01-01T00:00:00Z\n");
    let table = format!("T={}", scratch.path("t.csv"));
    let finished = rarog(&["run", &scratch.path("p.vpl"), "--input", &scratch.path("e.csv"), "--table", &table])
        .exits(0)
        .says(&["no column for w"]);
    assert_eq!(finished.stdout, "{\"event_type\":\"S\",\"timestamp\":\"2026-01-01T00:00:00Z\",\"data\":{\"v\":20}}\n");
}
