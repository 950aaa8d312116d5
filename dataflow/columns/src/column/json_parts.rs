//! Reads the members and elements of a [`JsonColumn`] as columns, without building its values.

use super::builder::{Action, ColumnBuilder, push};
use crate::column::{Column, JsonColumn};
use crate::json::texts::ChunkTexts;
use crate::json::token::{JsonToken, first, items, members, skip, value};
use crate::span::{EXTRA_BIT, NULL_SPAN};
use rarog_plan::value::Type;

/// Returns the member of each row, or `None` if the rows must be parsed.
pub fn json_member(json: &JsonColumn, name: &str) -> Option<Column> {
    let ty = match &json.json_type.ty {
        Type::Record(_, fields) => fields.iter().find(|(field, _)| **field == *name).map_or(&Type::Any, |(_, ty)| ty),
        Type::Map(_, element) => element,
        _ => &Type::Any,
    };
    let mut parts = PartColumn::new(json, ty);
    for row in 0..json.texts.spans.len() {
        let rest = parts.text_from(row)?;
        let mut found = JsonToken::NONE;
        if first(rest) == b'{' {
            members::<false>(rest, |key, rest| {
                let (token, after) = value::<false>(rest, json.texts.text.len(), 0)?;
                if *key.name() == *name.as_bytes() {
                    found = token;
                }
                Some(after)
            })?;
        }
        parts.push(found)?;
    }
    Some(parts.finish())
}

/// Returns the elements of all rows, and the number in each row that is an array. `None` means that the rows must be parsed.
pub fn json_elements(json: &JsonColumn) -> Option<(Column, Vec<Option<u32>>)> {
    let mut parts =
        PartColumn::new(json, if let Type::Array(element) = &json.json_type.ty { element } else { &Type::Any });
    let mut lengths = Vec::with_capacity(json.texts.spans.len());
    for row in 0..json.texts.spans.len() {
        let rest = parts.text_from(row)?;
        let mut length = 0;
        if first(rest) == b'[' {
            items::<false>(skip(rest, 1), b']', |rest| {
                let (token, after) = value::<false>(rest, json.texts.text.len(), 0)?;
                length += 1;
                parts.push(token).map(|()| after)
            })?;
        }
        lengths.push((first(rest) == b'[').then_some(length));
    }
    Some((parts.finish(), lengths))
}

struct PartColumn<'j> {
    json: &'j JsonColumn,
    ty: &'j Type,
    action: Action,
    column: ColumnBuilder,
    texts: ChunkTexts<'j>,
}

impl<'j> PartColumn<'j> {
    fn new(json: &'j JsonColumn, ty: &'j Type) -> PartColumn<'j> {
        let column = ColumnBuilder::new(ty, json.texts.spans.len());
        let texts = ChunkTexts { counts_rounded: false, ..ChunkTexts::new(&json.texts.text) };
        PartColumn { json, ty, action: Action::of(ty), column, texts }
    }

    /// Returns the text from the start of a row on, which is empty for null.
    fn text_from(&self, row: usize) -> Option<&'j [u8]> {
        match self.json.texts.spans[row] {
            (NULL_SPAN, _) => Some(&[]),
            (start, _) => (start & EXTRA_BIT == 0).then(|| &self.json.texts.text.as_bytes()[start as usize..]),
        }
    }

    #[inline(never)]
    fn push(&mut self, token: JsonToken) -> Option<()> {
        push(&mut self.column, self.action, self.ty, token, &mut self.texts, &self.json.json_type.times)
    }

    fn finish(self) -> Column {
        self.column.finish(&self.json.texts.text, &self.texts.extra.into(), self.ty, &self.json.json_type.times)
    }
}
