//! Control messages that members exchange outside timely. Their format is never persisted.

use super::MemberError;
use super::segments::SegmentMessage;
use crate::checkpoint::{LivePosition, PartOutcome, SeenMessages, SinkOutputs};
use crate::intake::clocks::ClockStatus;
use crate::intake::sequencer::{ChunkOrder, SequencerInput};
use crate::output::dead_letters::RecordOrigin;
use crate::recording::ChunkHeader;
use crate::recording::observers::{Observation, ObservedChunk, ObservedDeadLetter, ObservedStart};
use crate::run::status::EndpointStatus;
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_connectors::connector::{ConnectionState, Incident};
use rarog_connectors::partitions::PartitionStatus;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::observe::alarms::AlarmUpdate;
use rarog_dataflow::observe::hot_keys::KeySamples;
use rarog_dataflow::order::packed::PackedBatch;
use rarog_dataflow::run::{CounterSample, OutputRows, SnapshotPause};
use rarog_dataflow::state::snapshot::{OperatorState, OperatorStates};
use rarog_dataflow::state::spill::SpilledState;
use rarog_plan::plan::NodeId;
use serde::de::{DeserializeOwned, Error as _};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Serialize, Deserialize)]
pub enum ToPrimary {
    Sequencer(SequencerInput),
    /// Without periodic checkpoints: the member's outputs up to this chunk are confirmed.
    Confirmed(u64),
    /// The member's source positions at a barrier. Its outputs up to the barrier are confirmed.
    Position {
        chunk: u64,
        position: Box<Json<LivePosition>>,
        seen: Vec<SeenMessages>,
    },
    State {
        chunk: u64,
        states: SentStates,
        pause: SnapshotPause,
        sinks: Vec<SinkOutputs>,
        /// Set if the member has stored its own keys, which `states` then lacks.
        part: Option<PartOutcome>,
    },
    /// See [`crate::checkpoint::Checkpoints::outputs_changed`].
    OutputsChanged {
        is_awaited: bool,
    },
    Dead(Box<SentDeadLetter>),
    /// Outputs for observers. If `injected` is set, they are all outputs of that chunk, and a caller is waiting for
    /// them.
    Outputs {
        injected: Option<u64>,
        outputs: Vec<(NodeId, PackedBatch)>,
    },
    /// Rows of a watched node, and the number of omitted rows.
    Observed {
        node: NodeId,
        rows: Option<Box<PackedBatch>>,
        missed: u64,
    },
    /// The reply to [`ToSecondary::Record`].
    Recording,
    /// The member's part of the next chunk, for the recording with this id.
    Recorded(u64, Box<SentChunk>),
    Report(Box<MemberReport>),
    Ended(MemberError),
    /// The answer to [`ToSecondary::Close`]. The primary closes the link, so that no earlier message is lost.
    Closed,
    Alarms(Vec<AlarmUpdate>),
    Segments(SegmentMessage),
}

#[derive(Clone, Serialize, Deserialize)]
pub enum ToSecondary {
    Order(ChunkOrder),
    /// The messages up to this chunk may be acknowledged, and its exactly-once outputs sent.
    Release(u64),
    /// The nodes that users are watching, and whether they follow the outputs.
    Watch {
        nodes: BTreeSet<NodeId>,
        outputs: bool,
    },
    Record(Observation),
    /// The recording with this id has ended.
    EndRecording(u64),
    Segments(SegmentMessage),
    /// Nothing more is released.
    Close,
    /// All inherited outputs to this connector are delivered.
    EndDeferral(String),
}

/// The status of a secondary.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MemberReport {
    pub counters: CounterSample,
    /// The keys sampled since the previous report.
    pub keys: KeySamples,
    /// In the order of [`crate::pipeline::LivePipeline::ends`].
    pub ends: Vec<EndpointReport>,
    /// The clock of each source, or `None` if this member does not read it.
    pub clocks: Vec<Option<ClockStatus>>,
    pub outputs: u64,
    pub unconfirmed: u64,
    /// Why the member is stalled although it is connected.
    pub trouble: Option<String>,
    pub awaits_disk: bool,
    pub incidents: Vec<(String, Incident)>,
}

/// An [`EndpointStatus`] without its name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EndpointReport {
    pub state: ConnectionState,
    counts: [u64; 6],
    partitions: Vec<PartitionStatus>,
}

impl EndpointReport {
    pub fn of(
        EndpointStatus { state, received, sent, sessions_lost, stuck, pending, refused_repeats, partitions, .. }: EndpointStatus,
    ) -> EndpointReport {
        EndpointReport { state, counts: [received, sent, sessions_lost, stuck, pending, refused_repeats], partitions }
    }

    /// Merges this report into the endpoint's combined status.
    pub fn add_to(&self, status: &mut EndpointStatus, worker: &str) {
        let totals = [
            &mut status.received,
            &mut status.sent,
            &mut status.sessions_lost,
            &mut status.stuck,
            &mut status.pending,
            &mut status.refused_repeats,
        ];
        for (total, count) in totals.into_iter().zip(self.counts) {
            *total += count;
        }
        status.partitions.extend_from_slice(&self.partitions);
        status.partitions.sort_by(|one, other| one.id.cmp(&other.id));
        match (&status.state, &self.state) {
            (ConnectionState::Connected | ConnectionState::Connecting, ConnectionState::Disconnected(why)) => {
                status.state = ConnectionState::Disconnected(format!("on {worker}: {why}"));
            }
            (ConnectionState::Connected, other) => status.state = other.clone(),
            _ => {}
        }
    }
}

/// A value whose serde attributes need a self-describing format.
pub struct Json<T>(pub T);

impl<T: Serialize> Serialize for Json<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&serde_json::to_string(&self.0).map_err(S::Error::custom)?)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Json<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json<T>, D::Error> {
        serde_json::from_str(&String::deserialize(deserializer)?).map(Json).map_err(D::Error::custom)
    }
}

/// Operator states whose bins are serialized as blocks of bytes.
#[derive(Serialize, Deserialize)]
pub struct SentStates(Vec<(NodeId, SentState)>);

#[derive(Serialize, Deserialize)]
struct SentState {
    version: u32,
    common: Bytes,
    bins: Vec<(u8, Bytes)>,
    since: Option<u64>,
    is_partial: bool,
    edit: Option<rarog_plan::identity::StateEdit>,
    spilled: SpilledState,
}

impl SentStates {
    pub fn of(states: OperatorStates) -> SentStates {
        let sent = |(node, OperatorState { version, common, bins, since, is_partial, edit, spilled }): (
            NodeId,
            OperatorState,
        )| {
            let bins = bins.into_iter().map(|(bin, bytes)| (bin, bytes.into())).collect();
            (node, SentState { version, common: common.into(), bins, since, is_partial, edit, spilled })
        };
        SentStates(states.into_iter().map(sent).collect())
    }

    pub fn into_states(self) -> OperatorStates {
        let state =
            |(node, SentState { version, common, bins, since, is_partial, edit, spilled }): (NodeId, SentState)| {
                let bins = bins.into_iter().map(|(bin, bytes)| (bin, bytes.into())).collect();
                (node, OperatorState { version, common: common.into(), bins, since, is_partial, edit, spilled })
            };
        self.0.into_iter().map(state).collect()
    }
}

/// A rendered [`ObservedChunk`]. The primary has the tables and the stateful formats.
#[derive(Serialize, Deserialize)]
pub struct SentChunk {
    states: Option<SentStates>,
    header: Option<Json<ChunkHeader>>,
    record_count: u64,
    sources: Vec<u32>,
    lines: Vec<String>,
    answers: String,
    outputs: Vec<(NodeId, PackedBatch)>,
    dead: Vec<ObservedDeadLetter>,
}

impl SentChunk {
    pub(super) fn of(chunk: ObservedChunk) -> SentChunk {
        SentChunk {
            states: chunk.start.and_then(|start| start.states).map(SentStates::of),
            header: chunk.header.map(Json),
            record_count: chunk.record_count,
            sources: chunk.sources,
            lines: chunk.lines,
            answers: chunk.answers,
            outputs: chunk.outputs.iter().map(|output| (output.node, PackedBatch::of(&output.rows))).collect(),
            dead: chunk.dead,
        }
    }

    pub(super) fn into_chunk(self) -> ObservedChunk {
        ObservedChunk {
            start: self.states.map(|sent| ObservedStart { states: Some(sent.into_states()), ..Default::default() }),
            header: self.header.map(|Json(header)| header),
            record_count: self.record_count,
            sources: self.sources,
            lines: self.lines,
            answers: self.answers,
            outputs: self.outputs.into_iter().map(|(node, rows)| OutputRows { node, rows: rows.unpack() }).collect(),
            dead: self.dead,
            ..ObservedChunk::default()
        }
    }
}

/// A [`DeadRecord`] with its origin.
#[derive(Serialize, Deserialize)]
pub struct SentDeadLetter {
    reason: String,
    place: (u64, u64, Option<u64>),
    stream: Option<Arc<str>>,
    detail: String,
    raw: Bytes,
    origin: RecordOrigin,
}

/// Interns a dead letter reason. There are only a few, so leaking them is harmless.
fn interned(reason: String) -> &'static str {
    static REASONS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut reasons = REASONS.lock();
    let known = reasons.get(reason.as_str()).copied().unwrap_or_else(|| reason.leak());
    reasons.insert(known);
    known
}

impl SentDeadLetter {
    pub fn of(record: &DeadRecord, origin: &RecordOrigin) -> SentDeadLetter {
        let DeadRecord { reason, chunk, index, position, stream, detail, raw, .. } = record.clone();
        let place = (chunk, index, position);
        let origin = origin.clone();
        SentDeadLetter { reason: reason.into(), place, stream, detail, raw: raw.into(), origin }
    }

    pub fn into_parts(self) -> (DeadRecord, RecordOrigin) {
        let SentDeadLetter { reason, place: (chunk, index, position), stream, detail, raw, origin } = self;
        (
            DeadRecord {
                retry: None,
                reason: interned(reason),
                chunk,
                index,
                position,
                stream,
                detail,
                raw: raw.into(),
            },
            origin,
        )
    }
}
