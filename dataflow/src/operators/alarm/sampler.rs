//! Takes the [samples](crate::observe::signal) of a live run.

use super::rules::OPERANDS;
use super::turn::AlarmTurn;
use crate::interface::PreparedRows;
use crate::observe::alarms::{AlarmChange, AlarmUpdate};
use crate::observe::signal::{SignalSample, SignalUpdate};
use rarog_plan::plan::{SIGNAL_OPERANDS, charted};
use rarog_plan::value::Value;
use std::collections::BTreeMap;

/// Adds the signals of the listed keys to the updates of a turn. The list shows the current values of `columns`.
pub fn sample(turn: &mut AlarmTurn, records: Option<&PreparedRows>, columns: &[u32]) {
    let Some(updates) = &turn.context.shared.env.alarms else { return };
    let node = turn.context.node;
    let delay = turn.plan.delay;
    let mut recent = updates.recent_signals(turn.context.peer.0);
    let mut listed: BTreeMap<u64, SignalUpdate> = BTreeMap::new();
    let mut begin = |hash| SignalUpdate { trace: recent.take((node, hash)), delay, ..SignalUpdate::default() };
    for &(hash, change, time) in &turn.marks {
        listed.entry(hash).or_insert_with(|| begin(hash)).marks.push((change, time));
    }
    if let Some(PreparedRows { rows, keys, values }) = records {
        for &(row, slot) in &turn.row_slots {
            let row = row as usize;
            let hash = keys.hashes[row];
            let mut sample = SignalSample { time: rows.time[row], values: [f64::NAN; SIGNAL_OPERANDS] };
            for (value, operand) in sample.values.iter_mut().zip(values[OPERANDS..].iter().flatten()) {
                *value = charted(&operand.get(row)).unwrap_or(f64::NAN);
            }
            let has_value = sample.values.iter().any(|value| !value.is_nan());
            if !turn.keys.slots[slot as usize].is_listed && !listed.contains_key(&hash) {
                if has_value && let Some(trace) = recent.trace((node, hash)) {
                    trace.push(sample, None, delay);
                }
                continue;
            }
            let update = listed.entry(hash).or_insert_with(|| SignalUpdate {
                trace: recent.take((node, hash)),
                delay,
                ..SignalUpdate::default()
            });
            if has_value {
                let raised = update.marks.iter().rfind(|(change, _)| *change == AlarmChange::Raised);
                update.trace.push(sample, raised.map(|(_, time)| *time).or(Some(i64::MIN)), delay);
            }
            for (index, column) in columns.iter().enumerate() {
                let value = rows.columns[*column as usize].get(row);
                if value != Value::Null {
                    let (time, values) =
                        update.current.get_or_insert_with(|| (sample.time, vec![Value::Null; columns.len()]));
                    *time = sample.time;
                    values[index] = value;
                }
            }
        }
    }
    if !listed.is_empty() {
        turn.updates.extend(listed.into_iter().map(|(hash, update)| AlarmUpdate::Signal { node, hash, update }));
    }
}
