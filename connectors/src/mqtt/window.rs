//! The ordered list of unconfirmed outputs of a sink.
//!
//! ```text
//!   base                         cursor
//!    │ confirmed │ requested ... │ waiting ...      tickets rise by one; index = ticket - base
//! ```
//!
//! A slot is removed from the front once it is confirmed or has failed. A new connection resends all others, in order
//! and with the same ids. An output that makes the broker disconnect eventually fails too (see `closes.rs`).
//!
//! Pure: no I/O; time is an argument. Invariant: the list holds every output that was taken and
//! neither confirmed nor reported as failed.

use crate::buffer_budget::BufferedBytes;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::MAX_PACKET_BYTES;
use super::closes::{CloseWatch, InFlightRange};
use crate::message::{ID_PROPERTY, Outcome, Output, RefusedOutput, Ticket};

/// How long an output that the broker refused waits before it is published again.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The longest pause while the broker reports an exceeded quota.
const QUOTA_DELAY_LIMIT: Duration = Duration::from_secs(3);
/// The per-slot overhead counted against the byte limit.
const SLOT_OVERHEAD_BYTES: usize = 256;
/// The maximum PUBLISH overhead: header, lengths, packet id and property key.
const PACKET_OVERHEAD_BYTES: usize = 32 + ID_PROPERTY.len();

impl Output {
    fn cost(&self) -> usize {
        self.payload.len() + self.topic.len() + self.rarog_id.len() + SLOT_OVERHEAD_BYTES
    }

    /// An upper bound of the packet's size.
    fn packet_bytes(&self) -> usize {
        self.payload.len() + self.topic.len() + self.rarog_id.len() + PACKET_OVERHEAD_BYTES
    }

    fn check(&self) -> Result<(), SendError> {
        let topic = &*self.topic;
        if topic.is_empty() || topic.contains(['+', '#', '\0']) || topic.len() > 65_535 {
            return Err(SendError::InvalidTopic(topic.chars().take(80).collect()));
        }
        if self.packet_bytes() > MAX_PACKET_BYTES as usize {
            return Err(SendError::TooLarge { bytes: self.payload.len() });
        }
        Ok(())
    }
}

/// Why a sink did not accept an output.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The list of unconfirmed outputs is full.
    #[error("the list of unconfirmed outputs is full; wait for the broker to confirm some")]
    Full,
    /// The topic cannot be published to.
    #[error("topic `{0}` cannot be published to: it must be non-empty, without `+`, `#`, NUL")]
    InvalidTopic(String),
    /// The output exceeds the maximum packet size.
    #[error("message of {bytes} bytes is over the packet limit of {MAX_PACKET_BYTES} bytes")]
    TooLarge {
        /// Size of the payload.
        bytes: usize,
    },
    /// The sink was closed.
    #[error("the sink is closed")]
    Closed,
    /// The sink has failed permanently.
    #[error("the sink has ended: {0}")]
    Ended(#[from] super::MqttError),
}

/// A connection was closed before any output was sent over it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NothingSent;

/// The output that the broker's latest PUBACK rejected.
#[derive(Debug)]
struct LastRefusal {
    ticket: u64,
    topic: Arc<str>,
    bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutputState {
    Waiting,
    Requested,
    /// Confirmed or reported as failed.
    Finished,
}

#[derive(Debug)]
struct WindowEntry {
    output: Option<Output>,
    state: OutputState,
    refusals: u32,
    /// Whether this or an earlier process passed the output to a client.
    maybe_sent: bool,
}

#[derive(Debug)]
pub(crate) struct OutputWindow {
    slots: VecDeque<WindowEntry>,
    base: u64,
    cursor: u64,
    bytes: BufferedBytes,
    retries: VecDeque<(Instant, u64)>,
    /// The tickets passed to the client but not yet written. Write events arrive in the same order.
    requested: VecDeque<u64>,
    in_flight: HashMap<u16, u64>,
    /// The broker's Maximum Packet Size.
    packet_limit: usize,
    limit: usize,
    limit_bytes: usize,
    attempts: u32,
    closes: CloseWatch,
    /// Whether anything was sent on this connection.
    has_sent: bool,
    last_refusal: Option<LastRefusal>,
    /// The end of the last pause for the broker's quota.
    paused_until: Option<Instant>,
    /// The length of that pause, or zero if an output has been confirmed since.
    quota_delay: Duration,
}

impl OutputWindow {
    pub(crate) fn new(limit: usize, limit_bytes: usize, attempts: u32) -> Self {
        Self {
            slots: VecDeque::new(),
            base: 1,
            cursor: 1,
            bytes: BufferedBytes::default(),
            retries: VecDeque::new(),
            requested: VecDeque::new(),
            in_flight: HashMap::new(),
            packet_limit: MAX_PACKET_BYTES as usize,
            limit: limit.max(1),
            limit_bytes,
            attempts: attempts.max(1),
            closes: CloseWatch::new(attempts),
            has_sent: false,
            last_refusal: None,
            paused_until: None,
            quota_delay: Duration::ZERO,
        }
    }

    /// How many outputs the list holds.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.slots.len()
    }

    /// The tickets of all unconfirmed outputs.
    pub(crate) fn unconfirmed(&self) -> Vec<Ticket> {
        let open = self.slots.iter().zip(self.base..);
        open.filter(|(slot, _)| slot.state != OutputState::Finished).map(|(_, t)| Ticket(t)).collect()
    }

    /// Returns whether the window is below its limits.
    pub(crate) fn has_room(&self) -> bool {
        self.slots.len() < self.limit && self.bytes.has_room(self.limit_bytes)
    }

    /// Appends an output if there is room. An empty window accepts an output of any size.
    pub(crate) fn push(&mut self, output: &Output) -> Result<Ticket, SendError> {
        output.check()?;
        let full = self.slots.len() >= self.limit || self.bytes.get() + output.cost() > self.limit_bytes;
        if full && !self.slots.is_empty() {
            return Err(SendError::Full);
        }
        self.force_push(output)
    }

    /// Appends an output, ignoring the limits.
    pub(crate) fn force_push(&mut self, output: &Output) -> Result<Ticket, SendError> {
        output.check()?;
        Ok(self.append(output.clone(), false))
    }

    /// Takes over an output of an earlier process, which may have sent it.
    pub(crate) fn take_over(&mut self, output: Output, maybe_sent: bool) {
        self.append(output, maybe_sent);
    }

    fn append(&mut self, output: Output, maybe_sent: bool) -> Ticket {
        self.bytes += output.cost();
        let ticket = self.base + self.slots.len() as u64;
        let output = Some(output);
        let state = OutputState::Waiting;
        self.slots.push_back(WindowEntry { output, state, refusals: 0, maybe_sent });
        Ticket(ticket)
    }

    /// The unconfirmed outputs, in order.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &Output> {
        self.slots.iter().filter_map(|slot| slot.output.as_ref())
    }

    /// Unconfirmed outputs that may have been sent before.
    pub(crate) fn maybe_sent(&self) -> usize {
        self.slots.iter().filter(|slot| slot.maybe_sent && slot.output.is_some()).count()
    }

    /// Confirms the outputs that the broker is known to have, without a PUBACK.
    pub(crate) fn confirm_present(&mut self, is_present: impl Fn(&Output) -> bool) -> Vec<Outcome> {
        let is_there = |slot: &WindowEntry| slot.output.as_ref().is_some_and(&is_present);
        let slots = self.slots.iter().zip(self.base..).filter(|(slot, _)| is_there(slot));
        let tickets: Vec<u64> = slots.map(|(_, ticket)| ticket).collect();
        tickets.into_iter().filter_map(|ticket| self.confirm(ticket)).collect()
    }

    /// Requeues all unconfirmed outputs for a new connection.
    pub(crate) fn restart(&mut self, packet_limit: Option<u32>, now: Instant) {
        self.closes.connected(now);
        (self.has_sent, self.last_refusal) = (false, None);
        self.requested.clear();
        self.in_flight.clear();
        self.retries.clear();
        self.cursor = self.base;
        self.packet_limit = packet_limit.unwrap_or(MAX_PACKET_BYTES) as usize;
        for slot in self.slots.iter_mut().filter(|slot| slot.state == OutputState::Requested) {
            slot.state = OutputState::Waiting;
        }
    }

    /// Records that the broker closed the connection. Returns a failure if an output is identified as the cause.
    pub(crate) fn closed(&mut self, why: &str, now: Instant) -> Result<Option<Outcome>, NothingSent> {
        // Some brokers reject an output and then also disconnect.
        if let Some(LastRefusal { ticket, topic, bytes }) = self.last_refusal.take()
            && self.slot(ticket).is_none_or(|slot| slot.state == OutputState::Finished)
        {
            self.closes.remember(topic, bytes, now);
        }
        let tickets = || self.requested.iter().chain(self.in_flight.values()).copied();
        let in_flight = tickets().min().zip(tickets().max()).map(|(oldest, newest)| InFlightRange { oldest, newest });
        let is_cause = self.closes.closed(in_flight);
        let Some(InFlightRange { oldest: ticket, .. }) = in_flight else {
            return if self.has_sent { Ok(None) } else { Err(NothingSent) };
        };
        if !is_cause {
            return Ok(None);
        }
        let Some(output) = self.finish(ticket) else { return Ok(None) };
        self.closes.remember(output.topic.clone(), output.packet_bytes(), now);
        let reason = format!("{why}, each time this output was sent: it may forbid the topic or the size; see its log");
        Ok(Some(Outcome::Failed(Box::new(RefusedOutput { ticket: Ticket(ticket), output, reason }))))
    }

    /// Records a connection failure that no output caused.
    pub(crate) fn clear_suspects(&mut self) {
        self.closes.reset();
    }

    /// Returns the next output to publish, or an error if the broker cannot accept it.
    pub(crate) fn next(&mut self, now: Instant) -> Option<Result<Output, RefusedOutput>> {
        let in_flight = self.requested.len() + self.in_flight.len();
        if !self.closes.has_room(in_flight) || self.quiet_until(now).is_some() {
            return None;
        }
        let ticket = self.next_ticket(now)?;
        let packet_limit = self.packet_limit;
        let slot = self.slots.get_mut((ticket - self.base) as usize).expect("next_ticket gives tickets of the list");
        let output = slot.output.clone().expect("only finished slots have no output");
        let reason = if output.packet_bytes() > packet_limit {
            Some(format!("the broker accepts packets of at most {packet_limit} bytes"))
        } else if self.closes.is_refused(&output.topic, output.packet_bytes(), now) {
            Some("not sent: a similar output made the broker close the connection within the last minute".to_owned())
        } else {
            None
        };
        if let Some(reason) = reason {
            self.finish(ticket);
            return Some(Err(RefusedOutput { ticket: Ticket(ticket), output, reason }));
        }
        self.has_sent = true;
        (slot.state, slot.maybe_sent) = (OutputState::Requested, true);
        self.requested.push_back(ticket);
        Some(Ok(output))
    }

    /// Returns when the current pause or retry delay ends, if any.
    pub(crate) fn next_due(&self, now: Instant) -> Option<Instant> {
        self.quiet_until(now).or_else(|| self.retries.front().map(|(due, _)| *due).filter(|due| *due > now))
    }

    fn quiet_until(&self, now: Instant) -> Option<Instant> {
        self.closes.quiet_until(now).max(self.paused_until.filter(|until| *until > now))
    }

    /// Handles a PUBACK that reports an exceeded quota: pauses, and then sends the output again.
    pub(crate) fn back_off(&mut self, pkid: u16, now: Instant) {
        let Some(ticket) = self.in_flight.remove(&pkid) else { return };
        if let Some(slot) = self.slot(ticket).filter(|slot| slot.state == OutputState::Requested) {
            slot.state = OutputState::Waiting;
            self.retries.push_back((now, ticket));
        }
        if self.paused_until.is_none_or(|until| until <= now) {
            self.quota_delay = (self.quota_delay * 2).clamp(RETRY_DELAY, QUOTA_DELAY_LIMIT);
            self.paused_until = Some(now + self.quota_delay);
        }
    }

    /// Returns whether the search for a poison output limits the outputs in flight.
    pub(crate) fn is_limited(&self) -> bool {
        self.closes.is_limited()
    }

    /// Records that the oldest requested output was written with this packet id (0 for QoS 0).
    pub(crate) fn written(&mut self, pkid: u16) -> Option<Outcome> {
        let ticket = self.requested.pop_front()?;
        if pkid == 0 {
            return self.confirm(ticket);
        }
        self.in_flight.insert(pkid, ticket);
        None
    }

    /// Handles a PUBACK. `refusal` is the reason if it is negative.
    pub(crate) fn handle_puback(&mut self, pkid: u16, refusal: Option<String>, now: Instant) -> Option<Outcome> {
        let ticket = self.in_flight.remove(&pkid)?;
        self.last_refusal = None;
        let Some(reason) = refusal else {
            self.quota_delay = Duration::ZERO;
            return self.confirm(ticket);
        };
        let attempts = self.attempts;
        let slot = self.slots.get_mut((ticket - self.base) as usize).expect("outputs in flight are in the list");
        self.last_refusal = slot.output.as_ref().map(|output| LastRefusal {
            ticket,
            topic: output.topic.clone(),
            bytes: output.packet_bytes(),
        });
        slot.refusals += 1;
        if slot.refusals < attempts {
            slot.state = OutputState::Waiting;
            self.retries.push_back((now + RETRY_DELAY, ticket));
            return None;
        }
        let output = self.finish(ticket)?;
        Some(Outcome::Failed(Box::new(RefusedOutput { ticket: Ticket(ticket), output, reason })))
    }

    fn next_ticket(&mut self, now: Instant) -> Option<u64> {
        if let Some((due, ticket)) = self.retries.front().copied()
            && due <= now
        {
            self.retries.pop_front();
            return Some(ticket);
        }
        while self.cursor < self.base + self.slots.len() as u64 {
            let ticket = self.cursor;
            self.cursor += 1;
            if self.slot(ticket).is_some_and(|slot| slot.state == OutputState::Waiting) {
                return Some(ticket);
            }
        }
        None
    }

    fn slot(&mut self, ticket: u64) -> Option<&mut WindowEntry> {
        self.slots.get_mut(ticket.checked_sub(self.base)? as usize)
    }

    fn confirm(&mut self, ticket: u64) -> Option<Outcome> {
        let tag = self.finish(ticket)?.tag;
        Some(Outcome::Confirmed { ticket: Ticket(ticket), tag })
    }

    /// Takes the output out of its slot, and finished slots off the front.
    fn finish(&mut self, ticket: u64) -> Option<Output> {
        let slot = self.slot(ticket)?;
        slot.state = OutputState::Finished;
        let output = slot.output.take();
        self.closes.finished(ticket);
        self.bytes -= output.as_ref().map_or(0, Output::cost);
        while self.slots.front().is_some_and(|slot| slot.state == OutputState::Finished) {
            self.slots.pop_front();
            self.base += 1;
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::SendOptions;
    use bytes::Bytes;

    fn output(text: &str) -> Output {
        Output {
            topic: "t".into(),
            payload: Bytes::copy_from_slice(text.as_bytes()),
            rarog_id: text.into(),
            options: SendOptions::default(),
            tag: 7,
            metadata: None,
        }
    }

    fn confirmed(ticket: u64) -> Option<Outcome> {
        Some(Outcome::Confirmed { ticket: Ticket(ticket), tag: 7 })
    }

    fn window(texts: &[&str]) -> OutputWindow {
        let mut window = OutputWindow::new(10, 1 << 20, 2);
        for text in texts {
            window.push(&output(text)).expect("there is room");
        }
        window
    }

    fn ids(window: &mut OutputWindow, now: Instant) -> Vec<String> {
        std::iter::from_fn(|| window.next(now)).map(|o| o.expect("fits").rarog_id.to_string()).collect()
    }

    #[test]
    fn resends_unconfirmed_outputs_in_order() {
        let mut window = window(&["a", "b", "c"]);
        let now = Instant::now();
        assert_eq!(ids(&mut window, now), ["a", "b", "c"]);
        for pkid in 1..=3 {
            assert_eq!(window.written(pkid), None);
        }
        assert_eq!(window.handle_puback(2, None, now), confirmed(2));
        window.push(&output("d")).expect("there is room");
        window.restart(None, now);
        assert_eq!(window.handle_puback(1, None, now), None, "stale PUBACK");
        assert_eq!(ids(&mut window, now), ["a", "c", "d"]);
        assert_eq!(window.unconfirmed(), [Ticket(1), Ticket(3), Ticket(4)]);
    }

    #[test]
    fn rejected_output_fails_after_retries() {
        let mut window = window(&["a"]);
        let now = Instant::now();
        assert_eq!(ids(&mut window, now), ["a"]);
        window.written(1);
        assert_eq!(window.handle_puback(1, Some("no".into()), now), None);
        assert!(window.next(now).is_none());
        let later = window.next_due(now).expect("a retry is planned");
        assert_eq!(ids(&mut window, later), ["a"]);
        window.written(2);
        let Some(Outcome::Failed(failure)) = window.handle_puback(2, Some("no".into()), later) else {
            panic!("it fails");
        };
        assert_eq!((failure.ticket, failure.output), (Ticket(1), output("a")));
        assert_eq!((window.len(), window.bytes.get()), (0, 0));
    }

    #[test]
    fn bounded_by_count_and_bytes() {
        let mut window = OutputWindow::new(2, 1000, 1);
        assert!(window.push(&output(&"x".repeat(2000))).is_ok(), "an empty list takes one");
        assert_eq!(window.push(&output("y")), Err(SendError::Full));
        let mut window = self::window(&["a"; 10]);
        assert_eq!(window.push(&output("y")), Err(SendError::Full));
        let now = Instant::now();
        ids(&mut window, now);
        window.written(0);
        assert!(window.push(&output("y")).is_ok());
    }

    #[test]
    fn invalid_outputs_are_rejected() {
        let mut window = window(&[]);
        for topic in ["", "a/+", "#", "a\0b"] {
            let bad = Output { topic: topic.into(), ..output("a") };
            assert!(matches!(window.push(&bad), Err(SendError::InvalidTopic(_))), "{topic}");
        }
        let huge = Output { payload: vec![0; MAX_PACKET_BYTES as usize].into(), ..output("a") };
        assert!(matches!(window.push(&huge), Err(SendError::TooLarge { .. })));
    }

    #[test]
    fn oversized_output_fails_unsent() {
        let mut window = window(&["a", &"b".repeat(500), "c"]);
        let now = Instant::now();
        window.restart(Some(200), now);
        assert!(matches!(window.next(now), Some(Ok(_))));
        assert!(matches!(window.next(now), Some(Err(RefusedOutput { ticket: Ticket(2), .. }))));
        assert!(matches!(window.next(now), Some(Ok(_))));
        window.written(1);
        window.written(2);
        assert_eq!(window.handle_puback(2, None, now), confirmed(3));
    }
}
