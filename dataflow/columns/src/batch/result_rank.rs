//! A deterministic order for results with the same cause and time, independent of the number of peers.

use crate::batch::{Origin, RecordCause, RowCause, Rows, phase};
use serde::{Deserialize, Serialize};

/// Width of the result number that follows each segment of a path.
pub const NUMBER_BITS: u32 = 32;
const NUMBER: u64 = (1 << NUMBER_BITS) - 1;

/// The sort key of a result among those with the same cause and time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ResultRank {
    /// For a direct result: the segments of its path, each followed by its result number.
    /// For a fired result: the merge inputs that it came through (the last merge in the highest byte), the first record
    /// of its window (`chunk << 24 | index`), and that row's number among those derived from the record.
    pub parts: [u64; 3],
    /// The key hash of a fired result.
    pub key: u64,
    /// Its result number at each level of nesting.
    numbers: NestedNumbers,
    pub origin: Origin,
    pub cause: RowCause,
}

/// A rank as checkpoints store it.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct StoredRank([u64; 3], u64, NestedNumbers);

impl From<ResultRank> for StoredRank {
    #[inline]
    fn from(rank: ResultRank) -> StoredRank {
        StoredRank(rank.parts, rank.key, rank.numbers)
    }
}

impl From<StoredRank> for ResultRank {
    #[inline]
    fn from(StoredRank(parts, key, numbers): StoredRank) -> ResultRank {
        ResultRank { parts, key, numbers, ..ResultRank::FIRST }
    }
}

impl ResultRank {
    pub const FIRST: ResultRank = ResultRank {
        parts: [0; 3],
        key: 0,
        numbers: NestedNumbers(0),
        origin: Origin::Implied,
        cause: RowCause::RECORD,
    };

    /// Returns the rank of a result fired by a window, join or sequence, from its first record, that record's number,
    /// and the hash of its key.
    #[inline]
    pub fn fired(record: u64, number: u32, key: u64) -> ResultRank {
        ResultRank { parts: [0, record, u64::from(number)], key, ..ResultRank::FIRST }
    }

    #[inline]
    pub fn of(rows: &Rows, row: usize) -> ResultRank {
        rows.rank.as_ref().map_or_else(ResultRank::default, |rank| rank[row])
    }

    /// Returns the rank of result `number` of the row at `pos`. The results of one row keep their order on whichever
    /// peers their keys send them to.
    #[inline]
    pub fn numbered(mut self, pos: u64, number: u64) -> ResultRank {
        let free = self.parts.iter_mut().find(|part| !is_fired(pos) && **part & NUMBER == 0);
        match free {
            Some(part) => *part |= (number + 1).min(NUMBER),
            None => self.numbers.push(number),
        }
        self
    }

    /// See [`RowCause::branch`].
    #[inline]
    pub fn branch(self, number: u64) -> ResultRank {
        ResultRank { cause: self.cause.branch(number), ..self }
    }

    pub fn caused_by(self, cause: RecordCause) -> ResultRank {
        ResultRank { cause: RowCause::own(cause), ..self }
    }

    /// Returns the rank of the firing that a fired result belongs to.
    #[inline]
    pub fn unnumbered(self) -> ResultRank {
        ResultRank { numbers: NestedNumbers::default(), ..self }
    }

    /// Returns a rank that is not before `earlier`, and has the same key and numbers.
    #[inline]
    pub fn not_before(self, earlier: ResultRank) -> ResultRank {
        let [merges, record, number] = earlier.parts;
        if self < earlier { ResultRank { parts: [merges, record, number.saturating_add(1)], ..self } } else { self }
    }

    /// Returns a value that distinguishes windows that fire at the same time.
    #[inline]
    pub fn fingerprint(&self, instance: u64) -> u64 {
        /// An odd multiplier that mixes bits.
        const MIX: u64 = 0x9E37_79B9_7F4A_7C15;
        let parts = self.parts.into_iter().chain([self.key, self.numbers.0]);
        parts.fold(instance, |all, part| all.wrapping_mul(MIX).rotate_left(32) ^ part)
    }
}

/// A zero-padded list of numbers, outermost first, in an order-preserving encoding of one, two or four bytes each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct NestedNumbers(u64);

/// The first number that takes two bytes.
const TWO_BYTES: u64 = 0x7F;
/// The first that takes four.
const FOUR_BYTES: u64 = TWO_BYTES + (1 << 14);

impl NestedNumbers {
    /// Appends the innermost number. If it does not fit, it is added to the low bits as a best effort.
    fn push(&mut self, number: u64) {
        let (bits, code) = match number {
            0..TWO_BYTES => (8, number + 1),
            TWO_BYTES..FOUR_BYTES => (16, 1 << 15 | (number - TWO_BYTES)),
            _ => (32, 0b11 << 30 | (number - FOUR_BYTES).min((1 << 30) - 1)),
        };
        let used: u32 = self.codes().map(|(bits, _)| bits).sum();
        match 64_u32.checked_sub(used + bits) {
            Some(shift) => self.0 |= code << shift,
            None => self.0 = self.0.saturating_add(number),
        }
    }

    /// Bits and value of each number.
    fn codes(self) -> impl Iterator<Item = (u32, u64)> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            let (bits, number) = match rest >> 56 {
                _ if rest == 0 => return None,
                first @ 0..0x80 => (8, first.saturating_sub(1)),
                0x80..0xC0 => (16, (rest >> 48 & ((1 << 14) - 1)) + TWO_BYTES),
                _ => (32, (rest >> 32 & ((1 << 30) - 1)) + FOUR_BYTES),
            };
            rest <<= bits;
            Some((bits, number))
        })
    }
}

/// Returns whether `pos` is the position of a result fired by the watermark.
#[inline]
pub fn is_fired(pos: u64) -> bool {
    phase::of(pos) == phase::FIRED
}

/// Breaks ties between results with equal cause, time and rank, so that they keep their current order.
pub fn number_ties(pos: &[u64], time: &[i64], rank: &mut [ResultRank]) {
    let mut first = 0;
    while first < rank.len() {
        let ties = |row: &usize| (pos[*row], time[*row], rank[*row]) == (pos[first], time[first], rank[first]);
        let end = (first..rank.len()).find(|row| !ties(row)).unwrap_or(rank.len());
        if end - first > 1 {
            for (row, number) in (first..end).zip(0..) {
                rank[row] = rank[row].numbered(pos[row], number);
            }
        }
        first = end;
    }
}

/// Returns the rank of correction `number` that a late row causes directly. Corrections caused by fired rows are
/// ordered like other fired results, by their windows.
pub fn corrected(rows: &Rows, row: usize, number: u64) -> Option<ResultRank> {
    let pos = rows.pos[row];
    (!is_fired(pos)).then(|| ResultRank::of(rows, row).numbered(pos, number).branch(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(numbers: &[u64]) -> ResultRank {
        numbers.iter().fold(ResultRank::default(), |rank, number| rank.numbered(phase::FIRED, *number))
    }

    #[test]
    fn nested_ranks_sort_lexicographically() {
        let numbers = [0, 1, TWO_BYTES - 1, TWO_BYTES, FOUR_BYTES - 1, FOUR_BYTES, 1 << 29];
        let pairs: Vec<[u64; 2]> = numbers.iter().flat_map(|outer| numbers.map(|inner| [*outer, inner])).collect();
        let ranks: Vec<ResultRank> = pairs.iter().map(|pair| of(pair)).collect();
        assert!(ranks.is_sorted_by(|one, next| one < next), "{ranks:x?}");
        for (pair, rank) in pairs.iter().zip(ranks) {
            assert!(of(&pair[..1]) < rank);
            assert!(rank.numbers.codes().map(|(_, number)| number).eq(*pair));
        }
    }

    #[test]
    fn overflowing_numbers_keep_order() {
        let deep = |last: u64| of(&[1, 2, 3, 4, 5, 6, 7, 8, last]);
        assert!(deep(1) < deep(2) && deep(2) < deep(300));
        assert!(of(&[0, 1 << 40]) > of(&[0, 5]));
    }

    #[test]
    fn direct_results_number_path_segments_first() {
        let rank = (0..5).fold(ResultRank::default(), |rank, number| rank.numbered(phase::DIRECT, number));
        assert_eq!(rank.parts, [1, 2, 3]);
        assert_eq!(rank.numbers.codes().map(|(_, number)| number).collect::<Vec<_>>(), [3, 4]);
    }
}
