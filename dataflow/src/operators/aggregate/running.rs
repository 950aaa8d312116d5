//! An aggregate without a window: the running result of its key for every record.

use super::{AggregateCalls, AggregateResults, GroupResult, Groups};
use crate::batch::result_rank::ResultRank;
use crate::batch::{Chunk, Rows};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::keyed::cold_keys::{ColdKeys, SpillingMethods, SpillingOperator};
use crate::state::key::{KeyEntry, KeyTable};
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::{Aggregate, Key};
use serde::Serialize;
use std::sync::Arc;

pub struct AggregateRunning {
    keys: KeyEvaluator,
    calls: AggregateCalls,
    table: KeyTable,
    groups: Groups,
    cold: ColdKeys,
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
            cold: ColdKeys::new(context),
        }
    }

    fn results(&mut self, chunk: &Chunk, rows: Rows, context: &OperatorContext) -> Option<Rows> {
        let columns = self.keys.of(&rows);
        self.load_keys(&rows, &columns, context);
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
        results.rows(&mut self.calls, chunk, context)
    }
}

impl SpillingOperator for AggregateRunning {
    type Entry = KeyEntry;

    fn cold(&mut self) -> &mut ColdKeys {
        &mut self.cold
    }

    fn table(&mut self) -> &mut KeyTable {
        &mut self.table
    }

    fn state_bytes(&self, slot: usize) -> usize {
        self.groups.bytes_of(slot)
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        (self.table.saved(slot), self.groups.saved(slot))
    }

    fn admit(&mut self, bytes: &mut &[u8], from: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError> {
        let (key, states) = snapshot::take(bytes)?;
        let slot = self.table.restore(key);
        self.groups.restore(slot, states, from).map(|()| Some(slot))
    }

    fn release(&mut self, slot: usize) {
        self.groups.reset(slot);
    }
}

impl Operator for AggregateRunning {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        self.snapshot_keys(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        self.restore_keys(from, false, context)
    }

    fn takes_changes(&self) -> bool {
        !self.cold.is_stored()
    }

    fn footprint(&mut self) -> StateFootprint {
        self.key_footprint()
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let rows = ports.pop().flatten();
        let records = rows.as_ref().map_or(0, Rows::len);
        let results = rows.and_then(|rows| self.results(chunk, rows, context));
        self.limit_memory(records, None, context);
        if let Some(moved) = self.table.compact(records) {
            self.groups.compact(&moved);
        }
        context.limit_keys(self.key_count(), ".aggregate without a window", "add a .window");
        results
    }
}
