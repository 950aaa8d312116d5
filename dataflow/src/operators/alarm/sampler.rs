//! Takes the [samples](crate::observe::signal) of a live run.

use super::turn::AlarmTurn;
use crate::column::Column;
use crate::interface::OperatorContext;
use crate::kernel::Kernel;
use crate::observe::alarms::{AlarmChange, AlarmUpdate};
use crate::observe::signal::{SignalSample, SignalUpdate};
use foldhash::HashMap;
use rarog_plan::plan::{Alarm, SIGNAL_OPERANDS, charted};
use rarog_plan::value::Value;

pub struct SignalSampler {
    operands: Vec<Kernel>,
    columns: Vec<u32>,
}

impl SignalSampler {
    pub fn new(alarm: &Alarm, context: &OperatorContext) -> SignalSampler {
        let layout = context.input_layout(0);
        let signal = alarm.signal(layout);
        let operands = signal.operands.iter().map(|operand| context.kernel(operand, layout)).collect();
        SignalSampler { operands, columns: signal.columns }
    }

    /// Adds the signals of the listed keys to the updates of a turn. `hashes` has the key of each record.
    pub fn sample(&mut self, turn: &mut AlarmTurn, hashes: &[u64]) {
        let Some(updates) = &turn.context.shared.env.alarms else { return };
        let node = turn.context.node;
        let delay = turn.plan.delay;
        let mut recent = updates.recent_signals(turn.context.peer.0);
        let mut listed: HashMap<u64, SignalUpdate> = HashMap::default();
        let mut begin = |hash| SignalUpdate { trace: recent.take((node, hash)), delay, ..SignalUpdate::default() };
        for (hash, change, time) in turn.marks.drain(..) {
            listed.entry(hash).or_insert_with(|| begin(hash)).marks.push((change, time));
        }
        if let Some(rows) = turn.records {
            let operands: Vec<Column> = self.operands.iter_mut().map(|operand| operand.eval(rows)).collect();
            for (row, (slot, hash)) in turn.row_slots.iter().zip(hashes).enumerate() {
                let mut sample = SignalSample { time: rows.time[row], values: [f64::NAN; SIGNAL_OPERANDS] };
                for (value, operand) in sample.values.iter_mut().zip(&operands) {
                    *value = charted(&operand.get(row)).unwrap_or(f64::NAN);
                }
                let has_value = sample.values.iter().any(|value| !value.is_nan());
                let key = &turn.keys.slots[*slot as usize];
                if !key.is_listed && !listed.contains_key(hash) {
                    if has_value && let Some(trace) = recent.trace((node, *hash)) {
                        trace.push(sample, None, delay);
                    }
                    continue;
                }
                let update = listed.entry(*hash).or_insert_with(|| SignalUpdate {
                    trace: recent.take((node, *hash)),
                    delay,
                    ..SignalUpdate::default()
                });
                if has_value {
                    let raised = update.marks.iter().rfind(|(change, _)| *change == AlarmChange::Raised);
                    update.trace.push(sample, raised.map(|(_, time)| *time).or(Some(i64::MIN)), delay);
                }
                for (index, column) in self.columns.iter().enumerate() {
                    let value = rows.columns[*column as usize].get(row);
                    if value != Value::Null {
                        let (time, values) =
                            update.current.get_or_insert_with(|| (sample.time, vec![Value::Null; self.columns.len()]));
                        *time = sample.time;
                        values[index] = value;
                    }
                }
            }
        }
        turn.updates.extend(listed.into_iter().map(|(hash, update)| AlarmUpdate::Signal { node, hash, update }));
    }
}
