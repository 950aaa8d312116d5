//! Remembers where in its input each accepted record was, so that explanations can name rows after a merge or sort.

use parking_lot::Mutex;
use rarog_dataflow::decode::{DecodedChunk, RecordSource, SourceFile, TextChunk, TextSyntax, TimedRecords};
use std::collections::HashSet;
use std::sync::Arc;

pub struct RecordPlace {
    /// Empty if there is only one input.
    pub input: Arc<str>,
    /// The row of a frame, or the byte offset in a text.
    pub position: u64,
}

/// The places of the accepted records in order. `None` once an input row has not become exactly one record.
pub struct RecordPlaces(Mutex<Option<Vec<RecordPlace>>>);

impl Default for RecordPlaces {
    fn default() -> RecordPlaces {
        RecordPlaces(Mutex::new(Some(Vec::new())))
    }
}

impl RecordPlaces {
    /// Chunks must be added in order.
    pub(super) fn add(&self, part: &TextChunk, decoded: &DecodedChunk) {
        let sources: Vec<RecordSource> = match &part.syntax {
            TextSyntax::Mixed(sources) => sources.to_vec(),
            _ => {
                let records = TimedRecords::split(part.clone(), &SourceFile::unnamed(part), 0, &mut 0);
                records.iter().map(|record| record.source.clone()).collect()
            }
        };
        let rejected: HashSet<u64> = decoded.dead.iter().map(|dead| dead.index).collect();
        let mut places = self.0.lock();
        match places.as_mut() {
            Some(places) if sources.len() == rejected.len() + decoded.chunk.clocks.len() => {
                for (_, source) in (0..).zip(sources).filter(|(index, _)| !rejected.contains(index)) {
                    places.push(RecordPlace { input: source.file.name.clone(), position: source.position });
                }
            }
            _ => *places = None,
        }
    }

    pub fn take(&self) -> Vec<RecordPlace> {
        self.0.lock().take().unwrap_or_default()
    }
}
