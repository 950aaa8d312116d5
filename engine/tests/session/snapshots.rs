//! Snapshots as stored data.

use crate::{COUNT, TestResult, assert_error, checkout, compile, data, has_message, start};
use rarog_engine::{ErrorKind, Options, Program, Session};
use rarog_testkit::stored::assert_rest;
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
    let start = |file: &str, snapshot: Option<Vec<u8>>| -> TestResult<Session> {
        let options = Options::new().directory(&stored).name(file);
        let program = Program::compile(fs::read_to_string(stored.join(file))?, &options)?;
        let Some(snapshot) = snapshot else {
            let mut session = program.session().start()?;
            session.push_json("", lines[..100].concat())?;
            return Ok(session);
        };
        Ok(program.session().restore(snapshot).start()?)
    };
    let rest = |mut session: Session| -> TestResult<String> {
        Ok(session.push_json("", lines[100..].concat())?.to_json_lines() + &session.finish()?.to_json_lines())
    };
    // Up to 0.5.0, some records before the snapshot were late. The folders have what followed then.
    let programs = [
        ("operators", "operators.vpl", Some("on-file")),
        ("tables", "tables.vpl", None),
        ("analytics", "0.3.0/operators.vpl", Some("0.3.0/on-file")),
        ("trailing", "0.4.0/trailing.vpl", None),
        ("deadlines", "0.5.0/deadlines.vpl", Some("0.5.0/deadlines")),
    ];
    for (release, programs) in [("0.4.0", &programs[..4]), ("0.5.0", &programs[..])] {
        for &(name, file, folder) in programs {
            let path = stored.join(format!("{release}/snapshots/{name}.snapshot"));
            if std::env::var_os("BLESS").is_some() && !path.exists() {
                fs::create_dir_all(path.with_file_name(""))?;
                fs::write(&path, start(file, None)?.snapshot()?)?;
            }
            let results = rest(start(file, Some(fs::read(path)?))?)?;
            assert!(!results.is_empty());
            match folder {
                Some(folder) if release <= "0.5.0" => assert_rest(&results, file, folder),
                _ => assert_eq!(results, rest(start(file, None)?)?, "{name} of {release}"),
            }
        }
    }
    Ok(())
}
