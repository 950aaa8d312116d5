//! Compares a run that starts from a history with one run over everything.

use crate::case::Case;
use crate::case::input::{Record, RecordKind};
use crate::check::folder;
use crate::history_model::Prediction;
use crate::outcome::{compare, field, is_echo, shifted, stream_of, time_of};
use crate::simulation::{ORIGIN_MS, wall_at};
use crate::{gaps, reference, simulation};
use rarog_lang::plan::Plan;
use std::fs;
use std::sync::Arc;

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
    let mut actual = simulation::run(case, plan)?;
    live_events_are_read_once(case, &actual)?;
    actual.retain(|line| !is_echo(line) && field(line, "tick").is_none());
    if case.order_exception().is_some() {
        Ok(())
    } else if case.has_gap {
        gaps::check(case, &actual)
    } else if case.history_exception().is_some() {
        compare_later_results(case, plan, actual)
    } else {
        Prediction::of(case)?.compare(&actual)
    }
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
    if case.fleet.is_some() && case.records.iter().any(|record| record.skew != 0) {
        // The records of a key that has become idle may be late.
        return Ok(());
    }
    let mut expected =
        if case.fleet.is_some() { reference::run_fleet(case, plan)? } else { reference::run(case, plan)? };
    let end = wall_at(case.muting(&case.event_topics()).end);
    let alarm = case.stages.iter().position(|stage| stage.feature.is_alarm()).map(|index| format!("S{index}"));
    for lines in [&mut expected, &mut actual] {
        lines.retain(|line| {
            !is_echo(line) && field(line, "tick").is_none() && time_of(line).is_none_or(|time| time > end)
        });
        if let Some(alarm) = &alarm {
            // The raise at the end changes everything but the clearing.
            lines.retain(|line| stream_of(line) == Some(alarm) && line.contains("cleared"));
            let clearing = |line: &String| format!("at {:?}, id {:?}", field(line, "timestamp"), field(line, "id"));
            *lines = shifted(lines, 0).iter().map(clearing).collect();
        }
    }
    if case.stages.iter().any(|stage| stage.feature.has("commands:")) {
        // The clearing of an alarm that was shelved at the end may be muted.
        expected.retain(|clearing| actual.contains(clearing));
    }
    compare("later results differ from the reference", &expected, &actual)
}
