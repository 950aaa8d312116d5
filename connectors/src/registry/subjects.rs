//! The schemas with which a sink writes: the latest version of the subject `TOPIC-value`.

use super::{CompiledSchema, RegisteredSchema, RegistryConfig, SchemaFormat, subject_path};
use crate::probe::{ProbeStep, StepFailure};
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
    /// The fields of the Avro schema to register if the subject does not exist.
    pub fields: Vec<(String, FieldType)>,
}

/// The id of a subject's schema, and the schema.
type SubjectVersion = Option<(u32, CompiledSchema)>;

pub(crate) struct SubjectSchemas {
    registry: RegistryConfig,
    by_topic: HashMap<Arc<str>, (Instant, SubjectVersion)>,
}

impl SubjectSchemas {
    pub fn new(registry: RegistryConfig) -> SubjectSchemas {
        SubjectSchemas { registry, by_topic: HashMap::new() }
    }

    /// Returns the framed payload for JSON, or `None` if it is sent as it is. The inner error makes it a dead letter.
    pub async fn frame(
        &mut self,
        topic: &Arc<str>,
        framing: &OutputFraming,
        json: &[u8],
    ) -> Result<Result<Option<Vec<u8>>, String>, StepFailure> {
        let write = |version: &SubjectVersion| {
            let Some((id, schema)) = version else { return Ok(None) };
            let mut payload = [&[0], &id.to_be_bytes()[..]].concat();
            let written =
                schema.clone().map_err(|reason| reason.to_string()).and_then(|of| of.write_body(json, &mut payload));
            written.map(|()| Some(payload)).map_err(|reason| format!("schema {id} of {topic}-value: {reason}"))
        };
        let payload = write(self.version(topic, framing, SUBJECT_TTL).await?);
        // The schema may have just been extended for these records.
        if payload.is_ok() { Ok(payload) } else { Ok(write(self.version(topic, framing, SUBJECT_TTL / 60).await?)) }
    }

    /// Returns the schema of a topic, as it was at most `age` ago.
    pub async fn version(
        &mut self,
        topic: &Arc<str>,
        framing: &OutputFraming,
        age: Duration,
    ) -> Result<&SubjectVersion, StepFailure> {
        if self.by_topic.get(topic).is_none_or(|(fetched, _)| fetched.elapsed() >= age) {
            let version = self.fetch(topic, framing).await?;
            if self.by_topic.len() >= SUBJECT_LIMIT {
                self.by_topic.clear();
            }
            self.by_topic.insert(topic.clone(), (Instant::now(), version));
        }
        Ok(&self.by_topic[topic].1)
    }

    async fn fetch(&self, topic: &str, framing: &OutputFraming) -> Result<SubjectVersion, StepFailure> {
        let subject = format!("{topic}-value");
        let registry = &self.registry;
        let path = subject_path(&subject);
        let mut latest = registry.request::<RegisteredSchema>(&format!("{path}/latest"), None).await?;
        if latest.is_none() && framing.format == Some(SchemaFormat::Avro) && !framing.fields.is_empty() {
            let schema = avro_schema(&framing.fields).to_string();
            let body = Some(json!({ "schema": schema }).to_string().into());
            latest = registry.request(&path, body).await?.map(|registered| RegisteredSchema { schema, ..registered });
        }
        let failed =
            |reason: String| Err(ProbeStep::Topic.fails(format_args!("schema registry: subject {subject} {reason}")));
        match (latest, framing.format) {
            (None, None) => Ok(None),
            (None, Some(_)) => failed("does not exist; register its schema".into()),
            (Some(latest), Some(format)) if latest.format != format => {
                failed(format!("is {:?}, not {format:?}; change or remove format", latest.format))
            }
            (Some(latest), _) => Ok(Some((latest.id, registry.compile(latest).await?))),
        }
    }
}

/// All fields are optional, so that adding and removing them is compatible.
fn avro_schema(fields: &[(String, FieldType)]) -> Value {
    let envelope = [("event_type", FieldType::Text), ("timestamp", FieldType::Timestamp)];
    let envelope = envelope.into_iter().filter(|(name, _)| fields.iter().all(|(own, _)| own != name));
    let field = |(name, ty): (&str, FieldType)| {
        let ty = match ty {
            FieldType::Bool => json!(["null", "boolean"]),
            FieldType::Int => json!(["null", "long"]),
            FieldType::Float => json!(["null", "double"]),
            FieldType::Timestamp => json!(["null", { "type": "long", "logicalType": "timestamp-micros" }]),
            FieldType::Text | FieldType::Duration => json!(["null", "string"]),
            FieldType::Other => json!(["null", "boolean", "long", "double", "string"]),
        };
        json!({ "name": name, "type": ty, "default": null })
    };
    let fields: Vec<Value> = envelope.chain(fields.iter().map(|(name, ty)| (&**name, *ty))).map(field).collect();
    json!({ "type": "record", "name": "Event", "namespace": "rarog", "fields": fields })
}
