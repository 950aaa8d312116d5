//! Reads the keys and timestamps of the records that advance an operator's clocks.

use super::turns::KeyTurns;
use crate::batch::{Chunk, Rows, phase};
use crate::clock::keys::side_inputs::{KeyColumn, SideInput, key_columns, side_inputs};
use crate::clock::keys::{FileTime, KeyClocks};
use crate::interface::OperatorContext;
use crate::kernel::RowRecord;
use crate::state::key::KeyColumns;
use rarog_plan::plan::Op;
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;

/// The maximum number of characters of a key's value in a warning.
const MAX_SHOWN_CHARS: usize = 100;

/// A record of a key, as its clock sees it.
#[derive(Clone, Copy)]
pub struct KeyTick {
    pub stamp: i64,
    pub record: u32,
    row: u32,
    /// Its index in [`TickPorts::own`].
    pub input: u32,
}

pub struct TickPort {
    port: usize,
    /// `None` for a default clock, which has the key of its alarm.
    key: Option<KeyColumn>,
    /// The lanes of producers that its records advance.
    pub producers: Vec<usize>,
}

pub struct TickPorts {
    /// Those that have the keys of this peer.
    pub own: Vec<TickPort>,
    /// Those that have all keys.
    all: Vec<(usize, KeyColumn)>,
}

fn hashes(rows: &Rows, key: KeyColumn) -> Vec<u64> {
    KeyColumns::new(vec![rows.columns[key.column as usize].clone()], rows.len()).hashes
}

impl TickPorts {
    pub fn new(clock: usize, clocks: &KeyClocks, context: &OperatorContext) -> TickPorts {
        let plan = context.plan();
        let side = side_inputs(plan, context.node, context.clock_mode);
        let side_port = |input| Some(context.node().inputs.len() + side.iter().position(|of| *of == input)?);
        let own = key_columns(plan, clock).filter_map(|key| {
            let port = key.port(plan, context.node).or_else(|| side_port(SideInput::Ticks(key)))?;
            let producers = (1..clocks.lanes.len()).filter(|lane| clocks.lanes[*lane].columns.contains(&key));
            Some(TickPort { port, key: Some(key), producers: producers.collect() })
        });
        let is_default = plan.declared_key_clock(context.node).is_none();
        let own = own.chain(is_default.then_some(TickPort { port: 0, key: None, producers: Vec::new() }));
        let all = key_columns(plan, clock).filter_map(|key| Some((side_port(SideInput::AllTicks(key))?, key)));
        TickPorts { own: own.collect(), all: all.collect() }
    }

    /// Gives each key its rows and ticks. `row_hashes` returns the keys of one of the first `inputs` ports.
    pub fn group(
        &self,
        ports: &[Option<Rows>],
        inputs: usize,
        turns: &mut KeyTurns,
        mut row_hashes: impl FnMut(usize, &Rows) -> Vec<u64>,
    ) {
        for (port, rows) in ports.iter().enumerate() {
            let ticked = (0..).zip(&self.own).find(|(_, of)| of.port == port);
            let (Some(rows), true) = (rows, port < inputs || ticked.is_some()) else { continue };
            let keys =
                ticked.and_then(|(_, of)| of.key).map_or_else(|| row_hashes(port, rows), |key| hashes(rows, key));
            for (row, key) in (0..).zip(keys) {
                let turn = turns.entry(key, inputs);
                if let Some(own) = turn.rows.get_mut(port) {
                    own.push(row);
                }
                if let Some((input, _)) = ticked {
                    let record = (rows.pos[row as usize] >> phase::BITS) as u32;
                    turn.ticks.push(KeyTick { stamp: rows.time[row as usize], record, row, input });
                }
            }
        }
    }

    /// Returns the time of the file at each record of a chunk, or nothing if that is the record's own.
    pub fn file_times(&self, chunk: &Chunk, ports: &[Option<Rows>], file: &mut FileTime) -> Vec<i64> {
        let inputs: Vec<_> =
            self.all.iter().filter_map(|(port, key)| Some((ports.get(*port)?.as_ref()?, *key))).collect();
        if let [(rows, _)] = inputs[..]
            && file.read_sorted(&rows.time)
        {
            return Vec::new();
        }
        let mut records = Vec::new();
        for (rows, key) in inputs {
            records.extend(rows.pos.iter().zip(hashes(rows, key)).zip(rows.time.iter()));
        }
        records.sort_by_key(|((pos, _), _)| **pos);
        let mut times = Vec::new();
        for ((pos, key), stamp) in records {
            let record = (pos >> phase::BITS) as usize;
            times.resize(chunk.clocks.len().max(record + 1), 0);
            times[record] = file.read(key, *stamp);
        }
        times
    }

    /// Returns the fields of the key with their values in a record, as in `device "a"`.
    pub fn key_name(&self, tick: KeyTick, ports: &[Option<Rows>], context: &OperatorContext) -> String {
        let TickPort { port, key, .. } = self.own[tick.input as usize];
        let Some(rows) = &ports[port] else { return String::new() };
        let row = tick.row as usize;
        let named = |field: &str, value: Value| {
            format!("{field} {:?}", to_text(&value).chars().take(MAX_SHOWN_CHARS).collect::<String>())
        };
        match (key, &context.node().op) {
            (Some(KeyColumn { input, column }), _) => {
                let layout = &context.plan().layouts[context.plan().inputs[input as usize].layout as usize];
                named(&layout.columns[column as usize].name, rows.columns[column as usize].get(row))
            }
            (None, Op::Alarm(alarm)) => {
                let record = RowRecord { rows, layout: context.input_layout(port), row, parts: &[] };
                let mut evaluator = context.evaluator();
                let parts = alarm.key.iter().map(|part| named(&part.name, evaluator.eval(&part.value, &record)));
                Vec::from_iter(parts).join(", ")
            }
            (None, _) => unreachable!("only an alarm has a default clock"),
        }
    }
}
