//! Sums of floats and their squares without rounding, from which a term can be removed without a trace.

use crate::state::heap_size::heap_size;

const DIGIT_BITS: i32 = 32;
/// Beyond this many limbs, zeros at either end are dropped.
const TRIM_LIMBS: usize = 8;

/// The number `magnitude` × 2^`exponent`, with a sign.
#[derive(Clone, Copy)]
pub struct Addend {
    magnitude: u128,
    exponent: i32,
    is_negative: bool,
}

impl Addend {
    /// `float` must be finite.
    #[inline]
    pub fn of_float(float: f64) -> Addend {
        let bits = float.to_bits();
        let biased = (bits >> 52 & 0x7ff) as i32;
        let mantissa = bits & ((1 << 52) - 1) | u64::from(biased > 0) << 52;
        Addend { magnitude: mantissa.into(), exponent: biased.max(1) - 1075, is_negative: float < 0.0 }
    }

    pub fn of_int(int: i128) -> Addend {
        Addend { magnitude: int.unsigned_abs(), exponent: 0, is_negative: int < 0 }
    }

    /// The magnitude must fit in 64 bits.
    #[inline]
    pub fn squared(self) -> Addend {
        Addend { magnitude: self.magnitude * self.magnitude, exponent: 2 * self.exponent, is_negative: false }
    }
}

/// A fixed-point number in base 2^32. Each limb is the sum of the terms' digits at its place, without carries, so it
/// holds 2^31 terms.
#[derive(Clone, Default)]
pub struct ExactSum {
    /// The place of the first limb.
    lowest: i32,
    limbs: Vec<i64>,
}

heap_size!(ExactSum { limbs });

impl ExactSum {
    #[inline]
    pub fn prefetch(&self) {
        rarog_columns::cpu::prefetch(&*self.limbs);
    }

    /// Adds a term if `sign` is 1, and removes it if `sign` is -1.
    #[inline]
    pub fn add(&mut self, Addend { magnitude, exponent, is_negative }: Addend, sign: i64) {
        if magnitude == 0 {
            return;
        }
        let place = exponent.div_euclid(DIGIT_BITS);
        let shift = exponent.rem_euclid(DIGIT_BITS) as u32;
        let digits = (u128::BITS - magnitude.leading_zeros() + shift).div_ceil(u32::BITS) as usize;
        if place < self.lowest || (place - self.lowest) as usize + digits > self.limbs.len() {
            self.extend(place, digits);
        }
        let sign = if is_negative { -sign } else { sign };
        let limbs = &mut self.limbs[(place - self.lowest) as usize..][..digits];
        limbs[0] += sign * i64::from((magnitude as u32) << shift);
        let mut rest = magnitude >> (u32::BITS - shift);
        for limb in &mut limbs[1..] {
            *limb += sign * i64::from(rest as u32);
            rest >>= u32::BITS;
        }
        if self.limbs.len() > TRIM_LIMBS {
            self.trim();
        }
    }

    fn extend(&mut self, place: i32, digits: usize) {
        if self.limbs.is_empty() {
            self.lowest = place;
        }
        let below = usize::try_from(self.lowest - place).unwrap_or(0);
        self.limbs.splice(..0, std::iter::repeat_n(0, below));
        self.lowest -= below as i32;
        self.limbs.resize(self.limbs.len().max((place - self.lowest) as usize + digits), 0);
    }

    fn trim(&mut self) {
        self.limbs.truncate(self.limbs.iter().rposition(|limb| *limb != 0).map_or(0, |last| last + 1));
        let zeros = self.limbs.iter().take_while(|limb| **limb == 0).count();
        self.limbs.drain(..zeros);
        self.lowest += zeros as i32;
    }

    fn places(&self) -> impl DoubleEndedIterator<Item = (i32, i128)> {
        self.limbs.iter().enumerate().map(|(index, limb)| (self.lowest + index as i32, i128::from(*limb)))
    }

    /// Returns the sum divided by `divisor`. The result is infinite if it overflows.
    #[inline]
    pub fn divided_by(&self, divisor: f64) -> f64 {
        let mut leading: i128 = 0;
        let mut exponent = 0;
        for (place, limb) in self.places().rev() {
            if leading.unsigned_abs() >> 94 > 0 {
                break;
            }
            leading = (leading << DIGIT_BITS) + limb;
            exponent = place * DIGIT_BITS;
        }
        let mut value = leading as f64 / divisor;
        while exponent != 0 {
            let step = exponent.clamp(-960, 960);
            value *= f64::from_bits(((1023 + step) as u64) << 52);
            exponent -= step;
        }
        value
    }

    /// Returns the sum of terms that are all 64-bit integers.
    pub fn as_int(&self) -> i128 {
        self.places().filter(|(_, limb)| *limb != 0).map(|(place, limb)| limb << (place * DIGIT_BITS)).sum()
    }

    /// Returns the sample variance of `count` numbers with this sum, given the sum of their squares.
    pub fn variance(&self, squares: &ExactSum, count: u64) -> f64 {
        let term = |place: i32, product: i128| Addend { exponent: place * DIGIT_BITS, ..Addend::of_int(product) };
        let mut numerator = ExactSum::default();
        for (place, limb) in squares.places() {
            numerator.add(term(place, limb * i128::from(count)), 1);
        }
        for (place, limb) in self.places() {
            for (other_place, other) in self.places() {
                numerator.add(term(place + other_place, limb * other), -1);
            }
        }
        numerator.divided_by(count as f64 * (count - 1) as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::Random;

    fn sums(floats: &[f64]) -> [ExactSum; 2] {
        let mut sums = [ExactSum::default(), ExactSum::default()];
        for term in floats.iter().copied().map(Addend::of_float) {
            sums[0].add(term, 1);
            sums[1].add(term.squared(), 1);
        }
        sums
    }

    #[test]
    fn sum_of_two_floats_is_rounded_like_their_addition() {
        let mut random = Random(1);
        for _ in 0..10_000 {
            let exponent = random.below(2000) as u64;
            let [a, b] = [0, random.below(12) as u64].map(|more| {
                let sign = (random.below(2) as u64) << 63;
                f64::from_bits(sign | (exponent + more) << 52 | random.below(1 << 52) as u64)
            });
            assert_eq!(sums(&[a, b])[0].divided_by(1.0), a + b, "{a:e} + {b:e}");
        }
    }

    #[test]
    fn removed_terms_leave_no_error() {
        let [mut sum, mut squares] = sums(&[f64::MAX, 0.1, f64::MAX, 5e-324, -1e300, 0.2, 0.4]);
        assert_eq!(sum.divided_by(1.0), f64::INFINITY);
        for term in [f64::MAX, f64::MAX, 5e-324, -1e300].map(Addend::of_float) {
            sum.add(term, -1);
            squares.add(term.squared(), -1);
        }
        let fresh = sums(&[0.1, 0.2, 0.4]);
        assert_eq!(sum.divided_by(1.0), fresh[0].divided_by(1.0));
        assert_eq!(sum.variance(&squares, 3), fresh[0].variance(&fresh[1], 3));
        assert!(sum.limbs.len() <= TRIM_LIMBS && squares.limbs.len() <= TRIM_LIMBS);
    }

    #[test]
    fn variance_does_not_cancel() {
        let variance = |floats: &[f64]| {
            let [sum, squares] = sums(floats);
            sum.variance(&squares, floats.len() as u64)
        };
        assert_eq!(variance(&[1e15 + 1.0, 1e15 + 2.0, 1e15 + 4.0]), 7.0 / 3.0);
        assert_eq!(variance(&[0.1; 7]), 0.0);
        assert_eq!(variance(&[-1e200; 3]), 0.0);
    }
}
