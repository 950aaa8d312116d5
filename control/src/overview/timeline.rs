//! What has happened in the last hour: faults, recoveries, moves and deployments.
//!
//! Invariant: what happens to many pipelines at one time is one entry, so a worker that dies does not push everything else out.

use super::{HISTORY_MS, Moment};
use crate::api::types::{PipelineName, TimelineEntry, TimelineKind};
use crate::model::ids::Uuid;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Entries at the most; the oldest make room.
const ENTRIES: usize = 500;

/// What happens within so long counts as one time, ms.
const TOGETHER_MS: u64 = 5_000;

/// Pipelines that an entry names; more are counted.
const NAMED: usize = 3;

/// Characters of an entry.
const TEXT_CHARS: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Timeline(VecDeque<Occurrence>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Occurrence {
    at: Moment,
    kind: TimelineKind,
    what: String,
    /// To whom; none: to a server.
    pipelines: Vec<PipelineName>,
    /// Whether an earlier process has recorded it. This one may find the same in the replicated state.
    #[serde(skip, default = "yes")]
    is_restored: bool,
}

fn yes() -> bool {
    true
}

impl Timeline {
    /// Something has happened to a pipeline, or else to a server.
    pub fn add(&mut self, at: Moment, kind: TimelineKind, pipeline: Option<PipelineName>, what: &str) {
        let what: String = what.chars().take(TEXT_CHARS).collect();
        let is_same = |other: &&mut Occurrence| {
            other.kind == kind && other.at.0.abs_diff(at.0) <= TOGETHER_MS && other.what == what
        };
        match (pipeline, self.0.iter_mut().rev().find(is_same)) {
            (pipeline, Some(same))
                if same.is_restored && pipeline.as_ref().is_none_or(|it| same.pipelines.contains(it)) => {}
            (Some(pipeline), Some(same)) if same.pipelines.last() != Some(&pipeline) => same.pipelines.push(pipeline),
            (pipeline, _) => {
                let place = self.0.partition_point(|other| other.at <= at);
                self.0.insert(
                    place,
                    Occurrence { at, kind, what, pipelines: Vec::from_iter(pipeline), is_restored: false },
                );
            }
        }
    }

    /// Drops what is too old, or too much.
    pub fn trim(&mut self, now_ms: u64) {
        while self.0.len() > ENTRIES || self.0.front().is_some_and(|first| first.at.0 + HISTORY_MS < now_ms) {
            self.0.pop_front();
        }
    }

    /// All entries; or those about a pipeline, with those about servers.
    pub fn entries(&self, pipeline: Option<Uuid>) -> Vec<TimelineEntry> {
        let entry = |of: &Occurrence| {
            let named = match pipeline {
                Some(id) if !of.pipelines.is_empty() => {
                    std::slice::from_ref(of.pipelines.iter().find(|it| it.id == id)?)
                }
                _ => &of.pipelines,
            };
            let names: Vec<&str> = named.iter().take(NAMED).map(|it| &*it.name).collect();
            let what = match named.len() {
                0 => of.what.clone(),
                1..=NAMED => format!("{}: {}", names.join(", "), of.what),
                all => format!("{} and {} more: {}", names.join(", "), all - NAMED, of.what),
            };
            Some(TimelineEntry { at: of.at, kind: of.kind, what, pipeline_id: (named.len() == 1).then(|| named[0].id) })
        };
        self.0.iter().filter_map(entry).collect()
    }
}
