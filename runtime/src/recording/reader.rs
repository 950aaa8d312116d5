//! Reads a recording chunk by chunk.

use super::decoder::ChunkDecoder;
use super::format::{
    CHUNK, ChunkHeader, HEADER, REJECTED, RecordedChunk, RecordedLine, RecordingHeader, STATE, VERSION, is_header,
};
use super::snapshot::RecordedSnapshot;
use super::sources::RecordedSources;
use crate::checkpoint::migrate::replicas::FOREIGN;
use crate::support::error::InputError;
use crate::support::reporter::{Reporter, on_one_line};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::decode::{CHUNK_BYTES, DecodedChunk, Decoder};
use rarog_plan::evt::{LineContent, content};
use rarog_plan::plan::Plan;
use std::collections::{BTreeSet, VecDeque};
use std::fmt::Display;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Part of the note on an operator that the snapshot does not cover.
pub const NO_RECORDED_STATE: &str = "not recorded, starts without state";
/// The number of leading bytes searched for the header.
const HEAD_BYTES: usize = 16 << 10;
const MAX_CHUNK_BYTES: usize = CHUNK_BYTES / 8;

fn trimmed(line: &str) -> &str {
    line.trim_start_matches('\u{feff}').trim()
}

fn is_comment(line: &str) -> bool {
    matches!(content(line), Some(LineContent::Nothing))
}

/// Returns whether a text has the header of a recording near its start.
pub fn starts_recording(text: &[u8]) -> bool {
    let head = String::from_utf8_lossy(&text[..text.len().min(HEAD_BYTES)]);
    head.split(['\n', '\r']).map(trimmed).any(is_header)
}

/// Returns `false` also for pipes and for files that cannot be read.
pub fn is_recording(path: &Path) -> bool {
    let mut head = Vec::new();
    path.is_file()
        && File::open(path).and_then(|file| file.take(HEAD_BYTES as u64).read_to_end(&mut head)).is_ok()
        && starts_recording(&head)
}

/// The lines of a file, with one line of lookahead.
struct LineCursor {
    path: PathBuf,
    file: BufReader<File>,
    /// `None` at the end of the file.
    line: Option<String>,
    number: u64,
    /// The byte offsets of `line` and of the next one.
    start: u64,
    end: u64,
}

impl LineCursor {
    fn advance(&mut self) -> Result<(), InputError> {
        let mut bytes = Vec::new();
        let read = (&mut self.file).take(MAX_CHUNK_BYTES as u64 + 1).read_until(b'\n', &mut bytes);
        self.number += 1;
        self.start = self.end;
        self.end += read.map_err(|error| InputError::file(&self.path, error))? as u64;
        let text = str::from_utf8(&bytes).map_err(|_| self.invalid("it is not UTF-8; save the file as UTF-8"))?;
        if trimmed(text).contains("\r#") {
            return Err(self.invalid("its lines end with CR; save the file with LF or CRLF"));
        }
        self.line = (!text.is_empty()).then(|| trimmed(text).into());
        Ok(())
    }

    fn invalid(&self, reason: impl Display) -> InputError {
        InputError::Recording { path: self.path.clone(), line: self.number, reason: reason.to_string() }
    }

    fn chunk_header(&self) -> Option<&str> {
        self.line.as_ref()?.strip_prefix(CHUNK)
    }

    fn parse_header(&self, json: &str) -> Result<RecordingHeader, InputError> {
        let value: serde_json::Value = serde_json::from_str(json).map_err(|error| self.invalid(error))?;
        if value["version"] != VERSION {
            return Err(self.invalid(format!("it has version {}; use the rarog that wrote it", value["version"])));
        }
        let header: RecordingHeader = serde_json::from_value(value).map_err(|error| self.invalid(error))?;
        let mut sources = header.subscriptions.iter().flat_map(|of| of.route.into_iter().chain([of.source]));
        if header.sources > header.subscriptions.len() + usize::from(u16::MAX)
            || sources.any(|of| of as usize >= header.sources)
        {
            return Err(self.invalid("the number of sources does not fit the subscriptions"));
        }
        Ok(header)
    }
}

pub struct RecordingReader {
    cursor: LineCursor,
    decoder: ChunkDecoder,
    /// The snapshot in base64, and its first line.
    state: String,
    state_line: u64,
    /// The remaining parts of the last chunk that was read.
    pending: VecDeque<RecordedChunk>,
    /// The sources that are in the middle of a table refresh.
    refreshing: BTreeSet<u32>,
}

impl RecordingReader {
    /// Reads up to the first chunk that starts at or after `offset`.
    pub fn open(path: &Path, plan: &Plan, offset: u64) -> Result<RecordingReader, InputError> {
        let file = BufReader::new(File::open(path).map_err(|error| InputError::file(path, error))?);
        let mut cursor = LineCursor { path: path.into(), file, line: None, number: 0, start: 0, end: 0 };
        let mut header = None;
        let mut state = String::new();
        let mut state_line = u64::MAX;
        cursor.advance()?;
        while let (Some(line), None) = (&cursor.line, cursor.chunk_header()) {
            if is_header(line) {
                header = Some(cursor.parse_header(&line[HEADER.len()..])?);
            } else if let Some(part) = line.strip_prefix(STATE) {
                state += part.trim_start();
                state_line = state_line.min(cursor.number);
            } else if !is_comment(line) {
                return Err(cursor.invalid("this event has no source; move it below a #chunk line"));
            }
            cursor.advance()?;
        }
        let header = header.ok_or_else(|| cursor.invalid("the #recording line must come before the first #chunk"))?;
        let decoder = ChunkDecoder::new(RecordedSources::new(&plan.with_history_subscriptions(), header));
        let mut reader = RecordingReader {
            cursor,
            decoder,
            state,
            state_line,
            pending: VecDeque::new(),
            refreshing: BTreeSet::new(),
        };
        while reader.position() < offset && reader.cursor.line.is_some() {
            reader.read_chunk()?;
            reader.pending.clear();
        }
        Ok(reader)
    }

    /// Returns the plan, wired to the recorded sources.
    pub fn plan(&self) -> &Arc<Plan> {
        &self.decoder.sources.plan
    }

    pub fn clock_mode(&self) -> ClockMode {
        ClockMode::live(self.decoder.sources.header.sources)
    }

    /// Takes the snapshot, and reports the operators that it does not cover.
    pub fn take_snapshot(&mut self, reporter: &Reporter) -> Result<RecordedSnapshot, InputError> {
        let parsed = RecordedSnapshot::parse(&std::mem::take(&mut self.state), self.plan());
        let (snapshot, new) = parsed.map_err(|error| InputError::Recording {
            path: self.cursor.path.clone(),
            line: self.state_line,
            reason: format!("its state cannot be used ({error}); delete the #state lines to start without state"),
        })?;
        for operator in new {
            reporter.report(&format!("{}: {NO_RECORDED_STATE}: {operator}", self.cursor.path.display()));
        }
        Ok(snapshot)
    }

    /// Returns the byte offset of the next `#chunk` line.
    pub fn position(&self) -> u64 {
        self.cursor.start
    }

    /// Returns whether a run could resume at [`Self::position`]. With live clocks, checkpoints omit an open refresh.
    pub fn is_resumable(&self) -> bool {
        self.pending.is_empty() && self.refreshing.is_empty()
    }

    /// Returns the next chunk with sequence number `seq`, and logs its events to `shown_to`.
    pub fn next_chunk(
        &mut self,
        decoder: &Decoder,
        seq: u64,
        shown_to: Option<&Reporter>,
    ) -> Result<Option<DecodedChunk>, InputError> {
        if self.pending.is_empty() {
            self.read_chunk()?;
        }
        let Some(chunk) = self.pending.pop_front() else { return Ok(None) };
        if let Some(reporter) = shown_to {
            for line in &chunk.lines {
                reporter.report(&format!("event: {}", on_one_line(&line.text)));
            }
        }
        Ok(Some(self.decoder.decode(decoder, &chunk, seq)))
    }

    fn read_chunk(&mut self) -> Result<(), InputError> {
        let cursor = &mut self.cursor;
        let Some(json) = cursor.chunk_header() else { return Ok(()) };
        let header: ChunkHeader = serde_json::from_str(json).map_err(|error| cursor.invalid(error))?;
        if header.source as usize >= self.decoder.sources.header.sources.max(1) {
            return Err(cursor.invalid(format!("the #recording line has no source {}", header.source)));
        }
        let start = cursor.start;
        let mut lines = Vec::new();
        cursor.advance()?;
        while cursor.chunk_header().is_none()
            && let Some(text) = cursor.line.take()
        {
            if is_header(&text) {
                return Err(cursor.invalid("a second recording starts here; put each into a file of its own"));
            }
            if cursor.end - start > MAX_CHUNK_BYTES as u64 {
                return Err(cursor.invalid("the chunk is too large; repeat its #chunk line in between"));
            }
            if !is_comment(&text) || text.starts_with(FOREIGN) || text.starts_with(REJECTED) {
                lines.push(RecordedLine { position: cursor.start, text });
            }
            cursor.advance()?;
        }
        if header.end && cursor.line.is_some() {
            return Err(cursor.invalid("the previous chunk has ended event time; remove its \"end\""));
        }
        // Only the last chunk of a refresh has a clock.
        if header.table.is_some() && !header.clocks.is_empty() {
            self.refreshing.remove(&header.source);
        } else if header.table.is_some() && header.max_clock.is_some() {
            self.refreshing.insert(header.source);
        }
        self.pending = self.decoder.split(RecordedChunk { header, lines }).into();
        Ok(())
    }
}
