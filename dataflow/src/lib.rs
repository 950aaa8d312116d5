//! rarog-dataflow: a plan of `rarog-plan` rendered to a timely dataflow graph.

mod arrival;
mod arrival_order;
pub mod batch;
pub mod clock;
pub mod codec;
pub mod column;
mod cpu;
pub mod decode;
mod emission_pace;
pub mod encode;
pub mod files;
mod gauge;
mod hot_keys;
pub mod kernel;
mod key_hash;
pub mod operators;
pub mod result_rank;
pub mod rows;
pub mod rt;
mod run_state;
pub mod snapshot;
pub mod table;
pub mod text;
mod thread_owner;
pub mod trace;
pub mod whole;
