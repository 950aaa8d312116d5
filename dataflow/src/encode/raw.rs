//! Serializes whole records directly from their input text, without building values.
//!
//! The output equals that of the materialized record (`Whole::get`): declared fields are converted, the event type key
//! is omitted, and numbers and strings are normalized. Records with duplicate or escaped keys fall back to
//! materialization.

use crate::decode::token::{JsonKind, JsonToken, first, items, members, skip, value};
use crate::decode::{Entries, MARK, entries, read, read_as};
use crate::whole::{DeclaredFields, IN_DATA, RawRow, Whole, type_key};
use rarog_plan::eval::convert::integral;
use rarog_plan::eval::text::{write_float, write_int, write_json, write_time};
use rarog_plan::eval::written_time::TimeReader;
use rarog_plan::value::Type;
use std::borrow::Cow;
use std::sync::Arc;

/// Nested objects with more keys are materialized, because the search for duplicates is quadratic.
const COMPARED_KEYS: usize = 256;

/// The unparsed fields of a record.
pub(super) struct RawFields<'w> {
    text: &'w str,
    fields: Vec<(&'w str, JsonToken)>,
    declared: &'w [(Arc<str>, Type)],
    times: &'w TimeReader,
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
            let bit = key_bit(key.as_bytes());
            if seen & bit != 0 && fields.iter().any(|(earlier, _)| *earlier == key) {
                return None;
            }
            seen |= bit;
            fields.push((key, token));
        }
        let DeclaredFields { fields: declared, times } = declared.get(input as usize)?;
        entries.is_plain().then_some(RawFields { text: object, fields, declared, times })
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
                    self.declared_value(out, *token, &self.declared[place].1);
                }
                None => self.value(out, *token),
            }
        }
        separator
    }

    fn inside(&self, token: JsonToken) -> &'w str {
        let (start, length) = token.span();
        &self.text[start as usize..(start + length) as usize]
    }

    fn value(&self, out: &mut Vec<u8>, token: JsonToken) {
        match token.kind {
            JsonKind::Null => out.extend_from_slice(b"null"),
            JsonKind::False => out.extend_from_slice(b"false"),
            JsonKind::True => out.extend_from_slice(b"true"),
            JsonKind::Int => write_int(out, token.int()),
            JsonKind::Float => write_float(out, token.float()),
            JsonKind::Text => {
                // Without escapes, so nothing in it needs one.
                out.push(b'"');
                out.extend_from_slice(self.inside(token).as_bytes());
                out.push(b'"');
            }
            JsonKind::Nested if self.nested(out, token, &Type::Any) => {}
            JsonKind::Escaped | JsonKind::Nested | JsonKind::Time => {
                write_json(out, &read(token.json(self.text), self.times))
            }
        }
    }

    /// Appends an array or object in one pass. Appends nothing and returns false if it must be materialized.
    fn nested(&self, out: &mut Vec<u8>, token: JsonToken, ty: &Type) -> bool {
        let before = out.len();
        let is_written =
            self.copy(out, &self.text.as_bytes()[token.span().0 as usize..], ty, &mut Vec::new()).is_some();
        out.truncate(if is_written { out.len() } else { before });
        is_written
    }

    /// Appends the value that `rest` starts with, and returns the text after it. `keys` has those of the open objects.
    fn copy(&self, out: &mut Vec<u8>, rest: &'w [u8], ty: &Type, keys: &mut Vec<Cow<'w, [u8]>>) -> Option<&'w [u8]> {
        let open = first(rest);
        if !matches!(open, b'[' | b'{') {
            let (token, after) = value::<false>(rest, self.text.len(), 0)?;
            self.declared_value(out, token, ty);
            return Some(after);
        }
        if rest.starts_with(MARK.as_bytes()) {
            let (token, after) = value::<false>(rest, self.text.len(), 0)?;
            write_json(out, &read_as(token.json(self.text), ty, self.times)?);
            return Some(after);
        }
        let element = if let Type::Array(element) | Type::Map(_, element) = ty { element } else { &Type::Any };
        let declared = if let Type::Record(_, fields) = ty { &fields[..] } else { &[] };
        let mut separator = open;
        let after = if open == b'[' {
            items::<false>(skip(rest, 1), b']', |rest| {
                out.push(std::mem::replace(&mut separator, b','));
                self.copy(out, rest, element, keys)
            })?
        } else {
            let own_keys = keys.len();
            let mut seen = 0_u64;
            let after = members::<false>(rest, |key, rest| {
                let name = key.name();
                let bit = key_bit(&name);
                let is_crowded = keys.len() - own_keys > COMPARED_KEYS;
                if key.is_escaped || is_crowded || seen & bit != 0 && keys[own_keys..].contains(&name) {
                    return None;
                }
                seen |= bit;
                out.extend_from_slice(&[std::mem::replace(&mut separator, b','), b'"']);
                out.extend_from_slice(&name);
                out.extend_from_slice(b"\":");
                let ty = declared.iter().find(|(field, _)| field.as_bytes() == &*name).map_or(element, |(_, ty)| ty);
                keys.push(name);
                self.copy(out, rest, ty, keys)
            })?;
            keys.truncate(own_keys);
            after
        };
        out.extend((separator == open).then_some(open));
        out.push(if open == b'[' { b']' } else { b'}' });
        Some(after)
    }

    fn declared_value(&self, out: &mut Vec<u8>, token: JsonToken, ty: &Type) {
        match (ty, token.kind) {
            (_, JsonKind::Null)
            | (Type::Any, _)
            | (Type::Str, JsonKind::Text | JsonKind::Escaped)
            | (Type::Bool, JsonKind::False | JsonKind::True)
            | (Type::Int, JsonKind::Int)
            | (Type::Float, JsonKind::Float) => self.value(out, token),
            (Type::Float, JsonKind::Int) => write_float(out, token.int() as f64),
            (Type::Int, JsonKind::Float) => match integral(token.float()) {
                Some(int) => write_int(out, int),
                None => out.extend_from_slice(b"null"),
            },
            (Type::Time, JsonKind::Int) => time(out, self.times.int(token.int()).ok()),
            (Type::Time, JsonKind::Text) => time(out, self.times.text(self.inside(token)).ok()),
            (_, JsonKind::Nested) if self.nested(out, token, ty) => {}
            _ => write_json(out, &read_as(token.json(self.text), ty, self.times).unwrap_or_default()),
        }
    }
}

/// Hashes a key to one bit. Keys are compared only on a collision.
fn key_bit(key: &[u8]) -> u64 {
    let mix = key.iter().take(4).chain(key.last()).fold(key.len(), |mix, byte| mix * 31 + usize::from(*byte));
    1 << (mix % 64)
}

fn time(out: &mut Vec<u8>, ns: Option<i64>) {
    let Some(ns) = ns else { return out.extend_from_slice(b"null") };
    out.push(b'"');
    write_time(out, ns);
    out.push(b'"');
}
