//! InfluxDB line protocol: `measurement,tag=a field=1.5,count=7i 1767225600000000000`.
//!
//! Invariant: an encoded value never terminates its tag, field or line early, in any version of InfluxDB.

use super::{Codec, CodecEncoder, DecodedPayload, EncodeError, OutputValue, PayloadDecoder, Rejection, info};
use crate::reason::Reason;
use rarog_columns::json::number::unsigned;
use rarog_columns::json::token::{JsonKind, JsonToken, value};
use rarog_plan::codec::{CodecInfo, CodecUse, Framing, Measurement};
use rarog_plan::value::Value;
use rarog_plan::value::text::{to_text, write_float, write_int};
use std::borrow::Cow;
use std::sync::Arc;

const MEASUREMENT: &str = "measurement";
/// The characters that are escaped in a measurement, in tags and field names, and in strings.
const MEASUREMENT_ESCAPES: &[u8] = b", ";
const NAME_ESCAPES: &[u8] = b",= ";
const STRING_ESCAPES: &[u8] = b"\"\\";

pub(super) static CODEC: Codec = Codec {
    info: CodecInfo { writes: true, parameters: &[MEASUREMENT, "tags", "unsigned"], ..info("influx", Framing::Lines) },
    is_detectable: true,
    is_verbatim: false,
    decoder: |_| Arc::new(InfluxDecoder),
    frame: None,
    encoder: Some(CodecEncoder { content_type: "text/plain; charset=utf-8", is_batchable: true, encode }),
};

#[derive(Debug)]
struct InfluxDecoder;

impl PayloadDecoder for InfluxDecoder {
    /// A malformed line is rejected without affecting the others.
    fn decode(&self, payload: &[u8], _: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        let not_text = |error: std::str::Utf8Error| Rejection {
            reason: Reason::BadText,
            detail: format!("not UTF-8: invalid byte at position {}", error.valid_up_to() + 1),
        };
        if !payload.is_ascii() {
            str::from_utf8(payload).map_err(not_text)?;
        }
        let mut rest = payload;
        let mut number = 0;
        while !rest.is_empty() {
            number += 1;
            let mut line = LineReader { text: rest, at: 0 };
            let length = match line.record(out) {
                Ok(()) => line.at,
                Err(LineError::Limit(rejection)) => return Err(rejection),
                Err(LineError::Expected(what)) => {
                    out.abandon_record();
                    let column = String::from_utf8_lossy(&rest[..line.at]).chars().count() + 1;
                    let detail = format!("invalid line protocol in line {number}, column {column}: expected {what}");
                    let length = line.line_end();
                    out.rejected.push((Rejection { reason: Reason::BadLine, detail }, rest[..length].into()));
                    length
                }
            };
            rest = rest.get(length + 1..).unwrap_or_default();
        }
        Ok(())
    }
}

enum LineError {
    Expected(&'static str),
    Limit(Rejection),
}

/// Reads the first line of a text. A string may contain line breaks.
struct LineReader<'t> {
    /// Valid UTF-8.
    text: &'t [u8],
    at: usize,
}

impl<'t> LineReader<'t> {
    /// Appends the record of the line, if it has one, and moves to its line break.
    #[inline(always)]
    fn record(&mut self, out: &mut DecodedPayload) -> Result<(), LineError> {
        self.skip_blanks();
        if matches!(self.peek(), None | Some(b'\n' | b'#')) {
            self.at = self.line_end();
            return Ok(());
        }
        let measurement = self.name(MEASUREMENT_ESCAPES, MEASUREMENT_ESCAPES, "a measurement")?;
        out.open(b'{').map_err(LineError::Limit)?;
        let mut has_timestamp = false;
        while self.eat(b',') {
            has_timestamp |= self.key(out, "a tag: name=value")?;
            out.text_bytes(&self.name(MEASUREMENT_ESCAPES, NAME_ESCAPES, "the value of the tag")?);
        }
        self.skip_blanks();
        loop {
            has_timestamp |= self.key(out, "a field: name=value")?;
            self.value(out)?;
            if !self.eat(b',') {
                break;
            }
        }
        out.key(MEASUREMENT).text_bytes(&measurement);
        self.skip_blanks();
        if !matches!(self.peek(), None | Some(b'\n')) {
            let time = match self.digits(b"") {
                Some(time) => time,
                None => self.word(|word| word.parse::<i64>().ok(), "a timestamp, which is an integer")?,
            };
            out.key(if has_timestamp { "@timestamp" } else { "timestamp" }).int(time);
            self.skip_blanks();
        }
        match self.peek() {
            None | Some(b'\n') => out.close(b'}').map_err(LineError::Limit),
            Some(_) => Err(LineError::Expected("the end of the line")),
        }
    }

    fn peek(&self) -> Option<u8> {
        self.text.get(self.at).copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn skip_blanks(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\r')) {
            self.at += 1;
        }
    }

    fn line_end(&self) -> usize {
        memchr::memchr(b'\n', &self.text[self.at..]).map_or(self.text.len(), |length| self.at + length)
    }

    /// Reads up to the first unescaped byte that `ends`. A backslash escapes only the characters in `escaped`.
    #[inline(always)]
    fn until(&mut self, ends: impl Fn(u8) -> bool, escaped: &[u8]) -> Cow<'t, [u8]> {
        let rest = &self.text[self.at..];
        // Letters come after all separators and the backslash.
        match rest.iter().position(|byte| *byte <= b'\\' && (*byte == b'\\' || ends(*byte))) {
            Some(length) if rest[length] != b'\\' => {
                self.at += length;
                rest[..length].into()
            }
            _ => self.until_with_escapes(&ends, escaped).into(),
        }
    }

    #[cold]
    fn until_with_escapes(&mut self, ends: &dyn Fn(u8) -> bool, escaped: &[u8]) -> Vec<u8> {
        let mut unescaped = Vec::new();
        while let Some(byte) = self.peek().filter(|byte| !ends(*byte)) {
            let next = self.text.get(self.at + 1).filter(|next| byte == b'\\' && escaped.contains(next));
            unescaped.push(next.copied().unwrap_or(byte));
            self.at += 1 + usize::from(next.is_some());
        }
        unescaped
    }

    #[inline(always)]
    fn name(&mut self, ends: &[u8], escaped: &[u8], what: &'static str) -> Result<Cow<'t, [u8]>, LineError> {
        let mask = ends.iter().fold(1_u64 << b'\n', |mask, byte| mask | 1 << byte);
        let name = self.until(move |byte| byte < 64 && mask >> byte & 1 == 1, escaped);
        if name.is_empty() { Err(LineError::Expected(what)) } else { Ok(name) }
    }

    /// Reads `name=`, and returns whether the name is `timestamp`.
    #[inline(always)]
    fn key(&mut self, out: &mut DecodedPayload, what: &'static str) -> Result<bool, LineError> {
        let name = self.name(NAME_ESCAPES, NAME_ESCAPES, what)?;
        out.key_bytes(&name);
        if *name == *MEASUREMENT.as_bytes() {
            warn_of_hidden_field(out);
        }
        if self.eat(b'=') { Ok(*name == *b"timestamp") } else { Err(LineError::Expected(what)) }
    }

    /// Parses the text up to the next separator. Does not advance on failure.
    fn word<T>(&mut self, parse: impl FnOnce(&str) -> Option<T>, what: &'static str) -> Result<T, LineError> {
        let rest = &self.text[self.at..];
        let length = rest.iter().position(|byte| *byte == b',' || byte.is_ascii_whitespace()).unwrap_or(rest.len());
        let value = str::from_utf8(&rest[..length]).ok().and_then(parse).ok_or(LineError::Expected(what))?;
        self.at += length;
        Ok(value)
    }

    /// Takes the next word if it is a positive integer with this suffix.
    #[inline(always)]
    fn digits(&mut self, suffix: &[u8]) -> Option<i64> {
        let rest = &self.text[self.at..];
        let (int, length) = unsigned(rest)?;
        matches!(rest[length..].strip_prefix(suffix)?.first(), None | Some(b',' | b' ' | b'\n')).then(|| {
            self.at += length + suffix.len();
            int
        })
    }

    /// Returns the next word and its length, if it is a number in JSON's syntax.
    #[inline(always)]
    fn json_number(&self) -> Option<(JsonToken, usize)> {
        let rest = self.text.get(self.at..).filter(|rest| rest.first().is_some_and(u8::is_ascii_digit))?;
        let (token, after) = value::<true>(rest, rest.len(), 0)?;
        matches!(after.first(), None | Some(b',' | b' ' | b'\n')).then_some((token, rest.len() - after.len()))
    }

    #[inline(always)]
    fn value(&mut self, out: &mut DecodedPayload) -> Result<(), LineError> {
        let Some((token, length)) = self.json_number().filter(|(token, _)| token.kind == JsonKind::Float) else {
            return self.other_value(out);
        };
        out.float(token.float());
        self.at += length;
        Ok(())
    }

    fn other_value(&mut self, out: &mut DecodedPayload) -> Result<(), LineError> {
        let start = self.at;
        if let Some(int) = self.digits(b"i") {
            out.int(int);
            return Ok(());
        }
        if self.eat(b'"') {
            out.text_bytes(&self.until(|byte| byte == b'"', STRING_ESCAPES));
            if self.eat(b'"') && self.peek().is_none_or(|next| next == b',' || next.is_ascii_whitespace()) {
                return Ok(());
            }
            self.at = start;
            return Err(LineError::Expected("a string with a closing quote"));
        }
        let parse = |word: &str| {
            match (word, word.strip_suffix('i'), word.strip_suffix('u')) {
                ("t" | "T" | "true" | "True" | "TRUE", ..) => out.bool(true),
                ("f" | "F" | "false" | "False" | "FALSE", ..) => out.bool(false),
                (_, Some(digits), _) => out.int(digits.parse::<i64>().ok()?),
                (_, _, Some(digits)) => out.int(digits.parse::<u64>().ok()?),
                _ => out.float(word.parse().ok().filter(|float: &f64| float.is_finite())?),
            }
            Some(())
        };
        self.word(parse, "a value such as 1.5, 7i, true or \"text\"")
    }
}

#[cold]
fn warn_of_hidden_field(out: &mut DecodedPayload) {
    out.warnings.push("a line has a tag or field called measurement, which its measurement replaces".into());
}

fn encode(settings: &CodecUse, output: &OutputValue<'_>, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let Value::Map(fields) = output.value else { return Err(EncodeError("the body must be a map or text".into())) };
    let of = |name: &str| fields.get(name).filter(|value| **value != Value::Null).map(to_text);
    let (measurement, field) = match &settings.measurement {
        Some(Measurement::Constant(name)) => (name.to_string(), None),
        Some(Measurement::Field(field)) => {
            (of(field).ok_or_else(|| EncodeError(format!("the measurement {field} is null")))?, Some(&**field))
        }
        None => (of(MEASUREMENT).unwrap_or_else(|| output.event.to_string()), Some(MEASUREMENT)),
    };
    if measurement.starts_with('#') {
        return Err(EncodeError(format!("the measurement {measurement:?} would be a comment")));
    }
    write_name(out, &measurement, MEASUREMENT_ESCAPES)?;
    // InfluxDB has no empty tags.
    for (tag, value) in settings.tags.iter().filter_map(|tag| Some((tag, of(tag).filter(|of| !of.is_empty())?))) {
        out.push(b',');
        write_name(out, tag, NAME_ESCAPES)?;
        out.push(b'=');
        write_name(out, &value, NAME_ESCAPES)?;
    }
    let mut separator = b' ';
    for (name, value) in fields.iter() {
        // InfluxDB reserves `time` for the timestamp of the line, and the decoder calls it `timestamp`.
        let is_line_time = matches!(&**name, "time" | "timestamp" | "@timestamp")
            && matches!(value, Value::Time(ns) | Value::Int(ns) if *ns == output.time);
        if *value != Value::Null && !is_line_time && Some(&**name) != field && !settings.tags.contains(name) {
            out.push(std::mem::replace(&mut separator, b','));
            write_name(out, name, NAME_ESCAPES)?;
            out.push(b'=');
            if settings.unsigned.contains(name) {
                write_unsigned(out, name, value)?;
            } else {
                write_value(out, value);
            }
        }
    }
    if separator == b' ' {
        return Err(EncodeError("a line needs a field that is neither a tag nor null".into()));
    }
    out.push(b' ');
    write_int(out, output.time);
    Ok(())
}

/// InfluxDB versions disagree on a backslash before a delimiter, so such names are rejected.
fn write_name(out: &mut Vec<u8>, name: &str, escaped: &[u8]) -> Result<(), EncodeError> {
    let is_ambiguous = |pair: &[u8]| pair[0] == b'\\' && NAME_ESCAPES.contains(&pair[1]);
    if name.is_empty() || name.ends_with('\\') || name.as_bytes().windows(2).any(is_ambiguous) {
        return Err(EncodeError(format!(
            "line protocol cannot express the name or tag {name:?}: it is empty, or has a backslash at its end or \
             before a comma, space or ="
        )));
    }
    // InfluxDB skips these at the start of a line.
    write_escaped(out, &name.replace('\t', "\\t").replace('\0', "\\0"), escaped);
    Ok(())
}

/// Line protocol cannot escape line breaks, so they are written as the two characters `\n` or `\r`.
fn write_escaped(out: &mut Vec<u8>, text: &str, escaped: &[u8]) {
    for byte in text.bytes() {
        match byte {
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            _ if escaped.contains(&byte) => out.extend_from_slice(&[b'\\', byte]),
            _ => out.push(byte),
        }
    }
}

/// A value above the range of `int` is exact only as text.
fn write_unsigned(out: &mut Vec<u8>, name: &str, value: &Value) -> Result<(), EncodeError> {
    let number = match value {
        Value::Float(float) if float.fract() == 0.0 && (0.0..=u64::MAX as f64).contains(float) => Some(*float as u64),
        _ => to_text(value).parse::<u64>().ok(),
    };
    let number = number.ok_or_else(|| EncodeError(format!("the field {name} is not an unsigned integer")))?;
    out.extend_from_slice(format!("{number}u").as_bytes());
    Ok(())
}

fn write_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Int(int) => {
            write_int(out, *int);
            out.push(b'i');
        }
        Value::Float(float) => write_float(out, *float),
        Value::Bool(_) => out.extend_from_slice(to_text(value).as_bytes()),
        _ => {
            out.push(b'"');
            write_escaped(out, &to_text(value), STRING_ESCAPES);
            out.push(b'"');
        }
    }
}
