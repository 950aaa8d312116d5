//! Generated sensor readings as a source, and the benchmark data sets.

mod kind;
mod pcg;
mod readings;
mod sets;

pub use kind::GeneratorKind;
pub use readings::{Generator, GeneratorConfig, Readings};
pub use sets::{DataSet, SetLines};
