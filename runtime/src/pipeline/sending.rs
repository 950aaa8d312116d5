//! Assigns ids and tags to the outputs of a live run, and passes them to its sinks.

use crate::checkpoint::SinkOutputs;
use crate::intake::OutputRoom;
use crate::output::dead_letters::RecordOrigin;
use crate::output::delivery::outbox::OutputsChanged;
use crate::output::delivery::output_id::ProducerIdentity;
use crate::output::delivery::progress::{ChunkOrigin, DeliveryProgress};
use crate::output::delivery::writers::{OutputWriter, writing_nodes};
use crate::output::sink::content::OutputContent;
use crate::output::sink::{OpenSink, SinkReports};
use crate::wiring::{EndpointName, NodeOutput};
use parking_lot::Mutex;
use rarog_connectors::connector::ConnectionState;
use rarog_connectors::message::{Outcome, Output};
use rarog_dataflow::batch::{Chunk, phase};
use rarog_dataflow::decode::{DeadRecord, RecordRemark};
use rarog_dataflow::observe::trace::Retention;
use rarog_dataflow::rt::outputs_in_order;
use rarog_dataflow::run::{CompletedChunk, OutputRows};
use rarog_plan::plan::{NodeId, Plan};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const DEFERRED_FLUSH: Duration = Duration::from_secs(2);

/// Builds the outputs of one sink node.
pub struct OutputSender {
    content: OutputContent,
    /// See [`OutputWriter::id`].
    writer: u64,
}

impl OutputSender {
    /// `sending` has the output of each node, if it has one.
    pub fn of_nodes(
        plan: &Arc<Plan>,
        sending: Vec<Option<NodeOutput>>,
        writers: &[OutputWriter],
    ) -> Vec<Option<OutputSender>> {
        let ids: HashMap<NodeId, u64> =
            writing_nodes(plan).zip(writers).map(|((node, _), writer)| (node, writer.id)).collect();
        let sender = |(node, sending): (NodeId, Option<NodeOutput>)| {
            let content = OutputContent::new(plan, node, sending?);
            Some(OutputSender { content, writer: ids.get(&node).copied().unwrap_or_default() })
        };
        (0..).zip(sending).map(sender).collect()
    }
}

/// The host's view of the sources and sinks.
pub struct ConnectorEnds {
    pub plan: Arc<Plan>,
    /// Indexed by node.
    pub senders: Vec<Option<OutputSender>>,
    pub sinks: Arc<Vec<OpenSink>>,
    pub progress: Arc<DeliveryProgress>,
    /// Receives the outputs that are refused before they reach a sink.
    pub sink_reports: SinkReports,
    /// The producer part of output ids.
    pub identity: ProducerIdentity,
    pub source_names: Vec<EndpointName>,
    /// Keeps the ids of outputs with their input.
    pub retention: Option<Arc<Retention>>,
    /// `None` without checkpoints.
    pub outputs_changed: Option<OutputsChanged>,
    pub takes_slice: OutputRoom,
    pub current: Mutex<SentOutputs>,
}

/// What has been sent of the current chunk.
#[derive(Default)]
pub struct SentOutputs {
    /// Whether there were outputs, and whether some wait for a checkpoint.
    has_outputs: bool,
    holds: bool,
}

impl ConnectorEnds {
    /// Returns where a dead letter came from, and sets its position to the offset in its partition.
    pub fn locate(&self, record: &mut DeadRecord) -> RecordOrigin {
        let (inlet, message) = self.progress.place(record).unzip();
        let (topic, place) = message.flatten().map(|message| (message.topic, message.place)).unzip();
        record.position = place.flatten().map(|place| place.offset).or(record.position);
        RecordOrigin {
            connector: self.connector(inlet),
            topic,
            partition: place.flatten().map(|place| place.partition),
            output: record.retry.clone(),
        }
    }

    pub fn origin_of(&self, remark: &RecordRemark) -> RecordOrigin {
        let (inlet, message) = self.progress.place_of_message(remark.chunk, remark.index).unzip();
        RecordOrigin {
            connector: self.connector(inlet),
            topic: message.flatten().map(|of| of.topic),
            ..RecordOrigin::default()
        }
    }

    fn connector(&self, inlet: Option<usize>) -> Option<Arc<str>> {
        Some(self.source_names.get(inlet?)?.connector.clone())
    }

    /// Sends the deferred outputs that are due before a checkpoint. It waits briefly for their confirmation, because those
    /// in the last checkpoint of a planned stop would be repeated.
    pub fn send_deferred(&self) -> io::Result<()> {
        for OpenSink { sink, outbox, .. } in self.sinks.iter() {
            if let Some(outbox) = outbox
                && outbox.send_deferred(&**sink)?
            {
                if sink.state() == ConnectionState::Connected {
                    sink.flush(DEFERRED_FLUSH);
                }
                // The end of the input may be waiting.
                self.sink_reports.wakers.wake();
            }
        }
        Ok(())
    }

    /// Returns the outputs that the checkpoint after a chunk has to hold.
    pub fn undelivered(&self, seq: u64) -> Vec<SinkOutputs> {
        self.sinks.iter().filter_map(|open| open.outbox.as_ref()?.checkpoint(seq)).collect()
    }

    /// Called after the last outputs of a chunk. Requests a checkpoint if they need one.
    pub fn end_chunk(&self, chunk: &Chunk, has_barrier: bool) {
        let SentOutputs { has_outputs, holds } = std::mem::take(&mut *self.current.lock());
        if has_barrier {
            return;
        }
        // Without a checkpoint, a restart would repeat time-triggered outputs.
        let is_fired_by_time = chunk.clocks.is_empty() && has_outputs;
        if let Some(changed) = self.outputs_changed.as_ref().filter(|_| holds || is_fired_by_time) {
            changed(holds);
        }
        if holds {
            self.sink_reports.wakers.wake();
        }
    }

    /// Passes outputs to their sinks.
    pub fn send(&self, completed: &CompletedChunk) -> io::Result<()> {
        let chunk = &completed.chunk;
        self.current.lock().has_outputs |= !completed.outputs.is_empty();
        let origin = self.progress.origin(chunk.seq);
        let mut by_sink: Vec<Vec<(&OutputRows, &OutputSender)>> = vec![Vec::new(); self.sinks.len()];
        for of_node in &completed.outputs {
            let Some(sender) = &self.senders[of_node.node as usize] else { continue };
            by_sink[sender.content.sending.sink].push((of_node, sender));
        }
        for (open, nodes) in self.sinks.iter().zip(by_sink).filter(|(_, nodes)| !nodes.is_empty()) {
            let of_node = |&(rows, sender): &(_, _)| self.outputs(open, rows, sender, chunk, &origin);
            let mut outputs: Vec<Vec<Option<Output>>> = nodes.iter().map(of_node).collect();
            let outputs: Vec<Output> = match &mut outputs[..] {
                [only] => std::mem::take(only).into_iter().flatten().collect(),
                // An all-clear from one stream must not overtake the alarm from another.
                several => {
                    let rows: Vec<&OutputRows> = nodes.iter().map(|(rows, _)| *rows).collect();
                    let order = outputs_in_order(&self.plan, &rows);
                    order.into_iter().filter_map(|(node, row)| several[node][row].take()).collect()
                }
            };
            self.pass_on(open, chunk.seq, outputs)?;
        }
        let resends = &self.sink_reports.resends;
        for resent in resends.take_queued() {
            let open = &self.sinks[resent.sink];
            let tag = match open.tracking() {
                Some(outbox) => outbox.next_tag(),
                None => self.progress.caused(chunk.seq, [u64::MAX].into_iter())[0],
            };
            self.pass_on(open, chunk.seq, vec![resends.expect(resent, tag)])?;
        }
        Ok(())
    }

    fn pass_on(&self, open: &OpenSink, chunk: u64, outputs: Vec<Output>) -> io::Result<()> {
        open.activity.add_pending(outputs.len());
        open.activity.note_sizes(&outputs);
        match open.tracking() {
            Some(outbox) if !outbox.holds() => outbox.send_now(chunk, outputs, &*open.sink),
            Some(outbox) => {
                self.current.lock().holds |= !outputs.is_empty();
                outbox.hold(chunk, outputs);
                Ok(())
            }
            None => open.sink.send(&outputs),
        }
    }

    /// Returns the output of each row, or `None` where it has become a dead letter.
    fn outputs(
        &self,
        open: &OpenSink,
        OutputRows { node, rows }: &OutputRows,
        sender: &OutputSender,
        chunk: &Chunk,
        origin: &ChunkOrigin,
    ) -> Vec<Option<Output>> {
        let mut causes: Vec<u64> = rows.pos.iter().map(|pos| pos >> phase::BITS).collect();
        if let ChunkOrigin::Messages(_) = origin {
            self.progress.messages(chunk.seq, &mut causes);
        }
        let tags = match open.tracking() {
            // The outbox assigns the tags. No message waits for these outputs.
            Some(_) => vec![0; causes.len()],
            None => self.progress.caused(chunk.seq, causes.iter().copied()),
        };
        let mut retained = vec![0; if self.retention.is_some() { rows.len() } else { 0 }];
        let outputs = sender.content.outputs(rows, tags, |row| {
            let id = self.identity.output_id(sender.writer, chunk.cause_of(rows, row));
            if let Some(retained) = retained.get_mut(row) {
                *retained = id;
            }
            format!("{id:032x}").into()
        });
        if let Some(retention) = &self.retention {
            retention.add_ids(chunk.seq, *node, retained);
        }
        let mut refused = Vec::new();
        let outputs = outputs.into_iter().map(|output| output.map_err(|refusal| refused.push(refusal)).ok()).collect();
        if open.tracking().is_some() {
            // No message waits for these outputs, so dead-letter them directly.
            let undeliverable = &self.sink_reports.undeliverable;
            for refused in &refused {
                undeliverable(&refused.output, &refused.reason, None);
            }
        } else if !refused.is_empty() {
            self.sink_reports.outcomes(&refused.into_iter().map(Outcome::Failed).collect::<Vec<_>>());
        }
        outputs
    }
}
