//! What comes in from outside: the messages that a `.from` reads, and the event types that they become.

use super::{Expr, LayoutId, Node, NodeId, Op, Plan, TableSubscription};
use crate::eval::written_time::TimeNotation;
use crate::topic::TopicPattern;
use crate::value::{Type, Value};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// `.from(C, …)` on an event type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Subscription {
    /// Index into [`Plan::connectors`](super::Plan::connectors).
    pub connector: u32,
    /// The event type it stands on.
    pub event: Arc<str>,
    /// Constant parameters for the connector.
    pub params: Vec<(Arc<str>, Value)>,
    /// `timestamp:`
    pub time_field: Option<Arc<str>>,
    /// `time_unit:`, `time_zone:`, `time_format:`
    #[serde(default)]
    pub times: TimeNotation,
    /// `.watermark(idle:)` of the stream it stands on, ns; `None`: the default.
    pub idle: Option<i64>,
    /// The topics, or the path, that it reads; `None`: all that comes by the connector.
    #[serde(default)]
    pub topic: Option<TopicPattern>,
    /// What a message is that says no type. Plans that do not say it are of a time when its topic always told it.
    #[serde(default = "last_part")]
    pub untyped: UntypedMessage,
    /// Does it leave out what the broker had kept?
    #[serde(default)]
    pub without_retained: bool,
    /// How its messages become records.
    #[serde(default)]
    pub form: MessageForm,
    /// If it stands in a table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<TableSubscription>,
}

fn last_part() -> UntypedMessage {
    UntypedMessage::LastPart
}

/// What a message is that says no type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum UntypedMessage {
    /// The event type that the `.from` stands on, if no other `.from` reads the same; else [`Plan::untyped_event`](super::Plan::untyped_event).
    #[default]
    OnlyEvent,
    /// The event type that the `.from` stands on.
    OwnEvent,
    /// What the last part of its topic says.
    LastPart,
}

/// How messages become records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MessageForm {
    /// What is in them.
    pub format: MessageFormat,
    /// The array of which each element is a record.
    pub each: Option<Arc<str>>,
}

/// What is in a message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MessageFormat {
    /// JSON objects.
    #[default]
    Json,
    /// One value: the field `value`.
    Text,
    /// Values between delimiters, for these fields; none: the first line names them.
    Csv(Vec<Arc<str>>),
    /// Bytes: the field `value`, in hexadecimal digits.
    Hex,
}

/// An event type that is read from outside, or declared.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Input {
    /// Type name on the wire.
    pub event: Arc<str>,
    /// All declared fields in order, parents' first, and behind them the parts of topics; `None`: not declared.
    pub declared: Option<Vec<(Arc<str>, Type)>>,
    /// The field of `.from(timestamp:)`, else the first one declared `timestamp`.
    pub time_field: Option<Arc<str>>,
    /// How its times are written: the event time, and fields declared `timestamp`.
    #[serde(default)]
    pub times: TimeNotation,
    /// The columns that are read.
    pub layout: LayoutId,
    /// Columns that tell something of the message that a record came in.
    #[serde(default)]
    pub properties: Vec<(u32, MessageProperty)>,
    /// Members that are read of undeclared fields: the column, and the member's name.
    #[serde(default)]
    pub members: Vec<(u32, Arc<str>)>,
    /// Does anything need the record as it came (`.to` or an output without emit, `distinct()`, an alias as a value)?
    pub whole: bool,
    /// The `.from` subscriptions that name this type; empty: it comes from every source.
    pub subscriptions: Vec<u32>,
    /// Has every stream that reads it a `.from`, so that nobody reads what comes by other ways?
    #[serde(default)]
    pub subscribed_only: bool,
    /// Do tables read it, and nothing else?
    #[serde(default)]
    pub tables_only: bool,
}

/// What is known of the message that a record came in. Without a message all of it is null.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MessageProperty {
    Topic,
    /// Had the broker kept it?
    Retained,
    /// Does this subscription read it?
    Subscribed(u32),
}

impl Plan {
    /// The subscriptions whose messages a node keeps, if it is the filter behind a `.from`.
    pub fn kept_subscriptions(&self, node: &Node) -> Option<Vec<&Subscription>> {
        match &node.op {
            Op::Filter(condition) => self.asked_for(*node.inputs.first()?, condition),
            _ => None,
        }
    }

    /// The subscriptions that a condition asks for, if it asks for nothing else.
    fn asked_for(&self, input: NodeId, condition: &Expr) -> Option<Vec<&Subscription>> {
        match condition {
            Expr::Or(a, b) => Some([self.asked_for(input, a)?, self.asked_for(input, b)?].concat()),
            Expr::Coalesce(column, _) => {
                let Expr::Column(column) = &**column else { return None };
                Some(vec![self.subscription_of(input, *column)?])
            }
            _ => None,
        }
    }

    /// The subscription that a column of a node's records is about, if it is about one.
    pub fn subscription_of(&self, node: NodeId, column: u32) -> Option<&Subscription> {
        let layout = self.nodes[node as usize].layout;
        let of_layout = self.inputs.iter().filter(|input| input.layout == layout);
        of_layout.flat_map(|input| &input.properties).find_map(|(place, property)| match property {
            MessageProperty::Subscribed(number) if *place == column => self.subscriptions.get(*number as usize),
            _ => None,
        })
    }
}
