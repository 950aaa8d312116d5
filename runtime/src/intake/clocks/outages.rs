//! Decides which interruptions of a link are outages, and how long they last (ADR 57).
//!
//! A restart with a server that has queued everything is none.

use super::source::SourceClock;
use super::{SourceClocks, TRANSIT, elapsed, nanos};
use crate::intake::peers::CheckpointNeed;
use crate::intake::ticker::MAX_INTERVAL;
use crate::wiring::SourceRoute;
use rarog_connectors::connector::ConnectionState;
use rarog_dataflow::batch::outage::{Loss, Outage};
use rarog_dataflow::state::time::{FOREVER, NEVER};
use rarog_plan::plan::Plan;
use std::time::{Duration, Instant};

/// A shorter interruption, as for a change of leader, has not cut senders off.
const MIN_UNREACHABLE: Duration = Duration::from_secs(1);
/// Senders back off between attempts, so they get as long to return as the server was unreachable, up to this.
const MAX_RETURN: Duration = Duration::from_mins(5);
/// A checkpoint marks the start of an outage after a crash. It lags by at most `1 / SAVED_LAG` of a source's silence.
const SAVED_LAG: u32 = 32;

/// What the server does with messages while it has no connection to this source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queueing {
    Queues,
    /// As with QoS 0.
    Drops,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InterruptionKind {
    /// The connection stands, but the server has not answered since then.
    Stall(Instant),
    Disconnection,
}

#[derive(Clone, Copy, Debug)]
struct Interruption {
    kind: InterruptionKind,
    /// The wall-clock time at which the server was last heard, in ns; [`NEVER`] in a first run.
    start: i64,
    /// The wall-clock time at which the server was found to be unreachable, in ns.
    noticed: Option<i64>,
}

/// The link of one source to its server.
#[derive(Debug)]
pub struct Link {
    /// What `on_disconnect:` says.
    declared: Option<Loss>,
    /// According to the latest message.
    pub queueing: Queueing,
    interruption: Option<Interruption>,
    latest: Option<Outage>,
    /// When a checkpoint was last asked for.
    saved: Instant,
    /// The start of the interruption at that time.
    saved_outage: Option<i64>,
}

impl Interruption {
    /// Returns for how long senders are awaited, if it ends at this wall-clock time.
    fn return_time(&self, wall: i64) -> Option<Duration> {
        let noticed = self.noticed.filter(|noticed| elapsed(*noticed, wall) >= MIN_UNREACHABLE)?;
        Some(elapsed(if self.start == NEVER { noticed } else { self.start }, wall).min(MAX_RETURN))
    }
}

impl Link {
    /// Returns the outage that its interruption is, at the wall-clock time `wall`.
    fn outage(&self, source: u32, queueing: Queueing, wall: i64, end: i64) -> Option<Outage> {
        let interruption = self.interruption?;
        let loss = match (interruption.kind, self.declared) {
            (InterruptionKind::Stall(_), _) => Loss::None,
            (_, Some(declared)) => declared,
            _ if interruption.start != NEVER && queueing == Queueing::Drops => Loss::Inferred,
            _ => Loss::None,
        };
        let senders_back = interruption.return_time(wall).map(|time| end.saturating_add(nanos(time)));
        let earlier = self.latest.and_then(|latest| latest.senders_back);
        (loss != Loss::None || senders_back.is_some()).then(|| Outage {
            source,
            start: interruption.start,
            end,
            senders_back: senders_back.max(earlier),
            loss,
        })
    }

    pub fn report(&self, source: u32, wall: i64) -> Option<Outage> {
        self.outage(source, self.queueing, wall, FOREVER).or(self.latest)
    }

    /// Returns the outage that a restart has to continue.
    pub fn unfinished(&self, source: u32, wall: i64) -> Option<Outage> {
        self.report(source, wall).filter(|outage| Some(wall) < outage.senders_back)
    }

    pub fn awaits_senders(&self, wall: i64) -> bool {
        self.latest.is_some_and(|outage| Some(wall) < outage.senders_back)
    }

    fn can_lose(&self) -> bool {
        self.declared.map_or(self.queueing == Queueing::Drops, |loss| loss != Loss::None)
    }
}

impl SourceClocks {
    /// Gives each live source a link, which has been interrupted since the checkpoint that was written at this time.
    pub fn watch_links(&mut self, plan: &Plan, routes: &[Vec<SourceRoute>], checkpointed_at: Option<i64>) {
        for route in routes.iter().flatten().filter(|route| !route.is_history && self.by_event_time) {
            let is_gap = route.subscriptions.iter().map(|of| plan.subscriptions[*of as usize].disconnect_is_gap).max();
            self.sources[route.source as usize].link = Some(Link {
                declared: is_gap.flatten().map(|is_gap| if is_gap { Loss::Declared } else { Loss::None }),
                queueing: Queueing::Queues,
                interruption: Some(Interruption {
                    kind: InterruptionKind::Disconnection,
                    start: checkpointed_at.unwrap_or(NEVER),
                    noticed: None,
                }),
                latest: None,
                saved: self.last_chunk,
                saved_outage: None,
            });
        }
    }

    pub fn set_queueing(&mut self, source: u32, queueing: Queueing) {
        if let Some(link) = self.sources.get_mut(source as usize).and_then(|source| source.link.as_mut()) {
            link.queueing = queueing;
        }
    }

    /// Notes that a source is not connected.
    pub(super) fn disconnect(&mut self, source: usize, state: &ConnectionState, now: Instant) {
        let Some(endpoint) = self.sources[source].endpoint.map(|endpoint| &self.endpoints[endpoint]) else { return };
        // A server that is not asked for answers may just have had nothing to send.
        let unnoticed = if endpoint.is_asked() { None } else { now.checked_sub(self.sources[source].idle_after) };
        let start = self.wall(endpoint.heard.max(endpoint.last_delivery).max(unnoticed.unwrap_or(endpoint.heard)));
        let wall = self.wall(now);
        let Some(link) = &mut self.sources[source].link else { return };
        let kind = InterruptionKind::Disconnection;
        let interruption = link.interruption.get_or_insert(Interruption { kind, start, noticed: None });
        interruption.kind = kind;
        if let ConnectionState::Disconnected(_) = state {
            interruption.noticed.get_or_insert(wall);
        }
    }

    /// Notes that the server of an endpoint has stopped answering.
    pub(super) fn stall(&mut self, endpoint: usize) {
        let heard = self.endpoints[endpoint].heard;
        let start = self.wall(heard);
        let stall = Interruption { kind: InterruptionKind::Stall(heard), start, noticed: Some(start) };
        for source in &self.endpoints[endpoint].sources {
            if let Some(link) = &mut self.sources[*source].link {
                link.interruption.get_or_insert(stall);
            }
        }
    }

    /// Continues the [unfinished](Link::unfinished) outage of an earlier run.
    pub(super) fn resume_outage(&mut self, source: usize, outage: Outage, wall: i64) {
        let SourceClock { link: Some(link), endpoint: Some(endpoint), .. } = &mut self.sources[source] else { return };
        if let (Some(interruption), FOREVER) = (&mut link.interruption, outage.end) {
            interruption.start = outage.start;
            interruption.noticed = Some(wall - nanos(MIN_UNREACHABLE));
        } else if let Some(back) = outage.senders_back {
            link.latest = Some(Outage { source: source as u32, ..outage });
            self.endpoints[*endpoint].senders_back = Some(self.last_chunk + elapsed(wall, back));
        }
    }

    /// Returns whether a source of an endpoint is interrupted, although its server is there.
    pub fn is_back(&self, endpoint: usize) -> bool {
        let endpoint = &self.endpoints[endpoint];
        endpoint.sources.iter().map(|source| &self.sources[*source]).any(|source| {
            match source.link.as_ref().and_then(|link| link.interruption) {
                Some(Interruption { kind: InterruptionKind::Stall(heard), .. }) => {
                    endpoint.heard.max(endpoint.last_delivery) > heard
                }
                Some(_) => source.connection.up_since().is_some(),
                None => false,
            }
        })
    }

    /// Ends the interruption of an endpoint that [is back](Self::is_back). `queueing` is that of its session. Returns
    /// for how long its senders are awaited.
    pub fn end_interruption(&mut self, endpoint: usize, queueing: Queueing, now: Instant) -> Option<Duration> {
        let mut awaited = None;
        for index in self.endpoints[endpoint].sources.clone() {
            let source = &self.sources[index];
            let Some((link, interruption)) = source.link.as_ref().and_then(|link| Some((link, link.interruption?)))
            else {
                continue;
            };
            let back = self.wall(match interruption.kind {
                InterruptionKind::Stall(_) => now,
                InterruptionKind::Disconnection => source.connection.up_since().unwrap_or(now),
            });
            let queueing = if queueing == Queueing::Drops { queueing } else { link.queueing };
            let latest = link.outage(index as u32, queueing, back, back).or(link.latest);
            awaited = interruption.return_time(back);
            if let Some(link) = &mut self.sources[index].link {
                link.latest = latest;
                link.interruption = None;
            }
        }
        let endpoint = &mut self.endpoints[endpoint];
        endpoint.heard = now;
        endpoint.senders_back = endpoint.senders_back.max(awaited.map(|time| now + time));
        awaited
    }

    /// Called before each poll of an endpoint whose server cannot be asked for its backlog. If this process has been frozen,
    /// the messages that have waited for it get a moment to arrive.
    pub fn note_unasked_poll(&mut self, endpoint: usize, now: Instant) {
        let endpoint = &mut self.endpoints[endpoint];
        let is_watched = endpoint.sources.iter().any(|source| self.sources[*source].needs_live_link());
        let before = std::mem::replace(&mut endpoint.polled, is_watched.then_some(now));
        if before.is_some_and(|polled| now.saturating_duration_since(polled) > MAX_INTERVAL * 3) {
            endpoint.senders_back = endpoint.senders_back.max(Some(now + TRANSIT));
        }
    }

    /// Returns whether the senders of an endpoint have just had their time to return.
    pub fn take_senders_back(&mut self, endpoint: usize, now: Instant) -> bool {
        self.endpoints[endpoint].senders_back.take_if(|back| *back <= now).is_some()
    }

    /// Returns whether the messages of an endpoint count as a backlog, because its senders may still be resending ones
    /// that have no timestamp.
    pub fn prolongs_backlog(&self, endpoint: usize) -> bool {
        let endpoint = &self.endpoints[endpoint];
        endpoint.senders_back.is_some() && endpoint.sources.iter().any(|source| self.sources[*source].needs_live_link())
    }

    /// Returns the need for a checkpoint that records that an endpoint is unreachable, or that a quiet one is still heard.
    pub(crate) fn take_unsaved_link(&mut self, endpoint: usize, now: Instant) -> CheckpointNeed {
        let wall = self.wall(now);
        let mut need = CheckpointNeed::None;
        for source in &self.endpoints[endpoint].sources {
            let source = &mut self.sources[*source];
            if source.has_unsaved_link(now, wall)
                && let Some(link) = &mut source.link
            {
                link.saved = now;
                link.saved_outage = link.interruption.map(|interruption| interruption.start);
                need = if link.interruption.is_some() { CheckpointNeed::Urgent } else { CheckpointNeed::Changes };
            }
        }
        need
    }
}

impl SourceClock {
    pub fn has_unsaved_link(&self, now: Instant, wall: i64) -> bool {
        let Some(link) = &self.link else { return false };
        let interval = (now.saturating_duration_since(self.last) / SAVED_LAG).max(Duration::from_secs(1));
        match link.interruption {
            Some(of) => of.return_time(wall).is_some() && link.saved_outage != Some(of.start),
            None => link.can_lose() && now.saturating_duration_since(link.saved.max(self.last)) >= interval,
        }
    }
}
