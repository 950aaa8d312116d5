//! Finds the keys that differ from a missed key only in being a number instead of a text, or the reverse.
//!
//! Invariant: a miss costs no further lookup unless the table has had a key part of the other kind.

use super::packed::{CellForm, Packed, cells, is_number, is_text, unpack};
use rarog_plan::value::Value;
use rarog_plan::value::text::to_text;

/// The number of key parts that are examined. Each can double the number of spellings.
const PARTS_LIMIT: usize = 6;

/// For each part of a table's key, whether it has ever been a number, and whether it has been a string.
#[derive(Default)]
pub struct KeyKinds {
    numbers: [bool; PARTS_LIMIT],
    texts: [bool; PARTS_LIMIT],
}

impl KeyKinds {
    pub fn note(&mut self, key: &[u8]) {
        for (part, cell) in cells(key).take(PARTS_LIMIT).enumerate() {
            self.numbers[part] |= is_number(cell);
            self.texts[part] |= is_text(cell);
        }
    }

    /// The other spellings of `key` that the table may have.
    pub fn other_spellings(&self, key: &[u8]) -> Vec<Packed> {
        let mut spellings: Vec<Packed> = Vec::new();
        for (part, cell) in cells(key).take(PARTS_LIMIT).enumerate() {
            let has_other = is_text(cell) && self.numbers[part] || is_number(cell) && self.texts[part];
            let Some(other) = has_other.then(|| other_kind(cell)).flatten() else { continue };
            let replaced = |key: &[u8]| {
                let parts = cells(key).enumerate().map(|(index, cell)| if index == part { &*other } else { cell });
                Packed::join(&parts.collect::<Vec<_>>())
            };
            let more: Vec<Packed> = spellings.iter().map(|key| &**key).chain([key]).map(replaced).collect();
            spellings.extend(more);
        }
        spellings
    }
}

fn other_kind(cell: &[u8]) -> Option<Packed> {
    let value = match unpack(cell) {
        Value::Str(text) => text.parse().map(Value::Int).or_else(|_| text.parse().map(Value::Float)).ok()?,
        number => Value::Str(to_text(&number).into()),
    };
    Some(Packed::of(&value, CellForm::Key))
}
