//! Converts results to Arrow (docs/guides/python.md).

use super::ResultTable;
use arrow_array::{
    ArrayRef, BooleanArray, DurationNanosecondArray, Float64Array, Int64Array, LargeListArray, LargeStringArray,
    MapArray, RecordBatch, StructArray, TimestampNanosecondArray, new_null_array,
};
use arrow_buffer::{ArrowNativeType, Buffer, NullBuffer, OffsetBuffer, ScalarBuffer, ToByteSlice};
use arrow_schema::{DataType, Field, Fields, TimeUnit};
use bytes::Bytes;
use indexmap::IndexSet;
use rarog_dataflow::column::{Column, Prim, StrColumn, from_values};
use rarog_dataflow::span::NULL_SPAN;
use rarog_lang::value::text::{to_text, write_json};
use rarog_lang::value::{Map, Type, Value};
use std::sync::Arc;

/// Maps with more distinct keys do not become structs, which have a column for each key.
const STRUCT_FIELDS: usize = 100;
/// A float holds every integer up to this.
const EXACT_INTS: u64 = 1 << 53;

impl ResultTable {
    /// Returns at least one batch. `zone` labels the timestamps.
    pub fn to_arrow(&self, zone: Option<&str>) -> Vec<RecordBatch> {
        let writer = ArrowWriter { zone: zone.map(Into::into) };
        let convert = |batch: &Vec<Column>| {
            let columns = self.columns.iter().zip(batch);
            let arrays = columns.map(|(of, values)| (&*of.name, writer.array(values, &of.ty), true));
            RecordBatch::try_from_iter_with_nullable(arrays).expect("there are columns, and all have the same length")
        };
        self.batches.iter().map(convert).collect()
    }
}

struct ArrowWriter {
    zone: Option<Arc<str>>,
}

/// Lets Arrow refer to the values of a column without copying them.
struct SharedValues<T>(Arc<Vec<T>>);

impl<T: ArrowNativeType> AsRef<[u8]> for SharedValues<T> {
    fn as_ref(&self) -> &[u8] {
        self.0.to_byte_slice()
    }
}

fn values<T: ArrowNativeType>(prim: &Prim<T>) -> ScalarBuffer<T> {
    Buffer::from(Bytes::from_owner(SharedValues(prim.values.clone()))).into()
}

struct SharedText(Arc<str>);

impl AsRef<[u8]> for SharedText {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// Refers to the text of a column without copying it. Returns `None` unless that has its strings in order.
fn shared_strings(texts: &StrColumn) -> Option<LargeStringArray> {
    let offsets = texts.offsets()?;
    let has_nulls = texts.spans.iter().any(|(start, _)| *start == NULL_SPAN);
    let nulls = has_nulls.then(|| texts.spans.iter().map(|(start, _)| *start != NULL_SPAN).collect());
    let text = Buffer::from(Bytes::from_owner(SharedText(texts.text.clone())));
    LargeStringArray::try_new(OffsetBuffer::new(offsets.into()), text, nulls).ok()
}

fn nulls<T>(prim: &Prim<T>) -> Option<NullBuffer> {
    prim.valid.as_ref().map(|valid| valid.as_slice().into())
}

fn field(name: &str, array: &ArrayRef) -> Arc<Field> {
    Arc::new(Field::new(name, array.data_type().clone(), true))
}

impl ArrowWriter {
    fn data_type(&self, ty: &Type) -> DataType {
        match ty {
            Type::Bool => DataType::Boolean,
            Type::Int => DataType::Int64,
            Type::Float => DataType::Float64,
            Type::Str => DataType::LargeUtf8,
            Type::Time => DataType::Timestamp(TimeUnit::Nanosecond, self.zone.clone()),
            Type::Duration => DataType::Duration(TimeUnit::Nanosecond),
            Type::Array(item) => DataType::new_large_list(self.data_type(item), true),
            Type::Any | Type::Null | Type::Map(..) | Type::Record(..) => DataType::Null,
        }
    }

    fn array(&self, column: &Column, ty: &Type) -> ArrayRef {
        match column {
            Column::Null(rows) => new_null_array(&self.data_type(ty), *rows),
            Column::Bool(prim) => Arc::new(BooleanArray::new(prim.values.as_slice().into(), nulls(prim))),
            Column::Int(prim) => Arc::new(Int64Array::new(values(prim), nulls(prim))),
            Column::Float(prim) => Arc::new(Float64Array::new(values(prim), nulls(prim))),
            Column::Time(prim) => {
                Arc::new(TimestampNanosecondArray::new(values(prim), nulls(prim)).with_timezone_opt(self.zone.clone()))
            }
            Column::Duration(prim) => Arc::new(DurationNanosecondArray::new(values(prim), nulls(prim))),
            Column::Str(texts) => {
                Arc::new(shared_strings(texts).unwrap_or_else(|| (0..column.len()).map(|row| texts.get(row)).collect()))
            }
            Column::Json(_) => self.array(column.parsed(), ty),
            Column::Any(values) => self.of_values(values.to_vec(), ty),
        }
    }

    fn of_values(&self, values: Vec<Value>, ty: &Type) -> ArrayRef {
        let values = match from_values(values) {
            Column::Any(values) => values,
            narrowed => return self.array(&narrowed, ty),
        };
        let all = |is_kind: fn(&Value) -> bool| values.iter().all(|value| *value == Value::Null || is_kind(value));
        let nulls = || Some(values.iter().map(|value| *value != Value::Null).collect());
        if all(|value| as_float(value).is_some()) {
            Arc::new(values.iter().map(as_float).collect::<Float64Array>())
        } else if all(|value| matches!(value, Value::Array(_))) {
            let lists = || values.iter().map(|value| if let Value::Array(items) = value { &items[..] } else { &[] });
            let item_type = if let Type::Array(item) = ty { item } else { &Type::Any };
            let items = self.of_values(lists().flatten().cloned().collect(), item_type);
            let offsets = OffsetBuffer::from_lengths(lists().map(<[Value]>::len));
            Arc::new(LargeListArray::new(field("item", &items), offsets, items, nulls()))
        } else if all(|value| matches!(value, Value::Map(_))) {
            let empty = Map::default();
            let maps: Vec<_> = values.iter().map(|of| if let Value::Map(map) = of { &**map } else { &empty }).collect();
            self.of_maps(&maps, nulls())
        } else {
            Arc::new(values.iter().map(as_text).collect::<LargeStringArray>())
        }
    }

    fn of_maps(&self, maps: &[&Map], nulls: Option<NullBuffer>) -> ArrayRef {
        let keys = || maps.iter().flat_map(|map| map.keys());
        let names: IndexSet<_> = keys().collect();
        if (1..=STRUCT_FIELDS).contains(&names.len()) {
            let member = |name: &&Arc<str>| {
                self.of_values(maps.iter().map(|map| map.get(*name).cloned().unwrap_or_default()).collect(), &Type::Any)
            };
            let members: Vec<_> = names.iter().map(member).collect();
            let fields = names.iter().zip(&members).map(|(name, member)| field(name, member)).collect();
            return Arc::new(StructArray::new(fields, members, nulls));
        }
        let keys: ArrayRef = Arc::new(LargeStringArray::from_iter_values(keys().collect::<Vec<_>>()));
        let items = self.of_values(maps.iter().flat_map(|map| map.values()).cloned().collect(), &Type::Any);
        let fields = Fields::from([Arc::new(Field::new("key", DataType::LargeUtf8, false)), field("value", &items)]);
        let entries = Arc::new(Field::new("entries", DataType::Struct(fields.clone()), false));
        let offsets = OffsetBuffer::from_lengths(maps.iter().map(|map| map.len()));
        Arc::new(MapArray::new(entries, offsets, StructArray::new(fields, vec![keys, items], None), nulls, false))
    }
}

fn as_float(value: &Value) -> Option<f64> {
    match *value {
        Value::Float(float) => Some(float),
        Value::Int(int) if int.unsigned_abs() <= EXACT_INTS => Some(int as f64),
        _ => None,
    }
}

fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::Array(_) | Value::Map(_) => {
            let mut json = String::new();
            write_json(&mut json, value);
            Some(json)
        }
        _ => Some(to_text(value)),
    }
}
