//! A source that periodically fetches all rows of a table. Each fetched text becomes a refresh:
//!
//! ```text
//!  begin │ rows │ rows │ … │ end        the table removes rows that the refresh does not contain
//! ```
//! Invariant: a text that cannot be read in full removes nothing.

use crate::reader::table_text::TableText;
use crate::wiring::tables::TableRoute;
use rarog_connectors::poll::PolledSource;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DecodedChunk, Decoder, TextChunk, TopicReading};
use rarog_plan::hash::hash128;
use rarog_plan::plan::{CHANGE_MEMBER, TABLE_MEMBER, TableCommand};
use serde_json::json;
use std::sync::Arc;

/// A part of a table refresh.
pub enum RefreshPart {
    /// The begin or end command, as an `.evt` line.
    Command(String),
    Rows(TextChunk),
}

pub struct PolledTable {
    pub polled: Arc<dyn PolledSource>,
    pub table: TableRoute,
    /// The index of the plan's source.
    pub source: u32,
    /// How to decode the rows.
    pub reading: Arc<TopicReading>,
    /// Whether its `load:` has passed, and no text has arrived since.
    pub is_overdue: bool,
    decoder: Arc<Decoder>,
    log: Box<dyn Fn(&str) + Send + Sync>,
    /// The text that is being read.
    text: Option<TableText>,
    /// Whether a part has been taken and not decoded. On several workers, it waits for its ticket.
    has_pending_part: bool,
    /// The arrival time of the last text, in ns.
    arrival_time: i64,
    /// The hash of the last text.
    last_hash: Option<(u64, u64)>,
    /// The format notes that were last logged.
    logged_remarks: Vec<String>,
}

impl PolledTable {
    pub(super) fn new(
        polled: Box<dyn PolledSource>,
        source: u32,
        table: TableRoute,
        decoder: &Arc<Decoder>,
        log: Box<dyn Fn(&str) + Send + Sync>,
    ) -> PolledTable {
        let reading = Arc::new(decoder.readings().of_table(&table.name, &table.event, &[table.subscription]));
        PolledTable {
            polled: polled.into(),
            table,
            source,
            reading,
            is_overdue: false,
            decoder: decoder.clone(),
            log,
            text: None,
            has_pending_part: false,
            arrival_time: 0,
            last_hash: None,
            logged_remarks: Vec::new(),
        }
    }

    /// Returns whether a refresh is in progress.
    pub fn is_reading(&self) -> bool {
        self.text.is_some()
    }

    /// Returns whether a text has arrived and no refresh is in progress.
    pub fn is_loaded(&self) -> bool {
        self.last_hash.is_some() && self.text.is_none()
    }

    /// Returns the arrival time of the last text, in ns.
    pub fn arrival_time(&self) -> i64 {
        self.arrival_time
    }

    /// Takes the next part, once the previous one is decoded. `now` is the wall-clock time in ns.
    pub fn take(&mut self, now: i64) -> Option<RefreshPart> {
        if self.has_pending_part {
            return None;
        }
        let part = self.next_part(now);
        self.has_pending_part = part.is_some();
        part
    }

    fn next_part(&mut self, now: i64) -> Option<RefreshPart> {
        let Some(text) = &mut self.text else {
            let text = self.polled.take()?;
            self.is_overdue = false;
            let hash = hash128(&text.bytes);
            if self.last_hash.replace(hash) == Some(hash) && !self.table.has_ttl {
                return None;
            }
            if text.bytes.trim_ascii().is_empty() {
                self.warn_incomplete("it is empty (to indicate no rows, use a header alone or [])");
                return None;
            }
            // `.evt` lines, and therefore recordings, have millisecond precision.
            self.arrival_time = now - now % 1_000_000;
            self.text = Some(TableText::of_fetch(text, self.decoder.clone(), self.reading.clone(), self.arrival_time));
            return self.command(TableCommand::Begin).or_else(|| self.next_part(now));
        };
        let part = text.next_part();
        let remarks = text.remarks();
        if !remarks.is_empty() && remarks != self.logged_remarks {
            for remark in &remarks {
                (self.log)(remark);
            }
            self.logged_remarks = remarks;
        }
        if let Ok(Some(part)) = part {
            return Some(RefreshPart::Rows(part));
        }
        let reason = part
            .err()
            .map(|error| error.to_string())
            .or_else(|| Some(format!("a record is not a valid row: {}", text.first_error()?)));
        self.text = None;
        if let Some(reason) = &reason {
            self.warn_incomplete(reason);
        }
        self.command(if reason.is_some() { TableCommand::Merge } else { TableCommand::End })
    }

    fn warn_incomplete(&self, reason: &str) {
        (self.log)(&format!("warning: {reason}; no row of table {} is removed", self.table.name));
    }

    /// Returns `None` if the table has other sources, whose rows must be kept.
    fn command(&self, command: TableCommand) -> Option<RefreshPart> {
        let event =
            json!({"event_type": self.table.event, TABLE_MEMBER: self.table.name, CHANGE_MEMBER: command.name()});
        self.table.is_only_source.then(|| RefreshPart::Command(format!("@{} {event}\n", self.arrival_time / 1_000_000)))
    }

    /// Decodes the part that was taken last.
    pub fn decode(&mut self, chunk: Chunk, part: &RefreshPart) -> DecodedChunk {
        self.has_pending_part = false;
        let mut decoded = match part {
            RefreshPart::Rows(rows) => self.text.as_mut().expect("a refresh is in progress").decode(chunk, rows),
            RefreshPart::Command(line) => {
                DecodedChunk { records: 0, ..self.decoder.evt_of(&self.reading, chunk, line.as_bytes(), 0, None) }
            }
        };
        if self.table.is_only_source {
            // After the end command, the table is complete up to the text's arrival time, regardless of row timestamps.
            decoded.chunk.stop_clocks();
            decoded.chunk.clocks.to_mut().extend(self.text.is_none().then_some(self.arrival_time));
        }
        decoded
    }
}
