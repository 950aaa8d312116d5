//! The outbox of an exactly-once sink.
//!
//! ```text
//!   host ──> held ── checkpointed ──> sent ── server ack ──> confirmed ── omitted from a checkpoint ──> forgotten
//! ```
//! A checkpoint contains all unconfirmed outputs up to its chunk. A run that resumes from it delivers them instead of
//! recomputing them.
//!
//! An at-least-once sink also has an outbox if it inherited outputs from an earlier run, or if checkpoints must not wait
//! for it ([`OutboxUse`]). It does not hold back new outputs.
//!
//! Invariants: a held output is sent only after a stored checkpoint contains it. The sink forgets it only when the newest
//! stored checkpoint no longer does. Sequence numbers are never reused. A held output is not sent while the newest stored
//! checkpoint has it as [deferred](Outbox::defer).

use super::sink_outputs::{SinkManifest, SinkOutputs};
use crate::output::delivery::attributes;
use parking_lot::Mutex;
use rarog_connectors::buffer_budget::BufferedBytes;
use rarog_connectors::connector::Sink;
use rarog_connectors::message::Output;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

/// The number and size of unconfirmed outputs at which intake stops. Every checkpoint contains all of them.
const PENDING_LIMIT: usize = 20_000;
const PENDING_LIMIT_BYTES: usize = 16 << 20;
/// The maximum number of sent outputs that are not yet forgotten. A server echoes at most 65 535 and silently drops the
/// rest.
const SENT_LIMIT: usize = 20_000;
/// Marks a tag as an outbox sequence number. No message waits for such outputs.
const OUTBOX_BIT: u64 = 1 << 63;

/// Called when the pending outputs change. The argument is whether sending waits for the next checkpoint.
pub type OutputsChanged = Arc<dyn Fn(bool) + Send + Sync>;

/// What an outbox does with new outputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutboxUse {
    /// They bypass it, and checkpoints wait for their confirmation.
    Bypassed,
    /// They are sent at once, and are part of checkpoints until they are confirmed.
    Tracks,
    /// It tracks them during a deferral, and they bypass it afterwards.
    Defers,
    /// They are held until a stored checkpoint contains them.
    Holds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deferral {
    Never,
    /// Other sinks still deliver earlier outputs.
    Waiting,
    /// They have, but no checkpoint says so yet.
    Ending,
    /// The checkpoint after this chunk is the first that does.
    EndsWith(u64),
    Ended,
}

impl Deferral {
    fn is_active(self) -> bool {
        !matches!(self, Deferral::Never | Deferral::Ended)
    }
}

pub struct Outbox {
    pub usage: OutboxUse,
    /// Whether a topic that is a URL is left out of checkpoints. It may be a secret, and the sink knows it.
    pub hides_urls: bool,
    state: Mutex<OutboxState>,
    /// Held while sending, to keep outputs in order.
    send_lock: Mutex<()>,
    on_change: OutputsChanged,
}

struct OutboxState {
    sink: SinkManifest,
    /// The unconfirmed outputs with their chunks, by sequence number.
    pending: BTreeMap<u64, (u64, Output)>,
    bytes: BufferedBytes,
    /// The first sequence number of this run.
    first_own: u64,
    /// The first sequence number that has not been sent.
    unsent: u64,
    /// The newest chunk with a stored checkpoint.
    stored: u64,
    /// Confirmed since the last checkpoint was begun.
    confirmed: Vec<u64>,
    /// The outputs that each pending checkpoint is the first to omit, by its chunk.
    left_out: BTreeMap<u64, Vec<u64>>,
    /// How many were sent and are not forgotten.
    sent: usize,
    /// A sink that is not connected may have to forget confirmed outputs before it can learn about the others.
    is_connected: bool,
    deferral: Deferral,
}

/// Returns whether a tag was assigned by an outbox.
pub fn is_outbox_tag(tag: u64) -> bool {
    tag & OUTBOX_BIT != 0
}

/// Returns the approximate size of an output in a checkpoint.
fn cost(output: &Output) -> usize {
    output.payload.len() + output.topic.len() + output.rarog_id.len() + 34
}

impl Outbox {
    /// Creates an outbox with the pending outputs that the sink took over from an earlier run.
    pub fn new(usage: OutboxUse, left: SinkOutputs, on_change: OutputsChanged) -> Outbox {
        let SinkOutputs { sink, outputs } = left;
        // Avoid reusing numbers after a fallback to an older checkpoint, because the server may still know later ones.
        let next = sink.next.max(OUTBOX_BIT | now_us());
        let state = OutboxState {
            sink: SinkManifest { next, deferred_from: None, ..sink },
            bytes: BufferedBytes::new(outputs.iter().map(cost).sum()),
            first_own: next,
            unsent: next,
            stored: 0,
            confirmed: Vec::new(),
            left_out: BTreeMap::new(),
            sent: outputs.len(),
            is_connected: false,
            deferral: Deferral::Never,
            pending: outputs.into_iter().map(|output| (output.tag, (0, output))).collect(),
        };
        Outbox { usage, hides_urls: false, state: Mutex::new(state), send_lock: Mutex::default(), on_change }
    }

    /// Sends nothing new until [`Outbox::end_deferral`], beginning with `outputs`, which an earlier run has deferred.
    pub fn defer(&self, outputs: Vec<Output>) {
        self.hold(0, outputs);
        let is_drained = {
            let mut state = self.state.lock();
            state.first_own = state.sink.next;
            state.sink.deferred_from = Some(state.unsent);
            state.deferral = Deferral::Waiting;
            state.sent == 0
        };
        if is_drained {
            (self.on_change)(true);
        }
    }

    /// Lets the next checkpoint release the deferred outputs.
    pub fn end_deferral(&self) {
        let mut state = self.state.lock();
        if state.deferral == Deferral::Waiting {
            state.deferral = Deferral::Ending;
            state.sink.deferred_from = None;
            drop(state);
            (self.on_change)(true);
        }
    }

    /// For [`OutboxUse::Defers`], sends the deferred outputs if they are due, and returns whether it has. They may be
    /// repeated, so they need not wait for a checkpoint. Call it between two chunks.
    pub fn send_deferred(&self, sink: &dyn Sink) -> io::Result<bool> {
        {
            let mut state = self.state.lock();
            if (self.usage, state.deferral) != (OutboxUse::Defers, Deferral::Ending) {
                return Ok(false);
            }
            state.deferral = Deferral::Ended;
        }
        self.send_rest(sink).map(|()| true)
    }

    pub fn is_bypassed(&self) -> bool {
        self.usage == OutboxUse::Bypassed || self.usage == OutboxUse::Defers && !self.is_deferring()
    }

    pub fn is_deferring(&self) -> bool {
        self.state.lock().deferral.is_active()
    }

    /// Returns whether deferred outputs still wait for some of its own.
    pub fn is_draining(&self) -> bool {
        let state = self.state.lock();
        state.sink.deferred_from.is_some_and(|from| state.pending.range(..from).next().is_some())
    }

    pub fn holds(&self) -> bool {
        self.usage == OutboxUse::Holds
    }

    /// Sends the outputs of a chunk without waiting for a checkpoint.
    pub fn send_now(&self, chunk: u64, outputs: Vec<Output>, sink: &dyn Sink) -> io::Result<()> {
        self.hold(chunk, outputs);
        self.send(sink, usize::MAX)
    }

    /// Returns the tag that the next output gets.
    pub fn next_tag(&self) -> u64 {
        self.state.lock().sink.next
    }

    /// Holds the outputs of a chunk, in order.
    pub fn hold(&self, chunk: u64, outputs: Vec<Output>) {
        let mut state = self.state.lock();
        for output in outputs {
            let tag = state.sink.next;
            state.sink.next += 1;
            state.bytes += cost(&output);
            state.pending.insert(tag, (chunk, Output { tag, ..output }));
        }
    }

    fn to_store(&self, output: &Output) -> Output {
        let is_tracked = matches!(self.usage, OutboxUse::Tracks | OutboxUse::Defers);
        let mut stored = if is_tracked { attributes::packed(output) } else { output.clone() };
        if self.hides_urls && ["http://", "https://"].iter().any(|scheme| stored.topic.starts_with(scheme)) {
            stored.topic = "its URL".into();
        }
        stored
    }

    /// Returns the outputs to store in a checkpoint after `chunk`, if any. All outputs of that chunk must be held
    /// already.
    pub fn checkpoint(&self, chunk: u64) -> Option<SinkOutputs> {
        let mut state = self.state.lock();
        let confirmed = std::mem::take(&mut state.confirmed);
        state.left_out.insert(chunk, confirmed);
        if state.deferral == Deferral::Ending && self.usage != OutboxUse::Defers {
            state.deferral = Deferral::EndsWith(chunk);
        }
        let outputs: Vec<Output> = state.pending.values().map(|(_, output)| self.to_store(output)).collect();
        (self.holds() || state.deferral.is_active() || !outputs.is_empty())
            .then(|| SinkOutputs { sink: state.sink.clone(), outputs })
    }

    /// Returns the unconfirmed outputs of the last stored checkpoint, or `None` if there is nothing to pass on.
    pub fn left(&self) -> Option<SinkOutputs> {
        let stored = self.state.lock().stored;
        self.until(stored)
    }

    /// Returns the unconfirmed outputs up to the chunk `last`.
    pub fn until(&self, last: u64) -> Option<SinkOutputs> {
        let state = self.state.lock();
        let left = state.pending.values().filter(|(chunk, _)| *chunk <= last);
        let outputs: Vec<Output> = left.map(|(_, output)| self.to_store(output)).collect();
        (self.usage != OutboxUse::Bypassed || !outputs.is_empty())
            .then(|| SinkOutputs { sink: state.sink.clone(), outputs })
    }

    /// Releases outputs to the sink once the checkpoint after `chunk` is stored.
    pub fn stored(&self, chunk: u64, sink: &dyn Sink) -> io::Result<()> {
        let forgotten: Vec<u64> = {
            let mut state = self.state.lock();
            let later = state.left_out.split_off(&(chunk + 1));
            let forgotten: Vec<u64> = std::mem::replace(&mut state.left_out, later).into_values().flatten().collect();
            state.sent -= forgotten.len();
            state.stored = state.stored.max(chunk);
            if matches!(state.deferral, Deferral::EndsWith(first) if first <= chunk) {
                state.deferral = Deferral::Ended;
            }
            forgotten
        };
        if !forgotten.is_empty() {
            sink.forget(&forgotten);
        }
        self.send(sink, SENT_LIMIT)
    }

    /// Sends all outputs of the stored checkpoint at the end of a run, when no further checkpoint follows.
    pub fn send_rest(&self, sink: &dyn Sink) -> io::Result<()> {
        self.send(sink, usize::MAX)
    }

    fn send(&self, sink: &dyn Sink, limit: usize) -> io::Result<()> {
        let _turn = self.send_lock.lock();
        let outputs: Vec<Output> = {
            let mut state = self.state.lock();
            if state.deferral.is_active() {
                return Ok(());
            }
            let room = limit.saturating_sub(state.sent);
            let last = if self.holds() { state.stored } else { u64::MAX };
            let stored = state.pending.range(state.unsent..).take_while(|(_, (chunk, _))| *chunk <= last);
            let outputs: Vec<Output> = stored.take(room).map(|(_, (_, output))| output.clone()).collect();
            state.unsent = outputs.last().map_or(state.unsent, |last| last.tag + 1);
            state.sent += outputs.len();
            outputs
        };
        if outputs.is_empty() { Ok(()) } else { sink.send(&outputs) }
    }

    /// Removes outputs that are confirmed or dead-lettered.
    pub fn confirmed(&self, tags: Vec<u64>) {
        let is_awaited = {
            let mut state = self.state.lock();
            for tag in &tags {
                let output = state.pending.remove(tag);
                state.bytes -= output.map_or(0, |(_, output)| cost(&output));
            }
            let ends_deferrals = state.deferral != Deferral::Never && tags.iter().any(|tag| *tag < state.first_own);
            state.confirmed.extend(tags);
            ends_deferrals || self.holds() && (state.sent >= SENT_LIMIT || !state.is_connected)
        };
        (self.on_change)(is_awaited);
    }

    /// Records that the sink has connected or lost its connection.
    pub fn connected(&self, is_connected: bool) {
        let has_confirmed = {
            let mut state = self.state.lock();
            state.is_connected = is_connected;
            !state.confirmed.is_empty()
        };
        if self.holds() && has_confirmed && !is_connected {
            (self.on_change)(true);
        }
    }

    /// Returns whether the outbox can accept the outputs of another chunk.
    pub fn has_room(&self) -> bool {
        let state = self.state.lock();
        state.pending.len() < PENDING_LIMIT && state.bytes.has_room(PENDING_LIMIT_BYTES)
    }

    /// Returns whether an output of an earlier run is unconfirmed.
    pub fn has_inherited(&self) -> bool {
        let state = self.state.lock();
        state.pending.range(..state.first_own).next().is_some()
    }

    /// Returns the number of unconfirmed outputs.
    pub fn pending(&self) -> usize {
        self.state.lock().pending.len()
    }
}

/// Returns microseconds since the Unix epoch. On average, an outbox assigns fewer than one number per microsecond.
fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or_default() & !OUTBOX_BIT
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use rarog_connectors::message::SendOptions;

    /// Records the tags that are sent and forgotten.
    #[derive(Default)]
    struct RecordingSink(Mutex<(Vec<u64>, Vec<u64>)>);

    impl RecordingSink {
        /// Takes the tags sent and forgotten since the last call.
        fn take_recorded(&self) -> (Vec<u64>, Vec<u64>) {
            std::mem::take(&mut self.0.lock())
        }
    }

    impl Sink for RecordingSink {
        fn send(&self, outputs: &[Output]) -> io::Result<()> {
            self.0.lock().0.extend(outputs.iter().map(|output| output.tag));
            Ok(())
        }

        fn forget(&self, tags: &[u64]) {
            self.0.lock().1.extend(tags);
        }
    }

    fn outputs(count: usize) -> Vec<Output> {
        let topic = "t".into();
        let rarog_id = "id".into();
        let payload = Bytes::new();
        vec![Output { topic, payload, rarog_id, options: SendOptions::default(), tag: 0, metadata: None }; count]
    }

    fn outbox(holds: bool, left: SinkOutputs) -> Outbox {
        Outbox::new(if holds { OutboxUse::Holds } else { OutboxUse::Bypassed }, left, Arc::new(|_| {}))
    }

    fn tags(outputs: Option<SinkOutputs>) -> Vec<u64> {
        outputs.expect("it has something").outputs.into_iter().map(|output| output.tag).collect()
    }

    #[test]
    fn send_and_forget_wait_for_checkpoints() {
        let outbox = outbox(true, SinkOutputs::default());
        let sink = RecordingSink::default();
        outbox.hold(3, outputs(2));
        outbox.hold(4, outputs(1));
        let first = tags(outbox.checkpoint(4));
        outbox.hold(5, outputs(1));
        assert!(sink.take_recorded().0.is_empty() && first.is_sorted() && first.iter().all(|tag| is_outbox_tag(*tag)));
        outbox.stored(4, &sink).expect("the sink accepts all outputs");
        assert_eq!(sink.take_recorded(), (first.clone(), vec![]));
        outbox.confirmed(vec![first[1]]);
        assert_eq!(
            tags(outbox.left()),
            [first[0], first[2]],
            "no checkpoint has the last one, whose input is replayed"
        );
        let second = tags(outbox.checkpoint(6));
        assert_eq!(second, [first[0], first[2], first[2] + 1]);
        outbox.confirmed(vec![first[0]]);
        outbox.stored(6, &sink).expect("the sink accepts all outputs");
        assert_eq!(sink.take_recorded(), (vec![second[2]], vec![first[1]]), "the other one is in the checkpoint");
        // The next checkpoint supersedes one that was never stored.
        assert_eq!(tags(outbox.checkpoint(7)), second[1..]);
        outbox.confirmed(second[1..].to_vec());
        assert_eq!(tags(outbox.checkpoint(8)), [0; 0]);
        outbox.stored(8, &sink).expect("the sink accepts all outputs");
        assert_eq!((sink.take_recorded().1, outbox.pending()), ([&first[..1], &second[1..]].concat(), 0));
    }

    #[test]
    fn sent_outputs_are_bounded() {
        let outbox = outbox(true, SinkOutputs::default());
        let sink = RecordingSink::default();
        outbox.hold(1, outputs(SENT_LIMIT + 5));
        assert!(!outbox.has_room());
        outbox.checkpoint(1);
        outbox.stored(1, &sink).expect("the sink accepts all outputs");
        let (sent, _) = sink.take_recorded();
        assert_eq!(sent.len(), SENT_LIMIT);
        outbox.confirmed(sent[..3].to_vec());
        outbox.stored(1, &sink).expect("the sink accepts all outputs");
        assert_eq!(sink.take_recorded(), (vec![], vec![]), "a checkpoint has them still");
        outbox.checkpoint(2);
        outbox.stored(2, &sink).expect("the sink accepts all outputs");
        assert_eq!((sink.take_recorded().0.len(), outbox.has_room()), (3, false));
        outbox.send_rest(&sink).expect("the sink accepts all outputs");
        assert_eq!(sink.take_recorded().0.len(), 2);
    }

    #[test]
    fn deferred_outputs_wait_for_a_checkpoint_that_no_longer_defers_them() {
        let left = SinkOutputs { sink: SinkManifest::default(), outputs: outputs(1) };
        let outbox = Outbox::new(OutboxUse::Tracks, left, Arc::new(|_| {}));
        let sink = RecordingSink::default();
        outbox.defer(outputs(1));
        outbox.send_now(1, outputs(1), &sink).expect("the sink accepts all outputs");
        assert!(outbox.is_draining());
        assert_eq!(outbox.checkpoint(1).map(|of| (of.undeferred(), of.outputs.len())), Some((1, 3)));
        outbox.confirmed(vec![0]);
        assert!(!outbox.is_draining() && outbox.has_inherited());
        outbox.end_deferral();
        let released = outbox.checkpoint(2);
        assert_eq!(released.as_ref().map(SinkOutputs::undeferred), Some(2));
        outbox.stored(1, &sink).expect("the sink accepts all outputs");
        outbox.send_rest(&sink).expect("the sink accepts all outputs");
        assert_eq!(sink.take_recorded().0, [0; 0]);
        outbox.stored(2, &sink).expect("the sink accepts all outputs");
        assert_eq!(sink.take_recorded().0, tags(released));
    }

    #[test]
    fn inherited_outputs_persist_until_confirmed() {
        let sink = SinkManifest { next: u64::MAX - 9, ..SinkManifest::default() };
        let left = || SinkOutputs { sink: sink.clone(), outputs: outputs(1) };
        let once = outbox(true, left());
        let plain = outbox(false, left());
        once.hold(1, outputs(1));
        assert_eq!(tags(once.checkpoint(1)), [0, u64::MAX - 9], "numbering continues");
        assert_eq!(tags(plain.checkpoint(1)), [0]);
        plain.confirmed(vec![0]);
        assert_eq!(plain.checkpoint(2), None);
    }
}
