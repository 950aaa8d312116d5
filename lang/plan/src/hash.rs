//! Hashes that are stable across versions and machines, unlike the hashers of Rust's maps.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// A hash of how something is computed from the input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Definition(pub u64);

const C1: u64 = 0x87c3_7b91_1142_53d5;
const C2: u64 = 0x4cf5_ad43_2745_937f;

/// Returns a short hash of a URL.
pub fn fingerprint(url: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(url)[..6])
}

/// MurmurHash3 (x64, 128 bits) with seed 0.
pub fn hash128(bytes: &[u8]) -> (u64, u64) {
    let mut h1 = 0_u64;
    let mut h2 = 0_u64;
    let (blocks, remainder) = bytes.as_chunks::<16>();
    for block in blocks {
        h1 ^= first(word(&block[..8]));
        h1 = h1.rotate_left(27).wrapping_add(h2).wrapping_mul(5).wrapping_add(0x52dc_e729);
        h2 ^= second(word(&block[8..]));
        h2 = h2.rotate_left(31).wrapping_add(h1).wrapping_mul(5).wrapping_add(0x3849_5ab5);
    }
    let tail = remainder;
    h2 ^= second(word(tail.get(8..).unwrap_or_default()));
    h1 ^= first(word(&tail[..tail.len().min(8)]));
    let length = bytes.len() as u64;
    (h1, h2) = (h1 ^ length, h2 ^ length);
    h1 = h1.wrapping_add(h2);
    h2 = h2.wrapping_add(h1);
    (h1, h2) = (finish(h1), finish(h2));
    h1 = h1.wrapping_add(h2);
    (h1, h2.wrapping_add(h1))
}

fn first(word: u64) -> u64 {
    word.wrapping_mul(C1).rotate_left(31).wrapping_mul(C2)
}

fn second(word: u64) -> u64 {
    word.wrapping_mul(C2).rotate_left(33).wrapping_mul(C1)
}

fn finish(mut h: u64) -> u64 {
    for factor in [0xff51_afd7_ed55_8ccd, 0xc4ce_b9fe_1a85_ec53] {
        h = (h ^ (h >> 33)).wrapping_mul(factor);
    }
    h ^ (h >> 33)
}

/// Reads up to eight bytes as a little-endian integer.
fn word(bytes: &[u8]) -> u64 {
    let mut word = [0; 8];
    word[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_reference_vectors() {
        // From the reference implementation (MurmurHash3_x64_128, seed 0).
        assert_eq!(hash128(b""), (0, 0));
        assert_eq!(hash128(b"hello"), (0xcbd8_a7b3_41bd_9b02, 0x5b1e_906a_48ae_1d19));
        let text = b"The quick brown fox jumps over the lazy dog";
        assert_eq!(hash128(text), (0xe34b_bc7b_bc07_1b6c, 0x7a43_3ca9_c49a_9347));
    }
}
