//! Serializes whole records directly from their input text, without building values.
//!
//! The output equals that of the materialized record (`Whole::get`): declared fields are converted, the event type key
//! is omitted, and numbers and strings are normalized. Records with duplicate or escaped keys fall back to
//! materialization.

use super::copy::{JsonCopier, SeenKeys};
use rarog_columns::batch::whole::{IN_DATA, RawRow, Whole, type_key};
use rarog_columns::json::token::{members, skip_whitespace, value};
use rarog_columns::json::value::DeclaredFields;
use rarog_plan::value::Type;

/// The serialized fields of a record.
pub(super) struct RawFields {
    /// Each field is preceded by a comma.
    json: Vec<u8>,
    pub has_event_type: bool,
    pub has_timestamp: bool,
}

impl RawFields {
    /// Serializes a row in one pass, if it is raw and its keys are plain and unique.
    pub fn of(whole: &Whole, row: usize) -> Option<RawFields> {
        let Whole::Raw { text, rows, declared } = whole else { return None };
        let RawRow { start, len, input, type_key: code } = rows[row];
        if code == IN_DATA {
            return None;
        }
        let object = &text[start as usize..(start + len) as usize];
        let left_out = type_key(code).map(str::as_bytes);
        let DeclaredFields { fields: declared, times } = declared.get(input as usize)?;
        let copier = JsonCopier { text: object, times };
        let json = Vec::with_capacity(object.len() + 32);
        let mut fields = RawFields { json, has_event_type: false, has_timestamp: false };
        let mut keys = SeenKeys::new();
        // Records mostly have their fields in the order of the declaration.
        let mut next = 0;
        members::<false>(skip_whitespace::<false>(object.as_bytes()), |key, rest| {
            let name = &*key.name();
            if left_out == Some(name) && !key.is_escaped {
                return Some(value::<false>(rest, object.len(), 1)?.1);
            }
            keys.add(name).filter(|()| !key.is_escaped)?;
            fields.has_event_type |= name == b"event_type";
            fields.has_timestamp |= name == b"timestamp";
            fields.json.extend_from_slice(b",\"");
            fields.json.extend_from_slice(name);
            fields.json.extend_from_slice(b"\":");
            let place = declared.get(next).filter(|(known, _)| known.as_bytes() == name).map(|_| next);
            let place = place.or_else(|| declared.iter().position(|(known, _)| known.as_bytes() == name));
            next = place.map_or(next, |place| place + 1);
            copier.copy(&mut fields.json, rest, place.map_or(&Type::Any, |place| &declared[place].1), &mut keys)
        })?;
        Some(fields)
    }

    /// Appends the fields, starting with this separator. Returns the next separator.
    pub fn write(&self, out: &mut Vec<u8>, separator: u8) -> u8 {
        let Some((_, fields)) = self.json.split_first() else { return separator };
        out.push(separator);
        out.extend_from_slice(fields);
        b','
    }
}
