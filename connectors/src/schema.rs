//! The schemas of a registry, which the pipeline compiles for its connectors.

use crate::settings::FieldType;
use serde::Deserialize;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaFormat {
    #[default]
    Avro,
    Protobuf,
    Json,
}

/// A registered schema.
#[derive(Debug)]
pub struct SchemaText {
    pub format: SchemaFormat,
    pub text: String,
    /// The names and texts of the schemas that it depends on.
    pub references: Vec<(String, String)>,
}

/// What a program says about the records that a `.to` writes.
#[derive(Debug, Clone, Default)]
pub struct OutputShape {
    /// The known fields. A record omits those that are null.
    pub fields: Vec<(String, FieldType)>,
    /// The zone of dates and local times.
    pub time_zone: Option<String>,
}

/// Converts what follows the schema id in a payload or key.
pub trait PayloadSchema: Send + Sync {
    fn to_json(&self, body: &[u8], is_key: bool) -> Result<Vec<u8>, String>;

    fn write_body(&self, json: &[u8], shape: &OutputShape, out: &mut Vec<u8>) -> Result<(), String>;
}

/// Takes a schema, and the latest version of its subject if that is another one.
pub type SchemaCompiler = fn(&SchemaText, Option<&SchemaText>) -> Result<Arc<dyn PayloadSchema>, String>;
