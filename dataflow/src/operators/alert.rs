//! `alert`: counts alerts and passes the records through. The host sends them.

use crate::batch::{Chunk, Rows};
use crate::interface::{OperatorContext, StatelessOperator};
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub struct Alert;

impl StatelessOperator for Alert {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let Some(sent) = context.unmuted(&rows) else { return Some(rows) };
        let counts = &context.shared.env.counters.streams[context.node().stream as usize];
        counts.alerts.fetch_add(sent.len() as u64, Ordering::Relaxed);
        Some(rows)
    }
}
