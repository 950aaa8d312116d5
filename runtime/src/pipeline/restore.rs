//! Turns a backup into a state that a pipeline can start from.
//!
//! The pipeline has kept running since the backup: brokers do not redeliver what was acknowledged meanwhile, and output
//! files are not truncated.

use super::LivePipeline;
use super::resume::ResumeError;
use super::sinks::successor;
use crate::checkpoint::{
    Checkpoint, CheckpointError, Checkpoints, InitialState, InputPosition, LivePosition, SharedContent, SinkOutputs,
};
use crate::support::reporter::Reporter;
use crate::wiring::Wiring;
use rarog_connectors::connector::EarlierSender;

/// The pipeline that a backup is restored into.
pub enum RestoreTarget<'r> {
    Running(&'r LivePipeline),
    /// It is down because its state is lost. `chunk` is that of its last committed checkpoint.
    Lost {
        chunk: u64,
    },
}

pub struct PreparedRestore {
    pub state: SharedContent,
    pub warnings: Vec<String>,
}

/// Prepares a checkpoint for `rarog restore`, and rejects one that the pipeline cannot resume from.
pub fn prepare_restore(
    mut checkpoint: Checkpoint,
    wiring: &Wiring,
    target: RestoreTarget<'_>,
) -> Result<PreparedRestore, ResumeError> {
    let (running, lost) = match target {
        RestoreTarget::Running(pipeline) => (Some(pipeline), None),
        RestoreTarget::Lost { chunk } => (None, Some(chunk)),
    };
    let manifest = &mut checkpoint.manifest;
    let InputPosition::Live(position) = &mut manifest.input else { return Err(CheckpointError::NotLive.into()) };
    // A cluster is restored into paused pipelines.
    if position.ended && !running.is_some_and(|pipeline| pipeline.is_paused) {
        return Err(ResumeError::SavedAfterEnd);
    }
    let clients = wiring.client_ids();
    rename_sources(position, &wiring.position_names(), &clients);
    // A running pipeline acknowledges its input and hands over its outputs before it is restored. A crashed one gets
    // redeliveries of messages that the backup covers, and has not sent the outputs after its last committed
    // checkpoint.
    let has_sessions = position.clients == clients && clients.iter().any(|client| !client.is_empty());
    let interrupted = if has_sessions { lost } else { None };
    let keeps_outputs = interrupted.is_some_and(|lost| manifest.chunk >= lost);
    if interrupted.is_none() {
        position.clients.clear();
    }
    position.markers.clear();
    manifest.chunk = manifest.chunk.max(lost.unwrap_or(0));
    manifest.outputs.clear();
    let mut warnings = Vec::new();
    if !keeps_outputs {
        let mut outputs = checkpoint.take_outputs()?;
        // A sender that is still running has delivered its outputs, or still has them.
        let senders = running.map(LivePipeline::left_outputs).unwrap_or_default();
        let is_running = |client: &str| !client.is_empty() && senders.iter().any(|of| of.sink.client == client);
        // An at-least-once sink cannot tell whether it has delivered them.
        let is_delivered = |of: &SinkOutputs| of.sink.writers.is_empty() && is_running(&of.sink.client);
        outputs.retain(|of| !of.outputs.is_empty() && !is_delivered(of));
        // Deferred outputs may have been sent since.
        for of in &mut outputs {
            of.sink.deferred_from = None;
        }
        let has_written = running.is_some_and(|pipeline| pipeline.outputs() > 0 || pipeline.has_left_outputs());
        warnings.extend(outputs.iter_mut().filter_map(|of| assign_sender(of, wiring, has_written)));
        checkpoint.add_outputs(outputs);
    }
    let state = checkpoint.into_content();
    let begins = InitialState { content: state.clone(), prepared: None };
    Checkpoints::of_cluster("", 0, &wiring.plan, Some(begins), None, &Reporter::new(|_| ()))?;
    Ok(PreparedRestore { state, warnings })
}

/// Decides who delivers the undelivered outputs of a backup. Returns a warning unless they arrive exactly once.
fn assign_sender(
    SinkOutputs { sink, outputs }: &mut SinkOutputs,
    wiring: &Wiring,
    has_written: bool,
) -> Option<String> {
    let sender = successor(&wiring.sinks, sink).map(|heir| wiring.sinks[heir].setup.earlier_sender(&sink.client));
    if matches!(sender, Some(EarlierSender::Own)) && !has_written {
        return None;
    }
    (sink.member, sink.is_restored) = (0, true);
    let consequence = match sender {
        Some(EarlierSender::Separate(_)) => return None,
        Some(_) => "they are sent now, and are duplicates if the old pipeline delivered them after the backup",
        None => "the program no longer writes to it, so they become dead letters",
    };
    Some(format!(
        "{} outputs to connector {} were undelivered at the backup: {consequence}",
        outputs.len(),
        sink.connector
    ))
}

impl LivePipeline {
    fn has_left_outputs(&self) -> bool {
        self.left_outputs().iter().any(|of| !of.outputs.is_empty())
    }
}

/// A snapshot that is becoming a backup. The fewer outputs it holds, the fewer a restore can repeat.
pub struct PendingBackup {
    checkpoint: Checkpoint,
    outputs: Vec<SinkOutputs>,
}

impl PendingBackup {
    /// Returns `None` if the snapshot has no undelivered outputs.
    pub fn of(snapshot: &SharedContent) -> Result<Option<PendingBackup>, ResumeError> {
        let mut checkpoint = Checkpoint::of_content(snapshot)?;
        let outputs = checkpoint.take_outputs()?;
        Ok(outputs.iter().any(|of| !of.outputs.is_empty()).then_some(PendingBackup { checkpoint, outputs }))
    }

    /// Removes the outputs that the pipeline has delivered meanwhile. Returns whether none is left.
    pub fn remove_delivered(&mut self, pipeline: &LivePipeline) -> bool {
        for now in pipeline.undelivered_outputs() {
            let is_same = |of: &&mut SinkOutputs| {
                (&of.sink.connector, &of.sink.client, &of.sink.writers, of.sink.member)
                    == (&now.sink.connector, &now.sink.client, &now.sink.writers, now.sink.member)
            };
            let is_pending = |tag| tag >= now.sink.next || now.outputs.binary_search_by_key(&tag, |of| of.tag).is_ok();
            for earlier in self.outputs.iter_mut().filter(is_same) {
                earlier.outputs.retain(|output| is_pending(output.tag));
            }
        }
        self.outputs.iter().all(|of| of.outputs.is_empty())
    }

    pub fn into_content(mut self) -> SharedContent {
        self.checkpoint.add_outputs(self.outputs);
        self.checkpoint.into_content()
    }
}

/// Renames stored sources to their names in this pipeline, so that they keep their clocks. A name is a client id and a
/// filter, and client ids differ between clusters.
fn rename_sources(position: &mut LivePosition, names: &[String], clients: &[String]) {
    fn filter<'n>(name: &'n str, clients: &[String]) -> Option<&'n str> {
        name.split_once(' ').filter(|(client, _)| clients.iter().any(|known| known == client)).map(|(_, filter)| filter)
    }
    let is_new = |name: &&String| position.sources.iter().all(|source| source.name != **name);
    let new: Vec<_> = names.iter().filter(is_new).filter_map(|name| Some((name, filter(name, clients)?))).collect();
    for (name, wanted) in new {
        let mut unclaimed = position.sources.iter_mut().filter(|source| !names.contains(&source.name));
        if let Some(source) = unclaimed.find(|source| filter(&source.name, &position.clients) == Some(wanted)) {
            source.name.clone_from(name);
        }
    }
}
