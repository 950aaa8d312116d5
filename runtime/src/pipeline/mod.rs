//! The lifecycle of one pipeline in a live run.

mod connect;
pub mod coverage;
mod deferral;
pub mod distributed;
mod edit;
mod endpoints;
mod health;
mod history;
pub mod host;
pub mod incidents;
mod members;
pub mod on_files;
mod open;
pub mod options;
mod record;
mod refetch;
mod resend;
pub mod restore;
pub mod resume;
mod sending;
pub(crate) mod sinks;
pub mod watch;

use crate::checkpoint::{Checkpoints, FinalCheckpoint, PauseSummary, SharedContent, SinkOutputs};
use crate::intake::LiveIntake;
use crate::intake::alarms::{AlarmBoard, AlarmEntries};
use crate::output::dead_letters::DeadLetterStore;
use crate::output::delivery::progress::DeliveryProgress;
use crate::output::sink::OpenSink;
use crate::output::sink::resend::Resends;
use crate::recording::RecordingHeader;
use crate::recording::observers::IntakeObservers;
use crate::run::report::{RunContext, RunReport};
use crate::run::status::EndpointStatus;
use crate::source::history::HistoryProgress;
use crate::support::clock::Clock;
use crate::support::error::PipelineError;
use crate::support::stop::Stop;
use crate::wiring::EndpointName;
use distributed::Member;
use host::{OutputObserver, PipelineHost};
use incidents::IncidentLog;
use options::ChangeHook;
use parking_lot::Mutex;
use rarog_connectors::certificate_expiry::CertificateExpiry;
use rarog_connectors::connector::{ConnectionState, LostMessages, MessageCounts, Sink};
use rarog_dataflow::observe::alarms::{AlarmCommand, CommandOutcome};
use rarog_dataflow::observe::gauge::Gauges;
use rarog_dataflow::run::RunEnvironment;
use rarog_dataflow::table::Tables;
use rarog_plan::plan::Plan;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::oneshot;
use tokio::sync::watch::Receiver;
use watch::PipelineFailure;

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
    pub(crate) env: Arc<RunEnvironment>,
    sinks: Arc<Vec<OpenSink>>,
    resends: Arc<Resends>,
    source_names: Vec<EndpointName>,
    /// The address of each connector.
    servers: BTreeMap<Arc<str>, String>,
    /// The client certificate of each connector that has one.
    pub certificates: BTreeMap<Arc<str>, CertificateExpiry>,
    /// The thread that opens sources.
    connecting: Mutex<Option<JoinHandle<()>>>,
    pub(crate) progress: Arc<DeliveryProgress>,
    trouble: Arc<PipelineFailure>,
    incidents: Arc<IncidentLog>,
    pub history_progress: Arc<HistoryProgress>,
    /// Set if the program has an `.alarm`.
    pub alarms: Option<Arc<AlarmBoard>>,
    /// The chunk of the newest stored checkpoint, if the pipeline has periodic ones.
    newest_stored: Option<Receiver<Option<u64>>>,
    context: RunContext,
    label: String,
    pub(crate) checkpoints: Option<Arc<Checkpoints>>,
    member: Option<Arc<Member>>,
    notice: Option<ChangeHook>,
    /// Whether the pipeline resumed from a checkpoint.
    is_resumed: bool,
    is_paused: bool,
    /// When the checkpoint that it resumed from was written, in ns.
    checkpointed_at: Option<i64>,
    pub(crate) clock: Clock,
}

impl LivePipeline {
    /// Returns the sinks of the program.
    fn own_sinks(&self) -> impl Iterator<Item = &OpenSink> {
        self.sinks.iter().filter(|open| !open.is_retired)
    }

    /// A sink counts as disconnected while a retired one is, for which its outputs wait.
    fn sink_status(&self, open: &OpenSink) -> EndpointStatus {
        let status = EndpointStatus::of_sink(open);
        let retired = self.sinks.iter().filter(|other| other.is_retired && other.name.connector == open.name.connector);
        match retired.map(|other| other.sink.state()).find(|state| matches!(state, ConnectionState::Disconnected(_))) {
            Some(state) if status.state == ConnectionState::Connected => EndpointStatus { state, ..status },
            _ => status,
        }
    }

    pub fn env(&self) -> &Arc<RunEnvironment> {
        &self.env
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
        &self.env.tables
    }

    /// Estimates the memory of the messages and outputs that wait in its sources and sinks.
    pub fn buffered_bytes(&self) -> u64 {
        let of_sources: usize = self.intake.sources().iter().flatten().map(|of| of.counts().buffered_bytes).sum();
        of_sources as u64 + self.sinks.iter().map(|open| open.activity.pending_bytes()).sum::<u64>()
    }

    /// Returns the number of records dropped by lookups, and the number for which `.enrich` got no answer.
    pub fn misses(&self) -> [u64; 2] {
        [&self.env.counters.no_row, &self.env.counters.no_answer].map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns the number of CSV cells that were read as null, and of Sparkplug sequence gaps.
    pub fn input_gaps(&self) -> [u64; 2] {
        [&self.env.counters.missing_cells, &self.env.counters.sequence_gaps].map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns the operator metrics.
    pub fn gauges(&self) -> &Gauges {
        &self.env.gauges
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

    /// Returns the status of all endpoints, sinks first. A paused pipeline has only sinks.
    pub fn ends(&self) -> Vec<EndpointStatus> {
        let open = self.intake.sources();
        let sources = self.source_names.iter().enumerate().map(|(index, name)| match open.get(index) {
            Some(source) => {
                let status = EndpointStatus::of_source(name, source.as_deref());
                let state = self.intake.polled_state(index).or_else(|| self.intake.query_state(index));
                EndpointStatus { state: state.unwrap_or(status.state), ..status }
            }
            None => EndpointStatus::waiting(name),
        });
        let ends = self.own_sinks().map(|open| self.sink_status(open)).chain(sources.filter(|_| !self.is_paused));
        let mut ends: Vec<EndpointStatus> = ends.map(|end| end.redacted(&self.context.secrets)).collect();
        if let Some((member, primary)) = &self.primary() {
            primary.add_ends(member, &mut ends);
        }
        ends
    }

    /// Returns whether the pipeline reads no input until a sink has delivered some outputs.
    pub fn is_backpressured(&self) -> bool {
        !self.sinks.iter().all(|open| open.has_room())
    }

    /// Returns the status of the `.enrich` servers. They are not endpoints, because only records that need them wait.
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

    /// Returns the number of outputs that have become dead letters.
    pub fn undeliverable(&self) -> u64 {
        self.report.undeliverable()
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
        self.env.counters.records.load(Ordering::Relaxed)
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
    pub fn copy_after_end(&self) -> Option<SharedContent> {
        self.checkpoints.as_ref()?.copy_after_end()
    }

    /// Applies a command with the next chunk, and returns its outcome once a checkpoint covers it, if the pipeline has
    /// checkpoints. Returns `None` if it accepts no command at the moment. It may never return if the pipeline stops.
    pub async fn command_alarm(&self, command: AlarmCommand) -> Option<CommandOutcome> {
        let (chunk, outcome) = self.alarms.as_ref()?.command(&self.intake, command).await?;
        if let Some(coverage) = self.coverage() {
            coverage.until_covered(chunk).await?;
        }
        Some(outcome)
    }

    /// Returns whether the restored alarms of all its workers are listed.
    pub fn has_listed_alarms(&self) -> bool {
        self.alarms.as_ref().is_none_or(|board| board.read(AlarmEntries::is_complete))
    }

    /// Requests a snapshot of the running pipeline, delivered once all earlier outputs are confirmed. Returns `None` if
    /// the intake has ended or there are no checkpoints.
    pub fn snapshot(&self) -> Option<oneshot::Receiver<SharedContent>> {
        let checkpoints = self.checkpoints.as_ref().filter(|_| !self.intake.has_ended())?;
        let snapshot = checkpoints.request();
        self.trouble.wakers.wake();
        Some(snapshot)
    }

    /// Aborts all connections. Nothing more is sent or acknowledged.
    pub fn abort(&self) {
        self.give_up();
        if let Some(member) = &self.member {
            member.close_data_links();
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
        if self.is_resumed { None } else { self.report.unusable_input(&self.env) }
    }

    /// Reports the input and output totals.
    pub fn summary(&self, elapsed: Duration) {
        self.report.summary(&self.env, elapsed);
        let log = |line: String| self.context.reporter.report(&format!("{}  {line}", self.label));
        let counts: Vec<MessageCounts> = self.intake.sources().iter().flatten().map(|source| source.counts()).collect();
        let sum = |count: fn(&MessageCounts) -> u64| counts.iter().map(count).sum::<u64>();
        let recognised = sum(|counts| counts.recognised);
        let passed_over = sum(|counts| counts.passed_over);
        let due = sum(|counts| counts.due);
        let sent: u64 = self.sinks.iter().map(|open| open.sink.confirmed()).sum();
        let unconfirmed = self.progress.unconfirmed();
        let leftovers = self.intake.leftovers();
        if let muted @ 1.. = self.env.counters.muted.load(Ordering::Relaxed) {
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
