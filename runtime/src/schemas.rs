//! Provides schema registry codecs to connectors.

use rarog_connectors::registry::{PayloadSchema, SchemaFormat, SchemaText};
use rarog_dataflow::codec::RegistrySchema;
use std::sync::Arc;

struct CodecSchema(RegistrySchema);

impl PayloadSchema for CodecSchema {
    fn to_json(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        self.0.to_json(body)
    }

    fn write_body(&self, json: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        self.0.write_body(json, out)
    }
}

pub fn compile(schema: &SchemaText) -> Result<Arc<dyn PayloadSchema>, String> {
    Ok(Arc::new(CodecSchema(match schema.format {
        SchemaFormat::Avro => RegistrySchema::avro(&schema.text, &schema.references)?,
        SchemaFormat::Protobuf => RegistrySchema::protobuf(&schema.text, &schema.references)?,
        SchemaFormat::Json => RegistrySchema::JSON,
    })))
}
