//! Generates inputs by mutating seeds. Invariant: an input depends only on the target and the input's number.

use crate::{INPUT_BYTES, Target};
use rarog_testkit::Random;

/// Picks a subrange of `0..length`, usually a short one.
fn random_range(random: &mut Random, length: usize) -> (usize, usize) {
    let start = random.below(length + 1);
    let max_len = [8, 64, length][random.below(3)];
    (start, start + random.below((length - start).min(max_len) + 1))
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
        let random = &mut Random(number);
        let mut input = self.seeds[random.below(self.seeds.len())].clone();
        for _ in 0..=random.below(4) {
            self.mutate(&mut input, random);
        }
        if random.below(LONG) == 0 {
            repeat(&mut input, random, INPUT_BYTES);
        }
        input.truncate(INPUT_BYTES);
        input
    }

    fn mutate(&self, input: &mut Vec<u8>, random: &mut Random) {
        let (start, end) = random_range(random, input.len());
        match random.below(9) {
            0 if start < input.len() => input[start] ^= 1 << random.below(8),
            1 if start < input.len() => input[start] = BYTES[random.below(BYTES.len())],
            2 => drop(input.drain(start..end)),
            3 => input.truncate(start),
            4 => repeat(input, random, 2 * input.len()),
            5 => {
                let other = &self.seeds[random.below(self.seeds.len())];
                let (from, to) = random_range(random, other.len());
                drop(input.splice(start..end, other[from..to].iter().copied()));
            }
            6 => replace_number(input, start, NUMBERS[random.below(NUMBERS.len())]),
            _ if self.words.is_empty() => input.insert(start, random.next_u64() as u8),
            _ => drop(input.splice(start..start, self.words[random.below(self.words.len())].bytes())),
        }
    }
}

/// Repeats a random slice until the input is about `length` bytes long.
fn repeat(input: &mut Vec<u8>, random: &mut Random, length: usize) {
    let (start, end) = random_range(random, input.len());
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
