//! Warnings about a table that does not hold what its user probably expects. Each is logged once per run.

use crate::batch::Chunk;
use crate::column::Column;
use crate::interface::OperatorContext;
use crate::table::writer::Superseded;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use std::sync::atomic::Ordering;

/// From 2^53 on, floats cannot represent every integer.
const INEXACT_FROM: f64 = 9_007_199_254_740_992.0;
/// The number of fields that are reported for losing digits.
const INEXACT_FIELDS_LIMIT: usize = 16;

const BY_ARRIVAL: &str = "if that time is not the time of the change, version the rows by arrival, \
                          .from(…, timestamp: null), or name the field that is: .from(…, timestamp: FIELD)";

#[derive(Default)]
pub struct TableWarnings {
    has_checked_load: bool,
    has_warned_of_removal: bool,
    has_warned_of_cleared_row: bool,
    has_warned_of_missed_lookups: bool,
    /// The fields that have lost digits.
    inexact: Vec<String>,
}

impl TableWarnings {
    /// Warns if a new table has no rows in the first chunk after its initial load.
    pub fn check_load(&mut self, chunk: &Chunk, context: &OperatorContext) {
        if chunk.loading || std::mem::replace(&mut self.has_checked_load, true) {
            return;
        }
        let shared = &context.shared;
        let node = context.node;
        if shared.start.new_tables.contains(&node) && shared.env.tables.count(node) == Some(0) {
            let has_topic = context.plan().subscriptions_of_table(node).any(|(_, of)| of.topic.is_some());
            let advice = if has_topic {
                "check its topic. With MQTT, rows must be published as retained messages. Some brokers, such as \
                         RabbitMQ, send none for a topic with wildcards"
            } else {
                "check its source"
            };
            warn(
                context,
                &format!("it was loaded without rows, so lookups find no row; if it should have some, {advice}"),
            );
        }
    }

    /// Warns of a record at `time` that had no effect.
    pub fn superseded(&mut self, superseded: Superseded, time: i64, context: &OperatorContext) {
        let (has_warned, record, later, later_time) = match superseded {
            Superseded::Removal { row_time } => (&mut self.has_warned_of_removal, "removal", "the row", row_time),
            Superseded::Row { cleared_at } => (&mut self.has_warned_of_cleared_row, "row", "a clear", cleared_at),
        };
        if !std::mem::replace(has_warned, true) {
            let [time, later_time] = [time, later_time].map(|time| to_text(&Value::Time(time)).to_string());
            let text = format!(
                "a {record} of {time} is ignored because it is older than {later} of {later_time}; {BY_ARRIVAL}"
            );
            warn(context, &text);
        }
    }

    /// Counts and reports a change at `time` that arrived when a lookup had released its events up to `watermark`.
    pub fn missed_lookups(&mut self, time: i64, watermark: i64, context: &OperatorContext) {
        context.shared.env.counters.late_rows.fetch_add(1, Ordering::Relaxed);
        if !std::mem::replace(&mut self.has_warned_of_missed_lookups, true) {
            let [time, watermark] = [time, watermark].map(|time| to_text(&Value::Time(time)).to_string());
            let text = format!(
                "a change of {time} arrived after a lookup had advanced to {watermark}, so events in between may have \
                 missed it; to wait longer, raise the table's .watermark(out_of_order: …)"
            );
            warn(context, &text);
        }
    }

    /// Warns of whole numbers that have lost digits in an undeclared field.
    pub fn check_digits(&mut self, name: &str, column: &Column, context: &OperatorContext) {
        let found = match column {
            Column::Float(floats) => floats.values.iter().any(|float| float.abs() >= INEXACT_FROM),
            Column::Any(values) => values.iter().any(is_inexact),
            _ => false,
        };
        if found {
            self.lost_digits(name, context);
        }
    }

    /// Like [`Self::check_digits`], for the members of a column of records.
    pub fn check_member_digits(&mut self, records: &Column, context: &OperatorContext) {
        let Column::Any(records) = records.parsed() else { return };
        for record in records.iter() {
            let Value::Map(members) = record else { continue };
            for (name, _) in members.iter().filter(|(_, value)| is_inexact(value)) {
                self.lost_digits(name, context);
            }
        }
    }

    fn lost_digits(&mut self, name: &str, context: &OperatorContext) {
        if self.inexact.len() < INEXACT_FIELDS_LIMIT && !self.inexact.iter().any(|known| known == name) {
            self.inexact.push(name.into());
            let text = format!(
                "{name} has whole numbers that are read as floats and lose digits, so different ones can be equal; to \
                 keep all digits, declare it as str"
            );
            warn(context, &text);
        }
    }
}

fn is_inexact(value: &Value) -> bool {
    matches!(value, Value::Float(float) if float.abs() >= INEXACT_FROM)
}

fn warn(context: &OperatorContext, text: &str) {
    context.shared.host.log("warn", format!("table {}: {text}", context.stream()));
}
