//! Where a source resumes. Checkpoints store it as JSON.

use super::history::HistoryPosition;
use crate::reader::FileProgress;
use crate::wiring::Wiring;
use rarog_dataflow::text::TextForm;
use serde::{Deserialize, Serialize};

/// The position of one source.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// The path, or the client id and filter.
    pub name: String,
    /// Bytes read from a file, or readings produced by a generator.
    pub offset: u64,
    /// The number of records before this position.
    pub records: u64,
    /// The event time of the last record in nanoseconds, which records without a timestamp inherit.
    pub time: i64,
    /// `.evt`: offset of the last BATCH, ns.
    pub batch: i64,
    /// The highest event time seen, in ns.
    pub clock: Option<i64>,
    /// The wall-clock time since which it has been silent, in ns. Version 0.2.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<i64>,
    /// Whether its latest record had no timestamp.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_untimed: bool,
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
}

impl Wiring {
    /// Returns the index of each source's stored position. A source that has taken over other sessions resumes from the
    /// one with the latest clock.
    pub fn stored_places(&self, stored: &[SourcePosition]) -> Vec<Option<usize>> {
        let names = self.position_names();
        let mut places: Vec<_> = names.iter().map(|name| stored.iter().position(|of| of.name == *name)).collect();
        let unclaimed: Vec<usize> = (0..stored.len()).filter(|place| !names.contains(&stored[*place].name)).collect();
        for end in &self.sources {
            for route in &end.routes {
                let inherited =
                    unclaimed.iter().filter(|place| end.setup.inherits(&route.filter, &stored[**place].name));
                let own = &mut places[route.source as usize];
                *own = own.iter().chain(inherited).copied().max_by_key(|place| stored[*place].clock);
            }
        }
        places
    }
}
