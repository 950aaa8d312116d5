//! Converts the outages that chunks report into the event time of one operator.

use crate::batch::outage::{Loss, Outage};
use crate::state::outages::{OutagePeriod, OutagePeriods};
use crate::state::time::FOREVER;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct OutageLog {
    pub closed: OutagePeriods,
    open: Option<OutagePeriod>,
    /// The outages that ended up to this wall-clock time are in `closed`.
    noted_until: Option<i64>,
}

impl OutageLog {
    /// Takes the outages of a chunk that was cut at `now`, and returns whether anything has changed. `time_at` converts
    /// wall-clock times, unless there has been no record.
    pub fn note(
        &mut self,
        outages: impl Iterator<Item = Outage>,
        now: i64,
        horizon: i64,
        time_at: impl Fn(i64) -> Option<i64>,
    ) -> bool {
        let Some(outage) = outages.filter(|outage| Some(outage.end) > self.noted_until).reduce(Outage::union) else {
            // An earlier run has left it open.
            let Some((open, end)) = self.open.take().zip(time_at(now)) else { return false };
            self.closed.push(OutagePeriod { lost_until: open.lost_until.min(end), end, ..open }, horizon);
            return true;
        };
        if outage.end != FOREVER {
            self.noted_until = Some(outage.end);
        }
        let before = self.open.take();
        let Some(start) = before.map(|open| open.start).or_else(|| time_at(outage.start)) else { return false };
        let time = |wall| time_at(wall).unwrap_or(start);
        let period = OutagePeriod {
            start,
            lost_until: if outage.loss == Loss::None { start } else { time(outage.end) },
            end: time(outage.senders_back.unwrap_or(outage.end).max(outage.end)),
        };
        if outage.end == FOREVER {
            self.open = Some(period);
        } else {
            self.closed.push(period, horizon);
        }
        before != Some(period)
    }

    pub fn periods(&self, horizon: i64) -> OutagePeriods {
        let mut periods = self.closed.clone();
        if let Some(open) = self.open {
            periods.push(open, horizon);
        }
        periods
    }
}
