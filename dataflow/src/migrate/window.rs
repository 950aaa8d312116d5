//! Count windows, sessions and `while_same:`.

use super::StateMigration;
use crate::batch::RecordCause;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::window::rows::WindowRecord;
use crate::operators::window::session::{SavedKeySessions, SavedSession};
use crate::state::arrival::Arrival;
use crate::state::key::SavedKey;
use crate::state::time::NEVER;
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
struct CountPaneOf050 {
    count: u64,
    key: Arc<[Value]>,
    min: i64,
    max: i64,
    states: Option<Vec<SavedAccumulator<'static>>>,
    records: Vec<WindowRecord>,
}

/// Up to 0.2.0, a count window stored its records with time 0, under the same version. The closest time in their pane
/// stands in for it.
pub fn with_record_times(common: &[u8]) -> StateMigration<'static> {
    StateMigration::new(common.to_vec(), |(key, seen, mut panes): (SavedKey, u64, Vec<CountPaneOf050>)| {
        for pane in &mut panes {
            for record in &mut pane.records {
                record.rank.0 = record.rank.0.max(pane.min).min(pane.max);
            }
        }
        Ok((key, seen, panes))
    })
}

/// Version 1 knows nothing of closed sessions.
pub fn with_session_ends(common: &[u8]) -> StateMigration<'static> {
    StateMigration::new(common.to_vec(), |(key, sessions): (SavedKey, Vec<SavedSession<'static>>)| {
        Ok(SavedKeySessions::Open(key, sessions.into_iter().map(|session| (NEVER, session)).collect()))
    })
}

#[derive(Serialize, Deserialize)]
struct SegmentOf050 {
    first: i64,
    last: i64,
    began: Arrival,
    key: Arc<[Value]>,
    value: Value,
    records: Vec<WindowRecord>,
}

/// The key, its open window, the end of its last session, and its accumulators.
type KeySegmentsOf050 = (SavedKey, Option<SegmentOf050>, Option<i128>, Option<Vec<SavedAccumulator<'static>>>);

pub fn segments_with_causes(common: &[u8]) -> StateMigration<'static> {
    StateMigration::new(common.to_vec(), |(key, open, closed, states): KeySegmentsOf050| {
        Ok((key, open.map(|open| (open, None::<RecordCause>)), closed, states))
    })
}
