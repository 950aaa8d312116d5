//! The manifest of a checkpoint: its pipeline, the input and output positions, and an index of the states that follow.

pub use crate::output::delivery::sink_outputs::SinkManifest;
use crate::output::delivery::writers::OutputWriter;
pub use crate::output::position::OutputPosition;
pub use crate::reader::FileProgress;
pub use crate::source::SourcePosition;
use rarog_connectors::partitions::PartitionPosition;
use rarog_dataflow::codec::CodecState;
use rarog_dataflow::decode::TextForm;
pub use rarog_dataflow::manifest::{OperatorManifest, StatePart};
use rarog_plan::identity::StableId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The format version. Earlier ones are converted in `migrate`, and later ones are rejected.
pub const FORMAT: u32 = 6;

/// Serialized as JSON, so that users can inspect it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// [`FORMAT`].
    pub format: u32,
    /// The version of rarog that wrote it.
    pub build: String,
    pub pipeline: String,
    /// Changes when a run deletes its checkpoints and starts over.
    pub incarnation: u64,
    /// The last chunk that the checkpoint covers.
    pub chunk: u64,
    /// When it was written, in nanoseconds since the Unix epoch.
    pub written: i64,
    /// The hash of a fixed key, to detect a build that hashes keys differently.
    pub key_hash: u64,
    /// See [`ProgramIdentity::id`](rarog_plan::identity::ProgramIdentity::id).
    pub program: StableId,
    /// The position from which input is resumed.
    pub input: InputPosition,
    /// The lengths of the output files.
    pub outputs: Vec<OutputPosition>,
    /// States, in the order in which their parts follow.
    pub operators: Vec<OperatorManifest>,
    /// Attachments, which follow the states.
    pub attachments: Vec<StatePart>,
    /// The runs of spilled keys, which follow the attachments. In memory, the states have them instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<StatePart>,
    /// Sinks whose outputs are in the last attachments, one for each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sinks: Vec<SinkManifest>,
    /// Only in backups of replicas, which 0.5.0 and earlier wrote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub layout: Option<ReplicaLayout>,
    /// Set if the members of a pipeline on several workers have stored their keys by themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parts: Option<StoredParts>,
}

/// Identifies the [parts](super::parts) of a checkpoint, together with its chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartsId {
    /// The epoch of the placement that stored them.
    pub epoch: u64,
    pub members: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredParts {
    pub id: PartsId,
    /// The number of threads of each member.
    pub threads: u16,
    pub bytes: u64,
}

/// A replica of a backup, and how keys were divided between it and the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaLayout {
    pub replica: u16,
    pub replicas: u16,
    pub partition_key: Option<String>,
}

/// The position from which input is resumed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum InputPosition {
    /// `--input`.
    File(FilePosition),
    /// A live run.
    Live(LivePosition),
}

impl InputPosition {
    /// Whether all inputs have ended.
    pub fn has_ended(&self) -> bool {
        match self {
            InputPosition::File(at) => at.ended,
            InputPosition::Live(at) => at.ended,
        }
    }
}

/// The positions of the sources of a live run. Messages outside of partitions have none, because brokers
/// redeliver what is not acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LivePosition {
    /// The position of each source.
    pub sources: Vec<SourcePosition>,
    /// Client ids. Each has an attachment that identifies the messages which the state covers but the broker may redeliver.
    pub clients: Vec<String>,
    /// The wall-clock origin of timers, in nanoseconds.
    pub timers: Option<i64>,
    /// Whether all inputs, and therefore event time, have ended.
    pub ended: bool,
    /// Set by 0.5.0 and earlier until the marker of a rescale had arrived.
    #[serde(default, skip_serializing)]
    pub markers: BTreeMap<String, String>,
    /// The decoder state accumulated from the input.
    #[serde(default, skip_serializing_if = "CodecState::is_empty")]
    pub codecs: CodecState,
    /// The positions of partitions, by connector.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub partitions: BTreeMap<String, Vec<PartitionPosition>>,
    #[serde(default, skip_serializing_if = "UnitRanking::is_default")]
    pub ranking: UnitRanking,
    /// The `.to` of the program, by which pending outputs find their sink after an edit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writes: Vec<rarog_plan::edit::Endpoint>,
    /// The output nodes, in the order of the program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writers: Vec<OutputWriter>,
}

impl LivePosition {
    /// Returns the clocks, by source, that operators may lack because parallel readers held each other back.
    pub(crate) fn withheld_clocks(&self) -> Vec<(u32, i64)> {
        let sources = (0..).zip(&self.sources).filter(|_| !self.ranking.is_default());
        sources.filter_map(|(source, position)| Some((source, position.clock?))).collect()
    }
}

/// Identifies how input units are ranked; see [`ChunkSender::unit`](rarog_dataflow::batch::ChunkSender::unit).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitRanking {
    secondaries: usize,
    generation: u16,
}

impl UnitRanking {
    fn is_default(&self) -> bool {
        *self == UnitRanking::default()
    }

    /// Starts a generation if ranks may decrease. They cannot after a single reader, whose units all have the lowest.
    pub(crate) fn resume_on(&mut self, readers: usize) {
        let before = std::mem::replace(&mut self.secondaries, readers - 1);
        if before > 0 && before != self.secondaries {
            self.generation = self.generation.wrapping_add(1);
        }
    }

    pub(crate) fn lowest_rank(self) -> u32 {
        u32::from(self.generation) << u16::BITS
    }
}

/// A position in a file, at a line boundary.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct FilePosition {
    /// The path as the user gave it.
    pub path: String,
    /// The byte offset.
    pub offset: u64,
    /// The event time of the previous record in nanoseconds, which records without a timestamp inherit.
    pub time: i64,
    /// `.evt`: offset of the last BATCH before it, ns.
    pub batch: i64,
    /// Whether the file, and therefore event time, has ended.
    pub ended: bool,
    /// Checksums of the start of the file and of the bytes before `offset`, to detect another file.
    pub looks: (u32, u32),
    /// The length of a file that is read in the order of its BATCH offsets. `offset` then counts bytes in that order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordered: Option<u64>,
    /// A checksum of the inputs if they are merged or sorted. `offset` then counts records in that order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<u32>,
    /// The decoder state accumulated from the input.
    #[serde(default, skip_serializing_if = "CodecState::is_empty")]
    pub codecs: CodecState,
    /// The format and encoding of the file, unless it is UTF-8 lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub form: Option<TextForm>,
    /// Set if the input is read in time order by default. The records so far are up to this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached: Option<i64>,
    /// Set while the records after `offset` are read sorted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sorted: Option<SortedPart>,
}

/// Records of an input that have turned out not to be in time order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SortedPart {
    pub records: u64,
    /// How many of them were processed, in their sorted order.
    pub taken: u64,
}

#[cfg(test)]
impl Manifest {
    /// Returns the manifest of a live pipeline `p` that has read nothing.
    pub(crate) fn example(chunk: u64, program: StableId, operators: Vec<OperatorManifest>) -> Manifest {
        Manifest {
            format: FORMAT,
            build: "test".into(),
            pipeline: "p".into(),
            incarnation: 1,
            chunk,
            written: 5,
            key_hash: rarog_dataflow::state::snapshot::hash_check(),
            program,
            input: InputPosition::Live(LivePosition::default()),
            outputs: vec![],
            operators,
            attachments: vec![],
            runs: None,
            sinks: vec![],
            layout: None,
            parts: None,
        }
    }
}
