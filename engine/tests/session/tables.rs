//! Filling and querying tables.

use crate::{TestResult, assert_error, compile, data, has_message, reasons, start};
use rarog_engine::ErrorKind;
use serde_json::{Value, json};

pub const LIMITS: &str = "connector limits = file(path: \"limits.csv\")\nevent R: k: int, v: int\n\
    table T = R.from(limits).key(k)\nview Total = T.aggregate(total: sum(v))\n\
    stream S = E.lookup(T as t, on: k == t.k).emit(v: t.v)";

#[test]
fn tables_are_filled_and_queried() -> TestResult {
    let program = compile(LIMITS);
    let mut session = program.session().start()?;
    assert!(session.query::<Value>("T", &[])?.is_empty());
    session.load_table("T", [json!({"k": 3, "v": 30})])?;
    session.load_table_csv("T", "k,v\n2,20\n")?;
    assert_eq!(reasons(&session.load_table_json("T", "{\"k\":1,\"v\":10}\n{}")?), ["no_key"]);
    let mut session = program.session().restore(session.snapshot()?).start()?;
    assert_eq!(session.query::<Value>("T", &["2"])?, [json!({"k": 2, "v": 20})]);
    assert_eq!(data(session.push_evt("", "@5s E { k: 1 }\n@6s E { k: 9 }")?), json!([{"v": 10}]));
    assert_eq!(session.stats().lookup_misses, 1);
    session.load_table("T", [json!({"k": 1, "v": 11})])?;
    session.push("R", json!({"k": 2, "v": 21}))?;
    assert_eq!(data(session.push_evt("", "@7s E { k: 1 }\n@7s E { k: 2 }")?), json!([{"v": 11}, {"v": 21}]));
    session.finish()?;
    assert_eq!(session.query::<Value>("Total", &[])?, [json!({"total": 62})]);
    Ok(())
}

#[test]
fn table_mistakes_are_explained() -> TestResult {
    let mut session = start(LIMITS);
    assert_error(session.query::<Value>("Totl", &[]), ErrorKind::InvalidArgument, "did you mean Total?");
    assert_error(session.query::<Value>("T", &["x"]), ErrorKind::InvalidArgument, "not a valid int");
    assert_error(session.load_table_json("Total", "{}"), ErrorKind::InvalidArgument, "is computed");
    assert!(has_message(&session.push_json("E", "{}")?, "table T is empty"));
    Ok(())
}

#[test]
fn first_changes_of_a_new_view_survive_a_snapshot() -> TestResult {
    let mut session = start(LIMITS);
    session.load_table("T", [json!({"k": 1, "v": 1})])?;
    let edited =
        compile(&format!("{LIMITS}\nview N = T.aggregate(n: count())\nstream C = N.changes().emit(n: after.n)"));
    let mut first = edited.session().restore(session.snapshot()?).start()?;
    let mut second = edited.session().restore(first.snapshot()?).start()?;
    assert_eq!(data(first.finish()?), json!([{"n": 1}]));
    assert_eq!(data(second.finish()?), json!([{"n": 1}]));
    Ok(())
}
