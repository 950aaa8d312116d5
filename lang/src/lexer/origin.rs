//! A source map from the expanded text to the original program.
//!
//! ```text
//! program   for i in 0..2:⏎    stream S{i} = E⏎
//! expanded  stream S0 = E⏎stream S1 = E⏎
//!           └literal┘└{i}┘└literal┘…
//! ```
//! A segment is either literal text or a variable's value, which maps to the whole `{i}`. Segments are sorted by
//! expanded offset, so sequential lookups take constant time.

use crate::span::Span;

#[derive(Clone, Copy, Debug)]
struct OriginSegment {
    /// First byte in the expanded text.
    at: u32,
    /// First byte in the program.
    start: u32,
    /// For a value: one past the placeholder's last byte in the program.
    placeholder_end: Option<u32>,
}

/// The map from an expanded text to the program.
#[derive(Clone, Debug)]
pub struct OriginMap {
    file: u16,
    /// The program's length in bytes.
    program_len: u32,
    /// The expanded text's length in bytes.
    expanded_len: u32,
    segments: Vec<OriginSegment>,
}

impl OriginMap {
    /// Creates an empty map.
    pub(crate) fn new(file: u16, program_len: u32) -> OriginMap {
        OriginMap { file, program_len, expanded_len: 0, segments: Vec::new() }
    }

    /// Creates the map for unexpanded text.
    pub fn identity(file: u16, program_len: u32) -> OriginMap {
        let mut origin = OriginMap::new(file, program_len);
        origin.push_literal(0, program_len);
        origin
    }

    /// Records that `length` bytes were copied from offset `start` of the program.
    pub(crate) fn push_literal(&mut self, start: u32, length: u32) {
        let continues = self.segments.last().is_some_and(|segment| {
            segment.placeholder_end.is_none() && segment.start + (self.expanded_len - segment.at) == start
        });
        if !continues && length > 0 {
            self.segments.push(OriginSegment { at: self.expanded_len, start, placeholder_end: None });
        }
        self.expanded_len += length;
    }

    /// Records that `length` bytes replaced `start..end` of the program.
    pub(crate) fn push_value(&mut self, start: u32, end: u32, length: u32) {
        self.segments.push(OriginSegment { at: self.expanded_len, start, placeholder_end: Some(end) });
        self.expanded_len += length;
    }

    /// Returns a cursor for sequential lookups.
    pub fn cursor(&self) -> Cursor<'_> {
        Cursor { origin: self, last: 0 }
    }
}

/// Maps offsets to spans. Fast as long as the offsets do not decrease.
#[derive(Debug)]
pub struct Cursor<'a> {
    origin: &'a OriginMap,
    last: usize,
}

impl Cursor<'_> {
    /// Returns the source span of a range of the expanded text. An empty range at the end maps to the end of the
    /// program.
    pub fn span(&mut self, start: usize, end: usize) -> Span {
        let file = self.origin.file;
        if start as u32 >= self.origin.expanded_len {
            return Span { file, start: self.origin.program_len, end: self.origin.program_len };
        }
        let first = self.segment(start as u32);
        let from = match first.placeholder_end {
            Some(_) => first.start,
            None => first.start + (start as u32 - first.at),
        };
        if end <= start {
            return Span { file, start: from, end: from };
        }
        let last = self.segment(end as u32 - 1);
        let to = last.placeholder_end.unwrap_or(last.start + (end as u32 - last.at));
        // A comment can span two iterations of a template, so its end can map to before its start.
        Span { file, start: from, end: to.max(from) }
    }

    fn segment(&mut self, at: u32) -> OriginSegment {
        let segments = &self.origin.segments;
        if segments[self.last].at > at {
            self.last = segments.partition_point(|segment| segment.at <= at).saturating_sub(1);
        }
        while segments.get(self.last + 1).is_some_and(|next| next.at <= at) {
            self.last += 1;
        }
        segments[self.last]
    }
}
