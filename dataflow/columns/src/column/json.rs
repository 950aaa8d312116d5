//! Nested values that are built only if they are used as a whole: JSON text of the input, or maps whose members are columns.

use super::{Column, StrColumn, from_values};
use crate::json::value::read_as;
use crate::span::NULL_SPAN;
use rarog_plan::value::written_time::TimeReader;
use rarog_plan::value::{Type, Value};
use std::sync::{Arc, OnceLock};

/// The maximum length of a [`MemberPath`].
pub const PATH_NAMES: usize = 16;

/// The names that lead from a value to one inside it.
pub type MemberPath = Arc<[Arc<str>]>;

/// How the text of a field is parsed.
#[derive(Debug)]
pub struct JsonType {
    pub ty: Type,
    pub times: TimeReader,
}

/// Invariant: a member's column has the values that its path selects in the parsed values.
#[derive(Debug)]
pub struct JsonColumn {
    /// Without JSON, only the nulls and lengths of its spans are meaningful.
    pub texts: StrColumn,
    pub json_type: Arc<JsonType>,
    /// The members that the decoder has read.
    pub members: Vec<(MemberPath, Column)>,
    values: OnceLock<Column>,
    /// Otherwise the values are maps of all `members`.
    has_json: bool,
}

impl JsonColumn {
    pub fn new(texts: StrColumn, json_type: Arc<JsonType>) -> JsonColumn {
        JsonColumn { texts, json_type, members: Vec::new(), values: OnceLock::new(), has_json: true }
    }

    /// Creates maps with these distinct keys. `sizes` has the approximate length of each as JSON, or `None` for null, in
    /// which case its members must be null too.
    pub fn of_maps(sizes: impl Iterator<Item = Option<u32>>, members: Vec<(Arc<str>, Column)>) -> JsonColumn {
        let spans = Arc::new(sizes.map(|size| size.map_or((NULL_SPAN, 0), |size| (0, size))).collect());
        JsonColumn {
            texts: StrColumn { text: Arc::default(), extra: Arc::default(), spans },
            json_type: Arc::new(JsonType { ty: Type::Any, times: TimeReader::default() }),
            members: members.into_iter().map(|(name, column)| ([name].into(), column)).collect(),
            values: OnceLock::new(),
            has_json: false,
        }
    }

    /// Returns whether its text is the cheapest way to its values.
    pub fn is_unparsed(&self) -> bool {
        self.has_json && self.values.get().is_none()
    }

    /// Returns the keys and values, if it consists of [maps](JsonColumn::of_maps).
    pub fn entries(&self) -> Option<impl Iterator<Item = (&Arc<str>, &Column)>> {
        (!self.has_json).then(|| self.members.iter().map(|(path, column)| (&path[0], column)))
    }

    pub fn is_null(&self, row: usize) -> bool {
        self.texts.spans[row].0 == NULL_SPAN
    }

    /// Returns the column of a member that the decoder has read. The names start with the innermost one.
    pub fn member<'n>(&self, names: impl Iterator<Item = &'n Arc<str>> + Clone) -> Option<&Column> {
        self.members.iter().find(|(path, _)| path.iter().rev().eq(names.clone())).map(|(_, values)| values)
    }

    /// Parses all rows, once.
    pub fn values(&self) -> &Column {
        let JsonType { ty, times } = &*self.json_type;
        let parse = |row| match self.entries() {
            Some(_) if self.is_null(row) => Value::Null,
            Some(entries) => {
                Value::Map(Arc::new(entries.map(|(key, column)| (key.clone(), column.get(row))).collect()))
            }
            None => self.texts.get(row).and_then(|json| read_as(json, ty, times)).unwrap_or_default(),
        };
        self.values.get_or_init(|| from_values((0..self.texts.spans.len()).map(parse).collect()))
    }

    #[inline(never)]
    pub(super) fn get(&self, row: usize) -> Value {
        self.values().get(row)
    }

    pub(super) fn take(&self, rows: &[u32]) -> Column {
        let members = self.members.iter().map(|(path, column)| (path.clone(), column.take(rows))).collect();
        let values = self.values.get().map_or_else(OnceLock::new, |values| values.take(rows).into());
        Column::Json(Arc::new(JsonColumn {
            texts: self.texts.take(rows),
            json_type: self.json_type.clone(),
            members,
            values,
            has_json: self.has_json,
        }))
    }

    /// Estimates the memory usage in bytes once the values are parsed.
    pub fn size(&self) -> usize {
        const BYTES_PER_TEXT_BYTE: usize = 8;
        self.texts.spans.iter().map(|(_, length)| (1 + *length as usize) * BYTES_PER_TEXT_BYTE).sum()
    }
}
