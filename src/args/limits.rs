//! The limits that `rarog run` and workers share.

use super::durations::duration;
use clap::Args;
use rarog_dataflow::limits::{Limits, MAX_AHEAD_NS, MESSAGE_BYTES};
use rarog_lang::eval::interpreter::{EVAL_STEPS, set_eval_steps};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An MQTT packet and an HTTP body have at most 16 MiB, including their other parts.
const MAX_MESSAGE_BYTES: i64 = 15 << 20;

#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
pub struct LimitArgs {
    /// Memory in MiB for keyed state, shared by all pipelines; other keys go to disk [default: a third of the memory limit]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(..1 << 30))]
    pub state_memory: Option<u64>,
    /// Stop a pipeline if an operator whose state never expires has more keys [default: no limit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub max_keys: Option<u64>,
    /// How far the event time of live input may be ahead of the clock [default: 1m]
    #[arg(long, value_name = "D", value_parser = duration)]
    pub max_ahead: Option<Duration>,
    /// Maximum size of a message or line in bytes, up to 15 MiB [default: 1048576]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1024..=MAX_MESSAGE_BYTES))]
    pub message_bytes: Option<u32>,
    /// Maximum number of steps (function calls, loop iterations) in one evaluation [default: 20000000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub eval_steps: Option<u32>,
}

impl LimitArgs {
    /// Applies the limits that hold for the whole process.
    pub fn install(&self) {
        let message_bytes = self.message_bytes.map_or(MESSAGE_BYTES, |bytes| bytes as usize);
        // A quarter of the range leaves room for adding it to a time.
        let ahead_ns = |ahead: Duration| ahead.as_nanos().min(i64::MAX as u128 / 4) as i64;
        let max_keys = self.max_keys.map(|keys| usize::try_from(keys).unwrap_or(usize::MAX));
        Limits { max_keys, message_bytes, max_ahead_ns: self.max_ahead.map_or(MAX_AHEAD_NS, ahead_ns) }.install();
        rarog_connectors::http::set_message_limit_bytes(message_bytes);
        set_eval_steps(self.eval_steps.unwrap_or(EVAL_STEPS));
    }
}
