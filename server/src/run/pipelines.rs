//! Starts the pipelines of a run, and waits for their end.

use super::folder::{RunFolder, RunStorage};
use crate::executor::{LiveExecutor, LocalOrder, SupervisedPipeline};
use rarog_api::seams::Clock;
use rarog_api::seams::real::SystemClock;
use rarog_api::types::Moment;
use rarog_connectors::access::AccessPolicy;
use rarog_lang::plan::Plan;
use rarog_model::ids::{PipelineKey, Uuid};
use rarog_runtime::output::dead_letters::DeadLetterLog;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::run::report::RunContext;
use rarog_runtime::run::threads::grace;
use rarog_runtime::support::error::PipelineError;
use std::error::Error;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

/// A compiled program to run.
pub struct NamedPlan {
    /// Identifies it at brokers and in messages.
    pub name: String,
    /// The program's file, as it was given.
    pub path: PathBuf,
    pub plan: Arc<Plan>,
    /// The source text, without imports.
    pub source: Arc<str>,
    /// The text with its imports, schemas and models inlined, for recordings. Defaults to `source`.
    pub flat_source: Option<Arc<str>>,
}

pub struct RunSettings {
    /// Without `checkpoints`, which `storage` decides for each pipeline.
    pub options: PipelineOptions,
    pub storage: RunStorage,
    /// What a pipeline that reads a period may use.
    pub policy: AccessPolicy,
    /// Threads per pipeline.
    pub threads: u16,
    /// Whether the summary reports every step.
    pub reports_steps: bool,
    /// Whether recent results are kept for the REST API.
    pub is_inspected: bool,
}

pub(super) struct RunPipeline {
    pub program: NamedPlan,
    pub supervised: SupervisedPipeline,
    pub began: Moment,
    /// `None` if there is no writable directory.
    pub folder: Option<RunFolder>,
    /// Set when it has closed.
    pub result: OnceLock<Result<(), PipelineError>>,
}

/// The pipelines of a run. Each one's id is its one-based position.
pub struct LiveRun {
    // Dropped first, because the executor waits for its pipelines.
    pub(super) pipelines: Vec<RunPipeline>,
    pub(super) executor: LiveExecutor,
}

impl Default for LiveRun {
    fn default() -> LiveRun {
        LiveRun { pipelines: Vec::new(), executor: LiveExecutor::of_run() }
    }
}

impl LiveRun {
    /// Starts the programs in order. If one cannot start, the earlier ones are aborted.
    pub fn start(
        programs: Vec<NamedPlan>,
        context: &RunContext,
        settings: &RunSettings,
    ) -> Result<LiveRun, PipelineError> {
        let mut run = LiveRun::default();
        for (id, program) in (1..).zip(programs) {
            let (supervised, folder) = run
                .start_one(Uuid::from_u128(id), &program, context, settings)
                .map_err(|error| PipelineError::Unusable(format!("{}: {error}", program.name)))?;
            let began = Moment(SystemClock.now_ms());
            run.pipelines.push(RunPipeline { program, supervised, began, folder, result: OnceLock::new() });
        }
        if settings.is_inspected {
            run.executor.start_monitor();
        }
        let weak: Vec<_> = run.pipelines().map(|pipeline| Arc::downgrade(pipeline.live())).collect();
        let stop_waiting = move || {
            for pipeline in weak.iter().filter_map(Weak::upgrade) {
                pipeline.give_up();
            }
        };
        grace::limit_stopping(&context.stop, run.pipelines().map(|of| of.outcome().clone()).collect(), stop_waiting);
        Ok(run)
    }

    fn start_one(
        &self,
        id: Uuid,
        program: &NamedPlan,
        context: &RunContext,
        settings: &RunSettings,
    ) -> Result<(SupervisedPipeline, Option<RunFolder>), Box<dyn Error>> {
        let (folder, checkpoints) = settings.storage.open(program, &context.secrets)?;
        let dead = match &folder {
            Some(folder) => context.dead.clone().with_store(folder.letters.clone()),
            None => context.dead.clone().with_log(DeadLetterLog::Everything),
        };
        let options = PipelineOptions { checkpoints, ..settings.options.clone() };
        let supervised = self.executor.start_local(LocalOrder {
            key: PipelineKey::new(id, &program.name, 0),
            plan: &program.plan,
            context: &RunContext { dead, ..context.clone() },
            options: &options,
            policy: &settings.policy,
            threads: settings.threads,
            reports_steps: settings.reports_steps,
            is_inspected: settings.is_inspected,
        })?;
        if let (Some(folder), Some(_)) = (&folder, &options.checkpoints) {
            folder.set_owner(&program.path)?;
        }
        Ok((supervised, folder))
    }

    /// Writes the buffered dead letters of all pipelines.
    pub fn flush_dead_letters(&self) -> Result<(), String> {
        let mut folders = self.pipelines.iter().filter_map(|pipeline| pipeline.folder.as_ref());
        folders.try_for_each(|folder| folder.letters.flush())
    }

    pub fn pipelines(&self) -> impl Iterator<Item = &SupervisedPipeline> {
        self.pipelines.iter().map(|pipeline| &pipeline.supervised)
    }

    /// Supervises the pipelines until all have closed, and returns the failure of the first that has one.
    pub fn wait(&self, context: &RunContext) -> Result<(), PipelineError> {
        let supervised = SupervisedPipeline::supervise_all(self.pipelines(), |index, ended| {
            let RunPipeline { program: NamedPlan { name, .. }, supervised, result, .. } = &self.pipelines[index];
            let ended = grace::ended(name, ended, &context.stop, &context.reporter);
            if let Err(error) = result.get_or_init(|| supervised.live().failure().map_or(ended, Err))
                && self.pipelines.len() > 1
            {
                // Report it now, because the remaining pipelines may run forever.
                context.reporter.report(&format!("rarog run: {name} has ended: {error}"));
            }
        });
        supervised.map_err(|error| PipelineError::Failed(error.to_string()))?;
        self.pipelines.iter().filter_map(|pipeline| pipeline.result.get()).cloned().collect()
    }
}
