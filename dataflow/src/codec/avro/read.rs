//! Avro to JSON. Unions are unwrapped, and logical types become JSON timestamps, dates, times and numbers.

use super::AvroSchema;
use crate::codec::{DecodedPayload, Rejection};
use apache_avro::Schema;
use apache_avro::schema::{DecimalSchema, InnerDecimalSchema, UuidSchema};
use data_encoding::HEXLOWER;
use std::fmt::Display;

/// The number of items by which a collection may exceed the payload's byte count. Only nulls and empty records take no
/// bytes.
const EMPTY_ITEMS: u64 = 65_536;
/// The largest scale of a decimal that is written without an exponent.
const PLAIN_SCALE: usize = 76;
const DAY_NS: i128 = 86_400_000_000_000;

struct AvroReader<'p> {
    rest: &'p [u8],
    length: usize,
}

impl<'p> AvroReader<'p> {
    fn invalid(&self, cause: impl Display) -> Rejection {
        Rejection::invalid_at("Avro", (self.length - self.rest.len()).min(self.length.saturating_sub(1)), cause)
    }

    fn take(&mut self, count: usize) -> Result<&'p [u8], Rejection> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or_else(|| self.invalid("the payload ends early"))?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Rejection> {
        Ok(self.take(N)?.try_into().expect("it has that length"))
    }

    fn long(&mut self) -> Result<i64, Rejection> {
        let mut zigzag = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            zigzag |= u64::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
        }
        Err(self.invalid("an integer is too long"))
    }

    fn bytes(&mut self) -> Result<&'p [u8], Rejection> {
        let length = usize::try_from(self.long()?).map_err(|_| self.invalid("a length is negative"))?;
        self.take(length)
    }

    fn text(&mut self) -> Result<&'p str, Rejection> {
        str::from_utf8(self.bytes()?).map_err(|_| self.invalid("a string is not UTF-8"))
    }

    fn choice<'s, T>(&mut self, among: &'s [T]) -> Result<&'s T, Rejection> {
        let index = self.long()?;
        usize::try_from(index)
            .ok()
            .and_then(|at| among.get(at))
            .ok_or_else(|| self.invalid(format_args!("there is no variant {index}")))
    }

    /// Reads the blocks of an array or a map.
    fn items(&mut self, mut item: impl FnMut(&mut Self) -> Result<(), Rejection>) -> Result<(), Rejection> {
        let mut allowed = self.rest.len() as u64 + EMPTY_ITEMS;
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                // Skip the block's byte size.
                self.long()?;
            }
            allowed = allowed
                .checked_sub(count.unsigned_abs())
                .ok_or_else(|| self.invalid("a collection has too many items"))?;
            for _ in 0..count.unsigned_abs() {
                item(self)?;
            }
        }
    }

    fn decimal(&mut self, decimal: &DecimalSchema) -> Result<String, Rejection> {
        let bytes = match &decimal.inner {
            InnerDecimalSchema::Bytes => self.bytes()?,
            InnerDecimalSchema::Fixed(fixed) => self.take(fixed.size)?,
        };
        let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
        let unscaled = bytes.iter().try_fold(sign, |sum: i128, byte| sum.checked_mul(256)?.checked_add((*byte).into()));
        let unscaled = unscaled.ok_or_else(|| self.invalid("a decimal has more than 38 digits"))?;
        Ok(match decimal.scale {
            0 => unscaled.to_string(),
            scale @ ..=PLAIN_SCALE => {
                let digits = format!("{:01$}", unscaled.unsigned_abs(), scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                format!("{}{whole}.{fraction}", if unscaled < 0 { "-" } else { "" })
            }
            scale => format!("{unscaled}e-{scale}"),
        })
    }
}

impl AvroSchema {
    /// Appends a record. Any other value becomes the field `value`.
    pub fn read(&self, payload: &[u8], out: &mut DecodedPayload) -> Result<(), Rejection> {
        let mut reader = AvroReader { rest: payload, length: payload.len() };
        let mut schema = &self.root;
        if let Schema::Union(union) = schema {
            schema = reader.choice(union.variants())?;
        }
        if matches!(self.resolve(schema), Ok(Schema::Record(_) | Schema::Map(_))) {
            self.value(schema, &mut reader, out)?;
        } else {
            out.open(b'{')?;
            self.value(schema, &mut reader, out.key("value"))?;
            out.close(b'}')?;
        }
        match reader.rest.len() {
            0 => Ok(()),
            left if payload.first() == Some(&0) => Err(reader.invalid(format_args!(
                "{left} bytes are left over; for the framing of a schema registry, set registry"
            ))),
            left => Err(reader.invalid(format_args!("{left} bytes are left over; was it written with this schema?"))),
        }
    }

    fn value(&self, schema: &Schema, reader: &mut AvroReader<'_>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        match self.resolve(schema).map_err(|reason| reader.invalid(reason))? {
            Schema::Record(record) => {
                out.open(b'{')?;
                for field in &record.fields {
                    self.value(&field.schema, reader, out.key(&field.name))?;
                }
                out.close(b'}')
            }
            Schema::Map(map) => {
                out.open(b'{')?;
                reader.items(|reader| {
                    let name = reader.text()?;
                    self.value(&map.types, reader, out.key(name))
                })?;
                out.close(b'}')
            }
            Schema::Array(array) => {
                out.open(b'[')?;
                reader.items(|reader| self.value(&array.items, reader, out))?;
                out.close(b']')
            }
            Schema::Union(union) => self.value(reader.choice(union.variants())?, reader, out),
            other => scalar(other, reader, out),
        }
    }
}

/// Returns the nanoseconds in a unit of a timestamp.
pub(super) fn timestamp_unit(schema: &Schema) -> Option<i128> {
    match schema {
        Schema::Date => Some(DAY_NS),
        Schema::TimestampMillis | Schema::LocalTimestampMillis => Some(1_000_000),
        Schema::TimestampMicros | Schema::LocalTimestampMicros => Some(1000),
        Schema::TimestampNanos | Schema::LocalTimestampNanos => Some(1),
        _ => None,
    }
}

fn scalar(schema: &Schema, reader: &mut AvroReader<'_>, out: &mut DecodedPayload) -> Result<(), Rejection> {
    match schema {
        Schema::Null => out.null(),
        Schema::Boolean => out.literal(reader.array::<1>()? != [0]),
        Schema::Int | Schema::Long | Schema::TimeMillis | Schema::TimeMicros => out.int(reader.long()?),
        Schema::Float => out.short_float(f32::from_le_bytes(reader.array()?)),
        Schema::Double => out.float(f64::from_le_bytes(reader.array()?)),
        Schema::String | Schema::Uuid(UuidSchema::String) => out.text(reader.text()?),
        Schema::Uuid(UuidSchema::Fixed(_)) => {
            let hex = HEXLOWER.encode(reader.take(16)?);
            out.text(&[&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"));
        }
        Schema::Enum(symbols) => out.text(reader.choice(&symbols.symbols)?),
        Schema::Fixed(fixed) | Schema::Duration(fixed) => out.bytes(reader.take(fixed.size)?)?,
        Schema::Decimal(decimal) => out.literal(reader.decimal(decimal)?),
        other => match timestamp_unit(other) {
            Some(unit) => out.time(i128::from(reader.long()?) * unit),
            None => out.bytes(reader.bytes()?)?,
        },
    }
    Ok(())
}
