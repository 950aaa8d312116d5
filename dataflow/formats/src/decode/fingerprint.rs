//! Recognizes an event that arrives both in a history and live, whatever the two formats are.

use super::decoder::Decoder;
use super::tables::TIME_NAMES;
use crate::decode::DecodedChunk;
use rarog_columns::batch::phase;
use rarog_columns::key_hash::hash_values;
use rarog_plan::plan::{ColumnDef, Input, InputId, Plan};
use rarog_plan::value::time::parse_rfc3339;
use rarog_plan::value::{Type, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// By event type, the fields that identify an event together with its time.
pub type ComparedFields = BTreeMap<Arc<str>, Vec<Arc<str>>>;

#[derive(Clone, Copy, Debug)]
pub struct Fingerprint {
    /// The index of the record in its chunk.
    pub record: u32,
    pub time: i64,
    pub hash: u64,
    /// The hash of the fields that select its clock, if its type has per-key watermarks.
    pub key: Option<u64>,
}

pub struct Fingerprinter {
    /// It has a column for each compared field, and leaves warnings and codec state to the pipeline's decoder.
    pub decoder: Decoder,
    /// By input, the compared columns. `None` for other event types.
    columns: Vec<Option<Vec<usize>>>,
    /// By input, the columns of [`Fingerprint::key`].
    key_columns: Vec<Option<Vec<usize>>>,
}

impl Fingerprinter {
    /// Returns the declared fields of an input, or else those that are read. Formats write the time differently, so its
    /// fields are left out.
    pub fn fields(plan: &Plan, input: &Input) -> Vec<Arc<str>> {
        let columns = (0..).zip(&plan.layouts[input.layout as usize].columns);
        let read = columns.filter(|(index, of)| !of.hidden && input.properties.iter().all(|(own, _)| own != index));
        let mut fields: Vec<Arc<str>> = match &input.declared {
            Some(declared) => declared.iter().map(|(name, _)| name.clone()).collect(),
            None => read.map(|(_, of)| of.name.clone()).collect(),
        };
        let of_time = || input.time_field.iter().chain(input.computed_time.iter().flat_map(|time| &time.fields));
        let is_default_time = |name: &str| of_time().next().is_none() && TIME_NAMES.contains(&name);
        fields.retain(|name| !of_time().any(|time| time == name) && !is_default_time(name));
        fields
    }

    /// Returns the fields of these inputs that a `.watermark(per:)` names.
    pub fn key_fields(plan: &Plan, inputs: &[InputId]) -> ComparedFields {
        let mut fields = ComparedFields::new();
        let columns = plan.key_clocks.iter().flat_map(|clock| &clock.columns);
        for (input, column) in columns.filter(|(input, _)| inputs.contains(input)) {
            let input = &plan.inputs[*input as usize];
            let name = &plan.layouts[input.layout as usize].columns[*column as usize].name;
            fields.entry(input.event.clone()).or_default().push(name.clone());
        }
        fields
    }

    pub fn new(plan: &Plan, fields: &ComparedFields, key_fields: &ComparedFields) -> Fingerprinter {
        let mut key_columns = Vec::new();
        let mut plan = plan.clone();
        let mut columns = Vec::new();
        for input in &mut plan.inputs {
            let mut layout = plan.layouts[input.layout as usize].clone();
            let mut column = |name: &Arc<str>| {
                layout.columns.iter().position(|of| of.name == *name).unwrap_or_else(|| {
                    layout.columns.push(ColumnDef {
                        name: name.clone(),
                        ty: Type::Any,
                        keep_null: false,
                        hidden: false,
                    });
                    layout.columns.len() - 1
                })
            };
            columns.push(fields.get(&input.event).map(|names| names.iter().map(&mut column).collect()));
            key_columns.push(key_fields.get(&input.event).map(|names| names.iter().map(&mut column).collect()));
            input.layout = plan.layouts.len() as u32;
            plan.layouts.push(layout);
        }
        Fingerprinter { decoder: Decoder::new(&plan), columns, key_columns }
    }

    /// Returns the fingerprints of a chunk from [`Fingerprinter::decoder`], in the order of its records.
    pub fn of(&self, decoded: &DecodedChunk) -> Vec<Fingerprint> {
        let mut all = Vec::new();
        for ((rows, columns), key_columns) in decoded.inputs.iter().zip(&self.columns).zip(&self.key_columns) {
            let (Some(rows), Some(columns)) = (rows, columns) else { continue };
            all.extend((0..rows.len()).map(|row| {
                let time = rows.time[row];
                let fields = columns.iter().map(|column| match rows.columns[*column].get(row) {
                    Value::Str(text) => parse_rfc3339(text.as_bytes()).map_or(Value::Str(text), Value::Time),
                    value => value,
                });
                let head = [Value::Str(rows.event.get(row).clone()), Value::Time(time)];
                let hash = hash_values(&head.into_iter().chain(fields).collect::<Vec<_>>());
                let key = key_columns.as_ref().map(|columns| {
                    hash_values(&columns.iter().map(|column| rows.columns[*column].get(row)).collect::<Vec<_>>())
                });
                Fingerprint { record: (rows.pos[row] >> phase::BITS) as u32, time, hash, key }
            }));
        }
        all.sort_by_key(|fingerprint| fingerprint.record);
        all
    }
}
