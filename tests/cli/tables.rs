//! Tables in runs on files.

use crate::cli::rarog;
use crate::cli::scratch::Scratch;

const EXAMPLE: [&str; 4] = ["run", "examples/maintenance/program.vpl", "--input", "examples/maintenance/input.jsonl"];

#[test]
fn maintenance_example_matches_expected() {
    let expected = include_str!("../../examples/maintenance/expected.jsonl");
    assert_eq!(rarog(&EXAMPLE).exits(0).stderr_has(&["table Devices: 3 rows", "dead 0"]).stdout, expected);
    rarog(&["test", "examples/maintenance"]).exits(0);
    rarog(&["fmt", "--check", EXAMPLE[1]]).exits(0);
}

#[test]
fn table_flag_overrides_source_file() {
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
    with("Device", "fans.csv").exits(2).stderr_has(&["did you mean Devices?"]);
    with("Devices", "none.csv").exits(2).stderr_has(&["table Devices", "none.csv"]);
    with("HotByTeam", "fans.csv").exits(2).stderr_has(&["computes its rows"]);
}

#[test]
fn undeclared_rows_keep_used_columns_and_timestamps() {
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
        .stderr_has(&["no column for w"]);
    assert_eq!(finished.stdout, "{\"event_type\":\"S\",\"timestamp\":\"2026-01-01T00:00:00Z\",\"data\":{\"v\":20}}\n");
}

/// Runs a program on `.evt` lines and returns its standard error.
fn warnings(name: &str, program: &str, input: &str) -> String {
    let scratch = Scratch::new(name);
    rarog(&["run", &scratch.file("p.vpl", program), "--input", &scratch.file("in.evt", input)]).exits(0).stderr
}

#[test]
fn ignored_removals_are_counted_and_reported_once() {
    let program = "table T = R .key(k) .delete_when(gone) .clear_when(wipe)\nstream S = T.changes() .emit(key)\n";
    let input = "@9s R { k: 1 }\n@9s R { k: 2 }\n@0s R { k: 1, gone: true }\n@0s R { k: 3, gone: true }\n\
                 @5s R { wipe: true }\n@9s R { k: 2, gone: true }\n@1s R { k: 4 }\n@2s R { k: 5 }\n";
    let stderr = warnings("ignored-removals", program, input);
    for text in [
        "table T: a removal of 1970-01-01T00:00:00Z is ignored because it is older than the row of 1970-01-01T00:00:09Z",
        "is ignored because it is older than a clear of 1970-01-01T00:00:05Z",
        "table T: 1 row",
        "table T: 2 removals ignored",
    ] {
        assert_eq!(stderr.matches(text).count(), 1, "{text}\n{stderr}");
    }
    assert_eq!(stderr.matches(".from(…, timestamp: null)").count(), 2, "{stderr}");
}

const MISSED_LOOKUP: &str = "had advanced to 1970-01-01T00:00:18";
const LOOKED_UP: &str = "@1s R { k: 1, v: 1 }\n@10s E { k: 1 }\n@20s E { k: 1 }\n";

fn waiting_lookup(table: &str, delay: &str) -> String {
    format!(
        "table T = R .key(k) .delete_when(gone) .clear_when(wipe) .watermark(out_of_order: {delay})\n\
         table Other = O .key(k)\nview V = T .where(v > 0)\nview W = V .where(v < 9)\n\
         stream S = E .lookup({table} as t, on: k == t.k) .emit(v: t.v)\n"
    )
}

#[test]
fn changes_that_miss_waiting_lookups_are_reported_once() {
    for table in ["T", "V", "W"] {
        let run =
            |delay, rows| warnings("missed-lookups", &waiting_lookup(table, delay), &format!("{LOOKED_UP}{rows}\n"));
        for (rows, reports) in [
            ("@9s R { k: 1, v: 2 }\n@10s R { k: 1, v: 3 }", 1),
            ("@9s R { k: 1, gone: true }", 1),
            (r#"@9s {"event_type":"R","@table":"","@change":"delete","k":1}"#, 1),
            ("@9s R { wipe: true }", 1),
            ("@9s R { k: 2, v: 1 }", 1),
            ("@1s R { k: 1, v: 1 }", 0),
            ("@0s R { wipe: true }", 0),
            ("@9s O { k: 1 }", 0),
        ] {
            assert_eq!(run("2s", rows).matches(MISSED_LOOKUP).count(), reports, "{table}: {rows}");
        }
        assert!(!run("11s", "@9s R { k: 1, v: 2 }").contains("had advanced"));
    }
}

#[test]
fn missed_lookups_are_reported_after_a_restart() {
    let scratch = Scratch::new("missed-lookups-resumed");
    let program = scratch.file("p.vpl", waiting_lookup("T", "2s"));
    let input = scratch.file("in.evt", format!("{LOOKED_UP}@9s R {{ k: 1, v: 2 }}\n"));
    let args = ["run", &program, "--input", &input, "--checkpoint-dir", &scratch.path("state"), "--batch-rows=3"];
    rarog(&[&args[..], &["--checkpoint-cut"]].concat()).exits(86);
    rarog(&args).exits(0).stderr_has(&["resuming", MISSED_LOOKUP]);
}

#[test]
fn lookup_reports_key_type_mismatch_once() {
    let program = "table T = R .key(a, b) .delete_when(gone)\n\
                   stream S = E .lookup(T as t, on: a == t.a and b == t.b, outer: true) .emit(a)\n";
    let rows = "@1s R { a: 1001, b: \"7\" }\n@1s R { a: \"A17\", b: 1 }\n@1s R { a: 5, b: 5 }\n\
                @2s R { a: 5, b: 5, gone: true }\n";
    for (key, expected) in [
        (r#"a: "1001", b: "7""#, Some(r#"the text "1001" finds no row, because T has the number 1001 as its a"#)),
        ("a: 1001, b: 7", Some(r#"the number 7 finds no row, because T has the text "7" as its b"#)),
        (r#"a: "1001", b: 7"#, Some(r#"the text "1001" finds no row"#)),
        (r#"a: "1001", b: "8""#, None),
        (r#"a: "5", b: 5"#, None),
    ] {
        let stderr = warnings("number-or-text", program, &format!("{rows}@3s E {{ {key} }}\n@4s E {{ {key} }}\n"));
        assert_eq!(stderr.matches("a number never equals a text").count(), usize::from(expected.is_some()), "{stderr}");
        assert!(stderr.contains(expected.unwrap_or_default()), "{stderr}");
    }
}
