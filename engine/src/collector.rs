//! The host of a dataflow, which turns its callbacks into an [`Output`] per chunk.

use crate::output::{ResultChunk, ResultPart};
use crate::{Alert, DeadLetter, Level, Message, Output, Timestamp};
use parking_lot::Mutex;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::encode::{AlertText, ResultEncoder};
use rarog_dataflow::order::packed::compact_rows;
use rarog_dataflow::rt::outputs_in_order;
use rarog_dataflow::run::{CompletedChunk, Host, OutputRows};
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_dataflow::table::enrichment::{EnrichAnswer, EnrichRequest};
use rarog_lang::plan::{Node, NodeId, Op, Plan};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};

pub type Enricher = Box<dyn Fn(EnrichRequest) + Send + Sync>;

/// What a chunk has produced.
pub struct Completion {
    pub output: Output,
    pub states: Option<OperatorStates>,
}

pub struct Collector {
    /// Set by the intake, and cleared when a chunk completes.
    pub is_busy: AtomicBool,
    plan: Arc<Plan>,
    /// Both are indexed by node.
    encoders: Vec<Option<Arc<ResultEncoder>>>,
    alerts: Vec<Option<AlertText>>,
    enricher: Enricher,
    dead: Mutex<Vec<DeadRecord>>,
    messages: Mutex<Vec<Message>>,
    completions: Mutex<Option<Sender<Completion>>>,
}

impl Collector {
    pub fn new(plan: &Arc<Plan>, enricher: Enricher) -> (Arc<Collector>, Receiver<Completion>) {
        let alert = |(id, node): (NodeId, &Node)| match &node.op {
            Op::Alert { message, .. } => Some(AlertText::new(plan, id, message)),
            _ => None,
        };
        let (sender, receiver) = channel();
        let collector = Collector {
            plan: plan.clone(),
            encoders: ResultEncoder::of_nodes(plan).into_iter().map(|encoder| encoder.map(Arc::new)).collect(),
            alerts: (0..).zip(&plan.nodes).map(alert).collect(),
            enricher,
            is_busy: AtomicBool::new(false),
            dead: Mutex::default(),
            messages: Mutex::default(),
            completions: Mutex::new(Some(sender)),
        };
        (Arc::new(collector), receiver)
    }

    /// Disconnects the receiver.
    pub fn close(&self) {
        self.completions.lock().take();
    }

    fn results(&self, outputs: &[OutputRows]) -> Option<ResultChunk> {
        let encoder = |output: &OutputRows| self.encoders[output.node as usize].as_ref();
        let outputs: Vec<_> = outputs.iter().filter(|output| encoder(output).is_some()).collect();
        let order = if outputs.len() > 1 { outputs_in_order(&self.plan, &outputs) } else { Vec::new() };
        // Without compaction, a single result would keep the text of its whole chunk alive.
        let parts = outputs.iter().filter_map(|output| {
            Some(ResultPart { node: output.node, encoder: encoder(output)?.clone(), rows: compact_rows(&output.rows) })
        });
        (!outputs.is_empty()).then(|| ResultChunk { parts: parts.collect(), order })
    }

    fn alerts(&self, outputs: &[OutputRows]) -> Vec<Alert> {
        let texts = outputs.iter().filter_map(|of| Some((of, self.alerts[of.node as usize].as_ref()?.texts(&of.rows))));
        let (outputs, mut texts): (Vec<_>, Vec<_>) = texts.unzip();
        let alert = |(index, row): (usize, usize)| Alert {
            stream: self.plan.streams[self.plan.nodes[outputs[index].node as usize].stream as usize].name.to_string(),
            timestamp: Timestamp::from_nanos(outputs[index].rows.time[row]),
            text: std::mem::take(&mut texts[index][row]),
        };
        outputs_in_order(&self.plan, &outputs).into_iter().map(alert).collect()
    }
}

impl Host for Collector {
    fn completed(&self, CompletedChunk { outputs, states, .. }: CompletedChunk) {
        let letter = |DeadRecord { reason, detail, stream, position, raw, .. }| {
            let stream = stream.as_deref().map(String::from);
            DeadLetter { reason, detail, stream, offset: position, raw }
        };
        let dead = std::mem::take(&mut *self.dead.lock());
        let output = Output {
            chunks: self.results(&outputs).into_iter().collect(),
            alerts: self.alerts(&outputs),
            rejected_events: rejected_events(&dead),
            dead_letters: dead.into_iter().map(letter).collect(),
            messages: std::mem::take(&mut self.messages.lock()),
        };
        self.is_busy.store(false, Relaxed);
        if let Some(completions) = &*self.completions.lock() {
            // The receiver is gone if the session is being dropped.
            _ = completions.send(Completion { output, states });
        }
    }

    fn dead(&self, record: DeadRecord) {
        self.dead.lock().push(record);
    }

    fn print(&self, text: String) {
        self.messages.lock().push(Message { level: Level::Print, text, is_from_program: true });
    }

    fn log(&self, level: &str, text: String) {
        self.messages.lock().push(Message { level: parse_level(level), text, is_from_program: false });
    }

    fn program_log(&self, level: &str, text: String) {
        self.messages.lock().push(Message { level: parse_level(level), text, is_from_program: true });
    }

    fn enrich(&self, request: EnrichRequest) {
        (self.enricher)(request);
    }
}

/// Counts the records that any stream has rejected, by reason. One event can cause several records in a stream.
fn rejected_events(dead: &[DeadRecord]) -> BTreeMap<&'static str, usize> {
    let mut by_event: HashMap<_, HashMap<_, usize>> = HashMap::new();
    for DeadRecord { reason, chunk, index, stream, .. } in dead {
        *by_event.entry((*reason, chunk, index)).or_default().entry(stream).or_default() += 1;
    }
    let mut counts = BTreeMap::new();
    for ((reason, ..), by_stream) in by_event {
        *counts.entry(reason).or_default() += by_stream.into_values().max().unwrap_or(0);
    }
    counts
}

fn parse_level(level: &str) -> Level {
    match level {
        "trace" => Level::Trace,
        "debug" => Level::Debug,
        "warn" => Level::Warn,
        "error" => Level::Error,
        _ => Level::Info,
    }
}

/// Replies to a request of `.enrich`. `respond` gets the connector's name and a key, and returns a JSON object.
pub fn answer(plan: &Plan, request: EnrichRequest, mut respond: impl FnMut(&str, &str) -> Result<Vec<u8>, String>) {
    let EnrichRequest { node, keys, reply, .. } = request;
    let Op::Enrich(enrich) = &plan.nodes[node as usize].op else { unreachable!("only .enrich makes requests") };
    let connector = &plan.connectors[enrich.connector as usize].name;
    let answer = |key: Option<Arc<str>>| {
        let json = key.ok_or_else(|| "the key is null".into()).and_then(|key| respond(connector, &key));
        json.map_or_else(|error| EnrichAnswer::error(&error), |json| EnrichAnswer::of_json(&json, &enrich.fields))
    };
    reply(keys.into_iter().map(answer).collect());
}
