//! Reads the needed columns with the `parquet` and `arrow-ipc` crates.

use super::{ColumnarInput, KeyType, footer, is_null_folder, key_folders};
use crate::reader::unpack::{ClosedFile, invalid};
use arrow_array::{ArrayRef, RecordBatch, RecordBatchIterator, RecordBatchReader};
use arrow_ipc::reader::{FileReader, StreamReader};
use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use bytes::Bytes;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::{ConvertedType, Type as PhysicalType};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::reader::{ChunkReader, Length};
use parquet::schema::types::ColumnDescPtr;
use rarog_connectors::file_input::ColumnarFormat;
use rarog_dataflow::decode::{ColumnBatch, ColumnRequest, Decoder, TopicReading};
use rarog_dataflow::text::ColumnarRows;
use rarog_plan::value::Type;
use serde_json::Value;
use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::error::Error;
use std::io::{self, BufReader, Cursor, Read, Seek, SeekFrom};
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Once};

const BATCH_ROWS: usize = 8192;
/// Wide rows are read in smaller batches, of about this size.
const BATCH_BYTES: usize = 4 << 20;
/// How many rows tell whether the column `type` names event types, as in CSV.
const SAMPLE_ROWS: usize = 200;

/// Strings whose dictionaries are up to this size are not expanded.
const DICTIONARY_BYTES: i64 = 32 << 10;

/// See [`ColumnRequest::needs_column`].
type ColumnFilter<'f> = &'f dyn Fn(&Field, &dyn Fn(&str) -> bool) -> bool;
type ColumnarResult<T> = Result<T, Box<dyn Error>>;

/// Arrow record batches in memory.
pub struct DataFrame {
    pub schema: SchemaRef,
    pub batches: Vec<RecordBatch>,
    /// The event type of its rows, unless it has a column `event_type`.
    pub event: Option<String>,
}

pub(super) struct ColumnarReader {
    input: ColumnarInput,
    request: ColumnRequest,
    /// The next row.
    position: u64,
    /// The number of rows, if the file states it and has been opened.
    rows: Option<u64>,
    notes: Vec<String>,
    warnings: Vec<String>,
    /// The columns that come from the path. `None` until the file has been opened.
    constants: Option<Vec<(Arc<str>, Value)>>,
    batches: Option<OpenBatches>,
    /// The number of rows whose strings fit into a batch.
    fitting_rows: usize,
    /// The warnings about values that have been reported.
    reported: HashSet<String>,
}

struct OpenBatches {
    /// The mutex only makes it `Sync`.
    reader: parking_lot::Mutex<Box<dyn RecordBatchReader + Send>>,
    /// All columns, including those that are not read.
    schema: SchemaRef,
    rows: Option<u64>,
    /// The rows that have been read and not taken.
    rest: Option<RecordBatch>,
    /// The number of rows that are still to be skipped.
    skipped: u64,
}

trait InputBytes: Read + Seek + Send {}

impl<T: Read + Seek + Send> InputBytes for T {}

impl Length for ColumnarInput {
    fn len(&self) -> u64 {
        self.bytes().seek(SeekFrom::End(0)).unwrap_or(0)
    }
}

impl ChunkReader for ColumnarInput {
    type T = Box<dyn Read>;

    fn get_read(&self, start: u64) -> parquet::errors::Result<Box<dyn Read>> {
        let mut bytes = self.bytes();
        bytes.seek(SeekFrom::Start(start))?;
        Ok(bytes)
    }

    fn get_bytes(&self, start: u64, length: usize) -> parquet::errors::Result<Bytes> {
        if start.saturating_add(length as u64) > self.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let mut bytes = vec![0; length];
        self.get_read(start)?.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}

impl ColumnarInput {
    fn bytes(&self) -> Box<dyn InputBytes> {
        match &self.bytes {
            Some(bytes) => Box::new(Cursor::new(bytes.clone())),
            None => Box::new(BufReader::with_capacity(1024, ClosedFile { path: self.path.clone(), offset: 0 })),
        }
    }

    fn open(&self, position: u64, is_needed: ColumnFilter<'_>) -> ColumnarResult<OpenBatches> {
        let needed_if = |schema: &Schema, has_no_nulls: &dyn Fn(&str) -> bool| -> Vec<usize> {
            (0..schema.fields().len()).filter(|index| is_needed(schema.field(*index), has_no_nulls)).collect()
        };
        let needed = |schema: &Schema| needed_if(schema, &|_| false);
        let mut skipped = position;
        let mut rows = None;
        let (schema, reader): (_, Box<dyn RecordBatchReader + Send>) = match (self.frame.clone(), self.format) {
            (Some(frame), _) => {
                let schema = frame.schema.clone();
                let has_no_nulls = |name: &str| {
                    let has_none = |column: &ArrayRef| !column.data_type().is_floating() && !column.is_nullable();
                    frame.batches.iter().all(|batch| batch.column_by_name(name).is_some_and(has_none))
                };
                let columns = needed_if(&schema, &has_no_nulls);
                let projected = Arc::new(schema.project(&columns)?);
                let batches = (0..frame.batches.len()).map(move |index| frame.batches[index].project(&columns));
                (schema, Box::new(RecordBatchIterator::new(batches, projected)))
            }
            (None, ColumnarFormat::Parquet) => {
                let builder = ParquetRecordBatchReaderBuilder::new_with_metadata(self.clone(), self.metadata()?);
                let schema = builder.schema().clone();
                let has_no_nulls = |name: &str| {
                    let has_none = |chunk: &ColumnChunkMetaData| {
                        matches!(chunk.column_type(), PhysicalType::INT64 | PhysicalType::BYTE_ARRAY)
                            && chunk.statistics().and_then(|of| of.null_count_opt()) == Some(0)
                    };
                    all_chunks(builder.metadata(), name, has_none)
                };
                let mask = ProjectionMask::roots(builder.parquet_schema(), needed_if(&schema, &has_no_nulls));
                let mut groups = Vec::new();
                let mut widest = 1;
                for (index, group) in builder.metadata().row_groups().iter().enumerate() {
                    let count = u64::try_from(group.num_rows())?;
                    rows = Some(count.saturating_add(rows.unwrap_or(0)));
                    if groups.is_empty() && count <= skipped {
                        skipped -= count;
                        continue;
                    }
                    groups.push(index);
                    let columns = group.columns().iter().enumerate().filter(|(leaf, _)| mask.leaf_included(*leaf));
                    let sizes =
                        columns.map(|(_, of)| of.unencoded_byte_array_data_bytes().unwrap_or(of.uncompressed_size()));
                    widest = widest.max(sizes.fold(0, i64::saturating_add).unsigned_abs() / count.max(1));
                }
                let batch_rows = (BATCH_BYTES / widest as usize).clamp(1, BATCH_ROWS);
                let builder = builder.with_projection(mask).with_row_groups(groups).with_batch_size(batch_rows);
                (schema, Box::new(builder.build()?))
            }
            (None, ColumnarFormat::ArrowFile) => {
                self.check_blocks()?;
                let schema = FileReader::try_new(self.bytes(), None)?.schema();
                (schema.clone(), Box::new(FileReader::try_new(self.bytes(), Some(needed(&schema)))?))
            }
            (None, ColumnarFormat::ArrowStream) => {
                self.check_byte_order()?;
                let schema = StreamReader::try_new(self.bytes(), None)?.schema();
                (schema.clone(), Box::new(StreamReader::try_new(self.bytes(), Some(needed(&schema)))?))
            }
        };
        Ok(OpenBatches { reader: reader.into(), schema, rows, rest: None, skipped })
    }

    /// The reader of files would allocate any length that the footer states.
    fn check_blocks(&self) -> ColumnarResult<()> {
        const TAIL_BYTES: usize = 10;
        let end = self.len().saturating_sub(TAIL_BYTES as u64);
        let length = arrow_ipc::reader::read_footer_length(self.get_bytes(end, TAIL_BYTES)?[..].try_into()?)?;
        let bytes = self.get_bytes(end.checked_sub(length as u64).ok_or("its footer is too long")?, length)?;
        let footer = arrow_ipc::root_as_footer(&bytes).map_err(|error| error.to_string())?;
        let fits = |block: &arrow_ipc::Block| {
            [block.bodyLength(), block.metaDataLength().into()].iter().all(|length| length.unsigned_abs() <= end)
        };
        let mut blocks = footer.dictionaries().into_iter().chain(footer.recordBatches()).flatten();
        if blocks.all(fits) { Ok(()) } else { Err("a batch is longer than the file".into()) }
    }

    /// The reader of streams would swap the bytes of all values.
    fn check_byte_order(&self) -> ColumnarResult<()> {
        let mut bytes = self.bytes();
        let mut prefix = [0; 8];
        bytes.read_exact(&mut prefix)?;
        let mut message = Vec::new();
        bytes.take(u64::from_le_bytes(prefix) >> 32).read_to_end(&mut message)?;
        let schema = arrow_ipc::root_as_message(&message).ok().and_then(|message| message.header_as_schema());
        if schema.is_some_and(|schema| !schema.endianness().equals_to_target_endianness()) {
            return Err("it is big-endian, which pyarrow can read and convert".into());
        }
        Ok(())
    }

    fn metadata(&self) -> ColumnarResult<ArrowReaderMetadata> {
        let written = footer::read(self)?;
        let written_schema = written.file_metadata().schema_descr_ptr();
        let mut leaves = written_schema.columns().iter();
        let metadata = ArrowReaderMetadata::try_new(Arc::new(footer::adjusted(written)?), ArrowReaderOptions::new())?;
        let has_small_dictionary = |chunk: &ColumnChunkMetaData| {
            let bytes = chunk.dictionary_page_offset().map(|start| chunk.data_page_offset().saturating_sub(start));
            bytes.is_some_and(|bytes| (1..=DICTIONARY_BYTES).contains(&bytes))
        };
        let as_read = |field: &FieldRef| {
            let field = with_leaf_types(field, &mut leaves);
            if *field.data_type() != DataType::Utf8
                || !all_chunks(metadata.metadata(), field.name(), has_small_dictionary)
            {
                return field;
            }
            let ty = DataType::Dictionary(DataType::Int32.into(), DataType::Utf8.into());
            Arc::new(field.as_ref().clone().with_data_type(ty))
        };
        let fields: Fields = metadata.schema().fields().iter().map(as_read).collect();
        if fields == *metadata.schema().fields() {
            return Ok(metadata);
        }
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        Ok(ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)?)
    }
}

impl OpenBatches {
    /// Returns the rows from the next one on, without taking them.
    fn peek(&mut self) -> ColumnarResult<Option<&RecordBatch>> {
        while self.rest.as_ref().is_none_or(|rest| rest.num_rows() == 0) {
            let Some(batch) = self.reader.get_mut().next().transpose()? else {
                return if self.skipped > 0 { Err("it has fewer rows than were read before".into()) } else { Ok(None) };
            };
            let skipped = self.skipped.min(batch.num_rows() as u64) as usize;
            self.skipped -= skipped as u64;
            self.rest = Some(batch.slice(skipped, batch.num_rows() - skipped));
        }
        Ok(self.rest.as_ref())
    }

    fn advance(&mut self, rows: usize) {
        self.rest = self.rest.take().map(|rest| rest.slice(rows, rest.num_rows() - rows));
    }
}

/// Catches a panic without printing it.
fn catch_quietly<T>(work: impl FnOnce() -> T) -> Option<T> {
    thread_local!(static IS_QUIET: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_QUIET.get() {
                report(panic);
            }
        }));
    });
    IS_QUIET.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_QUIET.set(false);
    result.ok()
}

/// Returns whether a top-level column exists, and all its chunks satisfy a condition.
fn all_chunks(metadata: &ParquetMetaData, name: &str, condition: impl Fn(&ColumnChunkMetaData) -> bool) -> bool {
    let leaves = metadata.file_metadata().schema_descr().columns();
    let leaf = leaves.iter().rposition(|leaf| leaf.path().parts() == [name]);
    leaf.is_some_and(|leaf| metadata.row_groups().iter().all(|group| condition(group.column(leaf))))
}

/// Makes `INT96` leaves instants in microseconds, as Spark means them; in nanoseconds, far dates would wrap around. Marks
/// the bytes of intervals.
fn with_leaf_types(field: &FieldRef, leaves: &mut std::slice::Iter<'_, ColumnDescPtr>) -> FieldRef {
    let own = field.as_ref().clone();
    let ty = match field.data_type() {
        DataType::List(item) => DataType::List(with_leaf_types(item, leaves)),
        DataType::LargeList(item) => DataType::LargeList(with_leaf_types(item, leaves)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(with_leaf_types(item, leaves), *size),
        DataType::Map(entry, is_sorted) => DataType::Map(with_leaf_types(entry, leaves), *is_sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(|of| with_leaf_types(of, leaves)).collect()),
        other => match leaves.next().map(|leaf| (leaf.physical_type(), leaf.converted_type())) {
            Some((PhysicalType::INT96, _)) => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            Some((_, ConvertedType::INTERVAL)) => {
                let mark = HashMap::from([(ColumnBatch::PARQUET_INTERVAL.to_owned(), String::new())]);
                return Arc::new(own.with_metadata(mark));
            }
            _ => other.clone(),
        },
    };
    Arc::new(own.with_data_type(ty))
}

fn unescaped(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn has_local_times(ty: &DataType) -> bool {
    match ty {
        DataType::Timestamp(_, zone) => zone.is_none(),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::Map(item, _) => has_local_times(item.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| has_local_times(field.data_type())),
        DataType::Dictionary(_, values) => has_local_times(values),
        _ => false,
    }
}

impl ColumnarRows for ColumnarReader {
    fn select(&mut self, decoder: &Decoder, reading: &TopicReading) {
        let of_event = self.event().map(|event| decoder.readings().of_event(event));
        self.request = decoder.column_request(of_event.as_ref().unwrap_or(reading));
    }

    fn next(&mut self, most: usize) -> io::Result<Option<ColumnBatch>> {
        // The libraries panic on some damaged files.
        let read = catch_quietly(|| self.read(most));
        read.unwrap_or_else(|| Err("its data is inconsistent".into())).map_err(|error| {
            let name = if self.input.format == ColumnarFormat::Parquet { "Parquet" } else { "Arrow" };
            let cause = error.to_string();
            if cause.starts_with("column ") || self.input.frame.is_some() {
                return invalid(cause);
            }
            let cause = cause.replace("Parquet argument error: ", "").replace("Parquet error: ", "");
            invalid(format_args!(
                "this {name} file is damaged or incomplete, or uses an unsupported feature ({cause}); write or copy it again"
            ))
        })
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn count(&self) -> Option<u64> {
        self.rows
    }

    fn take_notes(&mut self) -> (Vec<String>, Vec<String>) {
        (std::mem::take(&mut self.notes), std::mem::take(&mut self.warnings))
    }

    fn close(&mut self) {
        self.batches = None;
    }
}

impl ColumnarReader {
    pub fn new(input: ColumnarInput, position: u64) -> ColumnarReader {
        ColumnarReader {
            input,
            request: ColumnRequest::default(),
            position,
            rows: None,
            notes: Vec::new(),
            warnings: Vec::new(),
            constants: None,
            batches: None,
            fitting_rows: BATCH_ROWS,
            reported: HashSet::new(),
        }
    }

    /// Returns the event type that was given for its rows.
    fn event(&self) -> Option<&str> {
        self.input.frame.as_ref()?.event.as_deref()
    }

    fn read(&mut self, most: usize) -> ColumnarResult<Option<ColumnBatch>> {
        let mut batches = match self.batches.take() {
            Some(batches) => batches,
            None => {
                self.input.open(self.position, &|field, has_no_nulls| self.request.needs_column(field, has_no_nulls))?
            }
        };
        if self.constants.is_none() {
            self.rows = batches.rows;
            self.constants = Some(self.inspect(&batches.schema)?);
        }
        let Some(rest) = batches.peek()? else {
            return match self.rows.filter(|rows| *rows != self.position) {
                Some(rows) => Err(format!("it states {rows} rows, but has {}", self.position).into()),
                None => Ok(None),
            };
        };
        let constants = self.constants.as_deref().unwrap_or_default();
        let batch = loop {
            let rows = rest.num_rows().min(most).min(self.fitting_rows).max(1);
            match ColumnBatch::of_arrow(&rest.slice(0, rows), constants, &self.request, self.position) {
                Ok(batch) if rows == 1 || batch.text_bytes() <= 2 * BATCH_BYTES => break batch,
                Err(cause) if rows == 1 => return Err(cause.into()),
                _ => self.fitting_rows = rows / 2,
            }
        };
        if batch.text_bytes() < BATCH_BYTES / 2 {
            self.fitting_rows = BATCH_ROWS.min(2 * self.fitting_rows);
        }
        self.warnings.extend(batch.warnings.iter().filter(|warning| self.reported.insert((*warning).clone())).cloned());
        batches.advance(batch.len());
        self.position += batch.len() as u64;
        self.batches = Some(batches);
        Ok(Some(batch))
    }

    /// Notes what users should know about the columns, and returns the constant ones.
    fn inspect(&mut self, schema: &Schema) -> ColumnarResult<Vec<(Arc<str>, Value)>> {
        let fields = schema.fields().iter();
        let mut names: Vec<&str> = fields.clone().map(|field| &**field.name()).collect();
        let mut constants = self.partition_values(&names);
        let has = |name: &str| names.contains(&name) || constants.iter().any(|(own, _)| **own == *name);
        let has_event_types = has("event_type");
        let given = self.event().filter(|_| !has_event_types).map(Arc::from);
        let has_types = has("type") && !has_event_types && given.is_none() && self.names_event_types(&constants)?;
        let default = self.request.wanted.event.clone().filter(|_| has("type") && !has_event_types && !has_types);
        let event = given.or(default);
        if !has_event_types && !has_types {
            let times = fields.clone().filter(|field| matches!(field.data_type(), DataType::Timestamp(..)));
            let times: Vec<&str> = times.map(|field| &**field.name()).collect();
            names.extend(constants.iter().map(|(name, _)| &**name));
            self.request.require(&names)?;
            self.warnings.extend(self.request.warnings(&names, &times));
        }
        let mut seen = HashSet::new();
        for name in fields.clone().map(|field| field.name()).filter(|of| self.request.needs(of) && !seen.insert(*of)) {
            self.warnings.push(format!("several columns are named {name}; the last one is used"));
        }
        let local = fields.filter(|field| self.request.needs(field.name()) && has_local_times(field.data_type()));
        let local: Vec<&str> = local.map(|field| &**field.name()).collect();
        if !local.is_empty() && !self.request.has_zone && self.input.frame.is_none() {
            self.notes.push(format!(
                "the times in {} have no zone, and are read as UTC; time_zone: or --time-zone sets another",
                local.join(", ")
            ));
        }
        constants.retain(|(name, _)| self.request.needs(name));
        constants.extend(event.map(|event| ("event_type".into(), Value::from(&*event))));
        Ok(constants)
    }

    /// Returns the fields that its table's log or its folders provide, unless it has `columns` of their names.
    fn partition_values(&mut self, columns: &[&str]) -> Vec<(Arc<str>, Value)> {
        let request = &self.request;
        let partitions = &self.input.partitions;
        let mut values = Vec::new();
        for ((key, text), key_type) in key_folders(&self.input.path).zip(&partitions.key_types) {
            let key = unescaped(key);
            if columns.contains(&&*key) || partitions.logged.iter().any(|logged| *logged.key == key) {
                continue;
            }
            let int = text.parse::<i64>().ok();
            let plain_int = int.filter(|int| int.to_string() == text);
            let int = match (request.declared_type(&key), key_type) {
                (Type::Str, _) => None,
                (Type::Any, KeyType::Text(_) | KeyType::PaddedInt) if request.is_used_as_text(&key) => None,
                (Type::Any, KeyType::Text(example)) => {
                    if plain_int.is_some() && request.needs(&key) {
                        self.warnings.push(format!(
                            "{key} is a string in all rows, because there is a folder {key}={example}; declare it as str or int"
                        ));
                    }
                    None
                }
                (Type::Any, _) => int,
                // The declaration converts the others.
                _ => plain_int,
            };
            let value = if is_null_folder(text) {
                Value::Null
            } else {
                int.map_or_else(|| unescaped(text).into(), Value::from)
            };
            values.push((key.into(), value));
        }
        for logged in partitions.logged.iter().filter(|logged| !columns.contains(&&*logged.key)) {
            let is_text = *request.declared_type(&logged.key) == Type::Str
                || request.is_used_as_text(&logged.key) && !logged.value.is_i64();
            let value =
                if is_text && !logged.value.is_null() { logged.text.as_str().into() } else { logged.value.clone() };
            values.push((logged.key.clone(), value));
        }
        values
    }

    /// Returns whether the column `type` names an event type of the program in the first rows.
    fn names_event_types(&self, constants: &[(Arc<str>, Value)]) -> ColumnarResult<bool> {
        let mut batches = self.input.open(0, &|field, _| field.name() == "type")?;
        let Some(first) = batches.peek()? else { return Ok(false) };
        let sample =
            ColumnBatch::of_arrow(&first.slice(0, first.num_rows().min(SAMPLE_ROWS)), constants, &self.request, 0)?;
        Ok(sample.has_any("type", &self.request.wanted.event_types))
    }
}
