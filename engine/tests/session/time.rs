//! Event time and `advance_to`.

use crate::{COUNT, TestResult, assert_error, data, reasons, start};
use rarog_engine::{ErrorKind, Session, Timestamp};
use serde_json::{Value, json};

fn advance(session: &mut Session, secs: i64) -> Value {
    data(session.advance_to(Timestamp::from_secs(secs)).expect("it advances"))
}

#[test]
fn advance_respects_out_of_order() -> TestResult {
    let mut session = start(&COUNT.replace(".window", ".watermark(out_of_order: 5s).window"));
    session.push_evt("", "@1s E {}")?;
    assert_eq!(advance(&mut session, 14), json!([]));
    session.push_evt("", "@9s E {}")?;
    assert_eq!(advance(&mut session, 15), json!([{"n": 2}]));
    assert_eq!(advance(&mut session, 0), json!([]));
    assert_eq!(reasons(&session.push_evt("", "@2s E {}")?), ["late"]);
    Ok(())
}

#[test]
fn advance_fires_absences_timers_and_expiry() -> TestResult {
    let mut session = start(
        "stream A = E as e -> not F .within(5s).emit(absent: e.k)\n\
        stream B = timer(20s, initial_delay: 20s).emit(tick)\n\
        table T = E.key(k).ttl(10s)\nstream C = T.changes().emit(expired: before.k)",
    );
    session.push_evt("", "@1s E { k: 1 }")?;
    assert_eq!(advance(&mut session, 5), json!([]));
    assert_eq!(advance(&mut session, 7), json!([{"absent": 1}]));
    assert_eq!(advance(&mut session, 11), json!([{"expired": 1}]));
    assert_eq!(advance(&mut session, 41), json!([{"tick": 0}, {"tick": 1}]));
    Ok(())
}

#[test]
fn advance_moves_per_key_watermarks() -> TestResult {
    let mut session =
        start("stream S = E as e -> not E .within(30s).partition_by(k).watermark(per: k, idle: 1s).emit(k)");
    session.push_evt("", "@1s E { k: 1 }\n@10s E { k: 2 }")?;
    assert_eq!(advance(&mut session, 30), json!([]));
    assert_eq!(advance(&mut session, 32), json!([{"k": 1}]));
    assert_eq!(advance(&mut session, 41), json!([{"k": 2}]));
    // A gap of hours must not count twice, as a jump of the key's clock and as silence.
    session.push_evt("", "@10000s E { k: 1 }")?;
    assert_eq!(advance(&mut session, 10_029), json!([]));
    assert_eq!(advance(&mut session, 10_031), json!([{"k": 1}]));
    Ok(())
}

#[test]
fn wall_clock_is_not_used() -> TestResult {
    let mut session = start("stream S = E.emit(v)");
    let mut output = session.push_json("", "{}")?;
    advance(&mut session, 60);
    output.append(session.push_json("", "{}\n{\"ts\":\"2200-01-01T00:00:00Z\"}")?);
    output.append(session.push_json("", "{}")?);
    let times: Vec<_> = output.results().map(|result| result.timestamp().to_string()).collect();
    assert_eq!(times, ["1970-01-01T00:00:00Z", "1970-01-01T00:01:00Z", "2200-01-01T00:00:00Z", "2200-01-01T00:00:00Z"]);
    Ok(())
}

#[test]
fn extreme_times_are_accepted() -> TestResult {
    let mut session = start(COUNT);
    assert_eq!(advance(&mut session, i64::MIN), json!([]));
    session.push_json("", "{}")?;
    assert_eq!(advance(&mut session, i64::MAX), json!([{"n": 1}]));
    Ok(())
}

#[test]
fn timer_ticks_are_limited() -> TestResult {
    let mut session = start("stream S = timer(1s).emit(tick)\nstream T = E.emit(v)");
    advance(&mut session, 0);
    assert_error(session.advance_to(Timestamp::from_secs(1 << 31)), ErrorKind::InvalidArgument, "smaller steps");
    assert_eq!(advance(&mut session, 1), json!([{"tick": 0}]));
    assert_error(session.push("", json!({"ts": "2026-01-01T00:00:00Z"})), ErrorKind::Failed, "a timer would tick");
    Ok(())
}

#[test]
fn finish_closes_windows_and_the_session() -> TestResult {
    let mut session = start(COUNT);
    session.push_json("", "{}")?;
    assert_eq!(data(session.finish()?), json!([{"n": 1}]));
    assert_error(session.push_json("", "{}"), ErrorKind::Finished, "start a new one");
    assert_error(session.snapshot(), ErrorKind::Finished, "start a new one");
    Ok(())
}
