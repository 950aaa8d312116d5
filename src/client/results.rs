//! `rarog results` and `rarog tap`: stream the outputs or in-flight records of all replicas of a pipeline.
//!
//! If the pipeline moves or the connection breaks, the command reconnects. `results` resumes after its last result, and both
//! commands report what they have missed.

use super::call::{ClusterClient, segment};
use super::names::{self, PipelineUrl};
use super::show::exit_on_signal;
use super::wording::shown;
use crate::args::{Cluster, ResultsArgs, TapArgs};
use crate::failure::Failure;
use crate::{exit, stdout};
use bytes::Bytes;
use rarog_api::http_client::HttpError;
use rarog_control::worker::ResultCursor;
use rarog_runtime::support::reporter::is_invisible;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Delay before reconnecting.
pub const PAUSE: Duration = Duration::from_millis(300);

/// A stream that is silent for this long is broken, because servers send a comment every 15 s.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);

/// Batches of events that may wait to be printed.
const QUEUED_BATCHES: usize = 16;

const LOGS: &str = "logs";

/// The type of the server-sent event that reports missed outputs.
pub const MISSED: &str = "warning";

/// Prints outputs until the limit, Ctrl-C or a closed stdout.
pub fn results(args: &ResultsArgs) -> Result<(), Failure> {
    follow(&args.cluster, &args.pipeline, LOGS, args.count, args.json)
}

/// Prints tapped records until the limit, Ctrl-C or a closed stdout.
pub fn tap(args: &TapArgs) -> Result<(), Failure> {
    let sample = args.sample.map(|sample| sample.to_string());
    let params = [("stream", &args.stream), ("where", &args.condition), ("sample", &sample)];
    let given = params.iter().filter_map(|(name, value)| Some(format!("{name}={}", segment(value.as_deref()?))));
    let subpath = format!("tap?{}", given.collect::<Vec<_>>().join("&"));
    follow(&args.cluster, &args.pipeline, &subpath, args.limit, args.json)
}

/// A message from a replica's reader thread.
enum ReplicaUpdate {
    Events(Vec<ServerSentEvent>),
    Connected(String),
    /// Its stream has ended for this reason, or could not be opened.
    Ended {
        place: PipelineUrl,
        end: Result<String, Failure>,
        cursor: Option<String>,
    },
}

/// Follows all replicas of a pipeline, each on a thread of its own.
struct ReplicaFollower<'f> {
    client: Arc<ClusterClient>,
    pipeline: &'f str,
    /// The endpoint, relative to a replica's path.
    subpath: &'f str,
    updates: SyncSender<ReplicaUpdate>,
    /// The paths of the replicas that have a thread, and of those whose absence was reported.
    followed: BTreeSet<String>,
    absent: BTreeSet<String>,
    /// By path, the id of the last event of a stream that has ended.
    cursors: BTreeMap<String, String>,
    has_run: bool,
}

fn follow(cluster: &Cluster, pipeline: &str, subpath: &str, limit: Option<u64>, as_json: bool) -> Result<(), Failure> {
    exit_on_signal()?;
    let client = Arc::new(ClusterClient::of(cluster)?);
    let (updates, received) = sync_channel(QUEUED_BATCHES);
    let (followed, absent, cursors) = Default::default();
    let mut follower =
        ReplicaFollower { client, pipeline, subpath, updates, followed, absent, cursors, has_run: false };
    let mut left = limit.unwrap_or(u64::MAX);
    let mut resolve_at = Some(Instant::now());
    loop {
        if resolve_at.take_if(|at| *at <= Instant::now()).is_some() {
            match follower.follow_missing() {
                Err(failure) if follower.has_run && is_transient(&failure) => resolve_at = Some(Instant::now() + PAUSE),
                result => result?,
            }
        }
        match received.recv_timeout(PAUSE) {
            Ok(ReplicaUpdate::Events(events)) => {
                for event in events {
                    left -= u64::from(event.kind != MISSED);
                    if !show(&event, as_json) || left == 0 {
                        return Ok(());
                    }
                }
            }
            Ok(ReplicaUpdate::Connected(path)) => {
                follower.absent.remove(&path);
                follower.has_run = true;
            }
            Ok(ReplicaUpdate::Ended { place, end, cursor }) => {
                follower.cursors.extend(cursor.map(|cursor| (place.path.clone(), cursor)));
                follower.ended(place, end)?;
                resolve_at.get_or_insert(Instant::now() + PAUSE);
            }
            Err(_) => {}
        }
    }
}

pub fn is_transient(failure: &Failure) -> bool {
    [exit::UNREACHABLE, exit::TIMED_OUT].contains(&failure.code)
}

impl ReplicaFollower<'_> {
    /// Resolves the name again, because a rescale changes the replicas, and follows those that have no thread.
    fn follow_missing(&mut self) -> Result<(), Failure> {
        for place in names::resolve_all(&self.client, self.pipeline)? {
            if !self.followed.insert(place.path.clone()) {
                continue;
            }
            let client = self.client.clone();
            let updates = self.updates.clone();
            let path = format!("{}/{}", place.path, self.subpath);
            // A replica that a rescale has added has produced results before it is found.
            let is_new = self.has_run && self.subpath == LOGS;
            let cursor = self.cursors.get(&place.path).cloned();
            let cursor = cursor.or_else(|| is_new.then(|| ResultCursor::default().to_string()));
            let follow = move || follow_replica(&client, place, &path, cursor, &updates);
            let started = thread::Builder::new().name("replica".into()).spawn(follow);
            started.map_err(|error| Failure::failed(format!("cannot start a thread: {error}")))?;
        }
        Ok(())
    }

    /// Reports that a replica is missing. Fails if the request is refused, or if no replica could ever be reached.
    fn ended(&mut self, place: PipelineUrl, end: Result<String, Failure>) -> Result<(), Failure> {
        self.followed.remove(&place.path);
        let reason = match end.map_err(|failure| place.explain(failure)) {
            Ok(reason) => reason,
            Err(failure) if is_transient(&failure) && (self.has_run || !self.followed.is_empty()) => failure.message,
            // A rescale has removed it since the name was resolved.
            Err(failure) if failure.code == exit::FAILED && self.has_run => failure.message,
            Err(failure) => return Err(failure),
        };
        let effect =
            if self.cursors.contains_key(&place.path) { "resuming when" } else { "records are not shown until" };
        if self.absent.insert(place.path) {
            say_line!("rarog: {reason}; {effect} {} is found again", place.pipeline);
        }
        Ok(())
    }
}

/// Follows one replica until its stream ends. Sending fails only when the command is exiting.
fn follow_replica(
    client: &ClusterClient,
    place: PipelineUrl,
    path: &str,
    mut cursor: Option<String>,
    updates: &SyncSender<ReplicaUpdate>,
) {
    let query = cursor.as_deref().map(|cursor| format!("?cursor={}", segment(cursor))).unwrap_or_default();
    let end = client.follow(&format!("{path}{query}")).map(|mut stream| {
        if stream.headers.contains_key("retry-after") {
            return "it is not running".into();
        }
        _ = updates.send(ReplicaUpdate::Connected(place.path.clone()));
        let silent = |_| HttpError::Unknown { url: path.into(), reason: "the server has gone silent".into() };
        let next = || client.block_on(async { timeout(SILENCE_TIMEOUT, stream.chunk()).await }).map_err(silent)?;
        forward(next, &mut cursor, |events| _ = updates.send(ReplicaUpdate::Events(events)))
    });
    _ = updates.send(ReplicaUpdate::Ended { place, end, cursor });
}

/// Forwards a stream's events until it ends, and returns the reason.
fn forward(
    mut next: impl FnMut() -> Result<Option<Bytes>, HttpError>,
    cursor: &mut Option<String>,
    mut send: impl FnMut(Vec<ServerSentEvent>),
) -> String {
    let mut events = EventStreamParser::default();
    loop {
        match next() {
            Ok(Some(chunk)) => {
                send(events.feed(&chunk));
                *cursor = events.last_id.take().or(cursor.take());
            }
            Ok(None) => return "it has stopped on its worker".into(),
            Err(HttpError::Unknown { url, reason }) => return format!("{url}: {reason}"),
            Err(error) => return error.to_string(),
        }
    }
}

/// Prints an output or a missed-records warning. Returns `false` if stdout is closed.
fn show(event: &ServerSentEvent, as_json: bool) -> bool {
    if event.kind == MISSED {
        let missed: Value = serde_json::from_str(&event.data).unwrap_or_default();
        match (missed["missed"].as_u64(), missed["gap"].is_string()) {
            (Some(count), true) => say_line!("rarog: gap: {count} results were skipped because they arrived too fast"),
            (Some(count), false) => say_line!("rarog: {count} records were skipped because they arrived too fast"),
            (None, _) => say_line!("rarog: gap: results may be missing or repeated, as after a restart or a move"),
        }
        return true;
    }
    if as_json {
        return stdout::try_print(&format!("{}\n", escaped(&event.data)));
    }
    let output: Value = serde_json::from_str(&event.data).unwrap_or_default();
    let text = |name: &str| shown(output[name].as_str().unwrap_or_default());
    let mut line = format!("{}  {}  {}", text("timestamp"), text("event_type"), output["data"]);
    for name in rarog_engine::cases::compare::PAYLOAD_MEMBERS {
        line.extend(output.get(name).map(|payload| format!("  {name}: {payload}")));
    }
    stdout::try_print(&format!("{}\n", escaped(&line)))
}

/// Escapes control and invisible characters in JSON without changing its value. Serializers escape only the ASCII ones.
fn escaped(json: &str) -> Cow<'_, str> {
    if !json.contains(is_invisible) {
        return json.into();
    }
    let escape = |character: char| {
        if is_invisible(character) { format!("\\u{:04x}", u32::from(character)) } else { character.to_string() }
    };
    json.chars().map(escape).collect::<String>().into()
}

#[derive(Debug, Default, PartialEq)]
pub struct ServerSentEvent {
    /// The event type, which is empty for a record.
    pub kind: String,
    pub data: String,
}

/// An incremental parser for server-sent events.
#[derive(Default)]
pub struct EventStreamParser {
    rest: Vec<u8>,
    /// The id of the last complete event that had one.
    last_id: Option<String>,
}

impl EventStreamParser {
    /// Appends a chunk and returns the events that it completes.
    pub fn feed(&mut self, chunk: &[u8]) -> Vec<ServerSentEvent> {
        self.rest.extend_from_slice(chunk);
        let mut events = Vec::new();
        let mut start = 0;
        while let Some(length) = self.rest[start..].windows(2).position(|pair| pair == b"\n\n") {
            let text = &self.rest[start..start + length];
            start += length + 2;
            let mut event = ServerSentEvent::default();
            for line in String::from_utf8_lossy(text).lines() {
                match line.split_once(": ") {
                    Some(("event", kind)) => event.kind = kind.into(),
                    Some(("data", data)) => event.data += data,
                    Some(("id", id)) => self.last_id = Some(id.into()),
                    // Comments keep the connection alive.
                    _ => {}
                }
            }
            if !event.data.is_empty() {
                events.push(event);
            }
        }
        self.rest.drain(..start);
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_end_reports_reason() {
        let reset = || Err(HttpError::Unknown { url: "http://h".into(), reason: "connection reset".into() });
        assert!(forward(reset, &mut None, drop).contains("connection reset"));
        assert!(forward(|| Ok(None), &mut None, drop).contains("has stopped"));
    }

    #[test]
    fn escaping_preserves_json_value() {
        let record = "{\"a\":\"\u{9b}2J \u{202e}x \u{feff}é\"}";
        let shown = escaped(record);
        assert_eq!(shown, "{\"a\":\"\\u009b2J \\u202ex \\ufeffé\"}");
        let value = |json: &str| serde_json::from_str::<Value>(json).expect("it is JSON");
        assert_eq!(value(&shown), value(record));
        assert_eq!(escaped("{\"a\":1}"), "{\"a\":1}");
    }

    #[test]
    fn parses_events_across_chunks() {
        let text = b":\n\ndata: {\"a\":1}\n\nevent: warning\ndata: {}\n\n";
        let event = |kind: &str, data: &str| ServerSentEvent { kind: kind.into(), data: data.into() };
        for size in [1, 7, text.len()] {
            let mut events = EventStreamParser::default();
            let got: Vec<ServerSentEvent> = text.chunks(size).flat_map(|chunk| events.feed(chunk)).collect();
            assert_eq!(got, [event("", "{\"a\":1}"), event("warning", "{}")], "pieces of {size}");
        }
    }
}
