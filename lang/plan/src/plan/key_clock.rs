//! Per-key clocks and watermarks: `.watermark(per:)`.

use super::{Expr, InputId, NodeId, Plan};
use serde::{Deserialize, Serialize};

/// A separate clock for each value of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyClock {
    /// The input columns that hold the key. Every record of these inputs advances the clock of its key.
    pub columns: Vec<(InputId, u32)>,
    /// The operators that use these clocks.
    pub operators: Vec<KeyClockOperator>,
}

/// An operator that uses per-key clocks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyClockOperator {
    pub node: NodeId,
    /// The key expression for each input of the node.
    pub key: Vec<Expr>,
    /// How far a key's watermark lags its clock, in ns.
    pub out_of_order: i64,
    /// How much further a key's clock must be than its time, in ns, to fire the same.
    pub idle: i64,
}

impl Plan {
    /// Returns the index and settings of the per-key clock that a node uses, or `None` if it uses its stream's
    /// watermark.
    pub fn key_clock(&self, node: NodeId) -> Option<(usize, &KeyClockOperator)> {
        self.key_clocks.iter().enumerate().find_map(|(number, clock)| {
            let operator = clock.operators.iter().find(|operator| operator.node == node)?;
            Some((number, operator))
        })
    }
}
