//! Opens the sinks of a pipeline, and sets up their delivery callbacks and backpressure.

use super::deferral;
use crate::checkpoint::{Checkpoints, SinkManifest, SinkOutputs};
use crate::intake::{self, LiveIntake, Wakers};
use crate::output::dead_letters::{DeadFile, RecordOrigin};
use crate::output::delivery::attributes;
use crate::output::delivery::outbox::{Outbox, OutboxUse, OutputsChanged};
use crate::output::delivery::progress::DeliveryProgress;
use crate::output::sink::resend::Resends;
use crate::output::sink::{OpenSink, SinkActivity, SinkReports};
use crate::pipeline::options::PipelineOptions;
use crate::pipeline::watch::{ConnectionWatch, PipelineFailure};
use crate::run::report::RunReport;
use crate::support::error::PipelineError;
use crate::support::secrets::Secrets;
use crate::support::stop::Stop;
use crate::wiring::{EndpointName, SinkEndpoint};
use rarog_connectors::connector::{EarlierSender, SinkHooks, SinkSetup};
use rarog_connectors::message::Output;
use rarog_connectors::url_secrets::without_url_secrets;
use rarog_dataflow::decode::DeadRecord;
use rarog_plan::plan::Plan;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// Admits input while every sink has capacity, or once the pipeline has given up on delivery.
pub(super) fn gate(sinks: Arc<Vec<OpenSink>>, failure: Arc<PipelineFailure>) -> intake::OutputRoom {
    Box::new(move || failure.has_given_up() || sinks.iter().all(OpenSink::has_room))
}

/// Admits the next slice of a chunk's outputs. It ignores outboxes, which need a checkpoint after the chunk to get room.
pub(super) fn slice_gate(
    sinks: Arc<Vec<OpenSink>>,
    failure: Arc<PipelineFailure>,
    stop: Arc<Stop>,
) -> intake::OutputRoom {
    let has_room = |open: &OpenSink| open.holding().is_some() || open.sink.has_room();
    Box::new(move || failure.has_given_up() || stop.is_requested() || sinks.iter().all(has_room))
}

/// Admits the end of the input once no outputs are deferred, because only further checkpoints release them.
pub(super) fn end_gate(sinks: Arc<Vec<OpenSink>>, failure: Arc<PipelineFailure>) -> intake::OutputRoom {
    Box::new(move || failure.has_given_up() || !sinks.iter().any(deferral::is_active))
}

/// Keeps sinks from lingering while a broker waits for acknowledgements, and may drop the messages that pile up.
pub(super) fn watch_input(sinks: &[OpenSink], intake: &Arc<LiveIntake>) {
    for open in sinks {
        let intake = Arc::downgrade(intake);
        open.sink.set_input_check(Box::new(move || intake.upgrade().is_some_and(|intake| intake.is_held_by_broker())));
    }
}

/// Returns the callback with which outboxes request a checkpoint, if the pipeline is checkpointed.
pub(super) fn on_change(checkpoints: Option<&Arc<Checkpoints>>, options: &PipelineOptions) -> Option<OutputsChanged> {
    if let Some(checkpoints) = checkpoints.cloned() {
        return Some(Arc::new(move |is_awaited| checkpoints.outputs_changed(is_awaited)));
    }
    let member = Arc::downgrade(options.member.as_ref()?);
    Some(Arc::new(move |is_awaited| {
        if let Some(member) = member.upgrade() {
            member.outputs_changed(is_awaited);
        }
    }))
}

/// Returns whether checkpoints are stored while the pipeline runs.
pub(super) fn is_periodic(checkpoints: Option<&Checkpoints>, options: &PipelineOptions) -> bool {
    checkpoints.is_some_and(|checkpoints| !checkpoints.is_on_demand())
        || options.member.as_ref().is_some_and(|member| member.units.has_checkpoints)
}

/// Opens the sinks without waiting for servers. `left` holds the undelivered outputs of an earlier run. Returns the
/// program's sinks in order, followed by the [retired](OpenSink::is_retired) ones.
pub(super) fn open(
    mut sinks: Vec<SinkEndpoint>,
    left: Vec<SinkOutputs>,
    plan: &Plan,
    checkpoints: Option<&Arc<Checkpoints>>,
    watch: &ConnectionWatch,
    reports: &SinkReports,
    options: &PipelineOptions,
) -> Result<Vec<OpenSink>, PipelineError> {
    let member = options.member.as_deref();
    let is_periodic = is_periodic(checkpoints.map(Arc::as_ref), options);
    if is_periodic {
        for end in &mut sinks {
            end.setup.set_checkpointed();
        }
    }
    let own_sinks = sinks.len();
    let on_change = on_change(checkpoints, options);
    let layout = member.map(|member| (member.layout.processes, member.layout.threads));
    let deferred = match member {
        _ if !is_periodic => BTreeSet::new(),
        Some(member) => member.deferred.clone(),
        None => deferral::connectors(&sinks, &left, None),
    };
    let process = member.map_or(0, |member| member.layout.process as u32);
    let left = adopt_outputs(&mut sinks, left, process, &deferred, reports);
    // A command for an alarm is confirmed by a checkpoint, which must not wait for a server that is down.
    let must_not_wait = is_periodic && plan.alarms().next().is_some();
    let open_sink =
        |(index, (SinkEndpoint { name, mut setup, writers }, mut left)): (usize, (SinkEndpoint, AdoptedOutputs))| {
            setup.set_connect_timeout(options.connect_timeout);
            let what = format!("{} (out)", setup.describe());
            let on_change = on_change.clone().filter(|_| is_periodic || !setup.delivers_once());
            let is_deferred = deferred.contains(&*name.connector);
            let usage = match name.kind {
                _ if setup.delivers_once() => OutboxUse::Holds,
                "file" | "console" => OutboxUse::Bypassed,
                _ if must_not_wait => OutboxUse::Tracks,
                _ if is_deferred => OutboxUse::Defers,
                _ => OutboxUse::Bypassed,
            };
            if matches!(usage, OutboxUse::Tracks | OutboxUse::Defers) {
                left.pending.sink.writers = writers;
            }
            left.pending.sink.layout = layout;
            let activity = Arc::new(SinkActivity::default());
            activity.add_pending(left.pending.outputs.len() + left.deferred.len());
            let outbox = outbox(&name, &*setup, usage, left.pending, on_change)?;
            if is_deferred && let Some(outbox) = &outbox {
                outbox.defer(left.deferred);
            }
            let reports = SinkReports { outbox: outbox.clone(), sink: Some(index), ..reports.clone() };
            let of_state = reports.clone();
            let log_state = watch.state_hook(what.clone());
            let of_outcomes = activity.clone();
            let incident = watch.incident_hook(format!("{} (out)", name.connector));
            let hooks = SinkHooks {
                outcomes: Arc::new(move |outcomes| {
                    if let Some(change) = of_outcomes.record(outcomes) {
                        incident(change);
                    }
                    reports.outcomes(outcomes);
                }),
                incident: watch.incident_hook(what.clone()),
                state: Box::new(move |state| {
                    of_state.state(state);
                    log_state(state);
                }),
                notice: watch.notice_hook(what.clone()),
                trouble: watch.trouble_hook(what),
            };
            let sink = setup.open(hooks)?;
            if !left.to_send.is_empty() {
                sink.send(&left.to_send)
                    .map_err(|error| PipelineError::Unusable(format!("cannot write outputs: {error}")))?;
            }
            Ok(OpenSink { name, sink, outbox, is_retired: index >= own_sinks, activity })
        };
    sinks.into_iter().zip(left).enumerate().map(open_sink).collect()
}

/// The outputs of an earlier run for one sink.
#[derive(Clone)]
struct AdoptedOutputs {
    pending: SinkOutputs,
    /// Those that the sink has not taken over, and gets like new ones once it is open.
    to_send: Vec<Output>,
    /// Those that remain [deferred](deferral).
    deferred: Vec<Output>,
}

/// Returns the sink that delivers the outputs of an earlier run. Matches by client ID and then by connector, because
/// the program may have changed.
pub(crate) fn successor(sinks: &[SinkEndpoint], of: &SinkManifest) -> Option<usize> {
    let of_client = sinks.iter().position(|end| !of.client.is_empty() && end.setup.sender_id() == of.client);
    let of_connector = |once: bool| {
        sinks.iter().position(|end| *end.name.connector == *of.connector && end.setup.delivers_once() == once)
    };
    of_client.or_else(|| successor_by_writers(sinks, of)).or_else(|| of_connector(true)).or_else(|| of_connector(false))
}

/// Returns the only sink of the connector that one of the earlier sink's operators writes to.
fn successor_by_writers(sinks: &[SinkEndpoint], of: &SinkManifest) -> Option<usize> {
    let is_heir = |end: &SinkEndpoint| {
        *end.name.connector == *of.connector && end.writers.iter().any(|writer| of.writers.contains(writer))
    };
    let place = sinks.iter().position(is_heir)?;
    (!sinks[place + 1..].iter().any(is_heir)).then_some(place)
}

/// Passes the outputs of an earlier run to the sinks, and returns them by sink. Adds a sink for each former member or
/// restored sender that has left some. Outputs that no sink takes become dead letters.
fn adopt_outputs(
    sinks: &mut Vec<SinkEndpoint>,
    mut left: Vec<SinkOutputs>,
    member: u32,
    deferred: &BTreeSet<String>,
    reports: &SinkReports,
) -> Vec<AdoptedOutputs> {
    let none_of = |sink| AdoptedOutputs {
        pending: SinkOutputs { sink, outputs: Vec::new() },
        to_send: Vec::new(),
        deferred: Vec::new(),
    };
    let mut of_sinks = vec![none_of(SinkManifest { member, ..Default::default() }); sinks.len()];
    let is_own = |sink: &SinkManifest| sink.member == member && !sink.is_restored;
    left.sort_by_key(|of| !is_own(&of.sink));
    for of in &mut left {
        for output in &mut of.outputs {
            attributes::unpack(output);
        }
        if let Some(place) =
            successor(sinks, &of.sink).filter(|place| deferred.contains(&*sinks[*place].name.connector))
        {
            let has_same_writers = successor_by_writers(sinks, &of.sink) == Some(place);
            let end = &sinks[place];
            let is_accepted = |output: &Output| end.setup.can_take_over(output) || sends_refused(end, has_same_writers);
            let (accepted, refused): (Vec<_>, Vec<_>) =
                deferral::take_deferred(of).outputs.into_iter().partition(is_accepted);
            of_sinks[place].deferred.extend(accepted);
            report_refused(&refused, &of.sink, reports);
        }
    }
    left.retain(|of| is_own(&of.sink) || !of.outputs.is_empty());
    let successors: Vec<Option<usize>> = left.iter().map(|of| successor(sinks, &of.sink)).collect();
    let mut retired = BTreeMap::new();
    for (SinkOutputs { mut sink, mut outputs }, heir) in left.into_iter().zip(successors) {
        let refused = match heir {
            None => outputs,
            Some(mut place) => {
                let has_same_writers = successor_by_writers(sinks, &sink) == Some(place);
                if !is_own(&sink) {
                    let SinkEndpoint { name, setup, .. } = &sinks[place];
                    let restored = sink.is_restored.then(|| sink.client.clone());
                    let separate = match restored.as_ref().map(|sender| setup.earlier_sender(sender)) {
                        None => setup.for_worker(sink.member),
                        Some(EarlierSender::Separate(setup)) => Some(setup),
                        Some(EarlierSender::Own | EarlierSender::Unknown) => None,
                    };
                    if let Some(setup) = separate.filter(|setup| setup.delivers_once()) {
                        let end = SinkEndpoint { name: name.clone(), setup, writers: Vec::new() };
                        place = *retired.entry((place, sink.member, restored)).or_insert_with(|| {
                            sinks.push(end);
                            of_sinks.push(none_of(sink.clone()));
                            sinks.len() - 1
                        });
                    } else {
                        renumber(&mut sink, &mut outputs, of_sinks[place].pending.sink.next);
                    }
                }
                let AdoptedOutputs { pending, to_send, .. } = &mut of_sinks[place];
                let before = outputs.clone();
                pending.sink.next = pending.sink.next.max(sink.next);
                let mut refused = sinks[place].setup.take_over(outputs, &sink.client);
                if sends_refused(&sinks[place], has_same_writers) {
                    to_send.append(&mut refused);
                }
                pending.outputs.extend(before.into_iter().filter(|output| !refused.contains(output)));
                refused
            }
        };
        report_refused(&refused, &sink, reports);
    }
    of_sinks
}

/// Returns whether a sink gets the outputs that it does not take over like new ones.
fn sends_refused(end: &SinkEndpoint, has_same_writers: bool) -> bool {
    // PostgreSQL refuses only the outputs for tables that the program no longer has.
    has_same_writers && end.name.kind != "postgres"
}

fn report_refused(outputs: &[Output], of: &SinkManifest, reports: &SinkReports) {
    let reason = format!("the program no longer has this output to connector {}", of.connector);
    for output in outputs {
        (reports.undeliverable)(output, &reason, None);
    }
}

/// Renumbers another member's outputs as unsent outputs of an outbox whose next sequence number is `next`.
fn renumber(sink: &mut SinkManifest, outputs: &mut [Output], next: u64) {
    sink.client.clear();
    sink.next = sink.next.max(next);
    for output in outputs {
        output.tag = sink.next;
        sink.next += 1;
    }
}

/// Creates an outbox, unless neither new outputs nor those of an earlier run need one. `on_change` is `None` if the
/// required checkpoints are disabled.
fn outbox(
    EndpointName { connector, kind, .. }: &EndpointName,
    setup: &dyn SinkSetup,
    usage: OutboxUse,
    left: SinkOutputs,
    on_change: Option<OutputsChanged>,
) -> Result<Option<Arc<Outbox>>, PipelineError> {
    if usage == OutboxUse::Bypassed && left.outputs.is_empty() {
        return Ok(None);
    }
    let Some(on_change) = on_change else {
        return Err(PipelineError::Unusable(format!(
            "connector {connector}: delivery exactly_once needs checkpoints, but this pipeline is not checkpointed"
        )));
    };
    let sink = SinkManifest { client: setup.sender_id(), connector: connector.to_string(), ..left.sink };
    let mut outbox = Outbox::new(usage, SinkOutputs { sink, outputs: left.outputs }, on_change);
    outbox.hides_urls = *kind == "http";
    Ok(Some(Arc::new(outbox)))
}

/// Handles a stored checkpoint of a pipeline that has no members.
pub(super) fn on_checkpoint_stored(sinks: &[OpenSink], chunk: u64, failure: &PipelineFailure) {
    release(sinks, chunk, failure);
    for open in sinks.iter().filter(|open| deferral::is_active(open)) {
        deferral::end(sinks, &open.name.connector);
    }
}

/// Releases the outputs that were waiting for the checkpoint after `chunk`.
pub(super) fn release(sinks: &[OpenSink], chunk: u64, failure: &PipelineFailure) {
    for OpenSink { sink, outbox, .. } in sinks {
        sink.checkpoint_stored(chunk);
        if let Some(Err(error)) = outbox.as_ref().map(|outbox| outbox.stored(chunk, &**sink)) {
            failure.fail(PipelineError::Unusable(format!("cannot write outputs: {error}")));
        }
    }
}

/// Creates the sink callbacks. Undeliverable outputs become dead letters, with connection secrets redacted.
pub(super) fn reports(
    progress: &Arc<DeliveryProgress>,
    report: &Arc<RunReport>,
    wakers: &Arc<Wakers>,
    file: DeadFile,
    failure: Arc<PipelineFailure>,
    secrets: Secrets,
    resends: Resends,
) -> SinkReports {
    let report = Arc::downgrade(report);
    let wakers = wakers.clone();
    let number = AtomicU64::new(0);
    let undeliverable = move |output: &Output, reason: &str, description: Option<String>| {
        let Some(report) = Weak::upgrade(&report) else { return false };
        let record = DeadRecord {
            reason: "undeliverable",
            chunk: 0,
            index: number.fetch_add(1, Ordering::Relaxed),
            position: None,
            stream: None,
            detail: secrets.redact_text(&without_url_secrets(&format!("to {}: {reason}", output.topic))),
            raw: output.payload.to_vec(),
            retry: None,
        };
        // A topic that depends on the record may contain a secret, too.
        let output = description.filter(|text| secrets.redact_text(text) == *text);
        report.dead(&record, &RecordOrigin { output, ..RecordOrigin::default() });
        file.flush().map_err(|error| failure.fail(PipelineError::Unusable(error.to_string()))).is_ok()
    };
    SinkReports {
        progress: progress.clone(),
        undeliverable: Arc::new(undeliverable),
        resends: Arc::new(resends),
        sink: None,
        wakers,
        outbox: None,
    }
}
