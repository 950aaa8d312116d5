//! Reads the records of an alarm's `commands:` stream.

use crate::batch::{Chunk, Origin, Rows};
use crate::interface::{KeyEvaluator, OperatorContext};
use crate::kernel::Kernel;
use crate::observe::alarms::AlarmAction;
use crate::state::heap_size::heap_size;
use crate::state::key::KeyColumns;
use rarog_plan::plan::{AlarmCommandFields, Key};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub const PORT: usize = 1;

#[derive(Clone, Serialize, Deserialize)]
pub struct KeyCommand {
    pub time: i64,
    pub action: AlarmAction,
    pub by: Option<Arc<str>>,
    pub is_historical: bool,
}

heap_size!(KeyCommand { by });

pub struct CommandReader {
    keys: KeyEvaluator,
    key_names: Vec<Arc<str>>,
    /// `command`, `duration` and `by`.
    fields: [Kernel; 3],
}

/// The valid commands of a batch, each with its row.
pub struct CommandRows<'r> {
    pub rows: &'r Rows,
    pub keys: KeyColumns,
    pub valid: Vec<(usize, KeyCommand)>,
}

impl CommandReader {
    pub fn new(of: &AlarmCommandFields, key: &[Key], context: &OperatorContext) -> CommandReader {
        CommandReader {
            keys: KeyEvaluator::of_port(&of.key, PORT, context),
            key_names: key.iter().map(|part| part.name.clone()).collect(),
            fields: [&of.command, &of.duration, &of.by].map(|field| context.kernel(field, context.input_layout(PORT))),
        }
    }

    /// Reports the invalid commands as dead letters.
    pub fn read<'r>(&mut self, chunk: &Chunk, rows: &'r Rows, context: &OperatorContext) -> CommandRows<'r> {
        let keys = self.keys.of(rows);
        let [command, duration, by] = self.fields.each_mut().map(|field| field.eval(rows));
        let mut valid = Vec::new();
        for row in 0..rows.len() {
            let action = match keys.values(row).iter().position(|part| *part == Value::Null) {
                Some(part) => {
                    Err(format!("the command has no {}, which is the key of the alarm", self.key_names[part]))
                }
                None => AlarmAction::parse(&command.get(row), &duration.get(row)),
            };
            match action {
                Ok(action) => {
                    let by = Some(by.get(row)).filter(|by| *by != Value::Null).map(|by| to_text(&by).into());
                    let is_historical = rows.tag(row).origin == Origin::Historical;
                    valid.push((row, KeyCommand { time: rows.time[row], action, by, is_historical }));
                }
                Err(detail) => context.dead("bad_command", detail, chunk, rows, context.input_layout(PORT), row),
            }
        }
        CommandRows { rows, keys, valid }
    }
}
