//! Decoding rules for the messages of a topic, combined from all `.from` subscriptions that match it.
//!
//! ```text
//! zigbee2mqtt/kitchen ── Climate .from(…, topic: "zigbee2mqtt/{device}") ──> Climate, device: "kitchen"
//!                     └─ Contact .from(…, topic: "zigbee2mqtt/+")        ──> kitchen
//! ```
//! A message that specifies its type becomes one record. An untyped message becomes one record for each event type that
//! has a `.from` on its topic.

use super::csv::{DecimalMark, DeclaredCells, WantedColumns};
use super::tables::{TIME_NAMES, unwraps_connect};
use crate::codec::{self, Codec, CodecState, PayloadDecoder};
use rarog_plan::codec::{CodecUse, Framing};
use rarog_plan::path_pattern::PathPattern;
use rarog_plan::plan::{
    Input, MessageForm, MessageFormat, MessageProperty, Op, Plan, Subscription, TABLE_MEMBER, UntypedMessage,
};
use rarog_plan::topic::TopicSyntax;
use rarog_plan::value::Type;
use rarog_plan::value::text::write_json_string;
use std::collections::HashMap;
use std::sync::Arc;

/// Index of an input of the plan; `None`: a type that is neither read nor declared.
type InputIndex = Option<u32>;

/// How to classify a record that has no usable `event_type` or `type`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct UntypedRecord {
    /// The record's input, or `None` if it cannot be determined.
    pub input: Option<InputIndex>,
    /// Whether `type` is an ordinary field unless it names one of the program's event types.
    pub type_is_field: bool,
}

/// How records of one event type are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disposition {
    /// The record is accepted.
    Accepted,
    /// The streams that read this type subscribe to other topics.
    Unread,
    /// Another [`FormReading`] of the same message handles the record.
    Elsewhere,
}

/// A codec with its decoder, which all subscriptions with the same parameters share.
#[derive(Clone, Debug)]
pub(super) struct ActiveCodec {
    pub codec: &'static Codec,
    pub decoder: Arc<dyn PayloadDecoder>,
}

/// The decoding rules for one topic and one message form.
#[derive(Clone, Debug)]
pub(super) struct FormReading {
    pub topic: Option<Arc<str>>,
    /// The file of the records, if the program reads it.
    pub path: Option<Arc<str>>,
    /// The globs of the subscriptions whose records read their path.
    path_patterns: Vec<PathPattern>,
    pub retained: bool,
    /// Whether the messages come from a declared source, rather than a file that replaces all sources.
    pub is_from_source: bool,
    pub form: MessageForm,
    /// The codec of the form, if it has one.
    pub codec: Option<ActiveCodec>,
    /// Whether a subscription has `timestamp: null`.
    pub by_arrival: bool,
    pub declared_cells: Arc<DeclaredCells>,
    /// `decimal:`
    pub decimal_mark: Option<DecimalMark>,
    pub untyped: UntypedRecord,
    /// The default time fields that these events declare explicitly.
    pub declared_times: Vec<Arc<str>>,
    /// The fields captured from the topic, as JSON object members.
    pub fields: String,
    /// The same fields, with their values.
    pub field_values: Vec<(Arc<str>, Box<str>)>,
    /// Whether a table reads the messages, so that an empty payload deletes a row.
    pub has_table: bool,
    /// The key fields of those tables that have a single one.
    pub table_keys: Vec<(Arc<str>, Type)>,
    /// The subscriptions that use these rules.
    subscriptions: Vec<u32>,
    /// Set for a file that was given an event type: the subscriptions of the other types, which it replaces too.
    replaced_subscriptions: Option<Vec<u32>>,
    /// The event types of these subscriptions, or derived from the topic.
    events: Vec<Arc<str>>,
    untyped_event: Option<Arc<str>>,
    /// Indexed by input.
    dispositions: Box<[Disposition]>,
    /// The disposition of event types that the program does not know.
    unknown_disposition: Disposition,
    /// All event types of the program.
    known: Arc<[KnownEvent]>,
}

impl FormReading {
    /// Returns whether the program has this event type.
    pub fn knows(&self, event: &str) -> bool {
        self.known.iter().any(|known| *known.event == *event)
    }

    /// Returns the event type of records that specify none, if the program knows it.
    fn untyped_input(&self) -> Option<&KnownEvent> {
        self.untyped.input.flatten().map(|input| &self.known[input as usize])
    }

    pub fn untyped_name(&self) -> Option<&str> {
        self.untyped_input().map(|known| &*known.event)
    }

    /// Returns whether the messages are meant to be of this event type.
    pub fn is_about(&self, event: &str) -> bool {
        self.reads_event(event) || self.untyped_name() == Some(event)
    }

    /// Returns whether the event type of untyped records declares a field.
    pub fn declares(&self, field: &str) -> bool {
        self.untyped_input().is_some_and(|known| known.declared.iter().any(|name| **name == *field))
    }

    /// Returns the declared type of the field `value` in untyped records.
    pub fn value_type(&self) -> Option<&Type> {
        self.untyped_input()?.value_type.as_ref()
    }

    pub fn has_path_field(&self, field: &str) -> bool {
        self.path_patterns.iter().any(|pattern| pattern.has_field(field))
    }

    /// Returns whether `event_type` is declared, in a format that has no envelope.
    pub fn has_event_type_field(&self) -> bool {
        self.codec.as_ref().is_some_and(|of| !of.codec.info.names_event_type) && self.declares("event_type")
    }

    /// Returns whether the payload of a Kafka Connect message is the record.
    pub fn unwraps_connect(&self) -> bool {
        self.untyped_input().is_none_or(|known| known.unwraps_connect)
    }

    pub fn disposition(&self, input: InputIndex) -> Disposition {
        input.map_or(self.unknown_disposition, |input| self.dispositions[input as usize])
    }

    /// Returns whether a subscription uses these rules.
    pub fn is_subscribed(&self, subscription: u32) -> bool {
        self.subscriptions.contains(&subscription)
            || self.replaced_subscriptions.as_ref().is_some_and(|others| others.contains(&subscription))
    }

    /// Returns whether a `.from` reads this event type in this form.
    pub fn reads_event(&self, event: &str) -> bool {
        self.events.iter().any(|of| **of == *event)
    }
}

/// The decoding rules for the messages of one topic.
#[derive(Debug)]
pub struct TopicReading(pub(super) Box<[FormReading]>);

impl TopicReading {
    /// Returns rules that produce no records.
    pub fn of_nothing() -> TopicReading {
        TopicReading(Box::default())
    }

    /// Returns whether a `.from` takes each line as a single value, whatever it looks like.
    pub fn has_plain_lines(&self) -> bool {
        self.0.iter().any(|of| matches!(of.form.format, MessageFormat::Text | MessageFormat::Hex))
    }

    /// Returns whether any of these subscriptions uses the rules.
    pub fn has_any(&self, subscriptions: &[u32]) -> bool {
        self.0.iter().any(|form| subscriptions.iter().any(|number| form.is_subscribed(*number)))
    }

    /// Returns whether the rules are for a file that replaces all sources.
    pub fn replaces_sources(&self) -> bool {
        self.0.iter().any(|form| !form.is_from_source)
    }

    /// Returns whether the rules are for a file that was given an event type.
    pub fn has_given_event(&self) -> bool {
        self.0.iter().any(|form| form.replaced_subscriptions.is_some())
    }

    /// Returns whether records depend on the path of their file.
    pub(super) fn reads_paths(&self) -> bool {
        self.0.iter().any(|form| !form.path_patterns.is_empty())
    }

    /// Returns the rules for the records of one file.
    pub(super) fn of_file(&self, path: &Arc<str>) -> TopicReading {
        let mut forms = self.0.clone();
        for (form, original) in forms.iter_mut().zip(&self.0) {
            if form.path.replace(path.clone()).is_some() {
                form.fields.clear();
                form.field_values.clear();
            }
            for (name, value) in original.path_patterns.iter().flat_map(|pattern| pattern.fields(path)) {
                form.add_field(name, value);
            }
        }
        TopicReading(forms)
    }

    /// Returns whether a `.from` reads bytes rather than text.
    pub fn is_binary(&self) -> bool {
        self.0.iter().any(|of| of.codec.is_some() || of.form.format == MessageFormat::Hex)
    }

    /// Returns the codec with which a `.from` splits a file into payloads, if there is one.
    pub fn stream_codec(&self) -> Option<&'static Codec> {
        self.codecs().find(|codec| codec.info.framing != Framing::Messages)
    }

    /// Returns whether decoding a message depends on earlier ones, so that none may be skipped or decoded twice.
    pub fn is_stateful(&self) -> bool {
        self.codecs().any(|codec| codec.info.is_stateful)
    }

    fn codecs(&self) -> impl Iterator<Item = &'static Codec> {
        self.0.iter().filter_map(|of| Some(of.codec.as_ref()?.codec))
    }

    /// Returns the only form, if each message is one plain JSON object.
    pub(super) fn as_plain_json(&self) -> Option<&FormReading> {
        self.as_plain(&MessageFormat::Json)
    }

    /// Returns the only form, if each line of a verbatim text is one record that has only its `value`.
    pub(super) fn as_plain_text(&self) -> Option<&FormReading> {
        self.as_plain(&MessageFormat::Text)
    }

    fn as_plain(&self, format: &MessageFormat) -> Option<&FormReading> {
        let [only] = &self.0[..] else { return None };
        let is_plain = only.form.format == *format && only.form.each.is_none() && only.fields.is_empty();
        if is_plain && !self.reads_paths() { Some(only) } else { None }
    }
}

/// The properties of an input that affect decoding.
#[derive(Debug)]
struct KnownEvent {
    event: Arc<str>,
    /// The names of its declared fields.
    declared: Vec<Arc<str>>,
    unwraps_connect: bool,
    /// The declared type of its field `value`.
    value_type: Option<Type>,
    is_read: bool,
    subscribed_only: bool,
}

/// The decoding rules for all subscriptions of a program.
#[derive(Debug)]
pub struct TopicReadings {
    subscriptions: Vec<Subscription>,
    /// By subscription, its glob if its records read their path.
    path_patterns: Vec<Option<PathPattern>>,
    known: Arc<[KnownEvent]>,
    /// The default event type.
    untyped: Option<Arc<str>>,
    is_event_given: bool,
    /// The fields of each event that is read.
    columns: Vec<Vec<Arc<str>>>,
    declared_cells: Arc<DeclaredCells>,
    codecs: Vec<(CodecUse, ActiveCodec)>,
    /// By table, its key field if it has a single one.
    table_keys: HashMap<Arc<str>, (Arc<str>, Type)>,
}

/// A subscription with its number.
type Numbered<'s> = (u32, &'s Subscription);

impl TopicReadings {
    pub fn new(plan: &Plan) -> TopicReadings {
        fn declared(input: &Input) -> impl Iterator<Item = &Arc<str>> {
            input.declared.iter().flatten().map(|(name, _)| name)
        }
        let known = (0..).zip(&plan.inputs).map(|(id, input)| KnownEvent {
            event: input.event.clone(),
            declared: declared(input).cloned().collect(),
            unwraps_connect: unwraps_connect(plan, input),
            value_type: input.declared.iter().flatten().find(|(name, _)| &**name == "value").map(|(_, ty)| ty.clone()),
            is_read: plan.nodes.iter().any(|node| node.op == Op::Input(id)),
            subscribed_only: input.subscribed_only,
        });
        let single_keys = plan.tables().filter(|(.., table)| table.key.len() == 1);
        let subscriptions = plan.subscriptions.clone();
        let known = known.collect();
        TopicReadings {
            subscriptions,
            path_patterns: plan.subscriptions.iter().map(|of| path_pattern(plan, of)).collect(),
            known,
            untyped: plan.untyped_event.clone(),
            is_event_given: plan.is_event_given,
            columns: wanted_columns(plan),
            declared_cells: Arc::new(DeclaredCells::of(plan)),
            codecs: active_codecs(plan),
            table_keys: single_keys
                .map(|(_, name, of)| (name.clone(), (of.key[0].name.clone(), of.key[0].ty.clone())))
                .collect(),
        }
    }

    /// Returns whether chunks must be decoded one after the other.
    pub fn is_stateful(&self) -> bool {
        self.codecs.iter().any(|(settings, _)| settings.is_stateful)
    }

    /// Returns the codec state after the messages decoded so far.
    pub fn save(&self) -> CodecState {
        let mut state = CodecState::default();
        for (_, active) in &self.codecs {
            active.decoder.save(&mut state);
        }
        state
    }

    pub fn restore(&self, state: &CodecState) {
        for (_, active) in &self.codecs {
            active.decoder.restore(state);
        }
    }

    pub(super) fn declared_cells(&self) -> &DeclaredCells {
        &self.declared_cells
    }

    /// Returns the CSV columns that the program expects under these rules.
    pub fn columns(&self, reading: &TopicReading) -> WantedColumns {
        let replaces_sources = reading.replaces_sources();
        let is_meant = |of: &&Subscription| {
            !replaces_sources
                || reading.has_given_event()
                || self.untyped.as_ref().map_or(of.table.is_none(), |event| *event == of.event)
        };
        let numbers = reading.0.iter().flat_map(|form| &form.subscriptions);
        let subscriptions = numbers.map(|number| &self.subscriptions[*number as usize]).filter(is_meant);
        let mut marks = subscriptions.clone().filter_map(decimal_mark);
        let decimal_mark = marks.next().filter(|first| marks.all(|mark| mark == *first));
        let mut named = subscriptions.filter(|of| !csv_fields(of).is_empty());
        let agreed = named.next().filter(|first| named.all(|of| csv_fields(of) == csv_fields(first)));
        let fields = agreed.map(csv_fields).unwrap_or_default().to_vec();
        // The `fields:` of messages do not describe the file that replaces them, so it may have any header.
        let is_of_file = agreed.is_some_and(|of| !of.columns.is_empty());
        let headers = self.columns.iter().filter(|_| !is_of_file).chain([&fields]).cloned().collect();
        let is_given = self.is_event_given || reading.has_given_event();
        let event = if is_given { reading.0.first().and_then(FormReading::untyped_name) } else { None };
        let event_types = self.known.iter().map(|known| known.event.clone()).collect();
        WantedColumns { headers, fields, decimal_mark, event: event.map(Arc::from), event_types }
    }

    /// Returns whether all readers take each line verbatim: as text, without recorded topics, into a `value: str`.
    pub fn is_verbatim(&self, reading: &TopicReading) -> bool {
        let numbers = reading.0.iter().flat_map(|form| &form.subscriptions);
        let subscriptions = numbers.map(|number| &self.subscriptions[*number as usize]);
        let mut readers = subscriptions.filter(|of| !reading.replaces_sources() || of.table.is_none()).peekable();
        let is_verbatim = |of: &Subscription| {
            let has_text =
                self.known.iter().any(|known| known.event == of.event && known.value_type == Some(Type::Str));
            has_text && of.form.format == MessageFormat::Text && of.topic.is_none()
        };
        readers.peek().is_some() && readers.all(is_verbatim)
    }

    /// Returns a reader that has `multiline:`.
    pub fn multiline(&self, reading: &TopicReading) -> Option<&Subscription> {
        let numbers = reading.0.iter().flat_map(|form| &form.subscriptions);
        numbers.map(|number| &self.subscriptions[*number as usize]).find(|of| of.multiline.is_some())
    }

    /// Returns the rules for messages that these subscriptions received on a topic or path.
    pub fn of_messages(&self, subscriptions: &[u32], topic: &Arc<str>, retained: bool) -> TopicReading {
        let numbered = subscriptions.iter().map(|number| (*number, &self.subscriptions[*number as usize]));
        self.reading(numbered.collect(), Some(topic), retained)
    }

    /// Returns whether all subscriptions that match a topic have `timestamp: null`, and there is one.
    pub fn is_by_arrival(&self, topic: &str) -> bool {
        let matches = |of: &&Subscription| of.topic.as_ref().is_some_and(|pattern| pattern.matches(topic));
        self.subscriptions.iter().filter(matches).map(|of| of.by_arrival).reduce(|a, b| a && b) == Some(true)
    }

    /// Returns the rules for recorded lines that name this topic.
    pub fn of_recorded(&self, topic: &Arc<str>, retained: bool) -> TopicReading {
        // A source without topics records its address, which only a pattern that accepts any topic would match.
        let mut patterns = self.subscriptions.iter().filter_map(|of| of.topic.as_ref());
        let is_subscribed = patterns.any(|pattern| pattern.matches(topic) && !pattern.matches("host:port"));
        let takes = |(_, of): &Numbered<'_>| of.topic.as_ref().map_or(!is_subscribed, |pattern| pattern.matches(topic));
        self.reading((0..).zip(&self.subscriptions).filter(takes).collect(), Some(topic), retained)
    }

    /// Returns the rules for lines read by these subscriptions, or with `None` for a file that replaces all sources.
    pub fn of_lines(&self, subscriptions: Option<&[u32]>) -> TopicReading {
        let reads = |(number, _): &Numbered<'_>| subscriptions.is_none_or(|numbers| numbers.contains(number));
        let mut reading = self.reading((0..).zip(&self.subscriptions).filter(reads).collect(), None, false);
        if subscriptions.is_none() {
            let untyped = self.untyped_record(self.untyped.as_ref());
            for form in &mut reading.0 {
                (form.untyped.input, form.is_from_source) = (untyped, false);
            }
        }
        reading
    }

    /// Like [`Self::of_lines`] for all sources, but lines that name no event type of the program have this one.
    pub fn of_event(&self, event: &str) -> TopicReading {
        let mut reading = self.of_lines(None);
        for form in &mut reading.0 {
            form.untyped = UntypedRecord { input: Some(self.input(event)), type_is_field: true };
        }
        reading
    }

    /// Returns the rules for a file that replaces all sources, and is read as the `.from` of this event type reads it.
    pub fn of_event_file(&self, event: &str) -> TopicReading {
        let (own, others): (Vec<Numbered<'_>>, Vec<_>) =
            (0..).zip(&self.subscriptions).partition(|(_, of)| *of.event == *event);
        let mut reading = self.reading(own, None, false);
        for form in &mut reading.0 {
            form.untyped = UntypedRecord { input: Some(self.input(event)), type_is_field: true };
            form.is_from_source = false;
            form.replaced_subscriptions = Some(others.iter().map(|(number, _)| *number).collect());
            for disposition in form.dispositions.iter_mut().filter(|of| **of == Disposition::Unread) {
                *disposition = Disposition::Accepted;
            }
        }
        reading
    }

    /// Returns the rules for a file of rows for `table`, which reads `event` through these subscriptions.
    pub fn of_table(&self, table: &str, event: &Arc<str>, subscriptions: &[u32]) -> TopicReading {
        let form =
            subscriptions.first().map(|number| self.subscriptions[*number as usize].form.clone()).unwrap_or_default();
        let mut reading = self.form(&form, Some(event.clone()), None, false);
        reading.subscriptions = subscriptions.to_vec();
        reading.add_field(TABLE_MEMBER.into(), table);
        reading.dispositions = self
            .known
            .iter()
            .map(|known| if known.event == *event { Disposition::Accepted } else { Disposition::Unread })
            .collect();
        // Reference tables often have a column named `type`.
        reading.untyped.type_is_field = true;
        TopicReading(Box::new([reading]))
    }

    fn reading(&self, numbered: Vec<Numbered<'_>>, topic: Option<&Arc<str>>, retained: bool) -> TopicReading {
        let takes_part = |(_, of): &&Numbered<'_>| !(retained && of.without_retained);
        let wanted: Vec<Numbered<'_>> = numbered.iter().filter(takes_part).copied().collect();
        let mut forms: Vec<FormReading> = Vec::new();
        for &(number, subscription) in &wanted {
            for event in self.untyped_events(subscription, &wanted, topic) {
                let same = |of: &FormReading| of.form == subscription.form && of.untyped_event == event;
                let place = forms.iter().position(same).unwrap_or_else(|| {
                    forms.push(self.form(&subscription.form, event.clone(), topic, retained));
                    forms.len() - 1
                });
                forms[place].add(number, subscription, topic);
                forms[place]
                    .path_patterns
                    .extend(self.path_patterns[number as usize].clone().filter(|_| topic.is_none()));
                let keys = &mut forms[place].table_keys;
                let key = subscription.table.as_ref().and_then(|of| self.table_keys.get(&of.table));
                keys.extend(key.filter(|key| !keys.contains(key)).cloned());
            }
        }
        if numbered.is_empty() {
            // No `.from` in the program matches.
            let is_known = |event: &Arc<str>| !self.subscriptions.is_empty() || self.input(event).is_some();
            let of_topic = topic.and_then(|topic| last_part(topic, TopicSyntax::Mqtt)).filter(is_known);
            let event = of_topic.or_else(|| self.untyped.clone());
            forms.push(self.form(&MessageForm::default(), event, topic, retained));
        }
        for place in 0..forms.len() {
            let disposition = |known: &KnownEvent| disposition(&forms, place, known, &wanted);
            forms[place].dispositions = self.known.iter().map(disposition).collect();
            forms[place].unknown_disposition = if place == 0 { Disposition::Accepted } else { Disposition::Elsewhere };
            let own: Vec<&KnownEvent> =
                self.known.iter().filter(|known| forms[place].reads_event(&known.event)).collect();
            let declared = own.iter().flat_map(|known| &known.declared);
            let has_fixed_type = forms[place].codec.as_ref().is_some_and(|of| !of.codec.info.names_event_type);
            forms[place].untyped.type_is_field = has_fixed_type
                || forms[place].has_table && topic.is_some()
                || declared.clone().any(|name| &**name == "type");
            forms[place].declared_times = declared.filter(|name| TIME_NAMES.contains(&&***name)).cloned().collect();
        }
        TopicReading(forms.into())
    }

    /// Returns the event types that a subscription assigns to an untyped message.
    fn untyped_events(
        &self,
        of: &Subscription,
        wanted: &[Numbered<'_>],
        topic: Option<&Arc<str>>,
    ) -> Vec<Option<Arc<str>>> {
        let Some(topic) = topic else { return vec![self.only_event(wanted)] };
        let of_topic = last_part(topic, of.topic.as_ref().map(|pattern| pattern.syntax()).unwrap_or_default());
        match of.untyped {
            UntypedMessage::OnlyEvent => vec![self.only_event(wanted)],
            UntypedMessage::LastPart => vec![of_topic],
            UntypedMessage::OwnEvent => {
                // Streams that read the topic-derived type from any source still receive the message.
                let named = of.topic.as_ref().is_some_and(|pattern| pattern.names().next().is_some());
                let is_read = |event: &Arc<str>| {
                    let known = self.known.iter().find(|known| known.event == *event);
                    *event != of.event && known.is_some_and(|known| known.is_read && !known.subscribed_only)
                };
                let derived = of_topic.filter(|event| !named && is_read(event));
                std::iter::once(Some(of.event.clone())).chain(derived.map(Some)).collect()
            }
        }
    }

    /// Returns the event type that these subscriptions share, or else the only one that the program reads.
    fn only_event(&self, wanted: &[Numbered<'_>]) -> Option<Arc<str>> {
        let mut events = wanted.iter().map(|(_, of)| &of.event);
        let first = events.next();
        first.filter(|first| events.all(|event| event == *first)).or(self.untyped.as_ref()).cloned()
    }

    fn form(
        &self,
        form: &MessageForm,
        event: Option<Arc<str>>,
        topic: Option<&Arc<str>>,
        retained: bool,
    ) -> FormReading {
        FormReading {
            topic: topic.cloned(),
            path: None,
            path_patterns: Vec::new(),
            retained,
            is_from_source: true,
            form: form.clone(),
            codec: match &form.format {
                MessageFormat::Codec(used) => {
                    self.codecs.iter().find(|(of, _)| shares(of, used)).map(|of| of.1.clone())
                }
                _ => None,
            },
            by_arrival: false,
            decimal_mark: None,
            declared_cells: self.declared_cells.clone(),
            untyped: UntypedRecord { input: self.untyped_record(event.as_ref()), type_is_field: false },
            declared_times: Vec::new(),
            fields: String::new(),
            field_values: Vec::new(),
            has_table: false,
            table_keys: Vec::new(),
            subscriptions: Vec::new(),
            replaced_subscriptions: None,
            events: event.iter().cloned().collect(),
            untyped_event: event,
            dispositions: Box::default(),
            unknown_disposition: Disposition::Accepted,
            known: self.known.clone(),
        }
    }

    fn untyped_record(&self, event: Option<&Arc<str>>) -> Option<InputIndex> {
        event.map(|event| self.input(event))
    }

    fn input(&self, event: &str) -> InputIndex {
        self.known.iter().position(|known| *known.event == *event).map(|place| place as u32)
    }
}

impl FormReading {
    fn add(&mut self, number: u32, subscription: &Subscription, topic: Option<&Arc<str>>) {
        self.subscriptions.push(number);
        self.subscriptions.extend(subscription.history_of);
        self.has_table |= subscription.table.is_some();
        self.by_arrival |= subscription.by_arrival;
        self.decimal_mark = self.decimal_mark.or(decimal_mark(subscription));
        if !self.events.contains(&subscription.event) {
            self.events.push(subscription.event.clone());
        }
        let (Some(pattern), Some(topic)) = (&subscription.topic, topic) else { return };
        for (name, value) in pattern.fields(topic) {
            self.add_field(name, &pattern.unescape(value));
        }
    }

    /// Adds a field to every record, unless it has been added before.
    fn add_field(&mut self, name: Arc<str>, value: &str) {
        if self.field_values.iter().all(|(known, _)| *known != name) {
            self.fields.push_str(if self.fields.is_empty() { "" } else { "," });
            write_json_string(&mut self.fields, &name);
            self.fields.push(':');
            write_json_string(&mut self.fields, value);
            self.field_values.push((name, value.into()));
        }
    }
}

/// Returns the disposition of a known event type.
fn disposition(forms: &[FormReading], place: usize, known: &KnownEvent, wanted: &[Numbered<'_>]) -> Disposition {
    let stands_on = |form: &FormReading| form.reads_event(&known.event);
    let elsewhere = if forms.iter().any(stands_on) { !stands_on(&forms[place]) } else { place > 0 };
    let is_subscribed = || wanted.iter().any(|(_, of)| of.event == known.event);
    if elsewhere {
        Disposition::Elsewhere
    } else if known.subscribed_only && !is_subscribed() {
        Disposition::Unread
    } else {
        Disposition::Accepted
    }
}

/// A stateful codec has one decoder, because a checkpoint has one state for it.
fn shares(one: &CodecUse, other: &CodecUse) -> bool {
    if one.is_stateful { one.name == other.name } else { one == other }
}

fn active_codecs(plan: &Plan) -> Vec<(CodecUse, ActiveCodec)> {
    let mut uses: Vec<CodecUse> = Vec::new();
    for subscription in &plan.subscriptions {
        let MessageFormat::Codec(used) = &subscription.form.format else { continue };
        match uses.iter_mut().find(|known| shares(known, used)) {
            Some(known) => known.rebirth |= used.rebirth,
            None => uses.push(used.clone()),
        }
    }
    let active = |settings: CodecUse| {
        let codec = codec::named(&settings.name);
        let decoder = (codec.decoder)(&settings);
        (settings, ActiveCodec { codec, decoder })
    };
    uses.into_iter().map(active).collect()
}

fn path_pattern(plan: &Plan, subscription: &Subscription) -> Option<PathPattern> {
    let pattern = PathPattern::new(&subscription.file_path(&plan.connectors)?)?;
    let inputs = plan.inputs.iter().filter(|input| input.event == subscription.event);
    let reads_topic = inputs.flat_map(|input| &input.properties).any(|(_, of)| *of == MessageProperty::Topic);
    (reads_topic || pattern.has_fields()).then_some(pattern)
}

fn decimal_mark(of: &Subscription) -> Option<DecimalMark> {
    of.decimal.map(|mark| if mark == ',' { DecimalMark::Comma } else { DecimalMark::Point })
}

/// The `fields:` of a `.from`.
fn csv_fields(of: &Subscription) -> &[Arc<str>] {
    match &of.form.format {
        MessageFormat::Csv(fields) => fields,
        _ => &of.columns,
    }
}

/// The fields of each event that a plan reads.
fn wanted_columns(plan: &Plan) -> Vec<Vec<Arc<str>>> {
    let is_read = |id: u32| plan.nodes.iter().any(|node| node.op == Op::Input(id));
    let fields = |input: &Input| {
        let columns = plan.layouts[input.layout as usize].columns.iter();
        columns.filter(|column| !column.hidden).map(|column| column.name.clone()).collect()
    };
    (0..).zip(&plan.inputs).filter(|(id, _)| is_read(*id)).map(|(_, input)| fields(input)).collect()
}

/// Derives an event type from the last topic level, unless that is empty.
fn last_part(topic: &str, syntax: TopicSyntax) -> Option<Arc<str>> {
    topic.rsplit(syntax.marks().0).next().filter(|part| !part.is_empty()).map(Arc::from)
}
