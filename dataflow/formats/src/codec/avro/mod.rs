//! Avro's binary encoding of one record.

mod read;
mod schema;
mod write;

pub(super) use schema::AvroSchema;
pub(super) use write::WriteOptions;

use super::{DecodedPayload, EncodeError, OutputValue, PayloadDecoder, Rejection, schema_bytes};
use rarog_plan::codec::{CodecUse, SchemaField};
use rarog_plan::value::Type;
use rarog_plan::value::text::write_json;
use schema::{AvroField, AvroType, TypeId};
use std::cell::RefCell;
use std::sync::Arc;

/// The member that names the record in a union, where its fields do not identify it.
const VARIANT: &str = "@record";

pub(super) fn check(settings: &CodecUse) -> Result<(), String> {
    AvroSchema::of(settings).map(drop)
}

pub(super) fn fields(settings: &CodecUse, event: &str) -> Option<Vec<SchemaField>> {
    let schema = AvroSchema::of(settings).ok()?;
    let record = match &schema.types[schema.root] {
        AvroType::Union(variants) => {
            variants.iter().filter_map(|of| schema.record(of.ty)).find(|of| of.name == event)?
        }
        _ => schema.record(schema.root)?,
    };
    let field = |field: &AvroField| SchemaField { name: field.name.clone(), ty: schema.value_type(field.ty) };
    // The members of `data` can be read by name.
    record.field("data").is_none().then(|| record.fields.iter().map(field).collect())
}

pub(super) fn decoder(settings: &CodecUse) -> Arc<dyn PayloadDecoder> {
    Arc::new(AvroSchema::of(settings).expect("the checker has accepted it"))
}

impl AvroSchema {
    fn value_type(&self, ty: TypeId) -> Type {
        match &self.types[ty] {
            AvroType::Boolean => Type::Bool,
            AvroType::Int | AvroType::Long => Type::Int,
            AvroType::Float | AvroType::Double | AvroType::Decimal(_) => Type::Float,
            AvroType::String | AvroType::Uuid | AvroType::Enum(_) => Type::Str,
            AvroType::Time(time) if !time.keeps_integer => Type::Time,
            AvroType::Bytes | AvroType::Fixed(_) | AvroType::Array(_) => Type::Array(Type::Any.into()),
            AvroType::Record(record) if record.is_variable_decimal => Type::Any,
            AvroType::Record(_) | AvroType::Map(_) => Type::Map(Type::Str.into(), Type::Any.into()),
            AvroType::Union(variants) => {
                let is_value = |ty: &TypeId| !matches!(self.types[*ty], AvroType::Null | AvroType::Union(_));
                match Vec::from_iter(variants.iter().map(|variant| variant.ty).filter(is_value))[..] {
                    [only] => self.value_type(only),
                    _ => Type::Any,
                }
            }
            AvroType::Null
            | AvroType::Undefined(_)
            | AvroType::Time(_)
            | AvroType::Count { .. }
            | AvroType::ZonedText => Type::Any,
        }
    }

    fn of(settings: &CodecUse) -> Result<AvroSchema, String> {
        let text =
            String::from_utf8(schema_bytes(settings)?).map_err(|_| "an Avro schema is JSON, in a file NAME.avsc")?;
        AvroSchema::parse(&text, std::iter::empty())
    }
}

impl PayloadDecoder for AvroSchema {
    fn decode(&self, payload: &[u8], _: Option<&str>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        self.read(payload, false, out)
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
        let has_field = |name: &str| !output.is_body && output.fields.iter().any(|field| **field == *name);
        parsed[index].1.write(json.as_bytes(), WriteOptions { has_field: &has_field, time_zone: output.time_zone }, out)
    });
    written.map_err(EncodeError)
}
