//! The events of the last hour: faults, recoveries, migrations and deployments.
//!
//! Invariant: an event that affects many pipelines together is a single entry, so a worker failure does not evict all
//! other entries.

use super::HISTORY_MS;
use rarog_api::types::{Moment, PipelineName, TimelineEntry, TimelineKind};
use rarog_model::ids::Uuid;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The oldest entries are evicted beyond this limit.
const MAX_ENTRIES: usize = 500;

/// Identical events within this period are merged.
const MERGE_WINDOW_MS: u64 = 5_000;

/// The maximum number of pipelines listed per entry. The rest are only counted.
const MAX_LISTED: usize = 3;

/// The maximum length of an entry, in characters.
const TEXT_CHARS: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Timeline(VecDeque<Occurrence>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Occurrence {
    at: Moment,
    kind: TimelineKind,
    what: String,
    /// The affected pipelines. Empty for a server event.
    pipelines: Vec<PipelineName>,
    /// Whether it was recorded before a restart. This process may find the same event in the replicated state.
    #[serde(skip, default = "yes")]
    is_restored: bool,
}

fn yes() -> bool {
    true
}

impl Timeline {
    /// Records an event of a pipeline, or of a server if `pipeline` is `None`.
    pub fn add(&mut self, at: Moment, kind: TimelineKind, pipeline: Option<PipelineName>, what: &str) {
        let what: String = what.chars().take(TEXT_CHARS).collect();
        let is_same = |other: &&mut Occurrence| {
            other.kind == kind && other.at.0.abs_diff(at.0) <= MERGE_WINDOW_MS && other.what == what
        };
        match (pipeline, self.0.iter_mut().rev().find(is_same)) {
            (pipeline, Some(same))
                if same.is_restored && pipeline.as_ref().is_none_or(|it| same.pipelines.contains(it)) => {}
            (Some(pipeline), Some(same)) if same.pipelines.last() != Some(&pipeline) => same.pipelines.push(pipeline),
            (pipeline, _) => {
                let index = self.0.partition_point(|other| other.at <= at);
                self.0.insert(
                    index,
                    Occurrence { at, kind, what, pipelines: Vec::from_iter(pipeline), is_restored: false },
                );
            }
        }
    }

    /// Drops expired and excess entries.
    pub fn trim(&mut self, now_ms: u64) {
        while self.0.len() > MAX_ENTRIES || self.0.front().is_some_and(|first| first.at.0 + HISTORY_MS < now_ms) {
            self.0.pop_front();
        }
    }

    /// Returns all entries, or only the server entries and those of `pipeline`.
    pub fn entries(&self, pipeline: Option<Uuid>) -> Vec<TimelineEntry> {
        let entry = |of: &Occurrence| {
            let named = match pipeline {
                Some(id) if !of.pipelines.is_empty() => {
                    std::slice::from_ref(of.pipelines.iter().find(|it| it.id == id)?)
                }
                _ => &of.pipelines,
            };
            let names: Vec<&str> = named.iter().take(MAX_LISTED).map(|it| &*it.name).collect();
            let what = match named.len() {
                0 => of.what.clone(),
                1..=MAX_LISTED => format!("{}: {}", names.join(", "), of.what),
                all => format!("{} and {} more: {}", names.join(", "), all - MAX_LISTED, of.what),
            };
            Some(TimelineEntry { at: of.at, kind: of.kind, what, pipeline_id: (named.len() == 1).then(|| named[0].id) })
        };
        self.0.iter().filter_map(entry).collect()
    }
}
