//! JSON to Avro. A union takes the first variant that holds the value exactly.

use super::AvroSchema;
use super::read::timestamp_unit;
use crate::codec::is_envelope;
use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, RecordSchema, UuidSchema};
use rarog_plan::eval::time::parse_rfc3339;
use serde_json::{Map, Value};

/// Bounds the work for unions of recursive records, whose variants are tried in turn.
const STEPS_PER_BYTE: usize = 64;

struct AvroWriter<'s> {
    schema: &'s AvroSchema,
    out: &'s mut Vec<u8>,
    steps_left: usize,
    depth: u32,
}

impl AvroSchema {
    /// Appends the value in `json`. A field that the schema lacks is an error, except for the envelope of a record.
    pub fn write(&self, json: &[u8], out: &mut Vec<u8>) -> Result<(), String> {
        let mut value: Value = serde_json::from_slice(json).map_err(|_| "the output is not JSON")?;
        // Does nothing unless another crate of the build enables serde_json's `preserve_order`.
        value.sort_all_objects();
        AvroWriter { schema: self, out, steps_left: (json.len() + 1024) * STEPS_PER_BYTE, depth: 0 }
            .value(&self.root, &value)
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

    fn value(&mut self, schema: &Schema, value: &Value) -> Result<(), String> {
        self.steps_left = self.steps_left.checked_sub(1).ok_or("the schema is too ambiguous for this record")?;
        match (self.schema.resolve(schema)?, value) {
            (Schema::Record(record), Value::Object(members)) => self.record(record, members),
            (Schema::Map(map), Value::Object(members)) => {
                self.block(members.len(), members, |writer, (name, value)| {
                    writer.bytes(name.as_bytes());
                    writer.value(&map.types, value)
                })
            }
            (Schema::Array(array), Value::Array(items)) => {
                self.block(items.len(), items, |writer, item| writer.value(&array.items, item))
            }
            (Schema::Union(union), _) => self.variant(union.variants(), value),
            (other, _) => self.scalar(other, value).ok_or_else(|| {
                let shown: String = value.to_string().chars().take(40).collect();
                format!(
                    "{shown} is not {}",
                    format!("{:?}", apache_avro::schema::SchemaKind::from(other)).to_lowercase()
                )
            }),
        }
    }

    fn record(&mut self, record: &RecordSchema, members: &Map<String, Value>) -> Result<(), String> {
        let is_unknown = |name: &&String| !(record.lookup.contains_key(*name) || self.depth == 0 && is_envelope(name));
        if let Some(name) = members.keys().find(is_unknown) {
            return Err(format!("the schema has no field {name}"));
        }
        self.depth += 1;
        let written = record.fields.iter().try_for_each(|field| {
            let value = members.get(&field.name).or(field.default.as_ref()).unwrap_or(&Value::Null);
            let written = if self.depth > crate::decode::JSON_DEPTH {
                Err("its default is recursive".into())
            } else {
                self.value(&field.schema, value)
            };
            written.map_err(|reason| format!("{}: {reason}", field.name))
        });
        self.depth -= 1;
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

    fn variant(&mut self, variants: &[Schema], value: &Value) -> Result<(), String> {
        let start = self.out.len();
        let mut reason = String::from("the union is empty");
        let may_round =
            |of: &Schema| matches!(of, Schema::Float) || value.is_string() && matches!(of, Schema::Decimal(_));
        let (inexact, exact): (Vec<_>, Vec<_>) = (0..).zip(variants).partition(|(_, of)| may_round(of));
        for (index, variant) in
            exact.into_iter().chain(inexact).filter(|(_, of)| value.is_null() || **of != Schema::Null)
        {
            self.long(index);
            match self.value(variant, value) {
                Ok(()) => return Ok(()),
                Err(error) => reason = error,
            }
            self.out.truncate(start);
        }
        Err(reason)
    }

    /// Returns `None` if the value does not have the type.
    fn scalar(&mut self, schema: &Schema, value: &Value) -> Option<()> {
        let bytes =
            || value.as_array()?.iter().map(|byte| u8::try_from(byte.as_u64()?).ok()).collect::<Option<Vec<u8>>>();
        match schema {
            Schema::Null => value.as_null()?,
            Schema::Boolean => self.out.push(value.as_bool()?.into()),
            Schema::Int | Schema::TimeMillis => self.long(i32::try_from(value.as_i64()?).ok()?.into()),
            Schema::Long | Schema::TimeMicros => self.long(value.as_i64()?),
            Schema::Float => {
                self.out.extend(Some(value.as_f64()? as f32).filter(|float| float.is_finite())?.to_le_bytes())
            }
            Schema::Double => self.out.extend(value.as_f64()?.to_le_bytes()),
            Schema::String | Schema::Uuid(UuidSchema::String) => self.bytes(value.as_str()?.as_bytes()),
            Schema::Uuid(UuidSchema::Fixed(_)) => {
                let decoded = data_encoding::HEXLOWER_PERMISSIVE.decode(value.as_str()?.replace('-', "").as_bytes());
                self.out.extend(decoded.ok().filter(|bytes| bytes.len() == 16)?);
            }
            Schema::Enum(symbols) => self.long(symbols.symbols.iter().position(|symbol| value == symbol)? as i64),
            Schema::Bytes | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => {
                self.bytes(&bytes().or_else(|| value.as_str().map(Into::into))?);
            }
            Schema::Fixed(fixed) | Schema::Duration(fixed) => {
                self.out.extend(bytes().filter(|of| of.len() == fixed.size)?)
            }
            Schema::Decimal(decimal) => self.decimal(decimal, value)?,
            other => {
                let unit = timestamp_unit(other)?;
                let from_text = || Some(i128::from(parse_rfc3339(value.as_str()?.as_bytes())?).div_euclid(unit) as i64);
                self.long(value.as_i64().or_else(from_text)?);
            }
        }
        Some(())
    }

    /// Rounds to the scale.
    fn decimal(&mut self, decimal: &DecimalSchema, value: &Value) -> Option<()> {
        let scale = u32::try_from(decimal.scale).ok().filter(|scale| *scale <= 38)?;
        let unscaled = match value {
            Value::Number(number) => unscaled(&number.to_string(), scale)?,
            other => unscaled(other.as_str()?, scale)?,
        };
        let digits = unscaled.unsigned_abs().checked_ilog10().map_or(0, |log| log as usize + 1);
        let needed = 17 - (unscaled ^ unscaled >> 127).leading_zeros().div_ceil(8) as usize;
        let size = if let InnerDecimalSchema::Fixed(fixed) = &decimal.inner { fixed.size } else { needed };
        if digits > decimal.precision.get() || needed > size || size > 1024 {
            return None;
        }
        if matches!(decimal.inner, InnerDecimalSchema::Bytes) {
            self.long(size as i64);
        }
        self.out.extend((0..size).rev().map(|byte| (unscaled >> (8 * byte).min(127)) as u8));
        Some(())
    }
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
            let read = schema.write(json.as_bytes(), &mut bytes).ok().map(|()| {
                let mut out = crate::codec::DecodedPayload::default();
                out.reset(1024);
                schema.read(&bytes, &mut out).unwrap();
                String::from_utf8(out.records().collect::<Vec<_>>().concat()).unwrap()
            });
            assert_eq!(read, expected.map(|text| format!(r#"{{"value":{text}}}"#)), "{json}");
        }
    }

    /// Without `float_roundtrip`, serde_json parses this number as its neighbor.
    #[test]
    fn doubles_are_exact() {
        let text = "90.28571428571429";
        let mut out = Vec::new();
        AvroSchema::parse(r#""double""#, std::iter::empty()).unwrap().write(text.as_bytes(), &mut out).unwrap();
        assert_eq!(out, text.parse::<f64>().unwrap().to_le_bytes());
    }
}
