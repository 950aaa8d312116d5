//! Runs a case and checks its results.

use crate::brokers::topic_name;
use crate::case::features::Property;
use crate::case::input::RecordKind;
use crate::case::program::Environment;
use crate::case::{Case, Connector};
use crate::outcome::{compare, device_results, field, of_stages, time_of};
use crate::simulation::ORIGIN_MS;
use crate::{clock_faults, history, reference, simulation};
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::connector_kind::KINDS;
use rarog_lang::plan::Plan;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// In an error, the text before the first colon identifies the kind of failure.
pub type Check = fn(&Case) -> Result<(), String>;

/// Returns the folder for the files of this thread's case.
pub fn folder() -> PathBuf {
    let thread = format!("{:?}", std::thread::current().id()).replace(['(', ')'], "");
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("equivalence-{}-{thread}", std::process::id()))
}

pub fn declaration(connector: Connector) -> &'static str {
    match connector {
        Connector::Mqtt => r#"mqtt(host: "localhost")"#,
        Connector::Kafka => r#"kafka(brokers: "localhost")"#,
        Connector::JetStream => r#"nats(servers: "localhost", jetstream: true)"#,
        Connector::Files => r#"file(path: "unused")"#,
    }
}

pub fn program(case: &Case) -> String {
    let connector = |index: usize| declaration(case.connectors[index]).into();
    let topic = |topic| match case.connector_of(topic) {
        Connector::Files => format!("{}/{topic}-*.jsonl", folder().display()),
        _ => topic_name(topic),
    };
    let echoes_input = case.exception().is_some() || case.history_ids > 0 || case.clock_fault().is_some();
    let sink = if case.has_sink { r#" .to(out, topic: "results")"# } else { "" };
    let mut program = case.program(&Environment { connector: &connector, topic: &topic, sink, echoes_input });
    if case.has_sink {
        program += &format!("connector out = {}\n", declaration(Connector::Mqtt));
    }
    if case.history_ids > 0 { history::add_to(program, case) } else { program }
}

pub fn plan(case: &Case) -> Arc<Plan> {
    plan_of(&program(case))
}

pub fn plan_of(program: &str) -> Arc<Plan> {
    let options = CompileOptions { connector_kinds: KINDS, ..CompileOptions::default() };
    let mut compiled = compile(program, &options);
    // Refused programs still run if they were deployed before.
    Arc::new(compiled.take_stored_plan().unwrap_or_else(|| panic!("{program}{:?}", compiled.diagnostics)))
}

pub fn check(case: &Case) -> Result<(), String> {
    check_with(case, run_and_compare)
}

pub fn check_with(case: &Case, check: Check) -> Result<(), String> {
    write_files(&as_read(case));
    let verdict = catch_unwind(|| check(case)).unwrap_or_else(|_| Err("the simulation panicked".into()));
    fs::remove_dir_all(folder()).unwrap();
    verdict
}

/// No wall clock advances time after the end of files, so those of a fleet include its witnesses.
fn as_read(case: &Case) -> Case {
    if case.fleet.is_some() && case.has_end() { case.with_witnesses() } else { case.clone() }
}

fn write_files(case: &Case) {
    fs::create_dir_all(folder()).unwrap();
    for topic in (0..case.topics.len()).filter(|topic| case.connector_of(*topic) == Connector::Files) {
        for partition in 0..case.topics[topic].partitions {
            let records = case.records.iter().filter(|record| record.topic == topic && record.partition == partition);
            let text: String = records.map(|record| record.payload(Some(ORIGIN_MS)) + "\n").collect();
            fs::write(folder().join(format!("{topic}-{partition}.jsonl")), text).unwrap();
        }
    }
}

pub fn run_and_compare(case: &Case) -> Result<(), String> {
    let plan = plan(case);
    if case.history_ids > 0 {
        return history::check(case, &plan);
    }
    let actual = simulation::run(case, &plan)?;
    if case.fleet.is_some() {
        return compare_fleet(case, &plan, actual);
    }
    let mut results = [reference::run(case, &plan)?, actual];
    if case.exception().is_some() {
        account_for_events(case, &results[1])?;
        let exact_stages = case.exact_part().map_or(0, |part| part.stages.len());
        results = results.map(|lines| of_stages(&lines, exact_stages));
    }
    // Timers follow the wall clock, for as long as the run lasts.
    let comparable = |lines: Vec<String>| -> Vec<String> {
        lines
            .into_iter()
            .filter_map(|line| {
                field(&line, "tick").map_or(Some(line), |tick| (!case.has_end()).then(|| format!("tick {tick}")))
            })
            .collect()
    };
    let [expected, actual] = results.map(comparable);
    compare("results differ from the reference", &expected, &actual)
}

fn compare_fleet(case: &Case, plan: &Arc<Plan>, actual: Vec<String>) -> Result<(), String> {
    if case.order_exception().is_some() {
        return account_for_events(case, &actual);
    }
    if case.clock_fault().is_some() {
        account_for_events(case, &actual)?;
    }
    let actual = device_results(actual);
    clock_faults::check(case, &actual)?;
    if case.exception().is_some() {
        return Ok(());
    }
    compare("results differ from the reference", &reference::run_fleet(case, plan)?, &actual)
}

/// Drops the results that a correction replaces: that of the same window, or of a session that has grown.
fn without_revised<'l>(firings: impl Iterator<Item = &'l String>) -> Vec<&'l String> {
    let mut current: Vec<&String> = Vec::new();
    for line in firings {
        if field(line, "_revision").is_some() {
            let has_key = |other: &str| field(other, "k") == field(line, "k");
            let window = current.iter().rposition(|other| has_key(other) && time_of(other) == time_of(line));
            let session = || current.iter().rposition(|other| has_key(other));
            if let Some(revised) = window.or_else(session) {
                current.remove(revised);
            }
        }
        current.push(line);
    }
    current
}

/// Checks that each event is read once, and that the stages which count their input have counted or reported all of it.
pub fn account_for_events(case: &Case, lines: &[String]) -> Result<(), String> {
    let case = &as_read(case);
    let starting = |prefix: String| lines.iter().filter(move |line| line.starts_with(&prefix));
    let results = |stream: String| starting(format!("{{\"event_type\":\"{stream}\""));
    let expected = case.records.iter().filter_map(|record| match record.kind {
        RecordKind::Invalid => Some(format!(r#"dead letter of input: bad_field, "id":{}"#, record.id)),
        RecordKind::Unread => None,
        _ => (!case.topics[record.topic].is_table).then(|| format!("id {}", record.id)),
    });
    let seen = (0..case.topics.len()).flat_map(|topic| results(format!("Seen{topic}")));
    let seen = seen.map(|line| format!("id {}", field(line, "id").unwrap()));
    let actual = seen.chain(starting("dead letter of input".into()).cloned());
    compare("events are lost or repeated", &Vec::from_iter(expected), &Vec::from_iter(actual))?;
    for stage in (0..case.stages.len()).filter(|stage| case.stages[*stage].feature.is(Property::Counts)) {
        let input = match case.stage_before(stage) {
            Some(before) => results(format!("S{before}")).count(),
            None => case.head.iter().flat_map(|topic| results(format!("Seen{topic}"))).count(),
        };
        let firings = results(format!("S{stage}"));
        let current = if case.has_key_clocks() { without_revised(firings) } else { firings.collect() };
        let counted: i64 = current.into_iter().filter_map(|line| field(line, "n")).sum();
        let late = starting(format!("dead letter of S{stage}:")).count();
        if counted as usize + late != input {
            return Err(format!(
                "records are unaccounted for: S{stage} counted {counted} of {input}, and reported {late}"
            ));
        }
    }
    Ok(())
}
