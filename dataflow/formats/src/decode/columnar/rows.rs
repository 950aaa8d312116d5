//! Appends the rows of a [`ColumnBatch`] to the columns of the inputs.

use super::{BatchColumn, BatchValues, ColumnBatch};
use crate::decode::decoder::InvalidRecord;
use crate::decode::lines::{RecordValues, append_values};
use crate::decode::paths::Paths;
use crate::decode::reading::UntypedRecord;
use crate::decode::recipe::Recipe;
use crate::decode::row_builder::RowBuilder;
use rarog_columns::column::builder::{Action, ColumnBuilder, Scalars, fits, push, time_of};
use rarog_columns::json::token::JsonToken;
use rarog_columns::span::{NULL_SPAN, StrSpan};
use rarog_plan::value::written_time::TimeReader;

impl ColumnBatch {
    /// Appends all rows to an empty builder, and returns the rejected ones. `set_time` gets each row's index and time.
    pub(in crate::decode) fn append_all(
        &self,
        paths: &mut Paths,
        untyped: UntypedRecord,
        mut set_time: impl FnMut(usize, Option<i64>),
        builder: &mut RowBuilder<'_>,
    ) -> Vec<InvalidRecord> {
        paths.clear_if_crowded();
        let tables = builder.tables;
        let end = paths.end_of_names(self.names.iter().map(|name| name.as_bytes()), tables);
        let mut tokens = Vec::with_capacity(self.columns.len());
        if self.has_one_event_type()
            && let Some((input, type_key)) =
                paths.end(end).input(self.tokens(0, &mut tokens), &builder.texts, untyped, tables)
            && let Some(times) = self.append_columns(paths.recipe(end, input, type_key, tables), builder)
        {
            for (row, time) in times.into_iter().enumerate() {
                set_time(row, Some(time));
            }
            return Vec::new();
        }
        let mut refused = Vec::new();
        for row in 0..self.rows {
            let span = (row, row + 1);
            let values = RecordValues { end, tokens: self.tokens(row, &mut tokens), span, offset: None };
            if let Err(decode_error) = append_values(paths, values, untyped, builder) {
                refused.push(InvalidRecord { index: row, span, decode_error });
            }
            set_time(row, builder.last_time());
        }
        refused
    }

    fn tokens<'t>(&self, row: usize, tokens: &'t mut Vec<JsonToken>) -> &'t [JsonToken] {
        tokens.clear();
        tokens.extend(self.columns.iter().map(|column| column.token(row, &self.text)));
        tokens
    }

    fn has_one_event_type(&self) -> bool {
        let Some(column) = self.column("event_type").or_else(|| self.column("type")) else { return !self.is_empty() };
        let BatchColumn { values: BatchValues::Text(spans), valid: None } = column else { return false };
        let text = |(start, length): StrSpan| &self.text.as_bytes()[start as usize..(start + length) as usize];
        spans.first().is_some_and(|first| spans.iter().all(|span| span == first || text(*span) == text(*first)))
    }

    /// Appends all rows column by column, and returns their times. With `None`, nothing has changed.
    fn append_columns(&self, recipe: &Recipe, builder: &mut RowBuilder<'_>) -> Option<Vec<i64>> {
        let (input, time_column) = recipe.input.zip(recipe.plain_time)?;
        let tables = builder.tables;
        let reader = tables.times(Some(input));
        let times = match &self.columns[time_column as usize] {
            BatchColumn { values: BatchValues::Time(times), valid: None } => times.clone(),
            BatchColumn { values: BatchValues::Int(ints), valid: None }
                if recipe.has_usual_times
                    && ints.iter().fold(true, |all, int| all & TimeReader::usual_int(*int).is_some()) =>
            {
                ints.iter().map(|int| TimeReader::usual_int(*int).unwrap_or_default()).collect()
            }
            column => {
                let time = |row| time_of(column.token(row, &self.text), &builder.texts, reader);
                (0..self.rows).map(time).collect::<Option<_>>()?
            }
        };
        if !builder.accepts_plainly(input, &times) {
            return None;
        }
        let (columns, texts) = builder.columns(Some(input));
        for step in &recipe.steps {
            let from = &self.columns[step.token as usize];
            let ty = &tables.inputs[input as usize].fields[step.field as usize].ty;
            let mut tokens = (0..self.rows).map(|row| from.token(row, &self.text));
            let is_valid = match columns.get_mut(step.column as usize) {
                Some(to) if step.token == time_column && step.action == Action::Time => {
                    *to = ColumnBuilder::Time(Scalars::of(times.clone(), Vec::new()));
                    true
                }
                None if step.token == time_column && step.action == Action::Time => true,
                Some(to) => {
                    from.has_type(step.action) && from.copy_to(to).is_some()
                        || tokens.all(|token| push(to, step.action, ty, token, texts, reader).is_some())
                }
                None => from.has_type(step.action) || tokens.all(|token| fits(step.action, ty, token, texts, reader)),
            };
            if !is_valid {
                builder.roll_back(Some(input));
                return None;
            }
        }
        for &column in &recipe.missing {
            for _ in 0..self.rows {
                columns[column as usize].push_null();
            }
        }
        builder.finish_rows(recipe, input, &times);
        Some(times)
    }
}

impl BatchColumn {
    fn has_type(&self, action: Action) -> bool {
        matches!(
            (&self.values, action),
            (_, Action::Any)
                | (BatchValues::Bool(_), Action::Bool)
                | (BatchValues::Int(_), Action::Int)
                | (BatchValues::Float(_), Action::Float)
                | (BatchValues::Time(_), Action::Time)
                | (BatchValues::Text(_), Action::Str)
        )
    }

    /// Replaces an empty column, unless the values are JSON.
    fn copy_to(&self, to: &mut ColumnBuilder) -> Option<()> {
        let valid = || self.valid.clone().unwrap_or_default();
        *to = match &self.values {
            BatchValues::Bool(values) => ColumnBuilder::Bool(Scalars::of(values.clone(), valid())),
            BatchValues::Int(values) => ColumnBuilder::Int(Scalars::of(values.clone(), valid())),
            BatchValues::Float(values) => ColumnBuilder::Float(Scalars::of(values.clone(), valid())),
            BatchValues::Time(values) => ColumnBuilder::Time(Scalars::of(values.clone(), valid())),
            BatchValues::Text(spans) => {
                let mut spans = spans.clone();
                for (span, _) in spans.iter_mut().zip(valid()).filter(|(_, is_valid)| !is_valid) {
                    *span = (NULL_SPAN, 0);
                }
                ColumnBuilder::Str(spans)
            }
            BatchValues::Json(_) => return None,
        };
        Some(())
    }
}
