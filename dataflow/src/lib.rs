//! rarog-dataflow: a plan of `rarog-plan` rendered to a timely dataflow graph.

pub mod alarms;
mod arrival;
mod arrival_order;
pub mod clock;
pub mod costs;
mod emission_pace;
pub mod files;
mod filter_index;
mod gauge;
mod heap_size;
mod hot_keys;
pub mod operators;
pub mod rt;
mod run_state;
pub mod signal;
pub mod slice;
pub mod snapshot;
pub mod spill;
pub mod table;
mod thread_owner;
pub mod trace;

pub use clock::history;
pub use rarog_columns::{batch, column, limits, result_rank, rows, whole};
pub use rarog_formats::{codec, decode, encode, text};
pub use rarog_kernels as kernel;
