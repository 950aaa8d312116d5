//! The model of input: the order of records and the clocks of sources, derived from the states of input units (ADR 34).
//!
//! ```text
//!   plan ──> InputRelations ─┬─> UnitMerge ──> runs of records, with the bounds of their clocks
//!   SourceReport of each ────┴─> SourceTimes ─> the time in each chunk's header
//! ```
//! Pure. The live intake and the merge of files supply the facts.

mod idleness;
mod merge;
mod report;
mod runs;
mod shares;
#[cfg(test)]
mod tests;
mod times;

pub use crate::wiring::relations::{InputRelations, OrderNeed, OrderedGroup};
pub use idleness::{InputWait, SourceGraph, unit_name};
pub use merge::{RecordTime, UnitClass, UnitMerge, UnitRank};
pub use report::{Activity, SourceReport};
pub use runs::{ClockBounds, ClockRule, Regrouping, Run};
pub use shares::{ClockRange, Holder};
pub use times::{ChunkTime, SourceTimes};

use serde::{Deserialize, Serialize};

/// The state of a unit's undelivered records. A source has the minimum of its units' states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UnitState {
    /// The unit may have a backlog. `is_overdue` is set once it has been disconnected for longer than its idle timeout.
    Disconnected {
        is_overdue: bool,
    },
    Backlog,
    CaughtUp,
    Idle,
    Ended,
}

impl UnitState {
    pub fn is_disconnected(self) -> bool {
        self < UnitState::Backlog
    }

    pub fn is_behind(self) -> bool {
        self <= UnitState::Backlog
    }

    /// Returns whether the unit's clock contributes to its source's clock.
    pub fn is_active(self) -> bool {
        self <= UnitState::CaughtUp
    }

    /// Returns whether it holds back the later records of a unit with which it shares an operator.
    pub fn holds_back(self, is_same_connector: bool) -> bool {
        self.is_behind() && (is_same_connector || self != UnitState::Disconnected { is_overdue: true })
    }
}
