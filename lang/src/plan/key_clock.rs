//! Clocks of their own for the values of a key: `.watermark(per:)`.

use super::{Expr, InputId, NodeId, Plan};
use serde::{Deserialize, Serialize};

/// A clock for each value of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyClock {
    /// The columns of inputs that have the key: every record of these inputs moves the clock of its key.
    pub columns: Vec<(InputId, u32)>,
    /// The operators that go by these clocks.
    pub operators: Vec<KeyClockOperator>,
}

/// An operator that goes by a clock for each value of a key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyClockOperator {
    pub node: NodeId,
    /// The key, over the records of each input of the node.
    pub key: Vec<Expr>,
    /// How far the watermark of a key runs behind its clock, ns.
    pub out_of_order: i64,
    /// Silence after which the clock of a key runs on, ns.
    pub idle: i64,
}

impl Plan {
    /// The clock for each value of a key that an operator goes by, and its number; `None`: it goes by the watermark of its stream.
    pub fn key_clock(&self, node: NodeId) -> Option<(usize, &KeyClockOperator)> {
        self.key_clocks.iter().enumerate().find_map(|(number, clock)| {
            let operator = clock.operators.iter().find(|operator| operator.node == node)?;
            Some((number, operator))
        })
    }
}
