//! Maps CSV columns to the fields that a program reads.
//!
//! Spreadsheets have `Event Type` where a program has `event_type`, and only the declaration shows that `1.50` is a
//! string.

use super::{CellContent, CsvLayout, DeclaredCell};
use crate::decode::reading::FormReading;
use crate::decode::tables::{InputField, InputTable, InputTables, TIME_NAMES};
use crate::decode::vital_fields::VitalFields;
use rarog_plan::plan::{CHANGE_MEMBER, Plan, TABLE_MEMBER};
use rarog_plan::value::Type;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Fields that hold the event type.
const TYPES: [&str; 2] = ["event_type", "type"];
/// Default timestamp columns if the program declares none. They match regardless of case and punctuation.
const DEFAULT_TIME_COLUMNS: [&str; 2] = ["timestamp", "ts"];

/// The fields that are declared consistently across events as numbers or as bools.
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

    /// Applies the field names and types that the plan's inputs declare.
    pub(in crate::decode) fn fitted(mut self, tables: &InputTables) -> CsvLayout {
        let fields = fields(tables);
        let is_column = |name: &str| self.columns.iter().any(|column| *column.name == *name);
        let mut missing: BTreeMap<String, Option<Arc<str>>> = BTreeMap::new();
        for name in fields.keys().filter(|name| !is_column(name)) {
            // Two fields with the same normalized name are ambiguous, so neither gets a column.
            missing.entry(normalize_name(name)).and_modify(|other| *other = None).or_insert(Some(name.clone()));
        }
        for name in DEFAULT_TIME_COLUMNS.into_iter().filter(|name| !is_column(name) && !fields.contains_key(*name)) {
            missing.entry(name.into()).or_insert(Some(name.into()));
        }
        let is_free = |name: &str| !fields.contains_key(name) && !TIME_NAMES.contains(&name);
        for key in [normalize_name, |name: &str| normalize_name(without_unit(name))] {
            for column in self.columns.iter_mut().filter(|column| is_free(&column.name)) {
                if let Some(name) = missing.get_mut(&key(&column.name)).and_then(Option::take) {
                    column.name = name;
                }
            }
        }
        if self.event.is_some() {
            self.event_types = tables.inputs.iter().map(|input| input.event.clone()).collect();
        }
        let counts_days = tables.declared.iter().any(|input| input.times.counts_days());
        for column in &mut self.columns {
            let undeclared = if TIME_NAMES.contains(&&*column.name) { CellContent::Time } else { CellContent::Any };
            let content = fields.get(&column.name).copied().unwrap_or(undeclared);
            // Apparent spreadsheet serial dates are converted only in timestamp columns.
            column.content = match (column.content, content) {
                (CellContent::Day, CellContent::Time) if !counts_days => CellContent::Day,
                (CellContent::Day, CellContent::Any) => CellContent::Any,
                (_, content) => content,
            };
        }
        self
    }

    /// See [`VitalFields::require`].
    pub(in crate::decode) fn require(
        &self,
        input: &InputTable,
        reading: &FormReading,
        is_live: bool,
    ) -> Result<(), String> {
        let names = Vec::from_iter(self.columns.iter().map(|column| &*column.name));
        // The rows of other event types have other fields.
        if names.contains(&TYPES[0]) || names.contains(&TYPES[1]) && self.event.is_none() {
            return Ok(());
        }
        VitalFields::of(input, reading).require(&names, is_live)
    }

    /// Returns a warning if the event requires fields that neither a column nor the path has.
    pub(in crate::decode) fn missing(&self, input: &InputTable, reading: &FormReading) -> Option<String> {
        let has = |field: &InputField| {
            self.columns.iter().any(|column| column.name == field.name) || reading.has_path_field(&field.name)
        };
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

/// Returns whether this is a data field rather than table change metadata.
fn is_field(field: &&InputField) -> bool {
    ![TABLE_MEMBER, CHANGE_MEMBER].contains(&&*field.name)
}

/// Returns the content type of each field, or `Any` where events disagree.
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

/// Lowercases a name and removes whitespace and punctuation.
pub(super) fn normalize_name(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Strips the unit from a name like `Temperature [°C]` or `Temperature (°C)`.
pub(super) fn without_unit(name: &str) -> &str {
    let bracket = name.find(['[', '(']).filter(|at| *at > 0 && name.trim_end().ends_with([']', ')']));
    bracket.map_or(name, |at| &name[..at])
}
