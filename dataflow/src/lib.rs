//! rarog-dataflow: a plan of `rarog-plan` rendered to a timely dataflow graph.

pub mod clock;
pub mod interface;
pub mod manifest;
pub mod migrate;
pub mod observe;
pub mod operators;
pub mod order;
pub mod rt;
pub mod run;
pub mod state;
pub mod table;

pub use rarog_columns::{batch, column, limits, span};
pub use rarog_formats::{codec, decode, encode, encoding, text};
pub use rarog_kernels as kernel;
