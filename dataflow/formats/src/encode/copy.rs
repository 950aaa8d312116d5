//! Serializes values directly from their input text.
//!
//! The output equals that of the parsed value: declared types apply, and numbers and strings are normalized.

use rarog_columns::json::marked::MARK;
use rarog_columns::json::token::{JsonKind, JsonToken, first, items, members, skip, skip_whitespace, value};
use rarog_columns::json::value::{read, read_as};
use rarog_plan::value::Type;
use rarog_plan::value::text::{write_float, write_int, write_json, write_time};
use rarog_plan::value::written_time::TimeReader;

/// Objects with more keys are parsed, because the search for duplicates is quadratic.
const COMPARED_KEYS: usize = 256;

/// Writes the values in a valid JSON text.
pub(super) struct JsonCopier<'w> {
    pub text: &'w str,
    pub times: &'w TimeReader,
}

/// The hashes of the keys of the open objects.
pub(super) struct SeenKeys {
    /// Before those of each object are `first` and `bits` of the enclosing one.
    stack: Vec<u64>,
    /// The index of the innermost object's first key.
    first: usize,
    bits: u64,
}

impl SeenKeys {
    pub fn new() -> SeenKeys {
        SeenKeys { stack: Vec::with_capacity(32), first: 0, bits: 0 }
    }

    #[inline(always)]
    fn hash(key: &[u8]) -> u64 {
        let (head, tail) = match (key.first_chunk(), key.last_chunk()) {
            (Some(head), Some(tail)) => (u64::from_le_bytes(*head), u64::from_le_bytes(*tail)),
            _ => (key.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)), 0),
        };
        let middle = key.get(8..key.len().saturating_sub(8)).unwrap_or_default();
        let middle = middle.iter().fold(key.len() as u64, |mix, byte| mix.wrapping_mul(31) ^ u64::from(*byte));
        (head ^ tail.rotate_left(29) ^ middle.rotate_right(7)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    #[inline(always)]
    fn open(&mut self) {
        self.stack.extend([self.first as u64, std::mem::take(&mut self.bits)]);
        self.first = self.stack.len();
    }

    #[inline(always)]
    fn close(&mut self) -> Option<()> {
        self.stack.truncate(self.first);
        self.bits = self.stack.pop()?;
        self.first = self.stack.pop()? as usize;
        Some(())
    }

    /// Returns `None` if the key may be a duplicate.
    #[inline(always)]
    pub fn add(&mut self, key: &[u8]) -> Option<()> {
        let hash = SeenKeys::hash(key);
        let bit = 1 << (hash >> 58);
        let own = &self.stack[self.first..];
        if self.bits & bit != 0 && (own.len() > COMPARED_KEYS || own.contains(&hash)) {
            return None;
        }
        self.bits |= bit;
        self.stack.push(hash);
        Some(())
    }
}

/// Returns the length of the leading number, if it is written as it would be serialized.
#[inline(always)]
fn normal_number(rest: &[u8]) -> Option<usize> {
    let digits = |from: usize| skip(rest, from).iter().take_while(|byte| byte.is_ascii_digit()).count();
    let sign = usize::from(first(rest) == b'-');
    let point = sign + digits(sign);
    match rest.get(point)? {
        b'e' | b'E' => None,
        b'.' => {
            let places = digits(point + 1);
            let end = point + 1 + places;
            let is_shortest = end - sign <= 16 && (places == 1 || rest[end - 1] != b'0');
            (is_shortest && !rest[sign..].starts_with(b"0.0000") && rest.get(end)? | 0x20 != b'e').then_some(end)
        }
        _ => (point - sign <= 18 && !rest.starts_with(b"-0")).then_some(point),
    }
}

impl<'w> JsonCopier<'w> {
    fn inside(&self, token: JsonToken) -> &'w str {
        let (start, length) = token.span();
        &self.text[start as usize..(start + length) as usize]
    }

    pub fn value(&self, out: &mut Vec<u8>, token: JsonToken) {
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

    /// Appends an array or object in one pass. Appends nothing and returns false if it must be parsed.
    fn nested(&self, out: &mut Vec<u8>, token: JsonToken, ty: &Type) -> bool {
        let before = out.len();
        let mut keys = SeenKeys::new();
        let is_written = self.copy(out, &self.text.as_bytes()[token.span().0 as usize..], ty, &mut keys).is_some();
        out.truncate(if is_written { out.len() } else { before });
        is_written
    }

    /// Appends the value that `rest` starts with, and returns the text after it.
    pub fn copy(&self, out: &mut Vec<u8>, rest: &'w [u8], ty: &Type, keys: &mut SeenKeys) -> Option<&'w [u8]> {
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
        if *ty == Type::Any {
            return self.copy_untyped(out, rest, keys);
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
            keys.open();
            let after = members::<false>(rest, |key, rest| {
                let name = key.name();
                keys.add(&name).filter(|()| !key.is_escaped)?;
                out.extend_from_slice(&[std::mem::replace(&mut separator, b','), b'"']);
                out.extend_from_slice(&name);
                out.extend_from_slice(b"\":");
                let ty = declared.iter().find(|(field, _)| field.as_bytes() == &*name).map_or(element, |(_, ty)| ty);
                self.copy(out, rest, ty, keys)
            })?;
            keys.close()?;
            after
        };
        out.extend((separator == open).then_some(open));
        out.push(if open == b'[' { b']' } else { b'}' });
        Some(after)
    }

    /// Like [`JsonCopier::copy`], for an array or object without a type. Text that needs no change is copied at once.
    fn copy_untyped(&self, out: &mut Vec<u8>, text: &'w [u8], keys: &mut SeenKeys) -> Option<&'w [u8]> {
        let mut pending = text;
        let mut rest = text;
        let mut depth = 0_u32;
        let mut flush = |out: &mut Vec<u8>, until: &[u8], resume: &'w [u8]| {
            out.extend_from_slice(&pending[..pending.len() - until.len()]);
            pending = resume;
        };
        loop {
            let unchanged = match *rest.first()? {
                b'"' => {
                    let (token, after) = value::<false>(rest, self.text.len(), 0)?;
                    let length = rest.len() - after.len();
                    if first(skip_whitespace::<false>(after)) == b':' {
                        keys.add(&rest[1..length - 1]).filter(|()| token.kind == JsonKind::Text)?;
                    }
                    (token.kind == JsonKind::Text).then_some(length + usize::from(matches!(first(after), b':' | b',')))
                }
                b',' | b':' => Some(1),
                b'{' if rest.starts_with(MARK.as_bytes()) => None,
                open @ (b'{' | b'[') => {
                    if open == b'{' {
                        keys.open();
                    }
                    depth += 1;
                    Some(1)
                }
                close @ (b'}' | b']') => {
                    if close == b'}' {
                        keys.close()?;
                    }
                    depth -= 1;
                    Some(1)
                }
                b't' | b'n' => Some(4),
                b'f' => Some(5),
                b'-' | b'0'..=b'9' => normal_number(rest),
                _ => {
                    flush(out, rest, skip(rest, 1));
                    Some(1)
                }
            };
            rest = match unchanged {
                Some(length) => skip(rest, length),
                None => {
                    let (token, after) = value::<false>(rest, self.text.len(), 0)?;
                    flush(out, rest, after);
                    self.value(out, token);
                    after
                }
            };
            if depth == 0 {
                flush(out, rest, rest);
                return Some(rest);
            }
        }
    }

    pub fn declared_value(&self, out: &mut Vec<u8>, token: JsonToken, ty: &Type) {
        match (ty, token.kind) {
            (_, JsonKind::Null)
            | (Type::Any, _)
            | (Type::Str, JsonKind::Text | JsonKind::Escaped)
            | (Type::Bool, JsonKind::False | JsonKind::True)
            | (Type::Int, JsonKind::Int)
            | (Type::Float, JsonKind::Float) => self.value(out, token),
            (Type::Float, JsonKind::Int) => write_float(out, token.int() as f64),
            (Type::Time, JsonKind::Int) => time(out, self.times.int(token.int()).ok()),
            (Type::Time, JsonKind::Text) => time(out, self.times.text(self.inside(token)).ok()),
            (_, JsonKind::Nested) if self.nested(out, token, ty) => {}
            _ => write_json(out, &read_as(token.json(self.text), ty, self.times).unwrap_or_default()),
        }
    }
}

fn time(out: &mut Vec<u8>, ns: Option<i64>) {
    let Some(ns) = ns else { return out.extend_from_slice(b"null") };
    out.push(b'"');
    write_time(out, ns);
    out.push(b'"');
}
