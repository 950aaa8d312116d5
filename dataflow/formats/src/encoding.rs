//! Incremental transcoding to UTF-8.
//!
//! Windows spreadsheets and shells write UTF-16 and cp1252. Other code pages are not guessed, because columns of units and
//! symbols, such as `£5` or `µg/m³`, mislead detectors that are made for prose.
//!
//! Invariant: the original length can be computed from the UTF-8 ([`TextEncoding::width`]), so offsets in the original
//! can be reported.

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};
use serde::{Deserialize, Serialize};

/// A character encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TextEncoding {
    Utf8,
    Utf16Le,
    Utf16Be,
    Windows1252,
    /// Only ASCII so far. The first other character decides between UTF-8 and cp1252.
    Ascii,
}

impl TextEncoding {
    /// Detects the encoding from the first bytes, and returns it with the length of the byte order mark.
    pub fn of(head: &[u8]) -> (TextEncoding, usize) {
        match head {
            [0xef, 0xbb, 0xbf, ..] => (TextEncoding::Utf8, 3),
            [0xff, 0xfe, ..] => (TextEncoding::Utf16Le, 2),
            [0xfe, 0xff, ..] => (TextEncoding::Utf16Be, 2),
            // Without a byte order mark, ASCII in UTF-16 is recognizable by its alternating zero bytes.
            [b'\t'..=b'~', 0, b'\t'..=b'~', 0, ..] => (TextEncoding::Utf16Le, 0),
            [0, b'\t'..=b'~', 0, b'\t'..=b'~', ..] => (TextEncoding::Utf16Be, 0),
            _ => (TextEncoding::by_characters(head), 0),
        }
    }

    /// Chooses by majority between valid multi-byte UTF-8 characters and invalid bytes.
    fn by_characters(head: &[u8]) -> TextEncoding {
        // The last character may be cut off.
        let whole = match std::str::from_utf8(head) {
            Err(error) if error.error_len().is_none() => &head[..error.valid_up_to()],
            _ => head,
        };
        let mut characters = 0;
        let mut bytes = 0;
        for chunk in whole.utf8_chunks() {
            characters += chunk.valid().chars().filter(|character| !character.is_ascii()).count();
            bytes += chunk.invalid().len();
        }
        match (characters, bytes) {
            (0, 0) => TextEncoding::Ascii,
            (characters, bytes) if characters >= bytes => TextEncoding::Utf8,
            _ => TextEncoding::Windows1252,
        }
    }

    /// Returns the length in bytes that `text` had in the original encoding.
    pub fn width(self, text: &[u8]) -> u64 {
        let is_first = |byte: &&u8| **byte & 0xc0 != 0x80;
        let width = match self {
            TextEncoding::Utf8 | TextEncoding::Ascii => text.len(),
            TextEncoding::Windows1252 => text.iter().filter(is_first).count(),
            // Four-byte characters are surrogate pairs.
            TextEncoding::Utf16Le | TextEncoding::Utf16Be => {
                2 * (text.iter().filter(is_first).count() + text.iter().filter(|byte| **byte >= 0xf0).count())
            }
        };
        width as u64
    }
}

/// An incremental transcoder to UTF-8.
#[derive(Debug)]
pub(crate) struct TextDecoder {
    encoding: TextEncoding,
    /// `None` for UTF-8, which is validated record by record.
    transcoder: Option<encoding_rs::Decoder>,
    /// The first bytes after ASCII, until they decide the encoding.
    undecided: Vec<u8>,
}

impl TextDecoder {
    pub fn new(encoding: TextEncoding) -> TextDecoder {
        let transcoded = match encoding {
            TextEncoding::Utf8 | TextEncoding::Ascii => None,
            TextEncoding::Utf16Le => Some(UTF_16LE),
            TextEncoding::Utf16Be => Some(UTF_16BE),
            TextEncoding::Windows1252 => Some(WINDOWS_1252),
        };
        let transcoder = transcoded.map(Encoding::new_decoder_without_bom_handling);
        TextDecoder { encoding, transcoder, undecided: Vec::new() }
    }

    pub fn encoding(&self) -> TextEncoding {
        self.encoding
    }

    /// Appends `input` as UTF-8. `is_last` marks the end of input.
    pub fn push(&mut self, input: &[u8], is_last: bool, text: &mut Vec<u8>) {
        if let Some(transcoder) = &mut self.transcoder {
            let start = text.len();
            text.resize(start + transcoder.max_utf8_buffer_length(input.len()).expect("the input is in memory"), 0);
            // A character that the end cuts off is left out, because its replacement would not have its width.
            let (_, _, written, _) = transcoder.decode_to_utf8(input, &mut text[start..], false);
            text.truncate(start + written);
        } else if self.encoding == TextEncoding::Ascii {
            self.push_undecided(input, is_last, text);
        } else {
            text.extend_from_slice(input);
        }
    }

    fn push_undecided(&mut self, input: &[u8], is_last: bool, text: &mut Vec<u8>) {
        // The standard library checks this in a quarter of the instructions.
        if self.undecided.is_empty() && input.is_ascii() {
            return text.extend_from_slice(input);
        }
        let ascii = if self.undecided.is_empty() { Encoding::ascii_valid_up_to(input) } else { 0 };
        text.extend_from_slice(&input[..ascii]);
        self.undecided.extend_from_slice(&input[ascii..]);
        let encoding = match str::from_utf8(&self.undecided[..self.undecided.len().min(char::MAX_LEN_UTF8)]) {
            Ok("") => return,
            Err(error) if error.valid_up_to() == 0 && error.error_len().is_none() && !is_last => return,
            Err(error) if error.valid_up_to() == 0 => TextEncoding::Windows1252,
            Ok(_) | Err(_) => TextEncoding::Utf8,
        };
        let rest = std::mem::replace(self, TextDecoder::new(encoding)).undecided;
        self.push(&rest, is_last, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `size` bytes at a time. Returns the text and the final encoding.
    fn read(bytes: &[u8], size: usize) -> (String, TextEncoding) {
        let (encoding, mark) = TextEncoding::of(bytes);
        let mut decoder = TextDecoder::new(encoding);
        let mut text = Vec::new();
        for input in bytes[mark..].chunks(size) {
            decoder.push(input, false, &mut text);
        }
        decoder.push(&[], true, &mut text);
        assert_eq!(decoder.encoding().width(&text), (bytes.len() - mark) as u64, "{size}");
        (String::from_utf8_lossy(&text).into_owned(), decoder.encoding())
    }

    #[test]
    fn decodes_all_encodings_incrementally() {
        let text = "at;Größe\n1;„3 €“ 🔥\n";
        let western = "at;Größe\n1;„3 €“\n";
        let units = |to: fn(u16) -> [u8; 2], text: &str| text.encode_utf16().flat_map(to).collect::<Vec<u8>>();
        let cp1252 = b"at;Gr\xf6\xdfe\n1;\x843 \x80\x93\n";
        for size in 1..40 {
            assert_eq!(read(text.as_bytes(), size), (text.into(), TextEncoding::Utf8));
            assert_eq!(read(&[b"\xef\xbb\xbf", text.as_bytes()].concat(), size), (text.into(), TextEncoding::Utf8));
            assert_eq!(read(cp1252, size), (western.into(), TextEncoding::Windows1252));
            assert_eq!(read(&units(u16::to_le_bytes, text), size), (text.into(), TextEncoding::Utf16Le));
            let marked = units(u16::to_be_bytes, &format!("\u{feff}{text}"));
            assert_eq!(read(&marked, size), (text.into(), TextEncoding::Utf16Be));
        }
    }

    #[test]
    fn handles_invalid_sequences() {
        assert_eq!(read("ä\n".as_bytes(), 1).0, "ä\n");
        assert_eq!(read(b"\xc3\xa4 \xff", 2), ("ä \u{fffd}".into(), TextEncoding::Utf8));
        assert_eq!(read(b"x\xc3", 1), ("xÃ".into(), TextEncoding::Windows1252));
        assert_eq!(read(b"\xff\xfea\0\x3d\xd8b\0", 2), ("a\u{fffd}b".into(), TextEncoding::Utf16Le));
    }
}
