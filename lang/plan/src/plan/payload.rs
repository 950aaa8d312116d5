//! How `.to` and `.alert` turn a record into a payload.

use super::{Expr, Node, NodeId, Op, Plan};
use crate::codec::{CodecUse, Measurement};
use crate::value::Type;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The payload and headers of an output. Expressions are evaluated on the node's layout.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Payload {
    /// The value to send instead of the record.
    pub body: Option<Expr>,
    /// With `None`, records, maps and arrays are JSON, and other values are text.
    pub format: Option<PayloadFormat>,
    pub headers: Vec<(Arc<str>, Expr)>,
    /// The key of a Kafka record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Expr>,
    /// The fields that hold the stream's partition key. Only outputs with equal keys must arrive in order.
    pub order_key: Vec<Arc<str>>,
    /// Set if the destination is a database table, or has a schema registry.
    pub row: Option<RowShape>,
}

/// The schema of the rows that a `.to` writes to a database table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RowShape {
    /// The known fields. Records can have others.
    pub fields: Vec<(Arc<str>, Type)>,
    /// The `key:` of the `.to`, or that of the table whose changes these are.
    pub key: Vec<Arc<str>>,
    /// Whether the records are changes, with rows in `before` and `after`.
    pub is_changes: bool,
}

/// The `format:` of a `.to`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum PayloadFormat {
    Json,
    /// The field `value`, or the only field.
    Text,
    /// One row. Outputs to the same `file` share its columns and header.
    Csv {
        file: Option<Arc<str>>,
    },
    Codec(CodecUse),
    Prometheus(Series),
    /// One row of a batch. It is for a database, so its strings are not escaped for spreadsheets.
    CsvRow,
}

/// How the fields of a record become Prometheus series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Series {
    pub measurement: Option<Measurement>,
    /// In the order of their label names.
    pub tags: Vec<Arc<str>>,
    /// The fields that are known not to be numbers, which the checker has reported.
    pub unwritten: Vec<Arc<str>>,
}

impl Series {
    pub fn constant_measurement(&self) -> Option<&str> {
        if let Some(Measurement::Constant(name)) = &self.measurement { Some(name) } else { None }
    }

    /// The field that holds the measurement, unless that is constant.
    pub fn measurement_field(&self) -> &str {
        if let Some(Measurement::Field(name)) = &self.measurement { name } else { "measurement" }
    }

    /// Returns whether a field is a series if it holds a number or a boolean.
    pub fn is_value(&self, field: &str) -> bool {
        let is_measurement = self.constant_measurement().is_none() && field == self.measurement_field();
        !is_measurement && field != "_revision" && self.tags.iter().all(|tag| **tag != *field)
    }

    /// Returns whether a field has one of the usual names of the event time.
    pub fn is_time(field: &str) -> bool {
        matches!(field, "timestamp" | "@timestamp")
    }

    pub fn label_name(field: &str) -> String {
        valid_name(field, '_')
    }

    pub fn metric_name(measurement: &str, field: &str) -> String {
        if measurement.is_empty() { valid_name(field, ':') } else { valid_name(&format!("{measurement}_{field}"), ':') }
    }
}

/// Replaces all but ASCII letters, digits and `symbol` by underscores. A name cannot begin with a digit.
fn valid_name(name: &str, symbol: char) -> String {
    let prefix = name.chars().next().is_none_or(|first| first.is_ascii_digit()).then_some('_');
    let chars = name.chars().map(|char| if char.is_ascii_alphanumeric() || char == symbol { char } else { '_' });
    prefix.into_iter().chain(chars).collect()
}

impl Payload {
    /// Returns whether it is anything other than the record as JSON.
    pub fn is_custom(&self) -> bool {
        self.body.is_some() || !matches!(self.format, None | Some(PayloadFormat::Json))
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Payload::default()
    }
}

/// Returns the `.emit` whose results also show the payload of a `.to` that reads `node`, if there is one.
pub fn emit_before(nodes: &[Node], mut node: NodeId) -> Option<NodeId> {
    loop {
        match &nodes[node as usize].op {
            Op::Emit => return Some(node),
            Op::Send { payload, .. } if !payload.is_custom() => {}
            Op::Alert { .. } | Op::Print(_) | Op::Log { .. } => {}
            _ => return None,
        }
        node = *nodes[node as usize].inputs.first()?;
    }
}

impl Op {
    /// Returns the payload of a `.to` or `.alert`.
    pub fn payload(&self) -> Option<&Payload> {
        match self {
            Op::Send { payload, .. } | Op::Alert { payload, .. } => Some(payload),
            _ => None,
        }
    }
}

impl Plan {
    /// Returns, for each node, the custom payload that is shown with its results.
    pub fn shown_payloads(&self) -> Vec<Option<&Payload>> {
        let mut shown = vec![None; self.nodes.len()];
        for (id, node) in (0..).zip(&self.nodes) {
            if let Op::Send { payload, output, .. } = &node.op
                && payload.is_custom()
                && let Some(result) = if *output { Some(id) } else { emit_before(&self.nodes, node.inputs[0]) }
            {
                shown[result as usize] = Some(&**payload);
            }
        }
        shown
    }
}
