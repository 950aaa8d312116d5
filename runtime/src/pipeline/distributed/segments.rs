//! Reads spilled segments across the control link between the primary and a secondary.
//!
//! This serves backups, and checkpoints without parts. A secondary's snapshot only names its segments, and the primary
//! reads those that it needs. After a restore, a secondary reads through the primary.

use super::messages::{ToPrimary, ToSecondary};
use super::{Member, MemberRole};
use bytes::Bytes;
use parking_lot::Mutex;
use rarog_dataflow::state::spill::{ReadError, SegmentRange, SegmentSet, SegmentSource};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock, Weak};
use std::thread;
use std::time::Duration;

/// How often a waiting reader checks that the members are still connected.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type SegmentAnswer = Result<Vec<Bytes>, ReadError>;

/// A request and its answer have the same number.
#[derive(Clone, Serialize, Deserialize)]
pub enum SegmentMessage {
    Read(u64, Vec<SegmentRange>),
    Answer(u64, SegmentAnswer),
    /// The snapshot after this chunk is not read any more.
    Release(u64),
}

#[derive(Default)]
pub(super) struct SegmentExchange {
    member: OnceLock<Weak<Member>>,
    /// The number of requests so far, and those that wait.
    requests: Mutex<(u64, BTreeMap<u64, Sender<SegmentAnswer>>)>,
    /// By chunk: at a secondary, the segments of its snapshots, and at the primary, those of the initial state.
    snapshots: Mutex<BTreeMap<u64, SegmentSet>>,
}

impl SegmentExchange {
    pub fn attach(&self, member: &Arc<Member>) {
        self.member.get_or_init(|| Arc::downgrade(member));
    }

    /// Keeps the segments of a snapshot readable for the other side.
    pub fn offer(&self, chunk: u64, segments: SegmentSet) {
        if !segments.is_empty() {
            self.snapshots.lock().insert(chunk, segments);
        }
    }

    pub fn withdraw_all(&self) {
        self.snapshots.lock().clear();
    }

    /// Returns a source that reads from another member. Dropping it releases that member's `snapshot`.
    pub fn source(self: &Arc<SegmentExchange>, other: usize, snapshot: Option<u64>) -> Arc<dyn SegmentSource> {
        Arc::new(MemberSegments { exchange: self.clone(), other, snapshot })
    }

    fn member(&self) -> Option<Arc<Member>> {
        self.member.get()?.upgrade()
    }

    pub fn receive(self: &Arc<SegmentExchange>, from: usize, message: SegmentMessage) {
        match message {
            SegmentMessage::Answer(number, result) => {
                if let Some(waiting) = self.requests.lock().1.remove(&number) {
                    _ = waiting.send(result);
                }
            }
            SegmentMessage::Release(chunk) => drop(self.snapshots.lock().remove(&chunk)),
            // Reading may need an answer on the link whose thread this is.
            SegmentMessage::Read(number, ranges) => {
                let this = self.clone();
                let answer = move || this.send(from, SegmentMessage::Answer(number, this.read_own(&ranges)));
                if let Err(error) = thread::Builder::new().name("member-read".into()).spawn(answer) {
                    self.send(from, SegmentMessage::Answer(number, Err(ReadError::Unavailable(error.to_string()))));
                }
            }
        }
    }

    fn read_own(&self, ranges: &[SegmentRange]) -> SegmentAnswer {
        let has_all = |segments: &&SegmentSet| ranges.iter().all(|range| segments.contains(range.hash));
        let offered = self.snapshots.lock().values().rev().find(has_all).cloned();
        if let Some(segments) = offered {
            return segments.read(ranges);
        }
        let pipeline = self.member().and_then(|member| member.pipeline());
        let stored = pipeline.and_then(|pipeline| pipeline.checkpoints.as_ref()?.segments());
        stored.ok_or_else(|| ReadError::Damaged("its worker no longer has the segment".into()))?.read(ranges)
    }

    fn send(&self, to: usize, message: SegmentMessage) {
        let Some(member) = self.member() else { return };
        match &member.role {
            MemberRole::Primary(primary) => primary.send(&member, to, ToSecondary::Segments(message)),
            MemberRole::Secondary(secondary) => secondary.send(ToPrimary::Segments(message)),
        }
    }
}

/// The copies of a secondary's segments. Those that it has restored from a part reach the primary only with the first
/// checkpoint, after which the part may be deleted.
pub(super) struct SecondaryCopies {
    pub restored: SegmentSet,
    pub primary: Arc<dyn SegmentSource>,
}

impl SegmentSource for SecondaryCopies {
    fn read(&self, ranges: &[SegmentRange]) -> SegmentAnswer {
        self.restored.read(ranges).or_else(|_| self.primary.read(ranges))
    }
}

struct MemberSegments {
    exchange: Arc<SegmentExchange>,
    other: usize,
    snapshot: Option<u64>,
}

impl Drop for MemberSegments {
    fn drop(&mut self) {
        if let Some(chunk) = self.snapshot {
            self.exchange.send(self.other, SegmentMessage::Release(chunk));
        }
    }
}

impl SegmentSource for MemberSegments {
    fn read(&self, ranges: &[SegmentRange]) -> SegmentAnswer {
        let MemberSegments { exchange, other, .. } = self;
        let (sender, answer) = channel();
        let number = {
            let (count, waiting) = &mut *exchange.requests.lock();
            *count += 1;
            waiting.insert(*count, sender);
            *count
        };
        exchange.send(*other, SegmentMessage::Read(number, ranges.to_vec()));
        while exchange.member().is_some_and(|member| !member.is_disconnected()) {
            match answer.recv_timeout(POLL_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        exchange.requests.lock().1.remove(&number);
        // A snapshot is gone with its run.
        let error = if self.snapshot.is_some() { ReadError::Damaged } else { ReadError::Unavailable };
        Err(error("the connection to the worker that has it has ended".into()))
    }
}
