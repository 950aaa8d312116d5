//! What chance is left in a simulated process, decided by its seed.
//!
//! Tokio draws the order in which it looks at branches and wakes waiters, and the standard library the order of its hash maps, from
//! the system. So this test has a `getrandom` of its own, which stands in for the one of libc. It gives the same bytes on every
//! call: what was drawn before, and on which thread, makes no difference. One run to a process: tokio counts its runtimes.
//! Processes that play no seed, such as those of the Raft tests, get real random bytes.
#![allow(unsafe_code)]

use super::processes::seed_of_process;
use std::fs::File;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};

static SEED: AtomicU64 = AtomicU64::new(0);

/// Decides all that is drawn from now on by threads that have drawn nothing before.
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
        // SAFETY: the caller says that `length` bytes can be written there, and `at` is less.
        unsafe { buffer.add(at).write(byte) };
    }
    length as isize
}
