//! Replays the recording of a keyed replica, which has the messages of all replicas.
//!
//! Invariant: the replay keeps the rows that the replica kept. The other records still advance its clocks.

use rarog_dataflow::batch::{Chunk, phase};
use rarog_dataflow::decode::{DecodedChunk, DecodedMessages, Decoder, IncomingMessage, RecordKey};
use rarog_dataflow::state::snapshot::{bin, hash_rows, hash_values, peer};
use rarog_plan::plan::{ColumnDef, Plan};
use rarog_plan::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Begins the line of a message of which the replica kept nothing.
pub(crate) const FOREIGN: &str = "#foreign ";

/// The replica in the header of a recording.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordedReplica {
    field: Arc<str>,
    replica: u16,
    replicas: u16,
}

/// The place of the partition key in the rows of an input.
struct KeyColumn {
    /// `None` for the rows of tables, which every replica kept.
    index: Option<usize>,
    /// The number of columns that the plan reads. A key that it does not read comes after them.
    read_columns: usize,
}

pub(crate) struct ReplicaReplay {
    recorded: RecordedReplica,
    /// Also decodes the key of inputs that do not read it.
    decoder: Decoder,
    inputs: Vec<KeyColumn>,
    rejected_key: RecordKey,
}

impl ReplicaReplay {
    pub fn new(plan: &Plan, recorded: &RecordedReplica) -> ReplicaReplay {
        let mut with_key = plan.clone();
        let mut inputs = Vec::new();
        for input in &plan.inputs {
            let columns = &mut with_key.layouts[input.layout as usize].columns;
            let index = (!input.tables_only).then(|| key_column(columns, &recorded.field));
            inputs.push(KeyColumn { index, read_columns: plan.layouts[input.layout as usize].columns.len() });
        }
        let rejected_key = RecordKey::of_plan(plan, &recorded.field);
        ReplicaReplay { recorded: recorded.clone(), decoder: Decoder::new(&with_key), inputs, rejected_key }
    }

    /// Decodes the replica's part of these messages. `is_foreign` gets the index of a message.
    pub fn decode(
        &self,
        chunk: Chunk,
        messages: &[IncomingMessage<'_>],
        is_foreign: impl Fn(usize) -> bool,
    ) -> DecodedChunk {
        let DecodedMessages { mut chunk, messages: of_records } = self.decoder.messages(chunk, messages);
        // Records that no stream reads have no row, and count as records without a key.
        let has_unread = self.owns(hash_values(&[Value::Null]));
        let mut is_own = vec![has_unread; of_records.len()];
        for (slot, key) in chunk.inputs.iter_mut().zip(&self.inputs) {
            let Some(mut rows) = slot.take() else { continue };
            let hashes = key.index.map(|index| hash_rows(&rows.columns[index..=index], rows.len()));
            rows.columns.truncate(key.read_columns);
            let mut kept = Vec::new();
            for (row, pos) in rows.pos.iter().enumerate() {
                let is_kept = hashes.as_ref().is_none_or(|hashes| self.owns(hashes[row]));
                is_own[(pos >> phase::BITS) as usize] = is_kept;
                kept.extend(is_kept.then_some(row as u32));
            }
            *slot = rows.select(&kept);
        }
        chunk.records = is_own.iter().filter(|is_own| **is_own).count() as u64;
        if !has_unread {
            chunk.no_reader = 0;
        }
        // One message may hold rejected records of several replicas.
        chunk.dead.retain(|dead| {
            let key = self.rejected_key.of_message(&dead.raw);
            !is_foreign(dead.index as usize) && (matches!(key, Value::Null) || self.owns(hash_values(&[key])))
        });
        chunk
    }

    fn owns(&self, hash: u64) -> bool {
        peer(bin(hash), self.recorded.replicas.max(1).into()) == usize::from(self.recorded.replica)
    }
}

/// Returns the index of the column of `field`, which is added if it is missing.
fn key_column(columns: &mut Vec<ColumnDef>, field: &Arc<str>) -> usize {
    columns.iter().position(|column| column.name == *field).unwrap_or_else(|| {
        columns.push(ColumnDef { name: field.clone(), ty: Type::Any, keep_null: false, hidden: true });
        columns.len() - 1
    })
}
