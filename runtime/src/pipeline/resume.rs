//! Resumes a pipeline from a checkpoint: restores the position in its `--input` files, or those of its sources by name.

use crate::checkpoint::{
    self, Checkpoint, CheckpointError, CheckpointFormatError, CheckpointSettings, CheckpointStorage, Checkpoints,
    FilePosition, InheritedParts, InitialState, InputPosition, LivePosition, NewReplica, OutputPosition, PartSource,
    PreparedState, RedistributedState, ResumePoint, SeenMessages, SharedContent, SinkManifest, SinkOutputs,
    SourcePosition, StandardOutput, truncate_to,
};
use crate::intake::LiveIntake;
use crate::intake::loading::LoadingSource;
use crate::run::replay::MergedInputs;
use crate::source::history::{HistoryPosition, START_AFRESH};
use crate::support::reporter::Reporter;
use crate::wiring::{SourceEndpoint, SourceRoute, Wiring};
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{PeerLayout, StartPoint};
use rarog_plan::plan::{Plan, ReplicaDivision};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A pipeline cannot start from, or with, its checkpoints. Retrying does not help.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResumeError {
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error(transparent)]
    Format(#[from] CheckpointFormatError),
    #[error(
        "connector {connector}: delivery exactly_once needs checkpoints: pass --checkpoint-dir DIR, or remove delivery"
    )]
    NeedsCheckpoints { connector: Arc<str> },
    #[error("standard input cannot be reread, so a run cannot resume from it; remove --checkpoint-dir")]
    NotRepeatable,
    #[error("the checkpoints of {pipeline} belong to a run with --input; use a different --name or --checkpoint-dir")]
    FileRun { pipeline: String },
    #[error("the checkpoints of {pipeline} belong to a live run; use a different --name or --checkpoint-dir")]
    LiveRun { pipeline: String },
    #[error("all inputs were already read to the end; use --forget to start over")]
    InputsEnded,
    #[error("all inputs were already read to the end; to read others, delete the group and deploy it again")]
    OtherInputsAfterEnd,
    /// The state to restore was saved after all inputs had ended.
    #[error("all inputs were read to the end before it was taken")]
    SavedAfterEnd,
}

/// The initial state of a pipeline.
#[derive(Default)]
pub struct LiveStart {
    pub checkpoints: Option<Arc<Checkpoints>>,
    /// The first chunk and the operator states, for the dataflow.
    pub start: StartPoint,
    /// The positions of the plan's sources, in order.
    pub position: LivePosition,
    /// The position of a run with `--input`.
    pub file_position: FilePosition,
    /// The lengths of the output files at the checkpoint.
    pub output_lengths: Vec<OutputPosition>,
    /// Standard output, if checkpoints record its length.
    pub standard: Option<Arc<StandardOutput>>,
    /// The file with its initial length, if there is no checkpoint.
    pub output_mark: Option<PathBuf>,
    /// A summary of what happened to the restored states, if the program has changed.
    pub changes: Option<String>,
    /// The undelivered outputs of an earlier run.
    pub outputs: Vec<SinkOutputs>,
    /// The resume state of each client in `position`.
    pub seen: Vec<SeenMessages>,
    /// The clients that had a session at the checkpoint.
    pub resumed_clients: Vec<String>,
    /// Whether all inputs had already ended, so that only `outputs` remain to be delivered.
    pub only_delivers: bool,
    /// When the checkpoint was written, in ns since the Unix epoch.
    pub checkpointed_at: Option<i64>,
    /// The keys that `start` still lacks.
    pub parts: Option<InheritedParts>,
}

/// The input of a pipeline.
pub enum RunInput<'r> {
    Connectors(&'r mut Wiring),
    Files(&'r Plan, &'r MergedInputs),
}

impl LiveStart {
    /// Returns the length of an output file at the checkpoint. The empty path is standard output.
    pub fn output_length(&self, path: &Path) -> Option<&OutputPosition> {
        self.output_lengths.iter().find(|output| Path::new(&output.path) == path)
    }

    /// Starts from the beginning, without checkpoints.
    pub fn fresh(wiring: &Wiring) -> LiveStart {
        let fresh = |name: String| SourcePosition { name, ..SourcePosition::default() };
        let sources = wiring.position_names().into_iter().map(fresh).collect();
        let position = LivePosition { sources, clients: wiring.client_ids(), ..LivePosition::default() };
        LiveStart { position, ..LiveStart::default() }
    }

    /// Reads all parts of the checkpoint, for a pipeline that runs on this worker alone.
    pub fn load_parts(&mut self, source: &dyn PartSource, plan: &Plan) -> Result<(), CheckpointError> {
        let Some(parts) = self.parts.take() else { return Ok(()) };
        self.begin_new_chain();
        parts.load(source, plan, PeerLayout::of_threads(1), Arc::make_mut(&mut self.start.states)).map(drop)
    }

    /// Makes the next checkpoints write all keys again.
    pub(crate) fn begin_new_chain(&mut self) {
        for state in Arc::make_mut(&mut self.start.states).values_mut() {
            state.since = None;
        }
    }

    /// The sources whose tables are new or edited, and so have to be loaded.
    pub(super) fn loading_sources(&mut self, ends: &mut [SourceEndpoint]) -> Vec<LoadingSource> {
        let mut loading = Vec::new();
        for (inlet, end) in ends.iter_mut().enumerate() {
            let is_for_tables = end.routes.iter().all(SourceRoute::is_for_tables);
            for SourceRoute { source, tables, filter, .. } in &end.routes {
                let Some((limit, table)) =
                    tables.iter().filter_map(|table| Some((table.load?, table.name.clone()))).max()
                else {
                    continue;
                };
                let position = &mut self.position.sources[*source as usize];
                let definitions = tables.iter().fold(0, |all, table| all ^ table.definition);
                position.is_loading |=
                    position.table_definitions.replace(definitions).is_some_and(|before| before != definitions);
                position.is_loading |= tables.iter().any(|table| !self.start.has_state(table.node));
                let new = tables.iter().filter(|table| table.load.is_some() && !self.start.has_state(table.node));
                let new: Vec<_> = new.map(|table| table.node).collect();
                self.start.new_tables.extend(new);
                if position.is_loading {
                    loading.push(LoadingSource { source: *source, inlet, is_for_tables, table, limit });
                } else if !position.has_best_effort_rows {
                    end.setup.skip_snapshot(filter);
                }
            }
        }
        loading
    }
}

/// Opens a pipeline's checkpoints and resumes from the latest. `several` is true if other pipelines share standard
/// output.
pub fn begin(
    settings: Option<&CheckpointSettings>,
    name: &str,
    input: RunInput<'_>,
    several: bool,
    reporter: &Reporter,
) -> Result<LiveStart, ResumeError> {
    let (plan, fresh) = match &input {
        RunInput::Files(plan, _) => (*plan, LiveStart::default()),
        RunInput::Connectors(wiring) => {
            if let Some(end) = wiring.sinks.iter().find(|end| settings.is_none() && end.setup.delivers_once()) {
                return Err(ResumeError::NeedsCheckpoints { connector: end.name.connector.clone() });
            }
            if settings.is_some() && wiring.sources.iter().any(|end| !end.setup.is_repeatable()) {
                return Err(ResumeError::NotRepeatable);
            }
            (&*wiring.plan, LiveStart::fresh(wiring))
        }
    };
    let Some(settings) = settings else { return Ok(fresh) };
    let standard = StandardOutput::of_process();
    let (checkpoints, resumed) = Checkpoints::open(settings, name, plan, standard.clone(), reporter)?;
    let fresh = LiveStart { checkpoints: Some(checkpoints), standard: (!several).then_some(standard), ..fresh };
    let Some(resumed) = resumed else {
        return Ok(LiveStart { output_mark: Some(checkpoint::output_mark(&settings.dir, name)), ..fresh });
    };
    resume(resumed, name, input, fresh, reporter)
}

/// Resumes from the state of an earlier placement, or starts empty. With `shared`, checkpoints are stored there at the
/// given interval; otherwise state stays in memory.
pub fn resume_on_worker(
    state: Option<InitialState>,
    name: &str,
    incarnation: u64,
    wiring: &mut Wiring,
    shared: Option<(Arc<dyn CheckpointStorage>, Duration)>,
    reporter: &Reporter,
) -> Result<LiveStart, ResumeError> {
    let (checkpoints, resumed) = Checkpoints::of_cluster(name, incarnation, &wiring.plan, state, shared, reporter)?;
    let fresh = LiveStart { checkpoints: Some(checkpoints), ..LiveStart::fresh(wiring) };
    let mut start = match resumed {
        None => fresh,
        Some(resumed) => resume(resumed, name, RunInput::Connectors(wiring), fresh, reporter)?,
    };
    start.start.hands_over = wiring.sources.iter().any(|end| end.markers.ends_at.is_some());
    Ok(start)
}

/// Preloads a state for a pipeline that will soon start from a later one. Returns `None` if the state can only be
/// loaded at the start.
pub fn prepare(content: SharedContent, wiring: &Wiring) -> Result<Option<PreparedState>, ResumeError> {
    let clock_mode = ClockMode { sources: wiring.idle.len(), replay: false };
    Ok(PreparedState::new(&wiring.plan, content, clock_mode, |saved| numbers(&wiring.stored_places(&saved.sources)))?)
}

/// Builds the initial state of one new replica from the states of the old replicas. `field_before` is the previous
/// partition key, and `marker` the topic of the marker after which the replica starts.
pub fn redistribute(
    old: BTreeMap<usize, SharedContent>,
    wiring: &Wiring,
    replica: usize,
    division: ReplicaDivision<'_>,
    field_before: Option<&str>,
    marker: &str,
) -> Result<Option<RedistributedState>, ResumeError> {
    let clients = wiring.client_ids().into_iter().filter(|client| !client.is_empty());
    let markers = clients.map(|client| (client, marker.to_owned())).collect();
    let sources = &wiring.position_names()[..];
    let markers = &markers;
    Ok(checkpoint::redistribute(old, &wiring.plan, &NewReplica { replica, division, field_before, sources, markers })?)
}

/// Rebases a state from [`prepare_restore`](super::restore::prepare_restore) onto the end of this intake and adds the
/// undelivered outputs, so that later checkpoints are newer than all that the pipeline has stored.
pub fn rebase_restored(
    state: &SharedContent,
    intake: &LiveIntake,
    mut outputs: Vec<SinkOutputs>,
) -> Result<SharedContent, ResumeError> {
    let mut checkpoint = Checkpoint::of_content(state)?;
    checkpoint.manifest.chunk = checkpoint.manifest.chunk.max(intake.next_chunk());
    if let InputPosition::Live(position) = &mut checkpoint.manifest.input {
        position.markers = intake.markers();
    }
    let own = checkpoint.take_outputs()?;
    // A sink continues one lineage of writer names, and the restored one may have outputs in doubt.
    let is_continued = |sink: &SinkManifest| {
        own.iter()
            .any(|of| !of.sink.is_restored && (&of.sink.connector, of.sink.member) == (&sink.connector, sink.member))
    };
    outputs.retain(|of| !of.outputs.is_empty() || !is_continued(&of.sink));
    checkpoint.add_outputs([own, outputs].concat());
    Ok(checkpoint.into_content())
}

fn numbers(places: &[Option<usize>]) -> Vec<Option<u32>> {
    places.iter().map(|place| place.map(|place| place as u32)).collect()
}

/// Passes the stored positions to the sources. `seen` is indexed like `saved.clients`, and is returned reindexed by
/// endpoint.
pub(crate) fn resume_sources(wiring: &mut Wiring, saved: &LivePosition, seen: &[SeenMessages]) -> Vec<SeenMessages> {
    let resume = |end: &mut SourceEndpoint| {
        if let Some(positions) = end.setup.partitions_name().and_then(|name| saved.partitions.get(name)) {
            end.setup.resume_partitions(positions);
        }
        let client_id = end.setup.session().map(|session| session.client_id);
        end.markers.starts_after = client_id.as_ref().and_then(|client| saved.markers.get(client).cloned());
        if let Some(marker) = &end.markers.starts_after {
            end.setup.start_after(marker);
        }
        let index = saved.clients.iter().position(|client| Some(client) == client_id.as_ref());
        let recognised = index.map(|index| seen.get(index).cloned().unwrap_or_default());
        recognised.inspect(|recognised| end.setup.resume(recognised)).unwrap_or_default()
    };
    wiring.sources.iter_mut().map(resume).collect()
}

fn resume(
    point: ResumePoint,
    name: &str,
    input: RunInput<'_>,
    fresh: LiveStart,
    reporter: &Reporter,
) -> Result<LiveStart, ResumeError> {
    let ResumePoint { start, input: position, outputs: output_lengths, seen, sinks: outputs, changes, written, parts } =
        point;
    let resumed =
        LiveStart { start, output_lengths, seen, outputs, changes, parts, checkpointed_at: Some(written), ..fresh };
    match (input, position) {
        (RunInput::Connectors(wiring), InputPosition::Live(saved)) => take_over(resumed, saved, wiring, reporter),
        (RunInput::Files(_, inputs), InputPosition::File(file_position)) => {
            file_position.check_all(&inputs.files[0].0, inputs.checksum)?;
            if file_position.ended {
                return Err(ResumeError::InputsEnded);
            }
            if let Some((standard, length)) = resumed.standard.as_ref().zip(resumed.output_length(Path::new("")))
                && let Err(note) = standard.truncate_to(length)
            {
                reporter.report(&format!("{name}: {note}"));
            }
            Ok(LiveStart { file_position, ..resumed })
        }
        (RunInput::Connectors(_), InputPosition::File(_)) => Err(ResumeError::FileRun { pipeline: name.into() }),
        (RunInput::Files(..), InputPosition::Live(_)) => Err(ResumeError::LiveRun { pipeline: name.into() }),
    }
}

/// Restores each source's position by name.
fn take_over(
    mut resumed: LiveStart,
    saved: LivePosition,
    wiring: &mut Wiring,
    reporter: &Reporter,
) -> Result<LiveStart, ResumeError> {
    let names = wiring.position_names();
    let mut position = std::mem::take(&mut resumed.position);
    let left: usize = resumed.outputs.iter().map(|sink| sink.outputs.len()).sum();
    let places = wiring.stored_places(&saved.sources);
    if saved.ended && left == 0 {
        if !resumed.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.is_shared()) {
            return Err(ResumeError::InputsEnded);
        }
        if places.contains(&None) {
            return Err(ResumeError::OtherInputsAfterEnd);
        }
    } else if saved.ended {
        reporter
            .report(&format!("  all inputs were already read to the end; {left} outputs are still to be confirmed"));
    }
    for route in wiring.sources.iter().flat_map(|end| &end.routes).filter(|of| of.is_history) {
        if places[route.source as usize].is_none() {
            let skipped = HistoryPosition { is_read: true, ..HistoryPosition::default() };
            position.sources[route.source as usize].history = Some(Box::new(skipped));
            let note = format!("{} is not read, because the pipeline has state; {START_AFRESH}", route.position_name);
            reporter.report(&format!("warning: {note}"));
            resumed.changes = Some(resumed.changes.take().into_iter().chain([note]).collect::<Vec<_>>().join("; "));
        }
    }
    for ((name, place), source) in names.iter().zip(&places).zip(&position.sources) {
        if place.is_none() && source.history.is_none() {
            reporter.report(&format!("  new source, read from its current position: {name}"));
        }
    }
    for (_, source) in
        (0..).zip(&saved.sources).filter(|(place, of)| !names.contains(&of.name) && !places.contains(&Some(*place)))
    {
        reporter.report(&format!("  source no longer read: {}", source.name));
    }
    resumed.start.sources = Some(Arc::new(numbers(&places)));
    let sources = places.iter().zip(position.sources);
    let sources = sources.map(|(place, fresh)| place.map_or(fresh, |place| saved.sources[place].clone())).collect();
    let names: Vec<&str> = wiring.sources.iter().filter_map(|end| end.setup.partitions_name()).collect();
    let partitions = saved.partitions.iter().filter(|(name, _)| names.contains(&name.as_str()));
    let partitions = partitions.map(|(name, positions)| (name.clone(), positions.clone())).collect();
    let recognised = resume_sources(wiring, &saved, &resumed.seen);
    for end in &wiring.sinks {
        let Some(path) = end.setup.file() else { continue };
        let to = resumed.output_length(path);
        let Some(Ok(file)) = to.map(|_| File::options().write(true).open(path)) else { continue };
        if let Some(Err(note)) = to.map(|to| truncate_to(&file, &path.display().to_string(), to)) {
            reporter.report(&note.to_string());
        }
    }
    Ok(LiveStart {
        resumed_clients: saved.clients.clone(),
        only_delivers: saved.ended,
        position: LivePosition { sources, clients: position.clients, partitions, ..saved },
        seen: recognised,
        ..resumed
    })
}
