//! A record whose fields a codec has already found.

use rarog_columns::json::marked::Mark;
use rarog_columns::json::texts::ChunkTexts;
use rarog_columns::json::token::{JsonKind, JsonToken};
use rarog_plan::value::text::write_json_string;

/// Follows each field name in a list. It is invalid in UTF-8.
pub(crate) const KEY_END: u8 = 0xFF;

/// A record as a codec has read it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TypedRecord<'r> {
    /// The names of the fields, each followed by [`KEY_END`].
    pub keys: &'r [u8],
    /// One for each field.
    pub tokens: &'r [JsonToken],
    /// The text that the tokens point into, which is UTF-8.
    pub text: &'r [u8],
    /// The half-open range of `text` that this record uses.
    pub span: (usize, usize),
}

pub(crate) fn names(keys: &[u8]) -> impl Iterator<Item = &[u8]> {
    keys.split_inclusive(|byte| *byte == KEY_END).map(|key| &key[..key.len() - 1])
}

impl TypedRecord<'_> {
    /// Returns whether its fields may be inside `data`.
    pub fn has_nested_data(&self) -> bool {
        names(self.keys).zip(self.tokens).any(|(name, token)| name == b"data" && token.kind == JsonKind::Nested)
    }

    pub fn json(&self) -> String {
        let texts = ChunkTexts::new(str::from_utf8(&self.text[self.span.0..self.span.1]).expect("codecs write UTF-8"));
        let mut json = String::from("{");
        for (name, token) in names(self.keys).zip(self.tokens) {
            let token = token.moved((self.span.0 as u32).wrapping_neg());
            write_member(&mut json, &String::from_utf8_lossy(name), token, &texts);
        }
        json + "}"
    }
}

/// Appends a member to an unfinished JSON object.
pub(crate) fn write_member(json: &mut String, name: &str, token: JsonToken, texts: &ChunkTexts<'_>) {
    *json += if json.len() > 1 { "," } else { "" };
    write_json_string(json, name);
    json.push(':');
    if token.kind == JsonKind::Time {
        *json += &format!("{{\"{}\":{}}}", Mark::Time.key(), texts.json(token));
    } else {
        *json += &texts.json(token);
    }
}
