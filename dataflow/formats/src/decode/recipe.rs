//! A recipe maps the tokens of a known key sequence to the columns of an input. It is computed once per sequence.

use super::nested::NestedField;
use super::paths::PathToken;
use super::tables::{DATA, EVENT_TYPE, InputTables, KeyId, OTHER, ROW, TIMES, TYPE};
use rarog_columns::column::builder::Action;
use rarog_plan::value::Type;
use std::sync::Arc;

/// A token to be checked and, if it is read, put into a column.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecipeStep {
    pub token: u32,
    pub action: Action,
    /// The field of the input.
    pub field: u32,
    /// [`NO_COLUMN`]: only checked.
    pub column: u32,
}

/// The column index of fields that are not read.
pub(super) const NO_COLUMN: u32 = u32::MAX;

/// How records of one input and one sequence of keys become rows.
#[derive(Clone, Debug)]
pub(super) struct Recipe {
    /// `None`: a type that is neither read nor declared.
    pub input: Option<u32>,
    /// The key that holds the event type: 0 for none, 1 for `event_type`, 2 for `type`.
    pub type_key: u8,
    pub steps: Box<[RecipeStep]>,
    /// Columns that are null.
    pub missing: Box<[u32]>,
    /// The declared time field.
    pub time: Option<u32>,
    /// Whether timestamps use the default formats: RFC 3339 or milliseconds.
    pub has_usual_times: bool,
    /// The tokens of the fields that are entered.
    pub nested: Box<[(u32, Arc<NestedField>)]>,
    /// The slot of the declared time field, if that is nested.
    pub nested_time: Option<usize>,
    /// The fields that a computed time reads.
    pub time_arguments: Box<[Option<u32>]>,
    /// The fallback time fields with their keys, in order of precedence.
    pub times: Box<[(u32, KeyId)]>,
    /// The token of the object that holds the fields; `None`: the record itself.
    pub object: Option<u32>,
    /// Whether members outside that object also belong to the record, because the event declares them.
    pub with_outer: bool,
    /// The key that is omitted from the record because it holds the event type. Encoded like `type_key`.
    pub left_out: u8,
    /// The token of the event time, if records need nothing but that time and their steps.
    pub plain_time: Option<u32>,
    /// Whether records have no time field, and need nothing but a time and their steps.
    pub lacks_only_time: bool,
    /// Whether a template has been built, or cannot be built.
    pub templated: bool,
}

impl Recipe {
    /// The recipe for an input and the tokens of a sequence.
    pub fn new(tables: &InputTables, input: Option<u32>, type_key: u8, tokens: &[PathToken]) -> Recipe {
        let table = input.map(|input| &tables.inputs[input as usize]);
        let (declares_type, declares_data) =
            table.map_or((false, false), |table| (table.declares_type, table.declares_data));
        // The `data` of a row is always the envelope. A field of that name is inside it.
        let declares_data = declares_data && !tokens.iter().any(|token| token.key == ROW && token.inside.is_none());
        let data = (0..).zip(tokens).filter(|(_, token)| token.key == DATA && token.inside.is_none()).last();
        let envelope = data.filter(|(_, token)| token.opens).map(|(index, _)| index);
        // For duplicate keys, the last one wins.
        let mut inner = vec![None; tables.key_count()];
        let mut outer = vec![None; tables.key_count()];
        for (index, token) in (0_u32..).zip(tokens).filter(|(_, token)| token.key != OTHER) {
            if token.inside == envelope {
                inner[token.key as usize] = Some(index);
            } else if token.inside.is_none() {
                outer[token.key as usize] = Some(index);
            }
        }
        let time_tokens = |of: &Vec<Option<u32>>| TIMES.map(|key| Some((of[key as usize]?, key)));
        let by_arrival = table.is_some_and(|table| table.by_arrival);
        let times = [&inner, &outer].into_iter().flat_map(time_tokens).flatten().filter(|_| !by_arrival).collect();
        let left_out = if type_key == 2 && declares_type { 0 } else { type_key };
        let of_record = if envelope.is_some() { &mut outer } else { &mut inner };
        match left_out {
            1 => of_record[EVENT_TYPE as usize] = None,
            2 => of_record[TYPE as usize] = None,
            _ => {}
        }
        if envelope.is_some() && declares_data {
            inner[DATA as usize] = outer[DATA as usize];
        }
        outer[DATA as usize] = None;
        let object = envelope.filter(|_| !declares_data);
        let is_outer = |key: &KeyId| inner[*key as usize].is_none() && outer[*key as usize].is_some();
        let with_outer = object.is_some() && table.is_some_and(|table| table.declared_keys.iter().any(is_outer));
        if let Some(table) = table {
            let is_present = |key: KeyId| inner[key as usize].is_some();
            for name in table.dotted.iter().filter(|name| is_present(name.dotted) && !is_present(name.field)) {
                tables.advice.dotted(table, &name.name);
            }
        }
        // If `data` is an ordinary field, its members only fill in missing fields.
        let first = |(inner, outer): (&Option<u32>, &Option<u32>)| {
            if declares_data { outer.or(*inner) } else { inner.or(*outer) }
        };
        let fields: Vec<Option<u32>> = inner.iter().zip(&outer).map(first).collect();
        let mut recipe = Recipe {
            input,
            type_key,
            steps: Box::default(),
            missing: Box::default(),
            time: None,
            has_usual_times: tables.times(input).is_usual(),
            nested: Box::default(),
            nested_time: None,
            time_arguments: Box::default(),
            times,
            object,
            with_outer,
            left_out,
            plain_time: None,
            lacks_only_time: false,
            templated: false,
        };
        if let Some(input) = input {
            recipe.fill(tables, input, &fields);
        }
        recipe
    }

    fn fill(&mut self, tables: &InputTables, input: u32, tokens: &[Option<u32>]) {
        let table = &tables.inputs[input as usize];
        let mut steps = Vec::new();
        let mut missing = Vec::new();
        let mut nested = Vec::new();
        for (index, field) in (0..).zip(&table.fields) {
            let token = tokens[field.key as usize];
            if table.time == Some(index) {
                self.time = token;
            }
            let column = field.column.filter(|_| table.read);
            nested.extend(token.zip(field.nested.clone()));
            match (token, column) {
                // Extracting the event time already validates this field.
                (Some(_), None) if table.time == Some(index) && field.ty == Type::Time => {}
                (Some(token), column) if column.is_some() || field.ty != Type::Any => {
                    let is_scanned = field.nested.as_ref().is_some_and(|of| column.is_none() || of.keeps_text());
                    let action = if is_scanned { Action::Members } else { Action::of(&field.ty) };
                    steps.push(RecipeStep { token, action, field: index, column: column.unwrap_or(NO_COLUMN) });
                }
                (None, Some(column)) => {
                    missing.extend(field.nested.iter().flat_map(|of| of.member_columns()).chain([column]));
                }
                _ => {}
            }
        }
        self.nested_time = nested.iter().find_map(|(_, field)| field.time).filter(|_| self.time.is_none());
        self.nested = nested.into();
        (self.steps, self.missing) = (steps.into(), missing.into());
        let is_plain = table.is_plain() && self.nested.is_empty() && self.object.is_none();
        self.lacks_only_time = is_plain && self.time.is_none() && self.times.is_empty();
        if let Some(time) = &table.computed_time {
            self.time_arguments = time.fields.iter().map(|(key, _)| tokens[*key as usize]).collect();
            // A template keeps only the tokens that it needs itself.
            self.templated = true;
        } else if is_plain {
            self.plain_time = self.time.or(self.times.first().map(|(token, _)| *token));
        }
    }
}
