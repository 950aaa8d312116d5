//! What a sink has learned about the records that a topic refuses.
//!
//! A refusal aborts the whole transaction, so similar records are refused before they are sent.

use super::admin::TopicSettings;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use std::io::Write;
use std::time::{Duration, Instant};

/// How long rules apply, since a topic's settings can change.
const RULES_TTL: Duration = Duration::from_secs(60);

pub(super) struct TopicRules {
    learned: Instant,
    needs_key: bool,
    /// The limit of a record batch, after compression.
    pub batch_bytes: Option<usize>,
}

/// The parts of a record that count.
pub(super) struct RecordContent<'r> {
    pub key: Option<&'r [u8]>,
    pub value: &'r [u8],
    pub is_compressed: bool,
}

impl RecordContent<'_> {
    fn plain_bytes(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value.len()
    }

    /// Estimates the size as it is sent. Deflate stands in for the producer's codec, and is rarely beaten by much.
    fn sent_bytes(&self) -> usize {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        let parts = [self.key.unwrap_or_default(), self.value];
        let compress =
            || parts.iter().try_for_each(|part| encoder.write_all(part)).and_then(|()| encoder.finish()).ok();
        self.is_compressed.then(compress).flatten().map_or(self.plain_bytes(), |compressed| compressed.len())
    }
}

impl TopicRules {
    pub fn new(settings: &TopicSettings) -> TopicRules {
        let needs_key = settings.is_compacted == Some(true);
        TopicRules { learned: Instant::now(), needs_key, batch_bytes: settings.batch_bytes }
    }

    pub fn is_current(&self) -> bool {
        self.learned.elapsed() < RULES_TTL
    }

    /// Records that the broker has refused this record alone for its size.
    pub fn note_too_large(&mut self, record: &RecordContent<'_>) {
        self.batch_bytes.get_or_insert_with(|| record.sent_bytes().saturating_sub(1));
    }

    /// Returns whether only the broker can tell if the record fits.
    pub fn is_doubtful(&self, record: &RecordContent<'_>) -> bool {
        self.batch_bytes.is_some_and(|limit| record.plain_bytes() > limit)
    }

    /// Returns why the broker would refuse a record.
    pub fn refusal(&self, record: &RecordContent<'_>) -> Option<String> {
        if self.needs_key && record.key.is_none() {
            return Some("the topic is compacted, so each record needs a key; set key in .to".into());
        }
        let limit = self.batch_bytes.filter(|limit| self.is_doubtful(record) && record.sent_bytes() > *limit)?;
        Some(format!(
            "the record is too large (MessageSizeTooLarge): it has {} bytes, and the topic accepts {limit}; raise its max.message.bytes",
            record.plain_bytes()
        ))
    }
}
