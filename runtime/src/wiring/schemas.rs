//! Provides schema registry codecs to connectors.

use rarog_connectors::schema::{OutputShape, PayloadSchema, SchemaFormat, SchemaText};
use rarog_dataflow::codec::{RegisteredText, RegistrySchema};
use std::sync::Arc;

struct CodecSchema(RegistrySchema);

impl PayloadSchema for CodecSchema {
    fn to_json(&self, body: &[u8], is_key: bool) -> Result<Vec<u8>, String> {
        self.0.to_json(body, is_key)
    }

    fn write_body(&self, json: &[u8], shape: &OutputShape, out: &mut Vec<u8>) -> Result<(), String> {
        let has_field = |name: &str| shape.fields.iter().any(|(field, _)| field == name);
        self.0.write_body(json, &has_field, shape.time_zone.as_deref(), out)
    }
}

fn text_of(schema: &SchemaText) -> RegisteredText<'_> {
    RegisteredText { text: &schema.text, references: &schema.references }
}

pub fn compile(schema: &SchemaText, latest: Option<&SchemaText>) -> Result<Arc<dyn PayloadSchema>, String> {
    Ok(Arc::new(CodecSchema(match schema.format {
        SchemaFormat::Avro => RegistrySchema::avro(text_of(schema), latest.map(text_of))?,
        SchemaFormat::Protobuf => RegistrySchema::protobuf(text_of(schema))?,
        SchemaFormat::Json => RegistrySchema::JSON,
    })))
}
