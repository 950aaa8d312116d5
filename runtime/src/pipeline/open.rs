//! Opens a live pipeline: its sinks, its intake and host, and then its sources.

use super::endpoints::{certificates, merge_scope, prepare_endpoints, servers, storing};
use super::{LivePipeline, refetch, sinks};
use crate::checkpoint::{Checkpoints, SinkOutputs};
use crate::intake::alarms::AlarmBoard;
use crate::intake::loading::LoadingSource;
use crate::intake::{self, IntakeParts, LiveIntake, Wakers};
use crate::order::SourceGraph;
use crate::output::delivery::causes::needs_record_causes;
use crate::output::delivery::output_id::ProducerIdentity;
use crate::output::delivery::progress::DeliveryProgress;
use crate::output::sink::resend::Resends;
use crate::output::sink::{OpenSink, SinkReports};
use crate::pipeline::host::{HostCheckpointing, HostEnds, HostParts, PipelineHost};
use crate::pipeline::options::PipelineOptions;
use crate::pipeline::resume::LiveStart;
use crate::pipeline::sending::{ConnectorEnds, OutputSender};
use crate::pipeline::watch::{ConnectionWatch, PipelineFailure};
use crate::reader::merge::chunk_scale;
use crate::recording::RecordingHeader;
use crate::recording::observers::{IntakeObservers, ObservedIntake};
use crate::run::enrichment::Enrichment;
use crate::run::report::{RunContext, RunReport};
use crate::source::history::HistoryProgress;
use crate::support::error::PipelineError;
use crate::support::reporter::Reporter;
use crate::support::secrets::Secrets;
use crate::support::stop::Stop;
use crate::wiring::tables::RequestEndpoint;
use crate::wiring::{SourceEndpoint, Wiring};
use parking_lot::Mutex;
use rarog_connectors::connector::Incident;
use rarog_connectors::error::OpenError;
use rarog_dataflow::clock::{ClockMode, InputMode};
use rarog_dataflow::rt::PipelineJob;
use rarog_dataflow::run::RunEnvironment;
use rarog_dataflow::state::spill::RunSpill;
use rarog_plan::input_end::InputEnd;
use rarog_plan::plan::Plan;
use std::mem::take;
use std::sync::{Arc, Weak};
use std::time::Instant;
use tokio::sync::watch;

/// What the sinks, the intake and the host of a pipeline share.
struct Opening<'o> {
    plan: Arc<Plan>,
    context: &'o RunContext,
    options: &'o PipelineOptions,
    checkpoints: Option<Arc<Checkpoints>>,
    env: Arc<RunEnvironment>,
    identity: ProducerIdentity,
    stop: Arc<Stop>,
    wakers: Arc<Wakers>,
    progress: Arc<DeliveryProgress>,
    report: Arc<RunReport>,
    watch: ConnectionWatch,
    observers: Arc<IntakeObservers>,
    history_progress: Arc<HistoryProgress>,
    alarms: Option<Arc<AlarmBoard>>,
}

struct OpenOutputs {
    sinks: Arc<Vec<OpenSink>>,
    reports: SinkReports,
    /// The chunk of the newest stored checkpoint.
    newest_stored: watch::Receiver<Option<u64>>,
}

impl LivePipeline {
    /// Opens the sinks and then the sources, without waiting for brokers.
    pub fn open(
        name: &str,
        mut wiring: Wiring,
        mut beginning: LiveStart,
        context: &RunContext,
        options: &PipelineOptions,
    ) -> Result<(Arc<LivePipeline>, PipelineJob), PipelineError> {
        assert!(beginning.parts.is_none(), "the parts of the checkpoint have been read");
        let loading = beginning.loading_sources(&mut wiring.sources);
        prepare_endpoints(name, &mut wiring, &beginning, context, options)?;
        let recording_header = RecordingHeader::new(&wiring);
        let storing = storing(&wiring, beginning.checkpoints.clone(), beginning.standard.take());
        let graph = Arc::new(SourceGraph::new(&wiring));
        let servers = servers(&wiring);
        let certificates = certificates(&mut wiring);

        let opening = Opening::new(name, &wiring, &mut beginning, context, options);
        let outputs = opening.outputs(&mut wiring, take(&mut beginning.outputs))?;
        let ends = opening.connector_ends(&mut wiring, &outputs, &beginning);
        let source_names = ends.source_names.clone();
        let LiveStart { start, position, only_delivers, checkpointed_at, .. } = beginning;
        let places = position.sources.clone();
        let parts = opening.intake_parts(&wiring.sources, &outputs, loading, graph, checkpointed_at);
        let intake = Arc::new(LiveIntake::new(parts, &opening.plan, &wiring.idle, start.chunk, position));
        opening.attach(&intake, &mut wiring, &outputs);
        let host = opening.host(ends, storing, wiring.requests)?;

        let is_periodic = opening.is_periodic();
        let Opening {
            plan, checkpoints, env, stop, progress, report, watch, observers, history_progress, alarms, ..
        } = opening;
        let is_resumed = start.chunk > 0;
        let job = PipelineJob {
            plan: plan.clone(),
            host: host.clone(),
            env: env.clone(),
            intake: Arc::new(ObservedIntake { intake: intake.clone(), observers: observers.clone() }),
            clock_mode: ClockMode {
                sources: wiring.idle.len(),
                input: if options.period.is_some() { InputMode::Past } else { InputMode::Live },
            },
            start,
        };
        let pipeline = Arc::new(LivePipeline {
            name: name.into(),
            plan,
            stop,
            intake,
            host,
            recorders: observers,
            recording_header,
            report,
            env,
            sinks: outputs.sinks,
            source_names,
            resends: outputs.reports.resends,
            servers,
            certificates,
            connecting: Mutex::default(),
            progress,
            trouble: watch.trouble.clone(),
            incidents: watch.incidents.clone(),
            history_progress,
            alarms,
            newest_stored: is_periodic.then_some(outputs.newest_stored),
            context: context.clone(),
            label: watch.label.clone(),
            checkpoints,
            member: options.member.clone(),
            notice: options.notice.clone(),
            is_resumed,
            is_paused: options.is_paused,
            checkpointed_at,
            clock: options.clock.clone(),
        });
        pipeline.member.iter().try_for_each(|member| member.attach(&pipeline)).map_err(OpenError::Spawn)?;
        if only_delivers {
            if let Some(checkpoints) = &pipeline.checkpoints {
                checkpoints.resume_after_end();
            }
            pipeline.stop.request();
        }
        pipeline.connect(wiring.sources, places, watch, options.clone())?;
        Ok((pipeline, job))
    }
}

impl<'o> Opening<'o> {
    fn new(
        name: &str,
        wiring: &Wiring,
        beginning: &mut LiveStart,
        context: &'o RunContext,
        options: &'o PipelineOptions,
    ) -> Opening<'o> {
        let plan = wiring.plan.clone();
        let checkpoints = beginning.checkpoints.clone();
        let label = if options.several { format!("{name}: ") } else { String::new() };
        for warning in &wiring.warnings {
            context.reporter.report(&format!("{label}warning: {warning}"));
        }
        let stop = Arc::new(Stop::default());
        let wakers = Arc::new(Wakers::default());
        let watch = ConnectionWatch {
            reporter: redacting(&context.secrets, &context.reporter),
            trouble: failure(context, options, &label, stop.clone(), wakers.clone(), checkpoints.as_deref()),
            label,
            notice: options.notice.clone(),
            incidents: Arc::default(),
        };
        if !beginning.gaps.is_empty() {
            watch.incidents.add("at its start", Incident::InputGap(beginning.gaps.join("; ")), Instant::now());
        }
        let holds_receipts =
            options.member.is_some() || checkpoints.as_ref().is_some_and(|checkpoints| !checkpoints.is_on_demand());
        let progress = DeliveryProgress::starting_at(beginning.start.chunk, holds_receipts, take(&mut beginning.seen));
        let incarnation = checkpoints.as_ref().map_or(u64::from(options.forget), |checkpoints| checkpoints.incarnation);
        let report =
            RunReport::new(plan.clone(), options.several.then(|| name.into()), context.clone(), checkpoints.clone());
        let alarms = plan.alarms().next().map(|_| Arc::new(AlarmBoard::new(members(options), options.notice.clone())));
        let budget = if options.member.is_none() { options.retention.as_ref() } else { None };
        let env = RunEnvironment {
            retention: budget
                .map(|budget| budget.retention(ClockMode::live(wiring.idle.len()), beginning.start.state_bytes())),
            alarms: alarms.as_ref().map(|_| Arc::default()),
            has_ids: context.output.is_observed() || wiring.sinks.iter().any(|end| end.setup.sends_messages()),
            end: options.end,
            slice_rows: options.chunk_rows,
            spill: RunSpill::new(options.spill.clone()),
            ..RunEnvironment::new(&plan)
        };
        Opening {
            plan,
            context,
            options,
            checkpoints,
            env: Arc::new(env),
            identity: options.identity.unwrap_or_else(|| ProducerIdentity::new(name, incarnation)),
            stop,
            wakers,
            progress: Arc::new(progress),
            report: Arc::new(if options.period.is_some() { report } else { report.posting_alerts() }),
            history_progress: Arc::new(HistoryProgress::new(watch.log_hook())),
            watch,
            observers: Arc::default(),
            alarms,
        }
    }

    fn is_periodic(&self) -> bool {
        sinks::is_periodic(self.checkpoints.as_deref(), self.options)
    }

    /// Opens the sinks, with the outputs that the checkpoint has `left` for them.
    fn outputs(&self, wiring: &mut Wiring, left: Vec<SinkOutputs>) -> Result<OpenOutputs, PipelineError> {
        let Opening { plan, context, options, checkpoints, wakers, progress, watch, .. } = self;
        let resends = Resends::new(&wiring.sending);
        let trouble = watch.trouble.clone();
        let secrets = &context.secrets;
        let reports =
            sinks::reports(progress, &self.report, wakers, context.dead.clone(), trouble, secrets.clone(), resends);
        let sinks = sinks::open(take(&mut wiring.sinks), left, plan, checkpoints.as_ref(), watch, &reports, options);
        let sinks = Arc::new(sinks.map_err(|error| secrets.redact(error))?);
        let (stored, newest_stored) = watch::channel(None);
        if let Some(checkpoints) = checkpoints {
            let sinks = Arc::downgrade(&sinks);
            let trouble = Arc::downgrade(&watch.trouble);
            notify_on_stored(checkpoints, progress.clone(), sinks, trouble, stored, options, wakers.clone());
        }
        Ok(OpenOutputs { sinks, reports, newest_stored })
    }

    fn intake_parts(
        &self,
        sources: &[SourceEndpoint],
        outputs: &OpenOutputs,
        loading: Vec<LoadingSource>,
        graph: Arc<SourceGraph>,
        checkpointed_at: Option<i64>,
    ) -> IntakeParts {
        let Opening { options, watch, .. } = self;
        IntakeParts {
            history_progress: self.history_progress.clone(),
            incident: watch.incident_hook("history".into()),
            observers: self.observers.clone(),
            loading,
            connectors: sources.iter().map(|end| end.name.connector.clone()).collect(),
            routes: sources.iter().map(|end| end.routes.clone()).collect(),
            graph,
            merge_scope: merge_scope(options),
            clock: options.clock.clone(),
            checkpointed_at,
            log: watch.log_hook(),
            progress: self.progress.clone(),
            wakers: self.wakers.clone(),
            gate: sinks::gate(outputs.sinks.clone(), watch.trouble.clone()),
            end_gate: sinks::end_gate(outputs.sinks.clone(), watch.trouble.clone()),
            chunk_rows: options.chunk_rows.unwrap_or(intake::CHUNK_ROWS * chunk_scale(members(options))),
            pace: self.env.pace.clone(),
            checkpoints: self.checkpoints.clone(),
            keeps_time: options.end == InputEnd::Keep,
            reads_past: options.period.is_some(),
            member: options.member.clone().map(|member| member as _),
            alarms: self.alarms.clone(),
            units: options.member.as_ref().map(|member| member.units.clone()),
            needs_causes: self.context.output.is_observed() || self.env.has_ids && needs_record_causes(&self.plan),
        }
    }

    /// Connects the intake to the tables that refetch, to the sinks and to the stop signal.
    fn attach(&self, intake: &Arc<LiveIntake>, wiring: &mut Wiring, outputs: &OpenOutputs) {
        let remote = take(&mut wiring.remote_tables);
        let secrets = &self.context.secrets;
        let fetchers = || refetch::fetchers(&self.plan, &wiring.sources, remote, intake, &self.observers, secrets);
        self.env.fetchers.get_or_init(fetchers);
        sinks::watch_input(&outputs.sinks, intake);
        stop_with(&self.context.stop, &self.stop, Arc::downgrade(intake));
    }

    fn connector_ends(&self, wiring: &mut Wiring, outputs: &OpenOutputs, beginning: &LiveStart) -> ConnectorEnds {
        ConnectorEnds {
            plan: self.plan.clone(),
            senders: OutputSender::of_nodes(&self.plan, take(&mut wiring.sending), &beginning.position.writers),
            sinks: outputs.sinks.clone(),
            progress: self.progress.clone(),
            sink_reports: outputs.reports.clone(),
            identity: self.identity,
            source_names: wiring.sources.iter().map(|end| end.name.clone()).collect(),
            retention: self.env.retention.clone(),
            outputs_changed: sinks::on_change(self.checkpoints.as_ref(), self.options),
            takes_slice: sinks::slice_gate(outputs.sinks.clone(), self.watch.trouble.clone(), self.stop.clone()),
            current: Mutex::default(),
        }
    }

    fn host(
        &self,
        ends: ConnectorEnds,
        storing: Option<HostCheckpointing>,
        requests: Vec<RequestEndpoint>,
    ) -> Result<Arc<PipelineHost>, PipelineError> {
        let trouble = self.watch.trouble.clone();
        Ok(Arc::new(PipelineHost::new(HostParts {
            ends: HostEnds::Connectors(Box::new(ends)),
            report: self.report.clone(),
            context: self.context.clone(),
            on_failure: Box::new(move |message| trouble.fail(PipelineError::Unusable(message))),
            storing,
            enrichment: Enrichment::open(&self.plan, requests, self.context, &self.observers)?,
            recorders: self.observers.clone(),
            member: self.options.member.clone(),
            alarms: self.env.alarms.clone().zip(self.alarms.clone()),
        })))
    }
}

fn members(options: &PipelineOptions) -> usize {
    options.member.as_ref().map_or(1, |member| member.layout.processes)
}

/// Creates the pipeline's failure slot, which also receives output sync errors.
fn failure(
    context: &RunContext,
    options: &PipelineOptions,
    label: &str,
    stop: Arc<Stop>,
    wakers: Arc<Wakers>,
    checkpoints: Option<&Checkpoints>,
) -> Arc<PipelineFailure> {
    let announce = options.several.then(|| context.reporter.clone());
    let run = context.stop.clone();
    let failure = Arc::new(PipelineFailure::new(stop, run, wakers, announce, label.into(), context.secrets.clone()));
    if let Some(checkpoints) = checkpoints {
        let failure = Arc::downgrade(&failure);
        let told = move |error: &PipelineError| {
            if let Some(it) = failure.upgrade() {
                it.fail(error.clone());
            }
        };
        checkpoints.on_output_lost(Box::new(told));
    }
    failure
}

/// Registers a callback that notifies sources, sinks and the change hook of each stored checkpoint.
fn notify_on_stored(
    checkpoints: &Checkpoints,
    progress: Arc<DeliveryProgress>,
    sinks: Weak<Vec<OpenSink>>,
    trouble: Weak<PipelineFailure>,
    stored: watch::Sender<Option<u64>>,
    options: &PipelineOptions,
    wakers: Arc<Wakers>,
) {
    let notice = options.notice.clone();
    let member = options.member.as_ref().map(Arc::downgrade);
    checkpoints.on_stored(Box::new(move |chunk| {
        if let Some(chunk) = chunk {
            stored.send_modify(|newest| *newest = Some(chunk).max(*newest));
            if let Some(member) = &member {
                if let Some(member) = member.upgrade() {
                    member.release(chunk);
                }
            } else {
                progress.stored(chunk);
                if let Some((sinks, trouble)) = sinks.upgrade().zip(trouble.upgrade()) {
                    sinks::on_checkpoint_stored(&sinks, chunk, &trouble);
                }
            }
        }
        if let Some(notice) = &notice {
            notice();
        }
        // The intake may be waiting to start the next checkpoint.
        wakers.wake();
    }));
}

/// Propagates stop requests from the run to the pipeline, and from the pipeline to its intake.
fn stop_with(of_run: &Arc<Stop>, of_pipeline: &Arc<Stop>, intake: Weak<LiveIntake>) {
    // The intake owns the stop signal through its sinks, so a strong reference would keep all of them alive forever.
    of_pipeline.on_request(move || {
        if let Some(intake) = intake.upgrade() {
            intake.stop();
        }
    });
    let of_pipeline = of_pipeline.clone();
    of_run.on_request(move || of_pipeline.request());
}

/// Wraps a reporter so that it redacts secrets.
fn redacting(secrets: &Secrets, reporter: &Reporter) -> Reporter {
    let secrets = secrets.clone();
    let reporter = reporter.clone();
    Reporter::new(move |line| reporter.report(&secrets.redact_text(line)))
}
