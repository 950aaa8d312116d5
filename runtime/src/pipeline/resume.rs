//! Resumes a pipeline from a checkpoint: restores the position in its `--input` files, or those of its sources by name.

use super::edit::{CarriedPosition, carry_over};
use crate::checkpoint::migrate::replicas::unfinished_rescale;
use crate::checkpoint::{
    self, Checkpoint, CheckpointError, CheckpointFormatError, CheckpointSettings, CheckpointStorage, Checkpoints,
    FilePosition, InheritedParts, InitialState, InputPosition, LivePosition, LossPolicy, OutputPosition, PartSource,
    PreparedState, ResumePoint, SeenMessages, SharedContent, SinkManifest, SinkOutputs, SourcePosition, StandardOutput,
    truncate_to,
};
use crate::intake::LiveIntake;
use crate::intake::loading::LoadingSource;
use crate::output::delivery::writers::OutputWriter;
use crate::run::replay::MergedInputs;
use crate::support::reporter::Reporter;
use crate::wiring::{SourceEndpoint, SourceRoute, Wiring};
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::rt::StartPoint;
use rarog_dataflow::run::PeerLayout;
use rarog_plan::edit::{Endpoint, Impact, ImpactKind, OperatorOutcome};
use rarog_plan::plan::Plan;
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
        "connector {connector}: delivery exactly_once needs checkpoints: pass --checkpoint-dir DIR and not --no-checkpoints, or remove delivery"
    )]
    NeedsCheckpoints { connector: Arc<str> },
    #[error("standard input cannot be reread, so a run cannot resume from it; use --no-checkpoints")]
    NotRepeatable,
    #[error("the checkpoints of {pipeline} belong to a run with --input; use a different --name or --checkpoint-dir")]
    FileRun { pipeline: String },
    #[error("the checkpoints of {pipeline} belong to a live run; use a different --name or --checkpoint-dir")]
    LiveRun { pipeline: String },
    #[error("all inputs were already read to the end; use --forget to start over, and --end keep if they will grow")]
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
    /// Applies to an edit that loses input or outputs.
    pub on_loss: LossPolicy,
    /// What `rarog status` reports as gaps in the input.
    pub gaps: Vec<String>,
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
    Files(&'r Arc<Plan>, &'r MergedInputs),
}

impl LiveStart {
    /// Returns the length of an output file at the checkpoint. The empty path is standard output.
    pub fn output_length(&self, path: &Path) -> Option<&OutputPosition> {
        self.output_lengths.iter().find(|output| Path::new(&output.path) == path)
    }

    /// Starts from the beginning, without checkpoints.
    pub fn fresh(wiring: &Wiring) -> LiveStart {
        let fresh = |(name, reads)| SourcePosition { name, reads, ..SourcePosition::default() };
        let sources = wiring.position_names().into_iter().zip(wiring.reads()).map(fresh).collect();
        let writes = Endpoint::outputs(&wiring.plan);
        let writers = OutputWriter::of(&wiring.plan);
        let position =
            LivePosition { sources, writes, writers, clients: wiring.client_ids(), ..LivePosition::default() };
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
            (&wiring.plan, LiveStart::fresh(wiring))
        }
    };
    let Some(settings) = settings else { return Ok(fresh) };
    let standard = StandardOutput::of_process();
    let (checkpoints, resumed) = Checkpoints::open(settings, name, plan, standard.clone(), reporter)?;
    let fresh = LiveStart {
        checkpoints: Some(checkpoints),
        standard: (!several).then_some(standard),
        on_loss: settings.on_loss,
        ..fresh
    };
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
    match resumed {
        None => Ok(fresh),
        Some(resumed) => resume(resumed, name, RunInput::Connectors(wiring), fresh, reporter),
    }
}

/// Preloads a state for a pipeline that will soon start from a later one. Returns `None` if the state can only be
/// loaded at the start.
pub fn prepare(content: SharedContent, wiring: &Wiring) -> Result<Option<PreparedState>, ResumeError> {
    let clock_mode = ClockMode::live(wiring.idle.len());
    Ok(PreparedState::new(&wiring.plan, content, clock_mode, |saved| numbers(&wiring.stored_places(&saved.sources)))?)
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
    let ResumePoint {
        start,
        input: position,
        outputs: output_lengths,
        seen,
        sinks: outputs,
        changes,
        operators,
        fallback,
        written,
        parts,
    } = point;
    let resumed = LiveStart {
        start,
        output_lengths,
        seen,
        outputs,
        changes,
        parts,
        checkpointed_at: Some(written),
        gaps: Vec::from_iter(fallback),
        ..fresh
    };
    match (input, position) {
        (RunInput::Connectors(wiring), InputPosition::Live(saved)) => {
            take_over(resumed, &saved, &operators, name, wiring, reporter)
        }
        (RunInput::Files(_, inputs), InputPosition::File(file_position)) => {
            file_position.check_all(&inputs.files[0].path, inputs.checksum)?;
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

/// Restores each source's position.
fn take_over(
    mut resumed: LiveStart,
    saved: &LivePosition,
    operators: &OperatorOutcome,
    pipeline: &str,
    wiring: &mut Wiring,
    reporter: &Reporter,
) -> Result<LiveStart, ResumeError> {
    let fresh = std::mem::take(&mut resumed.position);
    let CarriedPosition { mut position, places, impacts } =
        carry_over(saved, fresh, &mut resumed.outputs, operators, wiring);
    if wiring.plan.follows_files() {
        for source in position.sources.iter_mut().filter(|source| !source.has_horizons) {
            source.unopened_since = source.unopened_since.or(resumed.checkpointed_at);
        }
    }
    resumed.gaps.extend(unfinished_rescale(saved));
    let left: usize = resumed.outputs.iter().map(|sink| sink.outputs.len()).sum();

    if saved.ended && left == 0 {
        if !resumed.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.is_shared()) {
            return Err(ResumeError::InputsEnded);
        }
        if places.contains(&None) || position.sources.iter().any(|source| !source.former_paths.is_empty()) {
            return Err(ResumeError::OtherInputsAfterEnd);
        }
    } else if saved.ended {
        reporter
            .report(&format!("  all inputs were already read to the end; {left} outputs are still to be confirmed"));
    }
    let dropped: Vec<String> =
        impacts.iter().filter(|impact| impact.kind.is_loss()).map(|impact| impact.detail.clone()).collect();
    resumed.on_loss.check(pipeline, dropped)?;
    for Impact { kind, detail } in impacts {
        if matches!(kind, ImpactKind::NewInput | ImpactKind::RemovedInput) {
            reporter.report(&format!("  {detail}"));
            continue;
        }
        reporter.report(&format!("warning: {detail}"));
        if kind == ImpactKind::LostInput {
            resumed.gaps.push(detail.clone());
        }
        resumed.changes = Some(resumed.changes.take().into_iter().chain([detail]).collect::<Vec<_>>().join("; "));
    }
    resumed.start.sources = Some(Arc::new(numbers(&places)));
    let recognised = resume_sources(wiring, &position, &resumed.seen);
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
        position: LivePosition { clients: wiring.client_ids(), ..position },
        seen: recognised,
        ..resumed
    })
}
