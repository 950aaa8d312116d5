//! The `rarog` binary: the allocator, and the library's command line.

use std::process::ExitCode;

/// mimalloc returns memory to the OS after a spike in keyed state.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    rarog::main()
}
