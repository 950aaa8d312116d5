//! Links the changes of alarms to the records and commands that have caused them.
//!
//! The operator traces times, not rows. A record counts at its own time or later, and records are taken in order of arrival.

use super::reader::{KeyedRow, TraceReader, is_same_key, key_text, loose, time_text};
use rarog_dataflow::observe::alarms::{AlarmAction, AlarmCause, AlarmChange};
use rarog_dataflow::observe::trace::{RowId, TracedAlarmChange};
use rarog_lang::describe::duration;
use rarog_lang::eval::interpreter::RecordAccess;
use rarog_lang::eval::order::same_key;
use rarog_lang::explanation::{StepOutcome, StoryStep};
use rarog_lang::plan::{Alarm, ColumnSource, Expr, NodeId};
use rarog_lang::value::Value;
use rarog_lang::value::text::to_text;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

/// The maximum number of changes that are listed for one record.
const CHANGES_PER_RECORD: usize = 3;

#[derive(Clone, Copy)]
pub struct AlarmResult<'t> {
    id: RowId,
    traced: &'t TracedAlarmChange,
    /// The key's latest record, if it is in the trace.
    latest: Option<RowId>,
    /// The record that it has emitted, if that is in the trace.
    emitted: Option<RowId>,
}

impl AlarmResult<'_> {
    /// Returns the record whose conditions explain it.
    fn evidence(&self) -> Option<RowId> {
        if self.traced.change == AlarmChange::Cleared { self.latest } else { self.emitted }
    }
}

/// The results of one `.alarm` in order, by their [loose] key.
pub type AlarmResults<'t> = HashMap<String, Vec<AlarmResult<'t>>>;

struct TracedCommand {
    /// `None` for a command from the API.
    row: Option<RowId>,
    place: (u64, u64),
    time: i64,
    action: AlarmAction,
    by: Option<String>,
}

/// The trace of one `.alarm`.
pub struct AlarmReader<'r, 't> {
    reader: &'r TraceReader<'t>,
    node: NodeId,
    alarm: &'t Alarm,
    key: Vec<Expr>,
}

impl<'t> TraceReader<'t> {
    pub fn alarm<'r>(&'r self, node: NodeId, alarm: &'t Alarm) -> AlarmReader<'r, 't> {
        AlarmReader { reader: self, node, alarm, key: alarm.key.iter().map(|part| part.value.clone()).collect() }
    }
}

impl<'t> AlarmReader<'_, 't> {
    /// Returns the last result of a chunk that raises the alarm of a key.
    pub fn raised(&self, chunk: u64, key_hash: u64) -> Option<RowId> {
        let is_wanted = |result: &&AlarmResult| {
            result.id.chunk == chunk
                && result.traced.key_hash == key_hash
                && result.traced.change == AlarmChange::Raised
        };
        self.results().values().flatten().filter(is_wanted).map(|result| result.id).max()
    }

    /// Returns the records that have caused a result, with their roles.
    pub fn parents(&self, id: RowId) -> Vec<(String, Option<RowId>)> {
        let Some(result) = self.result(id) else { return Vec::new() };
        let first = self.first_true(result);
        let has_first = result.traced.true_since.is_some() && first != result.emitted;
        let since = has_first.then_some(("since", first));
        let decisive = (result.emitted != result.latest).then_some(("decisive", result.emitted));
        let latest = result.traced.last_record.map(|_| ("latest", result.latest));
        let command = self.command_of(result).and_then(|command| command.row).map(|row| ("command", Some(row)));
        [since, decisive, latest, command].into_iter().flatten().map(|(role, row)| (role.into(), row)).collect()
    }

    /// Says what has changed, and why.
    pub fn summary(&self, id: RowId) -> Option<String> {
        let result = self.result(id)?;
        let TracedAlarmChange { key, change, time, .. } = result.traced;
        let stream = &self.reader.plan.streams[self.reader.node(self.node).stream as usize].name;
        let of_key = if key.is_empty() { String::new() } else { format!(" for {}", key_text(key)) };
        let is_of_record = !matches!(change, AlarmChange::Acknowledged | AlarmChange::Shelved);
        let latest = if is_of_record && self.alarm.when.is_some() { result.evidence() } else { None };
        let values = latest.map(|latest| format!("in {}, {}", self.label(latest), self.conditions(latest)));
        let reasons: Vec<String> = self.reasons(result).into_iter().chain(values).collect();
        let colon = if reasons.is_empty() { "" } else { ": " };
        let change = format!("alarm \"{}\"{of_key} in {stream} at {}", change.name(), time_text(*time));
        Some(format!("{change}{colon}{}", reasons.join("; ")))
    }

    fn reasons(&self, result: AlarmResult) -> Vec<String> {
        let TracedAlarmChange { change, cause, since, true_since, last_record, .. } = *result.traced;
        let setting = |name: &str, length: Option<i64>| {
            length.filter(|ns| *ns > 0).map(|ns| format!(" ({name}: {})", duration(ns))).unwrap_or_default()
        };
        let command = self.command_of(result).map(|command| self.command_text(&command));
        let state = if cause == Some(AlarmCause::Silent) {
            let silent = setting("silent", self.alarm.silent);
            last_record.map(|time| format!("there has been no record since {}{silent}", time_text(time)))
        } else {
            let delay = setting("delay", Some(self.alarm.delay));
            true_since.map(|time| format!("the condition has been true since {}{delay}", time_text(time)))
        };
        let reasons = match change {
            AlarmChange::Raised => {
                [command.or_else(|| self.ended_shelving(result).map(|_| "its shelving has ended".into())), state]
            }
            AlarmChange::Reminder => {
                let repeat = setting("repeat", self.alarm.repeat);
                [since.map(|time| format!("it has not been acknowledged since {}{repeat}", time_text(time))), state]
            }
            AlarmChange::Acknowledged | AlarmChange::Shelved => [command, None],
            AlarmChange::Cleared => {
                [(cause == Some(AlarmCause::Silent)).then(|| "a record has ended the silence".into()), None]
            }
        };
        reasons.into_iter().flatten().collect()
    }

    /// Returns the steps that describe what a record or command has done, and the results that carry it on.
    pub fn enter(&self, id: RowId) -> (Vec<StoryStep>, Vec<RowId>) {
        if id.node != self.reader.node(self.node).inputs[0] {
            return self.enter_command(id);
        }
        let key = self.reader.values(&self.key, id);
        let results = self.results_of(&key);
        let (before, after) = results.split_at(results.partition_point(|result| result.latest < Some(id)));
        let is_own = |result: &&AlarmResult| {
            result.evidence() == Some(id)
                && !matches!(result.traced.change, AlarmChange::Acknowledged | AlarmChange::Shelved)
        };
        let own: Vec<&AlarmResult> = after.iter().filter(is_own).take(CHANGES_PER_RECORD).collect();
        let is_clear = own.first().is_some_and(|first| first.traced.change == AlarmChange::Cleared);
        let (outcome, effect) =
            if is_clear { (StepOutcome::Taken, None) } else { self.effect(id, &key, before, after) };
        let conditions =
            self.alarm.when.as_ref().map_or("restarts the wait for silence".into(), |_| self.conditions(id));
        let detail = effect.into_iter().fold(conditions, |conditions, effect| format!("{conditions}; {effect}"));
        let steps = [self.reader.step(self.node, outcome, detail)].into_iter();
        (
            steps.chain(own.iter().map(|result| self.step(**result))).collect(),
            own.iter().map(|result| result.id).collect(),
        )
    }

    /// Describes what a record has done to its key, given the key's results before it and from it on.
    fn effect(
        &self,
        id: RowId,
        key: &[Value],
        before: &[AlarmResult],
        after: &[AlarmResult],
    ) -> (StepOutcome, Option<String>) {
        let time = self.reader.time(id);
        let since = match before.last() {
            Some(last) => last.traced.since.filter(|_| last.traced.change != AlarmChange::Cleared),
            None => after.first().and_then(|next| next.traced.since).filter(|since| *since < time),
        };
        if let Some(since) = since {
            return (StepOutcome::Taken, Some(format!("the alarm of {} stays active", time_text(since))));
        } else if self.when(id) != Some(true) {
            return (if self.alarm.when.is_some() { StepOutcome::Condition } else { StepOutcome::Taken }, None);
        }
        let records = self.records(key);
        let mut later = records.iter().filter(|row| row.id > id && is_same_key(&row.key, key));
        let reset = later.find(|row| self.when(row.id) == Some(false));
        let is_unbroken = |result: &&AlarmResult| reset.is_none_or(|reset| result.latest < Some(reset.id));
        let raised = after.iter().take_while(is_unbroken).find(|result| result.traced.change == AlarmChange::Raised);
        let delay = duration(self.alarm.delay);
        let (outcome, effect) = match (raised, self.shelving_at(id, before), reset) {
            (Some(raised), ..) if raised.emitted == Some(id) => return (StepOutcome::Taken, None),
            (Some(raised), ..) => {
                (StepOutcome::Taken, format!("the alarm is raised at {}", time_text(raised.traced.time)))
            }
            (None, Some(until), _) => (StepOutcome::Dropped, format!("the key is shelved until {}", time_text(until))),
            _ if before.is_empty() && self.reader.is_cut() => {
                (StepOutcome::Taken, "the alarm does not change; its earlier input is gone".into())
            }
            _ if after.first().is_some_and(|next| is_unbroken(&next) && next.traced.change == AlarmChange::Shelved) => {
                (StepOutcome::Dropped, format!("the key is shelved within the delay of {delay}"))
            }
            (None, None, Some(reset)) => {
                (StepOutcome::Condition, format!("{} resets the delay of {delay}", self.label(reset.id)))
            }
            (None, None, None) => (StepOutcome::Waiting, format!("it waits for the delay of {delay}")),
        };
        (outcome, Some(effect))
    }

    fn enter_command(&self, id: RowId) -> (Vec<StoryStep>, Vec<RowId>) {
        let Some(fields) = &self.alarm.commands else { return Default::default() };
        let key = self.reader.values(&fields.key, id);
        // An invalid command is reported as a dead letter.
        let Some(command) = self.commands(&key).into_iter().find(|command| command.row == Some(id)) else {
            return Default::default();
        };
        let can_follow = |result: &AlarmResult| {
            self.reader.place(result.id) >= command.place
                && result.traced.time >= command.time
                && !matches!(result.traced.change, AlarmChange::Reminder | AlarmChange::Cleared)
        };
        let mut later = self.results_of(&key).into_iter().filter(can_follow).take(CHANGES_PER_RECORD);
        if let Some(result) = later.find(|result| self.command_of(*result).is_some_and(|of| of.row == Some(id))) {
            return (vec![self.step(result)], vec![result.id]);
        }
        let (outcome, detail) = match command.action {
            AlarmAction::Acknowledge { .. } => (StepOutcome::NoPartner, "has found no raised alarm to acknowledge"),
            AlarmAction::Shelve(_) => (StepOutcome::Waiting, "waits for the watermark"),
            AlarmAction::Unshelve | AlarmAction::EndShelving => {
                (StepOutcome::Taken, "ends any shelving, and raises no alarm")
            }
        };
        (vec![self.reader.step(self.node, outcome, detail)], Vec::new())
    }

    fn step(&self, result: AlarmResult) -> StoryStep {
        let change = format!("\"{}\" at {}", result.traced.change.name(), time_text(result.traced.time));
        let reasons = self.reasons(result);
        let colon = if reasons.is_empty() { "" } else { ": " };
        self.reader.step(self.node, StepOutcome::Taken, format!("leads to {change}{colon}{}", reasons.join("; ")))
    }

    fn label(&self, id: RowId) -> String {
        self.reader.label(self.reader.made_of(id).0.or(Some(id)))
    }

    fn when(&self, id: RowId) -> Option<bool> {
        if let Value::Bool(is_true) = self.reader.eval(self.alarm.when.as_ref()?, id) { Some(is_true) } else { None }
    }

    /// Describes the conditions for a record. A true `when:` wins over `clear:`.
    fn conditions(&self, id: RowId) -> String {
        let shown = self.alarm.conditions().take(if self.when(id) == Some(true) { 1 } else { 2 });
        shown.map(|condition| self.reader.evaluation(condition, id)).collect::<Vec<_>>().join("; ")
    }

    /// Returns the records of a key, and of similar keys.
    fn records(&self, key: &[Value]) -> Rc<[KeyedRow]> {
        self.reader.with_similar_key(self.reader.node(self.node).inputs[0], &self.key, key)
    }

    /// Returns the record with which the condition has become true.
    fn first_true(&self, result: AlarmResult) -> Option<RowId> {
        let true_since = result.traced.true_since?;
        let records = self.records(&result.traced.key);
        let earlier = records[..records.partition_point(|row| Some(row.id) <= result.latest)].iter().rev();
        let own = earlier.filter(|row| is_same_key(&row.key, &result.traced.key));
        let unbroken = own.take_while(|row| self.when(row.id) != Some(false));
        let candidates = unbroken.filter(|row| row.time <= true_since && self.when(row.id) == Some(true));
        candidates.min_by_key(|row| (row.time != true_since, row.id)).map(|row| row.id)
    }

    fn commands(&self, key: &[Value]) -> Vec<TracedCommand> {
        let reader = self.reader;
        let node = reader.node(self.node);
        let mut commands = Vec::new();
        if let Some((fields, input)) = self.alarm.commands.as_ref().zip(node.inputs.get(1)) {
            let rows = reader.with_similar_key(*input, &fields.key, key);
            for row in rows.iter().filter(|row| is_same_key(&row.key, key) && !key.contains(&Value::Null)) {
                let [name, length, by] =
                    [&fields.command, &fields.duration, &fields.by].map(|of| reader.eval(of, row.id));
                let Ok(action) = AlarmAction::parse(&name, &length) else { continue };
                let by = (by != Value::Null).then(|| to_text(&by));
                commands.push(TracedCommand { row: Some(row.id), place: row.place, time: row.time, action, by });
            }
        }
        let stream = &reader.plan.streams[node.stream as usize].name;
        for (chunk, of) in &reader.trace.chunks {
            let of_api = of.chunk.commands.iter().flat_map(|commands| commands.iter());
            commands.extend(of_api.filter(|of| of.stream == *stream && is_same_key(&of.key, key)).map(|command| {
                let by = command.by.as_deref().map(String::from);
                TracedCommand { row: None, place: (*chunk, 0), time: i64::MIN, action: command.action, by }
            }));
        }
        commands.sort_by_key(|command| command.place);
        commands
    }

    fn command_of(&self, result: AlarmResult) -> Option<TracedCommand> {
        let change = result.traced.change;
        let shelved = match change {
            AlarmChange::Reminder | AlarmChange::Cleared => return None,
            AlarmChange::Raised => Some(self.ended_shelving(result)?),
            AlarmChange::Acknowledged | AlarmChange::Shelved => None,
        };
        let fits = |command: &TracedCommand| match command.action {
            AlarmAction::Acknowledge { .. } => change == AlarmChange::Acknowledged,
            AlarmAction::Shelve(_) => change == AlarmChange::Shelved,
            AlarmAction::Unshelve => shelved.is_some_and(|shelved| self.follows(command, shelved)),
            AlarmAction::EndShelving => false,
        };
        let is_due = |command: &TracedCommand| {
            let has_arrived = command.place <= self.reader.place(result.id) && command.time <= result.traced.time;
            has_arrived && (command.row.is_some() || command.place.0 == result.id.chunk)
        };
        self.commands(&result.traced.key).into_iter().rfind(|command| fits(command) && is_due(command))
    }

    fn follows(&self, command: &TracedCommand, result: AlarmResult) -> bool {
        command.place > self.reader.place(result.id) || command.time > result.traced.time
    }

    fn command_text(&self, command: &TracedCommand) -> String {
        let action = match command.action {
            AlarmAction::Acknowledge { .. } => "acknowledge".into(),
            AlarmAction::Shelve(ns) => format!("shelve for {}", duration(ns)),
            AlarmAction::Unshelve => "unshelve".into(),
            AlarmAction::EndShelving => "end the shelving, whose time is over".into(),
        };
        let origin = command.row.map_or("the API".into(), |row| self.label(row));
        let by = command.by.as_ref().map(|by| format!(", by {by}")).unwrap_or_default();
        format!("the command to {action} came from {origin}{by}")
    }

    /// Returns the `"shelved"` whose end has raised an alarm, because no delay or silence ends at that time.
    fn ended_shelving(&self, raised: AlarmResult) -> Option<AlarmResult<'t>> {
        let TracedAlarmChange { time, true_since, last_record, .. } = *raised.traced;
        let ends_now = |start: Option<i64>, length: Option<i64>| Some(start?.saturating_add(length?) == time);
        if [ends_now(true_since, Some(self.alarm.delay)), ends_now(last_record, self.alarm.silent)]
            .contains(&Some(true))
        {
            return None;
        }
        last_shelved(self.results_of(&raised.traced.key).into_iter().filter(|result| result.id < raised.id))
    }

    /// Returns the end of the shelving that applies to a record, given the results before it.
    fn shelving_at(&self, id: RowId, before: &[AlarmResult]) -> Option<i64> {
        let shelved = last_shelved(before.iter().copied())?;
        let AlarmAction::Shelve(length) = self.command_of(shelved)?.action else { return None };
        let until = shelved.traced.time.saturating_add(length);
        let time = self.reader.time(id);
        let ends_it = |command: &TracedCommand| {
            let has_applied = command.place < self.reader.place(id) && command.time <= time;
            command.action == AlarmAction::Unshelve && self.follows(command, shelved) && has_applied
        };
        (time <= until && !self.commands(&shelved.traced.key).iter().any(ends_it)).then_some(until)
    }

    fn result(&self, id: RowId) -> Option<AlarmResult<'t>> {
        self.results().values().find_map(|of| Some(of[of.binary_search_by_key(&id, |result| result.id).ok()?]))
    }

    fn results_of(&self, key: &[Value]) -> Vec<AlarmResult<'t>> {
        let results = self.results();
        let similar = results.get(&loose(key)).into_iter().flatten();
        similar.filter(|result| is_same_key(&result.traced.key, key)).copied().collect()
    }

    fn results(&self) -> Rc<AlarmResults<'t>> {
        self.reader.alarms.get(self.node, || {
            let mut results = AlarmResults::new();
            for result in self.reader.trace.chunks.keys().flat_map(|chunk| self.results_of_chunk(*chunk)) {
                results.entry(loose(&result.traced.key)).or_default().push(result);
            }
            results
        })
    }

    /// With a watermark per key, rows are found by their values. Rows that agree in all of them are interchangeable.
    fn results_of_chunk(&self, chunk: u64) -> Vec<AlarmResult<'t>> {
        let reader = self.reader;
        let is_per_key = reader.plan.key_clock(self.node).is_some();
        let mut unused: HashMap<i64, VecDeque<RowId>> = HashMap::new();
        for id in reader.in_chunk(chunk, self.node).filter(|_| is_per_key) {
            unused.entry(reader.time(id)).or_default().push_back(id);
        }
        let link = |traced: &'t TracedAlarmChange| {
            let linked = |id| {
                let latest = self.latest(traced, id);
                AlarmResult { id, traced, latest, emitted: self.emitted(traced, latest) }
            };
            if !is_per_key {
                return Some(linked(RowId { chunk, node: self.node, row: traced.row }));
            }
            let rows = unused.get_mut(&traced.time)?;
            let index = rows.iter().position(|id| self.has_its_values(linked(*id)))?;
            rows.remove(index).map(linked)
        };
        let changes = reader.trace.node(chunk, self.node).into_iter().flat_map(|of| &of.alarms);
        let mut results: Vec<AlarmResult> = changes.filter_map(link).collect();
        results.sort_by_key(|result| result.id);
        results
    }

    fn latest(&self, traced: &TracedAlarmChange, result: RowId) -> Option<RowId> {
        let last_record = traced.last_record?;
        let records = self.records(&traced.key);
        let arrived = &records[..records.partition_point(|row| row.place <= self.reader.place(result))];
        let fits = |row: &&KeyedRow| {
            row.time <= last_record
                && is_same_key(&row.key, &traced.key)
                && self.when(row.id) != Some(traced.true_since.is_none())
        };
        arrived.iter().rfind(fits).map(|row| row.id)
    }

    fn emitted(&self, traced: &TracedAlarmChange, latest: Option<RowId>) -> Option<RowId> {
        if self.alarm.record.is_latest() || !traced.is_decided {
            return latest;
        }
        let records = self.records(&traced.key);
        let earlier = &records[..records.partition_point(|row| Some(row.id) <= latest)];
        let is_decisive = |row: &&KeyedRow| is_same_key(&row.key, &traced.key) && self.when(row.id).is_some();
        earlier.iter().rfind(is_decisive).map(|row| row.id)
    }

    fn has_its_values(&self, AlarmResult { id, traced, emitted, .. }: AlarmResult) -> bool {
        let expected = |source: &ColumnSource| match (source, emitted) {
            (ColumnSource::Item(0), _) => Some(Value::Str(traced.change.name().into())),
            (ColumnSource::Input(column), Some(emitted)) => Some(self.reader.record(emitted).column(*column)),
            (ColumnSource::Input(column), None) => {
                Some(traced.key[self.key.iter().position(|part| *part == Expr::Column(*column))?].clone())
            }
            _ => None,
        };
        let record = self.reader.record(id);
        let mut columns = (0..).zip(&self.alarm.columns.sources);
        columns.all(|(column, source)| expected(source).is_none_or(|value| same_key(&value, &record.column(column))))
    }
}

/// Returns the last `"shelved"` among a key's results, unless a `"raised"` follows it.
fn last_shelved<'t>(mut results: impl DoubleEndedIterator<Item = AlarmResult<'t>>) -> Option<AlarmResult<'t>> {
    let last = results.rfind(|result| matches!(result.traced.change, AlarmChange::Shelved | AlarmChange::Raised));
    last.filter(|result| result.traced.change == AlarmChange::Shelved)
}
