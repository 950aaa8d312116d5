//! Table rows and `.enrich` responses in a recording, stored as `.evt` comments.
//!
//! ```text
//! #table Devices
//! #row Devices @1767225600000 {"device_id":"a","limit":70.0}
//! #found Devices 1767225660000000000 @1767225660000 {"device_id":"b","limit":65.0}
//! #unfetched Devices 1767225720000000000 the server answered 503
//! #answer Priced {"key":"7","status":"ok","latency_ms":3,"fields":{"price":9.5}}
//! ```
//! `#found` is a row that a lookup has fetched for the chunk of that time, and `#unfetched` says why it could not. A stream's second `.enrich` is `Priced/2`.

use crate::checkpoint::migrate::answers::add_integer_keys;
use crate::support::error::InputError;
use crate::support::reporter::on_one_line;
use rarog_dataflow::table::TableExport;
use rarog_dataflow::table::enrichment::{AnswerStatus, EnrichAnswer};
use rarog_plan::plan::{Node, NodeId, Op, Plan};
use rarog_plan::value::Value;
use rarog_plan::value::text::write_json;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;

/// The responses for each key, in order of use.
pub type RecordedAnswers = HashMap<Arc<str>, VecDeque<EnrichAnswer>>;

/// The table rows and `.enrich` responses in a recording.
#[derive(Default)]
pub struct RecordedNotes {
    /// The rows of each table, as `.evt` lines.
    pub tables: BTreeMap<NodeId, Vec<u8>>,
    /// The fetched rows as `.evt` lines, by table and by the time of their chunk.
    pub found: BTreeMap<(NodeId, i64), Vec<u8>>,
    /// The reasons of failed fetches, likewise.
    pub unfetched: Vec<(NodeId, i64, Arc<str>)>,
    /// The responses of each `.enrich`.
    pub answers: BTreeMap<NodeId, RecordedAnswers>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct AnswerLine {
    key: Arc<str>,
    status: AnswerStatus,
    #[serde(default)]
    latency_ms: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Arc<str>>,
}

/// Returns whether recordings of a plan contain table rows or `.enrich` responses.
pub fn has_notes(plan: &Plan) -> bool {
    plan.nodes.iter().any(|node| matches!(node.op, Op::Table(_) | Op::Enrich(_)))
}

/// Returns the name that identifies an `.enrich` in a recording.
pub(crate) fn enrich_name(plan: &Plan, node: NodeId) -> String {
    let stream = plan.nodes[node as usize].stream;
    let is_like = |other: &&Node| other.stream == stream && matches!(other.op, Op::Enrich(_));
    match (&plan.streams[stream as usize].name, plan.nodes[..node as usize].iter().filter(is_like).count()) {
        (name, 0) => name.to_string(),
        (name, before) => format!("{name}/{}", before + 1),
    }
}

/// Serializes a table as recording lines.
pub fn table_lines(name: Arc<str>, export: TableExport) -> impl Iterator<Item = String> + Send {
    std::iter::once(format!("#table {name}")).chain(row_lines(format!("#row {name}"), export))
}

/// Formats the rows that were fetched for the chunk of the time `now` as newline-terminated lines.
pub(crate) fn found_lines(table: &str, now: i64, rows: Result<TableExport, &str>) -> String {
    match rows {
        Ok(rows) => row_lines(format!("#found {table} {now}"), rows).map(|line| line + "\n").collect(),
        Err(reason) => format!("#unfetched {table} {now} {}\n", on_one_line(reason)),
    }
}

fn row_lines(prefix: String, export: TableExport) -> impl Iterator<Item = String> + Send {
    export.records().map(move |(time, record)| {
        let mut line = format!("{prefix} @{} ", time.max(0) / 1_000_000);
        write_json(&mut line, &record);
        line
    })
}

/// Formats a response as a newline-terminated line.
pub(crate) fn answer_line(enrich: &str, key: &Arc<str>, answer: &EnrichAnswer) -> String {
    let fields = answer.fields.clone().ok().and_then(|fields| {
        let mut json = String::new();
        write_json(&mut json, &Value::Map(fields));
        RawValue::from_string(json).ok()
    });
    let line = AnswerLine {
        key: key.clone(),
        status: answer.status,
        latency_ms: answer.latency_ms,
        fields,
        error: answer.fields.clone().err(),
    };
    format!("#answer {enrich} {}\n", serde_json::to_string(&line).expect("strings and numbers serialize"))
}

impl RecordedNotes {
    /// Parses an `.evt` file. Lines that name no table or `.enrich` of the plan are ordinary comments.
    pub fn read(path: &Path, plan: &Plan) -> Result<RecordedNotes, InputError> {
        let failed = |error| InputError::file(path, error);
        let tables: HashMap<&str, NodeId> = plan.tables().map(|(node, name, _)| (&**name, node)).collect();
        let enrich = |(id, node): (NodeId, &Node)| {
            if let Op::Enrich(of) = &node.op { Some((enrich_name(plan, id), (id, of.fields.clone()))) } else { None }
        };
        let enriches: HashMap<String, _> = (0..).zip(&plan.nodes).filter_map(enrich).collect();
        let mut notes = RecordedNotes::default();
        for (line, number) in BufReader::new(File::open(path).map_err(failed)?).split(b'\n').zip(1_u64..) {
            let line = line.map_err(failed)?;
            let line = std::str::from_utf8(&line).unwrap_or_default().trim_start_matches('\u{feff}').trim();
            let mut words = line.splitn(3, ' ');
            let [word, name, rest] = std::array::from_fn(|_| words.next().unwrap_or_default());
            if let ("#table" | "#row", Some(node)) = (word, tables.get(name)) {
                notes.tables.entry(*node).or_default().extend(rest.bytes().chain(*b"\n"));
            } else if let ("#found" | "#unfetched", Some(node), Some((now, rest))) =
                (word, tables.get(name), rest.split_once(' '))
                && let Ok(now) = now.parse()
            {
                match word {
                    "#found" => notes.found.entry((*node, now)).or_default().extend(rest.bytes().chain(*b"\n")),
                    _ => notes.unfetched.push((*node, now, rest.into())),
                }
            } else if let ("#answer", Some((node, wanted))) = (word, enriches.get(name)) {
                let wrong = |error| InputError::RecordedAnswer { path: path.into(), line: number, error };
                let AnswerLine { key, status, latency_ms, fields, error } =
                    serde_json::from_str(rest).map_err(wrong)?;
                let failure = || Err(error.unwrap_or_else(|| "there was no answer".into()));
                let fields =
                    fields.map_or_else(failure, |fields| EnrichAnswer::of_json(fields.get().as_bytes(), wanted).fields);
                notes.answers.entry(*node).or_default().entry(key).or_default().push_back(EnrichAnswer {
                    status,
                    latency_ms,
                    fields,
                });
            }
        }
        notes.answers.values_mut().for_each(add_integer_keys);
        Ok(notes)
    }
}
