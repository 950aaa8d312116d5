//! A pipeline whose sources are replaced by `--input` files. It has the host and the checkpoints of a live one.

use super::host::{HostCheckpointing, HostEnds, HostParts, PipelineHost};
use super::resume::LiveStart;
use crate::output::dead_letters::RecordOrigin;
use crate::run::replay::stoppable::StoppableIntake;
use crate::run::replay::{FileInputs, Replay, ReplayStart};
use crate::run::report::{RunContext, RunReport};
use crate::support::error::PipelineError;
use rarog_dataflow::rt::PipelineJob;
use rarog_dataflow::run::RunEnvironment;
use rarog_plan::plan::Plan;
use std::sync::Arc;

pub struct FilePipeline {
    pub replay: Arc<Replay>,
    pub report: Arc<RunReport>,
    pub env: Arc<RunEnvironment>,
    pub is_resumed: bool,
}

impl FilePipeline {
    /// `label` is the pipeline's name if the run has several. Only the reporters of `from` are used.
    pub fn open(
        plan: &Plan,
        label: Option<String>,
        inputs: &FileInputs,
        beginning: LiveStart,
        from: ReplayStart,
        context: &RunContext,
    ) -> Result<(FilePipeline, PipelineJob), PipelineError> {
        let LiveStart { checkpoints, start, file_position, standard, output_mark, changes, .. } = beginning;
        let is_resumed = start.chunk > 0;
        let from = ReplayStart { position: file_position, checkpoints: checkpoints.clone(), ..from };
        let mut open = inputs.open(plan, context, start, from)?;
        if let Some((standard, mark)) = standard.as_ref().zip(output_mark) {
            match standard.rewind(&mark) {
                Ok(0) => {}
                Ok(bytes) => context.reporter.report(&format!(
                    "removed {bytes} bytes from standard output, which a run had written before its first checkpoint"
                )),
                Err(error) => context.reporter.report(&format!(
                    "{}: {error}; an interruption before the first checkpoint repeats results",
                    mark.display()
                )),
            }
        }
        context.output.begin(is_resumed && changes.is_none());
        // Failures only request a stop. The cause is reported at the end of the run.
        let stop = context.stop.clone();
        if let Some(checkpoints) = &checkpoints {
            let stop = stop.clone();
            checkpoints.on_output_lost(Box::new(move |_| stop.request()));
        }
        let report = Arc::new(RunReport::new(open.plan.clone(), label, context.clone(), checkpoints.clone()));
        let host = PipelineHost::new(HostParts {
            ends: HostEnds::Files(RecordOrigin { connector: Some(inputs.events.name().into()), ..Default::default() }),
            report: report.clone(),
            context: context.clone(),
            on_failure: Box::new(move |_| stop.request()),
            storing: checkpoints.map(|checkpoints| HostCheckpointing { checkpoints, output: standard, files: vec![] }),
            enrichment: std::mem::take(&mut open.enrichment),
            recorders: Arc::default(),
            member: None,
            alarms: None,
        });
        let replay = open.replay.clone();
        let stopped = replay.clone();
        let intake =
            Arc::new(StoppableIntake::new(replay.clone(), context.stop.clone(), Box::new(move || stopped.last())));
        let job = PipelineJob { intake, ..open.into_job(Arc::new(host)) };
        Ok((FilePipeline { replay, report, env: job.env.clone(), is_resumed }, job))
    }
}
