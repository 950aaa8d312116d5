//! Aggregates the records that a window released, into one record per window and key.

use super::{AggregateCalls, AggregateResults, GroupResult};
use crate::batch::result_rank::ResultRank;
use crate::batch::{Chunk, Released, Rows};
use crate::interface::{KeyEvaluator, OperatorContext, StatelessOperator};
use crate::state::arrival::Arrival;
use crate::state::key::KeyTable;
use rarog_plan::plan::{Aggregate, Key};
use std::sync::Arc;

/// Stateless between chunks, because a window is released within one chunk.
pub struct AggregateReleased {
    keys: KeyEvaluator,
    calls: AggregateCalls,
}

impl AggregateReleased {
    /// Compiles keys and calls.
    pub fn new(key: &[Key], aggregate: &Aggregate, context: &OperatorContext) -> AggregateReleased {
        AggregateReleased {
            keys: KeyEvaluator::new(key, context),
            calls: AggregateCalls::new(aggregate, key.len(), context),
        }
    }
}

impl StatelessOperator for AggregateReleased {
    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let released = rows.released.clone()?;
        let columns = self.keys.of(&rows);
        let arguments = self.calls.arguments(chunk, &rows, context);
        let mut results = AggregateResults::new(&self.calls);
        let mut slots = Vec::new();
        let mut first = 0;
        while first < rows.len() {
            let window = released[first];
            let same = 1 + (first + 1..rows.len()).take_while(|row| !rows.begins_window(*row)).count();
            let content = first..first + same;
            let mut table = KeyTable::default();
            table.slots_of(&columns, content.clone(), |_| (0, Arrival::default()), None, &mut slots);
            let mut groups = self.calls.groups();
            groups.grow(table.slots());
            groups.add_rows(&slots, content, &arguments, &|row| (0, 0, row as u64));
            let pos = rows.pos[first];
            let time = window.end;
            let rank = ResultRank::of(&rows, first);
            for slot in 0..table.slots() {
                let window = Some(Released { instance: 0, ..window });
                let rank = rank.numbered(pos, slot as u64);
                let group = GroupResult { key: table.key(slot), groups: &groups, slot, window, time, rank };
                results.push(&self.calls, pos, &group);
            }
            first += same;
        }
        results.rows(&mut self.calls, chunk, context)
    }
}
