//! `alert`: counts alerts and passes the records through. The host sends them.

use super::{OperatorContext, StatelessOperator};
use crate::batch::{Chunk, Rows};
use std::sync::Arc;
use std::sync::atomic::Ordering;

pub struct Alert;

impl StatelessOperator for Alert {
    fn apply(&mut self, _: &Arc<Chunk>, mut ports: Vec<Option<Rows>>, context: &OperatorContext) -> Option<Rows> {
        let rows = ports.pop().flatten()?;
        let counts = &context.shared.counters.streams[context.node().stream as usize];
        counts.alerts.fetch_add(context.unmuted(&rows).map_or(0, |sent| sent.len() as u64), Ordering::Relaxed);
        Some(rows)
    }
}
