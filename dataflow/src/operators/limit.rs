//! `limit(n)`, `first()`: the first n records ever, of each key if there are keys.

use super::keyed::cold_keys::{ColdKeys, SpillingMethods, SpillingOperator};
use crate::batch::{Chunk, Rows};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::state::expiring_keys::{self, ExpiringKeys};
use crate::state::key::{KeyEntry, KeyTable};
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::Key;
use serde::Serialize;
use std::sync::Arc;

pub struct Limit {
    left: u64,
}

impl Limit {
    pub fn new(n: u64) -> Limit {
        Limit { left: n }
    }
}

impl Operator for Limit {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, _: &OperatorContext) {
        into.common(&self.left);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, _: &OperatorContext) -> Result<(), SnapshotError> {
        self.left = from.common()?;
        Ok(())
    }

    fn footprint(&mut self) -> StateFootprint {
        StateFootprint::in_memory(size_of::<Self>())
    }

    fn apply(
        &mut self,
        _: &Arc<Chunk>,
        _: &Progress,
        mut ports: Vec<Option<Rows>>,
        _: &OperatorContext,
    ) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let pass = self.left.min(rows.len() as u64);
        self.left -= pass;
        rows.select(&(0..pass as u32).collect::<Vec<_>>())
    }
}

pub struct KeyedLimit {
    keys: KeyEvaluator,
    /// The number of records that each key may pass. It is less than `n` if the state of a [`Limit`] was restored.
    allowed: u64,
    passed: ExpiringKeys<u64>,
    cold: ColdKeys,
}

impl KeyedLimit {
    pub fn new(n: u64, key: &[Key], context: &OperatorContext) -> KeyedLimit {
        let keys = KeyEvaluator::new(key, context);
        KeyedLimit { keys, allowed: n, passed: ExpiringKeys::new(None), cold: ColdKeys::new(context) }
    }
}

impl SpillingOperator for KeyedLimit {
    type Entry = KeyEntry;
    const PART: Option<i128> = Some(expiring_keys::PART);

    fn cold(&mut self) -> &mut ColdKeys {
        &mut self.cold
    }

    fn table(&mut self) -> &mut KeyTable {
        &mut self.passed.table
    }

    fn state_bytes(&self, slot: usize) -> usize {
        self.passed.bytes_of(slot)
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        self.passed.saved(slot)
    }

    fn admit(&mut self, bytes: &mut &[u8], _: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError> {
        Ok(Some(self.passed.restore(snapshot::take(bytes)?)))
    }

    fn release(&mut self, slot: usize) {
        self.passed.release(slot);
    }

    fn released(&mut self) {
        self.passed.released();
    }
}

impl Operator for KeyedLimit {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&self.allowed);
        self.snapshot_keys(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        self.allowed = from.common()?;
        self.restore_keys(from, false, context)
    }

    fn footprint(&mut self) -> StateFootprint {
        self.key_footprint()
    }

    fn apply(
        &mut self,
        _: &Arc<Chunk>,
        _: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let keys = self.keys.of(&rows);
        self.load_keys(&rows, &keys, context);
        let mut selected = Vec::new();
        for row in 0..rows.len() {
            if self.passed.get(&keys, row).copied().unwrap_or(0) < self.allowed {
                *self.passed.touch(&keys, row, rows.time[row]) += 1;
                selected.push(row as u32);
            }
        }
        self.limit_memory(rows.len(), None, context);
        context.limit_keys(
            self.key_count(),
            ".limit",
            "for the first record in a period, write .distinct(key, within: d)",
        );
        rows.select(&selected)
    }
}
