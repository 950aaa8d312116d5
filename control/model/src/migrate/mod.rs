//! Converts states and commands from and to the format of 0.5.0, in which all earlier releases have stored them too.
//!
//! Invariant: converting commutes with applying. Old logs are replayed through today's `apply`, and during a rolling
//! upgrade coordinators of both releases apply the same log. `apply` therefore keeps its results for the commands that
//! 0.5.0 can issue.
//!
//! Parts that have the same field names in both formats are converted through JSON.

mod commands;
mod groups;
mod replicas;
mod state;
#[cfg(test)]
mod tests;
pub mod v5;

pub use commands::{LogConverter, command_from_v5, command_to_v5};
pub use state::{state_from_v5, state_to_v5};

use crate::protocol::{MONITORED, PREVIOUS_PROTOCOL, PROTOCOL};
use crate::state::PipelineGroup;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The release from which a cluster can be upgraded while it runs, without its patch number.
pub const PREVIOUS_RELEASE: &str = "0.5";

/// The command level of its coordinators.
const PREVIOUS_LEVEL: u8 = 2;

/// Returns whether no worker of this release has run a pipeline yet, so that its state has the earlier identities.
pub fn has_earlier_state(group: &PipelineGroup, name: &str) -> bool {
    group
        .pipelines
        .iter()
        .any(|(key, pipeline)| *key.name == *name && pipeline.epoch > 0 && pipeline.protocol < PROTOCOL)
}

/// Converts the protocol of a worker or a command level. Today's rules do not tell the earlier releases apart.
fn protocol_from_v5(number: u16) -> u16 {
    if (MONITORED + 1..PROTOCOL).contains(&number) { PREVIOUS_PROTOCOL } else { number }
}

fn level_to_v5(protocol: u16) -> u8 {
    if protocol == PREVIOUS_PROTOCOL { PREVIOUS_LEVEL } else { u8::try_from(protocol).unwrap_or(u8::MAX) }
}

/// Converts between types that have the same field names. Fields that only the source has are left out.
fn recast<T: DeserializeOwned>(value: impl Serialize) -> serde_json::Result<T> {
    serde_json::from_value(serde_json::to_value(value)?)
}
