//! Keeps the C library from reserving address space that `ulimit -v` would take from pipelines and threads.

#![allow(unsafe_code)]

/// glibc reserves 64 MiB for the allocations of each thread. Ours go to mimalloc, but librdkafka's threads contend for a
/// shared arena, so they get one only if the address space is limited.
pub fn share_c_arena() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if rustix::process::getrlimit(rustix::process::Resource::As).current.is_some() {
        use std::ffi::c_int;
        const M_ARENA_MAX: c_int = -8;
        // SAFETY: this is glibc's signature, and the function accepts any arguments.
        unsafe extern "C" {
            safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
        }
        mallopt(M_ARENA_MAX, 1);
    }
}
