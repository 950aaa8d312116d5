//! The secondary role: forwards outputs, dead letters and status to the primary.

use super::messages::{EndpointReport, MemberReport, SentDeadLetter, ToPrimary, ToSecondary};
use super::{Member, MemberError, MemberRole, send_frame, serve_link};
use crate::output::dead_letters::{DeadLetterError, DeadLetterStore, RecordOrigin};
use crate::pipeline::LivePipeline;
use parking_lot::Mutex;
use rarog_dataflow::batch::Rows;
use rarog_dataflow::decode::DeadRecord;
use rarog_dataflow::observe::gauge::RecordObserver;
use rarog_dataflow::order::packed::PackedBatch;
use rarog_dataflow::rt::Link;
use rarog_dataflow::run::CompletedChunk;
use rarog_plan::plan::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

const QUOTA_PERIOD: Duration = Duration::from_millis(250);
/// The outputs of a node that are forwarded per period while no user follows them, for the latest results.
const LATEST_OUTPUTS: usize = 32;
/// The rows of a watched node that are forwarded per period.
const WATCHED_ROWS: usize = 4096;

/// Rate-limits the rows forwarded per node.
#[derive(Debug, Default)]
struct RowQuotas(Mutex<BTreeMap<NodeId, (Instant, usize)>>);

impl RowQuotas {
    /// Returns the last rows that fit this period's remaining quota, and the number omitted.
    fn take(&self, node: NodeId, rows: &Rows, limit: usize) -> (Option<PackedBatch>, usize) {
        let mut quotas = self.0.lock();
        let (since, used) = quotas.entry(node).or_insert_with(|| (Instant::now(), 0));
        if since.elapsed() >= QUOTA_PERIOD {
            (*since, *used) = (Instant::now(), 0);
        }
        let omitted = rows.len().saturating_sub(limit.saturating_sub(*used));
        *used += rows.len() - omitted;
        let kept = rows.clone().select(&(omitted as u32..rows.len() as u32).collect::<Vec<_>>());
        (kept.as_ref().map(PackedBatch::of), omitted)
    }
}

pub struct Secondary {
    outbox: Sender<ToPrimary>,
    /// The receiver of `outbox`, until the sending thread takes it.
    queue: Mutex<Option<Receiver<ToPrimary>>>,
    state: Mutex<SecondaryState>,
    /// Whether a user follows the outputs.
    is_followed: AtomicBool,
    latest: RowQuotas,
    pub(super) messages_sent: AtomicU64,
}

#[derive(Default)]
struct SecondaryState {
    error: Option<MemberError>,
    is_closed: bool,
    probe: Option<Arc<ForwardingProbe>>,
}

impl Default for Secondary {
    fn default() -> Secondary {
        let (outbox, queue) = channel();
        let (state, is_followed, latest) = Default::default();
        Secondary {
            outbox,
            queue: Mutex::new(Some(queue)),
            state,
            is_followed,
            latest,
            messages_sent: AtomicU64::new(0),
        }
    }
}

impl Secondary {
    pub(super) fn start(&self, member: &Arc<Member>, pipeline: &LivePipeline) -> io::Result<()> {
        pipeline.copy_dead_letters(Arc::new(DeadLetterForwarder(Arc::downgrade(member))));
        let queue = self.queue.lock().take().expect("a member is attached once");
        serve_link(member, &member.control[0], queue, |member, message| {
            if let Some(secondary) = member.secondary() {
                secondary.receive(member, message);
            }
        })
    }

    /// Reports to the primary why this worker cannot join.
    pub(super) fn refuse(link: &dyn Link, error: MemberError) -> MemberError {
        // The primary detects a failed link itself.
        _ = send_frame(link, &vec![ToPrimary::Ended(error.clone())]);
        error
    }

    pub(super) fn send(&self, message: ToPrimary) {
        self.messages_sent.fetch_add(1, Ordering::SeqCst);
        // Sending fails only if the link is down, which is reported separately.
        _ = self.outbox.send(message);
    }

    pub(super) fn error(&self) -> Option<MemberError> {
        self.state.lock().error.clone()
    }

    fn receive(&self, member: &Member, message: io::Result<ToSecondary>) {
        let Some(pipeline) = member.pipeline() else { return };
        match message {
            Ok(ToSecondary::Watch { nodes, outputs }) => return self.watch(&pipeline, nodes, outputs),
            Ok(ToSecondary::Close) => self.state.lock().is_closed = true,
            Ok(message) => return member.handle(message),
            Err(error) => {
                self.state.lock().error = Some(member.lost(0, &error));
                member.disconnect();
            }
        }
        pipeline.notice();
    }

    fn watch(&self, pipeline: &LivePipeline, nodes: BTreeSet<NodeId>, outputs: bool) {
        self.is_followed.store(outputs, Ordering::Relaxed);
        let nodes = Vec::from_iter(nodes);
        let (quotas, is_done) = Default::default();
        let probe = (!nodes.is_empty())
            .then(|| Arc::new(ForwardingProbe { nodes, outbox: self.outbox.clone(), quotas, is_done }));
        let before = std::mem::replace(&mut self.state.lock().probe, probe.clone());
        if let Some(probe) = &before {
            probe.is_done.store(true, Ordering::Relaxed);
        }
        if let Some(probe) = probe {
            pipeline.gauges().watch(probe);
        }
    }

    pub(super) fn forward_outputs(&self, CompletedChunk { chunk, outputs, .. }: &CompletedChunk) {
        let injected = chunk.sender.is_injected.then_some(chunk.seq);
        let wants_all = injected.is_some() || self.is_followed.load(Ordering::Relaxed);
        let limit = if wants_all { usize::MAX } else { LATEST_OUTPUTS };
        let outputs = outputs
            .iter()
            .filter_map(|output| Some((output.node, self.latest.take(output.node, &output.rows, limit).0?)));
        let outputs: Vec<_> = outputs.collect();
        if injected.is_some() || !outputs.is_empty() {
            self.send(ToPrimary::Outputs { injected, outputs });
        }
    }
}

/// Methods for a secondary's supervisor. At the primary, they do nothing.
impl Member {
    fn secondary(&self) -> Option<&Secondary> {
        if let MemberRole::Secondary(secondary) = &self.role { Some(secondary) } else { None }
    }

    /// Sends the current status to the primary.
    pub fn report(&self, trouble: Option<String>) {
        let Some((secondary, pipeline)) = self.secondary().zip(self.pipeline()) else { return };
        // The sizes of states are measured only on request.
        pipeline.gauges().read();
        let clocks = pipeline.intake().clock_statuses().into_iter().zip(&self.units.sources);
        secondary.send(ToPrimary::Report(Box::new(MemberReport {
            counters: pipeline.env.sample(pipeline.plan()),
            keys: pipeline.gauges().hot_keys.take(),
            ends: pipeline.ends().into_iter().map(EndpointReport::of).collect(),
            clocks: clocks.map(|(clock, reader)| reader.includes(self.layout.process).then_some(clock)).collect(),
            outputs: pipeline.outputs(),
            unconfirmed: pipeline.unconfirmed(),
            trouble,
            awaits_disk: pipeline.env.spill.problem().is_some(),
            incidents: pipeline.incidents(),
        })));
    }

    /// Reports to the primary why this member has ended, and ends the dataflow.
    pub fn report_end(&self, error: MemberError) {
        if let Some(secondary) = self.secondary() {
            secondary.send(ToPrimary::Ended(error.clone()));
        }
        self.close_data_links();
    }

    /// Reports to the primary that this member has closed. The primary then disconnects.
    pub fn report_closed(&self) {
        if let Some(secondary) = self.secondary() {
            secondary.send(ToPrimary::Closed);
        }
    }

    /// Reports to the primary why this member cannot be opened.
    pub fn refuse(&self, error: MemberError) -> MemberError {
        Secondary::refuse(&*self.control[0], error)
    }

    /// Returns whether the primary has sent its final release.
    pub fn is_closed(&self) -> bool {
        self.secondary().is_some_and(|secondary| secondary.state.lock().is_closed)
    }
}

/// The primary stores a dead letter before it releases its chunk, because both travel on the same link.
struct DeadLetterForwarder(Weak<Member>);

impl DeadLetterStore for DeadLetterForwarder {
    fn add(&self, record: &DeadRecord, origin: &RecordOrigin) {
        if let Some(member) = self.0.upgrade() {
            member.send(ToPrimary::Dead(Box::new(SentDeadLetter::of(record, origin))));
        }
    }

    fn flush(&self) -> Result<(), DeadLetterError> {
        Ok(())
    }
}

#[derive(Debug)]
struct ForwardingProbe {
    nodes: Vec<NodeId>,
    outbox: Sender<ToPrimary>,
    quotas: RowQuotas,
    is_done: AtomicBool,
}

impl RecordObserver for ForwardingProbe {
    fn observe(&self, node: NodeId, rows: &Rows) {
        if self.nodes.contains(&node) && !self.is_done() {
            let (rows, missed) = self.quotas.take(node, rows, WATCHED_ROWS);
            _ = self.outbox.send(ToPrimary::Observed { node, rows: rows.map(Box::new), missed: missed as u64 });
        }
    }

    fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Relaxed)
    }
}
