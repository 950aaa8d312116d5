//! Builds the outputs of one `.to` or `.alert`: payload, topic or path, headers and order key.

use super::record_topic::RecordTopic;
use crate::wiring::NodeOutput;
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_connectors::message::{EVENT_TIME_HEADER, Output, OutputMetadata, RefusedOutput, Ticket};
use rarog_dataflow::batch::Rows;
use rarog_dataflow::encode::{AlertText, EncodedPayload, Encoder, PayloadEncoder};
use rarog_dataflow::kernel::Kernel;
use rarog_dataflow::state::snapshot::hash_values;
use rarog_plan::plan::{NodeId, Op, Plan};
use rarog_plan::value::Value;
use rarog_plan::value::text::{to_text, write_json};
use std::sync::Arc;

/// The length of a header value that servers commonly accept.
const HEADER_BYTES: usize = 8000;

pub struct OutputContent {
    pub sending: NodeOutput,
    record: Encoder,
    /// The message of an `.alert` without a body.
    alert: Option<AlertText>,
    /// `None` if the payload is the record as JSON, or the message.
    payload: Option<PayloadEncoder>,
    /// `None` if it is the same for all records.
    topic: Option<RecordTopic>,
    /// Evaluated by one thread at a time: the one that completes chunks.
    headers: Mutex<Vec<(Arc<str>, Kernel)>>,
    key: Option<Mutex<Kernel>>,
    /// The columns of the partition key. Empty if the records no longer have all of it.
    order_key: Vec<usize>,
}

impl OutputContent {
    pub fn new(plan: &Plan, node: NodeId, sending: NodeOutput) -> OutputContent {
        let op = &plan.nodes[node as usize].op;
        let layout = &plan.layouts[plan.nodes[node as usize].layout as usize];
        let payload = op.payload().expect("only .to and .alert send");
        let alert = match op {
            Op::Alert { message, .. } if !payload.is_custom() => Some(AlertText::new(plan, node, message)),
            _ => None,
        };
        let header = |(name, value): &(Arc<str>, _)| {
            (name.clone(), Kernel::compile(value, layout, plan.functions.clone().into()))
        };
        let column = |name: &Arc<str>| layout.columns.iter().rposition(|column| column.name == *name && !column.hidden);
        OutputContent {
            record: Encoder::new(layout),
            alert,
            payload: payload.is_custom().then(|| PayloadEncoder::new(plan, node, payload)),
            topic: (!sending.topic.is_empty())
                .then(|| RecordTopic::new(plan, node, &sending.topic, sending.template_kind)),
            headers: Mutex::new(sending.headers.iter().map(header).collect()),
            key: payload
                .key
                .as_ref()
                .map(|key| Mutex::new(Kernel::compile(key, layout, plan.functions.clone().into()))),
            order_key: payload.order_key.iter().map(column).collect::<Option<_>>().unwrap_or_default(),
            sending,
        }
    }

    /// Returns the output of each row. A refused one holds the record as JSON.
    pub fn outputs(
        &self,
        rows: &Rows,
        tags: Vec<u64>,
        mut id: impl FnMut(usize) -> Arc<str>,
    ) -> Vec<Result<Output, Box<RefusedOutput>>> {
        let alerts = self.alert.as_ref().map(|text| text.bodies(rows));
        let mut topics = self.topic.as_ref().map(|topic| topic.topics(rows).into_iter());
        let mut payloads = self.payload.as_ref().map(|payload| payload.payloads(rows).into_iter());
        let headers: Vec<_> = self.headers.lock().iter_mut().map(|(name, of)| (name.clone(), of.eval(rows))).collect();
        let keys = self.key.as_ref().map(|key| key.lock().eval(rows));
        let has_metadata = payloads.is_some()
            || keys.is_some()
            || !headers.is_empty()
            || !self.order_key.is_empty()
            || self.sending.sends_event_time;
        let mut json = Vec::new();
        let output = |(row, tag): (usize, u64)| {
            json.clear();
            match &alerts {
                Some(alerts) => json.extend_from_slice(&alerts[row]),
                None => self.record.flat(&mut json, rows, row),
            }
            let topic = topics.as_mut().and_then(Iterator::next);
            let payload = payloads.as_mut().and_then(Iterator::next);
            let mut output = Output {
                topic: self.sending.destination.topic.clone(),
                payload: Bytes::new(),
                rarog_id: id(row),
                options: self.sending.destination.options,
                tag,
                metadata: None,
            };
            let complete = || {
                if let Some(topic) = topic {
                    output.topic = topic.map_err(|error| error.to_string())?;
                }
                let payload = payload.transpose().map_err(|error| error.to_string())?;
                if payload.as_ref().is_some_and(|payload| payload.is_null) {
                    output.options = self.sending.null_options;
                }
                if has_metadata {
                    let values = headers.iter().map(|(name, values)| (name, values.get(row)));
                    let key = keys.as_ref().map(|keys| keys.get(row)).filter(|key| *key != Value::Null);
                    let mut headers = header_values(values)?;
                    if self.sending.sends_event_time {
                        headers.push((EVENT_TIME_HEADER.into(), rows.time[row].div_euclid(1_000_000).to_string()));
                    }
                    let metadata = self.metadata(payload.as_ref(), headers, rows, row);
                    output.metadata = Some(Box::new(OutputMetadata { key: key.map(key_bytes), ..metadata }));
                }
                Ok(payload.map(|payload| Bytes::from(payload.bytes)))
            };
            match { complete }() {
                Ok(payload) => {
                    Ok(Output { payload: payload.unwrap_or_else(|| Bytes::copy_from_slice(&json)), ..output })
                }
                Err(reason) => {
                    let output = Output { payload: Bytes::copy_from_slice(&json), ..output };
                    Err(Box::new(RefusedOutput { ticket: Ticket(0), output, reason }))
                }
            }
        };
        tags.into_iter().enumerate().map(output).collect()
    }

    fn metadata(
        &self,
        payload: Option<&EncodedPayload>,
        headers: Vec<(Arc<str>, String)>,
        rows: &Rows,
        row: usize,
    ) -> OutputMetadata {
        let key: Vec<Value> = self.order_key.iter().map(|column| rows.columns[*column].get(row)).collect();
        OutputMetadata {
            content_type: payload.map_or(OutputMetadata::JSON.content_type, |payload| payload.content_type),
            is_binary: payload.is_some_and(EncodedPayload::is_binary),
            is_batchable: payload.is_some_and(|payload| payload.is_batchable),
            is_resent: false,
            headers,
            key: None,
            file_header: self.payload.as_ref().and_then(|payload| payload.file_header().cloned()),
            order_key: if key.is_empty() { 0 } else { hash_values(&key) },
        }
    }
}

/// Maps and arrays are JSON, and other values text.
fn key_bytes(key: Value) -> Bytes {
    if !matches!(key, Value::Map(_) | Value::Array(_)) {
        return to_text(&key).into();
    }
    let mut json = String::new();
    write_json(&mut json, &key);
    json.into()
}

/// Omits null values. A value is never quoted in an error, because it may be a secret.
fn header_values<'n>(values: impl Iterator<Item = (&'n Arc<str>, Value)>) -> Result<Vec<(Arc<str>, String)>, String> {
    let header = |(name, value): (&Arc<str>, Value)| match to_text(&value) {
        text if text.len() > HEADER_BYTES => Err(format!("header {name} exceeds {HEADER_BYTES} bytes")),
        text if text.contains(|char: char| char.is_ascii_control() && char != '\t') => {
            Err(format!("header {name} contains a line break or another control character"))
        }
        text => Ok((name.clone(), text)),
    };
    values.filter(|(_, value)| *value != Value::Null).map(header).collect()
}
