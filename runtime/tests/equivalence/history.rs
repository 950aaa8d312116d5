//! History and live input together give the results of one run over everything, without those of the history alone.
//! The brokers have the historical records too.

use crate::case::Case;
use crate::case::input::{Record, RecordKind};
use crate::check::folder;
use crate::outcome::{compare, field};
use crate::simulation::{ORIGIN_MS, wall_at};
use crate::{reference, simulation};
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

fn time_of(line: &str) -> Option<i64> {
    let result: serde_json::Value = serde_json::from_str(line).ok()?;
    Some(result["timestamp"].as_str()?.parse::<jiff::Timestamp>().ok()?.as_nanosecond() as i64)
}

pub fn check(case: &Case, plan: &Arc<Plan>) -> Result<(), String> {
    let (history, live): (Vec<Record>, Vec<Record>) = case.records.iter().partition(|of| of.id < case.history_ids);
    let end = history.last().map_or(0, |record| record.time);
    for topic in 0..case.topics.len() {
        let records = || history.iter().filter(|record| record.topic == topic);
        if records().all(|record| record.time < end) {
            // Shrinking has removed its last record.
            return Ok(());
        }
        let text: String = records().map(|record| record.payload(Some(ORIGIN_MS)) + "\n").collect();
        fs::write(folder().join(format!("history-{topic}.jsonl")), text).unwrap();
    }
    let mut actual = simulation::run(case, plan)?;
    let seen = actual.iter().filter(|line| line.contains("\"Seen")).filter_map(|line| field(line, "id"));
    let valid = || live.iter().filter(|record| record.kind == RecordKind::Valid);
    let ids = Vec::from_iter(valid().map(|record| record.id.to_string()));
    compare("live events are lost or repeated", &ids, &Vec::from_iter(seen.map(|id| id.to_string())))?;
    if case.exception().is_some() {
        return Ok(());
    }
    let mut expected = reference::run(case, plan)?;
    let has = |text: &str| case.stages.iter().any(|stage| stage.feature.text.contains(text));
    if let Some(stage) = case.stages.iter().position(|stage| stage.feature.text.contains(".alarm(")) {
        // Active alarms are raised again at the end, which changes everything but their clearing.
        let is_cleared =
            |line: &&String| line.starts_with(&format!("{{\"event_type\":\"S{stage}\"")) && line.contains("cleared");
        let [mut expected, actual] = [expected, actual]
            .map(|lines| Vec::from_iter(lines.iter().filter(is_cleared).map(|of| (time_of(of), field(of, "id")))));
        // Up to the end, a clearing may be muted, but must not be invented or moved.
        expected.retain(|clearing| clearing.0 > Some(wall_at(end)) || actual.contains(clearing));
        let [expected, actual] = [expected, actual].map(|all| Vec::from_iter(all.iter().map(|of| format!("{of:?}"))));
        return compare("alarms clear differently", &expected, &actual);
    }
    // Sinks get the rows of tables at the end. Earlier deadlines can wait for the clock of their key, or for live events.
    if has(".changes()") || has("per: k") || valid().any(|record| record.time <= end) {
        for lines in [&mut expected, &mut actual] {
            lines.retain(|line| time_of(line).is_none_or(|time| time > wall_at(end)));
        }
    } else {
        let history = Case { records: history, start: end, ..case.clone() };
        actual.extend(reference::run_until(&history, plan, end + case.out_of_order)?);
    }
    for lines in [&mut expected, &mut actual] {
        lines.retain(|line| field(line, "tick").is_none());
    }
    compare("results differ from the reference", &expected, &actual)
}
