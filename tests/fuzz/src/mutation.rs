//! Generates inputs by mutating seeds. Invariant: an input depends only on the target and the input's number.

use crate::{INPUT_BYTES, Target};

/// SplitMix64.
struct Rng(u64);

impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit.max(1) as u64) as usize
    }

    /// Picks a subrange of `0..length`, usually a short one.
    fn range(&mut self, length: usize) -> (usize, usize) {
        let start = self.below(length + 1);
        let max_len = [8, 64, length][self.below(3)];
        (start, start + self.below((length - start).min(max_len) + 1))
    }
}

/// Boundary values.
const NUMBERS: [&str; 10] = [
    "0",
    "-1",
    "65536",
    "4294967295",
    "9223372036854775807",
    "-9223372036854775808",
    "18446744073709551615",
    "1e308",
    "-0.0",
    "99999999999999999999",
];

/// Bytes that parsers tend to treat specially.
const BYTES: [u8; 8] = [0, 0xff, 0x80, b'\n', b'"', b'\\', b'[', b'{'];

/// One in this many inputs is grown to the maximum size by repeating a slice.
const LONG: usize = 50;

/// Mutates the seeds of a target.
pub struct Mutator {
    seeds: Vec<Vec<u8>>,
    words: &'static [&'static str],
}

impl Mutator {
    pub fn new(target: &Target) -> Mutator {
        Mutator { seeds: (target.seeds)(), words: target.words }
    }

    /// Returns input `number`. The first inputs are the unmodified seeds.
    pub fn input(&self, number: u64) -> Vec<u8> {
        if let Some(seed) = usize::try_from(number).ok().and_then(|number| self.seeds.get(number)) {
            return seed.clone();
        }
        let mut rng = Rng(number);
        let mut input = self.seeds[rng.below(self.seeds.len())].clone();
        for _ in 0..=rng.below(4) {
            self.mutate(&mut input, &mut rng);
        }
        if rng.below(LONG) == 0 {
            repeat(&mut input, &mut rng, INPUT_BYTES);
        }
        input.truncate(INPUT_BYTES);
        input
    }

    fn mutate(&self, input: &mut Vec<u8>, rng: &mut Rng) {
        let (start, end) = rng.range(input.len());
        match rng.below(9) {
            0 if start < input.len() => input[start] ^= 1 << rng.below(8),
            1 if start < input.len() => input[start] = BYTES[rng.below(BYTES.len())],
            2 => drop(input.drain(start..end)),
            3 => input.truncate(start),
            4 => repeat(input, rng, 2 * input.len()),
            5 => {
                let other = &self.seeds[rng.below(self.seeds.len())];
                let (from, to) = rng.range(other.len());
                drop(input.splice(start..end, other[from..to].iter().copied()));
            }
            6 => replace_number(input, start, NUMBERS[rng.below(NUMBERS.len())]),
            _ if self.words.is_empty() => input.insert(start, rng.next() as u8),
            _ => drop(input.splice(start..start, self.words[rng.below(self.words.len())].bytes())),
        }
    }
}

/// Repeats a random slice until the input is about `length` bytes long.
fn repeat(input: &mut Vec<u8>, rng: &mut Rng, length: usize) {
    let (start, end) = rng.range(input.len());
    let part = input[start..end].to_vec();
    let times = length.saturating_sub(input.len()) / part.len().max(1);
    drop(input.splice(end..end, part.repeat(times)));
}

/// Replaces the next run of digits with `number`.
fn replace_number(input: &mut Vec<u8>, from: usize, number: &str) {
    let Some(start) = input[from..].iter().position(u8::is_ascii_digit).map(|at| from + at) else { return };
    let length = input[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    drop(input.splice(start..start + length, number.bytes()));
}
