//! Parses Avro schemas.
//!
//! Names and defaults are not validated, because registries accept schemas that violate those rules. An unknown or invalid
//! logical type is ignored, as the specification requires.

use crate::codec::logical::{ConnectType, DAY_NS, TimeType};
use serde_json::Value as Json;
use std::collections::HashMap;

/// An index into [`AvroSchema::types`].
pub(super) type TypeId = usize;

#[derive(Clone, Debug)]
pub(super) enum AvroType {
    /// A name that is used, and has no definition so far.
    Undefined(String),
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    /// A UUID in 16 bytes.
    Uuid,
    Enum(Vec<String>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<UnionVariant>),
    Record(Box<AvroRecord>),
    Decimal(AvroDecimal),
    Time(TimeType),
    /// A duration or a time of day.
    Count {
        unit_ns: i64,
        is_long: bool,
    },
    /// A string in RFC 3339.
    ZonedText,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct AvroDecimal {
    pub precision: u64,
    pub scale: u32,
    /// Set for a `fixed`.
    pub size: Option<usize>,
}

#[derive(Clone, Debug)]
pub(super) struct UnionVariant {
    pub ty: TypeId,
    /// Whether it is a record whose fields would also fit an earlier variant.
    pub is_ambiguous: bool,
    /// For a variant of the root, its [names](crate::codec::RecordNames).
    pub names: String,
}

#[derive(Clone, Debug, Default)]
pub(super) struct AvroRecord {
    /// Without its namespace.
    pub name: String,
    pub full_name: String,
    pub aliases: Vec<String>,
    pub fields: Vec<AvroField>,
    pub is_variable_decimal: bool,
    /// The names and values, as JSON, of the fields that a later version has added with a default.
    pub added: Vec<(String, String)>,
}

#[derive(Clone, Debug)]
pub(super) struct AvroField {
    pub name: String,
    pub ty: TypeId,
    pub aliases: Vec<String>,
    pub default: Option<Json>,
    /// Its name in a later version.
    pub renamed: Option<String>,
}

#[derive(Debug, Default)]
pub(in crate::codec) struct AvroSchema {
    pub(super) types: Vec<AvroType>,
    pub(super) root: TypeId,
    by_name: HashMap<String, TypeId>,
}

fn short_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').into()
    } else {
        format!("{namespace}.{name}")
    }
}

fn texts(list: &Json) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str).map(Into::into).collect()
}

impl AvroSchema {
    /// Parses a schema that may refer to the types of `references`.
    pub fn parse<'t>(text: &str, references: impl Iterator<Item = &'t str>) -> Result<AvroSchema, String> {
        let mut schema = AvroSchema::default();
        let mut add = |text: &str| schema.add(&serde_json::from_str(text).map_err(|error| error.to_string())?, "");
        let root = references.map(&mut add).try_for_each(|added| added.map(drop)).and_then(|()| add(text));
        let linked = root.and_then(|root| {
            schema.root = root;
            schema.link()
        });
        linked.map(|()| schema).map_err(|reason| format!("invalid Avro schema: {reason}"))
    }

    pub(super) fn record(&self, ty: TypeId) -> Option<&AvroRecord> {
        if let AvroType::Record(record) = &self.types[ty] { Some(record) } else { None }
    }

    fn push(&mut self, ty: AvroType) -> TypeId {
        self.types.push(ty);
        self.types.len() - 1
    }

    fn named(&mut self, name: String) -> TypeId {
        self.by_name.get(&name).copied().unwrap_or_else(|| {
            self.by_name.insert(name.clone(), self.types.len());
            self.push(AvroType::Undefined(name))
        })
    }

    fn add(&mut self, json: &Json, namespace: &str) -> Result<TypeId, String> {
        let kind = match (json, &json["type"]) {
            (Json::Array(variants), _) => {
                let variant =
                    |of| Ok(UnionVariant { ty: self.add(of, namespace)?, is_ambiguous: false, names: String::new() });
                let variants = variants.iter().map(variant).collect::<Result<_, String>>()?;
                return Ok(self.push(AvroType::Union(variants)));
            }
            (Json::String(kind), _) | (_, Json::String(kind)) => kind.as_str(),
            (_, inner @ (Json::Array(_) | Json::Object(_))) => return self.add(inner, namespace),
            _ => return Err(format!("{:.40} has no type", json.to_string())),
        };
        let plain = match kind {
            "null" => AvroType::Null,
            "boolean" => AvroType::Boolean,
            "int" => AvroType::Int,
            "long" => AvroType::Long,
            "float" => AvroType::Float,
            "double" => AvroType::Double,
            "bytes" => AvroType::Bytes,
            "string" => AvroType::String,
            "array" if json.is_object() => AvroType::Array(self.add(member(json, "items")?, namespace)?),
            "map" if json.is_object() => AvroType::Map(self.add(member(json, "values")?, namespace)?),
            "record" | "error" | "enum" | "fixed" if json.is_object() => return self.define(kind, json, namespace),
            name => return Ok(self.named(full_name(name, namespace))),
        };
        Ok(self.push(logical(&plain, json).unwrap_or(plain)))
    }

    fn define(&mut self, kind: &str, json: &Json, namespace: &str) -> Result<TypeId, String> {
        let name = member(json, "name")?.as_str().ok_or("a name must be a string")?;
        let full_name = full_name(name, json["namespace"].as_str().unwrap_or(namespace));
        let namespace = full_name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
        let id = self.named(full_name.clone());
        let plain = match kind {
            "enum" => AvroType::Enum(texts(member(json, "symbols")?)),
            "fixed" => {
                AvroType::Fixed(member(json, "size")?.as_u64().ok_or("a size must be a natural number")? as usize)
            }
            _ => {
                let field = |json: &Json| {
                    Ok(AvroField {
                        name: member(json, "name")?.as_str().ok_or("a name must be a string")?.into(),
                        ty: self.add(member(json, "type")?, namespace)?,
                        aliases: texts(&json["aliases"]),
                        default: json.get("default").cloned(),
                        renamed: None,
                    })
                };
                let fields = member(json, "fields")?.as_array().ok_or("fields must be an array")?;
                let fields: Vec<AvroField> = fields.iter().map(field).collect::<Result<_, String>>()?;
                let parts = fields.iter().map(|field| (&*field.name, &self.types[field.ty])).collect::<Vec<_>>();
                AvroType::Record(Box::new(AvroRecord {
                    is_variable_decimal: ConnectType::named(&full_name) == Some(ConnectType::VariableDecimal)
                        && matches!(parts[..], [("scale", AvroType::Int), ("value", AvroType::Bytes)]),
                    name: short_name(name).into(),
                    aliases: texts(&json["aliases"]),
                    full_name: full_name.clone(),
                    fields,
                    added: Vec::new(),
                }))
            }
        };
        self.types[id] = logical(&plain, json).unwrap_or(plain);
        Ok(id)
    }

    /// Resolves the names that have no namespace, and describes the variants of unions.
    fn link(&mut self) -> Result<(), String> {
        for id in 0..self.types.len() {
            let AvroType::Undefined(name) = &self.types[id] else { continue };
            match self.by_name.get(short_name(name)).map(|found| &self.types[*found]) {
                None | Some(AvroType::Undefined(_)) => return Err(format!("it does not define the type {name}")),
                Some(found) => self.types[id] = found.clone(),
            }
        }
        for id in 0..self.types.len() {
            let AvroType::Union(variants) = &self.types[id] else { continue };
            let records = || variants.iter().filter_map(|variant| self.record(variant.ty));
            let describe = |(index, variant): (usize, &UnionVariant)| {
                let Some(own) = self.record(variant.ty) else { return variant.clone() };
                let holds = |earlier: &UnionVariant| match &self.types[earlier.ty] {
                    AvroType::Record(other) => own.fields.iter().all(|field| other.field(&field.name).is_some()),
                    other => matches!(other, AvroType::Map(_)),
                };
                let others = records().filter(|other| id == self.root && other.name != own.name);
                let names =
                    std::iter::once(own).chain(others).map(AvroRecord::event_name).collect::<Vec<_>>().join(",");
                UnionVariant { ty: variant.ty, is_ambiguous: variants[..index].iter().any(holds), names }
            };
            self.types[id] = AvroType::Union(variants.iter().enumerate().map(describe).collect());
        }
        Ok(())
    }

    /// Gives records the fields that `latest`, a later version, has renamed or has added with a default.
    pub fn evolve(&mut self, latest: &AvroSchema) {
        for ty in &mut self.types {
            let AvroType::Record(record) = ty else { continue };
            let later = || (0..latest.types.len()).filter_map(|id| latest.record(id));
            let is_renamed = |later: &&AvroRecord| later.aliases.iter().any(|alias| short_name(alias) == record.name);
            let same = later().find(|later| later.full_name == record.full_name);
            let Some(later) = same.or_else(|| later().find(is_renamed)) else { continue };
            for field in &later.fields {
                if record.field(&field.name).is_some() {
                    continue;
                }
                match record.fields.iter_mut().find(|own| field.aliases.contains(&own.name)) {
                    Some(own) => own.renamed = Some(field.name.clone()),
                    None => record.added.extend(latest.default_json(field).map(|json| (field.name.clone(), json))),
                }
            }
        }
    }
}

impl AvroRecord {
    pub fn field(&self, name: &str) -> Option<&AvroField> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns the name that may select an event type. The schemas that rarog registers have their type in a field.
    pub fn event_name(&self) -> &str {
        if self.full_name == "rarog.Event" { "" } else { &self.name }
    }
}

fn member<'j>(json: &'j Json, name: &str) -> Result<&'j Json, String> {
    json.get(name).ok_or_else(|| format!("\"{name}\" is missing in {:.40}", json.to_string()))
}

/// Returns the logical type of Avro or Kafka Connect that `json` gives to a type.
fn logical(plain: &AvroType, json: &Json) -> Option<AvroType> {
    let time = |unit_ns, is_local| Some(AvroType::Time(TimeType { unit_ns, is_local, keeps_integer: false }));
    let count = |unit_ns| Some(AvroType::Count { unit_ns, is_long: matches!(plain, AvroType::Long) });
    let decimal = |size| {
        let precision = json["precision"].as_u64()?;
        let scale = json.get("scale").map_or(Some(0), Json::as_u64).filter(|scale| *scale <= precision)?;
        Some(AvroType::Decimal(AvroDecimal { precision, scale: scale.try_into().ok()?, size }))
    };
    let of_avro = match (plain, json["logicalType"].as_str().unwrap_or_default()) {
        (AvroType::Int, "date") => time(DAY_NS, true),
        (AvroType::Long, "timestamp-millis") => time(1_000_000, false),
        (AvroType::Long, "timestamp-micros") => time(1000, false),
        (AvroType::Long, "timestamp-nanos") => time(1, false),
        (AvroType::Long, "local-timestamp-millis") => time(1_000_000, true),
        (AvroType::Long, "local-timestamp-micros") => time(1000, true),
        (AvroType::Long, "local-timestamp-nanos") => time(1, true),
        (AvroType::Int, "time-millis") => count(1_000_000),
        (AvroType::Long, "time-micros") => count(1000),
        (AvroType::Bytes, "decimal") => decimal(None),
        (AvroType::Fixed(size), "decimal") => decimal(Some(*size)),
        (AvroType::Fixed(16), "uuid") => Some(AvroType::Uuid),
        _ => None,
    };
    of_avro.or_else(|| match (plain, ConnectType::named(json["connect.name"].as_str()?)?) {
        (AvroType::Int | AvroType::Long, ConnectType::Time(ty)) => Some(AvroType::Time(ty)),
        (AvroType::Int | AvroType::Long, ConnectType::Count(unit_ns)) => count(unit_ns),
        (AvroType::String, ConnectType::ZonedText) => Some(AvroType::ZonedText),
        (AvroType::Bytes, ConnectType::Decimal) => {
            let scale = json["connect.parameters"]["scale"].as_str()?.parse().ok()?;
            Some(AvroType::Decimal(AvroDecimal { precision: u64::MAX, scale, size: None }))
        }
        _ => None,
    })
}
