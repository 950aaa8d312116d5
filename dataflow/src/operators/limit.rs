//! `limit(n)`, `first()`: the first n records ever.

use crate::batch::{Chunk, Rows};
use crate::clock::Progress;
use crate::interface::{Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::state::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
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
