//! Which columns of a columnar file a program needs, and in what form.

use crate::decode::csv::WantedColumns;
use crate::decode::decoder::Decoder;
use crate::decode::reading::TopicReading;
use crate::decode::tables::{InputField, InputTable, NAMED, TIME_NAMES};
use crate::decode::vital_fields::VitalFields;
use rarog_plan::plan::MessageForm;
use rarog_plan::value::Type;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// By default, all columns.
#[derive(Clone, Debug, Default)]
#[cfg_attr(not(feature = "arrow"), allow(dead_code))]
pub struct ColumnRequest {
    /// `None` if records are needed whole.
    names: Option<HashSet<String>>,
    /// The declared fields whose values are only checked.
    pub(super) checked: HashMap<Arc<str>, Type>,
    /// The default time columns that matter only where this declared one is null.
    pub(super) fallback_times: Option<(Arc<str>, Vec<&'static str>)>,
    /// The declared fields. If event types disagree, `str` wins.
    types: HashMap<Arc<str>, Type>,
    used_as_text: HashSet<Arc<str>>,
    /// Whether the program gives times without a zone one.
    pub has_zone: bool,
    /// Of these, the event types apply.
    pub wanted: WantedColumns,
    /// What the file must have if it does not name its event types.
    untyped: Option<RequiredColumns>,
}

#[derive(Clone, Debug)]
struct RequiredColumns {
    event: Arc<str>,
    fields: Vec<Arc<str>>,
    needs_default_time: bool,
    vital: VitalFields,
}

impl ColumnRequest {
    pub fn needs(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }

    pub fn declared_type(&self, name: &str) -> &Type {
        self.types.get(name).unwrap_or(&Type::Any)
    }

    /// Returns whether the program formats a field or compares it with a string, and never with a number.
    pub fn is_used_as_text(&self, name: &str) -> bool {
        self.used_as_text.contains(name)
    }

    /// See [`VitalFields::require`].
    pub fn require(&self, names: &[&str]) -> Result<(), String> {
        self.untyped.as_ref().map_or(Ok(()), |required| required.vital.require(names, false))
    }

    /// Returns warnings about a file with the columns `names`, of which `times` are timestamps.
    pub fn warnings(&self, names: &[&str], times: &[&str]) -> Vec<String> {
        let Some(RequiredColumns { event, fields, needs_default_time, .. }) = &self.untyped else { return Vec::new() };
        let missing: Vec<&str> = fields.iter().map(|field| &**field).filter(|field| !names.contains(field)).collect();
        let mut warnings = Vec::new();
        if !missing.is_empty() {
            let missing = missing.join(", ");
            warnings.push(format!(
                "no column for {missing}, which {event} requires; the columns are: {}",
                names.join(", ")
            ));
        }
        if *needs_default_time && !TIME_NAMES.iter().any(|name| names.contains(name)) {
            let name = times.first().unwrap_or(&"…");
            warnings.push(format!(
                "no column is named timestamp or ts, so the rows have no event time; choose a column with \
                 .from(…, timestamp: {name}), or declare it: event {event}: {name}: timestamp"
            ));
        }
        warnings
    }
}

impl Decoder {
    pub fn column_request(&self, reading: &TopicReading) -> ColumnRequest {
        let tables = &self.tables;
        let has_plain_time = |table: &InputTable| {
            table.computed_time.is_none() && !table.time_name.as_ref().is_some_and(|name| name.contains(['.', '[']))
        };
        let has_forms = reading.0.iter().any(|of| of.form != MessageForm::default());
        let has_only_times = tables.has_only_times && tables.inputs.iter().all(has_plain_time);
        let is_whole = has_forms || tables.has_whole_records && !has_only_times;
        let is_needed = |name: &String| {
            !has_only_times
                || NAMED.contains(&name.as_str())
                || tables.inputs.iter().any(|table| table.time_name.as_deref() == Some(name))
        };
        let fields = || tables.inputs.iter().flat_map(|table| &table.fields);
        let untyped = reading.0.first().and_then(|form| {
            let table = &tables.inputs[form.untyped.input?? as usize];
            let is_required = |field: &&InputField| {
                let is_read = field.column.is_some() || table.time_name.as_ref() == Some(&field.name);
                is_read
                    && !field.name.starts_with('@')
                    && !field.name.contains('.')
                    && !form.has_path_field(&field.name)
            };
            Some(RequiredColumns {
                event: table.event.clone(),
                vital: VitalFields::of(table, form),
                fields: table.fields.iter().filter(is_required).map(|field| field.name.clone()).collect(),
                needs_default_time: table.needs_time
                    && table.time_name.is_none()
                    && !table.by_arrival
                    && !table.is_time_only_a_version,
            })
        });
        let is_only_checked = |field: &&InputField| {
            let has_other_use = |table: &InputTable| {
                table.time_name.as_ref().is_some_and(|name| name.contains(&*field.name))
                    || table.computed_time.is_some()
                    || table.dotted.iter().any(|dotted| dotted.dotted == field.key)
                    || table.fields.iter().any(|of| {
                        of.key == field.key && (of.column.is_some() || of.nested.is_some() || of.ty != field.ty)
                    })
            };
            field.key as usize >= NAMED.len() && !tables.inputs.iter().any(has_other_use)
        };
        let checked = fields().filter(|_| !is_whole && !tables.has_history).filter(is_only_checked);
        let time = tables.inputs.first().and_then(|first| first.time_name.clone()).filter(|name| {
            !is_whole && tables.inputs.iter().all(|of| of.time.is_some() && of.time_name.as_ref() == Some(name))
        });
        let fallbacks = TIME_NAMES.into_iter().filter(|name| fields().all(|field| *field.name != **name));
        let texts = fields().filter(|field| field.ty == Type::Str);
        let declared = fields().filter(|field| field.ty != Type::Any).chain(texts);
        ColumnRequest {
            checked: checked.map(|field| (field.name.clone(), field.ty.clone())).collect(),
            fallback_times: time.map(|time| (time, fallbacks.collect())),
            names: (!is_whole).then(|| tables.key_names().filter(is_needed).collect()),
            types: declared.map(|field| (field.name.clone(), field.ty.clone())).collect(),
            used_as_text: tables.inputs.iter().flat_map(|table| table.used_as_text.clone()).collect(),
            has_zone: tables.declared.iter().any(|of| of.times.has_zone()),
            wanted: self.readings().columns(reading),
            untyped,
        }
    }
}
