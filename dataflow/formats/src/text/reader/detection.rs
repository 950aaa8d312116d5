//! Chooses the cutter of a [`FileReader`] by the first bytes of its text.

use super::{FileReader, FormCutter, VerbatimLines, lines, of_form};
use crate::decode::{TextForm, TextSyntax};
use crate::encoding::TextEncoding;
use crate::text::{FormGuess, FrameCutter, TextFormat, guess};
use rarog_plan::codec::Framing;
use std::io::{self, ErrorKind};

/// The step by which format detection extends its sample.
const GUESS_BYTES: usize = 64 * 1024;
/// The maximum sample size for format detection, which is the maximum record size.
const GUESS_LIMIT_BYTES: usize = 1024 * 1024;

impl FileReader {
    /// Detects the format in fixed-size steps, so that the result does not depend on read sizes.
    pub(super) fn detect_format(&mut self, mut head: Vec<u8>, mut examined: usize) -> io::Result<()> {
        let zeros = head.iter().take_while(|byte| **byte == 0).count();
        // UTF-16 can start with one NUL.
        if let Some(hole) = self.hole.as_mut().filter(|hole| zeros > 1 || **hole > 0) {
            head.drain(..zeros);
            *hole += zeros as u64;
        }
        let hole = self.hole.unwrap_or(0);
        let is_detected = self.verbatim == VerbatimLines::UnlessEvents;
        if is_detected {
            let Some(is_text) = is_plain_text(&head, self.ended) else {
                self.cutter = FormCutter::Unknown(head, examined);
                return Ok(());
            };
            self.verbatim = if is_text { VerbatimLines::Yes } else { VerbatimLines::No };
        }
        let is_verbatim = self.verbatim == VerbatimLines::Yes;
        let format = if is_verbatim { Some(TextFormat::Lines) } else { self.format };
        let framed = self.codec.filter(|codec| codec.info.framing == Framing::SelfDelimiting && self.format.is_none());
        let found = loop {
            if let Some(codec) = framed
                && FrameCutter::recognizes(&head)
            {
                let form =
                    TextForm { encoding: TextEncoding::Utf8, syntax: TextSyntax::Frames(codec.info.name.into()) };
                break FormGuess::Form { form, begin: 0, taken: None, warning: None };
            }
            let length = head.len().min(examined + GUESS_BYTES);
            let is_whole = self.ended && length == head.len() || length >= GUESS_LIMIT_BYTES;
            match guess(&head[..length], is_whole, format, &self.columns) {
                FormGuess::Open if length == examined + GUESS_BYTES => examined = length,
                found => break found,
            }
        };
        let begin = match found {
            FormGuess::Refused(cause) => return Err(io::Error::new(ErrorKind::InvalidData, cause)),
            FormGuess::Open => {
                self.cutter = FormCutter::Unknown(head, examined);
                return Ok(());
            }
            FormGuess::Lines { json } => {
                self.cutter = lines(json, self.rows, hole);
                if is_detected && is_verbatim {
                    // A resumed run does not see the first line, so it needs a form.
                    self.form = Some(TextForm { encoding: TextEncoding::Utf8, syntax: TextSyntax::JsonLines });
                }
                0
            }
            FormGuess::Form { form, begin, taken, warning } => {
                self.cutter = of_form(&form, self.rows, hole + begin);
                self.form = Some(form);
                self.detection_note = taken;
                self.detection_warning = warning;
                begin as usize
            }
        };
        self.push(&head[begin..]);
        if self.ended {
            self.end();
        }
        Ok(())
    }
}

/// Returns whether a text starts with something other than a JSON event, or `None` if its first line is incomplete.
fn is_plain_text(head: &[u8], is_whole: bool) -> Option<bool> {
    const EVENT_KEYS: [&str; 5] = ["value", "event_type", "@topic", "@payload", "@payload_hex"];
    let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(head).trim_ascii_start();
    let end = memchr::memchr(b'\n', head);
    let line = &head[..end.or((is_whole || head.len() >= GUESS_LIMIT_BYTES).then_some(head.len()))?];
    Some(match serde_json::from_slice::<serde_json::Value>(line) {
        Ok(serde_json::Value::Object(members)) => !EVENT_KEYS.iter().any(|key| members.contains_key(*key)),
        Ok(value) => !value.is_array(),
        // The start of a JSON document, or UTF-16.
        Err(error) => !error.is_eof() && !line.starts_with(b"[{") && !line.contains(&0),
    })
}
