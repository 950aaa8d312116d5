//! The columns of a text as the fields that a program reads.
//!
//! Spreadsheets have `Event Type` where a program says `event_type`, and only the program knows that `1.50` is a text.

use super::{CellContent, CsvLayout};
use crate::decode::tables::{InputField, InputTable, InputTables, TIME_NAMES};
use rarog_lang::plan::{CHANGE_MEMBER, TABLE_MEMBER};
use rarog_lang::value::Type;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fields that say which type an event has.
const TYPES: [&str; 2] = ["event_type", "type"];
/// Columns that tell the time of a record if the program declares none, however they are written.
const TOLD_TIMES: [&str; 2] = ["timestamp", "ts"];

impl CsvLayout {
    /// The same columns, under the names and with the contents that the inputs of a plan declare.
    pub(in crate::decode) fn fitted(mut self, tables: &InputTables) -> CsvLayout {
        let fields = fields(tables);
        let is_column = |name: &str| self.columns.iter().any(|column| *column.name == *name);
        let mut missing: BTreeMap<String, Option<Arc<str>>> = BTreeMap::new();
        for name in fields.keys().filter(|name| !is_column(name)) {
            // Two fields that differ in this alone have no column.
            missing.entry(letters(name)).and_modify(|other| *other = None).or_insert(Some(name.clone()));
        }
        for name in TOLD_TIMES.into_iter().filter(|name| !is_column(name) && !fields.contains_key(*name)) {
            missing.entry(name.into()).or_insert(Some(name.into()));
        }
        for column in &mut self.columns {
            if !fields.contains_key(&column.name)
                && !TIME_NAMES.contains(&&*column.name)
                && let Some(name) = missing.get_mut(&letters(&column.name)).and_then(Option::take)
            {
                column.name = name;
            }
            let undeclared = if TIME_NAMES.contains(&&*column.name) { CellContent::Time } else { CellContent::Any };
            let content = fields.get(&column.name).copied().unwrap_or(undeclared);
            // What looks like days of a spreadsheet is that where a time is meant.
            column.content = match (column.content, content) {
                (CellContent::Day, CellContent::Time) => CellContent::Day,
                (CellContent::Day, CellContent::Any) => CellContent::Any,
                (_, content) => content,
            };
        }
        self
    }

    /// The fields that an event has to give and no column has, in words.
    pub(in crate::decode) fn missing(&self, input: &InputTable) -> Option<String> {
        let has = |field: &InputField| self.columns.iter().any(|column| column.name == field.name);
        let missing = input.fields.iter().filter(|field| field.column.is_some() && is_field(field) && !has(field));
        let missing: Vec<&str> = missing.map(|field| &*field.name).collect();
        let there: Vec<&str> = self.columns.iter().map(|column| &*column.name).collect();
        let (event, missing, there) = (&input.event, missing.join(", "), there.join(", "));
        (!missing.is_empty())
            .then(|| format!("no column for {missing}, which {event} requires; the columns are: {there}"))
    }
}

/// Is it a field, and not what an event says to tables?
fn is_field(field: &&InputField) -> bool {
    ![TABLE_MEMBER, CHANGE_MEMBER].contains(&&*field.name)
}

/// What each field holds; `Any` where two events differ.
fn fields(tables: &InputTables) -> BTreeMap<Arc<str>, CellContent> {
    let mut fields: BTreeMap<Arc<str>, CellContent> = TYPES.map(|name| (name.into(), CellContent::Text)).into();
    for field in tables.inputs.iter().flat_map(|input| &input.fields).filter(is_field) {
        let content = match field.ty {
            Type::Int => CellContent::Integer,
            Type::Float => CellContent::Number,
            Type::Str => CellContent::Text,
            Type::Time => CellContent::Time,
            _ => CellContent::Any,
        };
        let known = fields.entry(field.name.clone()).or_insert(content);
        if *known != content && !TYPES.contains(&&*field.name) {
            *known = CellContent::Any;
        }
    }
    fields
}

/// What is left of a name without case, blanks and signs.
pub(super) fn letters(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}
