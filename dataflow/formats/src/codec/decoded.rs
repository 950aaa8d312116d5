//! The interface through which every codec hands over the typed values of a payload.

use super::Reply;
use crate::codec::{KEY_END, RecordNames, TypedRecord};
use crate::reason::Reason;
use jiff::SignedDuration;
use jiff::civil::{self, DateTime};
use rarog_columns::json::marked::{COUNTED_FIELD, Mark, RAW};
use rarog_columns::json::token::{JSON_DEPTH, JsonKind, JsonToken, value};
use rarog_plan::value::text::{write_duration, write_float, write_int, write_json_string, write_time};
use rarog_plan::value::time::parse_rfc3339;
use std::fmt::Display;

/// The size that a field counts as, in addition to its name and text.
const FIELD_BYTES: usize = 8;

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

/// The numbers of a payload's keys, tokens and bytes of text after a record.
#[derive(Clone, Copy, Debug, Default)]
struct RecordEnd {
    keys: usize,
    tokens: usize,
    text: usize,
}

/// The names of the fields of a payload's records. Those of the previous payload remain, because they mostly recur.
#[derive(Debug, Default)]
struct FieldNames {
    /// Each is valid UTF-8, and followed by [`KEY_END`].
    bytes: Vec<u8>,
    /// The end of each in `bytes`.
    ends: Vec<usize>,
    /// The number of names, and of their bytes, that belong to this payload.
    count: usize,
    length: usize,
}

impl FieldNames {
    /// Returns `None` if the name is not UTF-8.
    #[inline(always)]
    fn push(&mut self, name: &[u8]) -> Option<()> {
        let end = self.length + name.len() + 1;
        if self.ends.get(self.count) != Some(&end) || !are_equal(&self.bytes[self.length..end - 1], name) {
            self.replace_rest(name)?;
        }
        self.count += 1;
        self.length = end;
        Some(())
    }

    #[inline(never)]
    fn replace_rest(&mut self, name: &[u8]) -> Option<()> {
        is_utf8(name).then_some(())?;
        self.bytes.truncate(self.length);
        self.bytes.extend_from_slice(name);
        self.bytes.push(KEY_END);
        self.ends.truncate(self.count);
        self.ends.push(self.bytes.len());
        Some(())
    }

    /// Returns the offset of a name in `bytes`.
    #[inline(always)]
    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.ends[before])
    }
}

/// Returns the first and last bytes of a slice that has 4 to 16, which cover it.
#[inline(always)]
fn short_words(bytes: &[u8]) -> Option<(u64, u64)> {
    match bytes.len() {
        4..8 => {
            Some((u32::from_le_bytes(*bytes.first_chunk()?).into(), u32::from_le_bytes(*bytes.last_chunk()?).into()))
        }
        8..=16 => Some((u64::from_le_bytes(*bytes.first_chunk()?), u64::from_le_bytes(*bytes.last_chunk()?))),
        _ => None,
    }
}

/// Compares slices of equal length. Most names are too short for a call to pay.
#[inline(always)]
fn are_equal(one: &[u8], other: &[u8]) -> bool {
    short_words(other).map_or_else(|| one == other, |words| short_words(one) == Some(words))
}

#[inline(always)]
fn is_utf8(bytes: &[u8]) -> bool {
    let is_ascii =
        short_words(bytes).map_or_else(|| bytes.is_ascii(), |(head, tail)| (head | tail) & 0x8080_8080_8080_8080 == 0);
    is_ascii || str::from_utf8(bytes).is_ok()
}

/// The result of decoding one payload. It is reused for the next one.
///
/// A decoder calls the methods in document order. A field of a record becomes a token, and a nested value JSON text.
#[derive(Debug, Default)]
pub(crate) struct DecodedPayload {
    keys: FieldNames,
    tokens: Vec<JsonToken>,
    /// Valid UTF-8.
    text: Vec<u8>,
    ends: Vec<RecordEnd>,
    /// The start of the nested value that is being written.
    nested_start: usize,
    depth: u32,
    limit_bytes: usize,
    /// See [`RecordNames`].
    names: String,
    is_selected: Option<bool>,
    /// Whether the payload is a value other than a map, which has become the field `value`.
    pub is_wrapped: bool,
    /// Whether [`DecodedPayload::count`] writes only the number.
    pub has_plain_counts: bool,
    /// The rejected parts of the payload, each with its bytes.
    pub rejected: Vec<(Rejection, Vec<u8>)>,
    /// Each distinct warning is logged once in a run.
    pub warnings: Vec<String>,
    pub sequence_gaps: u64,
    pub replies: Vec<Reply>,
}

impl DecodedPayload {
    /// Starts a payload whose records may take `limit_bytes` in total.
    #[inline(always)]
    pub fn reset(&mut self, limit_bytes: usize) {
        self.ends.clear();
        self.abandon_record();
        if !self.rejected.is_empty() {
            self.rejected.clear();
        }
        self.limit_bytes = limit_bytes;
        self.is_selected = None;
        self.is_wrapped = false;
    }

    #[inline]
    pub fn records(&self) -> impl ExactSizeIterator<Item = TypedRecord<'_>> {
        (0..self.ends.len()).map(|index| {
            let start = index.checked_sub(1).map_or_else(RecordEnd::default, |before| self.ends[before]);
            let end = self.ends[index];
            TypedRecord {
                keys: &self.keys.bytes[self.keys.start(start.keys)..self.keys.start(end.keys)],
                tokens: &self.tokens[start.tokens..end.tokens],
                text: &self.text,
                span: (start.text, end.text),
            }
        })
    }

    /// Marks the payload as having a schema.
    #[inline]
    pub fn name_record(&mut self, list: &str, is_selected: bool) {
        if self.names != list {
            list.clone_into(&mut self.names);
        }
        self.is_selected = Some(is_selected);
    }

    /// Returns the names of the record, if it has a schema.
    #[inline]
    pub fn names(&self) -> Option<RecordNames<'_>> {
        self.is_selected.map(|is_selected| RecordNames { list: &self.names, is_selected })
    }

    /// Discards the record that is being written.
    #[inline(always)]
    pub fn abandon_record(&mut self) {
        let end = self.ends.last().copied().unwrap_or_default();
        self.keys.count = end.keys;
        self.keys.length = self.keys.start(end.keys);
        self.tokens.truncate(end.tokens);
        self.text.truncate(end.text);
        self.depth = 0;
    }

    /// Opens an object with `{` or an array with `[`. An outermost object is a record.
    #[inline]
    pub fn open(&mut self, bracket: u8) -> Result<(), Rejection> {
        if self.depth == JSON_DEPTH {
            return Err(too_deep());
        }
        if self.depth == 1 {
            self.nested_start = self.text.len();
        }
        if self.depth > 0 {
            self.separate();
            self.text.push(bracket);
        }
        self.depth += 1;
        Ok(())
    }

    #[inline]
    pub fn close(&mut self, bracket: u8) -> Result<(), Rejection> {
        self.depth -= 1;
        if self.depth == 0 {
            self.ends.push(RecordEnd { keys: self.keys.count, tokens: self.tokens.len(), text: self.text.len() });
        } else {
            self.text.push(bracket);
        }
        if self.depth == 1 {
            self.tokens.push(JsonToken::spanning(
                JsonKind::Nested,
                self.nested_start,
                self.text.len() - self.nested_start,
            ));
        }
        if self.text.len() + self.keys.length + FIELD_BYTES * self.tokens.len() > self.limit_bytes {
            return Err(self.too_large());
        }
        Ok(())
    }

    #[cold]
    fn too_large(&self) -> Rejection {
        Rejection {
            reason: Reason::TooLarge,
            detail: format!("its records exceed {} bytes in total", self.limit_bytes),
        }
    }

    /// Returns whether the next value is a field of a record.
    #[inline(always)]
    fn is_field(&self) -> bool {
        self.depth == 1
    }

    fn separate(&mut self) {
        if self.depth > 1 && !matches!(self.text.last(), Some(b'{' | b'[' | b':')) {
            self.text.push(b',');
        }
    }

    #[inline(always)]
    pub fn key(&mut self, name: &str) -> &mut Self {
        self.key_bytes(name.as_bytes());
        self
    }

    /// Returns `None` if the name is not UTF-8.
    #[inline(always)]
    pub fn key_bytes(&mut self, name: &[u8]) -> Option<()> {
        if self.is_field() {
            return self.keys.push(name);
        }
        self.nested_text(name).map(|()| self.text.push(b':'))
    }

    #[inline(always)]
    pub fn text(&mut self, text: &str) {
        self.text_bytes(text.as_bytes());
    }

    /// Returns `None` if the text is not UTF-8.
    #[inline(always)]
    pub fn text_bytes(&mut self, text: &[u8]) -> Option<()> {
        if !self.is_field() {
            return self.nested_text(text);
        }
        is_utf8(text).then(|| {
            self.tokens.push(JsonToken::of_text(self.text.len(), text.len()));
            self.text.extend_from_slice(text);
        })
    }

    #[inline(never)]
    fn nested_text(&mut self, text: &[u8]) -> Option<()> {
        let text = str::from_utf8(text).ok()?;
        self.separate();
        write_json_string(&mut self.text, text);
        Some(())
    }

    /// Appends a value that is valid JSON. A number keeps its digits.
    pub fn json(&mut self, json: &str) {
        self.separate();
        self.text.extend_from_slice(json.as_bytes());
        if self.is_field() {
            let token = value::<false>(json.as_bytes(), self.text.len(), 0);
            self.tokens.push(token.map_or(JsonToken::NONE, |(token, _)| token));
            // The next text may start with a digit.
            self.text.push(b' ');
        }
    }

    /// Appends a valid JSON object, which may be the record.
    pub fn json_object(&mut self, json: &str) -> Result<(), Rejection> {
        let members: indexmap::IndexMap<String, &serde_json::value::RawValue> =
            serde_json::from_str(json).map_err(|error| Rejection::invalid("JSON", error))?;
        self.open(b'{')?;
        for (name, value) in members {
            self.key(&name).json(value.get());
        }
        self.close(b'}')
    }

    #[inline]
    pub fn null(&mut self) {
        if self.is_field() { self.tokens.push(JsonToken::NONE) } else { self.json("null") }
    }

    #[inline]
    pub fn bool(&mut self, value: bool) {
        if self.is_field() {
            self.tokens.push(JsonToken::of_bool(value));
        } else {
            self.json(if value { "true" } else { "false" });
        }
    }

    #[inline(always)]
    pub fn int(&mut self, int: impl Into<i128>) {
        let int = int.into();
        match i64::try_from(int) {
            Ok(int) if self.is_field() => self.tokens.push(JsonToken::of_int(int)),
            Ok(int) => {
                self.separate();
                write_int(&mut self.text, int);
            }
            Err(_) => self.json(&int.to_string()),
        }
    }

    /// NaN and the infinities are null.
    #[inline(always)]
    pub fn float(&mut self, float: f64) {
        if !float.is_finite() {
            self.null();
        } else if self.is_field() {
            self.tokens.push(JsonToken::of_float(float));
        } else {
            self.separate();
            write_float(&mut self.text, float);
        }
    }

    pub fn short_float(&mut self, float: f32) {
        self.float(shortest_float(float));
    }

    /// Appends nanoseconds since the epoch as a timestamp.
    #[inline]
    pub fn time(&mut self, ns: i128) -> Result<(), Rejection> {
        if let (true, Ok(ns)) = (self.is_field(), i64::try_from(ns)) {
            self.tokens.push(JsonToken::of_time(ns));
            return Ok(());
        }
        self.open(b'{')?;
        self.key(Mark::Time.key()).time_text(ns);
        self.close(b'}')
    }

    /// Appends nanoseconds since the epoch as RFC 3339, or null if the year does not have four digits.
    pub fn time_text(&mut self, ns: i128) {
        const EPOCH: DateTime = civil::datetime(1970, 1, 1, 0, 0, 0, 0);
        let mut text = String::new();
        if let Ok(ns) = i64::try_from(ns) {
            write_time(&mut text, ns);
            return self.text(&text);
        }
        let seconds = i64::try_from(ns.div_euclid(1_000_000_000)).ok();
        let since_epoch = seconds.map(|seconds| SignedDuration::new(seconds, ns.rem_euclid(1_000_000_000) as i32));
        match since_epoch.and_then(|duration| EPOCH.checked_add(duration).ok()).filter(|time| time.year() >= 0) {
            Some(time) => self.text(&format!("{time}Z")),
            None => self.null(),
        }
    }

    /// Appends a string that a schema declares to be a timestamp.
    pub fn zoned_text(&mut self, text: &str) -> Result<(), Rejection> {
        if parse_rfc3339(text.as_bytes()).is_none() {
            self.text(text);
            return Ok(());
        }
        self.open(b'{')?;
        self.key(Mark::Time.key()).text(text);
        self.close(b'}')
    }

    #[cfg_attr(not(any(feature = "arrow", feature = "protobuf")), expect(dead_code))]
    pub fn duration(&mut self, ns: i64) -> Result<(), Rejection> {
        let mut text = String::new();
        write_duration(&mut text, ns);
        self.open(b'{')?;
        self.key(Mark::Duration.key()).text(&text);
        self.close(b'}')
    }

    /// Appends a duration or a time of day that is a number of units. The value names its field, for a warning.
    pub fn count(&mut self, count: i64, unit_ns: i64) -> Result<(), Rejection> {
        let (Some(ns), false) = (count.checked_mul(unit_ns), self.has_plain_counts) else {
            self.int(count);
            return Ok(());
        };
        let mut text = String::new();
        write_duration(&mut text, ns);
        let field = String::from_utf8_lossy(self.last_key().unwrap_or_default()).into_owned();
        self.open(b'{')?;
        self.key(Mark::Count.key()).text(&text);
        self.key(RAW).int(count);
        self.key(COUNTED_FIELD).text(&field);
        self.close(b'}')
    }

    /// Returns the name of the value that is written next, if it has one.
    fn last_key(&self) -> Option<&[u8]> {
        if self.is_field() {
            return self.keys.bytes.get(self.keys.start(self.keys.count.checked_sub(1)?)..self.keys.length - 1);
        }
        self.text.strip_suffix(b"\":")?.rsplit(|byte| *byte == b'"').next()
    }

    /// Appends a decimal that its format represents as the record that `raw` writes.
    pub fn decimal_record(
        &mut self,
        decimal: &str,
        raw: impl FnOnce(&mut Self) -> Result<(), Rejection>,
    ) -> Result<(), Rejection> {
        self.open(b'{')?;
        self.key(Mark::Number.key()).json(decimal);
        raw(self.key(RAW))?;
        self.close(b'}')
    }

    /// Appends a record whose only field `value` is what `write` appends.
    pub fn wrapped(&mut self, write: impl FnOnce(&mut Self) -> Result<(), Rejection>) -> Result<(), Rejection> {
        self.open(b'{')?;
        write(self.key("value"))?;
        self.close(b'}')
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

/// Returns the shortest decimal that identifies the value, so that 21.1 does not become 21.100000381469727.
pub(crate) fn shortest_float(float: f32) -> f64 {
    // Decimals of up to six digits map to distinct 32-bit floats.
    let thousandths = (f64::from(float) * 1000.0).round();
    let short = thousandths / 1000.0;
    let is_short = thousandths.abs() < 1e6 && short as f32 == float;
    if is_short { short } else { float.to_string().parse().unwrap_or(f64::NAN) }
}

#[cold]
fn too_deep() -> Rejection {
    Rejection { reason: Reason::BadPayload, detail: format!("nested deeper than {JSON_DEPTH}") }
}
