//! Compares a run that starts from a history with an undisturbed one, and with one run over everything.

use crate::case::Case;
use crate::case::input::{Record, RecordKind};
use crate::check::folder;
use crate::history_model::Prediction;
use crate::outcome::{compare, field, is_echo, of_stages, shifted, stream_of, time_of};
use crate::simulation::{ORIGIN_MS, wall_at};
use crate::{gaps, reference, simulation};
use rarog_lang::plan::Plan;
use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

const DISTURBED: &str = "results after a history differ from those of an undisturbed run";

pub fn add_to(program: String, case: &Case) -> String {
    (0..case.topics.len()).rev().fold(program, |program, topic| {
        let live = format!("topic: \"t{topic}\"");
        let path = folder().join(format!("history-{topic}.jsonl"));
        format!("connector h{topic} = file(path: {path:?})\n")
            + &program.replace(&live, &format!("{live}, history: h{topic}"))
    })
}

pub fn check(case: &Case, plan: &Arc<Plan>) -> Result<(), String> {
    write_histories(case);
    let actual = results(case, plan)?;
    if case.order_exception().is_some() {
        let Some(part) = case.exact_part() else { return Ok(()) };
        let [expected, actual] = [results(&case.undisturbed(), plan)?, actual];
        return compare(DISTURBED, &of_stages(&expected, part.stages.len()), &of_stages(&actual, part.stages.len()));
    }
    if case.has_gap {
        return gaps::check(case, &actual);
    }
    if case.exception().is_none() {
        compare(DISTURBED, &results(&case.undisturbed(), plan)?, &actual)?;
        if case.has_evident_muting() {
            return Prediction::of(case)?.compare(&actual);
        }
    }
    compare_later_results(case, plan, actual)
}

fn results(case: &Case, plan: &Arc<Plan>) -> Result<Vec<String>, String> {
    let mut lines = simulation::run(case, plan)?;
    live_events_are_read_once(case, &lines)?;
    lines.retain(|line| !is_echo(line) && field(line, "tick").is_none());
    Ok(lines)
}

fn write_histories(case: &Case) {
    for topic in 0..case.topics.len() {
        let records = case.records.iter().filter(|record| record.topic == topic && case.is_historical(record));
        let text: String = records.map(|record| record.payload(Some(ORIGIN_MS)) + "\n").collect();
        fs::write(folder().join(format!("history-{topic}.jsonl")), text).unwrap();
    }
}

fn live_events_are_read_once(case: &Case, lines: &[String]) -> Result<(), String> {
    let is_live = |record: &&Record| record.kind == RecordKind::Valid && !case.is_historical(record);
    let expected = Vec::from_iter(case.records.iter().filter(is_live).map(|record| record.id.to_string()));
    let seen = lines.iter().filter(|line| is_echo(line)).filter_map(|line| field(line, "id"));
    compare("live events are lost or repeated", &expected, &Vec::from_iter(seen.map(|id| id.to_string())))
}

/// Compares what does not depend on the order of events around the end of the history.
fn compare_later_results(case: &Case, plan: &Arc<Plan>, mut actual: Vec<String>) -> Result<(), String> {
    let mut expected =
        if case.fleet.is_some() { reference::run_fleet(case, plan)? } else { reference::run(case, plan)? };
    let end = wall_at(case.muting(&case.event_topics()).end);
    let alarm = case.stages.iter().position(|stage| stage.feature.is_alarm()).map(|index| format!("S{index}"));
    let is_alarm = |line: &String| alarm.is_some() && stream_of(line) == alarm.as_deref();
    // A key with another clock has another end, and its records may be late if it has become idle.
    let skewed = Vec::from_iter(case.records.iter().filter(|record| record.skew != 0).map(|record| record.key));
    let shelved =
        expected.iter().filter(|line| is_alarm(line) && line.contains("shelved") && time_of(line) <= Some(end));
    let shelved = BTreeSet::from_iter(shelved.map(|line| field(line, "k")));
    for lines in [&mut expected, &mut actual] {
        lines.retain(|line| {
            !is_echo(line)
                && field(line, "tick").is_none()
                && time_of(line).is_none_or(|time| time > end)
                && field(line, "k").is_none_or(|key| !skewed.contains(&key))
        });
    }
    if alarm.is_some() {
        // The raise at the end changes everything but the clearing.
        let clearings = |lines: &[String]| {
            shifted(&Vec::from_iter(lines.iter().filter(|line| is_alarm(line) && line.contains("cleared")).cloned()), 0)
        };
        let clearing = |line: &String| format!("at {:?}, id {:?}", field(line, "timestamp"), field(line, "id"));
        let of_reference = clearings(&expected);
        // The first clearing of an alarm that was shelved at the end may be muted.
        let is_keyed = case.stages.iter().any(|stage| stage.feature.is_alarm() && stage.is_keyed);
        let first = |key: &Option<i64>| of_reference.iter().find(|line| !is_keyed || field(line, "k") == *key);
        let optional = Vec::from_iter(shelved.iter().filter_map(first).map(clearing));
        [expected, actual] = [of_reference, clearings(&actual)]
            .map(|lines| lines.iter().map(clearing).filter(|line| !optional.contains(line)).collect());
    }
    compare("later results differ from the reference", &expected, &actual)
}
