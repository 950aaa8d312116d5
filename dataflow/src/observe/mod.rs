//! What a run shows of itself: metrics, traces and the alarm list. No result depends on it.

pub mod alarms;
pub mod gauge;
pub mod hot_keys;
pub mod signal;
pub mod thread_owner;
pub mod trace;
