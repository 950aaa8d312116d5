//! Sparkplug B: one record per metric, with aliases and data types resolved from birth messages.
//!
//! ```text
//! spBv1.0/plant/DBIRTH/edge/oven  {name: "Temperature", alias: 1, datatype: Double, value: 180.5}
//! spBv1.0/plant/DDATA/edge/oven   {alias: 1, value: 182.0}  ──>  {…,"name":"Temperature","value":182.0}
//! ```
//! Messages must be decoded once each, in the order of their arrival.

mod nodes;
mod resolve;
mod wire;

pub(super) use nodes::EdgeNodes;

use super::{Codec, CodecState, DecodedPayload, PayloadDecoder, Rejection, Reply, info};
use crate::reason::Reason;
use crate::unpack::decompressed;
use nodes::{Birth, EdgeNode};
use parking_lot::Mutex;
use prost::Message;
use rarog_plan::codec::{CodecInfo, Framing};
use resolve::{MetricScope, Unresolved};
use serde::Deserialize;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use wire::{Metric, MetricValue, Payload, datatype, invalid};

const NAMESPACE: &str = "spBv1.0";
/// The `uuid` of a payload whose `body` is the compressed payload.
const COMPRESSED: &str = "SPBV1.0_COMPRESSED";
/// From this timestamp on (1973), the JSON decoder recognizes a number as milliseconds.
const UNAMBIGUOUS_MS: u64 = 100_000_000_000;

pub(super) static CODEC: Codec = Codec {
    info: CodecInfo {
        is_stateful: true,
        has_times: true,
        parameters: &["rebirth"],
        ..info("sparkplug", Framing::Messages)
    },
    is_detectable: true,
    is_verbatim: false,
    decoder: |settings| Arc::new(SparkplugDecoder { rebirth: settings.rebirth, nodes: Mutex::default() }),
    frame: None,
    encoder: None,
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum MessageKind {
    Birth,
    Data,
    Death,
    /// Sent by a host application, so it is not part of the node's sequence.
    Command,
}

/// `spBv1.0/GROUP/KIND/NODE[/DEVICE]`
struct SparkplugTopic<'t> {
    group: &'t str,
    /// As written, such as `DDATA`.
    kind_name: &'t str,
    kind: MessageKind,
    node: &'t str,
    /// Empty for the node itself.
    device: &'t str,
}

impl SparkplugTopic<'_> {
    fn parse(topic: &str) -> Option<SparkplugTopic<'_>> {
        let mut levels = topic.strip_prefix(NAMESPACE)?.strip_prefix('/')?.split('/');
        let group = levels.next()?;
        let kind_name = levels.next()?;
        let node = levels.next()?;
        let device = levels.next();
        let kind = match kind_name.strip_prefix(if device.is_some() { 'D' } else { 'N' })? {
            "BIRTH" => MessageKind::Birth,
            "DATA" => MessageKind::Data,
            "DEATH" => MessageKind::Death,
            "CMD" => MessageKind::Command,
            _ => return None,
        };
        let topic = SparkplugTopic { group, kind_name, kind, node, device: device.unwrap_or_default() };
        (device != Some("") && levels.next().is_none()).then_some(topic)
    }

    fn is_node_message(&self, kind: MessageKind) -> bool {
        self.kind == kind && self.device.is_empty()
    }
}

#[derive(Debug)]
struct SparkplugDecoder {
    rebirth: bool,
    nodes: Mutex<EdgeNodes>,
}

impl PayloadDecoder for SparkplugDecoder {
    fn decode(&self, bytes: &[u8], topic: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        let name = topic.unwrap_or_default();
        if let Some(host) = name.strip_prefix("spBv1.0/STATE/") {
            return host_state(host, bytes, out);
        }
        let topic = SparkplugTopic::parse(name).ok_or_else(|| {
            Rejection::invalid("Sparkplug B topic", format_args!("expected {NAMESPACE}/GROUP/KIND/NODE[/DEVICE]"))
        })?;
        let payload = payload(bytes)?;
        let id = format!("{}/{}", topic.group, topic.node);
        let mut nodes = self.nodes.lock();
        if topic.kind == MessageKind::Birth {
            nodes.define(&id, topic.device, Birth::of(&payload.metrics)?)?;
        }
        let has_gap = topic.kind != MessageKind::Command && advance(nodes.node(&id)?, &topic, &payload);
        if has_gap {
            out.sequence_gaps += 1;
            out.warnings.push(format!(
                "Sparkplug node {} has a gap in its sequence numbers: messages were lost, or the subscription does not \
                 cover all of its topics; further gaps are counted",
                id.escape_debug()
            ));
        }
        let unknown = write_metrics(nodes.get(&id), &topic, &payload, out)?;
        if self.rebirth && (has_gap || unknown.is_some() && topic.kind == MessageKind::Data) {
            out.replies.push(rebirth_request(&topic));
        }
        out.rejected.extend(unknown);
        Ok(())
    }

    fn save(&self, state: &mut CodecState) {
        state.sparkplug = self.nodes.lock().clone();
    }

    fn restore(&self, state: &CodecState) {
        *self.nodes.lock() = state.sparkplug.clone();
    }
}

fn payload(bytes: &[u8]) -> Result<Payload, Rejection> {
    let mut rest = bytes;
    let payload = Payload::decode(&mut rest).map_err(|error| {
        Rejection::invalid_at("Sparkplug B payload", (bytes.len() - rest.len()).saturating_sub(1), error)
    })?;
    let (Some(COMPRESSED), Some(body)) = (payload.uuid.as_deref(), &payload.body) else { return Ok(payload) };
    let body = decompressed(body).map_err(|detail| Rejection { reason: Reason::TooLarge, detail })?;
    Payload::decode(&*body).map_err(invalid)
}

fn bd_seq(payload: &Payload) -> Option<u64> {
    let mut metrics = payload.metrics.iter().filter_map(|metric| Metric::decode(&**metric).ok());
    match metrics.find(|metric| metric.name == "bdSeq")?.value? {
        MetricValue::Int(number) => Some(number.into()),
        MetricValue::Long(number) => Some(number),
        _ => None,
    }
}

/// Records a message of a node, and returns whether messages are missing before it.
fn advance(node: &mut EdgeNode, topic: &SparkplugTopic<'_>, payload: &Payload) -> bool {
    if topic.is_node_message(MessageKind::Birth) {
        (node.seq, node.bd_seq, node.time) = (None, bd_seq(payload), 0);
    }
    let Some(seq) = payload.seq.filter(|_| !topic.is_node_message(MessageKind::Death)).map(|seq| seq as u8) else {
        return false;
    };
    node.time = node.time.max(payload.timestamp.unwrap_or_default());
    // A subscription that excludes node messages detects a new session only through device births.
    let may_restart = topic.kind == MessageKind::Birth && !node.births.contains_key("");
    // A repeated sequence number is a redelivery.
    node.seq.replace(seq).is_some_and(|last| seq != last.wrapping_add(1) && seq != last && !may_restart)
}

/// Appends a record for each metric. Returns those that need a missing birth, as a payload that can be replayed.
fn write_metrics(
    node: Option<&EdgeNode>,
    topic: &SparkplugTopic<'_>,
    payload: &Payload,
    out: &mut DecodedPayload,
) -> Result<Option<(Rejection, Vec<u8>)>, Rejection> {
    let birth = node.and_then(|node| node.births.get(topic.device));
    let scope = MetricScope {
        birth: birth.map(Arc::as_ref),
        is_unsigned: topic.kind == MessageKind::Death,
        ..MetricScope::default()
    };
    let is_will = topic.is_node_message(MessageKind::Death);
    let session = node.and_then(|node| node.bd_seq).filter(|_| is_will);
    let is_stale = session.is_some_and(|session| bd_seq(payload).is_some_and(|own| own != session));
    // An NDEATH is written when the node connects, so its timestamp can be older than the node's last message.
    let is_current = |time: &u64| *time > 0 && (!is_will || node.is_none_or(|node| *time >= node.time));
    let mut unknown = Vec::new();
    let mut first_unknown = None;
    // A death or birth without metrics is an event, too.
    let is_bare = payload.metrics.is_empty() && matches!(topic.kind, MessageKind::Birth | MessageKind::Death);
    for (index, bytes) in payload.metrics.iter().chain(is_bare.then_some(&Vec::new())).enumerate() {
        let mut metric =
            Metric::decode(&**bytes).map_err(|error| invalid(format_args!("metric {}: {error}", index + 1)))?;
        if matches!(&metric.value, Some(MetricValue::Template(template)) if template.is_definition) {
            continue;
        }
        if metric.name.is_empty() && metric.alias.is_none() && !is_bare {
            return Err(invalid(format_args!("metric {} has neither a name nor an alias", index + 1)));
        }
        let is_historical = metric.is_historical;
        let properties = metric.properties.take();
        let mut times = [metric.timestamp, payload.timestamp];
        if topic.kind == MessageKind::Birth && !is_historical {
            // The value is current, although the metric's timestamp is that of its last change.
            times.reverse();
        }
        let metric = match scope.resolve(metric) {
            Ok(metric) => metric,
            Err(Unresolved::Invalid(rejection)) => return Err(rejection),
            Err(Unresolved::Undefined(what)) => {
                first_unknown.get_or_insert(what);
                unknown.push(bytes.clone());
                continue;
            }
        };
        let name = if is_bare { None } else { Some(&*metric.name) };
        open_record(Some(topic.group), topic.node, topic.device, topic.kind_name, name, out)?;
        metric.write_value(out.key("value"))?;
        if let Some(properties) = properties {
            wire::write_properties(properties, out.key("properties"))?;
        }
        out.key("historical").bool(is_historical);
        out.key("stale").bool(is_stale);
        close_record(times.into_iter().flatten().find(is_current), out)?;
    }
    Ok(first_unknown.map(|what| {
        let detail = format!(
            "no birth message has defined {what} (metrics affected: {}); subscribe to the births, and set \
             rebirth: true to request them",
            unknown.len()
        );
        let payload = Payload { timestamp: payload.timestamp, metrics: unknown, ..Payload::default() };
        (Rejection { reason: Reason::UnknownAlias, detail }, payload.encode_to_vec())
    }))
}

fn open_record(
    group: Option<&str>,
    node: &str,
    device: &str,
    kind: &str,
    name: Option<&str>,
    out: &mut DecodedPayload,
) -> Result<(), Rejection> {
    out.open(b'{')?;
    let device = Some(device).filter(|device| !device.is_empty());
    for (key, text) in
        [("group", group), ("node", Some(node)), ("device", device), ("kind", Some(kind)), ("name", name)]
    {
        match text {
            Some(text) => out.key(key).text(text),
            None => out.key(key).null(),
        }
    }
    Ok(())
}

fn close_record(time_ms: Option<u64>, out: &mut DecodedPayload) -> Result<(), Rejection> {
    match time_ms {
        Some(ms @ UNAMBIGUOUS_MS..) => out.key("timestamp").int(ms),
        Some(ms) => out.key("timestamp").time_text(i128::from(ms) * 1_000_000),
        None => {}
    }
    out.close(b'}')
}

/// The state of a host application. Its timestamp is that of the host's connection, also when it goes offline.
fn host_state(host: &str, payload: &[u8], out: &mut DecodedPayload) -> Result<(), Rejection> {
    #[derive(Deserialize)]
    struct HostState {
        online: bool,
    }
    let state: HostState = serde_json::from_slice(payload).map_err(invalid)?;
    open_record(None, host, "", "STATE", Some("online"), out)?;
    out.key("value").bool(state.online);
    out.key("historical").bool(false);
    out.key("stale").bool(false);
    close_record(None, out)
}

fn rebirth_request(topic: &SparkplugTopic<'_>) -> Reply {
    let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).ok().map(|since| since.as_millis() as u64);
    let metric = Metric {
        name: "Node Control/Rebirth".into(),
        timestamp,
        datatype: datatype::BOOLEAN,
        value: Some(MetricValue::Boolean(true)),
        ..Metric::default()
    };
    let payload = Payload { timestamp, metrics: vec![metric.encode_to_vec()], ..Payload::default() };
    Reply { topic: format!("{NAMESPACE}/{}/NCMD/{}", topic.group, topic.node), payload: payload.encode_to_vec() }
}
