//! The columns of a text as the fields that a program reads.
//!
//! Spreadsheets have `Event Type` where a program says `event_type`, and only the program knows that `1.50` is a text.

use super::{CellContent, CsvLayout, DeclaredCell};
use crate::decode::tables::{InputField, InputTable, InputTables, TIME_NAMES};
use rarog_lang::plan::{CHANGE_MEMBER, Plan, TABLE_MEMBER};
use rarog_lang::value::Type;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fields that say which type an event has.
const TYPES: [&str; 2] = ["event_type", "type"];
/// Columns that tell the time of a record if the program declares none, however they are written.
const TOLD_TIMES: [&str; 2] = ["timestamp", "ts"];

/// The fields that all events which have them declare as numbers, or as bools.
#[derive(Debug, Default)]
pub(in crate::decode) struct DeclaredCells(BTreeMap<Arc<str>, DeclaredCell>);

impl DeclaredCells {
    pub fn of(plan: &Plan) -> DeclaredCells {
        let mut cells = BTreeMap::new();
        for (name, ty) in plan.inputs.iter().flat_map(|input| input.declared.iter().flatten()) {
            let cell = match ty {
                Type::Int | Type::Float => DeclaredCell::Number,
                Type::Bool => DeclaredCell::Bool,
                _ => DeclaredCell::Other,
            };
            let known = cells.entry(name.clone()).or_insert(cell);
            if *known != cell {
                *known = DeclaredCell::Other;
            }
        }
        DeclaredCells(cells)
    }
}

impl CsvLayout {
    pub(in crate::decode) fn with_declared(mut self, cells: &DeclaredCells) -> CsvLayout {
        for column in &mut self.columns {
            column.declared = cells.0.get(&column.name).copied().unwrap_or_default();
        }
        self
    }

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
        let is_free = |name: &str| !fields.contains_key(name) && !TIME_NAMES.contains(&name);
        for key in [letters, |name: &str| letters(without_unit(name))] {
            for column in self.columns.iter_mut().filter(|column| is_free(&column.name)) {
                if let Some(name) = missing.get_mut(&key(&column.name)).and_then(Option::take) {
                    column.name = name;
                }
            }
        }
        let counts_days = tables.declared.iter().any(|input| input.times.counts_days());
        for column in &mut self.columns {
            let undeclared = if TIME_NAMES.contains(&&*column.name) { CellContent::Time } else { CellContent::Any };
            let content = fields.get(&column.name).copied().unwrap_or(undeclared);
            // What looks like days of a spreadsheet is that where a time is meant.
            column.content = match (column.content, content) {
                (CellContent::Day, CellContent::Time) if !counts_days => CellContent::Day,
                (CellContent::Day, CellContent::Any) => CellContent::Any,
                (_, content) => content,
            };
        }
        self
    }

    /// The fields that an event has to give and no column has, in words.
    pub(in crate::decode) fn missing(&self, input: &InputTable) -> Option<String> {
        let has = |field: &InputField| self.columns.iter().any(|column| column.name == field.name);
        let is_read = |field: &InputField| {
            field.column.is_some() || input.computed_time.as_ref().is_some_and(|time| time.reads(field.key))
        };
        let missing = input.fields.iter().filter(|field| is_read(field) && is_field(field) && !has(field));
        let missing: Vec<&str> = missing.map(|field| &*field.name).collect();
        let there: Vec<&str> = self.columns.iter().map(|column| &*column.name).collect();
        let event = &input.event;
        let missing = missing.join(", ");
        let there = there.join(", ");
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

/// `Temperature` of `Temperature [°C]` or `Temperature (°C)`.
pub(super) fn without_unit(name: &str) -> &str {
    let bracket = name.find(['[', '(']).filter(|at| *at > 0 && name.trim_end().ends_with([']', ')']));
    bracket.map_or(name, |at| &name[..at])
}
