//! External input: the messages that a `.from` reads and the event types that they are decoded into.

use super::{Connector, Expr, LayoutId, Node, NodeId, Op, Plan, TableSubscription};
use crate::codec::CodecUse;
use crate::path_pattern::field_names;
use crate::topic::TopicPattern;
use crate::value::written_time::TimeNotation;
use crate::value::{Type, Value};
use rarog_connector_kinds::file::FILE;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// `.from(C, …)` on an event type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    /// Index into [`Plan::connectors`](super::Plan::connectors).
    pub connector: u32,
    /// The event type that the `.from` applies to.
    pub event: Arc<str>,
    /// Constant parameters for the connector.
    pub params: Vec<(Arc<str>, Value)>,
    /// `timestamp:`
    pub time_field: Option<Arc<str>>,
    /// `timestamp:` with an expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub computed_time: Option<ComputedTime>,
    /// `timestamp: null`
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_arrival: bool,
    /// `time_unit:`, `time_zone:`, `time_format:`
    #[serde(default)]
    pub times: TimeNotation,
    /// The `.watermark(idle:)` of the enclosing stream in ns. `None` selects the default.
    pub idle: Option<i64>,
    /// The topics or path to read. `None` reads everything that the connector delivers.
    #[serde(default)]
    pub topic: Option<TopicPattern>,
    /// The event type of messages that specify none. Older plans lack this field and always took the type from the
    /// topic.
    #[serde(default = "last_part")]
    pub untyped: UntypedMessage,
    /// Whether retained messages are skipped.
    #[serde(default)]
    pub without_retained: bool,
    /// How messages are decoded into records.
    #[serde(default)]
    pub form: MessageForm,
    /// `fields:` of a file or standard input: the column names of CSV without a header.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<Arc<str>>,
    /// `decimal:`, the decimal mark of CSV.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decimal: Option<char>,
    /// `multiline:`, the regular expression for the first line of a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multiline: Option<Arc<str>>,
    /// `multiline_timeout:`, in ns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub multiline_timeout: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeated_hour: Option<RepeatedHour>,
    /// Whether `on_disconnect:` is `"gap"`, if it is given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnect_is_gap: Option<bool>,
    /// `partitioned_by:`, a field each of whose values is in only one partition or topic filter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitioned_by: Option<Arc<str>>,
    /// Set if the `.from` belongs to a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<TableSubscription>,
    /// `history:`, as an index into the connectors.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<u32>,
    /// Set if it reads the history of the subscription with this index; see [`Plan::with_history_subscriptions`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_of: Option<u32>,
}

impl Plan {
    pub fn has_history(&self) -> bool {
        self.subscriptions.iter().any(|of| of.history.or(of.history_of).is_some())
    }

    /// Returns the plan of a live run, in which each `history:` is a further subscription.
    pub fn with_history_subscriptions(&self) -> Plan {
        let mut plan = self.clone();
        for (number, live) in (0..).zip(&self.subscriptions) {
            let Some(connector) = plan.subscriptions[number as usize].history.take() else { continue };
            for input in plan.inputs.iter_mut().filter(|input| input.subscriptions.contains(&number)) {
                input.subscriptions.push(plan.subscriptions.len() as u32);
            }
            let Subscription { event, time_field, computed_time, times, .. } = live.clone();
            plan.subscriptions.push(Subscription {
                connector,
                event,
                time_field,
                computed_time,
                times,
                untyped: UntypedMessage::OnlyEvent,
                history_of: Some(number),
                ..Subscription::default()
            });
        }
        plan
    }
}

impl Subscription {
    /// Returns the `path:` if it is a stream that reads files.
    pub fn file_path(&self, connectors: &[Connector]) -> Option<Arc<str>> {
        connectors.get(self.connector as usize).filter(|_| self.table.is_none())?.file_path(&self.params)
    }

    /// Returns the names of the fields that it captures from topics and paths.
    pub fn captured_fields(&self, connectors: &[Connector]) -> Vec<Arc<str>> {
        let path = self.file_path(connectors).unwrap_or_default();
        self.topic.iter().flat_map(TopicPattern::names).cloned().chain(field_names(&path)).collect()
    }
}

impl Connector {
    /// Returns the `path:` of a `file` connector, which the parameters of a `.from` override.
    pub fn file_path(&self, params: &[(Arc<str>, Value)]) -> Option<Arc<str>> {
        match params.iter().chain(&self.params).find(|(name, _)| &**name == "path") {
            Some((_, Value::Str(path))) if *self.kind == *FILE.name => Some(path.clone()),
            _ => None,
        }
    }
}

/// An event time that is computed from the fields of a record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ComputedTime {
    /// The fields that `value` reads as columns.
    pub fields: Vec<Arc<str>>,
    /// A timestamp, or a string or number to parse as one.
    pub value: Expr,
}

fn last_part() -> UntypedMessage {
    UntypedMessage::LastPart
}

/// How to determine the event type of a message that specifies none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UntypedMessage {
    /// The event type of the `.from`, unless another `.from` reads the same messages; then
    /// [`Plan::untyped_event`](super::Plan::untyped_event).
    #[default]
    OnlyEvent,
    /// The event type of the `.from`.
    OwnEvent,
    /// The last level of the message's topic.
    LastPart,
}

/// How messages are decoded into records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MessageForm {
    pub format: MessageFormat,
    /// The array whose elements each become a record.
    pub each: Option<Arc<str>>,
}

/// The format of a message payload.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MessageFormat {
    /// JSON objects.
    #[default]
    Json,
    /// A single value, stored in the field `value`.
    Text,
    /// Delimited values for these fields. If the list is empty, the first line is a header.
    Csv(Vec<Arc<str>>),
    /// Raw bytes, stored hex-encoded in the field `value`.
    Hex,
    Codec(CodecUse),
}

/// An external event type that is read or declared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Input {
    /// Type name on the wire.
    pub event: Arc<str>,
    /// All declared fields in order: inherited fields first, fields from topic levels last. `None` if the type is
    /// undeclared.
    pub declared: Option<Vec<(Arc<str>, Type)>>,
    /// The field of `.from(timestamp:)`, else the first one declared `timestamp`.
    pub time_field: Option<Arc<str>>,
    /// `timestamp:` with an expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub computed_time: Option<ComputedTime>,
    /// Whether a `.from` has `timestamp: null`, so that no field holds the event time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_arrival: bool,
    /// The format of the event time and of fields declared `timestamp`.
    #[serde(default)]
    pub times: TimeNotation,
    /// The columns that are read.
    pub layout: LayoutId,
    /// Columns that hold metadata of the record's message.
    #[serde(default)]
    pub properties: Vec<(u32, MessageProperty)>,
    /// Accessed members of undeclared fields, as (column, member name).
    #[serde(default)]
    pub members: Vec<(u32, Arc<str>)>,
    /// Whether the original record is needed: by `.to` or an output without `emit`, by `distinct()`, or by an alias
    /// used as a value.
    pub whole: bool,
    /// The `.from` subscriptions for this type. If empty, it is read from every source.
    pub subscriptions: Vec<u32>,
    /// Whether every stream that reads this type has a `.from`, so that records from other sources are unused.
    #[serde(default)]
    pub subscribed_only: bool,
    /// Whether only tables read this type.
    #[serde(default)]
    pub tables_only: bool,
    /// See [`command_inputs`](super::command_inputs).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub commands_only: bool,
}

/// Metadata of the message that a record came from. Null for records that did not come from a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageProperty {
    Topic,
    /// Whether it was a retained message.
    Retained,
    /// Whether the message matches this subscription.
    Subscribed(u32),
    Key,
    Header(Arc<str>),
    Partition,
    Offset,
    BrokerTime,
    /// The bytes of the key as hexadecimal digits.
    KeyHex,
    /// Whether the record has this field with the value null, rather than lacking it.
    SentNull(Arc<str>),
}

impl MessageProperty {
    /// The functions without arguments that read a property.
    pub const FUNCTIONS: [(&str, MessageProperty); 7] = [
        ("topic", MessageProperty::Topic),
        ("retained", MessageProperty::Retained),
        ("key", MessageProperty::Key),
        ("key_hex", MessageProperty::KeyHex),
        ("partition", MessageProperty::Partition),
        ("offset", MessageProperty::Offset),
        ("broker_time", MessageProperty::BrokerTime),
    ];

    pub fn of_function(name: &str) -> Option<MessageProperty> {
        Self::FUNCTIONS.into_iter().find_map(|(known, property)| (known == name).then_some(property))
    }

    /// Returns whether a function of this name reads a property.
    pub fn is_function(name: &str) -> bool {
        name == "header" || Self::of_function(name).is_some()
    }
}

/// `repeated_hour:`, which resolves a local time that occurs twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepeatedHour {
    /// Always the first occurrence.
    First,
    /// The second occurrence if the first precedes the previous record.
    InOrder,
    /// The second occurrence if the first precedes or equals the time of the previous record.
    Unique,
}

impl Subscription {
    /// Returns whether a record's time can depend on that of the previous one.
    pub fn needs_file_order(&self) -> bool {
        self.repeated_hour.is_some_and(|rule| rule != RepeatedHour::First)
    }
}

impl Plan {
    /// Returns the `time_zone:` of the program's sources, if they specify exactly one.
    pub fn time_zone(&self) -> Option<&Arc<str>> {
        let mut zones = self.inputs.iter().filter_map(|input| input.times.zone.as_ref());
        zones.next().filter(|first| zones.all(|zone| zone == *first))
    }

    /// Returns the subscriptions whose messages `node` passes, if it is the filter after a `.from`.
    pub fn kept_subscriptions(&self, node: &Node) -> Option<Vec<&Subscription>> {
        match &node.op {
            Op::Filter(condition) => self.tested_subscriptions(*node.inputs.first()?, condition),
            _ => None,
        }
    }

    /// Returns the subscriptions that a condition tests for, or `None` if it tests anything else.
    fn tested_subscriptions(&self, input: NodeId, condition: &Expr) -> Option<Vec<&Subscription>> {
        match condition {
            Expr::Or(a, b) => {
                Some([self.tested_subscriptions(input, a)?, self.tested_subscriptions(input, b)?].concat())
            }
            Expr::Coalesce(column, _) => {
                let Expr::Column(column) = &**column else { return None };
                Some(vec![self.subscription_of(input, *column)?])
            }
            _ => None,
        }
    }

    /// Returns the subscription that a column of a node's records refers to, if any.
    pub fn subscription_of(&self, node: NodeId, column: u32) -> Option<&Subscription> {
        let layout = self.nodes[node as usize].layout;
        let inputs = self.inputs.iter().filter(|input| input.layout == layout);
        inputs.flat_map(|input| &input.properties).find_map(|(index, property)| match property {
            MessageProperty::Subscribed(number) if *index == column => self.subscriptions.get(*number as usize),
            _ => None,
        })
    }
}
