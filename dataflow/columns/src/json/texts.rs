//! The text that the tokens and string columns of a chunk point into.

use super::number::number;
use super::rounding::{is_rounded, long_numbers, rounded_numbers};
use super::string::unescape;
use super::token::{JsonKind, JsonToken};
use super::value;
use crate::span::{EXTRA_BIT, StrSpan};
use rarog_plan::value::text::write_json;
use rarog_plan::value::written_time::TimeReader;
use rarog_plan::value::{Type, Value};
use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

/// A float holds every decimal with this many digits.
pub const EXACT_DIGITS: usize = 15;

pub struct ChunkTexts<'t> {
    /// The raw input.
    pub text: &'t str,
    /// Strings that are not in the input as they are.
    pub extra: String,
    /// The tokens of the current record's nested values, by slot.
    pub slots: Vec<JsonToken>,
    /// The offsets of the numbers that have lost digits. A record may be read twice, so they can repeat.
    pub rounded: Vec<u32>,
    /// Whether nested values are searched for such numbers.
    pub counts_rounded: bool,
}

impl<'t> ChunkTexts<'t> {
    pub fn new(text: &'t str) -> ChunkTexts<'t> {
        ChunkTexts { text, extra: String::new(), slots: Vec::new(), rounded: Vec::new(), counts_rounded: true }
    }

    /// Returns the span of a string token, unescaping it if necessary.
    #[inline(always)]
    pub fn span(&mut self, token: JsonToken) -> StrSpan {
        if token.kind == JsonKind::Escaped { self.unescaped(token) } else { token.span() }
    }

    #[cold]
    fn unescaped(&mut self, token: JsonToken) -> StrSpan {
        let start = self.extra.len();
        let (from, len) = token.span();
        unescape(&self.text[from as usize..(from + len) as usize], &mut self.extra);
        (start as u32 | EXTRA_BIT, (self.extra.len() - start) as u32)
    }

    /// Stores a string that is not part of the chunk and returns its span.
    #[inline]
    pub fn add(&mut self, text: &str) -> StrSpan {
        let start = self.extra.len();
        self.extra.push_str(text);
        (start as u32 | EXTRA_BIT, text.len() as u32)
    }

    /// Stores a JSON number that is not part of the chunk.
    #[inline]
    pub fn add_number(&mut self, digits: &str) -> JsonToken {
        let (start, _) = self.add(digits);
        // The next text may start with a digit.
        self.extra.push(' ');
        JsonToken::of_digits(digits.as_bytes(), start as usize)
    }

    #[inline(always)]
    pub fn at(&self, (start, len): StrSpan) -> &str {
        let buffer = if start & EXTRA_BIT == 0 { self.text } else { &self.extra };
        let start = (start & !EXTRA_BIT) as usize;
        &buffer[start..start + len as usize]
    }

    #[inline(always)]
    pub fn raw(&self, token: JsonToken) -> &str {
        self.at(token.span())
    }

    /// Returns the number at an offset.
    #[inline]
    pub fn digits(&self, start: u32) -> &str {
        let buffer = if start & EXTRA_BIT == 0 { self.text } else { &self.extra };
        let rest = &buffer[(start & !EXTRA_BIT) as usize..];
        &rest[..number(rest.as_bytes()).map_or(0, |(_, length)| length)]
    }

    /// Returns the value as JSON. A number keeps the digits that it was written with.
    pub fn json(&self, token: JsonToken) -> Cow<'t, str> {
        match token.source() {
            Some(start) if start & EXTRA_BIT == 0 => token.json(self.text).into(),
            Some(start) if token.kind != JsonKind::Null => self.digits(start).to_owned().into(),
            _ if token.kind == JsonKind::Null => "null".into(),
            _ => {
                let mut json = String::new();
                write_json(&mut json, &self.scalar(token));
                json.into()
            }
        }
    }

    /// Calls `read` with the unescaped string.
    #[inline]
    pub fn with_text<R>(&self, token: JsonToken, read: impl FnOnce(&str) -> R) -> R {
        if token.kind != JsonKind::Escaped {
            return read(self.raw(token));
        }
        let mut text = String::new();
        unescape(self.raw(token), &mut text);
        read(&text)
    }

    #[cold]
    pub fn value(&self, token: JsonToken, times: &TimeReader) -> Value {
        if token.kind == JsonKind::Nested { value::read(self.raw(token), times) } else { self.scalar(token) }
    }

    /// Returns the value of a token that is not nested.
    #[cold]
    #[inline]
    pub fn scalar(&self, token: JsonToken) -> Value {
        match token.kind {
            JsonKind::Null | JsonKind::Nested => Value::Null,
            JsonKind::False => Value::Bool(false),
            JsonKind::True => Value::Bool(true),
            JsonKind::Int => Value::Int(token.int()),
            JsonKind::Float => Value::Float(token.float()),
            JsonKind::Time => Value::Time(token.int()),
            JsonKind::Text | JsonKind::Escaped => self.with_text(token, |text| Value::Str(text.into())),
        }
    }

    /// Notes a number that is read as a float, if it loses digits.
    #[inline(always)]
    pub fn check_float(&mut self, token: JsonToken) {
        let Some(start) = token.source() else { return };
        let head = self.text.as_bytes().get(start as usize..).and_then(<[u8]>::first_chunk::<{ EXACT_DIGITS + 1 }>);
        if head.is_none_or(|head| head.iter().fold(true, |is_long, byte| is_long & (b'-'..=b'9').contains(byte))) {
            self.check_digits(start);
        }
    }

    /// Like [`ChunkTexts::check_float`], for the number at an offset.
    #[inline(never)]
    pub fn check_digits(&mut self, start: u32) {
        if is_rounded(self.digits(start), true) {
            self.rounded.push(start);
        }
    }

    /// Notes the numbers in a nested value that lose digits.
    pub fn check_nested(&mut self, token: JsonToken, ty: &Type) {
        let (start, length) = token.span();
        if token.kind == JsonKind::Nested && self.counts_rounded {
            let span = start as usize..(start + length) as usize;
            let json = &self.text[span.clone()];
            self.check_span(span, || rounded_numbers(json, ty, &[]));
        }
    }

    /// Notes the numbers in a whole record that lose digits.
    pub fn check_record<'j>(
        &mut self,
        span: Range<usize>,
        json: impl Fn() -> Cow<'j, str>,
        declared: &[(Arc<str>, Type)],
    ) {
        self.check_span(span, || rounded_numbers(&json(), &Type::Any, declared));
    }

    /// `confirmed` returns the digits of those long numbers that are read as floats.
    #[inline(always)]
    fn check_span(&mut self, span: Range<usize>, confirmed: impl Fn() -> HashSet<String>) {
        let mut numbers = None;
        for start in long_numbers(&self.text.as_bytes()[span.clone()]).map(|start| (span.start + start) as u32) {
            let digits = self.digits(start);
            if is_rounded(digits, false) && numbers.get_or_insert_with(&confirmed).contains(digits) {
                self.rounded.push(start);
            }
        }
    }
}
