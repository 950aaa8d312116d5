//! JSON to Avro. A union takes the record that the value names, or else the first variant that holds it exactly.

use super::VARIANT;
use super::schema::{AvroDecimal, AvroField, AvroRecord, AvroSchema, AvroType, TypeId, UnionVariant};
use crate::codec::is_envelope;
use crate::codec::logical::TimeType;
use jiff::Timestamp;
use jiff::civil::{DateTime, datetime};
use jiff::tz::TimeZone;
use rarog_plan::eval::convert::without_zero_fraction;
use rarog_plan::value::time::{parse_duration, parse_rfc3339};
use serde_json::{Map, Value};

/// Bounds the work for unions of recursive records, whose variants are tried in turn.
const STEPS_PER_BYTE: usize = 64;
/// Bounds the work for a default.
const DEFAULT_STEPS: usize = 65_536;

#[derive(Clone, Copy)]
pub(in crate::codec) struct WriteOptions<'o> {
    /// Returns whether the stream has a field, so that it is null if a record lacks it.
    pub has_field: &'o dyn Fn(&str) -> bool,
    /// The zone of dates and local times. The default is UTC.
    pub time_zone: Option<&'o TimeZone>,
}

impl WriteOptions<'_> {
    const PLAIN: WriteOptions<'static> = WriteOptions { has_field: &|_| false, time_zone: None };
}

struct AvroWriter<'s> {
    schema: &'s AvroSchema,
    options: WriteOptions<'s>,
    out: &'s mut Vec<u8>,
    steps_left: usize,
    depth: u32,
    /// Whether the value is a default, in which a string stands for bytes.
    is_default: bool,
}

impl AvroSchema {
    /// Appends the value in `json`. A field that the schema lacks is an error, except for the envelope of a record.
    pub fn write(&self, json: &[u8], options: WriteOptions<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        let mut value: Value = serde_json::from_slice(json).map_err(|_| "the output is not JSON")?;
        // Does nothing unless another crate of the build enables serde_json's `preserve_order`.
        value.sort_all_objects();
        let steps_left = (json.len() + 1024) * STEPS_PER_BYTE;
        AvroWriter { schema: self, options, out, steps_left, depth: 0, is_default: false }.value(self.root, &value)
    }

    pub(super) fn default_bytes(&self, field: &AvroField) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let options = WriteOptions::PLAIN;
        let mut writer = AvroWriter {
            schema: self,
            options,
            out: &mut bytes,
            steps_left: DEFAULT_STEPS,
            depth: 1,
            is_default: true,
        };
        writer.value(field.ty, field.default.as_ref()?).ok()?;
        Some(bytes)
    }
}

impl AvroType {
    fn name(&self) -> &'static str {
        match self {
            AvroType::Null | AvroType::Undefined(_) => "null",
            AvroType::Boolean => "boolean",
            AvroType::Int | AvroType::Count { is_long: false, .. } => "int",
            AvroType::Long | AvroType::Count { is_long: true, .. } => "long",
            AvroType::Float => "float",
            AvroType::Double => "double",
            AvroType::Bytes => "bytes",
            AvroType::String | AvroType::ZonedText => "string",
            AvroType::Fixed(_) => "fixed",
            AvroType::Uuid => "uuid",
            AvroType::Enum(_) => "enum",
            AvroType::Array(_) => "array",
            AvroType::Map(_) => "map",
            AvroType::Union(_) => "union",
            AvroType::Record(_) => "record",
            AvroType::Decimal(_) => "a decimal within the schema's precision",
            AvroType::Time(_) => "timestamp",
        }
    }
}

impl AvroWriter<'_> {
    fn long(&mut self, long: i64) {
        let mut zigzag = (long << 1 ^ long >> 63).cast_unsigned();
        while zigzag >= 0x80 {
            self.out.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.out.push(zigzag as u8);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    fn value(&mut self, ty: TypeId, value: &Value) -> Result<(), String> {
        self.steps_left = self.steps_left.checked_sub(1).ok_or("the schema is too ambiguous for this record")?;
        match (&self.schema.types[ty], value) {
            (AvroType::Record(record), Value::Object(members)) => self.record(record, members),
            (AvroType::Map(values), Value::Object(members)) => {
                self.block(members.len(), members, |writer, (name, value)| {
                    writer.bytes(name.as_bytes());
                    writer.value(*values, value)
                })
            }
            (AvroType::Array(ty), Value::Array(items)) => {
                self.block(items.len(), items, |writer, item| writer.value(*ty, item))
            }
            (AvroType::Union(variants), _) => self.variant(variants, value),
            (other, _) => {
                self.scalar(other, value).ok_or_else(|| format!("{:.40} is not {}", value.to_string(), other.name()))
            }
        }
    }

    fn record(&mut self, record: &AvroRecord, members: &Map<String, Value>) -> Result<(), String> {
        let is_known =
            |name: &String| record.fields.iter().any(|field| field.name == *name || field.aliases.contains(name));
        let is_unknown = |name: &&String| !(is_known(name) || *name == VARIANT || self.depth == 0 && is_envelope(name));
        if let Some(name) = members.keys().find(is_unknown) {
            return Err(format!("the schema has no field {name}"));
        }
        if self.depth == rarog_columns::json::token::JSON_DEPTH {
            return Err("its default is recursive".into());
        }
        self.depth += 1;
        let field =
            |field: &AvroField| self.field(field, members).map_err(|reason| format!("{}: {reason}", field.name));
        let written = record.fields.iter().try_for_each(field);
        self.depth -= 1;
        written
    }

    /// The default replaces a field that the stream lacks, and a missing one that cannot be null.
    fn field(&mut self, field: &AvroField, members: &Map<String, Value>) -> Result<(), String> {
        if let Some(value) = std::iter::once(&field.name).chain(&field.aliases).find_map(|name| members.get(name)) {
            return self.value(field.ty, value);
        }
        let is_null = self.depth == 1 && (self.options.has_field)(&field.name);
        if is_null && self.value(field.ty, &Value::Null).is_ok() {
            return Ok(());
        }
        let was_default = std::mem::replace(&mut self.is_default, true);
        let written = self.value(field.ty, field.default.as_ref().unwrap_or(&Value::Null));
        self.is_default = was_default;
        written
    }

    fn block<T>(
        &mut self,
        count: usize,
        items: impl IntoIterator<Item = T>,
        item: impl Fn(&mut Self, T) -> Result<(), String>,
    ) -> Result<(), String> {
        if count > 0 {
            self.long(count as i64);
            for next in items {
                item(self, next)?;
            }
        }
        self.long(0);
        Ok(())
    }

    fn variant(&mut self, variants: &[UnionVariant], value: &Value) -> Result<(), String> {
        let start = self.out.len();
        let mut reason = String::from("the union is empty");
        let schema = self.schema;
        let is_named =
            |variant: &UnionVariant, member: &str| schema.record(variant.ty).is_some_and(|of| value[member] == of.name);
        let is_finer = |variant: &UnionVariant, than: &TimeType| matches!(schema.types[variant.ty], AvroType::Time(ty) if ty.unit_ns < than.unit_ns);
        let rank = |variant: &UnionVariant| match &schema.types[variant.ty] {
            _ if is_named(variant, VARIANT) => 0,
            _ if self.depth == 0 && is_named(variant, "event_type") => 1,
            AvroType::Float => 4,
            ty if !self.is_default && changes(ty, value) => 3,
            AvroType::Time(ty) if self.truncates(*ty, value) && variants.iter().any(|of| is_finer(of, ty)) => 3,
            _ => 2,
        };
        let is_candidate = |of: &UnionVariant| value.is_null() || !matches!(schema.types[of.ty], AvroType::Null);
        let mut candidates: Vec<_> = (0..)
            .zip(variants)
            .filter(|(_, of)| is_candidate(of))
            .map(|(index, of)| (rank(of), index, of.ty))
            .collect();
        candidates.sort_unstable();
        for (rank, index, ty) in candidates {
            self.long(index);
            match self.value(ty, value) {
                Ok(()) => return Ok(()),
                Err(error) => reason = error,
            }
            self.out.truncate(start);
            if rank == 0 {
                break;
            }
        }
        Err(reason)
    }

    /// Returns `None` if the value does not have the type.
    fn scalar(&mut self, ty: &AvroType, value: &Value) -> Option<()> {
        let is_default = self.is_default;
        let bytes = || match value {
            Value::String(text) if is_default => text.chars().map(|char| u8::try_from(char).ok()).collect(),
            _ => value.as_array()?.iter().map(|byte| u8::try_from(byte.as_u64()?).ok()).collect::<Option<Vec<u8>>>(),
        };
        match ty {
            AvroType::Null => value.as_null()?,
            AvroType::Boolean => self.out.push(value.as_bool()?.into()),
            AvroType::Int => self.long(i32::try_from(value.as_i64()?).ok()?.into()),
            AvroType::Long => self.long(value.as_i64()?),
            AvroType::Float => {
                self.out.extend(Some(value.as_f64()? as f32).filter(|float| float.is_finite())?.to_le_bytes())
            }
            AvroType::Double => self.out.extend(value.as_f64()?.to_le_bytes()),
            AvroType::String | AvroType::ZonedText => self.bytes(value.as_str()?.as_bytes()),
            AvroType::Uuid => {
                let decoded = data_encoding::HEXLOWER_PERMISSIVE.decode(value.as_str()?.replace('-', "").as_bytes());
                self.out.extend(decoded.ok().filter(|bytes| bytes.len() == 16)?);
            }
            AvroType::Enum(symbols) => self.long(symbols.iter().position(|symbol| value == symbol)? as i64),
            AvroType::Bytes | AvroType::Decimal(AvroDecimal { size: None, .. }) if is_default && value.is_string() => {
                self.bytes(&bytes()?);
            }
            AvroType::Bytes => self.bytes(&bytes().or_else(|| value.as_str().map(Into::into))?),
            AvroType::Fixed(size) => self.out.extend(bytes().filter(|of| of.len() == *size)?),
            AvroType::Decimal(AvroDecimal { size: Some(size), .. }) if is_default && value.is_string() => {
                self.out.extend(bytes().filter(|of| of.len() == *size)?);
            }
            AvroType::Decimal(decimal) => self.decimal(*decimal, &number_text(value)?)?,
            AvroType::Record(record) if record.is_variable_decimal => {
                let text = number_text(value)?;
                let scale = scale_of(&text)?;
                self.long(scale.into());
                self.decimal(AvroDecimal { precision: u64::MAX, scale, size: None }, &text)?;
            }
            AvroType::Time(ty) => {
                let count = || self.nanoseconds(*ty, value)?.div_euclid(ty.unit_ns).try_into().ok();
                self.long(value.as_i64().or_else(count)?);
            }
            AvroType::Count { unit_ns, is_long } => {
                let count = value.as_i64().or_else(|| Some(parse_duration(value.as_str()?)? / unit_ns))?;
                self.long(if *is_long { count } else { i32::try_from(count).ok()?.into() });
            }
            AvroType::Undefined(_)
            | AvroType::Array(_)
            | AvroType::Map(_)
            | AvroType::Union(_)
            | AvroType::Record(_) => return None,
        }
        Some(())
    }

    fn truncates(&self, ty: TimeType, value: &Value) -> bool {
        self.nanoseconds(ty, value).is_some_and(|ns| ns % ty.unit_ns != 0)
    }

    /// Converts the text of a time to nanoseconds since the epoch.
    fn nanoseconds(&self, ty: TimeType, value: &Value) -> Option<i128> {
        const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);
        let text = value.as_str()?;
        Some(match parse_rfc3339(text.as_bytes()).map(i128::from) {
            Some(ns) => {
                let zone = self.options.time_zone.filter(|_| ty.is_local).unwrap_or(&TimeZone::UTC).clone();
                ns + i128::from(zone.to_offset(Timestamp::from_nanosecond(ns).ok()?).seconds()) * 1_000_000_000
            }
            // A time beyond the range of timestamps has been read as text, without regard to a zone.
            None => {
                let local = text.strip_suffix('Z').or(ty.is_local.then_some(text))?;
                local.parse::<DateTime>().ok()?.duration_since(EPOCH).as_nanos()
            }
        })
    }

    /// Rounds to the scale.
    fn decimal(&mut self, decimal: AvroDecimal, text: &str) -> Option<()> {
        let unscaled = unscaled(text, Some(decimal.scale).filter(|scale| *scale <= 38)?)?;
        let digits = unscaled.unsigned_abs().checked_ilog10().map_or(0, |log| u64::from(log) + 1);
        let needed = 17 - (unscaled ^ unscaled >> 127).leading_zeros().div_ceil(8) as usize;
        let size = decimal.size.unwrap_or(needed);
        if digits > decimal.precision || needed > size || size > 1024 {
            return None;
        }
        if decimal.size.is_none() {
            self.long(size as i64);
        }
        self.out.extend((0..size).rev().map(|byte| (unscaled >> (8 * byte).min(127)) as u8));
        Some(())
    }
}

/// Returns whether a type would round or convert a value.
fn changes(ty: &AvroType, value: &Value) -> bool {
    match (ty, value) {
        (AvroType::Decimal(_) | AvroType::Bytes | AvroType::Count { .. }, Value::String(_)) => true,
        (AvroType::Time(_), Value::String(text)) => !text.ends_with('Z') && parse_rfc3339(text.as_bytes()).is_none(),
        (AvroType::Double, _) => value.as_i64().is_some_and(|int| int as f64 as i128 != i128::from(int)),
        (AvroType::Decimal(decimal), Value::Number(number)) => {
            scale_of(without_zero_fraction(&number.to_string())).is_none_or(|scale| scale > decimal.scale)
        }
        _ => false,
    }
}

/// Returns the number of decimal places of decimal text.
fn scale_of(text: &str) -> Option<u32> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let places = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i64);
    u32::try_from((places - i64::from(exponent.parse::<i16>().ok()?)).max(0)).ok()
}

fn number_text(value: &Value) -> Option<String> {
    value.as_number().map(ToString::to_string).or_else(|| value.as_str().map(Into::into))
}

/// Multiplies decimal text by 10^`scale`, and rounds halves away from zero.
fn unscaled(text: &str, scale: u32) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let magnitude = mantissa.strip_prefix(['-', '+']).unwrap_or(mantissa);
    let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
    let digits: Vec<u32> = whole.chars().chain(fraction.chars()).map(|c| c.to_digit(10)).collect::<Option<_>>()?;
    digits.first()?;
    let point = whole.len() as i64 + i64::from(exponent.parse::<i16>().ok()?) + i64::from(scale);
    let digit = |at: i64| usize::try_from(at).ok().and_then(|at| digits.get(at).copied()).unwrap_or(0);
    let kept = (0..point).try_fold(0_i128, |sum, at| sum.checked_mul(10)?.checked_add(digit(at).into()))?;
    let rounded = kept.checked_add((digit(point) >= 5).into())?;
    Some(if mantissa.starts_with('-') { -rounded } else { rounded })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimals_round_trip_as_plain_text() {
        for (scale, json, expected) in [
            (2, "19.9", Some("19.90")),
            (2, "0.125", Some("0.13")),
            (2, "-8.575", Some("-8.58")),
            (2, "1e-7", Some("0.00")),
            (2, r#""-.05""#, Some("-0.05")),
            (2, r#""1990e-2""#, Some("19.90")),
            (0, "18446744073709551615", Some("18446744073709551615")),
            (18, r#""1234.123456789012345678""#, Some("1234.123456789012345678")),
            (2, r#""1e40""#, None),
            (2, r#""1,5""#, None),
            (2, r#""""#, None),
        ] {
            let schema = format!(r#"{{"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": {scale}}}"#);
            let schema = AvroSchema::parse(&schema, std::iter::empty()).unwrap();
            let mut bytes = Vec::new();
            let read = schema.write(json.as_bytes(), WriteOptions::PLAIN, &mut bytes).ok().map(|()| {
                let mut out = crate::codec::DecodedPayload::default();
                out.reset(1024);
                schema.read(&bytes, false, &mut out).unwrap();
                out.records().map(|record| record.json()).collect::<String>()
            });
            assert_eq!(read, expected.map(|text| format!(r#"{{"value":{text}}}"#)), "{json}");
        }
    }

    /// Without `float_roundtrip`, serde_json parses this number as its neighbor.
    #[test]
    fn doubles_are_exact() {
        let text = "90.28571428571429";
        let mut out = Vec::new();
        AvroSchema::parse(r#""double""#, std::iter::empty())
            .unwrap()
            .write(text.as_bytes(), WriteOptions::PLAIN, &mut out)
            .unwrap();
        assert_eq!(out, text.parse::<f64>().unwrap().to_le_bytes());
    }
}
