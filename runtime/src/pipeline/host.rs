//! The host of every run, live or on files: writes results and dead letters, and starts storing checkpoints.
//!
//! It runs on a dataflow thread that other pipelines share, so it never waits for a broker or an `fsync`. Invariant: a
//! chunk is reported as complete only after its dead letters and file outputs are written and its other outputs are
//! counted.

use super::sending::ConnectorEnds;
use crate::checkpoint::{self, Checkpoints, CompletedState, OutputLoss, StandardOutput};
use crate::intake::alarms::AlarmBoard;
use crate::output::dead_letters::RecordOrigin;
use crate::pipeline::distributed::Member;
use crate::recording::observers::IntakeObservers;
use crate::run::enrichment::Enrichment;
use crate::run::report::{RunContext, RunReport};
use crate::support::reporter::on_one_line;
use parking_lot::Mutex;
use rarog_dataflow::batch::Chunk;
use rarog_dataflow::decode::{DeadRecord, RecordRemark};
use rarog_dataflow::observe::alarms::AlarmUpdates;
use rarog_dataflow::order::slice::SliceDemand;
use rarog_dataflow::run::{CompletedChunk, Host, SnapshotPause};
use rarog_dataflow::state::snapshot::OperatorStates;
use rarog_dataflow::table::enrichment::EnrichRequest;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Observes the outputs of a pipeline. Called on a shared dataflow thread, so it must not block.
pub trait OutputObserver: Send + Sync {
    /// Called after a chunk's outputs, or a [slice](Chunk::cut) of them, were passed to the sinks.
    fn completed(&self, completed: &CompletedChunk);
    /// Called for an unusable record, before its chunk is complete.
    fn dead(&self, record: &DeadRecord);
    /// Returns whether it needs all outputs, and not just the latest.
    fn is_followed(&self) -> bool {
        false
    }
}

pub(super) enum HostEnds {
    Connectors(Box<ConnectorEnds>),
    /// All records come from these `--input` files, and nothing is sent or acknowledged.
    Files(RecordOrigin),
}

/// The dependencies of a [`PipelineHost`].
pub(super) struct HostParts {
    pub ends: HostEnds,
    /// Results and dead letters.
    pub report: Arc<RunReport>,
    pub context: RunContext,
    /// Called when a file cannot be written.
    pub on_failure: Box<dyn Fn(String) + Send + Sync>,
    /// `None` without checkpoints.
    pub storing: Option<HostCheckpointing>,
    /// Answers `.enrich` requests.
    pub enrichment: Enrichment,
    /// The recorders of input.
    pub recorders: Arc<IntakeObservers>,
    /// Set if the pipeline runs on several workers.
    pub member: Option<Arc<Member>>,
    /// The updates that operators send, and the list that they are for.
    pub alarms: Option<(Arc<AlarmUpdates>, Arc<AlarmBoard>)>,
}

pub struct PipelineHost {
    parts: HostParts,
    observer: OnceLock<Arc<dyn OutputObserver>>,
    /// Dead letters held until their chunk completes, because checkpoints of a file run record the dead-letter file's
    /// length.
    held_dead_letters: Mutex<BTreeMap<u64, Vec<DeadRecord>>>,
    /// Whether dead letters may still be in the file's buffer.
    unwritten: AtomicBool,
    /// Set after a write failure. Nothing is sent or completed after that.
    failed: AtomicBool,
    has_listed_alarms: AtomicBool,
}

/// The host's checkpoint dependencies.
pub struct HostCheckpointing {
    pub checkpoints: Arc<Checkpoints>,
    /// Standard output, unless several pipelines share it.
    pub output: Option<Arc<StandardOutput>>,
    /// Files that outputs are appended to.
    pub files: Vec<PathBuf>,
}

impl HostCheckpointing {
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

impl PipelineHost {
    pub(super) fn new(parts: HostParts) -> PipelineHost {
        PipelineHost {
            parts,
            observer: OnceLock::new(),
            held_dead_letters: Mutex::default(),
            unwritten: AtomicBool::new(false),
            failed: AtomicBool::new(false),
            has_listed_alarms: AtomicBool::new(false),
        }
    }

    fn connectors(&self) -> Option<&ConnectorEnds> {
        if let HostEnds::Connectors(ends) = &self.parts.ends { Some(ends) } else { None }
    }

    /// Stores the checkpoint after a chunk as soon as all outputs up to it are confirmed.
    fn store(&self, chunk: &Chunk, states: OperatorStates, pause: SnapshotPause) -> Result<(), OutputLoss> {
        let seq = chunk.seq;
        // Read the outbox before flushing, so that any output it has already dropped is among the flushed dead letters.
        let sinks = self.connectors().map(|ends| ends.undelivered(seq)).unwrap_or_default();
        let mut state = CompletedState { states, pause, sinks, ..CompletedState::default() };
        let Some(storing) = &self.parts.storing else {
            if let Some(secondary) = &self.parts.member {
                secondary.send_state(chunk, state);
            }
            return Ok(());
        };
        state.dead_letters = self.parts.context.dead.clone();
        state.dead_letters.flush()?;
        (state.outputs, state.files) = storing.outputs().map_err(OutputLoss::File)?;
        let Some(ends) = self.connectors() else {
            state.outputs.extend(storing.output.as_ref().and_then(|_| state.dead_letters.position()));
            // Results that could not be printed must be printed by the next run.
            if self.parts.report.failure().is_none() && !self.parts.context.stop.reader_is_gone() {
                storing.checkpoints.store(seq, state);
            }
            return Ok(());
        };
        state.syncs = ends.sinks.iter().filter_map(|open| open.sink.barrier(seq)).collect();
        if let Some(primary) = &self.parts.member {
            // The position of each member waits for its confirmations.
            primary.send_state(chunk, state);
            return Ok(());
        }
        let progress = Arc::downgrade(&ends.progress);
        let checkpoints = storing.checkpoints.clone();
        let store = move || {
            let seen = progress.upgrade().map(|progress| progress.seen(seq)).unwrap_or_default();
            checkpoints.store(seq, CompletedState { seen, ..state });
        };
        ends.progress.when_done(seq, Box::new(store));
        Ok(())
    }

    /// The status of the servers that `.enrich` queries.
    pub fn enrich_servers(&self) -> Vec<crate::run::status::EndpointStatus> {
        self.parts.enrichment.servers()
    }

    pub(super) fn awaited_server(&self) -> Option<String> {
        self.parts.enrichment.awaited_server()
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
        if let Some(observer) = self.observer() {
            observer.dead(record);
        }
        if let HostEnds::Connectors(ends) = &self.parts.ends {
            ends.progress.responses.dead(record);
        }
        self.parts.report.dead(record, origin);
        self.unwritten.store(true, Ordering::Release);
    }

    /// Flushes the dead letters. On error, fails the pipeline and returns `false`.
    pub(crate) fn flush_dead_letters(&self) -> bool {
        self.parts.context.dead.flush().map_err(|error| self.fail(&error.into())).is_ok()
    }

    /// Sends and counts a chunk's outputs, and reports the chunk as completed.
    fn deliver(&self, completed: &CompletedChunk, states: Option<OperatorStates>) -> Result<(), OutputLoss> {
        let seq = completed.chunk.seq;
        match &self.parts.ends {
            HostEnds::Files(origin) => {
                while let Some(due) = self.held_dead_letters.lock().first_entry().filter(|first| *first.key() <= seq) {
                    for record in due.remove() {
                        self.add_dead_letter(&record, origin);
                    }
                }
                self.parts.report.completed(completed);
            }
            HostEnds::Connectors(ends) => {
                let sent = ends.send(completed);
                self.parts.report.completed(completed);
                sent.map_err(|error| OutputLoss::Write(error.to_string()))?;
                if completed.chunk.slice.is_some() {
                    return Ok(());
                }
                if self.unwritten.swap(false, Ordering::AcqRel) {
                    self.parts.context.dead.flush()?;
                }
                ends.progress.completed(seq);
                if states.is_some() {
                    ends.send_deferred().map_err(|error| OutputLoss::Write(error.to_string()))?;
                }
                ends.end_chunk(&completed.chunk, states.is_some());
            }
        }
        states.map_or(Ok(()), |states| self.store(&completed.chunk, states, completed.pause))
    }

    /// Passes on the updates of the alarm list. The first call says that the restored alarms are listed.
    fn list_alarms(&self) {
        let Some((updates, board)) = &self.parts.alarms else { return };
        let updates = updates.take();
        if self.has_listed_alarms.swap(true, Ordering::Relaxed) && updates.is_empty() {
            return;
        }
        match self.parts.member.as_ref().filter(|member| !member.is_primary()) {
            Some(secondary) => secondary.send_alarms(updates),
            None => board.apply(0, updates),
        }
    }

    fn fail(&self, loss: &OutputLoss) {
        self.failed.store(true, Ordering::Release);
        (self.parts.on_failure)(loss.to_string());
    }
}

impl Host for PipelineHost {
    fn slice_demand(&self, chunk: &Chunk) -> SliceDemand {
        if chunk.sender.is_injected || self.parts.recorders.is_any() {
            SliceDemand::Whole
        } else if self.connectors().is_none_or(|ends| (ends.takes_slice)()) {
            SliceDemand::Slices
        } else {
            SliceDemand::Later
        }
    }

    fn completed(&self, mut completed: CompletedChunk) {
        let states = completed.states.take();
        self.parts.recorders.read_initial_states(completed.chunk.seq);
        // Restored alarms are listed over all slices of the first chunk.
        if completed.chunk.slice.is_none() || self.has_listed_alarms.load(Ordering::Relaxed) {
            self.list_alarms();
        }
        if !self.failed.load(Ordering::Acquire)
            && let Err(loss) = self.deliver(&completed, states)
        {
            // The chunk's messages stay unacknowledged, so they are redelivered to the next run.
            self.fail(&loss);
        }
        self.parts.recorders.completed(&completed, |id, part| {
            if let Some(secondary) = &self.parts.member {
                secondary.send_recorded(id, part);
            }
        });
        match &self.parts.member {
            Some(_) if self.failed.load(Ordering::Acquire) => {}
            Some(member) => member.completed(completed, self.observer()),
            None => {
                if let Some(observer) = self.observer() {
                    observer.completed(&completed);
                }
            }
        }
    }

    fn dead(&self, mut record: DeadRecord) {
        self.parts.recorders.update(record.chunk, |observed| observed.dead.push((&record).into()));
        match &self.parts.ends {
            HostEnds::Connectors(ends) => {
                let origin = ends.locate(&mut record);
                self.add_dead_letter(&record, &origin);
            }
            HostEnds::Files(origin) if self.parts.storing.is_none() => self.add_dead_letter(&record, origin),
            HostEnds::Files(_) => self.held_dead_letters.lock().entry(record.chunk).or_default().push(record),
        }
    }

    fn remark(&self, remark: RecordRemark) {
        let origin = match &self.parts.ends {
            HostEnds::Connectors(ends) => ends.origin_of(&remark),
            HostEnds::Files(origin) => origin.clone(),
        };
        let connector = origin.connector.map(|connector| format!(" from {connector}")).unwrap_or_default();
        let topic =
            origin.topic.filter(|topic| !topic.is_empty()).map(|topic| format!(", {topic}")).unwrap_or_default();
        let byte = remark.position.map(|byte| format!(", byte {byte}")).unwrap_or_default();
        self.parts.context.reporter.log("warn", &format!("a record{connector}{topic}{byte}: {}", remark.text));
    }

    fn enrich(&self, request: EnrichRequest) {
        self.parts.enrichment.answer(request);
    }

    fn print(&self, line: String) {
        self.parts.context.reporter.report(&on_one_line(&line));
    }

    fn log(&self, level: &str, line: String) {
        self.parts.context.reporter.log(level, &on_one_line(&line));
    }
}
