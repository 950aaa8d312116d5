//! Joins lines into records, each of which starts with a line that matches a pattern.

use crate::decode::{TextChunk, TextSyntax};
use rarog_columns::limits::message_bytes;
use rarog_plan::eval::builtin::patterns;
use rarog_plan::plan::Subscription;
use regex::Regex;
use std::time::{Duration, Instant};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct LineJoiner {
    first_line: Regex,
    /// A record is complete when its input has had no further line for this long.
    timeout: Duration,
    /// Lines that have not been returned. They start with a record.
    lines: TextChunk,
    /// The number of bytes whose lines have been matched.
    matched: usize,
    /// When the input was first found to have nothing more.
    quiet_since: Option<Instant>,
    /// Whether the next lines may belong to a record that was returned because it is oversized.
    is_oversized: bool,
}

impl LineJoiner {
    /// Returns `None` if the `.from` has no `multiline:`.
    pub fn of(from: &Subscription) -> Option<LineJoiner> {
        Some(LineJoiner {
            first_line: patterns::compile(from.multiline.as_ref()?, patterns::REGEX_BYTES).ok()?,
            timeout: from.multiline_timeout.map_or(DEFAULT_TIMEOUT, |ns| Duration::from_nanos(ns.unsigned_abs())),
            lines: TextChunk::lines(TextSyntax::Verbatim, Vec::new(), 0),
            matched: 0,
            quiet_since: None,
            is_oversized: false,
        })
    }

    /// Returns the offset of the first line that it holds.
    pub fn position(&self) -> Option<u64> {
        (!self.lines.text.is_empty()).then_some(self.lines.offset)
    }

    /// Notes that the input has nothing more for now. Returns whether that has lasted long enough to end the last record.
    pub fn wait(&mut self) -> bool {
        self.position().is_some() && self.quiet_since.get_or_insert_with(Instant::now).elapsed() >= self.timeout
    }

    pub fn push(&mut self, chunk: TextChunk) {
        if self.lines.text.is_empty() {
            self.lines.offset = chunk.offset;
        }
        self.quiet_since = self.quiet_since.filter(|_| chunk.text.is_empty());
        self.lines.text.extend(chunk.text);
        self.lines.end_offset = chunk.end_offset;
        self.lines.encoding = chunk.encoding;
    }

    fn is_first(&self, line: &[u8]) -> bool {
        self.first_line.is_match(String::from_utf8_lossy(line).trim_end_matches(['\n', '\r']))
    }

    fn skip_rest_of_record(&mut self) {
        let lines = self.lines.text.split_inclusive(|byte| *byte == b'\n');
        let length: usize = lines.take_while(|line| !self.is_first(line)).map(<[u8]>::len).sum();
        self.lines.text.drain(..length);
        self.lines.offset = self.lines.end_offset - self.lines.encoding.width(&self.lines.text);
        self.is_oversized = self.lines.text.is_empty();
    }

    /// Takes the complete records. With `is_complete`, the last one is too.
    pub fn cut(&mut self, is_complete: bool) -> Option<TextChunk> {
        if self.is_oversized {
            self.skip_rest_of_record();
        }
        let text = &self.lines.text;
        let mut ends = Vec::new();
        for line in text[self.matched..].split_inclusive(|byte| *byte == b'\n') {
            if self.matched > 0 && self.is_first(line) {
                ends.push(self.matched as u32);
            }
            self.matched += line.len();
        }
        let last = ends.last().map_or(0, |end| *end as usize);
        let is_quiet = self.quiet_since.is_some_and(|since| since.elapsed() >= self.timeout);
        // The decoder rejects an oversized record.
        self.is_oversized |=
            text[last..].trim_ascii_end().len() > message_bytes() || text.len() - last > 2 * message_bytes();
        let takes_all = is_complete || is_quiet || self.is_oversized;
        ends.extend((takes_all && last < text.len()).then_some(text.len() as u32));
        let end = ends.last().map(|end| *end as usize).or(is_complete.then_some(0))?;
        let encoding = self.lines.encoding;
        let rest = self.lines.text.split_off(end);
        let end_offset = self.lines.end_offset - encoding.width(&rest);
        self.matched = rest.len();
        self.quiet_since = None;
        let text = std::mem::replace(&mut self.lines.text, rest);
        let offset = std::mem::replace(&mut self.lines.offset, end_offset);
        Some(TextChunk { text, ends, offset, end_offset, encoding, syntax: TextSyntax::Verbatim })
    }
}
