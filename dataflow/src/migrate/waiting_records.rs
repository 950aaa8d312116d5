//! The records that wait in a lookup or for `out_of_order`. Their origins were in spare bits.

use super::{StateMigration, bytes, tail};
use crate::batch::{Origin, RecordCause, Released, RowTag};
use crate::interface::OperatorContext;
use crate::operators::lookup::{ARRIVAL, ORIGIN};
use crate::operators::watermark::waiting_records::RecordPlace;
use crate::operators::window::rows::{WindowColumns, WindowRecord};
use crate::state::snapshot::{self, SnapshotError};
use crate::table::OvertakingRows;
use rarog_plan::value::Value;

/// The bit of an arrival that 0.4.0 set for a historical record.
const HISTORICAL: i64 = 1 << 62;

pub fn of_reorder<'c>(common: &[u8], context: &'c OperatorContext) -> StateMigration<'c> {
    StateMigration::new(common.to_vec(), |(record, released, place): (WindowRecord, Option<Released>, u128)| {
        let tag = RowTag { number: place as u32, origin: Origin::from_stored((place >> 64) as u8) };
        Ok((
            record,
            released,
            RecordPlace { order: place as u64, origin: super::origin(tag, context) },
            None::<RecordCause>,
        ))
    })
}

/// The common part has the overtaking rows only if there are any.
pub fn of_lookup(mut common: &[u8], context: &OperatorContext) -> Result<StateMigration<'static>, SnapshotError> {
    let mut columns: WindowColumns = snapshot::take(&mut common)?;
    let overtaking: OvertakingRows = tail(common)?.unwrap_or_default();
    let arrival = hidden_column(&columns, ARRIVAL);
    if context.plan().has_history() && hidden_column(&columns, ORIGIN).is_none() {
        columns.push((ORIGIN.into(), true));
    }
    let origin = hidden_column(&columns, ORIGIN);
    let width = columns.len();
    let convert = move |(mut record, released): (WindowRecord, Option<Released>)| {
        record.values.resize(width, Value::Null);
        if let Some(Value::Int(arrival)) = arrival.map(|column| &mut record.values[column])
            && *arrival & HISTORICAL != 0
        {
            *arrival &= !HISTORICAL;
            if let Some(column) = origin {
                record.values[column] = Value::Int(Origin::Historical as i64);
            }
        }
        Ok((record, released, None::<RecordCause>))
    };
    Ok(StateMigration::new(bytes(&(columns, overtaking)), convert))
}

fn hidden_column(columns: &WindowColumns, wanted: &str) -> Option<usize> {
    columns.iter().position(|(name, is_hidden)| *is_hidden && **name == *wanted)
}
