//! From when a key's silence counts. The present may have been stale at its last record, so later records must show how late
//! that can have arrived.
//!
//! ```text
//!                 a 10:00   p 9:55   a 10:01   p 9:58   a 10:05
//! p's least offset            none     -0:06    -0:06     -0:06
//! p is silent since          10:00     10:01    10:04     10:04
//! ```

use super::key_clock::{KeyClock, OffsetChange, Verdict};
use crate::state::time::FOREVER;
use serde::{Deserialize, Serialize};

/// How well it is known when a key's last record has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dating {
    /// No later record has bounded it yet.
    Open,
    /// It rests on a present that may be stale.
    Assumed,
    Final,
}

/// What a record has done to the present.
#[derive(Clone, Copy, Debug)]
pub(super) struct Advance {
    pub from: i64,
    pub to: i64,
    /// The part of it that the wall clock does not account for.
    pub leap: i64,
    pub bound: Option<Bound>,
    pub step_limit: i64,
}

/// A present by which all records so far have arrived.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bound {
    /// It follows from the least offset of the key that has reported.
    Known(i64),
    /// A key has moved the present twice, and no other has known better in between.
    Assumed(i64),
}

impl Advance {
    /// Applies what it shows about the last record of another key.
    pub(super) fn date(self, clock: &mut KeyClock, tolerance: i64) {
        let time = clock.position.time;
        let mut since = clock.position.silent_since;
        let latest = clock.latest_arrival(time).unwrap_or(FOREVER);
        let Some(bound @ (Bound::Known(end) | Bound::Assumed(end))) = self.bound else {
            clock.position.silent_since = latest.min(self.to).max(since);
            clock.dating = Dating::Open;
            return;
        };
        let lead = clock.implied_present().saturating_sub(end);
        match clock.change.as_deref_mut() {
            Some(OffsetChange::Leap(leap)) if lead > self.step_limit && leap.verdict == Verdict::Open => {
                leap.verdict = Verdict::Disputed;
            }
            None if lead > tolerance => {
                clock.offset = time.saturating_sub(self.from);
                since = since.min(end);
            }
            _ => {}
        }
        if let Bound::Known(_) = bound {
            clock.least_offset = clock.least_offset.max(time.saturating_sub(end).min(clock.offset));
            clock.position.silent_since = latest.min(end).max(since);
            // A bound that is itself ahead of the present cannot confirm a key that is.
            let is_unconfirmed = clock.implied_present().min(end) > self.to && !clock.is_disputed();
            clock.dating = if is_unconfirmed { Dating::Open } else { Dating::Final };
        } else {
            // The key that has moved the present may be ending a backlog, so a lag that has shown weighs more.
            let lags = clock.least_offset < 0 && latest.saturating_sub(end) <= self.step_limit;
            clock.position.silent_since = if lags { latest } else { latest.min(end) }.max(since);
            clock.dating = Dating::Assumed;
        }
    }
}
