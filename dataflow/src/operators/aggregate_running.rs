//! An aggregate without a window: the running result of its key for every record.

use super::aggregate::{AggregateCalls, AggregateResults, GroupResult, Groups};
use super::key::{KeyEvaluator, KeyTable};
use super::{MAX_KEYS, Operator, OperatorContext};
use crate::batch::{Chunk, Rows};
use crate::result_rank::ResultRank;
use crate::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::{Aggregate, Key};
use std::sync::Arc;

pub struct AggregateRunning {
    keys: KeyEvaluator,
    calls: AggregateCalls,
    table: KeyTable,
    groups: Groups,
}

impl AggregateRunning {
    /// Compiles keys and calls.
    pub fn new(key: &[Key], aggregate: &Aggregate, context: &OperatorContext) -> AggregateRunning {
        let calls = AggregateCalls::new(aggregate, key.len(), context);
        AggregateRunning {
            keys: KeyEvaluator::new(key, context),
            groups: calls.groups(),
            calls,
            table: KeyTable::default(),
        }
    }
}

impl Operator for AggregateRunning {
    fn state_version(&self) -> Option<u32> {
        Some(1)
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        for slot in self.table.take_changed(into, None) {
            into.entry(self.table.id(slot), &(self.table.saved(slot), self.groups.saved(slot)));
        }
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        from.replaced(|id| _ = self.table.remove_by_id(id, None))?;
        from.each(|(key, states)| {
            let slot = self.table.restore(key);
            self.groups.restore(slot, states, from)
        })?;
        self.table.resume_from(from.resume_point());
        Ok(())
    }

    fn takes_changes(&self) -> bool {
        true
    }

    fn apply(&mut self, chunk: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let columns = self.keys.of(&rows);
        let arguments = self.calls.arguments(chunk, &rows, context);
        let mut results = AggregateResults::new(&self.calls);
        for row in 0..rows.len() {
            let (slot, _) = self.table.slot(&columns, row);
            self.table.touch(slot);
            self.groups.grow(self.table.slots());
            self.groups.add(slot, &arguments, row, (0, chunk.seq, rows.pos[row]));
            let time = rows.time[row];
            let rank = ResultRank::of(&rows, row);
            let group = GroupResult { key: self.table.key(slot), groups: &self.groups, slot, window: None, time, rank };
            results.push(&self.calls, rows.pos[row], &group);
            results.limit(&mut self.calls, chunk, context);
        }
        if self.table.len() > MAX_KEYS {
            context.too_many_keys(".aggregate without a window", "add a .window");
        }
        results.rows(&mut self.calls, chunk, context)
    }
}
