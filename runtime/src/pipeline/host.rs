//! The host of a live run: assigns ids and tags to outputs, sends them to sinks, and starts storing checkpoints.
//!
//! It runs on a dataflow thread that other pipelines share, so it never waits for a broker or an `fsync`. Invariant: a
//! chunk is reported as complete only after its dead letters and file outputs are written and its other outputs are
//! counted.

use crate::checkpoint::{self, Checkpoints, CompletedState, OutputLoss, SinkOutputs, StandardOutput};
use crate::dead_letters::{DeadFile, RecordOrigin};
use crate::delivery::causes::{FiringKind, OutputIds};
use crate::delivery::outbox::OutputsChanged;
use crate::delivery::output_id::ProducerIdentity;
use crate::delivery::progress::{ChunkOrigin, DeliveryProgress};
use crate::distributed::Member;
use crate::enrichment::Enrichment;
use crate::intake::IntakeObservers;
use crate::reporter::{Reporter, on_one_line};
use crate::run_report::RunReport;
use crate::sink::content::OutputContent;
use crate::sink::{OpenSink, SinkReports};
use crate::wiring::{EndpointName, NodeOutput};
use parking_lot::Mutex;
use rarog_connectors::message::{Outcome, Output};
use rarog_dataflow::batch::{Chunk, RecordCause, phase};
use rarog_dataflow::operators::EnrichRequest;
use rarog_dataflow::rt::{CompletedChunk, DeadRecord, Host, OutputRows, RecordRemark, SnapshotPause, outputs_in_order};
use rarog_dataflow::snapshot::OperatorStates;
use rarog_dataflow::trace::Retention;
use rarog_lang::plan::{NodeId, Plan};
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// A node that sends.
struct OutputSender {
    content: OutputContent,
    firing: FiringKind,
}

/// Observes the outputs of a pipeline. Called on a shared dataflow thread, so it must not block.
pub trait OutputObserver: Send + Sync {
    /// Called after a chunk's outputs were passed to the sinks.
    fn completed(&self, completed: &CompletedChunk);
    /// Called for an unusable record, before its chunk is complete.
    fn dead(&self, record: &DeadRecord);
    /// Returns whether it needs all outputs, and not just the latest.
    fn is_followed(&self) -> bool {
        false
    }
}

/// The dependencies of a [`LiveHost`].
pub struct HostParts {
    pub sinks: Arc<Vec<OpenSink>>,
    pub progress: Arc<DeliveryProgress>,
    /// Receives the outputs that are refused before they reach a sink.
    pub sink_reports: SinkReports,
    /// Results and dead letters.
    pub report: Arc<RunReport>,
    /// Lines of `.print` and `.log`.
    pub reporter: Reporter,
    pub dead_file: DeadFile,
    /// The producer part of output ids.
    pub identity: ProducerIdentity,
    pub source_names: Vec<EndpointName>,
    /// Called when a file cannot be written.
    pub on_failure: Box<dyn Fn(String) + Send + Sync>,
    /// `None` without checkpoints.
    pub storing: Option<Arc<LiveCheckpointing>>,
    /// Answers `.enrich` requests.
    pub enrichment: Enrichment,
    /// The recorders of input.
    pub recorders: Arc<IntakeObservers>,
    /// Keeps the ids of outputs with their input.
    pub retention: Option<Arc<Retention>>,
    /// Set if the pipeline runs on several workers.
    pub member: Option<Arc<Member>>,
    /// `None` without checkpoints.
    pub outputs_changed: Option<OutputsChanged>,
}

pub struct LiveHost {
    parts: HostParts,
    plan: Arc<Plan>,
    senders: Vec<Option<OutputSender>>,
    observer: OnceLock<Arc<dyn OutputObserver>>,
    /// Records of each source in the chunks before, for sources with positions.
    positions: Mutex<Vec<u64>>,
    sent: AtomicU64,
    /// Dead letters that may still be in the file's buffer.
    unwritten: AtomicBool,
    /// Something could not be written: nothing is sent or completed any more.
    failed: AtomicBool,
}

/// What a host needs for checkpoints.
pub struct LiveCheckpointing {
    pub checkpoints: Arc<Checkpoints>,
    /// Standard output, unless several pipelines share it.
    pub output: Option<Arc<StandardOutput>>,
    /// Files that outputs are appended to.
    pub files: Vec<PathBuf>,
}

impl LiveCheckpointing {
    /// The lengths of the output files, and handles with which the checkpoint writer syncs them.
    fn outputs(&self) -> io::Result<(Vec<checkpoint::OutputPosition>, Vec<File>)> {
        let mut outputs: Vec<checkpoint::OutputPosition> =
            self.output.iter().filter_map(|output| output.position()).collect();
        let files = self.files.iter().map(File::open).collect::<io::Result<Vec<File>>>()?;
        for (path, file) in self.files.iter().zip(&files) {
            outputs.extend(checkpoint::position(file, &path.to_string_lossy()));
        }
        Ok((outputs, files))
    }
}

impl LiveHost {
    /// `sending`: the output of each node, if it has one. `records`: each source's record count before the first chunk.
    pub fn new(parts: HostParts, plan: &Arc<Plan>, sending: Vec<Option<NodeOutput>>, records: Vec<u64>) -> LiveHost {
        let sender = |(node, sending): (usize, Option<NodeOutput>)| {
            let content = OutputContent::new(plan, node as NodeId, sending?);
            Some(OutputSender { content, firing: FiringKind::of(plan, node as NodeId) })
        };
        LiveHost {
            parts,
            plan: plan.clone(),
            senders: sending.into_iter().enumerate().map(sender).collect(),
            observer: OnceLock::new(),
            positions: Mutex::new(records),
            sent: AtomicU64::new(0),
            unwritten: AtomicBool::new(false),
            failed: AtomicBool::new(false),
        }
    }

    /// Stores the checkpoint after a chunk as soon as all outputs up to it are confirmed.
    fn store(&self, seq: u64, (states, pause): (OperatorStates, SnapshotPause)) -> Result<(), OutputLoss> {
        // Before the flush: an output that the outbox has already written off must be among the flushed dead letters.
        let sinks = self.parts.sinks.iter().flat_map(|open| &open.outbox);
        let sinks: Vec<SinkOutputs> = sinks.filter_map(|outbox| outbox.checkpoint(seq)).collect();
        let Some(storing) = self.parts.storing.clone() else {
            if let Some(secondary) = &self.parts.member {
                secondary.send_state(seq, CompletedState { states, pause, sinks, ..CompletedState::default() });
            }
            return Ok(());
        };
        let dead_letters = self.parts.dead_file.clone();
        dead_letters.flush()?;
        let (outputs, files) = storing.outputs().map_err(OutputLoss::File)?;
        let syncs = self.parts.sinks.iter().filter_map(|open| open.sink.barrier(seq)).collect();
        let records = self.positions.lock().clone();
        let state =
            CompletedState { states, pause, records, outputs, files, syncs, dead_letters, seen: Vec::new(), sinks };
        if let Some(primary) = &self.parts.member {
            // The position of each member waits for its confirmations.
            primary.send_state(seq, state);
            return Ok(());
        }
        let progress = Arc::downgrade(&self.parts.progress);
        let store = move || {
            let seen = progress.upgrade().map(|progress| progress.seen(seq)).unwrap_or_default();
            storing.checkpoints.store(seq, CompletedState { seen, ..state });
        };
        self.parts.progress.when_done(seq, Box::new(store));
        Ok(())
    }

    /// The status of the servers that `.enrich` queries.
    pub fn asked_servers(&self) -> Vec<super::status::EndpointStatus> {
        self.parts.enrichment.servers()
    }

    /// Sets the observer, before the first chunk. It can be set once.
    pub fn observe(&self, observer: Arc<dyn OutputObserver>) {
        let is_first = self.observer.set(observer).is_ok();
        debug_assert!(is_first, "a pipeline is observed once");
    }

    pub(crate) fn observer(&self) -> Option<&Arc<dyn OutputObserver>> {
        self.observer.get()
    }

    pub(crate) fn add_dead_letter(&self, record: &DeadRecord, origin: &RecordOrigin) {
        self.observer().iter().for_each(|observer| observer.dead(record));
        self.parts.report.dead(record, origin);
        self.unwritten.store(true, Ordering::Release);
    }

    /// Writes the dead letters so far. If that fails, so does the pipeline, and the result is `false`.
    pub(crate) fn flush_dead_letters(&self) -> bool {
        self.parts.dead_file.flush().map_err(|error| self.fail(&error.into())).is_ok()
    }

    /// The number of outputs passed to sinks.
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// Position of a chunk's first record in its source.
    fn position(&self, source: u32, records: usize) -> u64 {
        let mut positions = self.positions.lock();
        let Some(position) = positions.get_mut(source as usize) else { return 0 };
        let first = *position;
        *position += records as u64;
        first
    }

    /// Sends and counts what a chunk has caused, and reports the chunk as completed.
    fn deliver(&self, completed: &CompletedChunk, states: Option<(OperatorStates, SnapshotPause)>) {
        if self.failed.load(Ordering::Acquire) {
            return;
        }
        let seq = completed.chunk.seq;
        let sent = self.send(completed).map_err(|error| OutputLoss::Write(error.to_string()));
        self.parts.report.completed(completed);
        let written =
            || if self.unwritten.swap(false, Ordering::AcqRel) { self.parts.dead_file.flush() } else { Ok(()) };
        match sent.and_then(|holds| written().map(|()| holds).map_err(OutputLoss::from)) {
            Ok(holds) => {
                self.parts.progress.completed(seq);
                match states.map(|states| self.store(seq, states)) {
                    None if holds => {
                        self.parts.outputs_changed.iter().for_each(|changed| changed(true));
                        self.parts.sink_reports.wakers.wake();
                    }
                    // Without a checkpoint, a restart would fire again what time alone has fired.
                    None if completed.chunk.clocks.is_empty() && !completed.outputs.is_empty() => {
                        self.parts.outputs_changed.iter().for_each(|changed| changed(false));
                    }
                    None | Some(Ok(())) => {}
                    Some(Err(loss)) => self.fail(&loss),
                }
            }
            // The chunk's messages are not acknowledged: they come again when there is room on the disk.
            Err(loss) => self.fail(&loss),
        }
    }

    fn fail(&self, loss: &OutputLoss) {
        self.failed.store(true, Ordering::Release);
        (self.parts.on_failure)(loss.to_string());
    }

    /// Gives outputs to their sinks; do some wait for a checkpoint?
    fn send(&self, completed: &CompletedChunk) -> io::Result<bool> {
        let mut holds = false;
        let chunk = &completed.chunk;
        let origin = self.parts.progress.origin(chunk.seq);
        // The chunks of other workers are counted too.
        let origin = if chunk.sender.has_positions { ChunkOrigin::Positions } else { origin };
        let first = match origin {
            ChunkOrigin::Positions => self.position(chunk.source, chunk.clocks.len()),
            ChunkOrigin::Messages(_) | ChunkOrigin::Time => 0,
        };
        let mut by_sink: Vec<Vec<(&OutputRows, &OutputSender)>> = vec![Vec::new(); self.parts.sinks.len()];
        for of_node in &completed.outputs {
            let Some(sender) = &self.senders[of_node.node as usize] else { continue };
            by_sink[sender.content.sending.sink].push((of_node, sender));
        }
        for (open, nodes) in self.parts.sinks.iter().zip(by_sink).filter(|(_, nodes)| !nodes.is_empty()) {
            let of_node = |node: &(_, _)| self.outputs(open, *node, (chunk, &origin, first));
            let mut outputs: Vec<Vec<Option<Output>>> = nodes.iter().map(of_node).collect();
            let outputs: Vec<Output> = match &mut outputs[..] {
                [only] => std::mem::take(only).into_iter().flatten().collect(),
                // An all-clear from one stream must not overtake the alarm from another.
                several => {
                    let rows: Vec<&OutputRows> = nodes.iter().map(|(rows, _)| *rows).collect();
                    let order = outputs_in_order(&self.plan, &rows);
                    order.into_iter().filter_map(|(node, row)| several[node][row].take()).collect()
                }
            };
            self.sent.fetch_add(outputs.len() as u64, Ordering::Relaxed);
            match open.holding() {
                Some(outbox) => {
                    holds |= !outputs.is_empty();
                    outbox.hold(chunk.seq, outputs);
                }
                None => open.sink.send(&outputs)?,
            }
        }
        Ok(holds)
    }

    /// Returns the output of each row, or `None` where it has become a dead letter. `first` is the position of the
    /// chunk's first record.
    fn outputs(
        &self,
        open: &OpenSink,
        (OutputRows { node, rows }, sender): (&OutputRows, &OutputSender),
        (chunk, origin, first): (&Chunk, &ChunkOrigin, u64),
    ) -> Vec<Option<Output>> {
        let mut causes: Vec<u64> = rows.pos.iter().map(|pos| pos >> phase::BITS).collect();
        match origin {
            ChunkOrigin::Messages(_) => self.parts.progress.messages(chunk.seq, &mut causes),
            ChunkOrigin::Positions => causes.iter_mut().for_each(|cause| *cause += first),
            ChunkOrigin::Time => {}
        }
        let tags = match open.holding() {
            // The outbox gives them numbers. No message waits for them.
            Some(_) => vec![0; causes.len()],
            None => self.parts.progress.caused(chunk.seq, causes.iter().copied()),
        };
        let mut ids = OutputIds::new(self.parts.identity, (*node, sender.firing), (origin, chunk.source), &causes);
        if self.parts.member.is_some() {
            ids = ids.divided(chunk.sender.causes.as_deref().map(Vec::as_slice));
        }
        let mut retained = vec![0; if self.parts.retention.is_some() { rows.len() } else { 0 }];
        let outputs = sender.content.outputs(rows, tags, |row, json| {
            let id = ids.next(rows, row, json);
            retained.get_mut(row).into_iter().for_each(|retained| *retained = RecordCause::from(id).0);
            id.text().into()
        });
        if let Some(retention) = &self.parts.retention {
            retention.add_ids(chunk.seq, *node, retained);
        }
        let mut refused = Vec::new();
        let outputs = outputs.into_iter().map(|output| output.map_err(|refusal| refused.push(refusal)).ok()).collect();
        if open.holding().is_some() {
            // Nobody waits for them.
            let undeliverable = &self.parts.sink_reports.undeliverable;
            refused.iter().for_each(|refused| _ = undeliverable(&refused.output, &refused.reason));
        } else if !refused.is_empty() {
            self.parts.sink_reports.outcomes(&refused.into_iter().map(Outcome::Failed).collect::<Vec<_>>());
        }
        outputs
    }
}

impl Host for LiveHost {
    fn completed(&self, mut completed: CompletedChunk) {
        let states = completed.states.take().map(|states| (states, completed.pause));
        self.deliver(&completed, states);
        self.parts.recorders.completed(completed.chunk.seq);
        match &self.parts.member {
            Some(_) if self.failed.load(Ordering::Acquire) => {}
            Some(member) => member.completed(completed, self.observer()),
            None => self.observer().iter().for_each(|observer| observer.completed(&completed)),
        }
    }

    fn dead(&self, mut record: DeadRecord) {
        let (inlet, message) = self.parts.progress.place(&record).unzip();
        let (topic, place) = message.flatten().map(|message| (message.topic, message.place)).unzip();
        record.position = place.flatten().map(|place| place.offset).or(record.position);
        let place = RecordOrigin {
            connector: inlet.and_then(|inlet| self.parts.source_names.get(inlet)).map(|name| name.connector.clone()),
            topic,
            partition: place.flatten().map(|place| place.partition),
        };
        self.add_dead_letter(&record, &place);
    }

    fn remark(&self, remark: RecordRemark) {
        let place = self.parts.progress.place_of_message(remark.chunk, remark.index);
        let connector = place.as_ref().and_then(|(inlet, _)| self.parts.source_names.get(*inlet));
        let connector = connector.map(|name| format!(" from {}", name.connector)).unwrap_or_default();
        let topic =
            place.and_then(|(_, message)| message).map(|message| format!(", {}", message.topic)).unwrap_or_default();
        let byte = remark.position.map(|byte| format!(", byte {byte}")).unwrap_or_default();
        self.parts.reporter.log("warn", &format!("a record{connector}{topic}{byte}: {}", remark.text));
    }

    fn enrich(&self, request: EnrichRequest) {
        self.parts.enrichment.answer(request);
    }

    fn print(&self, line: String) {
        self.parts.reporter.report(&on_one_line(&line));
    }

    fn log(&self, level: &str, line: String) {
        self.parts.reporter.log(level, &on_one_line(&line));
    }
}
