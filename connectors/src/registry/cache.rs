//! Caches the schemas that a source's payloads reference. Each payload is decoded with its writer schema.

use super::{CompiledSchema, RegisteredSchema, RegistryConfig, SchemaFormat};
use crate::message::Message;
use crate::probe::StepFailure;
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use tokio::sync::Notify;

const CACHE_LIMIT: usize = 10_000;

#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct SchemaUse {
    id: u32,
    /// The topic of a value, whose latest schema supplies defaults and aliases. `None` for a key.
    topic: Option<Arc<str>>,
}

pub(crate) struct SchemaCache {
    registry: RegistryConfig,
    known: Mutex<HashMap<SchemaUse, CompiledSchema>>,
    wanted: Mutex<BTreeSet<SchemaUse>>,
    /// Notified when a schema needs to be fetched.
    demand: Arc<Notify>,
}

/// Splits a framed payload into its schema id and its body. Ids start at 1.
fn unframe(payload: &[u8]) -> Option<(u32, &[u8])> {
    let (id, body) = payload.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), body)).filter(|(id, _)| *id > 0)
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
        SchemaCache { registry, known: Mutex::default(), wanted: Mutex::default(), demand }
    }

    /// Converts a framed payload to JSON, and with `reads_key` a framed key. Returns `false`, and changes nothing, while
    /// a schema has yet to be fetched.
    pub fn transcode(&self, message: &mut Message, reads_key: bool) -> bool {
        let key = message.key.as_deref().filter(|_| reads_key);
        let converted = [(Some(&*message.payload), Some(message.topic.clone())), (key, None)].map(|(bytes, topic)| {
            bytes.and_then(unframe).map(|(id, body)| self.convert(SchemaUse { id, topic }, body))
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

    fn convert(&self, used: SchemaUse, body: &[u8]) -> Option<Result<Vec<u8>, String>> {
        let id = used.id;
        let Some(schema) = self.known.lock().get(&used).cloned() else {
            if self.wanted.lock().insert(used) {
                self.demand.notify_one();
            }
            return None;
        };
        let json =
            schema.map_err(|reason| reason.to_string()).and_then(|schema| schema.to_json(body, used.topic.is_none()));
        Some(json.map_err(|reason| format!("schema {id}: {reason}")))
    }

    pub async fn fetch_wanted(&self) -> Result<(), StepFailure> {
        let wanted = self.wanted.lock().clone();
        if self.known.lock().len() + wanted.len() > CACHE_LIMIT {
            self.known.lock().clear();
        }
        for used in wanted {
            let path = format!("schemas/ids/{}", used.id);
            let schema = match self.registry.request::<RegisteredSchema>(&path, None).await? {
                Some(registered) => {
                    let latest = match &used.topic {
                        Some(topic) if registered.format == SchemaFormat::Avro => self.registry.latest(topic).await?,
                        _ => None,
                    };
                    self.registry.compile(registered, latest).await?
                }
                None => Err("the registry does not have it".into()),
            };
            self.known.lock().insert(used.clone(), schema);
            self.wanted.lock().remove(&used);
        }
        Ok(())
    }
}
