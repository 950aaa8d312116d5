//! Serializes records as the payloads that `body:` and `format:` specify.

use super::csv::{self, CsvEncoder, CsvTable};
use super::required::SentRecords;
use super::{Encoder, prometheus};
use crate::codec::{self, EncodeError, OutputValue};
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use rarog_columns::batch::Rows;
use rarog_kernels::Kernel;
use rarog_plan::plan::{Expr, Layout, NodeId, Op, Payload, PayloadFormat, Plan};
use rarog_plan::value::Value;
use rarog_plan::value::text::write_text;
use std::sync::Arc;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";
const CSV: &str = "text/csv; charset=utf-8";
const EMPTIED: &str = "a null has emptied the body, or a text in it; write the text as a template, f\"…\", give the \
                       field a default with ??, or write ?? null if an empty message is meant";

#[derive(Debug)]
pub struct EncodedPayload {
    pub bytes: Vec<u8>,
    /// The media type.
    pub content_type: &'static str,
    /// Whether it may share a request with others, separated by line breaks.
    pub is_batchable: bool,
    /// Whether the body is null, rather than empty.
    pub is_null: bool,
}

impl EncodedPayload {
    pub fn is_binary(&self) -> bool {
        ![JSON, TEXT, CSV].contains(&self.content_type)
    }
}

/// Serializes the records of one `.to` or `.alert`.
pub struct PayloadEncoder {
    record: Encoder,
    /// Evaluated by one thread at a time.
    body: Option<Mutex<Kernel>>,
    /// See [`SentRecords::required`].
    required: Option<Mutex<Kernel>>,
    format: Option<PayloadFormat>,
    /// The columns of a CSV file.
    table: Option<CsvEncoder>,
    header: Option<Arc<[u8]>>,
    /// The names of the layout's fields.
    fields: Vec<Arc<str>>,
    time_zone: Option<TimeZone>,
}

impl PayloadEncoder {
    /// `node` is any node whose records the payload is made of.
    pub fn new(plan: &Plan, node: NodeId, payload: &Payload) -> PayloadEncoder {
        let layout = &plan.layouts[plan.nodes[node as usize].layout as usize];
        let compile = |body: &Expr| Mutex::new(Kernel::compile(body, layout, plan.functions.clone().into()));
        let is_csv_file = matches!(payload.format, Some(PayloadFormat::Csv { file: Some(_) }));
        let table = (is_csv_file && payload.body.is_none()).then(|| CsvTable::new(layouts_in_file(plan, payload)));
        let mut header = Vec::new();
        match (&table, &payload.body) {
            (Some(table), _) => table.header(&mut header),
            (_, Some(Expr::Map(entries))) if is_csv_file => {
                let names: Vec<Value> = entries.iter().map(|(name, _)| Value::Str(name.clone())).collect();
                csv::values(&mut header, names.iter());
                header.push(b'\n');
            }
            _ => {}
        }
        let text = if payload.format == Some(PayloadFormat::Text) { text_column(layout) } else { None };
        let required = payload.body.as_ref().or(text.as_ref()).map(|body| SentRecords { plan, node }.required(body));
        PayloadEncoder {
            required: required.filter(|required| !matches!(required, Expr::Const(_))).as_ref().map(compile),
            record: Encoder::new(layout),
            body: payload.body.as_ref().map(compile),
            format: payload.format.clone(),
            fields: layout.columns.iter().filter(|column| !column.hidden).map(|column| column.name.clone()).collect(),
            time_zone: plan.time_zone().and_then(|name| rarog_plan::time_zone::find(name)),
            table: table.map(|table| table.encoder(layout)),
            header: (!header.is_empty()).then(|| header.into()),
        }
    }

    /// Returns the line, with its line break, that a file of these payloads starts with.
    pub fn file_header(&self) -> Option<&Arc<[u8]>> {
        self.header.as_ref()
    }

    /// Returns the payload of each row.
    pub fn payloads(&self, rows: &Rows) -> Vec<Result<EncodedPayload, EncodeError>> {
        let mut payloads = self.unchecked_payloads(rows);
        if let Some(required) = &self.required {
            let values = required.lock().eval(rows);
            for (row, payload) in payloads.iter_mut().enumerate() {
                if payload.is_ok() && values.get(row) == Value::Null {
                    *payload = Err(EncodeError(EMPTIED.into()));
                }
            }
        }
        payloads
    }

    fn unchecked_payloads(&self, rows: &Rows) -> Vec<Result<EncodedPayload, EncodeError>> {
        let Some(body) = &self.body else { return (0..rows.len()).map(|row| self.of_record(rows, row)).collect() };
        let mut body = body.lock();
        let bodies = body.eval(rows);
        let limit_hits = body.limit_hits();
        let payload = |row: usize| match limit_hits.binary_search(&(row as u32)) {
            // Its value is null, which would be sent as an empty message.
            Ok(_) => Err(EncodeError("the body exceeds an evaluation limit".into())),
            Err(_) => self.of_value(&bodies.get(row), true, rows, row),
        };
        (0..rows.len()).map(payload).collect()
    }

    fn csv_row<'v>(&self, out: &mut Vec<u8>, values: impl Iterator<Item = &'v Value>) {
        // Only a file is opened in a spreadsheet.
        if matches!(self.format, Some(PayloadFormat::Csv { file: Some(_) })) {
            csv::values(out, values)
        } else {
            csv::verbatim_values(out, values, self.format == Some(PayloadFormat::CsvRow))
        }
    }

    fn of_record(&self, rows: &Rows, row: usize) -> Result<EncodedPayload, EncodeError> {
        let mut bytes = Vec::new();
        if let Some(table) = &self.table {
            table.row(&mut bytes, rows, row);
            bytes.pop();
            return Ok(EncodedPayload { bytes, content_type: CSV, is_batchable: false, is_null: false });
        }
        let fields = self.record.values(rows, row);
        let mut own = fields.iter().filter(|(name, _)| &***name != "_revision").map(|(_, value)| value);
        let only = own.next().filter(|_| own.next().is_none());
        let has_value = rows.whole.is_none() && self.record.fields.iter().any(|field| &*field.name == "value");
        let text = fields.get("value").or((has_value || fields.is_empty()).then_some(&Value::Null)).or(only);
        let content_type = match (&self.format, text) {
            (Some(PayloadFormat::Text), Some(text)) => return self.of_value(text, true, rows, row),
            (Some(PayloadFormat::Codec(_) | PayloadFormat::Prometheus(_)), ..) => {
                return self.of_value(&Value::Map(fields), false, rows, row);
            }
            // Without a header, a null must keep its place.
            (Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow), ..) if rows.whole.is_none() => {
                let names: indexmap::IndexSet<_> = self.record.fields.iter().map(|field| &field.name).collect();
                self.csv_row(&mut bytes, names.into_iter().map(|name| fields.get(name).unwrap_or(&Value::Null)));
                CSV
            }
            (Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow), ..) => {
                self.csv_row(&mut bytes, fields.values());
                CSV
            }
            _ => {
                self.record.flat(&mut bytes, rows, row);
                JSON
            }
        };
        Ok(EncodedPayload { bytes, content_type, is_batchable: false, is_null: false })
    }

    fn of_value(&self, value: &Value, is_body: bool, rows: &Rows, row: usize) -> Result<EncodedPayload, EncodeError> {
        let mut bytes = Vec::new();
        let mut is_batchable = false;
        let mut content_type = match (&self.format, value) {
            (Some(PayloadFormat::Json), _) | (None, Value::Array(_) | Value::Map(_)) => JSON,
            (Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow), _) => CSV,
            _ => TEXT,
        };
        match (&self.format, value) {
            (_, Value::Null) => {}
            (Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow), Value::Map(map)) => {
                self.csv_row(&mut bytes, map.values())
            }
            (Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow), Value::Array(items)) => {
                self.csv_row(&mut bytes, items.iter())
            }
            (Some(PayloadFormat::Csv { .. } | PayloadFormat::CsvRow), _) => {
                self.csv_row(&mut bytes, std::iter::once(value))
            }
            (Some(PayloadFormat::Prometheus(series)), _) if !matches!(value, Value::Str(_)) => {
                bytes = prometheus::encode(series, rows.event.get(row), rows.time[row], value)?;
            }
            (Some(PayloadFormat::Codec(settings)), _) => {
                let encoder = codec::named(&settings.name).encoder.expect("the checker has accepted it for .to");
                match value {
                    // The program has written the payload itself.
                    Value::Str(_) if encoder.content_type == TEXT => write_text(&mut bytes, value),
                    _ => {
                        let output = OutputValue {
                            event: rows.event.get(row),
                            time: rows.time[row],
                            value,
                            is_body,
                            fields: &self.fields,
                            time_zone: self.time_zone.as_ref(),
                        };
                        (encoder.encode)(settings, &output, &mut bytes)?;
                        (content_type, is_batchable) = (encoder.content_type, encoder.is_batchable);
                    }
                }
            }
            _ => write_text(&mut bytes, value),
        }
        Ok(EncodedPayload { bytes, content_type, is_batchable, is_null: self.body.is_some() && *value == Value::Null })
    }
}

/// Returns the field that `format: "text"` sends, if it is known.
fn text_column(layout: &Layout) -> Option<Expr> {
    let columns = (0..).zip(&layout.columns).filter(|(_, column)| !column.hidden && &*column.name != "_revision");
    let is_only = columns.clone().count() == 1;
    let text = columns.clone().find(|(_, column)| !layout.open && (is_only || &*column.name == "value"));
    text.map(|(index, _)| Expr::Column(index))
}

/// The layouts of all records that go to the same CSV file.
fn layouts_in_file<'p>(plan: &'p Plan, own: &'p Payload) -> impl Iterator<Item = &'p Layout> {
    let shares = |payload: &Payload| payload.format == own.format && payload.body.is_none();
    let nodes = plan.nodes.iter().filter(move |node| matches!(&node.op, Op::Send { payload, .. } if shares(payload)));
    nodes.map(|node| &plan.layouts[node.layout as usize])
}
