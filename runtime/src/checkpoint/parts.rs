//! The parts of a checkpoint that the members of a pipeline store and restore by themselves (ADR 47).
//!
//! A part is a [chain](super::chain) of the keys that only its member needs. The primary's checkpoint has everything else.
//!
//! Invariant: a checkpoint is stored only after all its parts.

use super::chain::{self, CheckpointChain, SharedContent};
use super::error::{CheckpointError, CheckpointFormatError, StorageError};
use super::format::{self, Checkpoint};
use super::manifest::{InputPosition, LivePosition, PartsId, StoredParts};
use super::resume::StatefulProgram;
use super::spilled::segments_of;
use super::storage::StorageTask;
use super::writer::CheckpointWriter;
use super::{CompletedState, copy_of};
use crate::support::clock::Clock;
use parking_lot::Mutex;
use rarog_dataflow::run::PeerLayout;
use rarog_dataflow::state::snapshot::{OperatorState, OperatorStates};
use rarog_dataflow::state::spill::SegmentSource;
use rarog_plan::identity::StableId;
use rarog_plan::plan::{NodeId, Plan};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Reads the parts of one pipeline's checkpoints.
pub trait PartSource: Send + Sync {
    /// Blocks until the part has arrived with all its blocks.
    fn read(&self, parts: PartsId, member: u16, chunk: u64) -> Result<SharedContent, String>;
}

/// The destination for the parts of one member.
pub trait PartStorage: PartSource {
    /// Returns the epoch under which parts are stored, or `None` if the primary stores the whole checkpoint.
    fn epoch(&self) -> Option<u64>;

    /// Runs `task` on a thread that may block.
    fn spawn(&self, task: StorageTask) -> Result<(), StorageError>;

    /// Blocks until the part is durable. The parts before `oldest_needed`, and those of earlier epochs, can then be
    /// deleted.
    fn put(&self, chunk: u64, content: SharedContent, oldest_needed: Option<u64>) -> Result<(), StorageError>;

    /// Returns where the spilled segments of its stored parts can be read.
    fn segments(&self) -> Arc<dyn SegmentSource>;

    /// Returns a hint for the user about the storage's requirements.
    fn needs(&self) -> String;
}

/// The parts of the checkpoint that a run resumes from.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InheritedParts {
    stored: StoredParts,
    chunk: u64,
    /// The node that continues with the state of each stored operator.
    heirs: BTreeMap<StableId, NodeId>,
    is_same_program: bool,
}

impl InheritedParts {
    pub(super) fn of(checkpoint: &Checkpoint, program: &StatefulProgram) -> Option<InheritedParts> {
        let manifest = &checkpoint.manifest;
        let stored = manifest.parts?;
        let heirs = program.heirs(&manifest.operators).into_iter();
        let heirs = heirs.map(|(node, heir)| (manifest.operators[heir.from].id, node)).collect();
        Some(InheritedParts { stored, chunk: manifest.chunk, heirs, is_same_program: manifest.program == program.id })
    }

    /// Returns whether each process has the same keys as the member with its number had.
    pub(crate) fn fit(&self, layout: PeerLayout) -> bool {
        let StoredParts { id, threads, .. } = self.stored;
        self.is_same_program && (id.members.into(), threads.into()) == (layout.processes, layout.threads)
    }

    /// Adds the keys of one process to its states. Returns the chain of its predecessor if the parts [fit](Self::fit).
    pub(crate) fn load(
        &self,
        source: &dyn PartSource,
        plan: &Plan,
        layout: PeerLayout,
        states: &mut OperatorStates,
    ) -> Result<CheckpointChain, CheckpointError> {
        let mut add = |part: OperatorStates| {
            for (node, keys) in part {
                states.entry(node).or_default().add_own_keys(keys);
            }
        };
        let read = |member: u16| {
            let ReadPart { states, chain } = read_part(source, self.stored.id, member, self.chunk)?;
            let inherited = states.into_iter().filter_map(|(id, state)| Some((*self.heirs.get(&id)?, state)));
            Ok::<_, CheckpointError>((inherited.collect(), chain))
        };
        if self.fit(layout) {
            let (own, chain) = read(layout.process as u16)?;
            add(own);
            return Ok(chain);
        }
        for member in 0..self.stored.id.members {
            add(layout.states_of_process(plan, &read(member)?.0));
        }
        Ok(CheckpointChain::default())
    }
}

struct ReadPart {
    states: BTreeMap<StableId, OperatorState>,
    chain: CheckpointChain,
}

fn read_part(source: &dyn PartSource, parts: PartsId, member: u16, chunk: u64) -> Result<ReadPart, CheckpointError> {
    let content = source.read(parts, member, chunk).map_err(|reason| CheckpointError::Part { member, reason })?;
    let merged = chain::open(&content).unwrap_or(Err(CheckpointFormatError::NotACheckpoint)).and_then(|of| of.merge());
    let (Checkpoint { manifest, states, .. }, chain) =
        merged.map_err(|error| CheckpointError::Part { member, reason: error.to_string() })?;
    Ok(ReadPart { states: manifest.operators.iter().map(|operator| operator.id).zip(states).collect(), chain })
}

/// Converts a stored checkpoint into a copy that includes its parts.
pub fn copy_with_parts(content: &SharedContent, source: &dyn PartSource) -> Result<SharedContent, CheckpointError> {
    let Some(opened) = chain::open(content).filter(|_| content.parts.is_some()) else { return Ok(copy_of(content)?) };
    let (mut checkpoint, _) = opened?.merge_without_parts()?;
    let id = checkpoint.manifest.parts.take().ok_or(CheckpointFormatError::MissingBlocks)?.id;
    for member in 0..id.members {
        let mut part = read_part(source, id, member, checkpoint.manifest.chunk)?.states;
        for (operator, state) in checkpoint.manifest.operators.iter().zip(&mut checkpoint.states) {
            state.add_own_keys(part.remove(&operator.id).unwrap_or_default());
        }
    }
    for (operator, state) in checkpoint.manifest.operators.iter_mut().zip(&checkpoint.states) {
        operator.parts = format::parts(state);
    }
    Ok(checkpoint.into_content())
}

/// The result of storing one member's part, or those of all.
pub type PartOutcome = Result<StoredParts, String>;

struct PartJob {
    chunk: u64,
    /// `None` if the barrier has no parts.
    keys: Option<OperatorStates>,
    done: Box<dyn FnOnce(Option<PartOutcome>) + Send>,
}

#[derive(Default)]
struct PartQueue {
    jobs: VecDeque<PartJob>,
    /// `None` while a task has it.
    chain: Option<CheckpointChain>,
    /// When the oldest part was ready that is not stored.
    waits_since: Option<Instant>,
    /// The chunks of this run's last two checkpoints, the older one first.
    committed: [Option<u64>; 2],
}

/// Stores the parts of one member, in the order of their barriers.
pub(crate) struct PartWriter {
    storage: Arc<dyn PartStorage>,
    writer: CheckpointWriter,
    parts: StoredParts,
    queue: Mutex<PartQueue>,
}

impl PartWriter {
    pub fn new(
        storage: Arc<dyn PartStorage>,
        epoch: u64,
        plan: &Arc<Plan>,
        layout: PeerLayout,
        chain: CheckpointChain,
    ) -> PartWriter {
        let writer = CheckpointWriter {
            program: StatefulProgram::of(plan),
            pipeline: String::new(),
            incarnation: 0,
            output: None,
            cut: false,
            clock: Clock::System,
        };
        let id = PartsId { epoch, members: layout.processes as u16 };
        let parts = StoredParts { id, threads: layout.threads as u16, bytes: 0 };
        PartWriter { storage, writer, parts, queue: Mutex::new(PartQueue { chain: Some(chain), ..Default::default() }) }
    }

    /// Stores the changed keys in the background, and then calls `done`.
    pub fn store(
        self: &Arc<Self>,
        chunk: u64,
        keys: Option<OperatorStates>,
        done: impl FnOnce(Option<PartOutcome>) + Send + 'static,
    ) -> Result<(), StorageError> {
        let mut queue = self.queue.lock();
        queue.waits_since.get_or_insert_with(Instant::now);
        queue.jobs.push_back(PartJob { chunk, keys, done: Box::new(done) });
        let Some(chain) = queue.chain.take() else { return Ok(()) };
        drop(queue);
        let this = self.clone();
        self.storage.spawn(Box::new(move || this.write_all(chain)))
    }

    fn write_all(&self, mut chain: CheckpointChain) {
        loop {
            let mut queue = self.queue.lock();
            let Some(PartJob { chunk, keys, done }) = queue.jobs.pop_front() else {
                (queue.chain, queue.waits_since) = (Some(chain), None);
                return;
            };
            drop(queue);
            done(keys.map(|keys| self.write(chunk, keys, &mut chain).map_err(|error| error.to_string())));
        }
    }

    fn write(
        &self,
        chunk: u64,
        states: OperatorStates,
        chain: &mut CheckpointChain,
    ) -> Result<StoredParts, StorageError> {
        let is_partial = states.values().any(|state| state.is_partial);
        let segments = segments_of(states.values());
        let input = InputPosition::Live(LivePosition::default());
        let part = self.writer.assemble(chunk, input, CompletedState { states, ..CompletedState::default() });
        let content = chain.extend(part.map_err(StorageError::Io)?);
        if !is_partial {
            let [oldest_needed, _] = self.queue.lock().committed;
            self.storage.put(chunk, content, oldest_needed)?;
            chain.stored(chunk);
            let source = self.storage.segments();
            for segment in segments.iter() {
                segment.set_source(&source);
            }
        }
        Ok(StoredParts { bytes: chain.bytes(), ..self.parts })
    }

    /// Notes that a successor would resume from the checkpoint after this chunk, or from a later one.
    pub fn committed(&self, chunk: u64) {
        let committed = &mut self.queue.lock().committed;
        if committed[1] < Some(chunk) {
            *committed = [committed[1], Some(chunk)];
        }
    }

    /// Returns what the storage needs, if a part has been waiting for it for longer than `limit`.
    pub fn overdue(&self, limit: Duration) -> Option<String> {
        let since = self.queue.lock().waits_since?;
        (since.elapsed() > limit).then(|| self.storage.needs())
    }
}
