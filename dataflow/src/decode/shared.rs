//! A text copied into memory that is shared.
//!
//! It is copied in pieces: larger copies are left by the C library to one instruction of the processor (`rep movsb`), which
//! AMD's Zen 3 and 4 do at a third of the speed of a loop (<https://sourceware.org/bugzilla/show_bug.cgi?id=30994>).
#![allow(unsafe_code)]

use std::sync::Arc;

/// Bytes of a piece, below what the C library takes for large.
const PIECE: usize = 2048;

/// The copy.
pub fn shared(text: &str) -> Arc<str> {
    let mut copy = Arc::<[u8]>::new_uninit_slice(text.len());
    let places = Arc::get_mut(&mut copy).expect("nobody else has it yet");
    for (to, from) in places.chunks_mut(PIECE).zip(text.as_bytes().chunks(PIECE)) {
        for (to, from) in to.iter_mut().zip(from) {
            to.write(*from);
        }
    }
    // SAFETY: the pieces of both sides have the same lengths, so every byte was written.
    let bytes = unsafe { copy.assume_init() };
    // SAFETY: the bytes are those of a text, and `str` has the layout of `[u8]`.
    unsafe { Arc::from_raw(Arc::into_raw(bytes) as *const str) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_the_text() {
        for length in [0, 1, PIECE - 1, PIECE, PIECE + 1, 5 * PIECE + 7] {
            let text: String = "aé€".chars().cycle().take(length).collect();
            assert_eq!(*shared(&text), *text);
        }
    }
}
