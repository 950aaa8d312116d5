//! Derives the remaining randomness in a simulation process from its seed.
//!
//! Tokio's branch and wakeup order and the standard library's hash map order depend on OS randomness, so this test
//! overrides libc's `getrandom`. The override returns the same bytes on every call, regardless of earlier calls and of
//! the thread. Each run needs its own process, because tokio counts its runtimes. Processes without a seed, such as the
//! Raft tests, get real random bytes.
#![allow(unsafe_code)]

use super::processes::seed_of_process;
use std::fs::File;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};

static SEED: AtomicU64 = AtomicU64::new(0);

/// Sets the seed for all threads that have not yet requested random bytes.
pub fn seed(seed: u64) {
    SEED.store(seed, Ordering::SeqCst);
}

/// # Safety
///
/// As for libc's function of this name: `length` bytes at `buffer` can be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    let mut bytes = vec![0; length];
    if seed_of_process().is_some() {
        let seed = SEED.load(Ordering::SeqCst).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        for (at, byte) in bytes.iter_mut().enumerate() {
            *byte = seed.rotate_left(at as u32 * 7).to_le_bytes()[at % 8] ^ at as u8;
        }
    } else {
        File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut bytes)).expect("/dev/urandom is readable");
    }
    for (at, byte) in bytes.into_iter().enumerate() {
        // SAFETY: the caller guarantees that `length` bytes are writable, and `at < length`.
        unsafe { buffer.add(at).write(byte) };
    }
    length as isize
}
