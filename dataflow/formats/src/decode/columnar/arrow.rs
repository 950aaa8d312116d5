//! Converts Arrow record batches (docs/connectors/parquet.md).

use super::period::period_starts;
use super::{BatchColumn, BatchValues, ColumnBatch, ColumnRequest};
use crate::codec::logical::{DAY_NS, TimeType, decimal_text};
use crate::codec::{DecodedPayload, Rejection, shortest_float};
use crate::decode::CHUNK_BYTES;
use arrow_array::cast::AsArray;
use arrow_array::types::*;
use arrow_array::{AnyDictionaryArray, Array, ArrayAccessor, ArrayRef, ArrowPrimitiveType, RecordBatch};
use arrow_schema::{DataType, Field, IntervalUnit, TimeUnit};
use data_encoding::HEXLOWER;
use rarog_columns::span::StrSpan;
use rarog_plan::value::Type;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The size limit of a batch's strings, which leaves room for their JSON.
const TEXT_BYTES: usize = CHUNK_BYTES / 8;
/// Rows share the strings of a dictionary up to this length.
const SHARED_BYTES: usize = 64;
/// A float holds every integer below this.
const EXACT_DECIMALS: u64 = 1_000_000_000_000_000;
/// A float holds every power of ten up to this one.
const EXACT_SCALE: i8 = 22;

const FAR_TIMES: &str =
    "has times outside the years 1677 to 2262. They are strings, or null if the field is declared as a timestamp";
const LONG_DURATIONS: &str = "has durations beyond 292 years, which are null";
const MONTHS: &str =
    "has intervals with months, whose length varies. They are strings such as P1M2DT0S, and do not fit a duration";
const BYTES_AS_TEXT: &str = "is used like a string, but has bytes; to read them as UTF-8, declare it as str";

impl ColumnBatch {
    /// A key in the metadata of a field, which says that its bytes are Parquet's `INTERVAL`.
    pub const PARQUET_INTERVAL: &str = "rarog:interval";

    /// Converts a batch. `constants` are further columns, each with the same JSON scalar in all rows.
    pub fn of_arrow(
        batch: &RecordBatch,
        constants: &[(Arc<str>, Value)],
        request: &ColumnRequest,
        first_row: u64,
    ) -> Result<ColumnBatch, String> {
        let rows = batch.num_rows();
        let mut converter = ArrowConverter { text: " ".repeat(rows), request, remarks: BTreeSet::new() };
        let mut warnings = Vec::new();
        let mut names = Vec::new();
        let mut columns = Vec::new();
        for (field, array) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let column = converter.column(field, array);
            columns.push(column.map_err(|cause| format!("column {}: {cause}", field.name()))?);
            names.push(field.name().as_str().into());
            warnings.extend(
                std::mem::take(&mut converter.remarks).iter().map(|remark| format!("column {} {remark}", field.name())),
            );
        }
        for (name, value) in constants {
            let values = match (value, value.as_i64()) {
                (_, Some(int)) => BatchValues::Int(vec![int; rows]),
                (Value::Number(number), _) => BatchValues::Float(vec![number.as_f64().unwrap_or_default(); rows]),
                (Value::Bool(flag), _) => BatchValues::Bool(vec![*flag; rows]),
                _ => BatchValues::Text(vec![converter.add(value.as_str().unwrap_or_default()); rows]),
            };
            columns.push(BatchColumn { values, valid: value.is_null().then(|| vec![false; rows]) });
            names.push(name.clone());
        }
        let text = converter.text.into();
        Ok(ColumnBatch { names: names.into(), columns, text, rows, first_row, warnings, shapes: None })
    }
}

impl ColumnRequest {
    /// Like [`ColumnRequest::needs`], but leaves out the columns that cannot change a record, given the file's metadata.
    pub fn needs_column(&self, field: &Field, has_no_nulls: &dyn Fn(&str) -> bool) -> bool {
        let name = field.name().as_str();
        let is_valid = match (self.checked.get(name), field.data_type()) {
            (Some(Type::Int), ty) => ty.is_signed_integer(),
            (Some(Type::Float), ty) => ty.is_signed_integer() || ty.is_floating(),
            (Some(Type::Str), DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View)
            | (Some(Type::Bool), DataType::Boolean) => true,
            _ => false,
        };
        let is_fallback = |(time, names): &(Arc<str>, Vec<&str>)| names.contains(&name) && has_no_nulls(time);
        self.needs(name) && !is_valid && !self.fallback_times.as_ref().is_some_and(is_fallback)
    }
}

struct ArrowConverter<'r> {
    text: String,
    request: &'r ColumnRequest,
    /// What users should know about the current column.
    remarks: BTreeSet<&'static str>,
}

/// A duration, a time of day or an interval.
struct TimeSpan {
    months: i64,
    days: i64,
    ns: i128,
}

impl TimeSpan {
    /// A day counts as 24 hours.
    fn duration(&self) -> Option<i64> {
        i64::try_from(i128::from(self.days) * DAY_NS + self.ns).ok()
    }

    fn write(&self, out: &mut DecodedPayload) -> Result<(), Rejection> {
        match self.duration() {
            _ if self.months != 0 => out.text(&format!("P{}M{}DT{}S", self.months, self.days, self.ns as f64 / 1e9)),
            Some(ns) => out.duration(ns)?,
            None => out.null(),
        }
        Ok(())
    }
}

fn map<T: ArrowPrimitiveType, V>(array: &dyn Array, convert: impl Fn(T::Native) -> V) -> Vec<V> {
    array.as_primitive::<T>().values().iter().map(|value| convert(*value)).collect()
}

/// Returns the values of an array that is stored as signed integers of up to 64 bits, or as smaller unsigned ones.
fn integers(array: &dyn Array) -> Option<Vec<i64>> {
    use TimeUnit::{Microsecond, Millisecond, Nanosecond, Second};
    Some(match array.data_type() {
        DataType::Int8 => map::<Int8Type, _>(array, i64::from),
        DataType::Int16 => map::<Int16Type, _>(array, i64::from),
        DataType::Int32 => map::<Int32Type, _>(array, i64::from),
        DataType::Int64 => map::<Int64Type, _>(array, i64::from),
        DataType::UInt8 => map::<UInt8Type, _>(array, i64::from),
        DataType::UInt16 => map::<UInt16Type, _>(array, i64::from),
        DataType::UInt32 => map::<UInt32Type, _>(array, i64::from),
        DataType::Date32 => map::<Date32Type, _>(array, i64::from),
        DataType::Date64 => map::<Date64Type, _>(array, i64::from),
        DataType::Time32(Second) => map::<Time32SecondType, _>(array, i64::from),
        DataType::Time32(Millisecond) => map::<Time32MillisecondType, _>(array, i64::from),
        DataType::Time64(Microsecond) => map::<Time64MicrosecondType, _>(array, i64::from),
        DataType::Time64(Nanosecond) => map::<Time64NanosecondType, _>(array, i64::from),
        DataType::Timestamp(Second, _) => map::<TimestampSecondType, _>(array, i64::from),
        DataType::Timestamp(Millisecond, _) => map::<TimestampMillisecondType, _>(array, i64::from),
        DataType::Timestamp(Microsecond, _) => map::<TimestampMicrosecondType, _>(array, i64::from),
        DataType::Timestamp(Nanosecond, _) => map::<TimestampNanosecondType, _>(array, i64::from),
        DataType::Duration(Second) => map::<DurationSecondType, _>(array, i64::from),
        DataType::Duration(Millisecond) => map::<DurationMillisecondType, _>(array, i64::from),
        DataType::Duration(Microsecond) => map::<DurationMicrosecondType, _>(array, i64::from),
        DataType::Duration(Nanosecond) => map::<DurationNanosecondType, _>(array, i64::from),
        _ => return None,
    })
}

fn floats(array: &dyn Array) -> Option<Vec<f64>> {
    Some(match array.data_type() {
        DataType::Float16 => map::<Float16Type, _>(array, f64::from),
        DataType::Float32 => map::<Float32Type, _>(array, shortest_float),
        DataType::Float64 => map::<Float64Type, _>(array, f64::from),
        _ => return None,
    })
}

/// Returns the unscaled values of decimals and of `UInt64`, and their scale.
fn decimals(array: &dyn Array) -> Option<(Vec<i128>, i8)> {
    Some(match *array.data_type() {
        DataType::UInt64 => (map::<UInt64Type, _>(array, i128::from), 0),
        DataType::Decimal32(_, scale) => (map::<Decimal32Type, _>(array, i128::from), scale),
        DataType::Decimal64(_, scale) => (map::<Decimal64Type, _>(array, i128::from), scale),
        DataType::Decimal128(_, scale) => (map::<Decimal128Type, _>(array, i128::from), scale),
        _ => return None,
    })
}

fn unit_ns(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1_000_000_000,
        TimeUnit::Millisecond => 1_000_000,
        TimeUnit::Microsecond => 1000,
        TimeUnit::Nanosecond => 1,
    }
}

fn time_type(ty: &DataType) -> Option<TimeType> {
    let (unit_ns, is_local) = match ty {
        DataType::Timestamp(unit, zone) => (unit_ns(*unit).into(), zone.is_none()),
        DataType::Date32 => (DAY_NS, true),
        DataType::Date64 => (1_000_000, true),
        _ => return None,
    };
    Some(TimeType { unit_ns, is_local, keeps_integer: false })
}

fn time_spans(field: &Field, array: &dyn Array) -> Option<Vec<TimeSpan>> {
    let span = |months: i64, days: i64, count: i64, unit: TimeUnit| TimeSpan {
        months,
        days,
        ns: i128::from(count) * i128::from(unit_ns(unit)),
    };
    Some(match *array.data_type() {
        DataType::Duration(unit) | DataType::Time32(unit) | DataType::Time64(unit) => {
            integers(array)?.into_iter().map(|count| span(0, 0, count, unit)).collect()
        }
        DataType::Interval(IntervalUnit::YearMonth) => {
            map::<IntervalYearMonthType, _>(array, |months| span(months.into(), 0, 0, TimeUnit::Second))
        }
        DataType::Interval(IntervalUnit::DayTime) => map::<IntervalDayTimeType, _>(array, |parts| {
            span(0, parts.days.into(), parts.milliseconds.into(), TimeUnit::Millisecond)
        }),
        DataType::Interval(IntervalUnit::MonthDayNano) => map::<IntervalMonthDayNanoType, _>(array, |parts| {
            span(parts.months.into(), parts.days.into(), parts.nanoseconds, TimeUnit::Nanosecond)
        }),
        DataType::FixedSizeBinary(12) if field.metadata().contains_key(ColumnBatch::PARQUET_INTERVAL) => {
            let part = |row, index: usize| i64::from(u32::from_le_bytes(bytes(array, row).as_chunks::<4>().0[index]));
            (0..array.len()).map(|row| span(part(row, 0), part(row, 1), part(row, 2), TimeUnit::Millisecond)).collect()
        }
        _ => return None,
    })
}

/// Returns whether the values of a field are plain bytes, as opposed to a UUID or an interval.
fn is_binary(field: &Field, array: &dyn Array) -> bool {
    match array.data_type() {
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => true,
        DataType::FixedSizeBinary(size) => *size != 16 && !field.metadata().contains_key(ColumnBatch::PARQUET_INTERVAL),
        _ => false,
    }
}

fn bytes(array: &dyn Array, row: usize) -> &[u8] {
    match array.data_type() {
        DataType::Binary => array.as_binary::<i32>().value(row),
        DataType::LargeBinary => array.as_binary::<i64>().value(row),
        DataType::BinaryView => array.as_binary_view().value(row),
        _ => array.as_fixed_size_binary().value(row),
    }
}

/// Returns whether bytes are read as text, because an array of ints cannot fit the declared type.
fn needs_text(declared: &Type) -> bool {
    !matches!(declared, Type::Any | Type::Array(_))
}

/// Returns the declared type of the items of an array or map, or of a member.
fn inner_type<'t>(declared: &'t Type, member: &str) -> &'t Type {
    match declared {
        Type::Array(inner) | Type::Map(_, inner) => inner,
        Type::Record(_, members) => members.iter().find(|(name, _)| **name == *member).map_or(&Type::Any, |(_, ty)| ty),
        _ => &Type::Any,
    }
}

/// Resolves dictionaries and periods. A period that is declared as a number stays its count.
fn plain_values(field: &Field, array: &ArrayRef, declared: &Type) -> Result<ArrayRef, String> {
    let array = without_dictionary(array)?;
    if matches!(declared, Type::Int | Type::Float) { Ok(array) } else { period_starts(field, array) }
}

fn without_dictionary(array: &ArrayRef) -> Result<ArrayRef, String> {
    let Some(dictionary) = array.as_any_dictionary_opt() else { return Ok(array.clone()) };
    arrow_select::take::take(dictionary.values(), dictionary.keys(), None).map_err(|error| error.to_string())
}

fn too_large() -> String {
    format!("its values exceed {} MiB in one batch of rows", TEXT_BYTES >> 20)
}

impl ArrowConverter<'_> {
    fn add(&mut self, text: &str) -> StrSpan {
        self.text.push_str(text);
        ((self.text.len() - text.len()) as u32, text.len() as u32)
    }

    fn column(&mut self, field: &Field, array: &ArrayRef) -> Result<BatchColumn, String> {
        let nulls = array.logical_nulls().filter(|nulls| nulls.null_count() > 0);
        let mut valid: Option<Vec<bool>> = nulls.map(|nulls| nulls.iter().collect());
        if let Some(values) = self.dictionary_texts(array) {
            return Ok(BatchColumn { values: values?, valid });
        }
        let request = self.request;
        let declared = request.declared_type(field.name());
        let array = plain_values(field, array, declared)?;
        if is_binary(field, &array) && *declared == Type::Any && request.is_used_as_text(field.name()) {
            self.remarks.insert(BYTES_AS_TEXT);
        }
        let mut values = match self.scalars(field, &array, declared)? {
            Some(values) => values,
            None => BatchValues::Json(self.json(field, &array, declared)?),
        };
        if let BatchValues::Float(floats) = &mut values
            && !floats.iter().fold(true, |all, float| all & float.is_finite())
        {
            let valid = valid.get_or_insert_with(|| vec![true; floats.len()]);
            for (float, is_valid) in floats.iter_mut().zip(valid).filter(|(float, _)| !float.is_finite()) {
                *float = 0.0;
                *is_valid = false;
            }
        }
        Ok(BatchColumn { values, valid })
    }

    /// Returns `None` unless the array is a dictionary of strings.
    fn dictionary_texts(&mut self, array: &ArrayRef) -> Option<Result<BatchValues, String>> {
        let dictionary = array.as_any_dictionary_opt().filter(|dictionary| !dictionary.values().is_empty())?;
        let values = dictionary.values();
        Some(match values.data_type() {
            DataType::Utf8 => self.looked_up(values.as_string::<i32>(), dictionary),
            DataType::LargeUtf8 => self.looked_up(values.as_string::<i64>(), dictionary),
            DataType::Utf8View => self.looked_up(values.as_string_view(), dictionary),
            _ => return None,
        })
    }

    fn looked_up<'a>(
        &mut self,
        values: impl ArrayAccessor<Item = &'a str>,
        dictionary: &dyn AnyDictionaryArray,
    ) -> Result<BatchValues, String> {
        let all = || (0..values.len()).map(|key| values.value(key));
        let keys = dictionary.keys().as_primitive_opt::<Int32Type>();
        let is_small = || values.len() <= dictionary.len() && all().all(|text| text.len() <= SHARED_BYTES);
        let Some(keys) = keys.filter(|_| is_small()) else {
            return self.texts(dictionary.normalized_keys().into_iter().map(|key| Some(values.value(key))));
        };
        let spans: Vec<StrSpan> = all().map(|text| self.add(text)).collect();
        // The key of a null can be anything.
        Ok(BatchValues::Text(keys.values().iter().map(|key| spans[(*key as usize).min(spans.len() - 1)]).collect()))
    }

    /// Returns `None` if the values need JSON.
    fn scalars(&mut self, field: &Field, array: &ArrayRef, declared: &Type) -> Result<Option<BatchValues>, String> {
        Ok(match array.data_type() {
            DataType::Boolean => Some(BatchValues::Bool(array.as_boolean().values().iter().collect())),
            DataType::Utf8 => {
                let strings = array.as_string::<i32>();
                let offsets = strings.value_offsets();
                let bytes = &strings.value_data()[offsets[0] as usize..offsets[offsets.len() - 1] as usize];
                if self.text.len() + bytes.len() > TEXT_BYTES {
                    return Err(too_large());
                }
                let (start, _) = self.add(simdutf8::basic::from_utf8(bytes).map_err(|_| "it is not UTF-8")?);
                let span = |ends: &[i32]| (start + (ends[0] - offsets[0]) as u32, (ends[1] - ends[0]) as u32);
                Some(BatchValues::Text(offsets.windows(2).map(span).collect()))
            }
            DataType::LargeUtf8 => Some(self.texts(array.as_string::<i64>().iter())?),
            DataType::Utf8View => Some(self.texts(array.as_string_view().iter())?),
            _ if is_binary(field, array) && needs_text(declared) => {
                let texts: Vec<_> = (0..array.len()).map(|row| str::from_utf8(bytes(array, row)).ok()).collect();
                if texts.contains(&None) { None } else { Some(self.texts(texts.into_iter())?) }
            }
            ty if ty.is_integer() && *ty != DataType::UInt64 => integers(array).map(BatchValues::Int),
            ty if ty.is_floating() => floats(array).map(BatchValues::Float),
            ty => match (time_type(ty), decimals(array)) {
                (Some(time), _) => {
                    let counts = integers(array).unwrap_or_default();
                    let unit = time.unit_ns as i64;
                    let fits =
                        counts.iter().fold(0, |most, count| count.unsigned_abs().max(most)) <= (i64::MAX / unit) as u64;
                    let is_far = |(row, count): (usize, &i64)| count.checked_mul(unit).is_none() && array.is_valid(row);
                    if !fits && counts.iter().enumerate().any(is_far) {
                        self.remarks.insert(FAR_TIMES);
                    }
                    let is_plain = fits && !(time.is_local && self.request.has_zone);
                    is_plain.then(|| BatchValues::Time(counts.into_iter().map(|count| count * unit).collect()))
                }
                (_, Some((unscaled, 0))) => {
                    unscaled.into_iter().map(i64::try_from).collect::<Result<_, _>>().ok().map(BatchValues::Int)
                }
                (_, Some((unscaled, scale @ 1..=EXACT_SCALE))) if *declared != Type::Str => {
                    let divisor = 10_i128.pow(scale as u32) as f64;
                    let is_exact = unscaled.iter().all(|value| value.unsigned_abs() < EXACT_DECIMALS.into());
                    is_exact.then(|| {
                        BatchValues::Float(unscaled.iter().map(|value| *value as i64 as f64 / divisor).collect())
                    })
                }
                _ => None,
            },
        })
    }

    fn texts<'t>(&mut self, texts: impl Iterator<Item = Option<&'t str>>) -> Result<BatchValues, String> {
        let mut spans = Vec::with_capacity(texts.size_hint().0);
        for text in texts.map(Option::unwrap_or_default) {
            if self.text.len() + text.len() > TEXT_BYTES {
                return Err(too_large());
            }
            spans.push(self.add(text));
        }
        Ok(BatchValues::Text(spans))
    }

    fn json(&mut self, field: &Field, array: &ArrayRef, declared: &Type) -> Result<Vec<StrSpan>, String> {
        let writer = self.writer(field, array, declared)?;
        let mut payload = DecodedPayload::default();
        let mut spans = Vec::with_capacity(array.len());
        for row in 0..array.len() {
            payload.reset(TEXT_BYTES);
            // Only a nested value becomes JSON, so the value is an element.
            let element = |out: &mut DecodedPayload| writer.write_all(row..row + 1, out);
            payload.wrapped(element).map_err(|rejection| format!("a value is {}", rejection.detail))?;
            let json = payload.records().next().map_or(&b"[]"[..], |record| record.text);
            if self.text.len() + json.len() > TEXT_BYTES {
                return Err(too_large());
            }
            spans.push(self.add(&String::from_utf8_lossy(&json[1..json.len() - 1])));
            // The next text may start with a digit.
            self.text.push(' ');
        }
        Ok(spans)
    }
}

type WriteValue = Box<dyn Fn(usize, &mut DecodedPayload) -> Result<(), Rejection>>;

/// Writes the values of an array as JSON.
struct ValueWriter {
    array: ArrayRef,
    write: WriteValue,
}

fn scalar(write: impl Fn(usize, &mut DecodedPayload) + 'static) -> WriteValue {
    Box::new(move |row, out| {
        write(row, out);
        Ok(())
    })
}

impl ArrowConverter<'_> {
    fn writer(&mut self, field: &Field, array: &ArrayRef, declared: &Type) -> Result<ValueWriter, String> {
        let array = plain_values(field, array, declared)?;
        Ok(ValueWriter { write: self.write_value(field, array.clone(), declared)?, array })
    }

    fn write_value(&mut self, field: &Field, array: ArrayRef, declared: &Type) -> Result<WriteValue, String> {
        if let Some((unscaled, scale)) = decimals(&array) {
            return Ok(scalar(move |row, out| write_decimal(&unscaled[row].to_be_bytes(), scale, out)));
        }
        if let Some(floats) = floats(&array) {
            return Ok(scalar(move |row, out| out.float(floats[row])));
        }
        if let Some(spans) = time_spans(field, &array) {
            for (_, span) in spans.iter().enumerate().filter(|(row, _)| array.is_valid(*row)) {
                if span.months != 0 {
                    self.remarks.insert(MONTHS);
                } else if span.duration().is_none() {
                    self.remarks.insert(LONG_DURATIONS);
                }
            }
            return Ok(Box::new(move |row, out| spans[row].write(out)));
        }
        if let Some(counts) = integers(&array) {
            return Ok(match time_type(array.data_type()) {
                Some(time) => Box::new(move |row, out| time.write(counts[row], out)),
                None => scalar(move |row, out| out.int(counts[row])),
            });
        }
        if is_binary(field, &array) {
            let needs_text = needs_text(declared);
            return Ok(Box::new(move |row, out| {
                let bytes = bytes(&array, row);
                if needs_text && out.text_bytes(bytes).is_some() { Ok(()) } else { out.bytes(bytes) }
            }));
        }
        Ok(match array.data_type().clone() {
            DataType::Null => scalar(|_, out| out.null()),
            DataType::Boolean => scalar(move |row, out| out.bool(array.as_boolean().value(row))),
            DataType::Utf8 => scalar(move |row, out| out.text(array.as_string::<i32>().value(row))),
            DataType::LargeUtf8 => scalar(move |row, out| out.text(array.as_string::<i64>().value(row))),
            DataType::Utf8View => scalar(move |row, out| out.text(array.as_string_view().value(row))),
            DataType::FixedSizeBinary(16) => scalar(move |row, out| {
                let hex = HEXLOWER.encode(array.as_fixed_size_binary().value(row));
                out.text(&[&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-"));
            }),
            DataType::Decimal256(_, scale) => scalar(move |row, out| {
                write_decimal(&array.as_primitive::<Decimal256Type>().value(row).to_be_bytes(), scale, out);
            }),
            DataType::List(item) => {
                let list = array.as_list::<i32>();
                let offsets = list.value_offsets().iter().map(|at| *at as usize).collect();
                self.write_list(&item, list.values(), offsets, declared)?
            }
            DataType::LargeList(item) => {
                let list = array.as_list::<i64>();
                let offsets = list.value_offsets().iter().map(|at| *at as usize).collect();
                self.write_list(&item, list.values(), offsets, declared)?
            }
            DataType::FixedSizeList(item, size) => {
                let offsets = (0..=array.len()).map(|row| row * size as usize).collect();
                self.write_list(&item, array.as_fixed_size_list().values(), offsets, declared)?
            }
            DataType::Struct(fields) => {
                let mut members = Vec::new();
                for (field, values) in fields.iter().zip(array.as_struct().columns()) {
                    members.push(self.writer(field, values, inner_type(declared, field.name()))?);
                }
                Box::new(move |row, out| {
                    out.open(b'{')?;
                    for (field, member) in fields.iter().zip(&members) {
                        member.write(row, out.key(field.name()))?;
                    }
                    out.close(b'}')
                })
            }
            DataType::Map(..) => {
                let offsets: Vec<usize> = array.as_map().value_offsets().iter().map(|at| *at as usize).collect();
                let used = |all: &ArrayRef| all.slice(offsets[0], offsets[array.len()] - offsets[0]);
                let entry = array.as_map().entries().fields();
                let keys = map_keys(&entry[0], &used(array.as_map().keys()), declared)?;
                let values = self.writer(&entry[1], &used(array.as_map().values()), inner_type(declared, ""))?;
                Box::new(move |row, out| {
                    out.open(b'{')?;
                    for entry in (offsets[row]..offsets[row + 1]).map(|entry| entry - offsets[0]) {
                        values.write(entry, out.key(&keys[entry]))?;
                    }
                    out.close(b'}')
                })
            }
            other => return Err(format!("the type {other} is not supported; cast it to a string or a number")),
        })
    }

    fn write_list(
        &mut self,
        item: &Field,
        items: &ArrayRef,
        offsets: Vec<usize>,
        declared: &Type,
    ) -> Result<WriteValue, String> {
        // A slice of a batch still has the items of all rows.
        let first = offsets[0];
        let items =
            self.writer(item, &items.slice(first, offsets[offsets.len() - 1] - first), inner_type(declared, ""))?;
        Ok(Box::new(move |row, out| items.write_all(offsets[row] - first..offsets[row + 1] - first, out)))
    }
}

impl ValueWriter {
    fn write(&self, row: usize, out: &mut DecodedPayload) -> Result<(), Rejection> {
        if self.array.is_valid(row) {
            return (self.write)(row, out);
        }
        out.null();
        Ok(())
    }

    fn write_all(&self, mut rows: std::ops::Range<usize>, out: &mut DecodedPayload) -> Result<(), Rejection> {
        out.open(b'[')?;
        rows.try_for_each(|row| self.write(row, out))?;
        out.close(b']')
    }
}

fn write_decimal(unscaled: &[u8], scale: i8, out: &mut DecodedPayload) {
    out.json(&decimal_text(unscaled, scale.into()).expect("it has at most 32 bytes"));
}

/// Returns strings as they are, and other keys as JSON.
fn map_keys(field: &Field, keys: &ArrayRef, map: &Type) -> Result<Vec<String>, String> {
    let mut converter =
        ArrowConverter { text: String::new(), request: &ColumnRequest::default(), remarks: BTreeSet::new() };
    let spans = converter.json(field, keys, if *map == Type::Any { map } else { &Type::Str })?;
    let key = |(start, length): StrSpan| {
        let json = &converter.text[start as usize..(start + length) as usize];
        serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
    };
    Ok(spans.into_iter().map(key).collect())
}
