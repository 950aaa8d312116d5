//! What a checkpoint says of itself: whose it is, where the input and the outputs stand, and which states follow.

use rarog_dataflow::text::TextForm;
use rarog_lang::stable_id::StableId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Version of the form; a reader refuses those that it does not know.
pub const FORMAT: u32 = 1;
/// The same if outputs are in it: who does not know of them would lose them.
pub const FORMAT_WITH_OUTPUTS: u32 = 2;

/// Stored as JSON, so that people can look into it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`FORMAT`] or [`FORMAT_WITH_OUTPUTS`].
    pub format: u32,
    /// The version of rarog that wrote it.
    pub build: String,
    /// Name of the pipeline.
    pub pipeline: String,
    /// Which life of the pipeline: a run that forgets begins another one.
    pub incarnation: u64,
    /// Number of the chunk that it stands behind.
    pub chunk: u64,
    /// Wall clock when it was written, ns since 1970.
    pub written: i64,
    /// The hash of an example, by which a build notices that it hashes keys in another way.
    pub key_hash: u64,
    /// A hash of the stable ids of all operators.
    pub program: StableId,
    /// Where the input stands.
    pub input: InputPosition,
    /// Lengths of the outputs that are files.
    pub outputs: Vec<OutputPosition>,
    /// States, in the order in which their parts follow.
    pub operators: Vec<OperatorManifest>,
    /// Attachments, which follow the states.
    pub attachments: Vec<StatePart>,
    /// Sinks whose outputs are in the last attachments, one for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sinks: Vec<SinkManifest>,
}

/// A sink that is to deliver outputs which are in the checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SinkManifest {
    /// Its client id; empty for outputs that no client has sent.
    pub client: String,
    pub connector: String,
    /// The number of its next output.
    pub next: u64,
}

/// Where the input stands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum InputPosition {
    /// `--input`.
    File(FilePosition),
    /// A live run.
    Live(LivePosition),
}

/// Where the sources of a live run stand. Messages are not counted: a broker sends again what is not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LivePosition {
    /// By source.
    pub sources: Vec<SourcePosition>,
    /// Client ids. For each there is an attachment with the messages that are in the states and that the broker may
    /// send again.
    pub clients: Vec<String>,
    /// Wall clock that timers count from, ns.
    pub timers: Option<i64>,
    /// All inputs have ended, which ended event time, too.
    pub ended: bool,
    /// By client id, topics of markers that have not come: what comes before them is not for this pipeline.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub markers: BTreeMap<String, String>,
}

/// Where a source stands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// What it reads: a path, or client id and filter.
    pub name: String,
    /// Of a file the bytes, of a generator the readings before it.
    pub offset: u64,
    /// Records before it.
    pub records: u64,
    /// Event time of the last record, for those without, ns.
    pub time: i64,
    /// `.evt`: offset of the last BATCH, ns.
    pub batch: i64,
    /// Its largest event time, ns.
    pub clock: Option<i64>,
    /// Have the first rows of its table not all come?
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_loading: bool,
    /// A hash of what the program says of the tables that have got their first rows from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table_definitions: Option<u64>,
    /// Whether rows have arrived that the broker does not keep while the pipeline is down.
    #[serde(rename = "has_qos_0_rows", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_best_effort_rows: bool,
    /// Of a file what it is, if it is not lines in UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub form: Option<TextForm>,
}

/// A place in a file, between two lines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FilePosition {
    /// The file, as it was named.
    pub path: String,
    /// Bytes before it.
    pub offset: u64,
    /// Event time of the record before it, ns: records without a time have that.
    pub time: i64,
    /// `.evt`: offset of the last BATCH before it, ns.
    pub batch: i64,
    /// It is the end, which ended event time, too.
    pub ended: bool,
    /// Checksums of what is at the file's beginning and before this place: is it the same file?
    pub looks: (u32, u32),
    /// Length of a file that is read in the order of its BATCH offsets: bytes are counted in that order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<u64>,
    /// What the file is, if it is not lines in UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub form: Option<TextForm>,
}

/// How long an output is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OutputPosition {
    /// Its path; empty: standard output.
    pub path: String,
    /// Bytes.
    pub length: u64,
    /// Device and number of the file.
    pub file: (u64, u64),
}

/// The state of an operator.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OperatorManifest {
    pub id: StableId,
    /// The stream in whose text it stands.
    pub stream: String,
    /// What it does, in words.
    pub does: String,
    /// Version of its form.
    pub version: u32,
    pub parts: Vec<StatePart>,
}

/// A part of a state, or an attachment: bin (`null`: what belongs to no key), length, checksum.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatePart {
    /// Bin of keys.
    pub bin: Option<u8>,
    /// Bytes.
    pub length: u64,
    /// CRC-32.
    pub crc: u32,
}
