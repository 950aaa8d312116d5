//! The decoder's lookup tables for a plan: key ids, inputs by event type, and columns by field.

use super::advice::{Advice, DottedName, boolean_columns, key_columns};
use super::columnar::text_use::fields_used_as_text;
use super::computed_time::TimeExpression;
use super::member_paths::member_paths;
use super::nested::{NestedField, NestedFields};
use super::reading::UntypedRecord;
use super::time_text::TimeText;
use hashbrown::HashMap;
use rarog_columns::batch::whole::DeclaredInputs;
use rarog_columns::column::{JsonType, MemberPath};
use rarog_columns::cpu::InstructionSet;
use rarog_columns::json::value::DeclaredFields;
use rarog_plan::plan::{Input, InputId, MessageProperty, Op, Plan, ROW_MEMBER, RepeatedHour};
use rarog_plan::value::Type;
use rarog_plan::value::written_time::Occurrence;
use rarog_plan::value::written_time::TimeReader;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The id of a key that the plan uses, or [`OTHER`].
pub(super) type KeyId = u32;
/// Any key that the plan does not use.
pub(super) const OTHER: KeyId = u32::MAX;
/// `event_type`
pub(super) const EVENT_TYPE: KeyId = 0;
/// `type`
pub(super) const TYPE: KeyId = 1;
/// `data`
pub(super) const DATA: KeyId = 2;
/// `@timestamp`, `timestamp` and `ts`, in order of precedence.
pub(super) const TIMES: [KeyId; 3] = [3, 4, 5];
/// `@topic`: the topic of a recorded message.
pub(super) const TOPIC: KeyId = 6;
/// `@payload`: a recorded payload that is not a JSON object.
pub(super) const PAYLOAD: KeyId = 7;
/// See [`ROW_MEMBER`].
pub(super) const ROW: KeyId = 8;
/// The names of a record that has a schema.
pub(super) const RECORD: KeyId = 9;
/// `schema` and `payload`, the members of a Kafka Connect message.
pub(super) const CONNECT: [KeyId; 2] = [10, 11];
pub(super) const NAMED: [&str; 12] = [
    "event_type",
    "type",
    "data",
    "@timestamp",
    "timestamp",
    "ts",
    "@topic",
    "@payload",
    ROW_MEMBER,
    "@rarog:record",
    "schema",
    "payload",
];
/// The default time fields, used if none is declared.
pub(super) const TIME_NAMES: [&str; 3] = [NAMED[3], NAMED[4], NAMED[5]];

/// A field that an input declares or reads.
#[derive(Debug)]
pub(super) struct InputField {
    pub name: Arc<str>,
    pub key: KeyId,
    pub ty: Type,
    /// Its column, if it is read.
    pub column: Option<u32>,
    /// Set if the scanner enters its value.
    pub nested: Option<Arc<NestedField>>,
}

/// An input of the plan.
#[derive(Debug)]
pub(super) struct InputTable {
    pub event: Arc<str>,
    /// Whether a stream reads this input.
    pub read: bool,
    /// Whether any operator needs the whole records.
    pub whole: bool,
    /// The declared time field, as an index into `fields`.
    pub time: Option<u32>,
    pub time_name: Option<Arc<str>>,
    pub computed_time: Option<TimeExpression>,
    /// `timestamp: null`
    pub by_arrival: bool,
    /// See [`Plan::is_time_only_a_version`].
    pub is_time_only_a_version: bool,
    /// Whether results depend on this input's event times.
    pub needs_time: bool,
    /// Whether streams use per-key clocks for this input.
    pub has_own_clocks: bool,
    /// Whether its records from the future leave the clock of their source alone, because others rely on that.
    pub hides_future: bool,
    /// Whether its records are commands, which advance no clock.
    pub commands_only: bool,
    pub repeated_hour: Option<RepeatedHour>,
    pub second_occurrences: TimeReader,
    /// In a live run, the first source that it is read from.
    pub source: usize,
    pub warned: TimeWarnings,
    /// The fields that are read, or that have a declared type to check.
    pub fields: Vec<InputField>,
    /// Types of its columns, followed by those of nested members.
    pub columns: Vec<Type>,
    /// The number of columns in its layout.
    pub layout_columns: usize,
    /// The number of slots for nested values.
    pub slots: usize,
    /// See [`unwraps_connect`].
    pub unwraps_connect: bool,
    /// The columns that hold message metadata.
    pub properties: Vec<(u32, MessageProperty)>,
    /// The columns of [`MessageProperty::SentNull`], with their fields.
    pub sent_nulls: Vec<(u32, Arc<str>)>,
    /// Whether the span of each record is kept while a chunk is decoded.
    pub has_spans: bool,
    /// The fields that are keys.
    pub keys: Vec<Arc<str>>,
    /// See [`Plan::measures_event_time`].
    pub measures_time: bool,
    /// Member accesses that could be meant as dotted field names.
    pub dotted: Vec<DottedName>,
    /// Undeclared columns that are used as keys.
    pub key_columns: Vec<u32>,
    /// Undeclared columns that are used as booleans.
    pub boolean_columns: Vec<u32>,
    /// See [`fields_used_as_text`].
    pub used_as_text: Vec<Arc<str>>,
    /// Keys of all its declared fields, if its records are needed whole.
    pub declared_keys: Vec<KeyId>,
    /// Whether `type` is a field, even when it also holds the event type.
    pub declares_type: bool,
    /// Whether `data` is a field, even when it is an object.
    pub declares_data: bool,
}

/// The work that remains after a template has read a record's values.
#[derive(Clone, Copy, Debug)]
pub(super) enum RestOfRecord {
    /// Run the remaining steps of the recipe.
    Steps,
    /// Append a row to this input. With `whole`, also store the record's span.
    Row { input: u32, whole: bool },
    /// Only count the record, because no stream reads it.
    Unread,
}

/// The once-per-run timestamp warnings that have been reported for an event type.
#[derive(Debug, Default)]
pub(super) struct TimeWarnings {
    pub early: AtomicBool,
    pub future: AtomicBool,
    pub unreadable: AtomicBool,
    pub untimed: AtomicBool,
}

type KeyIds = HashMap<Box<[u8]>, KeyId, foldhash::fast::RandomState>;

/// All inputs.
#[derive(Debug)]
pub(super) struct InputTables {
    pub inputs: Vec<InputTable>,
    pub declared: DeclaredInputs,
    /// Reads the times of events that are neither read nor declared.
    unknown_times: TimeReader,
    /// Warnings about how fields are decoded.
    pub advice: Advice,
    /// Whether chunks store the span of every record, so that late records can be reported in full.
    pub places: bool,
    /// See [`InputTables::drop_rows`].
    pub has_rows: bool,
    /// See [`RecordTimer::only_times`](super::RecordTimer::only_times).
    pub has_only_times: bool,
    /// Whether records are compared with those of a history, on all declared fields.
    pub has_history: bool,
    /// Whether the plan needs the whole records of any input, even if rows are dropped.
    pub has_whole_records: bool,
    pub instructions: InstructionSet,
    /// Whether a number that has lost digits has been reported.
    pub has_rounded: AtomicBool,
    /// One bit for each key that means the same whether it is absent or null.
    pub ordinary_keys: Vec<u64>,
    keys: KeyIds,
    key_filter: KeyFilter,
    events: HashMap<Arc<str>, u32, foldhash::fast::RandomState>,
}

/// Rules out most unread keys without hashing them, by their first byte, last byte and length.
#[derive(Debug)]
struct KeyFilter([u32; 256]);

impl KeyFilter {
    fn new(keys: &KeyIds) -> KeyFilter {
        let mut words = [0; 256];
        for (word, bit) in keys.keys().map(|name| KeyFilter::place(name)) {
            words[word] |= bit;
        }
        KeyFilter(words)
    }

    #[inline(always)]
    fn place(name: &[u8]) -> (usize, u32) {
        let ends = name.first().zip(name.last()).map_or(0, |(first, last)| first ^ last.rotate_left(3));
        (ends.into(), 1 << (name.len() % 32))
    }

    #[inline(always)]
    fn may_contain(&self, name: &[u8]) -> bool {
        let (word, bit) = KeyFilter::place(name);
        self.0[word] & bit != 0
    }
}

impl InputTable {
    /// Returns whether its records can take the fast paths, which add no properties and always advance the clock.
    pub fn is_plain(&self) -> bool {
        self.properties.is_empty() && !self.commands_only
    }
}

impl InputTables {
    pub fn new(plan: &Plan) -> InputTables {
        let mut keys = KeyIds::default();
        for (id, name) in NAMED.iter().enumerate() {
            keys.insert(name.as_bytes().into(), id as KeyId);
        }
        let inputs: Vec<InputTable> = (0_u32..)
            .zip(&plan.inputs)
            .map(|(id, input)| {
                let read = plan.nodes.iter().any(|node| node.op == Op::Input(id));
                input_table(plan, id, input, read, &mut keys)
            })
            .collect();
        let events = (0..).zip(&plan.inputs).map(|(id, input)| (input.event.clone(), id)).collect();
        let declared_input = |(id, input): (InputId, &Input)| DeclaredFields {
            fields: declared_fields(plan, input).unwrap_or_default(),
            times: time_reader(plan, id),
        };
        let declared = Arc::new((0..).zip(&plan.inputs).map(declared_input).collect());
        let open = inputs
            .iter()
            .zip(&plan.inputs)
            .any(|(table, input)| table.read && plan.layouts[input.layout as usize].open);
        let places = open && plan.nodes.iter().any(|node| node.op.has_late_records());
        let unknown_times = TimeReader::default();
        let advice = Advice::default();
        InputTables {
            ordinary_keys: ordinary_keys(&inputs, keys.len()),
            has_rounded: AtomicBool::new(false),
            has_whole_records: inputs.iter().any(|table| table.whole),
            inputs,
            declared,
            unknown_times,
            advice,
            places,
            has_rows: true,
            has_only_times: false,
            has_history: plan.subscriptions.iter().any(|of| of.history_of.is_some()),
            instructions: InstructionSet::detect(),
            key_filter: KeyFilter::new(&keys),
            keys,
            events,
        }
    }

    /// Makes the decoder only validate records and find their times.
    pub fn drop_rows(&mut self) {
        self.has_rows = false;
        self.places = false;
        for input in &mut self.inputs {
            input.read = false;
            input.whole = false;
            input.has_spans = false;
        }
    }

    /// Returns the timestamp parser of an input.
    #[inline(always)]
    pub fn times(&self, input: Option<u32>) -> &TimeReader {
        input.map_or(&self.unknown_times, |input| &self.declared[input as usize].times)
    }

    /// Returns the remaining work for a record whose values are all in columns.
    pub fn rest_of(&self, input: Option<u32>) -> RestOfRecord {
        match input.map(|input| (input, &self.inputs[input as usize])).filter(|(_, table)| table.read) {
            None => RestOfRecord::Unread,
            Some((input, table)) if table.is_plain() => RestOfRecord::Row { input, whole: table.has_spans },
            Some(_) => RestOfRecord::Steps,
        }
    }

    /// Returns whether the payload of a Kafka Connect message is the record.
    pub fn unwraps_connect(&self, untyped: UntypedRecord) -> bool {
        untyped.input.flatten().is_none_or(|input| self.inputs[input as usize].unwraps_connect)
    }

    #[inline(always)]
    pub fn key(&self, name: &[u8]) -> KeyId {
        if self.key_filter.may_contain(name) { self.keys.get(name).copied().unwrap_or(OTHER) } else { OTHER }
    }

    pub fn key_names(&self) -> impl Iterator<Item = String> {
        // A column is never an envelope.
        let is_envelope = |key: KeyId| [DATA, CONNECT[0], CONNECT[1]].contains(&key);
        let is_field = |key: KeyId| self.inputs.iter().flat_map(|table| &table.fields).any(|field| field.key == key);
        let keys = self.keys.iter().filter(move |(_, key)| !is_envelope(**key) || is_field(**key));
        keys.map(|(name, _)| String::from_utf8_lossy(name).into_owned())
    }

    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// The input of an event type.
    pub fn input(&self, event: &str) -> Option<u32> {
        self.events.get(event).copied()
    }
}

fn time_reader(plan: &Plan, id: InputId) -> TimeReader {
    // The checker has already rejected invalid time formats.
    let times = TimeReader::try_from(plan.inputs[id as usize].times.clone()).unwrap_or_default();
    times.with_open_ends(plan.feeds_table(id))
}

fn ordinary_keys(inputs: &[InputTable], count: usize) -> Vec<u64> {
    let mut bits = vec![u64::MAX; count.div_ceil(64)];
    let of_input = |table: &InputTable| {
        let dotted = table.dotted.iter().flat_map(|name| [name.field, name.dotted]);
        dotted.chain(table.time.map(|field| table.fields[field as usize].key)).collect::<Vec<_>>()
    };
    for key in (0..NAMED.len() as KeyId).chain(inputs.iter().flat_map(of_input)) {
        bits[key as usize / 64] &= !(1 << (key % 64));
    }
    bits
}

/// Returns whether a program expects the fields of a Kafka Connect message's payload. Otherwise it reads `schema` or
/// `payload` itself, or it only relays messages.
pub(super) fn unwraps_connect(plan: &Plan, input: &Input) -> bool {
    let columns = plan.layouts[input.layout as usize].columns.iter().filter(|column| !column.hidden);
    let declared = input.declared.iter().flatten().map(|(name, _)| name);
    let of_time = input.time_field.iter().chain(input.computed_time.iter().flat_map(|time| &time.fields));
    let names: Vec<&Arc<str>> = columns.map(|column| &column.name).chain(declared).chain(of_time).collect();
    let own = || plan.subscriptions.iter().filter(|of| of.event == input.event);
    let is_wrapper = |name: &Arc<str>| matches!(name.split('.').next(), Some("schema" | "payload"));
    let is_captured = |name: &Arc<str>| own().any(|of| of.captured_fields(&plan.connectors).contains(name));
    !names.iter().copied().chain(own().flat_map(|of| &of.form.each)).any(is_wrapper)
        && names.iter().any(|name| !name.starts_with('@') && !is_captured(name))
}

/// Returns the fields that every record of an input has: the declared ones, or else those captured from topics and paths.
fn declared_fields(plan: &Plan, input: &Input) -> Option<Vec<(Arc<str>, Type)>> {
    let of_topics = || {
        let own = plan.subscriptions.iter().filter(|of| of.event == input.event);
        let fields: Vec<_> =
            own.flat_map(|of| of.captured_fields(&plan.connectors)).map(|name| (name, Type::Str)).collect();
        (!fields.is_empty()).then_some(fields)
    };
    input.declared.clone().or_else(of_topics)
}

fn input_table(plan: &Plan, id: InputId, input: &Input, read: bool, keys: &mut KeyIds) -> InputTable {
    let mut number = |name: &Arc<str>| {
        let next = keys.len() as KeyId;
        *keys.entry(name.as_bytes().into()).or_insert(next)
    };
    let declared: &[(Arc<str>, Type)] = input.declared.as_deref().unwrap_or_default();
    let columns = &plan.layouts[input.layout as usize].columns;
    let type_of = |name: &Arc<str>| declared.iter().find(|(field, _)| field == name).map(|(_, ty)| ty.clone());
    let is_property = |column: u32| input.properties.iter().any(|(of, _)| *of == column);
    let mut fields: Vec<InputField> = (0..)
        .zip(columns)
        .filter(|(column, _)| !is_property(*column))
        .map(|(column, def)| {
            let ty = type_of(&def.name).unwrap_or(Type::Any);
            InputField { name: def.name.clone(), key: number(&def.name), ty, column: Some(column), nested: None }
        })
        .collect();
    let types = (0..).zip(columns).map(|(column, def)| {
        if is_property(column) { def.ty.clone() } else { type_of(&def.name).unwrap_or(Type::Any) }
    });
    let mut types = types.collect();
    let is_time = |name: &Arc<str>| input.time_field.as_ref() == Some(name);
    let checked = declared.iter().filter(|(name, ty)| *ty != Type::Any || is_time(name)).cloned();
    let outer_time = nested_time(input).map(|(outer, _)| outer);
    let computed_fields = input.computed_time.iter().flat_map(|time| &time.fields);
    let of_time =
        input.time_field.iter().chain(&outer_time).chain(computed_fields).map(|name| (name.clone(), Type::Any));
    let mut names: HashSet<Arc<str>> = fields.iter().map(|field| field.name.clone()).collect();
    for (name, ty) in checked.chain(of_time).filter(|(name, _)| names.insert(name.clone())) {
        fields.push(InputField { key: number(&name), name, ty, column: None, nested: None });
    }
    let computed_time = input.computed_time.as_ref().map(|time| TimeExpression {
        fields: time.fields.iter().map(|name| (number(name), type_of(name).unwrap_or_default())).collect(),
        value: time.value.clone(),
        text: TimeText::of(&time.value),
        functions: plan.functions.clone().into(),
    });
    let time_name = input.time_field.clone().or_else(|| Some(input.computed_time.as_ref()?.fields.join(", ").into()));
    let time = (0..).zip(&fields).find(|(_, field)| is_time(&field.name)).map(|(index, _)| index);
    let whole = declared_fields(plan, input).into_iter().flatten().filter(|_| input.whole && read);
    let declared_keys = whole.map(|(name, _)| number(&name)).collect();
    let dotted = input.members.iter().map(|(column, member)| {
        let field = &columns[*column as usize].name;
        let name = format!("{field}.{member}");
        DottedName { field: number(field), dotted: number(&name.as_str().into()), name }
    });
    let dotted = dotted.collect();
    let key_columns = key_columns(plan, input.layout).into_iter();
    let keys =
        key_columns.clone().filter(|column| !is_property(*column)).map(|column| columns[column as usize].name.clone());
    let keys = keys.collect();
    let mut properties = input.properties.clone();
    let sent_nulls = properties.extract_if(.., |(_, of)| matches!(of, MessageProperty::SentNull(_)));
    let sent_nulls = Vec::from_iter(sent_nulls.filter_map(|(column, of)| {
        if let MessageProperty::SentNull(field) = of { Some((column, field)) } else { None }
    }));
    let key_columns = key_columns.filter(|column| type_of(&columns[*column as usize].name).is_none()).collect();
    let slots = add_nested(plan, id, &mut fields, &mut types);
    InputTable {
        event: input.event.clone(),
        read,
        whole: input.whole && read,
        time,
        time_name,
        computed_time,
        slots,
        layout_columns: columns.len(),
        unwraps_connect: unwraps_connect(plan, input),
        by_arrival: input.by_arrival,
        is_time_only_a_version: plan.is_time_only_a_version(id),
        needs_time: plan.needs_event_time(id),
        commands_only: plan.inputs[id as usize].commands_only,
        has_own_clocks: plan.has_own_clocks(id),
        hides_future: plan.has_own_clocks(id)
            && (0..plan.nodes.len() as u32).any(|node| plan.has_plain_watermark(node)),
        repeated_hour: plan.subscriptions.iter().filter(|of| of.event == input.event).find_map(|of| of.repeated_hour),
        second_occurrences: time_reader(plan, id).with_occurrence(Occurrence::Second),
        source: input.subscriptions.first().map_or(0, |source| *source as usize),
        warned: TimeWarnings::default(),
        fields,
        columns: types,
        properties,
        has_spans: read && (input.whole || !sent_nulls.is_empty()),
        sent_nulls,
        keys,
        measures_time: plan.measures_event_time(id),
        declared_keys,
        dotted,
        key_columns,
        boolean_columns: boolean_columns(plan, input.layout)
            .into_iter()
            .filter(|column| type_of(&columns[*column as usize].name).is_none())
            .collect(),
        used_as_text: fields_used_as_text(plan, input),
        declares_type: type_of(&NAMED[TYPE as usize].into()).is_some(),
        declares_data: type_of(&NAMED[DATA as usize].into()).is_some(),
    }
}

/// Splits a time field such as `meta.at` into the outer field and the path in it.
fn nested_time(input: &Input) -> Option<(Arc<str>, MemberPath)> {
    let (outer, path) = input.time_field.as_ref()?.split_once('.')?;
    Some((outer.into(), path.split('.').map(Arc::from).collect()))
}

/// Selects the fields that the scanner enters, adds the columns of their members, and returns the number of slots.
fn add_nested(plan: &Plan, id: InputId, fields: &mut [InputField], columns: &mut Vec<Type>) -> usize {
    let input = &plan.inputs[id as usize];
    let paths = member_paths(plan, input.layout);
    let time = nested_time(input);
    let mut nested = NestedFields { slots: 0, columns };
    for field in fields {
        let paths = field.column.and_then(|column| paths.get(&column)).map_or(&[][..], Vec::as_slice);
        let time = time.as_ref().filter(|(outer, _)| *outer == field.name).map(|(_, path)| path);
        let is_collection = matches!(field.ty, Type::Array(_) | Type::Map(..) | Type::Record(..));
        if is_collection || (time.is_some() || !paths.is_empty()) && field.ty == Type::Any {
            let added = nested.add(JsonType { ty: field.ty.clone(), times: time_reader(plan, id) }, paths, time);
            field.nested = Some(Arc::new(added));
        }
    }
    nested.slots
}
