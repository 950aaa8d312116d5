//! Opens a live pipeline: its sinks, its intake and host, and then its sources.

use super::{CLOSE_TIMEOUT, LivePipeline, POLL_INTERVAL, sinks};
use crate::checkpoint::SourcePosition;
use crate::checkpoint::{Checkpoints, StandardOutput};
use crate::intake::alarms::AlarmBoard;
use crate::intake::units::InputUnits;
use crate::intake::{self, LiveIntake, Wakers};
use crate::order::SourceGraph;
use crate::output::delivery::output_id::ProducerIdentity;
use crate::output::delivery::progress::DeliveryProgress;
use crate::output::sink::OpenSink;
use crate::pipeline::host::{HostCheckpointing, HostEnds, HostParts, PipelineHost};
use crate::pipeline::options::PipelineOptions;
use crate::pipeline::resume::LiveStart;
use crate::pipeline::sending::{ConnectorEnds, OutputSender};
use crate::pipeline::watch::{ConnectionWatch, PipelineFailure};
use crate::recording::RecordingHeader;
use crate::recording::observers::{IntakeObservers, ObservedIntake};
use crate::run::enrichment::Enrichment;
use crate::run::report::{RunContext, RunReport};
use crate::source::history::HistoryProgress;
use crate::source::{MergeScope, OpenSource, TextStart};
use crate::support::error::PipelineError;
use crate::support::reporter::Reporter;
use crate::support::secrets::Secrets;
use crate::support::stop::Stop;
use crate::wiring::SourceRoute;
use crate::wiring::{EndpointName, SourceEndpoint, Wiring};
use parking_lot::Mutex;
use rarog_connectors::connector::{ConnectionState, SourceHooks, StateHook};
use rarog_connectors::error::OpenError;
use rarog_connectors::file::FileRecovery;
use rarog_dataflow::decode::RecordRouter;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{Counters, PipelineJob};
use rarog_dataflow::spill::RunSpill;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::thread::{self};
use std::time::{Duration, SystemTime};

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
        let loading = if options.stands_by { Vec::new() } else { beginning.loading_sources(&mut wiring.sources) };
        let LiveStart {
            checkpoints,
            start,
            position,
            standard,
            changes,
            outputs,
            seen,
            only_delivers,
            checkpointed_at,
            ..
        } = beginning;
        context.output.begin(start.chunk > 0 && changes.is_none());
        let places = position.sources.clone();
        let is_periodic = sinks::is_periodic(checkpoints.as_deref(), options);
        if is_periodic {
            let resumed = checkpointed_at.map(|ns| SystemTime::UNIX_EPOCH + Duration::from_nanos(ns.max(0) as u64));
            for end in &mut wiring.sources {
                end.setup.set_checkpointed(resumed);
            }
        }
        let records = position.sources.iter().map(|source| source.records).collect();
        prepare_files(name, &mut wiring, start.chunk, checkpoints.as_deref(), options)?;
        let recording_header = RecordingHeader::new(&wiring, options.partition.clone());
        let storing = storing(&wiring, checkpoints.clone(), standard);
        let graph = Arc::new(SourceGraph::new(&wiring));
        let units = match &options.member {
            Some(member) => Some(member.units.clone()),
            None => options.wants_members.then(|| InputUnits::assign(&wiring, &graph.relations, 1, is_periodic)),
        };
        let has_divided_ids = units.is_some();
        let Wiring { plan, sources, sinks, requests, sending, idle, warnings } = wiring;
        let secrets = &context.secrets;
        let source_names: Vec<EndpointName> = sources.iter().map(|end| end.name.clone()).collect();
        let label = if options.several { format!("{name}: ") } else { String::new() };
        for warning in &warnings {
            context.reporter.report(&format!("{label}warning: {warning}"));
        }
        let stop = Arc::new(Stop::default());
        let wakers = Arc::new(Wakers::default());
        let is_resumed = start.chunk > 0;
        let member = options.member.clone();
        let holds_receipts =
            member.is_some() || checkpoints.as_ref().is_some_and(|checkpoints| !checkpoints.is_on_demand());
        let progress = Arc::new(DeliveryProgress::starting_at(start.chunk, holds_receipts, seen));
        let incarnation = checkpoints.as_ref().map_or(u64::from(options.forget), |checkpoints| checkpoints.incarnation);
        let identity = options.identity.unwrap_or_else(|| ProducerIdentity::new(name, incarnation));
        let trouble = failure(context, options, &label, stop.clone(), wakers.clone(), checkpoints.as_deref());
        let report =
            RunReport::new(plan.clone(), options.several.then(|| name.into()), context.clone(), checkpoints.clone());
        let report = Arc::new(report.posting_alerts());
        let file = context.dead.clone();
        let reports = sinks::reports(&progress, &report, &wakers, file, trouble.clone(), secrets.clone());
        let watch = ConnectionWatch {
            label: label.clone(),
            reporter: redacting(secrets, &context.reporter),
            trouble: trouble.clone(),
            notice: options.notice.clone(),
            incidents: Arc::default(),
        };
        let workers = member.as_ref().map_or(1, |member| member.layout.processes);
        let alarms = plan.alarms().next().map(|_| Arc::new(AlarmBoard::new(workers, is_periodic)));
        let sinks = sinks::open(sinks, outputs, &plan, checkpoints.as_ref(), &watch, &reports, options);
        let sinks = Arc::new(sinks.map_err(|error| secrets.redact(error))?);
        if let Some(checkpoints) = &checkpoints {
            let progress = progress.clone();
            let sinks = Arc::downgrade(&sinks);
            let trouble = Arc::downgrade(&trouble);
            notify_on_stored(checkpoints, progress, sinks, trouble, alarms.clone(), options, wakers.clone());
        }
        let clock_mode = ClockMode { sources: idle.len(), replay: false };
        let budget = options.retention.as_ref().filter(|_| member.is_none());
        let retention = budget.map(|budget| budget.retention(clock_mode, start.state_bytes()));
        let counters = Arc::new(Counters {
            retention: retention.clone(),
            alarms: alarms.as_ref().map(|_| Arc::default()),
            slice_rows: options.chunk_rows,
            spill: RunSpill::new(options.spill.clone()),
            ..Counters::new(&plan)
        });
        let observers = Arc::new(IntakeObservers::default());
        let history_progress = Arc::new(HistoryProgress::new(watch.log_hook()));
        let parts = intake::IntakeParts {
            history_progress: history_progress.clone(),
            incident: watch.incident_hook("history".into()),
            observers: observers.clone(),
            loading,
            connectors: source_names.iter().map(|name| name.connector.clone()).collect(),
            routes: sources.iter().map(|end| end.routes.clone()).collect(),
            graph,
            merge_scope: merge_scope(&sources, options),
            clock: options.clock.clone(),
            checkpointed_at,
            log: watch.log_hook(),
            progress: progress.clone(),
            wakers,
            gate: sinks::gate(sinks.clone(), trouble.clone()),
            start_gate: sinks::start_gate(sinks.clone(), trouble.clone()),
            chunk_rows: options.chunk_rows.unwrap_or(intake::CHUNK_ROWS),
            pace: counters.pace.clone(),
            checkpoints: checkpoints.clone(),
            stands_by: options.stands_by,
            keeps_time: options.keeps_time,
            router: options.partition.as_ref().map(|partition| Arc::new(RecordRouter::new(&plan, partition))),
            notice: options.notice.clone(),
            member: member.clone().map(|member| member as _),
            alarms: alarms.clone(),
            divided_ids: units.map(|units| intake::DividedIds { units, identity }),
        };
        let intake = Arc::new(LiveIntake::new(parts, &plan, &idle, start.chunk, position));
        stop_with(&context.stop, &stop, Arc::downgrade(&intake));
        let on_failure = trouble.clone();
        let ends = ConnectorEnds {
            plan: plan.clone(),
            senders: OutputSender::of_nodes(&plan, sending),
            sinks: sinks.clone(),
            progress: progress.clone(),
            sink_reports: reports,
            identity,
            source_names: source_names.clone(),
            retention,
            has_divided_ids,
            outputs_changed: sinks::on_change(checkpoints.as_ref(), options),
            positions: Mutex::new(records),
            sent: 0.into(),
            takes_slice: sinks::slice_gate(sinks.clone(), trouble.clone(), stop.clone()),
            current: Mutex::default(),
        };
        let host = Arc::new(PipelineHost::new(HostParts {
            ends: HostEnds::Connectors(Box::new(ends)),
            report: report.clone(),
            context: context.clone(),
            on_failure: Box::new(move |message| on_failure.fail(PipelineError::Unusable(message))),
            storing,
            enrichment: Enrichment::open(&plan, requests, context, &observers)?,
            recorders: observers.clone(),
            member: member.clone(),
            alarms: counters.alarms.clone().zip(alarms.clone()),
        }));
        let job = PipelineJob {
            plan: plan.clone(),
            host: host.clone(),
            counters: counters.clone(),
            intake: Arc::new(ObservedIntake { intake: intake.clone(), observers: observers.clone() }),
            clock_mode,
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
            counters,
            sinks,
            source_names,
            connecting: Mutex::default(),
            progress,
            trouble,
            incidents: watch.incidents.clone(),
            history_progress,
            alarms,
            context: context.clone(),
            label,
            checkpoints,
            member,
            notice: options.notice.clone(),
            is_resumed,
            is_paused: options.is_paused,
            clock: options.clock.clone(),
        });
        pipeline.member.iter().try_for_each(|member| member.attach(&pipeline)).map_err(OpenError::Spawn)?;
        if only_delivers {
            if let Some(checkpoints) = &pipeline.checkpoints {
                checkpoints.resume_after_end();
            }
            pipeline.stop.request();
        }
        pipeline.connect(sources, places, watch, options.clone())?;
        Ok((pipeline, job))
    }

    /// Opens the sources on a thread that waits for the sinks.
    fn connect(
        self: &Arc<Self>,
        sources: Vec<SourceEndpoint>,
        places: Vec<SourcePosition>,
        watch: ConnectionWatch,
        options: PipelineOptions,
    ) -> Result<(), PipelineError> {
        // Mark the sources as connecting while the sinks connect, so that their clocks do not advance past queued
        // messages.
        let pending_sources: Vec<u32> = sources.iter().flat_map(|end| &end.routes).map(|route| route.source).collect();
        self.intake.connected(&pending_sources, &ConnectionState::Connecting);
        let this = self.clone();
        let connect = move || {
            if this.is_paused || !this.wait_for_sinks() {
                return;
            }
            if options.forget && !this.forget(&sources, &options) {
                return;
            }
            match this.open_sources(sources, &places, &watch, &options) {
                Ok(None) => {}
                Ok(Some(sources)) => {
                    // Connect before reading starts, so that no acknowledgement is dropped.
                    this.progress.connect(sources.iter().map(OpenSource::messages).collect());
                    this.intake.attach(sources);
                    if let Some(notice) = &options.notice {
                        notice();
                    }
                }
                Err(error) => this.trouble.fail(error),
            }
        };
        let started = thread::Builder::new().name("connect".into()).spawn(connect);
        let started = started.map_err(OpenError::Spawn)?;
        *self.connecting.lock() = Some(started);
        Ok(())
    }

    /// Waits until the sinks are connected and drained, and closes the retired ones. Returns `false` if the run is stopped
    /// before, or a sink has ended.
    fn wait_for_sinks(&self) -> bool {
        self.sinks.iter().all(|open @ OpenSink { sink, .. }| {
            loop {
                if self.stop.is_requested() {
                    return false;
                }
                if sink.wait_connected(POLL_INTERVAL) && (!open.is_draining() || sink.flush(POLL_INTERVAL)) {
                    if open.is_retired {
                        sink.close(CLOSE_TIMEOUT);
                    }
                    return true;
                }
                if sink.state().is_final() {
                    return false;
                }
            }
        })
    }
}

impl LivePipeline {
    /// Removes the sources' server-side sessions. Returns `false` on a stop or timeout.
    fn forget(&self, sources: &[SourceEndpoint], options: &PipelineOptions) -> bool {
        let mut left = options.connect_timeout;
        sources.iter().all(|end| {
            loop {
                let Err(error) = end.setup.forget(CLOSE_TIMEOUT) else { return true };
                left = left.map(|left| left.saturating_sub(CLOSE_TIMEOUT));
                if left == Some(Duration::ZERO) {
                    self.trouble.fail(PipelineError::Unreachable(error.to_string()));
                }
                if self.stop.is_requested() {
                    return false;
                }
            }
        })
    }

    /// Returns `None` if the run was stopped meanwhile.
    fn open_sources(
        &self,
        mut sources: Vec<SourceEndpoint>,
        places: &[SourcePosition],
        watch: &ConnectionWatch,
        options: &PipelineOptions,
    ) -> Result<Option<Vec<OpenSource>>, PipelineError> {
        let Some(mut histories) = self.open_histories(&mut sources, places, watch)? else { return Ok(None) };
        let open = |(inlet, mut end): (usize, SourceEndpoint)| {
            end.setup.set_connect_timeout(options.connect_timeout);
            let what = end.setup.describe();
            let sources: Vec<u32> = end.routes.iter().map(|route| route.source).collect();
            let (start, hooks) = self.source_callbacks(&end, places, watch);
            let source = match histories.remove(&inlet) {
                Some(history) => history,
                None => OpenSource::open(end, start, hooks, self.intake.decoder())?,
            };
            // Files and listeners report no connection state, so mark them as connected.
            if source.polled().is_none() && source.messages().is_none_or(|source| source.listens_on().is_some()) {
                self.intake.connected(&sources, &ConnectionState::Connected);
            }
            if let Some(address) = source.messages().and_then(|source| source.listens_on()) {
                watch.log(&format!("{what} (in): listening on {address}"));
            }
            Ok(source)
        };
        sources.into_iter().enumerate().map(open).collect::<Result<_, PipelineError>>().map(Some)
    }

    pub(super) fn source_callbacks(
        &self,
        end: &SourceEndpoint,
        places: &[SourcePosition],
        watch: &ConnectionWatch,
    ) -> (TextStart, SourceHooks) {
        let place = end.routes.first().and_then(|route| places.get(route.source as usize));
        let what = end.setup.describe();
        let wakers = self.trouble.wakers.clone();
        let trouble = self.trouble.clone();
        let of_text = trouble.clone();
        let start = TextStart {
            position: place.cloned().unwrap_or_default(),
            plan: self.plan.clone(),
            log: watch.log_hook().into(),
            // Report from another thread: the reader holds the intake lock, which stopping the pipeline needs.
            failed: Box::new(move |error| {
                let of_text = of_text.clone();
                thread::spawn(move || of_text.fail(error.into()));
            }),
        };
        let sources: Vec<u32> = end.routes.iter().map(|route| route.source).collect();
        let hooks = SourceHooks {
            wake: Arc::new(move || wakers.wake()),
            state: self.with_clock_updates(sources, watch.state_hook(format!("{what} (in)"))),
            failed: Box::new(move |error| trouble.fail(PipelineError::Unusable(error.to_string()))),
            lost: watch.losses(format!("{what} (in)")),
            incident: watch.incident_hook(format!("{what} (in)")),
            notice: watch.notice_hook(format!("{what} (in)")),
        };
        (start, hooks)
    }

    /// Wraps a state hook so that it also updates these sources' clocks.
    fn with_clock_updates(&self, sources: Vec<u32>, hook: StateHook) -> StateHook {
        let intake = Arc::downgrade(&self.intake);
        Box::new(move |state| {
            if let Some(intake) = intake.upgrade() {
                intake.connected(&sources, state);
            }
            hook(state);
        })
    }
}

fn merge_scope(sources: &[SourceEndpoint], options: &PipelineOptions) -> MergeScope {
    if options.member.is_some() {
        MergeScope::Member
    } else if options.partition.is_some() || sources.iter().any(|end| end.payloads.is_some()) {
        MergeScope::Replica
    } else {
        MergeScope::All
    }
}

/// Enables sorting in the sources, and passes the resume point to the sinks.
fn prepare_files(
    name: &str,
    wiring: &mut Wiring,
    next_chunk: u64,
    checkpoints: Option<&Checkpoints>,
    options: &PipelineOptions,
) -> Result<(), PipelineError> {
    let mut of_streams = wiring.sources.iter_mut().filter(|end| !end.routes.iter().all(SourceRoute::is_for_tables));
    if options.sorts
        && let Some(end) = of_streams.find_map(|end| (!end.setup.sort()).then_some(&end.name))
    {
        let reason = match end.kind {
            "postgres" => format!("--sort does not apply to connector {}; add ORDER BY to its query", end.connector),
            _ => format!("--sort needs files that end, but connector {} has no end; use --input", end.connector),
        };
        return Err(PipelineError::Unusable(reason));
    }
    let Some(checkpoints) = checkpoints.filter(|checkpoints| !checkpoints.is_on_demand()) else { return Ok(()) };
    let folder = options.checkpoints.as_ref().map(|settings| settings.dir.clone());
    // On a cluster, a rescaled replica runs beside its predecessor of the same name.
    let pipeline = if folder.is_some() { name.into() } else { format!("{name}{}", checkpoints.incarnation) };
    let recovery = FileRecovery { folder, pipeline, next_chunk, starts_fresh: options.forget };
    for end in &mut wiring.sinks {
        end.setup.recover(&recovery);
    }
    Ok(())
}

/// Collects the output files whose lengths checkpoints record.
fn storing(
    wiring: &Wiring,
    checkpoints: Option<Arc<Checkpoints>>,
    output: Option<Arc<StandardOutput>>,
) -> Option<HostCheckpointing> {
    Some(HostCheckpointing {
        checkpoints: checkpoints?,
        output,
        files: wiring.sinks.iter().filter_map(|end| end.setup.file().map(Path::to_path_buf)).collect(),
    })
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
    alarms: Option<Arc<AlarmBoard>>,
    options: &PipelineOptions,
    wakers: Arc<Wakers>,
) {
    let notice = options.notice.clone();
    let member = options.member.as_ref().map(Arc::downgrade);
    checkpoints.on_stored(Box::new(move |chunk| {
        if let Some(chunk) = chunk {
            if let Some(alarms) = &alarms {
                alarms.checkpoint_stored(chunk);
            }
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
