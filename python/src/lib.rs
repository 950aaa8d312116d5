//! The module `rarog._native`, whose interface is in `rarog/_native.pyi`. The package wraps it.

mod blocking;
mod frame;
mod inputs;
mod program;
mod results;
mod session;

use pyo3::prelude::*;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("VERSION", env!("CARGO_PKG_VERSION"))?;
    module.add_class::<frame::Frame>()?;
    module.add_class::<program::Program>()?;
    module.add_class::<results::Output>()?;
    module.add_class::<results::Table>()?;
    module.add_class::<session::Session>()?;
    #[cfg(debug_assertions)]
    module.add_function(wrap_pyfunction!(blocking::panic_for_tests, module)?)?;
    Ok(())
}
