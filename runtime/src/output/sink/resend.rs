//! Sends undeliverable outputs again.
//!
//! A dead letter stores what its record has contributed to the output. The rest, which can contain secrets, comes from the
//! program that runs at the replay, so a corrected URL or token applies.

use crate::output::delivery::attributes;
use crate::wiring::NodeOutput;
use parking_lot::Mutex;
use rarog_connectors::message::{Outcome, Output, OutputMetadata};
use rarog_plan::plan::Expr;
use rarog_plan::value::text::to_text;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// An output without its payload. Dead letters store it as JSON.
#[derive(Serialize, Deserialize)]
struct StoredOutput {
    writer: String,
    /// See [`target`].
    target: u32,
    id: Arc<str>,
    /// Set if it depends on the record.
    topic: Option<Arc<str>>,
    is_null: bool,
    key: Option<Vec<u8>>,
    headers: Vec<(Arc<str>, String)>,
    file_header: Option<Vec<u8>>,
}

/// Counts down the outputs of one replay.
struct ReplayCountdown {
    left: AtomicU64,
    failed: AtomicU64,
    done: Mutex<Option<ResendHook>>,
}

/// Receives the number of outputs that have failed again, once all have their outcomes.
pub type ResendHook = Box<dyn FnOnce(u64) + Send>;

pub struct ResentOutput {
    pub sink: usize,
    pub output: Output,
    replay: Arc<ReplayCountdown>,
}

#[derive(Default)]
pub struct Resends {
    writers: Vec<NodeOutput>,
    /// They are sent with the next chunk.
    queued: Mutex<Vec<ResentOutput>>,
    sent: Mutex<HashMap<SinkTag, Vec<Arc<ReplayCountdown>>>>,
}

type SinkTag = (usize, u64);

/// Recognizes a `.to` that an edit has moved. One whose connector or topic has changed is recognized by its place.
fn target(writer: &NodeOutput) -> u32 {
    crc32fast::hash(format!("{} {}", writer.connector, writer.destination.topic).as_bytes())
}

fn constant_headers(writer: &NodeOutput) -> impl Iterator<Item = (Arc<str>, String)> {
    writer.headers.iter().filter_map(|(name, value)| match value {
        Expr::Const(value) if *value != rarog_plan::value::Value::Null => {
            Some((name.clone(), to_text(value).to_string()))
        }
        _ => None,
    })
}

impl Resends {
    pub fn new(sending: &[Option<NodeOutput>]) -> Resends {
        Resends { writers: sending.iter().flatten().cloned().collect(), ..Resends::default() }
    }

    /// Returns what the dead letter of a sink's output needs besides the payload.
    pub fn describe(&self, sink: usize, output: &Output) -> Option<String> {
        let fits = |writer: &&NodeOutput| {
            writer.sink == sink
                && (!writer.topic.is_empty() || output.topic.is_empty() || writer.destination.topic == output.topic)
                && [writer.destination.options, writer.null_options].contains(&output.options)
                && constant_headers(writer).all(|header| output.metadata().headers.contains(&header))
        };
        let writer = self.writers.iter().filter(fits).max_by_key(|writer| constant_headers(writer).count())?;
        let OutputMetadata { mut headers, key, file_header, .. } = attributes::packed(output).metadata().clone();
        headers.retain(|header| constant_headers(writer).all(|constant| constant != *header));
        let stored = StoredOutput {
            writer: writer.writer.clone(),
            target: target(writer),
            id: output.rarog_id.clone(),
            topic: (!writer.topic.is_empty()).then(|| output.topic.clone()),
            is_null: output.options != writer.destination.options,
            key: key.map(Vec::from),
            headers,
            file_header: file_header.map(|header| header.to_vec()),
        };
        serde_json::to_string(&stored).ok()
    }

    /// Returns the sink and the output of a dead letter, if the program still has its `.to`.
    pub fn restore(&self, description: &str, payload: &[u8]) -> Option<(usize, Output)> {
        let stored: StoredOutput = serde_json::from_str(description).ok()?;
        let of_stream = |writer: &&NodeOutput| writer.writer.split(' ').next() == stored.writer.split(' ').next();
        let fit =
            |writer: &&NodeOutput| (target(writer) == stored.target, writer.writer == stored.writer, of_stream(writer));
        let writer = self.writers.iter().max_by_key(fit).filter(|writer| fit(writer) >= (false, true, true))?;
        let metadata = OutputMetadata {
            headers: constant_headers(writer).chain(stored.headers).collect(),
            key: stored.key.map(Into::into),
            file_header: stored.file_header.map(Into::into),
            is_resent: true,
            ..OutputMetadata::JSON
        };
        let mut output = Output {
            topic: if writer.topic.is_empty() { writer.destination.topic.clone() } else { stored.topic? },
            payload: payload.to_vec().into(),
            rarog_id: stored.id,
            options: if stored.is_null { writer.null_options } else { writer.destination.options },
            tag: 0,
            metadata: Some(Box::new(metadata)),
        };
        attributes::unpack(&mut output);
        Some((writer.sink, output))
    }

    pub fn queue(&self, outputs: Vec<(usize, Output)>, done: ResendHook) {
        if outputs.is_empty() {
            return done(0);
        }
        let left = AtomicU64::new(outputs.len() as u64);
        let replay = Arc::new(ReplayCountdown { left, failed: AtomicU64::new(0), done: Mutex::new(Some(done)) });
        self.queued.lock().extend(outputs.into_iter().map(|(sink, output)| ResentOutput {
            sink,
            output,
            replay: replay.clone(),
        }));
    }

    pub fn take_queued(&self) -> Vec<ResentOutput> {
        std::mem::take(&mut self.queued.lock())
    }

    /// Returns the output with its tag, and awaits its outcome.
    pub fn expect(&self, resent: ResentOutput, tag: u64) -> Output {
        self.sent.lock().entry((resent.sink, tag)).or_default().push(resent.replay);
        Output { tag, ..resent.output }
    }

    /// Failed outputs must have their dead letters by now.
    pub fn settle(&self, sink: usize, outcomes: &[Outcome]) {
        let mut sent = self.sent.lock();
        if sent.is_empty() {
            return;
        }
        for outcome in outcomes {
            let (tag, failed) = match outcome {
                Outcome::Confirmed { tag, .. } => (*tag, 0),
                Outcome::Failed(refused) => (refused.output.tag, 1),
            };
            let Some(replay) = sent.get_mut(&(sink, tag)).and_then(Vec::pop) else { continue };
            let failed = replay.failed.fetch_add(failed, Ordering::Relaxed) + failed;
            if replay.left.fetch_sub(1, Ordering::Relaxed) == 1
                && let Some(done) = replay.done.lock().take()
            {
                done(failed);
            }
        }
        sent.retain(|_, replays| !replays.is_empty());
    }
}
