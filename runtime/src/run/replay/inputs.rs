//! Opens the `--input` files of a program. Runs, tests, explanations and trials all start here.

use super::side_inputs::SideInputs;
use super::sorted::SortableInputs;
use super::{InputFile, MemoryInput, MergedInputs, RecordPlaces, Replay, ReplayStart};
use crate::reader::dataset::Dataset;
use crate::recording::{RecordingReader, is_recording};
use crate::run::enrichment::Enrichment;
use crate::run::report::RunContext;
use crate::support::error::PipelineError;
use crate::support::stop::Stop;
use rarog_dataflow::clock::ClockMode;
use rarog_dataflow::rt::{PipelineJob, StartPoint};
use rarog_dataflow::run::route::is_broadcast;
use rarog_dataflow::run::{Host, RunEnvironment};
use rarog_dataflow::state::files;
use rarog_dataflow::state::spill::{RunSpill, SpillPool};
use rarog_dataflow::text::TextFormat;
use rarog_plan::input_end::InputEnd;
use rarog_plan::plan::{NodeId, Plan};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The files that replace the sources of a program.
#[derive(Clone, Default)]
pub struct FileInputs {
    pub events: MergedInputs,
    /// What was learned while the files were listed.
    pub dataset: Arc<Dataset>,
    /// See [`ReplayStart::places`].
    pub places: Option<Arc<RecordPlaces>>,
    /// The files given with `--table`, by table name.
    pub tables: Vec<(String, PathBuf)>,
    /// Table rows in memory, by table name.
    pub table_rows: Vec<(String, MemoryInput)>,
    /// The fallback directory for a table's relative path. With `None`, no connector is opened.
    pub program_folder: Option<PathBuf>,
    /// Whether `.enrich` gets only recorded responses, even with a `program_folder`.
    pub is_offline: bool,
    /// See [`ReplayStart::cancel`].
    pub cancel: Arc<Stop>,
    /// By default, that of a recording is [`InputEnd::Keep`].
    pub end: Option<InputEnd>,
    /// The maximum number of records per chunk, except in a recording.
    pub batch_rows: Option<usize>,
    /// The memory budget of keyed state. Without it, all state stays in memory.
    pub spill: Option<Arc<SpillPool>>,
}

/// The resources for a run on files, except for the host.
pub struct OpenInputs {
    /// For a recording, the plan is wired to the recorded sources.
    pub plan: Arc<Plan>,
    pub replay: Arc<Replay>,
    pub env: RunEnvironment,
    pub clock_mode: ClockMode,
    pub start: StartPoint,
    pub enrichment: Enrichment,
}

impl OpenInputs {
    pub fn into_job(self, host: Arc<dyn Host>) -> PipelineJob {
        let OpenInputs { plan, replay, env, clock_mode, start, .. } = self;
        PipelineJob { plan, host, env: Arc::new(env), intake: replay, clock_mode, start }
    }
}

pub(super) fn plain_recording_warning(name: &str) -> String {
    format!(
        "warning: {name} is a recording, but is read as plain events, without its state and clocks; to reproduce the \
         live run, pass it as a UTF-8 file, without --sort and other inputs"
    )
}

impl FileInputs {
    pub fn of_file(path: &Path) -> FileInputs {
        let events = MergedInputs { files: vec![InputFile::untyped(path.into(), None)], ..MergedInputs::default() };
        FileInputs { events, ..FileInputs::default() }
    }

    /// `start` and `from` are where a checkpoint resumes. The chunk, tables, pace and end of `from` are set here.
    pub fn open(
        &self,
        plan: &Plan,
        context: &RunContext,
        mut start: StartPoint,
        mut from: ReplayStart,
    ) -> Result<OpenInputs, PipelineError> {
        let is_evt = |file: &InputFile| file.format.is_none_or(|format| format == TextFormat::Evt);
        let on_disk = || self.events.files.iter().filter(|file| !files::is_stdin(&file.path) && file.path.is_file());
        let recording = on_disk().find(|file| is_evt(file) && is_recording(&file.path)).map(|file| &*file.path);
        let mut reader = None;
        match recording {
            Some(path) if self.events.single().is_some() => {
                let reader = reader.insert(RecordingReader::open(path, plan, from.position.offset)?);
                if start.chunk == 0 {
                    let mut snapshot = reader.take_snapshot(&context.reporter)?;
                    let replaced = self.replaced_nodes(plan);
                    snapshot.states.retain(|node, _| !replaced.contains(node));
                    start = StartPoint { chunk: snapshot.chunk, states: Arc::new(snapshot.states), ..start };
                    from.position.codecs = snapshot.codecs;
                }
            }
            Some(path) => context.reporter.report(&plain_recording_warning(&path.to_string_lossy())),
            None => {}
        }
        let first_evt = on_disk().find(|file| file.format == Some(TextFormat::Evt)).map(|file| &*file.path);
        let has_state = |node| start.has_state(node);
        let side_inputs =
            SideInputs { plan, recording: recording.or(first_evt), inputs: self, has_state: &has_state, context };
        let (tables, enrichment, fetchers) = side_inputs.open()?;
        let plan = reader.as_ref().map_or_else(|| Arc::new(plan.clone()), |reader| reader.plan().clone());
        let clock_mode = reader.as_ref().map_or(ClockMode::REPLAY, RecordingReader::clock_mode);
        let spill = RunSpill::new(self.spill.clone());
        let end = self.end.unwrap_or(if reader.is_some() { InputEnd::Keep } else { InputEnd::Close });
        let env = RunEnvironment {
            end,
            has_ids: context.output.is_observed(),
            slice_rows: self.batch_rows,
            spill,
            fetchers: fetchers.into(),
            ..RunEnvironment::new(&plan)
        };
        let pace = env.pace.clone();
        let position = &from.position;
        // A run that has taken its input as given goes on that way.
        let is_ordered = position.offset == 0 || position.reached.is_some();
        let may_sort = recording.is_none() && !self.events.sorts && plan.needs_time_order() && is_ordered;
        let sortable = if may_sort || position.sorted.is_some() {
            SortableInputs::new(&self.events, &plan, &self.dataset, self.batch_rows).map(Arc::new)
        } else {
            None
        };
        let from = ReplayStart {
            sortable,
            chunk: start.chunk,
            tables,
            pace,
            keeps_time: end == InputEnd::Keep,
            cancel: self.cancel.clone(),
            dataset: self.dataset.clone(),
            places: self.places.clone(),
            needs_causes: env.has_ids,
            ..from
        };
        let replay = match (reader, self.events.single()) {
            (Some(reader), _) => Replay::recorded(&self.events, reader, from),
            (None, Some(file)) => {
                let from = ReplayStart { event: file.event.clone(), ..from };
                Replay::open(&file.path, file.format_in(&plan), plan.clone(), self.batch_rows, from)?
            }
            (None, None) => Replay::merged(&self.events, &plan, self.batch_rows, from)?,
        };
        Ok(OpenInputs { plan, replay: Arc::new(replay), env, clock_mode, start, enrichment })
    }

    /// Returns whether the rows of a table are given.
    pub fn has_table(&self, name: &str) -> bool {
        self.tables.iter().any(|(table, _)| table == name) || self.table_rows.iter().any(|(table, _)| table == name)
    }

    /// Returns the tables whose rows are given, and the operators derived from them. Their states do not apply.
    pub fn replaced_nodes(&self, plan: &Plan) -> BTreeSet<NodeId> {
        let given = plan.tables().filter(|(_, name, _)| self.has_table(name));
        let mut removed: BTreeSet<_> = given.map(|(node, ..)| node).collect();
        for (id, node) in (0..).zip(&plan.nodes) {
            if is_broadcast(&node.op) && node.inputs.iter().any(|input| removed.contains(input)) {
                removed.insert(id);
            }
        }
        removed
    }
}
