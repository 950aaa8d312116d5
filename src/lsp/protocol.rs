//! The parts of the protocol's messages that the server reads, and its positions, which count UTF-16 code units.

use rarog_lang::render::SourceText;
use rarog_lang::span::Span;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LspPosition {
    line: usize,
    character: usize,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct LspRange {
    pub start: LspPosition,
    pub end: LspPosition,
}

#[derive(Deserialize)]
pub struct TextDocument {
    pub uri: String,
    pub version: Option<i64>,
    #[serde(default)]
    pub text: String,
}

/// The parameters of any request about a document.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DocumentParams {
    pub text_document: TextDocument,
    #[serde(default)]
    pub position: LspPosition,
    #[serde(default)]
    pub range: LspRange,
    #[serde(default)]
    pub new_name: String,
    #[serde(default)]
    pub context: ReferenceContext,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReferenceContext {
    pub include_declaration: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DocumentChange {
    pub text_document: TextDocument,
    pub content_changes: Vec<FullText>,
}

#[derive(Deserialize)]
pub struct FullText {
    pub text: String,
}

impl LspPosition {
    pub fn of(source: &SourceText, offset: u32) -> LspPosition {
        let before = source.text.get(..offset as usize).unwrap_or(&source.text);
        let in_line = before.rsplit('\n').next().unwrap_or_default();
        LspPosition { line: source.position(offset).line - 1, character: in_line.encode_utf16().count() }
    }

    /// Returns the byte offset. A position beyond the end of its line means that end.
    pub fn offset(self, text: &str) -> usize {
        let start: usize = text.split_inclusive('\n').take(self.line).map(str::len).sum();
        let mut units = 0;
        let is_before = |letter: &char| {
            units += letter.len_utf16();
            units <= self.character && !matches!(letter, '\r' | '\n')
        };
        start + text[start..].chars().take_while(is_before).map(char::len_utf8).sum::<usize>()
    }
}

impl LspRange {
    pub fn of(sources: &[SourceText], span: Span) -> LspRange {
        let range =
            |source| LspRange { start: LspPosition::of(source, span.start), end: LspPosition::of(source, span.end) };
        sources.get(usize::from(span.file)).map(range).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_count_utf16_units_and_are_clamped() {
        let source = SourceText::new(String::new(), "a\r\nä😀b\n".into());
        let at = |line, character| LspPosition { line, character };
        assert_eq!(
            [0, 5, 9, 11].map(|offset| LspPosition::of(&source, offset)),
            [at(0, 0), at(1, 1), at(1, 3), at(2, 0)]
        );
        let positions = [at(0, 9), at(1, 1), at(1, 2), at(1, 3), at(7, 7)];
        assert_eq!(positions.map(|position| position.offset(&source.text)), [1, 5, 5, 9, 11]);
    }
}
