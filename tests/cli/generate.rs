//! `generate`: the same events for the same arguments, into a file or on stdout.

use crate::cli::scratch::Scratch;
use crate::cli::{rarog, rarog_with};
use serde_json::Value;

#[test]
fn generation_is_deterministic() {
    for set in ["readings", "sensors", "ticks", "auth", "clicks", "orders"] {
        let first = rarog(&["generate", set, "--count", "50"]).exits(0).stdout;
        assert_eq!(first, rarog(&["generate", set, "--count", "50"]).stdout, "{set}");
        assert_ne!(first, rarog(&["generate", set, "--count", "50", "--seed", "99"]).stdout, "{set}");
        assert_eq!(first.lines().count(), 50);
        for line in first.lines() {
            let event: Value = serde_json::from_str(line).expect("a line is JSON");
            assert!(event["type"].is_string() || event["event_type"].is_string(), "{line}");
        }
    }
}

#[test]
fn file_output_matches_stdout() {
    let scratch = Scratch::new("generate");
    let path = scratch.path("clicks.jsonl");
    let finished = rarog(&["generate", "clicks", "--count", "20", "--output", &path]).exits(0);
    assert_eq!(finished.stdout, "");
    assert_eq!(scratch.read("clicks.jsonl"), rarog(&["generate", "clicks", "--count", "20"]).stdout);
}

/// This is the example from the help text.
#[test]
fn generated_events_run_through_example() {
    let readings = rarog(&["generate", "readings", "--count", "3000"]).exits(0).stdout;
    let run = rarog_with(&["run", "examples/sensors.vpl", "--input", "-"], &readings).exits(0).stderr_has(&["in 3000"]);
    assert!(
        run.stdout.contains(r#""event_type":"Hot""#) && run.stdout.contains(r#""readings":1000"#),
        "{}",
        run.stdout
    );
}

#[test]
fn invalid_arguments_are_rejected() {
    rarog(&["generate", "sensors", "--rate", "5"]).exits(2).stderr_has(&["readings"]);
    rarog(&["generate", "--rate", "-5"]).exits(2).stderr_has(&["positive"]);
    rarog(&["generate", "--output", "no/such/folder/x"]).exits(2).stderr_has(&["no/such/folder/x"]);
}
