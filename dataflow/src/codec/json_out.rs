//! A buffer for the JSON objects decoded from one payload.

use super::Reply;
use crate::decode::{JSON_DEPTH, Reason};
use rarog_plan::eval::text::{write_float, write_int, write_json_string, write_time};
use std::fmt::Display;
use std::io::Write;

/// Why a payload, or a part of it, is a dead letter.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub reason: Reason,
    pub detail: String,
}

impl Rejection {
    pub fn invalid(format: &str, cause: impl Display) -> Rejection {
        Rejection { reason: Reason::BadPayload, detail: format!("invalid {format}: {cause}") }
    }

    /// `offset` counts from 0; messages count from 1, as for JSON.
    pub fn invalid_at(format: &str, offset: usize, cause: impl Display) -> Rejection {
        Rejection::invalid(&format!("{format} at byte {}", offset + 1), cause)
    }

    pub fn not_a_map(format: &str, offset: usize) -> Rejection {
        let detail = format!("the {format} value at byte {} is not a map or an array of maps", offset + 1);
        Rejection { reason: Reason::NotObject, detail }
    }
}

/// The result of decoding one payload. It is reused for the next one.
///
/// Values are appended with the separators that they need, so a decoder only calls the methods in document order.
#[derive(Debug, Default)]
pub(crate) struct DecodedPayload {
    json: Vec<u8>,
    /// The end of each record in `json`.
    ends: Vec<usize>,
    depth: u32,
    limit_bytes: usize,
    /// The rejected parts of the payload, each with its bytes.
    pub rejected: Vec<(Rejection, Vec<u8>)>,
    /// Each distinct warning is logged once in a run.
    pub warnings: Vec<String>,
    pub sequence_gaps: u64,
    pub replies: Vec<Reply>,
}

impl DecodedPayload {
    /// Starts a payload whose records may take `limit_bytes` in total.
    pub fn reset(&mut self, limit_bytes: usize) {
        self.json.clear();
        self.ends.clear();
        self.rejected.clear();
        (self.depth, self.limit_bytes) = (0, limit_bytes);
    }

    pub fn records(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        (0..self.ends.len())
            .map(|index| &self.json[index.checked_sub(1).map_or(0, |at| self.ends[at])..self.ends[index]])
    }

    /// Discards the record that is being written.
    pub fn abandon_record(&mut self) {
        self.json.truncate(self.ends.last().copied().unwrap_or(0));
        self.depth = 0;
    }

    /// Opens an object with `{` or an array with `[`. An outermost object is a record.
    pub fn open(&mut self, bracket: u8) -> Result<(), Rejection> {
        if self.depth == JSON_DEPTH {
            return Err(Rejection { reason: Reason::BadPayload, detail: format!("nested deeper than {JSON_DEPTH}") });
        }
        self.separate();
        self.json.push(bracket);
        self.depth += 1;
        Ok(())
    }

    pub fn close(&mut self, bracket: u8) -> Result<(), Rejection> {
        self.json.push(bracket);
        self.depth -= 1;
        if self.depth == 0 {
            self.ends.push(self.json.len());
        }
        if self.json.len() > self.limit_bytes {
            let detail = format!("its records exceed {} bytes in total", self.limit_bytes);
            return Err(Rejection { reason: Reason::TooLarge, detail });
        }
        Ok(())
    }

    fn separate(&mut self) {
        if self.depth > 0 && !matches!(self.json.last(), Some(b'{' | b'[' | b':')) {
            self.json.push(b',');
        }
    }

    pub fn key(&mut self, name: &str) -> &mut Self {
        self.text(name);
        self.json.push(b':');
        self
    }

    pub fn text(&mut self, text: &str) {
        self.separate();
        write_json_string(&mut self.json, text);
    }

    /// Appends a value whose `Display` output is valid JSON.
    pub fn literal(&mut self, value: impl Display) {
        self.separate();
        write!(self.json, "{value}").expect("writing to memory does not fail");
    }

    pub fn null(&mut self) {
        self.literal("null");
    }

    pub fn int(&mut self, int: impl Into<i128>) {
        let int = int.into();
        let Ok(int) = i64::try_from(int) else { return self.literal(int) };
        self.separate();
        write_int(&mut self.json, int);
    }

    /// NaN and the infinities are null.
    pub fn float(&mut self, float: f64) {
        if !float.is_finite() {
            return self.null();
        }
        self.separate();
        write_float(&mut self.json, float);
    }

    /// Appends the shortest decimal that identifies the value, so that 21.1 does not become 21.100000381469727.
    pub fn short_float(&mut self, float: f32) {
        if float.is_finite() { self.literal(format_args!("{float:?}")) } else { self.null() }
    }

    /// Appends nanoseconds since the epoch as RFC 3339. Times out of range become seconds.
    pub fn time(&mut self, ns: i128) {
        let Ok(ns) = i64::try_from(ns) else { return self.int(ns / 1_000_000_000) };
        self.separate();
        self.json.push(b'"');
        write_time(&mut self.json, ns);
        self.json.push(b'"');
    }

    /// Appends an array of integers.
    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        self.open(b'[')?;
        for byte in bytes {
            self.int(*byte);
        }
        self.close(b']')
    }
}
