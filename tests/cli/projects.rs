//! `rarog test` and `rarog replay` on the test cases of a user's project.

use crate::cli::rarog;
use crate::cli::scratch::Scratch;
use std::fs;

const PROGRAM: &str = "event Reading:\n    at: timestamp\n    v: int\nstream Hot = Reading\n    .from(plant, topic: \"a\")\n    \
                       .where(v > 50)\n    .to(plant, topic: \"b\")\n";

fn input() -> String {
    let reading = |v: u32| format!("{{\"event_type\":\"Reading\",\"at\":\"2026-01-01T08:00:{v}Z\",\"v\":{v}}}\n");
    [10, 51, 20, 55].map(reading).concat()
}

/// A project with a program in `hot.vpl` and a case that imports it.
fn project(name: &str) -> Scratch {
    let scratch = Scratch::new(name);
    fs::create_dir_all(scratch.path("cases/hot")).expect("the folder can be made");
    scratch.file("hot.vpl", PROGRAM);
    scratch.file("cases/hot/program.vpl", "import \"../../hot.vpl\"\n");
    scratch.file("cases/hot/input.jsonl", input());
    scratch
}

#[test]
fn cases_are_blessed_and_checked() {
    let scratch = project("cases");
    let test = |args: &[&str]| rarog(&[&["test", &scratch.path("")], args].concat());
    test(&[]).exits(1);
    assert!(test(&["--bless"]).exits(0).stdout.contains("0 passed, 0 failed, 1 written"));
    assert_eq!(scratch.read("cases/hot/expected.jsonl").lines().count(), 2);
    assert_eq!(test(&[]).exits(0).stdout, "1 passed, 0 failed\n");
    scratch.file("hot.vpl", PROGRAM.replace("50", "54"));
    let failed = test(&[]).exits(1).stdout;
    assert!(failed.contains("cases/hot") && failed.contains("the outputs differ from the expected ones"), "{failed}");
    assert!(failed.contains("\n-Reading 2026-01-01T08:00:51Z "), "{failed}");
    assert!(!failed.contains('\x1b'), "no colours without a terminal: {failed}");
    let json: serde_json::Value = serde_json::from_str(&test(&["--json"]).exits(1).stdout).expect("it is JSON");
    assert_eq!((&json["schema"], &json["cases"][0]["verdict"]), (&"rarog.test/1".into(), &"failed".into()));
    scratch.file("hot.vpl", PROGRAM.replace("v > 50", "w > 50"));
    assert!(test(&[]).exits(1).stdout.contains("E0206"), "program errors are reported");
}

#[test]
fn cases_have_tables_and_options() {
    let scratch = Scratch::new("options");
    scratch.file(
        "program.vpl",
        "connector db = postgres(url: \"postgres://db.example/plant\")\n\
         event Limit { id: str, most: int }\nevent Reading { at: timestamp, id: str, v: int }\n\
         table Limits = Limit .from(db, table: \"limits\") .key(id)\n\
         stream Hot = Reading .lookup(Limits as l, on: id == l.id) .where(v > l.most) .window(1h) .aggregate(n: count()) .emit(n)\n",
    );
    scratch.file("input.csv", "at,id,v\n2026-01-01 09:10:00,a,7\n2026-01-01 08:10:00,a,9\n2026-01-01 08:20:00,a,1\n");
    scratch.file("my limits.csv", "id,most\na,5\n");
    let with = |options: &str, words: &[&str]| {
        scratch.file("options.txt", options);
        rarog(&[&words[..1], &[scratch.path("").as_str()], &words[1..]].concat())
    };
    let empty = with("--event Reading --time-zone UTC", &["test", "--bless"]).exits(0).stdout;
    assert!(empty.contains("warning: the expectation is empty"), "{empty}");
    let options = "\u{feff}# A comment\r\n--table 'Limits=my limits.csv' --sort\r\n--event Reading --time-zone=Europe/Berlin --end keep";
    assert!(!with(options, &["test", "--bless"]).exits(0).stdout.contains("warning"));
    let expected = "{\"event_type\":\"Hot\",\"timestamp\":\"2026-01-01T08:00:00Z\",\"data\":{\"n\":1}}\n";
    assert_eq!(scratch.read("expected.jsonl"), expected);
    assert_eq!(with(options, &["replay", "--against", &scratch.path("program.vpl")]).stdout, "the same 1 outputs\n");
    for (options, cause) in [
        ("--connector db=mqtt://localhost", "a case can have --input, --sort"),
        ("--table Limit=x.csv", "Limits"),
        ("--table Limits=x.csv", "x.csv"),
        ("--event 'Reading", "a quote is not closed"),
    ] {
        let failed = with(options, &["test"]).exits(1).stdout;
        assert!(failed.contains(cause), "{options}: {failed}");
    }
}

#[test]
fn error_cases_and_empty_directories() {
    let scratch = Scratch::new("refused");
    rarog(&["test", &scratch.path("")]).exits(2).stderr_has(&["there are no cases"]);
    scratch.file("program.vpl", "event A:\n    v: int\nstream S = A\n    .emit(w)\n");
    scratch.file("expected_errors.jsonl", "{\"code\": \"E0206\", \"line\": 4}\n");
    rarog(&["test", &scratch.path("")]).exits(0);
    scratch.file("expected_errors.jsonl", "{\"code\": \"E0206\", \"line\": 3}\n");
    assert!(rarog(&["test", &scratch.path("")]).exits(1).stdout.contains("+{\"code\": \"E0206\", \"line\": 4}"));
}

#[test]
fn test_command_runs_golden_cases() {
    let finished = rarog(&["test", "tests/cases/emit-arith", "tests/cases/agg-multi-key"]).exits(0);
    assert_eq!(finished.stdout, "2 passed, 0 failed\n");
}

#[test]
fn replay_compares_program_versions() {
    let scratch = project("replay");
    let case = scratch.path("cases/hot");
    let new = scratch.file("new.vpl", PROGRAM.replace("50", "49 + 1"));
    let replay = |args: &[&str]| rarog(&[&["replay", &case, "--against", &new], args].concat());
    assert_eq!(replay(&[]).exits(0).stdout, "the same 2 outputs\n");
    scratch.file("new.vpl", PROGRAM.replace("50", "15"));
    let differs = replay(&[]).exits(1).stdout;
    assert!(
        differs.contains("\n+Reading 2026-01-01T08:00:20Z ") && differs.ends_with("2 outputs before, 3 now\n"),
        "{differs}"
    );
    scratch.file("new.vpl", "stream");
    replay(&[]).exits(1).stderr_has(&["error["]);
}
