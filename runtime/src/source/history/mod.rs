//! `history:`: a source that is read once, in time order, before its live source continues (ADR 43).
//!
//! ```text
//!  history ── scan ──> its end T, the events of its last moments ──> overlap ──┐
//!     └────── feed ──> records in time order ─────────────────────> merge ─────┼──> chunks that carry T
//!  live source, from before T ────────────────────────────────────────┘────────┘
//! ```
//! Invariant: T is known before any record is read, and never changes.

mod cursor;
mod key_ends;
mod overlap;
mod progress;
mod recent;
mod scan;

pub use cursor::HistoryCursor;
pub use overlap::{LiveOverlap, SkippedEvents};
pub use progress::HistoryProgress;
pub(crate) use scan::{HistoryRecords, HistoryScan};

use crate::wiring::SourceRoute;
use rarog_dataflow::clock::history::{HistoryEnd, HistoryStage};
use rarog_dataflow::decode::ComparedFields;
use rarog_dataflow::state::time::NEVER;
use rarog_plan::plan::{InputId, Plan};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How to start a pipeline without its state.
pub use rarog_plan::edit::START_AFRESH;

/// How far a history has been read, and how its live sources have caught up with it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HistoryPosition {
    /// Whether it has been read to its end, or skipped.
    pub is_read: bool,
    /// The time of its last event, in ns. `None` if it is empty or skipped.
    pub end: Option<i64>,
    pub cursor: HistoryCursor,
    pub fields: Arc<ComparedFields>,
    /// The fields that select a per-key clock.
    #[serde(default)]
    pub key_fields: Arc<ComparedFields>,
    pub live: Vec<LiveOverlap>,
}

/// A history in a wired plan.
#[derive(Clone, Debug)]
pub struct HistorySource {
    pub connector: Arc<str>,
    pub inlet: usize,
    pub route: SourceRoute,
    /// The inputs that get its records.
    pub inputs: Vec<InputId>,
    /// Their largest `out_of_order`, in ns.
    pub tolerance: i64,
    /// The routes that continue it, with their inlets.
    pub live: Vec<(usize, SourceRoute)>,
}

impl HistorySource {
    /// `routes` is by endpoint.
    pub fn all(plan: &Plan, routes: &[Vec<SourceRoute>]) -> Vec<HistorySource> {
        let routes = || routes.iter().enumerate().flat_map(|(inlet, own)| own.iter().map(move |route| (inlet, route)));
        let history = |(inlet, route): (usize, &SourceRoute)| {
            let subscriptions = || route.subscriptions.iter().map(|index| &plan.subscriptions[*index as usize]);
            let is_fed = |input: &InputId| {
                let sources = &plan.inputs[*input as usize].subscriptions;
                sources.is_empty() || sources.contains(&route.source)
            };
            let inputs: Vec<InputId> = (0..plan.inputs.len() as InputId).filter(is_fed).collect();
            let terms = plan.streams.iter().flat_map(|stream| &stream.clock);
            let terms = terms.filter(|term| term.input.is_some_and(|input| inputs.contains(&input)));
            let continues = |(_, live): &(usize, &SourceRoute)| {
                subscriptions().filter_map(|of| of.history_of).any(|index| live.subscriptions.contains(&index))
            };
            HistorySource {
                connector: plan.connectors[subscriptions().next().map_or(0, |of| of.connector as usize)].name.clone(),
                inlet,
                route: route.clone(),
                tolerance: terms.map(|term| term.delay).max().unwrap_or(0),
                live: routes().filter(continues).map(|(inlet, route)| (inlet, route.clone())).collect(),
                inputs,
            }
        };
        routes().filter(|(_, route)| route.is_history).map(history).collect()
    }

    /// Returns its end for each of its event types, once that is known.
    pub fn ends(&self, plan: &Plan, position: &HistoryPosition, stage: HistoryStage) -> Vec<HistoryEnd> {
        let Some(time) = position.end else { return Vec::new() };
        let gap_end = position.live.iter().map(LiveOverlap::gap_end).max().unwrap_or(NEVER);
        let live_start = position.live.iter().filter_map(|overlap| overlap.live_start).min();
        let events = self.inputs.iter().map(|input| plan.inputs[*input as usize].event.clone());
        events.map(|event| HistoryEnd { event, time, gap_end, live_start, stage: Some(stage) }).collect()
    }
}
