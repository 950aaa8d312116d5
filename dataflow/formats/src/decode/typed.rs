//! Records whose fields a codec has read as typed values. They reach the columns without being JSON.
//!
//! Only nested values, and numbers that no token holds exactly, are JSON text. A whole record is converted on demand.

use crate::codec::{KEY_END, TypedRecord, names};
use hashbrown::HashMap;
use rarog_columns::batch::whole::RecordText;
use rarog_columns::json::token::JsonToken;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// Where the values of a typed record are.
#[derive(Clone, Copy, Debug)]
pub(super) struct TypedPlace {
    /// The index of its sequence of keys.
    pub shape: u32,
    first_token: u32,
}

/// A sequence of keys.
#[derive(Debug)]
pub(super) struct TypedShape {
    pub keys: Box<[u8]>,
    fields: usize,
    /// Whether it has a field that JSON gives a meaning: `event_type`, `type` or `data`.
    pub has_reserved_key: bool,
}

/// The typed records of a chunk.
#[derive(Debug, Default)]
pub(super) struct TypedRecords {
    pub shapes: Vec<TypedShape>,
    by_keys: HashMap<Box<[u8]>, u32, foldhash::fast::RandomState>,
    last_shape: u32,
    tokens: Vec<JsonToken>,
    /// The start of each record in the chunk's text, in ascending order.
    places: Vec<(u32, TypedPlace)>,
    /// A buffer for keys.
    joined: Vec<u8>,
}

impl TypedRecords {
    /// Returns the index of the shape that has `keys` and then the names of `more`.
    #[inline(always)]
    pub fn shape(&mut self, keys: &[u8], more: &[(Arc<str>, Box<str>)]) -> u32 {
        let is_last =
            more.is_empty() && self.shapes.get(self.last_shape as usize).is_some_and(|last| *last.keys == *keys);
        if is_last { self.last_shape } else { self.other_shape(keys, more) }
    }

    #[inline(never)]
    fn other_shape(&mut self, keys: &[u8], more: &[(Arc<str>, Box<str>)]) -> u32 {
        let mut keys = keys;
        if !more.is_empty() {
            self.joined.clear();
            self.joined.extend_from_slice(keys);
            self.joined.extend(more.iter().flat_map(|(name, _)| name.bytes().chain([KEY_END])));
            keys = &self.joined;
        }
        if self.shapes.get(self.last_shape as usize).is_none_or(|last| *last.keys != *keys) {
            self.last_shape = self.by_keys.get(keys).copied().unwrap_or_else(|| {
                let has_reserved_key = names(keys).any(|name| matches!(name, b"event_type" | b"type" | b"data"));
                self.shapes.push(TypedShape { keys: keys.into(), fields: names(keys).count(), has_reserved_key });
                self.by_keys.insert(keys.into(), self.shapes.len() as u32 - 1);
                self.shapes.len() as u32 - 1
            });
        }
        self.last_shape
    }

    /// Adds a record and the strings of `more`, and appends their text to that of the chunk.
    #[inline(always)]
    pub fn push(
        &mut self,
        shape: u32,
        record: TypedRecord<'_>,
        more: &[(Arc<str>, Box<str>)],
        text: &mut Vec<u8>,
    ) -> TypedPlace {
        let place = TypedPlace { shape, first_token: self.tokens.len() as u32 };
        self.places.push((text.len() as u32, place));
        let distance = (text.len() as u32).wrapping_sub(record.span.0 as u32);
        self.tokens.extend(record.tokens.iter().map(|token| token.moved(distance)));
        text.extend_from_slice(&record.text[record.span.0..record.span.1]);
        for (_, value) in more {
            self.tokens.push(JsonToken::of_text(text.len(), value.len()));
            text.extend_from_slice(value.as_bytes());
        }
        // A record's span is never empty.
        text.push(b' ');
        place
    }

    #[inline]
    pub fn tokens(&self, place: TypedPlace) -> &[JsonToken] {
        &self.tokens[place.first_token as usize..][..self.shapes[place.shape as usize].fields]
    }

    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Removes the records that start at this offset or later.
    pub fn truncate(&mut self, start: usize) {
        self.places.truncate(self.places.partition_point(|(own, _)| (*own as usize) < start));
    }

    /// Returns the record at a span of the chunk's text as JSON, which it may be already.
    pub fn json<'t>(&self, text: &'t str, span: Range<usize>) -> Cow<'t, str> {
        let Ok(index) = self.places.binary_search_by_key(&span.start, |(start, _)| *start as usize) else {
            return text[span].into();
        };
        let (_, place) = self.places[index];
        let keys = &self.shapes[place.shape as usize].keys;
        TypedRecord { keys, tokens: self.tokens(place), text: text.as_bytes(), span: (span.start, span.end) }
            .json()
            .into()
    }
}

/// The typed records of a chunk, with its text.
#[derive(Debug)]
pub(super) struct TypedChunk {
    pub text: Arc<str>,
    pub records: TypedRecords,
}

impl RecordText for TypedChunk {
    fn json(&self, span: Range<usize>) -> Cow<'_, str> {
        self.records.json(&self.text, span)
    }

    fn size(&self) -> usize {
        self.text.len() + size_of_val(&self.records.tokens[..]) + size_of_val(&self.records.places[..])
    }
}
