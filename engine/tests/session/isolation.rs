//! Sessions affect neither each other nor their process.

use crate::input::ENRICH;
use crate::tables::LIMITS;
use crate::{TestResult, assert_error, compile, data, reasons, start};
use rarog_engine::{CompileError, Error, ErrorKind, Level, Options, Output, Program, Session, SessionBuilder};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::process::Command;
use std::sync::Arc;
use std::thread;

const _: () = {
    const fn is_thread_safe<T: Send + Sync + 'static>() {}
    is_thread_safe::<(Options, Program, SessionBuilder, Session, Output, Error, CompileError)>();
};

#[test]
fn sessions_are_independent_and_change_threads() -> TestResult {
    let program = compile(LIMITS);
    let mut sessions = Vec::new();
    for v in 0..4 {
        let mut session = program.session().start()?;
        session.load_table("T", [json!({"k": 1, "v": v})])?;
        sessions.push(session);
    }
    let threads: Vec<_> =
        sessions.into_iter().map(|mut of| thread::spawn(move || of.push("E", json!({"k": 1})))).collect();
    for (v, thread) in threads.into_iter().enumerate() {
        assert_eq!(data(thread.join().expect("no panic")?), json!([{"v": v}]));
    }
    Ok(())
}

#[test]
fn drop_joins_the_thread() -> TestResult {
    thread_local!(static HELD: RefCell<Option<Arc<()>>> = const { RefCell::new(None) });
    let token = Arc::new(());
    let captured = token.clone();
    let builder = compile(ENRICH).session().enrich(move |_, _| {
        HELD.set(Some(captured.clone()));
        Ok(json!({}))
    });
    let mut session = builder.start()?;
    session.push("", json!({"k": 1}))?;
    assert_eq!(Arc::strong_count(&token), 3);
    drop(session);
    assert_eq!(Arc::strong_count(&token), 1);
    Ok(())
}

#[test]
fn operator_failure_ends_only_its_session() -> TestResult {
    let program = compile(ENRICH);
    let mut healthy = program.session().enrich(|_, _| Ok(json!({"price": 1}))).start()?;
    let mut session = program.session().enrich::<Value>(|_, _| panic!("out of order")).start()?;
    let event = json!({"k": "x".repeat(1000)});
    assert_error(session.push_all("", std::iter::repeat(&event)), ErrorKind::Failed, "stream S failed: out of order");
    assert_error(session.snapshot(), ErrorKind::Failed, "out of order");
    assert_eq!(healthy.push("", &event)?.result_count(), 1);
    Ok(())
}

#[test]
fn messages_and_alerts_are_returned() -> TestResult {
    let mut session =
        start(r#"stream S = E.print(v).log(level: "error", message: "secret").alert(message: "{v} burns")"#);
    let output = session.push_json("", "{\"v\":\"secret\"}\nsecret")?;
    let levels: Vec<_> = output.messages().iter().map(|message| message.level).collect();
    assert_eq!(levels, [Level::Print, Level::Error]);
    assert_eq!((&*output.alerts()[0].stream, &*output.alerts()[0].text), ("S", "secret burns"));
    assert_eq!(reasons(&output), ["bad_json"]);
    Ok(())
}

#[test]
fn nothing_is_printed() -> TestResult {
    let child =
        Command::new(std::env::current_exe()?).args(["messages_and_alerts_are_returned", "--nocapture"]).output()?;
    let stdout = String::from_utf8(child.stdout)?;
    assert!(stdout.contains(" 1 passed") && !stdout.contains("secret"), "{stdout}");
    assert_eq!(String::from_utf8(child.stderr)?, "");
    Ok(())
}
