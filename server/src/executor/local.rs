//! Pipelines that this process runs on its own behalf. The caller chooses their client ids, checkpoints and outputs,
//! and stops them through their [`RunContext`].

use super::memory::MemoryLimit;
use super::open::{OpenPipeline, launch};
use super::order::SESSION_EXPIRY;
use super::supervisor::PipelineSupervisor;
use super::tasks::{THREADS, catch_panic};
use super::{ExecutorSettings, ExecutorShared, LiveExecutor, meters};
use crate::inspection::tap::Tap;
use futures_util::future::join_all;
use rarog_api::wire::PipelineMetrics;
use rarog_connectors::access::AccessPolicy;
use rarog_connectors::client_identity::ClientIdentity;
use rarog_dataflow::rt::RunOutcome;
use rarog_dataflow::run::RunError;
use rarog_engine::why::steps::StepWatch;
use rarog_lang::plan::Plan;
use rarog_model::ids::PipelineKey;
use rarog_runtime::output::delivery::causes::has_timer;
use rarog_runtime::pipeline::LivePipeline;
use rarog_runtime::pipeline::options::PipelineOptions;
use rarog_runtime::pipeline::resume::{self, RunInput};
use rarog_runtime::run::report::RunContext;
use rarog_runtime::wiring::first_names::SessionNames;
use rarog_runtime::wiring::past::wire_past;
use rarog_runtime::wiring::wire;
use std::error::Error;
use std::sync::Arc;

/// What a run's pipeline starts from, in place of a coordinator's order.
pub struct LocalOrder<'a> {
    pub key: PipelineKey,
    pub plan: &'a Plan,
    pub context: &'a RunContext,
    pub options: &'a PipelineOptions,
    /// Applies to a pipeline that reads a period.
    pub policy: &'a AccessPolicy,
    pub threads: u16,
    /// Whether the summary reports every step.
    pub reports_steps: bool,
    /// Whether the pipeline publishes its results.
    pub is_inspected: bool,
}

/// A started pipeline. It stays in its executor until it is dropped, which aborts it if it is still running.
pub struct SupervisedPipeline {
    pub steps: Arc<StepWatch>,
    supervisor: Arc<PipelineSupervisor>,
    open: Arc<OpenPipeline>,
    shared: Arc<ExecutorShared>,
}

impl LiveExecutor {
    /// Returns an executor that never pauses or stops a pipeline to save memory.
    pub(crate) fn of_run() -> LiveExecutor {
        let settings = ExecutorSettings { why_memory: Some(0), ..ExecutorSettings::default() };
        LiveExecutor::unmonitored(settings, MemoryLimit::default())
    }

    /// Opens and starts a pipeline. Sources connect after the sinks, so that a takeover disconnects the
    /// previous run's outputs before its inputs.
    pub(crate) fn start_local(&self, order: LocalOrder) -> Result<SupervisedPipeline, Box<dyn Error>> {
        let LocalOrder { key, plan, context, options, policy, threads, reports_steps, is_inspected } = order;
        let folder = options.filter_folder.as_deref();
        let names = SessionNames::read(folder, &key.name).edited(plan);
        let of_run = ClientIdentity::of_run(&key.name);
        let client = ClientIdentity {
            session_expiry: if options.checkpoints.is_some() { SESSION_EXPIRY } else { of_run.session_expiry },
            first_names: names.first_names.clone(),
            successor: options.successor.clone(),
            filter_folder: options.filter_folder.clone(),
            ..of_run
        };
        let mut wiring = match &options.period {
            Some(period) => {
                let mut wiring = wire_past(&client, &context.secrets, plan, period)?;
                wiring.restrict(policy)?;
                wiring
            }
            None => wire(&client, &context.secrets, plan)?,
        };
        if wiring.sources.is_empty() && !has_timer(&wiring.plan) {
            return Err("no input: no stream has a .from; supply events with --input FILE".into());
        }
        let input = RunInput::Connectors(&mut wiring);
        let begun = resume::begin(options.checkpoints.as_ref(), &key.name, input, options.several, &context.reporter)?;
        names.write(folder, &key.name).unwrap_or_else(|warning| context.reporter.report(&warning));
        let supervisor = Arc::new(PipelineSupervisor::new(key.clone(), 0, None));
        let options = PipelineOptions { notice: Some(supervisor.notice_hook()), ..options.clone() };
        let (pipeline, job) = LivePipeline::open(&key.name, wiring, begun, context, &options)?;
        let steps = StepWatch::start(pipeline.plan(), pipeline.env(), reports_steps);
        let plan = pipeline.plan();
        let tap =
            Arc::new(if is_inspected { Tap::new(plan, 0, self.0.logs.of(&key)) } else { Tap::without_results(plan) });
        tap.observe(&pipeline);
        let open = Arc::new(launch(&self.0, pipeline, job, threads, tap)?);
        supervisor.set_open(open.clone());
        self.0.held().supervisors.insert(key, supervisor.clone());
        Ok(SupervisedPipeline { steps, supervisor, open, shared: self.0.clone() })
    }
}

impl SupervisedPipeline {
    pub fn key(&self) -> &PipelineKey {
        &self.supervisor.pipeline
    }

    pub fn live(&self) -> &Arc<LivePipeline> {
        &self.open.pipeline
    }

    pub fn outcome(&self) -> &Arc<RunOutcome> {
        self.open.run.end()
    }

    pub fn metrics(&self) -> PipelineMetrics {
        meters::of_pipeline(&self.shared, &self.supervisor)
    }

    /// Runs the supervisors on this thread. Calls `on_closed` with each pipeline's index and its dataflow's result.
    pub(crate) fn supervise_all<'p>(
        pipelines: impl Iterator<Item = &'p SupervisedPipeline>,
        on_closed: impl Fn(usize, Result<(), RunError>),
    ) -> Result<(), RunError> {
        let threads = THREADS.as_ref().map_err(|error| RunError::Threads(error.to_string()))?;
        let on_closed = &on_closed;
        let supervised =
            pipelines.enumerate().map(|(index, SupervisedPipeline { supervisor, open, shared, .. })| async move {
                let result =
                    catch_panic(supervisor.supervise_to_end(shared, open)).await.and_then(|()| open.run.ended());
                on_closed(index, result.unwrap_or_else(|| Err(RunError::Failed("internal error in rarog".into()))));
            });
        threads.block_on(join_all(supervised));
        Ok(())
    }
}

impl Drop for SupervisedPipeline {
    fn drop(&mut self) {
        if self.open.run.ended().is_none() {
            self.open.abort();
        }
        self.shared.forget(&self.supervisor);
    }
}
