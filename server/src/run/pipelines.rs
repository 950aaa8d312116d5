//! Starts the pipelines of a run, and waits for their end.

use super::recent_letters::RecentDeadLetters;
use crate::engine::{LiveEngine, LocalOrder, SupervisedPipeline};
use rarog_control::model::ids::{PipelineKey, Uuid};
use rarog_control::overview::Moment;
use rarog_control::seams::Clock;
use rarog_control::seams::real::SystemClock;
use rarog_lang::plan::Plan;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::run::report::RunContext;
use rarog_runtime::run::threads::grace;
use rarog_runtime::support::error::PipelineError;
use std::sync::{Arc, OnceLock, Weak};

/// A compiled program to run.
pub struct NamedPlan {
    /// Identifies it at brokers and in messages.
    pub name: String,
    pub plan: Arc<Plan>,
    /// The source text, without imports.
    pub source: Arc<str>,
    /// The text with its imports, schemas and models inlined, for recordings. Defaults to `source`.
    pub flat_source: Option<Arc<str>>,
}

pub struct RunSettings {
    pub options: PipelineOptions,
    /// Threads per pipeline.
    pub threads: u16,
    /// Whether the summary reports every step.
    pub reports_steps: bool,
    /// Whether recent results and dead letters are kept for the REST API.
    pub is_inspected: bool,
}

pub(super) struct RunPipeline {
    pub program: NamedPlan,
    pub supervised: SupervisedPipeline,
    pub began: Moment,
    pub letters: Arc<RecentDeadLetters>,
    /// Set when it has closed.
    pub result: OnceLock<Result<(), PipelineError>>,
}

/// The pipelines of a run. Each one's id is its one-based position.
pub struct LiveRun {
    // Dropped first, because the engine waits for its pipelines.
    pub(super) pipelines: Vec<RunPipeline>,
    pub(super) engine: LiveEngine,
}

impl Default for LiveRun {
    fn default() -> LiveRun {
        LiveRun { pipelines: Vec::new(), engine: LiveEngine::of_run() }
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
            let letters = Arc::<RecentDeadLetters>::default();
            let supervised = run.engine.start_local(LocalOrder {
                key: PipelineKey::new(Uuid::from_u128(id), &program.name, 0),
                plan: &program.plan,
                context,
                options: &settings.options,
                threads: settings.threads,
                reports_steps: settings.reports_steps,
                inspection: if settings.is_inspected { Some(letters.clone()) } else { None },
            });
            let supervised =
                supervised.map_err(|error| PipelineError::Unusable(format!("{}: {error}", program.name)))?;
            let began = Moment(SystemClock.now_ms());
            run.pipelines.push(RunPipeline { program, supervised, began, letters, result: OnceLock::new() });
        }
        if settings.is_inspected {
            run.engine.start_monitor();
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
