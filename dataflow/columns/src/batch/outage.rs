//! The periods in which a live run has not heard a source (ADR 57).

use super::{Chunk, IdleClock};
use serde::{Deserialize, Serialize};

/// Times are those of the wall clock, in ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub source: u32,
    pub start: i64,
    /// `i64::MAX` while it lasts.
    pub end: i64,
    /// Set if the server was unreachable, so that its senders may have been cut off too. They have until then to return.
    pub senders_back: Option<i64>,
    pub loss: Loss,
}

/// Whether the messages of an outage are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    None,
    /// The server cannot have queued them.
    Inferred,
    /// `on_disconnect: "gap"`
    Declared,
}

impl Outage {
    /// Returns an outage that covers both.
    pub fn union(self, other: Outage) -> Outage {
        Outage {
            source: self.source,
            start: self.start.min(other.start),
            end: self.end.max(other.end),
            senders_back: self.senders_back.max(other.senders_back),
            loss: self.loss.max(other.loss),
        }
    }
}

impl Chunk {
    /// Returns the latest outage of each source that `reads` selects.
    pub fn outages_of(&self, reads: impl Fn(u32) -> bool) -> impl Iterator<Item = &Outage> {
        self.outages.iter().flat_map(|outages| outages.iter()).filter(move |outage| reads(outage.source))
    }

    /// Returns the end of the latest declared gap of the sources that `reads` selects.
    pub fn connected_since(&self, reads: impl Fn(u32) -> bool) -> Option<i64> {
        self.outages_of(reads).filter(|outage| outage.loss == Loss::Declared).map(|outage| outage.end).max()
    }

    /// Returns whether a watermark over the sources that `reads` selects must wait for senders with older records.
    #[inline]
    pub fn awaits_senders(&self, reads: impl Fn(u32) -> bool) -> bool {
        self.outages_of(reads).any(|outage| {
            let mark = self.idle.as_ref().and_then(|marks| marks.get(outage.source as usize));
            self.now < outage.senders_back && !matches!(mark, Some(IdleClock::Idle | IdleClock::AtWallClock(_)))
        })
    }
}
