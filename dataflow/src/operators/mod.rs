//! The operators, one module per kind of plan node.

pub(crate) mod aggregate;
pub(crate) mod alarm;
mod alert;
mod build;
mod clocked;
pub mod costs;
mod distinct;
mod enrich;
mod extended;
mod filter;
pub(crate) mod join;
pub(crate) mod keyed;
mod limit;
pub(crate) mod lookup;
mod merge;
mod print;
mod process;
mod project;
mod remember;
mod retries;
mod retype;
mod row_expr;
mod score;
pub(crate) mod sequence;
mod split_keys;
mod table;
mod timer;
pub(crate) mod watermark;
pub(crate) mod window;

pub(crate) use build::port_conditions;
pub(crate) use clocked::ClockedOperator;
pub use retries::takes_retry;
pub(crate) use split_keys::SplitKeyCheck;
pub(crate) use table::view::View;
pub use window::combiner::{CombinedGroups, Combiner};
