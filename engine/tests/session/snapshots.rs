//! Snapshots as stored data.

use crate::{COUNT, TestResult, assert_error, checkout, compile, data, has_message, start};
use rarog_engine::{ErrorKind, Options, Program};
use serde_json::json;
use std::fs;

fn open_window() -> TestResult<Vec<u8>> {
    let mut session = start(COUNT);
    session.push_json("", "{}")?;
    Ok(session.snapshot()?)
}

#[test]
fn any_damage_is_detected() -> TestResult {
    let bytes = open_window()?;
    let program = compile(COUNT);
    let refuses =
        |bytes: &[u8], text| assert_error(program.session().restore(bytes).start(), ErrorKind::InvalidSnapshot, text);
    for index in 0..bytes.len() {
        refuses(&bytes[..index], if index < 8 { "not from Session::snapshot" } else { "truncated" });
        let mut damaged = bytes.clone();
        damaged[index] ^= 2;
        refuses(&damaged, if (8..12).contains(&index) { "upgrade rarog-engine" } else { "cannot restore" });
    }
    refuses(&[&bytes[..], b"x"].concat(), "damaged");
    Ok(())
}

#[test]
fn edited_program_keeps_state() -> TestResult {
    let edited = compile(&format!("stream New = E.distinct(v).emit(v)\n{}", COUNT.replace("S =", "Renamed =")));
    let output = edited.session().restore(open_window()?).start()?.finish()?;
    assert!(has_message(&output, "new, starts without state: stream New"), "{output:?}");
    assert_eq!(data(output), json!([{"n": 1}]));
    Ok(())
}

#[test]
fn state_loss_must_be_allowed() -> TestResult {
    let bytes = open_window()?;
    let other = compile("stream T = E.emit(v)");
    assert_error(other.session().restore(&bytes).start(), ErrorKind::StateLoss, "stream S");
    let output = other.session().restore(&bytes).allow_state_loss(true).start()?.finish()?;
    assert!(has_message(&output, "dropped with its state: stream S"), "{output:?}");
    Ok(())
}

/// `BLESS=1` writes the snapshots that are missing, and never replaces one.
#[test]
fn stored_snapshots_resume() -> TestResult {
    let stored = checkout("tests/stored");
    let input = fs::read_to_string(stored.join("input.jsonl"))?;
    let lines: Vec<_> = input.split_inclusive('\n').collect();
    let programs = [
        ("operators", "operators.vpl"),
        ("tables", "tables.vpl"),
        ("analytics", "0.3.0/operators.vpl"),
        ("trailing", "0.4.0/trailing.vpl"),
        ("deadlines", "0.5.0/deadlines.vpl"),
    ];
    for (release, programs) in [("0.4.0", &programs[..4]), ("0.5.0", &programs[..])] {
        for (name, file) in programs {
            let program = Program::compile(
                fs::read_to_string(stored.join(file))?,
                &Options::new().directory(&stored).name(*file),
            )?;
            let mut uninterrupted = program.session().start()?;
            uninterrupted.push_json("", lines[..100].concat())?;
            let path = stored.join(format!("{release}/snapshots/{name}.snapshot"));
            if std::env::var_os("BLESS").is_some() && !path.exists() {
                fs::create_dir_all(path.with_file_name(""))?;
                fs::write(&path, uninterrupted.snapshot()?)?;
            }
            let mut results = Vec::new();
            for mut session in [uninterrupted, program.session().restore(fs::read(path)?).start()?] {
                results.push(
                    session.push_json("", lines[100..].concat())?.to_json_lines() + &session.finish()?.to_json_lines(),
                );
            }
            assert!(!results[0].is_empty());
            assert_eq!(results[0], results[1], "{name} of {release}");
        }
    }
    Ok(())
}
