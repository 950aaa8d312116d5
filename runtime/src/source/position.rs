//! Where a source resumes. Checkpoints store it as JSON.

use super::file_text::FileText;
use super::history::HistoryPosition;
use crate::reader::{FileMarks, FileProgress};
use crate::wiring::Wiring;
use rarog_connectors::file_input::FileSet;
use rarog_connectors::text::LastRows;
use rarog_dataflow::batch::outage::Outage;
use rarog_dataflow::decode::TextForm;
use rarog_plan::edit::{Edit, Endpoint, PositionKeeper};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

/// The position of one source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// The path, or the client id and filter.
    pub name: String,
    /// Its name before any edit, from which the ids of outputs derive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_name: Option<String>,
    /// Bytes read from a file, or readings produced by a generator.
    pub offset: u64,
    /// The number of records that the fetches of a polled table have had.
    pub records: u64,
    /// The event time of the last record in nanoseconds, which records without a timestamp inherit.
    pub time: i64,
    /// `.evt`: offset of the last BATCH, ns.
    pub batch: i64,
    /// The highest event time seen, in ns.
    pub clock: Option<i64>,
    /// The wall-clock time since which it has been silent, in ns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<i64>,
    /// Whether its latest record had no timestamp.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_untimed: bool,
    /// Whether its latest message was one that the server does not queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_best_effort: bool,
    /// Set if its server is unreachable, or its senders are still awaited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<Outage>,
    /// Whether the initial load of its table is incomplete.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loading: bool,
    /// A hash of the definitions of the tables that were loaded from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_definitions: Option<u64>,
    /// Whether rows have arrived that the broker does not keep while the pipeline is down.
    #[serde(rename = "has_qos_0_rows", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_best_effort_rows: bool,
    /// The format and encoding of a file, unless it is UTF-8 lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub form: Option<TextForm>,
    /// The position in each file of a glob or a followed path. `offset` and `form` then repeat those of the last one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<FileProgress>,
    /// Whether its files have been followed, so that `start: "latest"` no longer applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_started: bool,
    /// Set for a history, once it has been scanned or skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Box<HistoryPosition>>,
    /// What precedes `offset`. Without it, the position cannot be verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evidence: Option<TextEvidence>,
    /// The `.from` that read it. Empty if they are unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<Endpoint>,
    /// The paths or globs that `files` were read with, until the source has opened after an edit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_paths: Vec<String>,
    /// Whether `files` account for all rotated files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_horizons: bool,
    /// Until they do, the time of the first checkpoint, in ns. Files that were rotated later are unread.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unopened_since: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TextEvidence {
    File(FileMarks),
    Rows(LastRows),
}

impl SourcePosition {
    /// Returns the paths or globs whose files it has begun to read.
    pub(crate) fn paths(&self) -> Vec<String> {
        if self.former_paths.is_empty() && (self.has_started || self.offset > 0 || !self.files.is_empty()) {
            return vec![self.name.clone()];
        }
        self.former_paths.clone()
    }

    /// Returns `files`, or the position of a single file in their form.
    pub(crate) fn file_positions(&self) -> Vec<FileProgress> {
        if !self.files.is_empty() || self.offset == 0 {
            return self.files.clone();
        }
        let SourcePosition { name: path, offset, time, batch, form, evidence, .. } = self.clone();
        let marks = if let Some(TextEvidence::File(marks)) = evidence { Some(marks) } else { None };
        vec![FileProgress { path, offset, time, batch, form, marks, ..FileProgress::default() }]
    }

    /// Moves to the position in a file that is read by itself. If that does not hold, it moves to the start and returns a warning.
    pub(super) fn verify(&mut self, set: &FileSet, text: &FileText) -> Option<String> {
        let is_own = |saved: &FileProgress| {
            saved.rotation.is_none() && Path::new(".").join(&saved.path) == Path::new(".").join(&set.path)
        };
        let saved = self.file_positions().into_iter().rfind(is_own).unwrap_or_default();
        if saved.is_in(text, &set.path) {
            (self.offset, self.form) = (saved.offset, saved.form);
            return None;
        }
        (self.offset, self.form) = (0, None);
        Some(format!("{}, and the present file is read from its start", saved.loss()))
    }
}

impl Wiring {
    /// Returns the `.from` of each source.
    pub fn reads(&self) -> Vec<Vec<Endpoint>> {
        let mut reads = vec![BTreeSet::new(); self.idle.len()];
        for route in self.sources.iter().flat_map(|end| &end.routes) {
            reads[route.source as usize]
                .extend(route.subscriptions.iter().map(|number| self.inputs[*number as usize].clone()));
        }
        reads.into_iter().map(Vec::from_iter).collect()
    }

    /// Returns, for each source, the indices of the stored positions that it continues: its own, those of sessions that it has
    /// taken over, and those that follow it through an edit.
    pub(crate) fn predecessors(&self, stored: &[SourcePosition]) -> Vec<Vec<usize>> {
        let names = self.position_names();
        let own = |name: &String| Vec::from_iter(stored.iter().position(|source| source.name == *name));
        let mut places: Vec<Vec<usize>> = names.iter().map(own).collect();
        let unclaimed: Vec<usize> = (0..stored.len()).filter(|place| !names.contains(&stored[*place].name)).collect();
        let old: Vec<Endpoint> = stored.iter().flat_map(|source| source.reads.clone()).collect();
        let edit = Edit::new(&old, &self.inputs, PositionKeeper::Checkpoint);
        for end in &self.sources {
            for route in &end.routes {
                let own = &mut places[route.source as usize];
                let new = || route.subscriptions.iter().map(|number| &self.inputs[*number as usize]);
                let follows =
                    |place: &usize| stored[*place].reads.iter().any(|old| new().any(|new| edit.follows(old, new)));
                // A table that reads other data is loaded again.
                if own.is_empty() && !route.is_for_tables() {
                    own.extend(unclaimed.iter().copied().filter(follows));
                }
                own.extend(unclaimed.iter().filter(|place| end.setup.inherits(&route.filter, &stored[**place].name)));
            }
        }
        places
    }

    /// Returns the index of each source's stored position. Of several, it resumes from the one with the latest clock.
    pub fn stored_places(&self, stored: &[SourcePosition]) -> Vec<Option<usize>> {
        let latest = |places: Vec<usize>| places.into_iter().max_by_key(|place| stored[*place].clock);
        self.predecessors(stored).into_iter().map(latest).collect()
    }
}
