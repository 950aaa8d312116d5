//! Warnings where an inferred unit or a file's name may mislead.

use super::{Directory, data};
use crate::live::logs::command;
use serde_json::json;

#[test]
fn early_times_warn_only_if_their_unit_is_inferred() {
    const INFERRED: Option<&str> = Some("Its unit is inferred");
    let directory = Directory::new();
    let later = "{\"v\":1,\"ts\":1769846400000}\n".repeat(50) + "{\"v\":1,\"ts\":5}\n{\"v\":1,\"ts\":6}\n";
    for (name, text, parameters, expected) in [
        ("a.jsonl", r#"{"v":1,"ts":3600}"#, "", INFERRED),
        ("a.jsonl", r#"{"v":1,"ts":"3600.5"}"#, "", INFERRED),
        ("a.jsonl", &later, "", INFERRED),
        ("a.jsonl", r#"{"v":1,"at":3600}"#, ", timestamp: at", INFERRED),
        ("a.jsonl", r#"{"v":1,"at":3600}"#, ", timestamp: at * 2", INFERRED),
        ("a.jsonl", r#"{"v":1,"ts":20260301}"#, "", Some("time_format: \"%Y%m%d\"")),
        ("a.csv", "v,ts\n1,7\n1,8\n", "", INFERRED),
        ("a.jsonl", r#"{"v":1,"ts":3600}"#, ", time_unit: \"ms\"", None),
        ("a.jsonl", r#"{"v":1,"ts":19850301}"#, ", time_format: \"%Y%m%d\", time_zone: \"UTC\"", None),
        ("a.jsonl", r#"{"v":1,"ts":"1985-03-01T00:00:00Z"}"#, "", None),
        ("a.jsonl", r#"{"v":1}"#, "", None),
        ("a.evt", "@5 E { v: 1 }\nBATCH 7\nE { v: 1 }\n", "", None),
    ] {
        directory.write(name, text);
        let program = format!("connector f = file(path: \"DIR/{name}\")\nstream S = E .from(f{parameters}) .emit(v)");
        for options in [String::new(), format!("--input DIR/{name}")] {
            let stderr = directory.run(&program, &options).stderr();
            assert_eq!(stderr.matches("which is read as").count(), usize::from(expected.is_some()), "{text}: {stderr}");
            assert!(stderr.contains(expected.unwrap_or_default()), "{text}: {stderr}");
        }
    }
}

#[test]
fn undeclared_csv_booleans_are_text() {
    let directory = Directory::new();
    directory.write("a.csv", "a,b\ntrue,Yes\n");
    let emitted =
        |event: &str| data(&directory.run(&format!("{event}\nstream S = E .emit(a, b)"), "--input DIR/a.csv"));
    assert_eq!(emitted(""), [json!({"a": "true", "b": "Yes"})]);
    assert_eq!(emitted("event E: a: bool, b: bool"), [json!({"a": true, "b": true})]);
}

#[test]
fn output_files_named_like_another_format_warn() {
    let directory = Directory::new();
    for (connector, parameters, expected) in [
        ("path: \"out.parquet\"", "", Some("does not write such files")),
        ("paths: \"{v}/out.XLSX\"", ", format: \"csv\"", Some("does not write such files")),
        ("path: \"out.jsonl\"", ", path: \"out.avro\"", Some("does not write such files")),
        ("path: \"out.jsonl.gz\"", "", Some("outputs are not compressed")),
        ("path: \"out.csv\"", "", Some("add format: \"csv\"")),
        ("path: \"out.csv\"", ", body: {v: v}", Some("add format: \"csv\"")),
        ("path: \"out.tsv\"", ", format: \"csv\"", Some("compose its lines")),
        ("path: \"out.json\"", ", format: \"cbor\"", Some("remove format:")),
        ("path: \"out.csv\"", ", format: \"csv\"", None),
        ("path: \"out.csv\"", ", body: f\"{v};{v}\"", None),
        ("path: \"out.cbor\"", ", format: \"cbor\"", None),
        ("path: \"old.parquet/out.log\"", "", None),
    ] {
        directory.write(
            "p.vpl",
            format!("connector f = file({connector})\nevent E: v: int\nstream S = E .to(f{parameters})"),
        );
        let (code, output) = command(&directory, &["check", &directory.path("p.vpl").to_string_lossy()]);
        assert!(
            code == Some(expected.is_some().into()) && output.contains("E0825") == expected.is_some(),
            "{connector}{parameters}: {output}"
        );
        assert!(output.contains(expected.unwrap_or_default()), "{connector}{parameters}: {output}");
    }
}
