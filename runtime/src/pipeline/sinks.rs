//! The sinks of a pipeline: how they are opened, whom they tell of outputs, and when they let more input in.

use crate::checkpoint::{Checkpoints, SinkManifest, SinkOutputs};
use crate::dead_letters::{DeadFile, RecordOrigin};
use crate::delivery::outbox::Outbox;
use crate::delivery::progress::DeliveryProgress;
use crate::error::PipelineError;
use crate::intake::{self, Wakers};
use crate::pipeline::options::PipelineOptions;
use crate::pipeline::watch::{ConnectionWatch, PipelineFailure};
use crate::run_report::RunReport;
use crate::secrets::Secrets;
use crate::sink::{OpenSink, SinkReports};
use crate::wiring::{EndpointName, SinkEndpoint};
use rarog_connectors::connector::{SinkHooks, SinkSetup};
use rarog_connectors::message::Output;
use rarog_dataflow::rt::DeadRecord;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

/// Lets input in while every sink has room for what it causes, and once nothing goes out any more.
pub(super) fn gate(sinks: Arc<Vec<OpenSink>>, trouble: Arc<PipelineFailure>) -> intake::OutputRoom {
    Box::new(move || trouble.has_given_up() || sinks.iter().all(OpenSink::has_room))
}

/// Opens them; does not wait for servers. `left`: what an earlier run has left to deliver.
pub(super) fn open(
    mut sinks: Vec<SinkEndpoint>,
    left: Vec<SinkOutputs>,
    checkpoints: Option<&Arc<Checkpoints>>,
    watch: &ConnectionWatch,
    reports: &SinkReports,
    options: &PipelineOptions,
) -> Result<Vec<OpenSink>, PipelineError> {
    if checkpoints.is_some_and(|checkpoints| !checkpoints.is_at_end()) {
        sinks.iter_mut().for_each(|end| end.setup.set_checkpointed());
    }
    let left = taken_over(&mut sinks, left, reports);
    let open_sink = |(SinkEndpoint { name, mut setup }, left): (SinkEndpoint, SinkOutputs)| {
        setup.set_connect_timeout(options.connect_timeout);
        let what = format!("{} (out)", setup.describe());
        let outbox = outbox(&name, &*setup, left, checkpoints)?;
        let reports = SinkReports { outbox: outbox.clone(), ..reports.clone() };
        let (of_state, log_state) = (reports.clone(), watch.state_hook(what.clone()));
        let hooks = SinkHooks {
            outcomes: Arc::new(move |outcomes| reports.outcomes(outcomes)),
            state: Box::new(move |state| {
                of_state.state(state);
                log_state(state);
            }),
            notice: watch.notice_hook(what.clone()),
            trouble: watch.trouble_hook(what),
        };
        Ok(OpenSink { name, sink: setup.open(hooks)?, outbox })
    };
    sinks.into_iter().zip(left).map(open_sink).collect()
}

/// By sink, what an earlier run has left for it: outputs of its client, or else of its connector, for the program may have changed.
/// What no sink takes is written off as dead letters.
fn taken_over(sinks: &mut [SinkEndpoint], left: Vec<SinkOutputs>, reports: &SinkReports) -> Vec<SinkOutputs> {
    let clients: Vec<String> = sinks.iter().map(|end| end.setup.sender_id()).collect();
    let mut of_sinks: Vec<SinkOutputs> = sinks.iter().map(|_| SinkOutputs::default()).collect();
    for SinkOutputs { sink, outputs } in left {
        let of_client = clients.iter().position(|client| !client.is_empty() && *client == sink.client);
        let of_connector = |once: bool| {
            let is_it =
                |end: &SinkEndpoint| *end.name.connector == *sink.connector && end.setup.delivers_once() == once;
            sinks.iter().position(is_it)
        };
        let place = of_client.or_else(|| of_connector(true)).or_else(|| of_connector(false));
        let refused = match place {
            None => outputs,
            Some(place) => {
                let (own, before) = (&mut of_sinks[place], outputs.clone());
                own.sink.next = own.sink.next.max(sink.next);
                let refused = sinks[place].setup.take_over(outputs, &sink.client);
                own.outputs.extend(before.into_iter().filter(|output| !refused.contains(output)));
                refused
            }
        };
        let reason = format!("the program no longer has this output to connector {}", sink.connector);
        refused.iter().for_each(|output| _ = (reports.undeliverable)(output, &reason));
    }
    of_sinks
}

/// The outbox of a sink, if its outputs are to arrive once, or if an earlier run has left some.
fn outbox(
    EndpointName { connector, .. }: &EndpointName,
    setup: &dyn SinkSetup,
    left: SinkOutputs,
    checkpoints: Option<&Arc<Checkpoints>>,
) -> Result<Option<Arc<Outbox>>, PipelineError> {
    let holds = setup.delivers_once();
    if !holds && left.outputs.is_empty() {
        return Ok(None);
    }
    let Some(checkpoints) = checkpoints.filter(|checkpoints| !checkpoints.is_at_end() || !holds) else {
        return Err(PipelineError::Unusable(format!(
            "connector {connector}: delivery exactly_once needs checkpoints, but this pipeline is not checkpointed"
        )));
    };
    let sink = SinkManifest { client: setup.sender_id(), connector: connector.to_string(), next: left.sink.next };
    Ok(Some(Arc::new(Outbox::new(holds, SinkOutputs { sink, ..left }, checkpoints.clone()))))
}

/// A checkpoint behind this chunk is stored: what waited for it goes out.
pub(super) fn stored(sinks: &[OpenSink], chunk: u64, trouble: &PipelineFailure) {
    for OpenSink { sink, outbox, .. } in sinks {
        sink.checkpoint_stored(chunk);
        if let Some(Err(error)) = outbox.as_ref().map(|outbox| outbox.stored(chunk, &**sink)) {
            trouble.fail(PipelineError::Unusable(format!("cannot write outputs: {error}")));
        }
    }
}

/// Whom sinks tell of outputs; those that cannot be delivered go to the dead letters, without the secrets of the connection.
pub(super) fn reports(
    progress: &Arc<DeliveryProgress>,
    report: &Arc<RunReport>,
    wakers: &Arc<Wakers>,
    (file, trouble, secrets): (DeadFile, Arc<PipelineFailure>, Secrets),
) -> SinkReports {
    let (report, wakers) = (Arc::downgrade(report), wakers.clone());
    let number = AtomicU64::new(0);
    let undeliverable = move |output: &Output, reason: &str| {
        let Some(report) = Weak::upgrade(&report) else { return false };
        let record = DeadRecord {
            reason: "undeliverable",
            chunk: 0,
            index: number.fetch_add(1, Ordering::Relaxed),
            position: None,
            stream: None,
            detail: secrets.hidden(&format!("to {}: {reason}", output.topic)),
            raw: output.payload.to_vec(),
        };
        report.dead(&record, &RecordOrigin::default());
        file.flush().map_err(|error| trouble.fail(PipelineError::Unusable(error.to_string()))).is_ok()
    };
    SinkReports {
        progress: progress.clone(),
        undeliverable: Arc::new(undeliverable),
        wake: Arc::new(move || wakers.wake()),
        outbox: None,
    }
}
