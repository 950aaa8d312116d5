//! The records for which a `.lookup` or an `.enrich` got no answer from its server. They become dead letters that re-enter
//! the pipeline at that operator, so that the operators before it and beside it see them once.

use super::window::rows::{ColumnAlignment, WindowColumns, WindowRecord, held_columns};
use crate::batch::result_rank::ResultRank;
use crate::batch::{Chunk, RecordCause, Rows, phase};
use crate::decode::DeadRecord;
use crate::encode::record_json;
use crate::interface::OperatorContext;
use data_encoding::BASE64;
use rarog_columns::key_hash::hash_bytes;
use rarog_plan::plan::{NodeId, Op, Plan};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What a dead letter stores for its replay. A new format is a new variant.
#[derive(Serialize, Deserialize)]
enum StoredRetry {
    First { operator: AskingOperator, columns: WindowColumns, record: WindowRecord },
    Second { operator: AskingOperator, columns: WindowColumns, record: WindowRecord, cause: RecordCause },
}

struct Retry {
    operator: AskingOperator,
    columns: WindowColumns,
    record: WindowRecord,
    cause: RecordCause,
}

/// Identifies a `.lookup` or an `.enrich` across edits.
#[derive(PartialEq, Serialize, Deserialize)]
struct AskingOperator {
    stream: Arc<str>,
    /// The table or the connector.
    asked: Arc<str>,
    /// The number of earlier operators of the stream that ask the same.
    number: usize,
}

impl AskingOperator {
    fn of(plan: &Plan, node: NodeId) -> Option<AskingOperator> {
        let stream_of = |node: NodeId| &plan.streams[plan.nodes[node as usize].stream as usize].name;
        let names = |node: NodeId| match &plan.nodes[node as usize].op {
            Op::Lookup(_) => Some([stream_of(node), stream_of(plan.nodes[node as usize].inputs[1])]),
            Op::Enrich(enrich) => Some([stream_of(node), &plan.connectors[enrich.connector as usize].name]),
            _ => None,
        };
        let own = names(node)?;
        let number = (0..node).filter(|earlier| names(*earlier) == Some(own)).count();
        let [stream, asked] = own.map(Arc::clone);
        Some(AskingOperator { stream, asked, number })
    }
}

fn parse(stored: &str) -> Option<Retry> {
    Some(match postcard::from_bytes(&BASE64.decode(stored.as_bytes()).ok()?).ok()? {
        StoredRetry::First { operator, columns, record } => {
            Retry { operator, columns, record, cause: RecordCause::of([hash_bytes(stored.as_bytes())]) }
        }
        StoredRetry::Second { operator, columns, record, cause } => Retry { operator, columns, record, cause },
    })
}

/// Returns whether a plan has the operator that has stored a [`DeadRecord::retry`].
pub fn takes_retry(plan: &Plan, stored: &str) -> bool {
    parse(stored).is_some_and(|Retry { operator, .. }| {
        (0..plan.nodes.len() as NodeId).any(|node| AskingOperator::of(plan, node).as_ref() == Some(&operator))
    })
}

impl OperatorContext {
    /// Reports a record of the first input as a dead letter that this operator can take again.
    pub(super) fn dead_for_retry(&self, reason: &'static str, detail: String, chunk: &Chunk, rows: &Rows, row: usize) {
        let layout = self.input_layout(0);
        let retry = AskingOperator::of(self.plan(), self.node).map(|operator| {
            let record = WindowRecord::of(rows, row, (rows.time[row], 0, 0));
            let cause = self.cause(chunk, rows, row).unwrap_or_else(|| RecordCause::of([chunk.seq, row as u64]));
            StoredRetry::Second { operator, columns: held_columns(layout), record, cause }
        });
        self.report_dead(DeadRecord {
            reason,
            chunk: chunk.seq,
            index: rows.pos[row] >> phase::BITS,
            position: None,
            stream: Some(self.stream()),
            detail,
            raw: record_json(rows, layout, row),
            retry: retry.and_then(|retry| postcard::to_vec(&retry).ok()).map(|bytes| BASE64.encode(&bytes)),
        });
    }

    /// Returns the replayed records of a chunk that are for this operator.
    pub(super) fn retried(&self, chunk: &Chunk) -> Option<Rows> {
        let stored = chunk.retries.as_ref()?;
        if self.is_continued() || usize::from(chunk.sender.process) != self.shared.layout.process {
            return None;
        }
        let layout = self.input_layout(0);
        let own = AskingOperator::of(self.plan(), self.node)?;
        let mut retries =
            Vec::from_iter(stored.iter().filter_map(|stored| parse(stored)).filter(|of| of.operator == own));
        retries.sort_by_key(|retry| retry.record.rank.0);
        let rank = Some(Arc::new(retries.iter().map(|retry| ResultRank::FIRST.caused_by(retry.cause)).collect()));
        let aligned =
            |retry: Retry| ColumnAlignment::between(&retry.columns, &held_columns(layout), None).align(retry.record);
        let records = Vec::from_iter(retries.into_iter().map(aligned));
        let pos = vec![phase::TIMER; records.len()];
        (!records.is_empty()).then(|| Rows { rank, ..WindowRecord::rows(records, pos, layout.columns.len()) })
    }
}
