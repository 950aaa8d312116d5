//! Kernels: plan expressions compiled to loops over columns.
//!
//! ```text
//! Expr ──compile──► KernelNode ──eval, batch by batch──► Operand (one value, or a column)
//!                    │                             └──► flags ──► row indices            (select)
//!                    └ Row: interpreter fallback, row by row
//! ```
//! For every row, a kernel returns the same value as `rarog_plan::eval::interpreter`, which defines the semantics.
//! Physical types vary between batches, so the loops are selected per batch. Exceeded evaluation limits are reported
//! per row.

mod arithmetic;
mod call;
mod compare;
mod compile;
mod contains;
mod emitter;
mod eval;
mod kernel;
mod logic;
mod node;
mod normalize;
mod operand;
mod patterns;
mod scalar;
mod scope;
mod select;
mod texts;
mod traits;

pub use compare::mirrored;
pub use emitter::{EmittedRecord, Emitter};
pub use normalize::normalized;

pub use eval::row::RowRecord;
pub use scalar::ScalarExpr;
pub use traits::{Traits, can_take_long, operands};

pub use kernel::{Kernel, is_interpreted};
