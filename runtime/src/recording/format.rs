//! The line format of a recording. Every line other than a record is an `.evt` comment.
//!
//! ```text
//! #recording {"version":1,"sources":2,"subscriptions":[…]}
//! #state cmFyb2djcAr…
//! #chunk {"source":1,"now":1767225600000000000,"idle":["Idle","Active"]}
//! {"@topic":"b","ts":1767225599000}
//! ```

use crate::checkpoint::migrate::replicas::RecordedReplica;
use crate::wiring::Wiring;
use rarog_dataflow::batch::disorder::Straggler;
use rarog_dataflow::batch::outage::{Loss, Outage};
use rarog_dataflow::batch::{Chunk, ChunkSender, IdleClock, Listened};
use rarog_dataflow::clock::history::ChunkHistory;
use rarog_dataflow::decode::{DecodedChunk, RecordedBytes};
use rarog_dataflow::observe::alarms::AlarmCommand;
use rarog_dataflow::state::time::NEVER;
use rarog_plan::plan::Plan;
use rarog_plan::value::text::to_text;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub const VERSION: u32 = 1;
pub const HEADER: &str = "#recording ";
/// A part of the snapshot, which is a checkpoint in base64.
pub const STATE: &str = "#state ";
pub const CHUNK: &str = "#chunk ";
/// A [`RejectedRecord`].
pub const REJECTED: &str = "#rejected ";

/// Returns whether this line makes an `.evt` file a recording.
pub fn is_header(line: &str) -> bool {
    line.strip_prefix(HEADER).is_some_and(|json| json.starts_with('{') && json.contains("\"version\""))
}

/// Returns whether a line describes the pipeline at the start of a recording.
pub fn is_preamble(line: &str) -> bool {
    [HEADER, STATE, "#table ", "#row "].iter().any(|tag| line.starts_with(tag))
}

pub fn tagged(tag: &str, value: &impl Serialize) -> String {
    format!("{tag}{}", serde_json::to_string(value).expect("all map keys are strings"))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// An item produced by a [`Recorder`](super::Recorder).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordingItem {
    /// A line of the recording.
    Input(String),
    /// A result of the live run, as `rarog run` prints it.
    Result(String),
    /// The reason of a dead letter of the live run.
    Dead(String),
    /// A reason why a replay may produce different results.
    Warning(String),
    /// The input so far has caused exactly the results and dead letters so far.
    ChunkEnd,
    /// Chunks with this many records were dropped because the reader was too slow.
    Missed(u64),
}

impl RecordingItem {
    /// Returns the form in which it is sent to a client.
    pub fn into_line(self) -> String {
        match self {
            RecordingItem::Input(line) => line,
            RecordingItem::Result(json) => format!("#result {json}"),
            RecordingItem::Dead(reason) => format!("#dead {reason}"),
            RecordingItem::Warning(text) => format!("#warning {text}"),
            RecordingItem::ChunkEnd => "#end".into(),
            RecordingItem::Missed(count) => format!("# {count} records are missing here: they arrived too fast"),
        }
    }

    pub fn from_line(line: String) -> RecordingItem {
        match line.split_once(' ') {
            Some(("#result", json)) => RecordingItem::Result(json.into()),
            Some(("#dead", reason)) => RecordingItem::Dead(reason.into()),
            Some(("#warning", text)) => RecordingItem::Warning(text.into()),
            None if line == "#end" => RecordingItem::ChunkEnd,
            _ => RecordingItem::Input(line),
        }
    }
}

/// How the recorded pipeline was wired.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordingHeader {
    pub version: u32,
    pub sources: usize,
    pub subscriptions: Vec<RecordedSubscription>,
    /// Only in recordings of 0.5.0 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<RecordedReplica>,
}

/// A `.from`, without parameters that could hold secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RecordedSubscription {
    /// The index in the program. During a session handover, one subscription has several sources.
    pub index: usize,
    pub source: u32,
    /// The index of the connection or file.
    pub endpoint: usize,
    /// The source that the subscription would have with per-route clocks. Set only if the plan needed no such clocks,
    /// so that each endpoint was one source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub route: Option<u32>,
    pub connector: Arc<str>,
    pub event: Arc<str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// The path of a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<Arc<str>>,
}

impl RecordedSubscription {
    pub fn unwired(plan: &Plan, index: usize) -> RecordedSubscription {
        let subscription = &plan.subscriptions[index];
        let connector = &plan.connectors[subscription.connector as usize];
        let path = subscription.params.iter().find(|(name, _)| &**name == "path" && &*connector.kind == "file");
        RecordedSubscription {
            index,
            connector: connector.name.clone(),
            event: subscription.event.clone(),
            topic: subscription.topic.as_ref().map(ToString::to_string),
            path: path.map(|(_, path)| to_text(path).to_string()),
            table: subscription.table.as_ref().map(|of| of.table.clone()),
            ..RecordedSubscription::default()
        }
    }
}

impl RecordingHeader {
    pub fn new(wiring: &Wiring) -> RecordingHeader {
        let plan = &wiring.plan;
        let mut subscriptions = Vec::new();
        let is_joined = !plan.needs_source_clocks() && wiring.sources.iter().any(|end| end.routes.len() > 1);
        let endpoints = wiring.sources.iter().enumerate();
        let routes = endpoints.flat_map(|(endpoint, end)| end.routes.iter().map(move |route| (endpoint, route)));
        for (number, (endpoint, route)) in (0..).zip(routes) {
            subscriptions.extend(route.subscriptions.iter().map(|index| RecordedSubscription {
                source: route.source,
                endpoint,
                route: is_joined.then_some(number),
                ..RecordedSubscription::unwired(plan, *index as usize)
            }));
        }
        RecordingHeader { version: VERSION, sources: wiring.idle.len(), subscriptions, replica: None }
    }
}

/// The metadata that the intake assigned to a chunk; see [`Chunk`]. Times are in ns.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ChunkHeader {
    pub source: u32,
    pub now: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub unit: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub idle: Option<Arc<Vec<IdleClock>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub follows: Option<Vec<Option<i64>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub has_waited: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub backlog_ends: Option<Arc<Vec<i64>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub outages: Option<Arc<Vec<Outage>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub listening: Option<Arc<Vec<Listened>>>,
    /// Up to 0.5.0, the end of the latest declared gap of each source, or `i64::MIN`.
    #[serde(skip_serializing_if = "is_default")]
    pub connected_since: Option<Vec<i64>>,
    #[serde(skip_serializing_if = "is_default")]
    pub loading: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub end: bool,
    /// The bounds of its records' clocks, if they had an effect.
    #[serde(skip_serializing_if = "is_default")]
    pub min_clock: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_clock: Option<i64>,
    /// Clocks without records, after those of the records.
    #[serde(skip_serializing_if = "is_default")]
    pub clocks: Vec<i64>,
    /// The records that the intake has found to be out of order.
    #[serde(skip_serializing_if = "is_default")]
    pub stragglers: Vec<Straggler>,
    /// Set if the records are text lines instead of messages.
    #[serde(skip_serializing_if = "is_default")]
    pub text: Option<TextTime>,
    /// Set if the records are fetched table rows.
    #[serde(skip_serializing_if = "is_default")]
    pub table: Option<Arc<str>>,
    /// Whether [`RecordingHeader::replica`] kept only its own records.
    #[serde(skip_serializing_if = "is_default")]
    pub routed: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub history: Option<ChunkHistory>,
    /// The indices of the records that the history has too.
    #[serde(skip_serializing_if = "is_default")]
    pub skipped: Vec<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub commands: Option<Arc<Vec<AlarmCommand>>>,
    #[serde(skip_serializing_if = "is_default")]
    pub retries: Option<Arc<Vec<String>>>,
}

/// The event time of lines without a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TextTime {
    At(i64),
    /// The time of the previous record, or this value for the first record.
    After(i64),
}

fn declared_gaps(ends: &[i64]) -> Arc<Vec<Outage>> {
    let gap = |(source, &end)| Outage { source, start: NEVER, end, senders_back: None, loss: Loss::Declared };
    Arc::new((0..).zip(ends).map(gap).filter(|gap| gap.end != NEVER).collect())
}

impl ChunkHeader {
    pub fn of(decoded: &DecodedChunk) -> ChunkHeader {
        let chunk = &decoded.chunk;
        let original = decoded.notes.clocks;
        let (of_records, others) = chunk.clocks.times().split_at(original.count.min(chunk.clocks.len()));
        // The sources of a mixed chunk have their own, unbounded clocks.
        let of_records = if chunk.mixed.is_some() { &[] } else { of_records };
        let limits = |count: usize| (0..count as u32).map(|source| chunk.follow_limit(source)).collect();
        ChunkHeader {
            source: chunk.source,
            now: chunk.now.unwrap_or_default(),
            unit: chunk.sender.unit,
            idle: chunk.idle.clone(),
            follows: chunk.follows.as_ref().map(|follows| limits(follows.len())),
            has_waited: chunk.has_waited,
            backlog_ends: chunk.backlog_ends.clone(),
            outages: chunk.outages.clone(),
            listening: chunk.listening.clone(),
            loading: chunk.loading,
            end: chunk.end,
            min_clock: of_records.first().copied().filter(|clock| *clock > original.first),
            max_clock: of_records.last().copied().filter(|clock| *clock < original.last),
            clocks: others.to_vec(),
            stragglers: chunk.disorder.measured.clone(),
            history: chunk.history.clone(),
            commands: chunk.commands.clone(),
            retries: chunk.retries.clone(),
            skipped: decoded.notes.skipped.clone(),
            ..ChunkHeader::default()
        }
    }

    /// Returns the chunk without its clocks.
    pub fn frame(&self, seq: u64) -> Chunk {
        Chunk {
            seq,
            source: self.source,
            now: Some(self.now),
            idle: self.idle.clone(),
            follows: self.follows.as_ref().map(|all| Arc::new(all.iter().map(|of| of.unwrap_or(NEVER)).collect())),
            has_waited: self.has_waited,
            backlog_ends: self.backlog_ends.clone(),
            outages: self.outages.clone().or_else(|| self.connected_since.as_deref().map(declared_gaps)),
            listening: self.listening.clone(),
            loading: self.loading,
            end: self.end,
            history: self.history.clone(),
            commands: self.commands.clone(),
            retries: self.retries.clone(),
            sender: ChunkSender { unit: self.unit, ..ChunkSender::default() },
            ..Chunk::default()
        }
    }

    /// Turns the clocks of the decoded records into those of the chunk.
    pub fn adjust(&self, chunk: &mut Chunk) {
        chunk.move_clocks(|clock| clock.max(self.min_clock.unwrap_or(NEVER)).min(self.max_clock.unwrap_or(i64::MAX)));
        chunk.disorder.measured.clone_from(&self.stragglers);
        let clocks = chunk.clocks.to_mut();
        for clock in &self.clocks {
            clocks.push(*clocks.last().unwrap_or(clock).max(clock));
        }
    }
}

/// A text record that cannot be converted to JSON, such as a CSV row with too many cells.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RejectedRecord {
    pub reason: String,
    pub detail: String,
    pub raw: RecordedBytes,
}

#[derive(Debug, Default)]
pub struct RecordedChunk {
    pub header: ChunkHeader,
    pub lines: Vec<RecordedLine>,
}

#[derive(Debug)]
pub struct RecordedLine {
    /// Its byte offset in the file.
    pub position: u64,
    pub text: String,
}
