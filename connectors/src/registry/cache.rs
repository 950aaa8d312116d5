//! Caches the schemas that a source's payloads reference. Each payload is decoded with its writer schema.

use super::{CompiledSchema, RegisteredSchema, RegistryConfig, encoded};
use crate::message::Message;
use crate::probe::{ProbeStep, StepFailure};
use crate::schema::SchemaFormat;
use parking_lot::Mutex;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const CACHE_LIMIT: usize = 10_000;
/// How long a schema that cannot be used is not fetched again. The registry may be importing it.
const FAILURE_TTL: Duration = Duration::from_secs(5);
/// A topic's keys are taken for plain binary once this many of their apparent ids are unknown, and none is known.
const PLAIN_KEY_EVIDENCE: usize = 3;
/// The record headers that name the schema of a value and a key, in place of a prefix.
pub(crate) const SCHEMA_HEADERS: [&str; 2] = ["__value_schema_id", "__key_schema_id"];

#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum SchemaId {
    Number(u32),
    Guid(u128),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(number) => number.fmt(f),
            SchemaId::Guid(guid) => {
                let hex = format!("{guid:032x}");
                write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
            }
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct SchemaUse {
    id: SchemaId,
    /// Its subject selects the registry's context. For a value, its latest schema supplies defaults and aliases.
    topic: Arc<str>,
    is_key: bool,
}

/// What the registry has answered about the apparent schema ids in a topic's keys.
#[derive(Default)]
struct KeyEvidence {
    has_known: bool,
    unknown: BTreeSet<SchemaId>,
}

pub(crate) struct SchemaCache {
    registry: RegistryConfig,
    known: Mutex<HashMap<SchemaUse, (CompiledSchema, Instant)>>,
    wanted: Mutex<BTreeSet<SchemaUse>>,
    keys: Mutex<HashMap<Arc<str>, KeyEvidence>>,
    /// Notified when a schema needs to be fetched.
    demand: Arc<Notify>,
}

/// Splits a framed payload into its schema id and its body. Ids are positive 32-bit integers.
fn unframe(payload: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, body) = payload.strip_prefix(&[0])?.split_first_chunk()?;
    (i32::from_be_bytes(*id) > 0).then_some((SchemaId::Number(u32::from_be_bytes(*id)), body))
}

/// Returns the schema id and the body of a value or key. A header can also hold Protobuf's message indexes, which
/// otherwise begin the body.
fn schema_and_body<'m>(message: &'m Message, is_key: bool) -> Option<(SchemaId, Cow<'m, [u8]>)> {
    let bytes = if is_key { message.key.as_deref()? } else { (!message.is_tombstone).then_some(&*message.payload)? };
    let header = message.headers.iter().rfind(|(name, _)| **name == *SCHEMA_HEADERS[usize::from(is_key)]);
    let of_header = header.and_then(|(_, value)| match value.strip_prefix(&[1]) {
        Some(rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(u128::from_be_bytes(*guid)), rest)),
        None => unframe(value),
    });
    match of_header {
        Some((id, indexes)) => Some((id, [indexes, bytes].concat().into())),
        None => unframe(bytes).map(|(id, body)| (id, body.into())),
    }
}

/// Unwraps a key that is not a record: it is a JSON value, alone or as the only member `value`.
fn plain_key(json: Vec<u8>) -> Vec<u8> {
    let value = serde_json::from_slice::<Value>(&json).unwrap_or_default();
    match value
        .as_object()
        .filter(|members| members.len() == 1)
        .and_then(|members| members.get("value"))
        .unwrap_or(&value)
    {
        Value::String(text) => text.clone().into_bytes(),
        Value::Number(number) => number.to_string().into_bytes(),
        _ => json,
    }
}

impl SchemaCache {
    pub fn new(registry: RegistryConfig, demand: Arc<Notify>) -> SchemaCache {
        SchemaCache { registry, known: Mutex::default(), wanted: Mutex::default(), keys: Mutex::default(), demand }
    }

    /// Converts a framed payload to JSON, and with `reads_key` a framed key. Returns `false`, and changes nothing, while
    /// a schema has yet to be fetched.
    pub fn transcode(&self, message: &mut Message, reads_key: bool) -> bool {
        let converted = [false, true].map(|is_key| {
            let (id, body) = schema_and_body(message, is_key)?;
            let is_wanted = !is_key || reads_key && !self.has_plain_keys(&message.topic);
            is_wanted.then(|| self.convert(SchemaUse { id, topic: message.topic.clone(), is_key }, &body))
        });
        if converted.iter().any(|of| matches!(of, Some(None))) {
            return false;
        }
        let [payload, key] = converted.map(Option::flatten);
        match payload {
            Some(Ok(json)) => message.payload = json.into(),
            Some(Err(reason)) => message.rejection = Some(reason.into()),
            None => {}
        }
        // Binary keys can start with a zero byte by chance, so one that cannot be decoded stays as it is.
        if let Some(Ok(json)) = key {
            message.key = Some(plain_key(json).into());
        }
        true
    }

    fn has_plain_keys(&self, topic: &str) -> bool {
        self.keys.lock().get(topic).is_some_and(|keys| !keys.has_known && keys.unknown.len() >= PLAIN_KEY_EVIDENCE)
    }

    fn convert(&self, used: SchemaUse, body: &[u8]) -> Option<Result<Vec<u8>, String>> {
        let id = used.id;
        let known = self.known.lock().get(&used).cloned();
        let Some((schema, _)) = known.filter(|(schema, at)| schema.is_ok() || at.elapsed() < FAILURE_TTL) else {
            if self.wanted.lock().insert(used) {
                self.demand.notify_one();
            }
            return None;
        };
        let json = schema.map_err(|reason| reason.to_string()).and_then(|schema| schema.to_json(body, used.is_key));
        Some(json.map_err(|reason| format!("schema {id}: {reason}")))
    }

    pub async fn fetch_wanted(&self) -> Result<(), StepFailure> {
        let wanted = self.wanted.lock().clone();
        if self.known.lock().len() + wanted.len() > CACHE_LIMIT {
            self.known.lock().clear();
        }
        for used in wanted {
            let subject = encoded(&format!("{}-{}", used.topic, if used.is_key { "key" } else { "value" }));
            let mut registered = match used.id {
                SchemaId::Number(id) => self.fetch(&format!("schemas/ids/{id}?subject={subject}")).await,
                SchemaId::Guid(_) => self.fetch(&format!("schemas/guids/{}", used.id)).await,
            };
            // Subjects can also be named after record types, and users may lack the right to read them.
            if let (SchemaId::Number(id), Ok(None) | Err(StepFailure { step: ProbeStep::Rights, .. })) =
                (used.id, &registered)
            {
                registered = self.fetch(&format!("schemas/ids/{id}")).await;
            }
            let registered = registered?;
            if used.is_key {
                let mut keys = self.keys.lock();
                let evidence = keys.entry(used.topic.clone()).or_default();
                evidence.has_known |= registered.is_some();
                evidence.unknown.extend((!evidence.has_known).then_some(used.id));
            }
            let schema = match registered {
                Some(registered) => {
                    let has_latest = !used.is_key && registered.format == SchemaFormat::Avro;
                    let latest = if has_latest { self.registry.latest(&used.topic).await? } else { None };
                    self.registry.compile(registered, latest).await?
                }
                None => Err("the registry does not have it".into()),
            };
            self.known.lock().insert(used.clone(), (schema, Instant::now()));
            self.wanted.lock().remove(&used);
        }
        Ok(())
    }

    async fn fetch(&self, path: &str) -> Result<Option<RegisteredSchema>, StepFailure> {
        self.registry.request(path, None).await
    }
}
