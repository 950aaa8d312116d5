//! Splits a text into chunks of complete records.
//!
//! ```text
//!  bytes ─► UTF-8 ─► …;1\n…;"2\n3"\n…  ─► chunk: the text of some records, their ends, and their offset in the original
//! ```
//! The cutter does no I/O: the caller pushes bytes and takes chunks. Of an oversized record it keeps only enough to
//! reject it, so memory stays bounded. Invariant: record boundaries depend only on the text, not on how it is split
//! into pushes.

use crate::decode::csv::{RowScan, RowScanner};
use crate::decode::json_document::{JsonScanner, value_span};
use crate::decode::{TEXT_CHUNK_BYTES, TextChunk, TextForm, TextSyntax};
use crate::encoding::TextDecoder;
use memchr::{memchr2, memrchr2};
use rarog_columns::limits::message_bytes;

/// The maximum length of a UTF-8 character.
const LONGEST_CHARACTER: usize = 4;

/// How the ends of records are found.
#[derive(Clone, Debug)]
enum RecordScanner {
    Lines,
    Json(JsonScanner),
    Csv(RowScanner),
}

/// An oversized record, whose excess bytes are dropped while scanning for its end.
#[derive(Clone, Debug)]
struct LongRecord {
    /// The end of the retained text.
    kept: usize,
    /// Bytes of the original that were dropped.
    dropped: u64,
    /// Whether it ends at the next line break, because its quotes are malformed.
    by_line: bool,
}

#[derive(Debug)]
pub struct TextCutter {
    syntax: TextSyntax,
    decoder: TextDecoder,
    scanner: RecordScanner,
    /// The number of records per chunk, or `None` to cut by size.
    rows: Option<usize>,
    /// The maximum number of records per chunk.
    max_records: usize,
    pub chunk_bytes: usize,
    /// The buffered text, as UTF-8.
    text: Vec<u8>,
    /// The offset of `text` in the original.
    offset: u64,
    /// Ends of whole records.
    ends: Vec<u32>,
    /// The number of bytes scanned so far.
    scanned: usize,
    /// Rows that start before this offset end at their line break, because of malformed quotes.
    plain_until: usize,
    long: Option<LongRecord>,
    /// The number of original bytes dropped after the last record. A gap ends the chunk.
    gap: u64,
    ended: bool,
}

impl TextCutter {
    /// Creates a cutter that starts at `offset`, a record boundary in the original. Chunks have `rows` records each, or
    /// with `None` are cut by size.
    pub fn new(form: &TextForm, offset: u64, rows: Option<usize>) -> TextCutter {
        TextCutter {
            syntax: form.syntax.clone(),
            decoder: TextDecoder::new(form.encoding),
            scanner: RecordScanner::of(&form.syntax),
            rows: rows.map(|rows| rows.max(1)),
            max_records: usize::MAX,
            chunk_bytes: TEXT_CHUNK_BYTES,
            text: Vec::new(),
            offset,
            ends: Vec::new(),
            scanned: 0,
            plain_until: 0,
            long: None,
            gap: 0,
            ended: false,
        }
    }

    /// Limits the number of records in subsequent chunks.
    pub fn limit(&mut self, records: usize) {
        self.max_records = records.max(1);
    }

    pub fn push(&mut self, bytes: &[u8]) {
        let from = self.text.len();
        self.decoder.push(bytes, self.ended, &mut self.text);
        if matches!(self.scanner, RecordScanner::Lines) {
            // Normalize line endings. CRLF yields an empty line, which is ignored.
            for byte in self.text[from..].iter_mut().filter(|byte| **byte == b'\r') {
                *byte = b'\n';
            }
        }
    }

    /// Signals the end of input.
    pub fn end(&mut self) {
        self.ended = true;
        self.push(&[]);
    }

    /// Returns whether the input has ended and is fully consumed.
    pub fn is_empty(&self) -> bool {
        self.ended && self.text.is_empty()
    }

    /// Returns the offset of the next chunk in the original.
    pub fn position(&self) -> u64 {
        self.offset
    }

    /// Returns the next chunk if enough data is buffered; the last chunk may be empty. With `quiet`, any complete
    /// records are enough. `spare` may supply a buffer for reuse.
    pub fn cut(&mut self, quiet: bool, spare: impl FnOnce() -> Option<Vec<u8>>) -> Option<TextChunk> {
        loop {
            self.find_plain_rows();
            if self.is_full() || !self.find_end() {
                break;
            }
        }
        let end = self.records_end();
        let is_last = self.ended && end == self.text.len();
        if !is_last && !self.is_full() && (end == 0 || !quiet || self.rows.is_some()) {
            return None;
        }
        let mut rest = spare().unwrap_or_default();
        rest.clear();
        rest.extend_from_slice(&self.text[end..]);
        let mut text = std::mem::replace(&mut self.text, rest);
        text.truncate(end);
        let offset = self.offset;
        let encoding = self.decoder.encoding();
        self.offset += encoding.width(&text) + std::mem::take(&mut self.gap);
        self.scanned -= end;
        self.plain_until = self.plain_until.saturating_sub(end);
        let ends = std::mem::take(&mut self.ends);
        Some(TextChunk { text, ends, offset, end_offset: self.offset, encoding, syntax: self.syntax.clone() })
    }

    fn records_end(&self) -> usize {
        self.ends.last().map_or(0, |end| *end as usize)
    }

    /// Returns whether a chunk is full. Misquoted rows stay in one chunk, so that resuming after it finds the same
    /// rows.
    fn is_full(&self) -> bool {
        let end = self.records_end();
        let is_enough = self.rows.map_or(end >= self.chunk_bytes, |rows| self.ends.len() >= rows);
        self.gap > 0 || (is_enough || self.ends.len() >= self.max_records) && end >= self.plain_until
    }

    /// The shortcut for consecutive CSV rows that need no special handling.
    fn find_plain_rows(&mut self) {
        let RecordScanner::Csv(scanner) = &self.scanner else { return };
        let mut end = self.records_end();
        if end != self.scanned || end < self.plain_until || self.long.is_some() || self.gap > 0 {
            return;
        }
        let most = self.max_records.min(self.rows.unwrap_or(usize::MAX));
        let limit = if self.rows.is_some() { usize::MAX } else { self.chunk_bytes };
        while self.ends.len() < most
            && end < limit
            && let Some(length) = scanner.plain_row(&self.text[end..])
        {
            end += length;
            self.ends.push(end as u32);
        }
        self.scanned = end;
    }

    /// Scans for the end of the next record. Returns false if more bytes are needed.
    fn find_end(&mut self) -> bool {
        let begin = self.records_end();
        let from = self.scanned;
        if begin == self.text.len() {
            return false;
        }
        let rest = &self.text[from..];
        let line_end = || memchr2(b'\n', b'\r', rest).map(|at| from + at + 1);
        let is_plain = self.long.as_ref().map_or(begin < self.plain_until, |long| long.by_line);
        let end = match &mut self.scanner {
            RecordScanner::Lines => line_end(),
            RecordScanner::Csv(_) if is_plain => line_end(),
            RecordScanner::Json(scanner) => scanner.scan(rest).map(|length| from + length),
            RecordScanner::Csv(scanner) => match scanner.scan(rest) {
                RowScan::End(length) => Some(from + length),
                RowScan::Misquoted(at) => return self.end_with_lines(begin, from + at),
                RowScan::Open if scanner.is_in_quotes() && self.long.is_none() => {
                    if self.ended || is_misquoted(&self.syntax, &self.text[begin..]) {
                        return self.end_with_lines(begin, self.text.len());
                    }
                    None
                }
                RowScan::Open => None,
            },
        };
        let is_complete = self.ended || matches!(self.scanner, RecordScanner::Json(_)) && self.has_no_value(begin);
        match end {
            Some(end) => self.end_record(end),
            None if is_complete => self.end_record(self.text.len()),
            None => self.wait(begin),
        }
        end.is_some() || is_complete
    }

    /// Returns whether the remaining text has only JSON separators.
    fn has_no_value(&self, begin: usize) -> bool {
        let (start, end) = value_span(&self.text[begin..]);
        start == end
    }

    /// Ends the current record at `end`.
    fn end_record(&mut self, mut end: usize) {
        if let Some(LongRecord { kept, dropped, .. }) = self.long.take() {
            self.gap = dropped + self.decoder.encoding().width(&self.text[kept..end]);
            self.text.drain(kept..end);
            end = kept;
        }
        self.scanner = RecordScanner::of(&self.syntax);
        self.ends.push(end as u32);
        self.scanned = end;
    }

    /// Handles an incomplete record, truncating it if it is oversized.
    fn wait(&mut self, begin: usize) {
        let begin = match self.scanner {
            RecordScanner::Json(_) => begin + value_span(&self.text[begin..]).0,
            RecordScanner::Lines | RecordScanner::Csv(_) => begin,
        };
        if self.long.is_none() && self.text.len() - begin > message_bytes() + LONGEST_CHARACTER {
            let is_inside = |at: &usize| self.text[*at] & 0xc0 == 0x80;
            let kept = begin + message_bytes() + 1;
            let kept = kept + (kept..self.text.len()).take_while(is_inside).count();
            self.long = Some(LongRecord { kept, dropped: 0, by_line: false });
        }
        if let Some(long) = &mut self.long {
            long.dropped += self.decoder.encoding().width(&self.text[long.kept..]);
            self.text.truncate(long.kept);
        }
        self.scanned = self.text.len();
    }

    /// Falls back to line-based splitting for the rows between `begin` and a quoting error at `failure`.
    fn end_with_lines(&mut self, begin: usize, failure: usize) -> bool {
        if let Some(long) = &mut self.long {
            long.by_line = true;
            return true;
        }
        let line = memrchr2(b'\n', b'\r', &self.text[begin..failure]).map_or(begin, |at| begin + at + 1);
        self.plain_until = line.max(begin + 1);
        self.scanner = RecordScanner::of(&self.syntax);
        self.scanned = begin;
        true
    }
}

/// Returns whether an oversized quoted field is probably a stray quote, because its second line looks like a row.
fn is_misquoted(syntax: &TextSyntax, row: &[u8]) -> bool {
    let TextSyntax::Csv(layout) = syntax else { return false };
    row.len() > message_bytes() + LONGEST_CHARACTER
        && row.split(|byte| *byte == b'\n').nth(1).is_some_and(|line| layout.is_complete_row(line))
}

impl RecordScanner {
    /// Creates a scanner at the start of a record.
    fn of(syntax: &TextSyntax) -> RecordScanner {
        match syntax {
            TextSyntax::JsonLines | TextSyntax::Evt | TextSyntax::Verbatim => RecordScanner::Lines,
            TextSyntax::Frames(_) | TextSyntax::Mixed(_) | TextSyntax::Columns(_) => {
                unreachable!("they have their own cutters")
            }
            TextSyntax::Json => RecordScanner::Json(JsonScanner::default()),
            TextSyntax::Csv(layout) => RecordScanner::Csv(RowScanner::new(layout.delimiter)),
        }
    }
}

#[cfg(test)]
#[path = "cutter_tests.rs"]
mod tests;
