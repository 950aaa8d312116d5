//! `rarog logs` and `rarog tap`: what a pipeline puts out, and records as they pass it, wherever it runs.
//!
//! The pipeline may move meanwhile, or the connection break: then it is looked for again. What goes by until it is found is not shown,
//! which is said.

use super::call::{ClusterClient, segment};
use super::names;
use super::show::end_by_signals;
use super::wording::shown;
use crate::args::{Cluster, LogsArgs, TapArgs};
use crate::exit;
use crate::failure::Failure;
use crate::stdout;
use bytes::Bytes;
use rarog_control::http_client::HttpError;
use rarog_runtime::reporter::is_unseen;
use serde_json::Value;
use std::borrow::Cow;
use std::thread;
use std::time::Duration;

/// Before it is looked for again.
pub const PAUSE: Duration = Duration::from_millis(300);

/// The kind of events that say how many outputs were missed.
pub const MISSED: &str = "warning";

/// Shows outputs until there were enough, until Ctrl-C, or until nobody reads them.
pub fn logs(args: &LogsArgs) -> Result<(), Failure> {
    follow(&args.cluster, &args.pipeline, "logs", (args.count, args.json))
}

/// Shows records as they pass, as long.
pub fn tap(args: &TapArgs) -> Result<(), Failure> {
    let sample = args.sample.map(|sample| sample.to_string());
    let params = [("stream", &args.stream), ("where", &args.condition), ("sample", &sample)];
    let given = params.iter().filter_map(|(name, value)| Some(format!("{name}={}", segment(value.as_deref()?))));
    let what = format!("tap?{}", given.collect::<Vec<_>>().join("&"));
    follow(&args.cluster, &args.pipeline, &what, (args.limit, args.json))
}

fn follow(cluster: &Cluster, pipeline: &str, what: &str, (limit, as_json): (Option<u64>, bool)) -> Result<(), Failure> {
    end_by_signals()?;
    let client = ClusterClient::of(cluster)?;
    let mut left = limit.unwrap_or(u64::MAX);
    let path = format!("{}/{what}", names::place(&client, pipeline)?.path);
    let mut has_run = false;
    loop {
        match client.follow(&path) {
            Ok(mut stream) => {
                has_run = true;
                let Some(why) = show_all(|| client.wait_for(stream.chunk()), &mut left, as_json) else { return Ok(()) };
                say_line!("rarog: {why}; records are not shown until {pipeline} is found again");
            }
            Err(failure) if has_run && failure.code == exit::UNREACHABLE => {}
            Err(failure) => return Err(failure),
        }
        thread::sleep(PAUSE);
    }
}

/// Prints what comes until it ends: why. `None`: there were enough, or nobody reads them.
fn show_all(
    mut next: impl FnMut() -> Result<Option<Bytes>, HttpError>,
    left: &mut u64,
    as_json: bool,
) -> Option<String> {
    let mut events = EventStreamParser::default();
    loop {
        let chunk = match next() {
            Ok(Some(chunk)) => chunk,
            Ok(None) => return Some("it has stopped on its worker".into()),
            Err(HttpError::Unknown { url, reason }) => return Some(format!("{url}: {reason}")),
            Err(error) => return Some(error.to_string()),
        };
        for event in events.take(&chunk) {
            *left -= u64::from(event.kind != MISSED);
            if !show(&event, as_json) || *left == 0 {
                return None;
            }
        }
    }
}

/// Prints an output, or says what was missed; does anybody read it?
fn show(event: &ServerSentEvent, as_json: bool) -> bool {
    if event.kind == MISSED {
        let missed: Value = serde_json::from_str(&event.data).unwrap_or_default();
        say_line!("rarog: {} records were skipped because they arrived too fast", missed["missed"]);
        return true;
    }
    if as_json {
        return stdout::offer(&format!("{}\n", escaped(&event.data)));
    }
    let output: Value = serde_json::from_str(&event.data).unwrap_or_default();
    let text = |name: &str| shown(output[name].as_str().unwrap_or_default());
    let line = format!("{}  {}  {}", text("timestamp"), text("event_type"), output["data"]);
    stdout::offer(&format!("{}\n", escaped(&line)))
}

/// JSON that means the same and moves no cursor: of the characters that do, serialisers escape only those of ASCII.
fn escaped(json: &str) -> Cow<'_, str> {
    if !json.contains(is_unseen) {
        return json.into();
    }
    let escape = |character: char| match is_unseen(character) {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.to_string(),
    };
    json.chars().map(escape).collect::<String>().into()
}

/// A server-sent event.
#[derive(Debug, Default, PartialEq)]
pub struct ServerSentEvent {
    /// Empty: a record.
    pub kind: String,
    pub data: String,
}

/// Puts events together from the pieces in which they come.
#[derive(Default)]
pub struct EventStreamParser {
    rest: Vec<u8>,
}

impl EventStreamParser {
    /// The events that are whole with this piece.
    pub fn take(&mut self, chunk: &[u8]) -> Vec<ServerSentEvent> {
        self.rest.extend_from_slice(chunk);
        let mut events = Vec::new();
        while let Some(end) = self.rest.windows(2).position(|pair| pair == b"\n\n") {
            let text: Vec<u8> = self.rest.drain(..end + 2).collect();
            let mut event = ServerSentEvent::default();
            for line in String::from_utf8_lossy(&text).lines() {
                match line.split_once(": ") {
                    Some(("event", kind)) => event.kind = kind.into(),
                    Some(("data", data)) => event.data += data,
                    // Comments keep the connection alive.
                    _ => {}
                }
            }
            if !event.data.is_empty() {
                events.push(event);
            }
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_that_nobody_asked_for_has_a_reason() {
        let reset = || Err(HttpError::Unknown { url: "http://h".into(), reason: "connection reset".into() });
        assert!(show_all(reset, &mut 1, true).is_some_and(|why| why.contains("connection reset")));
        assert!(show_all(|| Ok(None), &mut 1, true).is_some());
    }

    #[test]
    fn records_move_no_cursor_and_mean_the_same() {
        let record = "{\"a\":\"\u{9b}2J \u{202e}x \u{feff}é\"}";
        let shown = escaped(record);
        assert_eq!(shown, "{\"a\":\"\\u009b2J \\u202ex \\ufeffé\"}");
        let value = |json: &str| serde_json::from_str::<Value>(json).expect("it is JSON");
        assert_eq!(value(&shown), value(record));
        assert_eq!(escaped("{\"a\":1}"), "{\"a\":1}");
    }

    #[test]
    fn events_are_put_together_from_pieces() {
        let text = b":\n\ndata: {\"a\":1}\n\nevent: warning\ndata: {}\n\n";
        let event = |kind: &str, data: &str| ServerSentEvent { kind: kind.into(), data: data.into() };
        for size in [1, 7, text.len()] {
            let mut events = EventStreamParser::default();
            let got: Vec<ServerSentEvent> = text.chunks(size).flat_map(|piece| events.take(piece)).collect();
            assert_eq!(got, [event("", "{\"a\":1}"), event("warning", "{}")], "pieces of {size}");
        }
    }
}
