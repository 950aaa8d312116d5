//! Reads the members of nested values that a program uses, and checks declared ones, without building maps.
//!
//! ```text
//! payload ─┬─ source ── at      ─► slot: the event time
//!          └─ after ─┬─ v: float ─► slot ─► a column for payload.after.v
//!                    └─ id: str     checked
//! ```
//! The field's own column keeps the JSON text, so the paths are only a hint: see [`JsonColumn`].

use super::JSON_DEPTH;
use super::recipe::NO_COLUMN;
use rarog_columns::column::builder::{Action, ColumnBuilder, fits_plainly, push};
use rarog_columns::column::{Column, JsonType, MemberPath};
use rarog_columns::json::marked::{MARK, MarkedValue};
use rarog_columns::json::texts::ChunkTexts;
use rarog_columns::json::token::{JsonKind, JsonToken, first, items, members, skip, value};
use rarog_columns::json::value as values;
use rarog_plan::value::Type;
use rarog_plan::value::written_time::TimeReader;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of values in a shape. Types can share their parts, so a small declaration can have many.
const SHAPE_VALUES: usize = 1024;

/// What to do with a value and with those inside it.
#[derive(Debug)]
pub(super) struct ValueShape {
    action: Action,
    /// The bracket of the values that are entered, or 0.
    bracket: u8,
    members: Vec<(Box<[u8]>, ValueShape)>,
    /// The shape of an array's items, or of a map's other members.
    element: Option<Box<ValueShape>>,
    /// The slot that receives the token.
    slot: Option<usize>,
    /// The slots of the values inside it.
    inner_slots: Range<usize>,
}

/// A member that has a column of its own.
#[derive(Debug)]
struct MemberColumn {
    path: MemberPath,
    slot: usize,
    ty: Type,
    action: Action,
    column: usize,
}

/// A field that is entered while it is scanned.
#[derive(Debug)]
pub(super) struct NestedField {
    shape: ValueShape,
    json_type: Arc<JsonType>,
    /// The slot that is `true` if all declared values have their type without coercion.
    verdict: usize,
    members: Vec<MemberColumn>,
    /// The slot of the event time.
    pub time: Option<usize>,
}

/// Numbers the slots and additional columns of an input.
pub(super) struct NestedFields<'i> {
    pub slots: usize,
    pub columns: &'i mut Vec<Type>,
}

struct ShapeBuilder {
    next_slot: usize,
    values_left: usize,
    /// The paths that have a slot, with their declared types.
    found: Vec<(MemberPath, usize, Type)>,
}

impl ShapeBuilder {
    /// `paths` all share their first `depth` names, which lead to this value.
    fn shape(&mut self, ty: &Type, paths: &[&MemberPath], depth: usize) -> ValueShape {
        let slot = paths.iter().find(|path| path.len() == depth).map(|path| {
            self.found.push((Arc::clone(path), self.next_slot, ty.clone()));
            self.next_slot += 1;
            self.next_slot - 1
        });
        let first_slot = self.next_slot;
        let declared = if let Type::Record(_, fields) = ty { &fields[..] } else { &[] };
        let is_checked = self.values_left > declared.len();
        self.values_left -= if is_checked { declared.len() + 1 } else { 0 };
        let checked = declared.iter().filter(|(_, ty)| is_checked && *ty != Type::Any).map(|(name, _)| name);
        let wanted = paths.iter().filter_map(|path| path.get(depth));
        let names: indexmap::IndexSet<&Arc<str>> = checked.chain(wanted).collect();
        let mut members = Vec::new();
        for name in names.into_iter().filter(|_| matches!(ty, Type::Any | Type::Map(..) | Type::Record(..))) {
            let of_record = declared.iter().find(|(field, _)| field == name).map_or(&Type::Any, |(_, ty)| ty);
            let member_type = if let Type::Map(_, element) = ty { element } else { of_record };
            let inner: Vec<&MemberPath> = paths.iter().copied().filter(|path| path.get(depth) == Some(name)).collect();
            members.push((name.as_bytes().into(), self.shape(member_type, &inner, depth + 1)));
        }
        let element = match ty {
            Type::Array(element) | Type::Map(_, element) if is_checked => Some(Box::new(self.shape(element, &[], 0))),
            _ => None,
        };
        let (bracket, action) = match ty {
            Type::Any => (if members.is_empty() { 0 } else { b'{' }, Action::Any),
            Type::Array(_) => (b'[', if is_checked { Action::Members } else { Action::Deep }),
            Type::Map(..) | Type::Record(..) => (b'{', if is_checked { Action::Members } else { Action::Deep }),
            _ => (0, Action::of(ty)),
        };
        ValueShape { action, bracket, members, element, slot, inner_slots: first_slot..self.next_slot }
    }
}

impl NestedFields<'_> {
    /// Adds a field, with a column for each of `paths`. `time` is the path of the event time.
    pub fn add(&mut self, json_type: JsonType, paths: &[MemberPath], time: Option<&MemberPath>) -> NestedField {
        let verdict = self.slots;
        let mut builder = ShapeBuilder { next_slot: verdict + 1, values_left: SHAPE_VALUES, found: Vec::new() };
        let shape = builder.shape(&json_type.ty, &paths.iter().chain(time).collect::<Vec<_>>(), 0);
        self.slots = builder.next_slot;
        let time = builder.found.iter().find(|(path, ..)| Some(path) == time).map(|(_, slot, _)| *slot);
        let member = |(path, slot, ty): (MemberPath, usize, Type)| {
            self.columns.push(ty.clone());
            MemberColumn { path, slot, action: Action::of(&ty), ty, column: self.columns.len() - 1 }
        };
        let members = builder.found.into_iter().filter(|(path, ..)| paths.contains(path)).map(member).collect();
        NestedField { shape, json_type: Arc::new(json_type), verdict, members, time }
    }
}

struct ShapeWalk<'w, 't> {
    texts: &'w mut ChunkTexts<'t>,
    times: &'w TimeReader,
    is_plain: bool,
}

impl ShapeWalk<'_, '_> {
    /// Scans the leading value of `rest`, a suffix of the chunk's text.
    #[inline(always)]
    fn value<'r, const LINES: bool>(
        &mut self,
        shape: &ValueShape,
        rest: &'r [u8],
        depth: u32,
    ) -> Option<(JsonToken, &'r [u8])> {
        let total = self.texts.text.len();
        if !shape.inner_slots.is_empty() {
            // The last of duplicate keys wins, with only the members that it has.
            self.texts.slots[shape.inner_slots.clone()].fill(JsonToken::NONE);
        }
        let (token, after) = if first(rest) == shape.bracket && shape.bracket != 0 {
            let after = self.enter::<LINES>(shape, rest, depth)?;
            (JsonToken::spanning(JsonKind::Nested, total - rest.len(), rest.len() - after.len()), after)
        } else {
            let (token, after) = value::<LINES>(rest, total, depth)?;
            self.is_plain &= fits_plainly(shape.action, token, self.texts, self.times);
            (token, after)
        };
        if let Some(slot) = shape.slot {
            self.texts.slots[slot] = token;
        }
        Some((token, after))
    }

    fn enter<'r, const LINES: bool>(&mut self, shape: &ValueShape, rest: &'r [u8], depth: u32) -> Option<&'r [u8]> {
        if depth == JSON_DEPTH {
            return None;
        }
        if rest.starts_with(MARK.as_bytes())
            && let Some(after) = self.marked::<LINES>(shape, rest, depth)
        {
            return Some(after);
        }
        self.is_plain &= shape.action != Action::Deep;
        let total = self.texts.text.len();
        let mut inner = |shape: Option<&ValueShape>, rest: &'r [u8]| match shape {
            Some(shape) => Some(self.value::<LINES>(shape, rest, depth + 1)?.1),
            None => Some(value::<LINES>(rest, total, depth + 1)?.1),
        };
        if shape.bracket == b'[' {
            return items::<LINES>(skip(rest, 1), b']', |rest| inner(shape.element.as_deref(), rest));
        }
        // Members mostly come in the order of their declaration.
        let mut next = 0;
        members::<LINES>(rest, |key, rest| {
            let name = key.name();
            let is_named = |(known, _): &(Box<[u8]>, ValueShape)| **known == *name;
            let found = shape.members.get(next).filter(|of| is_named(of)).map(|_| next);
            let found = found.or_else(|| shape.members.iter().position(is_named));
            next = found.map_or(next, |index| index + 1);
            inner(found.map(|index| &shape.members[index].1).or(shape.element.as_deref()), rest)
        })
    }

    /// Skips a marked value, unless it is an ordinary object. A declared struct reads the value's raw form.
    #[cold]
    fn marked<'r, const LINES: bool>(&mut self, shape: &ValueShape, rest: &'r [u8], depth: u32) -> Option<&'r [u8]> {
        let text = self.texts.text;
        let (token, after) = value::<LINES>(rest, text.len(), depth)?;
        let marked = MarkedValue::parse(token.json(text))?;
        if shape.action != Action::Any {
            self.is_plain = false;
            if let Some(raw) = marked.raw {
                let start = raw.as_ptr().addr() - text.as_ptr().addr();
                self.value::<LINES>(shape, &text.as_bytes()[start..], depth + 1);
            }
        }
        Some(after)
    }
}

impl NestedField {
    /// Returns whether the field's values are only checked or searched, rather than built by their column.
    pub fn keeps_text(&self) -> bool {
        !self.members.is_empty() || self.json_type.ty != Type::Any
    }

    pub fn member_columns(&self) -> impl Iterator<Item = u32> {
        self.members.iter().map(|member| member.column as u32)
    }

    /// Scans the field's value, which `rest` starts with, and fills its slots.
    #[inline(never)]
    pub fn scan<'r, const LINES: bool>(
        &self,
        rest: &'r [u8],
        depth: u32,
        texts: &mut ChunkTexts<'_>,
    ) -> Option<(JsonToken, &'r [u8])> {
        let mut walk = ShapeWalk { texts, times: &self.json_type.times, is_plain: true };
        let scanned = walk.value::<LINES>(&self.shape, rest, depth)?;
        walk.texts.slots[self.verdict] = JsonToken::of_bool(walk.is_plain);
        Some(scanned)
    }

    /// Fills the slots from a token that has been scanned before.
    pub fn rescan(&self, token: JsonToken, texts: &mut ChunkTexts<'_>) {
        if token.kind == JsonKind::Nested {
            self.scan::<false>(&texts.text.as_bytes()[token.span().0 as usize..], 0, texts);
        } else {
            texts.slots[self.shape.inner_slots.clone()].fill(JsonToken::NONE);
            let is_plain = fits_plainly(self.shape.action, token, texts, &self.json_type.times);
            texts.slots[self.verdict] = JsonToken::of_bool(is_plain);
        }
    }

    /// Appends the scanned value to `column`, and its members to theirs. Returns `None` on a type mismatch.
    #[inline(never)]
    pub fn push(
        &self,
        token: JsonToken,
        column: u32,
        columns: &mut [ColumnBuilder],
        texts: &mut ChunkTexts<'_>,
    ) -> Option<()> {
        let JsonType { ty, times } = &*self.json_type;
        if texts.slots[self.verdict].kind != JsonKind::True {
            values::read_as(&texts.json(token), ty, times)?;
        }
        if column == NO_COLUMN {
            return Some(());
        }
        if self.members.is_empty() {
            texts.check_nested(token, ty);
        }
        columns[column as usize].push_json(token, texts)?;
        for member in &self.members {
            push(&mut columns[member.column], member.action, &member.ty, texts.slots[member.slot], texts, times)?;
        }
        Some(())
    }

    /// Adds the columns of the members to `columns[column]`.
    pub fn attach_members(&self, column: usize, columns: &mut [Column]) {
        let members = self.members.iter().map(|member| (member.path.clone(), columns[member.column].clone())).collect();
        if let Column::Json(json) = &mut columns[column]
            && let Some(json) = Arc::get_mut(json)
        {
            json.members = members;
        }
    }
}
