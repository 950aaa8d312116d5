//! Tells the clocks what each source knows about the link to its server.

use super::clocks::{LinkNeed, Queueing};
use super::peers::CheckpointNeed;
use super::{IntakeState, LiveIntake};
use crate::source::{ChunkBody, MessageBatch};
use crate::support::clock::format_age;
use rarog_connectors::connector::{Backlog, MessageSource};
use rarog_connectors::message::Message;
use std::time::{Duration, Instant};

impl LiveIntake {
    /// Called before each poll of an endpoint. Returns for how long its link has stalled, if that begins a backlog.
    pub(super) fn poll_link(
        &self,
        state: &mut IntakeState,
        inlet: usize,
        source: &dyn MessageSource,
        now: Instant,
    ) -> Duration {
        let mut stalled = Duration::ZERO;
        if let Some(pings) = source.pings() {
            let is_answered = pings.is_answered();
            let need = self.clocks.lock().listen(inlet, is_answered, now);
            match need {
                LinkNeed::Nothing => {}
                LinkNeed::Ping => pings.ping(),
                LinkNeed::Backlog(silence) => {
                    stalled = silence;
                    pings.begin_backlog();
                }
            }
        } else if let Some(partitions) = source.partitioned() {
            let confirmed = partitions.confirmed();
            self.clocks.lock().confirmed(inlet, confirmed, now);
        } else if source.backlog() == Backlog::Unknown {
            self.clocks.lock().note_unasked_poll(inlet, now);
        }
        self.end_interruption(state, inlet, source, now);
        state.owes_chunk |= self.clocks.lock().take_senders_back(inlet, now);
        let need = self.clocks.lock().take_unsaved_link(inlet, now);
        state.dirty |= need != CheckpointNeed::None;
        if let (CheckpointNeed::Urgent, Some(checkpoints)) = (need, &self.parts.checkpoints) {
            checkpoints.hurry();
        }
        stalled
    }

    fn end_interruption(&self, state: &mut IntakeState, inlet: usize, source: &dyn MessageSource, now: Instant) {
        if !self.clocks.lock().is_back(inlet) {
            return;
        }
        let queueing = if source.has_missed_messages() { Queueing::Drops } else { Queueing::Queues };
        let Some(awaited) = self.clocks.lock().end_interruption(inlet, queueing, now) else { return };
        state.owes_chunk = true;
        (self.parts.log)(&format!(
            "connector {}: reachable again; windows and deadlines wait {} for its senders to return",
            self.parts.connectors[inlet],
            format_age(awaited.as_nanos() as i64, 0)
        ));
    }

    /// Notes whether the server would have queued the latest message of each source.
    pub(super) fn note_queueing(&self, state: &IntakeState, inlet: usize, body: &ChunkBody) {
        let ChunkBody::Messages(MessageBatch { messages, sources, mixed, .. }) = body else { return };
        // The senders to a listener retry.
        if state.sources[inlet].messages().is_none_or(|source| source.listens_on().is_some()) {
            return;
        }
        for source in mixed.as_ref().map_or(&**sources, |mixed| &mixed.sources) {
            let is_own = |index: usize| mixed.as_ref().is_none_or(|mixed| mixed.of_messages[index] == *source);
            let latest = messages.iter().enumerate().rfind(|(index, message)| is_own(*index) && !message.is_snapshot);
            if let Some((_, Message { position, place, .. })) = latest {
                let is_queued = position.is_some() || place.is_some();
                self.clocks.lock().set_queueing(*source, if is_queued { Queueing::Queues } else { Queueing::Drops });
            }
        }
    }
}
