//! Splits a stream of self-delimiting payloads, such as a CBOR sequence, into chunks.
//!
//! Such a stream has no marker at which to resynchronize. Invalid bytes are passed on as a single payload, which
//! becomes a dead letter.

use crate::codec::{Codec, Frame};
use crate::decode::{TextChunk, TextSyntax};
use rarog_columns::limits::message_bytes;

pub struct FrameCutter {
    codec: &'static Codec,
    bytes: Vec<u8>,
    /// The offset of `bytes` in the stream.
    offset: u64,
    /// Whether `bytes` starts with an incomplete payload, and nothing was added since that was found.
    is_waiting: bool,
    ended: bool,
}

impl FrameCutter {
    pub fn new(codec: &'static Codec, offset: u64) -> FrameCutter {
        FrameCutter { codec, bytes: Vec::new(), offset, is_waiting: false, ended: false }
    }

    /// Returns whether a stream starts like a map or an array, and therefore not like text.
    pub fn recognizes(head: &[u8]) -> bool {
        matches!(head.first(), Some(0x80..=0xdf))
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.is_waiting &= bytes.is_empty();
    }

    pub fn end(&mut self) {
        (self.ended, self.is_waiting) = (true, false);
    }

    pub fn is_empty(&self) -> bool {
        self.ended && self.bytes.is_empty()
    }

    pub fn position(&self) -> u64 {
        self.offset
    }

    /// Returns up to `most` complete payloads. The last chunk may be empty.
    pub fn cut(&mut self, most: usize) -> Option<TextChunk> {
        let mut ends = Vec::new();
        let mut end = 0;
        while end < self.bytes.len() && ends.len() < most.max(1) && !self.is_waiting {
            let rest = &self.bytes[end..];
            end += match self.codec.frame(rest) {
                Frame::Complete(length) => length.max(1),
                Frame::Incomplete if !self.ended && rest.len() <= message_bytes() => {
                    self.is_waiting = true;
                    break;
                }
                Frame::Incomplete | Frame::Invalid => rest.len(),
            };
            ends.push(end as u32);
        }
        if ends.is_empty() && !self.ended {
            return None;
        }
        let syntax = TextSyntax::Frames(self.codec.info.name.into());
        let chunk = TextChunk { ends, ..TextChunk::lines(syntax, self.bytes.drain(..end).collect(), self.offset) };
        self.offset = chunk.end_offset;
        Some(chunk)
    }
}
