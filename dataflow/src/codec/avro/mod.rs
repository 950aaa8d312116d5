//! Avro's binary encoding of one record. `apache-avro` parses schemas; values go straight between bytes and JSON.

mod read;
mod write;

use super::{DecodedPayload, EncodeError, OutputValue, PayloadDecoder, Rejection, schema_bytes};
use apache_avro::Schema;
use apache_avro::schema::Name;
use rarog_plan::codec::CodecUse;
use rarog_plan::eval::text::write_json;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

pub(super) fn check(settings: &CodecUse) -> Result<(), String> {
    AvroSchema::of(settings).map(drop)
}

pub(super) fn decoder(settings: &CodecUse) -> Arc<dyn PayloadDecoder> {
    Arc::new(AvroSchema::of(settings).expect("the checker has accepted it"))
}

#[derive(Debug)]
pub(super) struct AvroSchema {
    root: Schema,
    names: HashMap<Name, Schema>,
}

impl AvroSchema {
    /// Parses a schema that may refer to the types of `references`.
    pub fn parse<'t>(text: &str, references: impl Iterator<Item = &'t str>) -> Result<AvroSchema, String> {
        let invalid = |error| format!("invalid Avro schema: {error}");
        let (root, others) = Schema::parse_str_with_list(text, references).map_err(invalid)?;
        let mut names = HashMap::new();
        for schema in others.iter().chain([&root]) {
            collect_names(schema, &mut names);
        }
        Ok(AvroSchema { root, names })
    }

    fn of(settings: &CodecUse) -> Result<AvroSchema, String> {
        let text =
            String::from_utf8(schema_bytes(settings)?).map_err(|_| "an Avro schema is JSON, in a file NAME.avsc")?;
        AvroSchema::parse(&text, std::iter::empty())
    }

    fn resolve<'s>(&'s self, schema: &'s Schema) -> Result<&'s Schema, String> {
        let Schema::Ref { name } = schema else { return Ok(schema) };
        self.names.get(name).ok_or_else(|| format!("the schema does not define {name}"))
    }
}

fn collect_names(schema: &Schema, names: &mut HashMap<Name, Schema>) {
    if let Some(name) = schema.name().filter(|_| !matches!(schema, Schema::Ref { .. })) {
        names.insert(name.clone(), schema.clone());
    }
    match schema {
        Schema::Record(record) => {
            for field in &record.fields {
                collect_names(&field.schema, names);
            }
        }
        Schema::Union(union) => {
            for variant in union.variants() {
                collect_names(variant, names);
            }
        }
        Schema::Array(array) => collect_names(&array.items, names),
        Schema::Map(map) => collect_names(&map.types, names),
        _ => {}
    }
}

impl PayloadDecoder for AvroSchema {
    fn decode(&self, payload: &[u8], _: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        self.read(payload, out)
    }
}

pub(super) fn encode(settings: &CodecUse, output: &OutputValue<'_>, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    thread_local! {
        static PARSED: RefCell<Vec<(Option<Arc<str>>, AvroSchema)>> = const { RefCell::new(Vec::new()) };
    }
    const CACHED_SCHEMAS: usize = 32;
    let mut json = String::new();
    write_json(&mut json, &output.flat());
    let written = PARSED.with_borrow_mut(|parsed| {
        let index = match parsed.iter().position(|(text, _)| *text == settings.schema) {
            Some(index) => index,
            None => {
                parsed.truncate(CACHED_SCHEMAS);
                parsed.insert(0, (settings.schema.clone(), AvroSchema::of(settings)?));
                0
            }
        };
        parsed[index].1.write(json.as_bytes(), out)
    });
    written.map_err(EncodeError)
}
