//! Collects the changes of alarms, and turns them into rows.

use super::AlarmSlot;
use super::state::AlarmEvent;
use crate::batch::Rows;
use crate::batch::result_rank::ResultRank;
use crate::column::from_values;
use crate::interface::OperatorContext;
use crate::observe::trace::{TracePoint, TracedAlarmChange};
use crate::operators::extended::extended;
use crate::operators::window::rows::WindowRecord;
use rarog_plan::plan::{ColumnSource, ColumnSources};
use rarog_plan::value::Value;
use std::sync::Arc;

pub struct AlarmResult {
    pub pos: u64,
    pub rank: ResultRank,
    pub event: AlarmEvent,
    pub record: WindowRecord,
    /// Only in a traced replay.
    pub traced: Option<Box<TracedAlarmChange>>,
}

impl AlarmEvent {
    /// Returns the value of one of [`rarog_plan::plan::Alarm::FIELDS`].
    fn field(&self, index: u32) -> Value {
        match index {
            0 => Value::Str(self.change.name().into()),
            1 => self.cause.map(|cause| Value::Str(cause.name().into())).unwrap_or_default(),
            2 => self.since.map(Value::Time).unwrap_or_default(),
            _ => Value::Int(self.reminders as i64),
        }
    }

    pub(super) fn traced(
        &self,
        point: TracePoint,
        key: &Arc<[Value]>,
        key_hash: u64,
        slot: &AlarmSlot,
    ) -> TracedAlarmChange {
        TracedAlarmChange {
            point,
            row: 0,
            key: key.clone(),
            key_hash,
            change: self.change,
            cause: self.cause,
            time: self.at.time,
            since: self.since,
            true_since: slot.alarm.true_since,
            last_record: slot.alarm.last_record,
            is_decided: slot.is_decided,
        }
    }
}

/// Returns the results in stream order.
pub fn rows(mut results: Vec<AlarmResult>, columns: &ColumnSources, context: &OperatorContext) -> Option<Rows> {
    if results.is_empty() {
        return None;
    }
    results.sort_by_key(|result| (result.pos, result.event.at.time, result.rank));
    let pos = results.iter().map(|result| result.pos).collect();
    let rank = Some(Arc::new(results.iter().map(|result| result.rank).collect()));
    let events: Vec<AlarmEvent> = results.iter().map(|result| result.event).collect();
    let mut records = Vec::with_capacity(results.len());
    for (row, result) in (0..).zip(results) {
        records.push(result.record);
        if let Some((tracer, traced)) = context.tracer().zip(result.traced) {
            tracer.alarm_change(TracedAlarmChange { row, ..*traced });
        }
    }
    let rows = Rows { rank, ..WindowRecord::rows(records, pos, context.input_layout(0).columns.len()) };
    let field = |source: &ColumnSource| match source {
        ColumnSource::Item(index) => from_values(events.iter().map(|event| event.field(*index)).collect()),
        _ => unreachable!("an alarm adds only its fields"),
    };
    Some(extended(rows, columns, field, context))
}
