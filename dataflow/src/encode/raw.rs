//! Serializes whole records directly from their input text, without building values.
//!
//! The output equals that of the materialized record (`Whole::get`): declared fields are converted, the event type key
//! is omitted, and numbers and strings are normalized. Records with duplicate or escaped keys fall back to
//! materialization.

use super::copy::{JsonCopier, SeenKeys};
use crate::decode::token::JsonToken;
use crate::decode::{Entries, entries};
use crate::whole::{DeclaredFields, IN_DATA, RawRow, Whole, type_key};
use rarog_plan::value::Type;
use std::sync::Arc;

/// The unparsed fields of a record.
pub(super) struct RawFields<'w> {
    copier: JsonCopier<'w>,
    fields: Vec<(&'w str, JsonToken)>,
    declared: &'w [(Arc<str>, Type)],
}

impl<'w> RawFields<'w> {
    /// The fields of a row, if it is raw and its keys are plain and unique.
    pub fn of(whole: &'w Whole, row: usize) -> Option<RawFields<'w>> {
        let Whole::Raw { text, rows, declared } = whole else { return None };
        let RawRow { start, len, input, type_key: code } = rows[row];
        if code == IN_DATA {
            return None;
        }
        let object = &text[start as usize..(start + len) as usize];
        let left_out = type_key(code);
        let mut fields: Vec<(&str, JsonToken)> = Vec::with_capacity(16);
        let mut seen = 0_u64;
        let mut entries: Entries<'w> = entries(object);
        for (key, token) in &mut entries {
            if left_out == Some(key) {
                continue;
            }
            let bit = SeenKeys::bit(key.as_bytes());
            if seen & bit != 0 && fields.iter().any(|(earlier, _)| *earlier == key) {
                return None;
            }
            seen |= bit;
            fields.push((key, token));
        }
        let DeclaredFields { fields: declared, times } = declared.get(input as usize)?;
        entries.is_plain().then_some(RawFields { copier: JsonCopier { text: object, times }, fields, declared })
    }

    pub fn contains(&self, name: &str) -> bool {
        self.fields.iter().any(|(key, _)| *key == name)
    }

    /// Appends the fields, starting with this separator. Returns the next separator.
    pub fn write(&self, out: &mut Vec<u8>, mut separator: u8) -> u8 {
        // Records mostly have their fields in the order of the declaration.
        let mut next = 0;
        for (key, token) in &self.fields {
            out.push(separator);
            separator = b',';
            out.push(b'"');
            out.extend_from_slice(key.as_bytes());
            out.extend_from_slice(b"\":");
            let place = self.declared.get(next).filter(|(name, _)| **name == **key).map(|_| next);
            match place.or_else(|| self.declared.iter().position(|(name, _)| **name == **key)) {
                Some(place) => {
                    next = place + 1;
                    self.copier.declared_value(out, *token, &self.declared[place].1);
                }
                None => self.copier.value(out, *token),
            }
        }
        separator
    }
}
