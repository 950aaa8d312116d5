//! Predicts all results after a history from runs that have neither a history nor per-key clocks (docs/language/history.md).
//!
//! | rule | model |
//! |---|---|
//! | active alarms are raised at the end | commands shelve them for a nanosecond, just after it |
//! | sinks get the current rows of tables | the last change of each key passes through the stateless readers |
//! | they also get the changes that fire later | those that a run has not emitted when its watermark is at the end |
//! | muting | the record with the time of a result has caused it. Without one, it is a deadline |

use crate::case::Case;
use crate::case::fleet::Clocks;
use crate::case::history::Muting;
use crate::case::input::{Record, RecordKind};
use crate::check::{plan_of, program};
use crate::outcome::{compare, field, is_echo, shifted, stream_of, time_of};
use crate::reference;
use crate::simulation::{ORIGIN_MS, wall_at};
use std::collections::BTreeMap;

const RESTART_COMMANDS: &str = r#"event Restart { k: int }
stream Restarts = Restart .select(k, duration: 1ns, command: "shelve")"#;

#[derive(Default)]
pub struct Prediction {
    pub lines: Vec<String>,
    /// Results of an alarm's readers at the time of a muted change. They are muted too if that change has caused them.
    undecided: Vec<String>,
}

impl Prediction {
    pub fn of(case: &Case) -> Result<Prediction, String> {
        let keys =
            if case.clocks() == Clocks::Offset { case.keys().into_iter().map(Some).collect() } else { vec![None] };
        let mut prediction = Prediction::default();
        for key in keys {
            Model::new(case, key).predict(&mut prediction)?;
        }
        Ok(prediction)
    }

    pub fn compare(self, actual: &[String]) -> Result<(), String> {
        let mut actual = shifted(actual, 0);
        for line in shifted(&self.undecided, 0) {
            if let Some(index) = actual.iter().position(|actual| *actual == line) {
                actual.remove(index);
            }
        }
        let expected = shifted(&self.lines, 0);
        compare("results after a history differ from the model", &expected, &actual)
    }
}

struct Model<'c> {
    case: &'c Case,
    /// Set if the keys have different clocks, and so are run one by one.
    key: Option<i64>,
    records: Vec<Record>,
    program: String,
}

impl<'c> Model<'c> {
    fn new(case: &'c Case, key: Option<i64>) -> Model<'c> {
        let mut records = case.merged();
        records.retain(|record| key.is_none_or(|key| key == record.key));
        Model { case, key, records, program: program(&case.with_single_watermark()) }
    }

    fn predict(&self, prediction: &mut Prediction) -> Result<(), String> {
        let alarm = self.case.stages.iter().position(|stage| stage.feature.is_alarm());
        let mut unannounced = Vec::new();
        let lines = match alarm {
            Some(alarm) => self.run_with_raises(alarm, &mut unannounced)?,
            None => self.run(&self.program, reference::payloads(&self.records))?,
        };
        let alarm = alarm.map(|stage| format!("S{stage}"));
        for line in lines {
            if is_echo(&line) || field(&line, "tick").is_some() || self.is_muted(&line) {
                continue;
            }
            let mut simultaneous = unannounced.iter().filter(|change| time_of(change) == time_of(&line));
            if stream_of(&line) == alarm.as_deref() {
                if !simultaneous.any(|change| change_of(change) == change_of(&line)) {
                    prediction.lines.push(line);
                }
            } else if simultaneous.next().is_some() && stream_of(&line) > alarm.as_deref() {
                prediction.undecided.push(line);
            } else {
                prediction.lines.push(line);
            }
        }
        for stage in (0..self.case.stages.len()).filter(|stage| self.case.stages[*stage].feature.emits_changes()) {
            prediction.lines.extend(self.current_rows(stage)?);
            prediction.lines.extend(self.later_changes(stage)?);
        }
        Ok(())
    }

    fn run(&self, program: &str, mut input: Vec<String>) -> Result<Vec<String>, String> {
        input.push(reference::unread_event(reference::horizon(self.case)));
        reference::replay_merged(&plan_of(program), &self.records, &input)
    }

    /// Returns the results that have fired when the history of a stage ends.
    fn run_history(&self, program: &str, stage: usize) -> Result<Vec<String>, String> {
        let end = self.end_of_stage(stage);
        let records = Vec::from_iter(self.records.iter().filter(|record| record.timestamp() <= end).copied());
        let mut input = reference::payloads(&records);
        input.push(reference::unread_event(end));
        reference::replay_unfinished(&plan_of(program), &input)
    }

    /// Runs the program with one more stream, and returns the results of that stream.
    fn probe(&self, stream: &str) -> Result<Vec<String>, String> {
        let program = format!("{}stream Probe = {stream}", self.program);
        let mut lines = self.run(&program, reference::payloads(&self.records))?;
        lines.retain(|line| stream_of(line) == Some("Probe"));
        Ok(lines)
    }

    /// Returns the declaration of a stage, without its name.
    fn definition(&self, stage: usize) -> &str {
        let start = format!("stream S{stage} = ");
        self.program.lines().find_map(|line| line.strip_prefix(&start)).expect("each stage is a stream")
    }

    fn muting(&self, topics: &[usize], key: Option<i64>) -> Muting {
        key.map_or_else(|| self.case.muting(topics), |key| self.case.key_muting(topics, key))
    }

    fn end_of_stage(&self, stage: usize) -> i64 {
        self.muting(&self.case.topics_of_stage(stage), self.key).end
    }

    fn is_muted(&self, line: &str) -> bool {
        let (Some(stream), Some(time)) = (stream_of(line), time_of(line)) else { return false };
        let index: usize = stream.trim_matches(char::is_alphabetic).parse().expect("streams are numbered");
        let is_side = stream.starts_with("Side");
        let topics = if is_side { vec![index] } else { self.case.topics_of_stage(index) };
        let has_key_clocks = !is_side && self.case.stages[index].feature.has("per: k");
        let muting = self.muting(&topics, if has_key_clocks { field(line, "k") } else { self.key });
        let is_cause = |record: &&Record| {
            record.kind == RecordKind::Valid && topics.contains(&record.topic) && wall_at(record.timestamp()) == time
        };
        match self.records.iter().filter(is_cause).find(|record| !has_key_clocks && self.case.crosses(record, muting)) {
            Some(record) => self.case.is_historical(record),
            None => time <= wall_at(muting.deadlines),
        }
    }

    fn run_with_raises(&self, stage: usize, unannounced: &mut Vec<String>) -> Result<Vec<String>, String> {
        let end = self.end_of_stage(stage);
        let definition = self.definition(stage);
        let (alarm, rest) = split_after_alarm(definition);
        let mut changes: BTreeMap<i64, Vec<String>> = BTreeMap::new();
        for line in self.probe(&format!("{alarm} .emit(k, alarm)"))? {
            let key = if self.case.stages[stage].is_keyed { field(&line, "k").unwrap_or(0) } else { 0 };
            changes.entry(key).or_default().push(line);
        }
        let mut input = reference::payloads(&self.records);
        let position = self.records.iter().take_while(|record| record.timestamp() <= end).count();
        for (key, changes) in changes {
            let (past, later) = changes.split_at(changes.partition_point(|line| time_of(line) <= Some(wall_at(end))));
            match AlarmState::after(past) {
                AlarmState::Inactive => {}
                AlarmState::Active => input.insert(position, reference::event("Restart", key, wall_at(end) + 1)),
                AlarmState::Shelved => unannounced.extend(unannounced_changes(later).cloned()),
            }
        }
        self.run(&self.program.replace(definition, &restartable(alarm, rest, end)), input)
    }

    /// Returns the insertions that a stage and its stateless readers emit at the end of the history.
    fn current_rows(&self, stage: usize) -> Result<Vec<String>, String> {
        let definition = self.definition(stage);
        let (changes, _) = definition.split_once(" .emit(").unwrap();
        let mut rows = BTreeMap::new();
        let probe = format!("{changes} .emit(k: key, v: after.v ?? 0, id: after.id ?? 0, gone: after is null)");
        for line in self.run_history(&format!("{}stream Probe = {probe}", self.program), stage)? {
            if stream_of(&line) == Some("Probe") {
                rows.insert(field(&line, "k"), line);
            }
        }
        let time = ORIGIN_MS + self.case.muting(&self.case.topics_of_stage(stage)).end;
        let mut input = Vec::new();
        for line in rows.values().filter(|line| line.contains(r#""gone":false"#)) {
            let [key, value, id] = ["k", "v", "id"].map(|name| field(line, name).unwrap());
            input.push(format!(r#"{{"event_type":"Row","k":{key},"v":{value},"id":{id},"ts":{time}}}"#));
        }
        let program = self.program.replace(definition, "Row .emit(k, v, id)") + "event Row { k: int, v: int, id: int }";
        let streams = self.stateless_readers(stage);
        input.push(reference::unread_event(reference::horizon(self.case)));
        let mut lines = reference::replay(&plan_of(&program), &input)?;
        lines.retain(|line| streams.iter().any(|stream| stream_of(line) == Some(stream)));
        Ok(lines)
    }

    /// Returns the changes that are dated up to the end, but fire after it, as that of a session that ends then does.
    fn later_changes(&self, stage: usize) -> Result<Vec<String>, String> {
        let streams = self.stateless_readers(stage);
        let mut lines = self.run(&self.program, reference::payloads(&self.records))?;
        lines.retain(|line| streams.iter().any(|stream| stream_of(line) == Some(stream)) && self.is_muted(line));
        for fired in self.run_history(&self.program, stage)? {
            if let Some(index) = lines.iter().position(|line| *line == fired) {
                lines.remove(index);
            }
        }
        Ok(lines)
    }

    /// Returns the stream of a stage, and those that get its results without any state in between.
    fn stateless_readers(&self, stage: usize) -> Vec<String> {
        let mut stages = vec![stage];
        for reader in stage + 1..self.case.stages.len() {
            if self.case.stages[reader].feature.is_stateless()
                && self.case.stage_before(reader) == stages.last().copied()
            {
                stages.push(reader);
            }
        }
        stages.into_iter().map(|stage| format!("S{stage}")).collect()
    }
}

fn split_after_alarm(definition: &str) -> (&str, &str) {
    let start = definition.find(".alarm(").unwrap();
    definition.split_at(start + definition[start..].find(')').unwrap() + 1)
}

/// Returns the definition of an alarm that also obeys `Restart` events, and does not emit their `"shelved"`.
fn restartable(alarm: &str, rest: &str, end: i64) -> String {
    let open = alarm.strip_suffix(')').unwrap();
    let (parameters, commands) = match open.split_once(", commands: ") {
        Some((parameters, own)) => (parameters, format!("merge({own}, Restarts)")),
        None => (open, "Restarts".into()),
    };
    let is_own_change = format!("event_time() - to_timestamp({}) != 1ns", ORIGIN_MS + end);
    format!(
        "{parameters}, commands: AllCommands) .where({is_own_change}){rest}\nstream AllCommands = {commands}\n{RESTART_COMMANDS}"
    )
}

enum AlarmState {
    Inactive,
    Active,
    /// Active, but shelved.
    Shelved,
}

impl AlarmState {
    /// When the shelving of an active alarm ends, it is raised again.
    fn after(changes: &[String]) -> AlarmState {
        changes.iter().fold(AlarmState::Inactive, |state, change| match state {
            _ if change.contains("raised") => AlarmState::Active,
            _ if change.contains("cleared") => AlarmState::Inactive,
            AlarmState::Active if change.contains("shelved") => AlarmState::Shelved,
            state => state,
        })
    }
}

/// Returns the changes of a shelved alarm before it is raised again. They are muted, because no sink has got its raise.
fn unannounced_changes(changes: &[String]) -> impl Iterator<Item = &String> {
    changes.iter().take_while(|change| !change.contains("raised")).filter(|change| !change.contains("shelved"))
}

/// Returns the key of an alarm's result, and what has happened to it.
fn change_of(line: &str) -> (Option<i64>, Option<&str>) {
    (field(line, "k"), line.split_once(r#""alarm":""#).and_then(|(_, rest)| rest.split('"').next()))
}
