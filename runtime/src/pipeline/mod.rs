//! The lifecycle of one pipeline in a live run.

mod health;
mod history;
pub mod host;
pub mod incidents;
mod members;
pub mod on_files;
pub mod options;
mod record;
pub mod restore;
pub mod resume;
mod sending;
pub(crate) mod sinks;
pub mod status;
pub mod watch;

use crate::checkpoint::SourcePosition;
use crate::checkpoint::{Checkpoints, FinalCheckpoint, PauseSummary, SinkOutputs, StandardOutput};
use crate::clock::Clock;
use crate::dead_letters::DeadLetterStore;
use crate::delivery::output_id::ProducerIdentity;
use crate::delivery::progress::DeliveryProgress;
use crate::distributed::Member;
use crate::enrichment::Enrichment;
use crate::error::PipelineError;
use crate::history::HistoryProgress;
use crate::intake::{self, IntakeObservers, LiveIntake, ObservedIntake, Wakers};
use crate::order::SourceGraph;
use crate::pipeline::host::{HostCheckpointing, HostEnds, HostParts, OutputObserver, PipelineHost};
use crate::pipeline::incidents::IncidentLog;
use crate::pipeline::options::{ChangeHook, PipelineOptions};
use crate::pipeline::resume::LiveStart;
use crate::pipeline::sending::{ConnectorEnds, OutputSender};
use crate::pipeline::status::EndpointStatus;
use crate::pipeline::watch::{ConnectionWatch, PipelineFailure};
use crate::recording::RecordingHeader;
use crate::reporter::Reporter;
use crate::run_report::{RunContext, RunReport};
use crate::secrets::Secrets;
use crate::sink::OpenSink;
use crate::source::{MergeScope, OpenSource, TextStart};
use crate::stop::Stop;
use crate::wiring::SourceRoute;
use crate::wiring::{EndpointName, SourceEndpoint, Wiring};
use parking_lot::Mutex;
use rarog_connectors::connector::{ConnectionState, LostMessages, MessageCounts, Sink, SourceHooks, StateHook};
use rarog_connectors::error::OpenError;
use rarog_connectors::file::FileRecovery;
use rarog_dataflow::decode::RecordRouter;
use rarog_dataflow::operators::ClockMode;
use rarog_dataflow::rt::{Counters, Gauges, PipelineJob};
use rarog_dataflow::table::Tables;
use rarog_plan::plan::Plan;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::oneshot;

/// The poll interval of blocking waits.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for closing an idle endpoint gracefully.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A pipeline whose sources and sinks are open or opening.
pub struct LivePipeline {
    name: String,
    plan: Arc<Plan>,
    /// The stop signal of this pipeline.
    pub stop: Arc<Stop>,
    intake: Arc<LiveIntake>,
    pub(crate) host: Arc<PipelineHost>,
    pub(crate) recorders: Arc<IntakeObservers>,
    recording_header: RecordingHeader,
    report: Arc<RunReport>,
    pub(crate) counters: Arc<Counters>,
    sinks: Arc<Vec<OpenSink>>,
    source_names: Vec<EndpointName>,
    /// The thread that opens sources.
    connecting: Mutex<Option<JoinHandle<()>>>,
    pub(crate) progress: Arc<DeliveryProgress>,
    trouble: Arc<PipelineFailure>,
    incidents: Arc<IncidentLog>,
    pub history_progress: Arc<HistoryProgress>,
    context: RunContext,
    label: String,
    pub(crate) checkpoints: Option<Arc<Checkpoints>>,
    member: Option<Arc<Member>>,
    notice: Option<ChangeHook>,
    /// Whether the pipeline resumed from a checkpoint.
    is_resumed: bool,
    is_paused: bool,
    pub(crate) clock: Clock,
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
        if sinks::is_periodic(checkpoints.as_deref(), options) {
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
        let sinks = sinks::open(sinks, outputs, checkpoints.as_ref(), &watch, &reports, options);
        let sinks = Arc::new(sinks.map_err(|error| secrets.redact(error))?);
        if let Some(checkpoints) = &checkpoints {
            let progress = progress.clone();
            let sinks = Arc::downgrade(&sinks);
            let trouble = Arc::downgrade(&trouble);
            notify_on_stored(checkpoints, progress, sinks, trouble, options, wakers.clone());
        }
        let clock_mode = ClockMode { sources: idle.len(), replay: false };
        let budget = options.retention.as_ref().filter(|_| member.is_none());
        let retention = budget.map(|budget| budget.retention(clock_mode, start.state_bytes()));
        let counters =
            Arc::new(Counters { retention: retention.clone(), slice_rows: options.chunk_rows, ..Counters::new(&plan) });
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
            member: member.clone().map(|member| (member, identity)),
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
            is_distributed: member.is_some(),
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

    /// Returns the sinks of the program.
    fn own_sinks(&self) -> impl Iterator<Item = &OpenSink> {
        self.sinks.iter().filter(|open| !open.is_retired)
    }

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

    fn source_callbacks(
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

    pub fn counters(&self) -> &Arc<Counters> {
        &self.counters
    }

    /// Registers an observer of the outputs. Must be called before the dataflow starts.
    pub fn observe(&self, observer: Arc<dyn OutputObserver>) {
        self.host.observe(observer);
    }

    /// Additionally writes dead letters to `store`. Must be called before the dataflow starts.
    pub fn copy_dead_letters(&self, store: Arc<dyn DeadLetterStore>) {
        self.report.copy_dead_letters(store);
    }

    pub fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    /// Returns the endpoints that the pipeline needs in order to work. The source of a loaded polled table is not among
    /// them.
    pub fn needed_ends(&self) -> Vec<EndpointStatus> {
        let is_needed = |inlet| self.intake.is_loading() || self.intake.polled_state(inlet).is_none();
        let ends = self.ends().into_iter().enumerate();
        ends.filter(|(place, _)| place.checked_sub(self.own_sinks().count()).is_none_or(is_needed))
            .map(|(_, end)| end)
            .collect()
    }

    /// Returns the contents of the tables and views.
    pub fn tables(&self) -> &Tables {
        &self.counters.tables
    }

    /// Returns the number of records dropped by lookups, and the number for which `.enrich` got no answer.
    pub fn misses(&self) -> [u64; 2] {
        [&self.counters.no_row, &self.counters.no_answer].map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns the number of CSV cells that were read as null, and of Sparkplug sequence gaps.
    pub fn input_gaps(&self) -> [u64; 2] {
        [&self.counters.missing_cells, &self.counters.sequence_gaps].map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns the operator metrics.
    pub fn gauges(&self) -> &Gauges {
        &self.counters.gauges
    }

    pub fn intake(&self) -> Arc<LiveIntake> {
        self.intake.clone()
    }

    /// Returns the index of a connector's first source.
    pub fn source_of(&self, connector: &str) -> Option<u32> {
        let place = self.source_names.iter().position(|name| *name.connector == *connector)?;
        u32::try_from(place).ok()
    }

    /// Returns the error that stopped the pipeline, if any.
    pub fn failure(&self) -> Option<PipelineError> {
        let failure = self.trouble.take().map(|error| error.labelled(&self.label));
        failure.or_else(|| self.report.failure().map(PipelineError::Unusable))
    }

    /// Stops waiting for brokers.
    pub fn give_up(&self) {
        self.trouble.give_up();
    }

    /// Returns whether all sources have reached their end markers and the outboxes are handed over, so that other
    /// replicas can continue from this state.
    pub fn is_at_markers(&self) -> bool {
        let Some(last) = self.intake.last_before_markers() else { return false };
        let outboxes = self.sinks.iter().flat_map(|open| &open.outbox);
        let are_handed_over = outboxes.filter(|outbox| !outbox.hand_over(last)).count() == 0;
        if !are_handed_over {
            self.intake.hurry();
        }
        are_handed_over
    }

    /// Returns the status of all endpoints, sinks first. A paused pipeline has only sinks.
    pub fn ends(&self) -> Vec<EndpointStatus> {
        let open = self.intake.sources();
        let sources = self.source_names.iter().enumerate().map(|(index, name)| match open.get(index) {
            Some(source) => {
                let status = EndpointStatus::of_source(name, source.as_deref());
                EndpointStatus { state: self.intake.polled_state(index).unwrap_or(status.state), ..status }
            }
            None => EndpointStatus::waiting(name),
        });
        let ends = self.own_sinks().map(EndpointStatus::of_sink).chain(sources.filter(|_| !self.is_paused));
        let mut ends: Vec<EndpointStatus> = ends.map(|end| end.redacted(&self.context.secrets)).collect();
        if let Some((member, primary)) = &self.primary() {
            primary.add_ends(member, &mut ends);
        }
        ends
    }

    /// Returns the status of the `.enrich` servers. They are not endpoints: the pipeline continues without them.
    pub fn enrich_servers(&self) -> Vec<EndpointStatus> {
        self.host.enrich_servers()
    }

    /// Returns the number of outputs that are neither confirmed nor dead-lettered.
    pub fn unconfirmed(&self) -> u64 {
        self.progress.unconfirmed() + self.primary().map_or(0, |(_, primary)| primary.outputs().1)
    }

    /// Returns the undelivered outputs of the last stored checkpoint, whose input will not be redelivered.
    pub fn left_outputs(&self) -> Vec<SinkOutputs> {
        let of_secondaries = self.primary().into_iter().flat_map(|(_, primary)| primary.left_outputs());
        self.sinks.iter().filter_map(|open| open.outbox.as_ref()?.left()).chain(of_secondaries).collect()
    }

    /// Like [`Self::left_outputs`], but includes this worker's outputs that no stored checkpoint has yet.
    pub fn undelivered_outputs(&self) -> Vec<SinkOutputs> {
        let of_secondaries = self.primary().into_iter().flat_map(|(_, primary)| primary.left_outputs());
        self.sinks.iter().filter_map(|open| open.outbox.as_ref()?.until(u64::MAX)).chain(of_secondaries).collect()
    }

    /// Requests a checkpoint even if no input has arrived.
    pub fn store_state(&self) {
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.demand();
            self.trouble.wakers.wake();
        }
    }

    /// Returns whether this run has stored a checkpoint, or stores none while running.
    pub fn is_state_stored(&self) -> bool {
        self.checkpoints.as_ref().is_none_or(|checkpoints| checkpoints.is_on_demand() || checkpoints.has_stored())
    }

    /// Returns the number of dead letters.
    pub fn dead_letters(&self) -> u64 {
        self.report.dead_letters()
    }

    /// Returns the reason for a typical dead letter.
    pub fn dead_letter_example(&self) -> Option<String> {
        self.report.dead_letter_example()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of input records.
    pub fn records(&self) -> u64 {
        self.counters.records.load(Ordering::Relaxed)
    }

    /// Returns the number of results, printed or not.
    pub fn outputs(&self) -> u64 {
        self.report.outputs() + self.primary().map_or(0, |(_, primary)| primary.outputs().0)
    }

    /// Returns whether a crash would lose operator state.
    pub fn is_at_risk(&self) -> bool {
        self.checkpoints.is_none() && self.plan.remembers_records()
    }

    /// Requests a final checkpoint after the last chunk, taken when the pipeline stops.
    pub fn keep_state(&self) {
        if let Some(checkpoints) = &self.checkpoints {
            checkpoints.request_final();
        }
    }

    /// Returns the final checkpoint once the pipeline has ended and all its outputs are confirmed.
    pub fn state(&self) -> Option<FinalCheckpoint> {
        self.checkpoints.as_ref().and_then(|checkpoints| checkpoints.last())
    }

    /// Returns the number of bytes that the next placement has to read.
    pub fn checkpoint_bytes(&self) -> u64 {
        self.checkpoints.as_ref().map_or(0, |checkpoints| checkpoints.bytes())
    }

    /// Returns the time and size of the last stored checkpoint.
    pub fn last_checkpoint(&self) -> Option<(SystemTime, u64)> {
        self.checkpoints.as_ref()?.last_stored()
    }

    /// Returns how long processing has paused for checkpoints.
    pub fn checkpoint_pauses(&self) -> PauseSummary {
        self.checkpoints.as_ref().map(|checkpoints| checkpoints.pauses()).unwrap_or_default()
    }

    /// Returns whether a checkpoint is being stored.
    pub fn is_storing(&self) -> bool {
        self.primary().is_some_and(|(_, primary)| primary.is_assembling())
            || self.checkpoints.as_ref().is_some_and(|checkpoints| checkpoints.is_storing())
    }

    /// See [`Checkpoints::copy_after_end`].
    pub fn copy_after_end(&self) -> Option<Arc<[u8]>> {
        self.checkpoints.as_ref()?.copy_after_end()
    }

    /// Requests a snapshot of the running pipeline, delivered once all earlier outputs are confirmed. Returns `None` if
    /// the intake has ended or there are no checkpoints.
    pub fn snapshot(&self) -> Option<oneshot::Receiver<Arc<[u8]>>> {
        let checkpoints = self.checkpoints.as_ref().filter(|_| !self.intake.has_ended())?;
        let snapshot = checkpoints.request();
        self.trouble.wakers.wake();
        Some(snapshot)
    }

    /// Aborts all connections. Nothing more is sent or acknowledged.
    pub fn abort(&self) {
        self.give_up();
        if let Some(member) = &self.member {
            member.close_mesh();
        }
        self.stop.request();
        for open in self.sinks.iter() {
            open.sink.close(Duration::ZERO);
        }
        self.end_connecting();
        for source in self.intake.sources().iter().flatten() {
            source.close(Duration::ZERO);
        }
    }

    /// Joins the thread that opens the sources. A stop must have been requested.
    fn end_connecting(&self) {
        let thread = self.connecting.lock().take();
        // If the thread panicked, it has opened nothing.
        _ = thread.map(JoinHandle::join);
    }

    /// Shuts down after the dataflow has ended: waits for confirmations until the optional `deadline`, acknowledges,
    /// and closes the endpoints.
    pub fn close(&self, deadline: Option<Instant>) {
        // The pipeline may have failed before its inlets were attached.
        self.intake.stop();
        // A run that is stopped leaves its outputs to the next one instead.
        if deadline.is_none() && !self.context.stop.is_requested() {
            for open in self.sinks.iter() {
                open.sink.end_checkpoints();
            }
        }
        let is_expired = || deadline.is_some_and(|deadline| Instant::now() >= deadline);
        let flush = |sink: &dyn Sink| {
            while !is_expired()
                && !self.trouble.has_given_up()
                && !sink.state().is_final()
                && !sink.flush(POLL_INTERVAL)
            {}
        };
        for open in self.sinks.iter() {
            flush(&*open.sink);
        }
        if let Some(member) = &self.member {
            member.wait_for_parts(deadline);
        }
        let finished = self.checkpoints.iter().try_for_each(|checkpoints| checkpoints.finish(deadline));
        finished.and_then(|()| self.deliver_rest(flush)).unwrap_or_else(|error| self.trouble.fail(error));
        let for_secondaries = deadline.filter(|_| !self.trouble.has_given_up());
        if let Some((member, primary)) = &self.primary() {
            primary.close(member, for_secondaries);
        }
        let close_timeout = if self.trouble.has_given_up() { Duration::ZERO } else { CLOSE_TIMEOUT };
        for open in self.sinks.iter() {
            open.sink.close(close_timeout);
        }
        self.stop.request();
        self.end_connecting();
        for source in self.intake.sources().iter().flatten() {
            source.close(CLOSE_TIMEOUT);
        }
    }

    /// Sends the outputs of the final checkpoint, then marks them as delivered in it.
    fn deliver_rest(&self, flush: impl Fn(&dyn Sink)) -> Result<(), PipelineError> {
        let outboxes = || self.sinks.iter().filter_map(|open| Some((&*open.sink, open.outbox.as_ref()?)));
        for (sink, outbox) in outboxes() {
            let sent = outbox.send_rest(sink);
            sent.map_err(|error| PipelineError::Unusable(format!("cannot write outputs: {error}")))?;
            flush(sink);
        }
        if outboxes().any(|(_, outbox)| outbox.pending() > 0) {
            return Ok(());
        }
        let marked = self.checkpoints.iter().try_for_each(|checkpoints| checkpoints.set_delivered());
        marked.map_err(|error| PipelineError::Failed(error.to_string()))
    }

    /// Describes the actual and expected input if records arrived but none was usable. Always `None` after resuming
    /// from a checkpoint.
    pub fn unusable_input(&self) -> Option<String> {
        if self.is_resumed { None } else { self.report.unusable_input(&self.counters) }
    }

    /// Reports the input and output totals.
    pub fn summary(&self, elapsed: Duration) {
        self.report.summary(&self.counters, elapsed);
        let log = |line: String| self.context.reporter.report(&format!("{}  {line}", self.label));
        let counts: Vec<MessageCounts> = self.intake.sources().iter().flatten().map(|source| source.counts()).collect();
        let sum = |count: fn(&MessageCounts) -> u64| counts.iter().map(count).sum::<u64>();
        let recognised = sum(|counts| counts.recognised);
        let passed_over = sum(|counts| counts.passed_over);
        let due = sum(|counts| counts.due);
        let sent = self.host.sent();
        let unconfirmed = self.progress.unconfirmed();
        let leftovers = self.intake.leftovers();
        if let muted @ 1.. = self.counters.muted.load(Ordering::Relaxed) {
            log(format!("results of the history, which were muted: {muted}"));
        }
        let (duplicates, earlier) = self.intake.skipped_overlap();
        if duplicates + earlier > 0 {
            log(format!(
                "live events skipped as overlap: {duplicates} that the history has, and {earlier} earlier ones"
            ));
        }
        if sent > 0 {
            log(format!("sent {sent}"));
        }
        if unconfirmed > 0 {
            log(format!("{unconfirmed} outputs are not confirmed; their input is redelivered at the next start"));
        }
        let pending: usize = self.sinks.iter().flat_map(|open| &open.outbox).map(|outbox| outbox.pending()).sum();
        if pending > 0 {
            log(format!("{pending} outputs are not confirmed; the next start sends those that have not arrived"));
        }
        if due > 0 {
            log(format!("{due} messages were processed but not acknowledged; they are redelivered at the next start"));
        }
        if let Some(first) = counts.iter().find(|counts| counts.lost.count > 0) {
            let lost = LostMessages { count: sum(|counts| counts.lost.count), ..first.lost };
            log(format!("{lost} lost: the buffer was full"));
        }
        let sessions = sum(|counts| counts.sessions_lost);
        if sessions > 0 {
            log(format!("input sessions lost by the broker, with the messages that waited in them: {sessions}"));
        }
        let skipped: u64 = self.ends().iter().flat_map(|end| &end.partitions).map(|partition| partition.skipped).sum();
        if skipped > 0 {
            log(format!("{skipped} records lost: the server deleted them before they were read"));
        }
        if passed_over > 0 {
            log(format!("{passed_over} messages did not fit in the buffer and were fetched from the broker again"));
        }
        if recognised > 0 {
            log(format!("{recognised} messages were redelivered after a reconnect and deduplicated"));
        }
        if leftovers > 0 {
            log(format!("{leftovers} messages came from subscriptions left by an earlier run of {}", self.name));
        }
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
    options: &PipelineOptions,
    wakers: Arc<Wakers>,
) {
    let notice = options.notice.clone();
    let member = options.member.as_ref().map(Arc::downgrade);
    checkpoints.on_stored(Box::new(move |chunk| {
        if let Some(chunk) = chunk {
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
