//! The state of one key.

use super::parked::ParkedOperator;
use super::preview::{Preview, Provisional};
use crate::batch::RecordCause;
use crate::clock::history::KeyStart;
use crate::clock::keys::{KeyTime, Wakeup};
use crate::interface::Operator;
use crate::operators::window::rows::WindowRecord;
use crate::state::gaps::RecordedGaps;
use crate::state::heap_size::heap_size;
use crate::state::outages::OutagePeriods;
use crate::state::spill::KeyFacts;
use crate::state::time::{FOREVER, NEVER};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// By source, the positions that keys wait for.
pub type Wakeups = [BinaryHeap<Reverse<(i64, u64)>>];

pub struct KeyOperator {
    /// `None` while the key has no operator state, or while that is parked.
    pub operator: Option<Box<dyn Operator + Send>>,
    pub parked: Option<Box<ParkedOperator>>,
    pub preview: Option<Box<Preview>>,
    /// The memory of the instance's state, once keys spill.
    pub state_bytes: u32,
    /// Whether the key is in [`PerKey::instances`](super::PerKey), or too large for parking.
    pub is_queued: bool,
    pub state: ClockedState,
    /// As of its last turn.
    pub deadlines: KeyDeadlines,
    /// When the key is checked again.
    pub wakeup: Option<Wakeup>,
}

/// What is stored with the operator of a key.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClockedState {
    pub time: KeyTime,
    /// The watermark by its records.
    pub own: i64,
    /// That of its operator, which the clock can have taken further.
    pub watermark: i64,
    /// The number of outages that it has followed.
    pub outages: u32,
    pub provisional: Option<Box<Provisional>>,
    pub past: Option<Box<KeyPast>>,
}

/// Each is [`FOREVER`] if there is none.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyDeadlines {
    /// The next watermark at which something fires or expires.
    pub due: i64,
    /// See [`Operator::next_silence`].
    pub silence: i64,
}

/// What has happened to the time of a key. Most keys have none.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KeyPast {
    pub start: Option<KeyStart>,
    /// How often its results have started again from an earlier time.
    pub epoch: u32,
    pub gaps: RecordedGaps,
    pub outages: OutagePeriods,
    /// The rows of a record whose timestamp awaits its verdict.
    pub pending: Vec<PendingRow>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PendingRow {
    pub port: u32,
    pub record: WindowRecord,
    pub cause: Option<RecordCause>,
}

heap_size!(PendingRow { record });
heap_size!(KeyPast { gaps, pending });
heap_size!(ClockedState { time, provisional, past });
heap_size!(KeyOperator { parked, state });

impl KeyDeadlines {
    pub const NONE: KeyDeadlines = KeyDeadlines { due: FOREVER, silence: FOREVER };

    pub fn is_open(self) -> bool {
        self.due.min(self.silence) != FOREVER
    }
}

impl ClockedState {
    /// Returns the state of a key whose records have led to a time and a watermark.
    pub fn at_time(time: i64, watermark: i64) -> ClockedState {
        ClockedState {
            time: KeyTime::at_time(time),
            own: watermark,
            watermark,
            outages: 0,
            provisional: None,
            past: None,
        }
    }

    pub fn start(&self) -> Option<KeyStart> {
        self.past.as_ref()?.start
    }
}

/// Returns an operator's next due time after its watermark, or [`FOREVER`].
pub fn next_due(operator: &mut dyn Operator, watermark: i64) -> i64 {
    match operator.due().map(i64::try_from) {
        Some(Ok(due)) if due > watermark => due,
        _ => FOREVER,
    }
}

impl KeyOperator {
    pub fn new(state: ClockedState) -> KeyOperator {
        KeyOperator {
            operator: None,
            parked: None,
            preview: None,
            state_bytes: 0,
            is_queued: false,
            state,
            deadlines: KeyDeadlines::NONE,
            wakeup: None,
        }
    }

    /// Returns a key that has missed this many outages.
    pub fn unheard(outages: u32) -> KeyOperator {
        KeyOperator::new(ClockedState { outages, ..ClockedState::at_time(NEVER, NEVER) })
    }

    /// Returns whether time can change anything for it.
    pub fn is_waiting(&self) -> bool {
        self.operator.is_some() || self.parked.is_some() || self.state.time.own.clock.pending().is_some()
    }

    /// Returns its share of [`Operator::open`]. What its clock has fired is no longer open.
    pub fn open(&self) -> u32 {
        let has_fired = self.state.provisional.as_ref().is_some_and(|of| of.due == Some(FOREVER));
        if has_fired { 0 } else { self.facts().map_or(0, |facts| facts.open) }
    }

    /// Returns `None` if it has no state.
    pub fn facts(&self) -> Option<KeyFacts> {
        let Some(operator) = &self.operator else {
            return self.parked.as_ref().map(|parked| parked.facts);
        };
        Some(KeyFacts { due: self.deadlines.due, open: operator.open() as u32, is_listed: operator.is_listed() })
    }

    /// Asks its instance for its deadlines.
    #[inline]
    pub fn update_deadlines(&mut self) {
        let Some(operator) = &mut self.operator else { return self.deadlines = KeyDeadlines::NONE };
        let previewed = self.state.provisional.as_ref().and_then(|provisional| provisional.due);
        self.deadlines = KeyDeadlines {
            due: previewed.unwrap_or_else(|| next_due(&mut **operator, self.state.watermark)),
            silence: operator.next_silence().unwrap_or(FOREVER),
        };
    }

    /// Queues the key for a position, unless it is queued for an earlier one.
    #[inline]
    pub fn wake_at(&mut self, wakeup: Wakeup, hash: u64, wakeups: &mut Wakeups) {
        if self.wakeup.is_none_or(|known| known.source != wakeup.source || wakeup.position < known.position) {
            self.wakeup = Some(wakeup);
            wakeups[wakeup.source as usize].push(Reverse((wakeup.position, hash)));
        }
    }
}
