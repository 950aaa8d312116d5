//! The schemas with which a sink writes: the latest version of the subject `TOPIC-value` or `TOPIC-key`.

use super::{CompiledSchema, RegisteredSchema, RegistryConfig, subject_path};
use crate::probe::{ProbeStep, StepFailure};
use crate::schema::{OutputShape, SchemaFormat};
use crate::settings::FieldType;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a subject's latest version is used before it is fetched again.
const SUBJECT_TTL: Duration = Duration::from_secs(60);
const SUBJECT_LIMIT: usize = 1000;

/// The schema settings of a `.to`.
#[derive(Debug, Clone, Default)]
pub(crate) struct OutputFraming {
    /// With `None`, the subject decides, and outputs are plain JSON if there is none.
    pub format: Option<SchemaFormat>,
    /// Its fields are those of the Avro schema to register if the subject does not exist.
    pub shape: OutputShape,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", if self == RecordPart::Key { "key" } else { "value" })
    }
}

/// The id of a subject's schema, and the schema.
type SubjectVersion = Option<(u32, CompiledSchema)>;

pub(crate) struct SubjectSchemas {
    registry: RegistryConfig,
    by_topic: HashMap<(Arc<str>, RecordPart), (Instant, SubjectVersion)>,
    /// Why it writes with schemas that it could not fetch again.
    pub outage: Option<String>,
}

/// How current a subject's version has to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// At most this old, unless the registry is unavailable.
    Preferred(Duration),
    Required(Duration),
}

impl SubjectSchemas {
    pub fn new(registry: RegistryConfig) -> SubjectSchemas {
        SubjectSchemas { registry, by_topic: HashMap::new(), outage: None }
    }

    /// Returns the framed payload for JSON, or `None` if it is sent as it is. The inner error makes it a dead letter.
    pub async fn frame(
        &mut self,
        topic: &Arc<str>,
        part: RecordPart,
        framing: &OutputFraming,
        json: &[u8],
    ) -> Result<Result<Option<Vec<u8>>, String>, StepFailure> {
        let write = |version: &SubjectVersion| {
            let Some((id, schema)) = version else { return Ok(None) };
            let mut payload = [&[0], &id.to_be_bytes()[..]].concat();
            let written = schema.clone().map_err(|reason| reason.to_string()).and_then(|of| {
                let length = payload.len();
                let written = of.write_body(json, &framing.shape, &mut payload);
                // A key that is a string has no quotes.
                let Some(text) = str::from_utf8(json).ok().filter(|_| written.is_err() && part == RecordPart::Key)
                else {
                    return written;
                };
                payload.truncate(length);
                of.write_body(json!(text).to_string().as_bytes(), &framing.shape, &mut payload).or(written)
            });
            written
                .map(|()| Some(payload))
                .map_err(|reason| format!("schema {id} of {}: {reason}", part.subject(topic)))
        };
        let payload = write(self.version(topic, part, framing, Freshness::Preferred(SUBJECT_TTL)).await?);
        // The schema may have just been extended for these records.
        if payload.is_ok() {
            Ok(payload)
        } else {
            Ok(write(self.version(topic, part, framing, Freshness::Required(SUBJECT_TTL / 60)).await?))
        }
    }

    /// Returns the schema of a topic.
    pub async fn version(
        &mut self,
        topic: &Arc<str>,
        part: RecordPart,
        framing: &OutputFraming,
        freshness: Freshness,
    ) -> Result<&SubjectVersion, StepFailure> {
        let subject = (topic.clone(), part);
        let (Freshness::Preferred(age) | Freshness::Required(age)) = freshness;
        let is_required = freshness == Freshness::Required(age);
        let is_current = |(fetched, _): &(Instant, _)| fetched.elapsed() < age;
        if !self.by_topic.get(&subject).is_some_and(is_current) || is_required && self.outage.is_some() {
            let version = match (self.fetch(topic, part, framing).await, self.by_topic.get(&subject)) {
                (Ok(version), _) => {
                    self.outage = None;
                    version
                }
                (Err(failure), Some((_, last))) if !is_required && failure.step != ProbeStep::Topic => {
                    self.outage = Some(format!("{}; writing with the last known schemas", failure.reason));
                    last.clone()
                }
                (Err(failure), _) => return Err(failure),
            };
            if self.by_topic.len() >= SUBJECT_LIMIT {
                self.by_topic.clear();
            }
            self.by_topic.insert(subject.clone(), (Instant::now(), version));
        }
        Ok(&self.by_topic[&subject].1)
    }

    async fn fetch(
        &self,
        topic: &str,
        part: RecordPart,
        framing: &OutputFraming,
    ) -> Result<SubjectVersion, StepFailure> {
        let subject = part.subject(topic);
        let registry = &self.registry;
        let path = subject_path(&subject);
        let mut latest = registry.request::<RegisteredSchema>(&format!("{path}/latest"), None).await?;
        if latest.is_none() && framing.format == Some(SchemaFormat::Avro) && !framing.shape.fields.is_empty() {
            let schema = avro_schema(&framing.shape.fields).to_string();
            let body = Some(json!({ "schema": schema }).to_string().into());
            latest = registry.request(&path, body).await?.map(|registered| RegisteredSchema { schema, ..registered });
        }
        let failed =
            |reason: String| Err(ProbeStep::Topic.fails(format_args!("schema registry: subject {subject} {reason}")));
        match (latest, framing.format) {
            (None, None) if part == RecordPart::Value => Ok(None),
            (None, _) => failed("does not exist; register its schema".into()),
            (Some(latest), Some(format)) if latest.format != format => {
                failed(format!("is {:?}, not {format:?}; change or remove format", latest.format))
            }
            (Some(latest), _) => Ok(Some((latest.id, registry.compile(latest, None).await?))),
        }
    }
}

/// All fields are optional, so that adding and removing them is compatible.
fn avro_schema(fields: &[(String, FieldType)]) -> Value {
    let envelope = [("event_type", &FieldType::Text), ("timestamp", &FieldType::Timestamp)];
    let envelope = envelope.into_iter().filter(|(name, _)| fields.iter().all(|(own, _)| own != name));
    let fields = envelope.chain(fields.iter().map(|(name, ty)| (&**name, ty)));
    let mut schema = avro_record("Event", fields);
    schema["namespace"] = "rarog".into();
    schema
}

fn avro_record<'f>(name: &str, fields: impl Iterator<Item = (&'f str, &'f FieldType)>) -> Value {
    let field =
        |(field, ty)| json!({ "name": field, "type": avro_union(&format!("{name}_{field}"), ty), "default": null });
    json!({ "type": "record", "name": name, "fields": fields.map(field).collect::<Vec<_>>() })
}

/// `name` is that of the record type, if there is one.
fn avro_union(name: &str, ty: &FieldType) -> Value {
    match ty {
        FieldType::Bool => json!(["null", "boolean"]),
        FieldType::Int => json!(["null", "long"]),
        FieldType::Float => json!(["null", "double"]),
        FieldType::Timestamp => json!(["null", { "type": "long", "logicalType": "timestamp-micros" }]),
        FieldType::Text | FieldType::Duration => json!(["null", "string"]),
        FieldType::Array(items) => json!(["null", { "type": "array", "items": avro_union(name, items) }]),
        FieldType::Map(values) => json!(["null", { "type": "map", "values": avro_union(name, values) }]),
        FieldType::Struct(fields) => json!(["null", avro_record(name, fields.iter().map(|(name, ty)| (&**name, ty)))]),
        FieldType::Other => json!(["null", "boolean", "long", "double", "string"]),
    }
}
