//! A record's position in the arrival order of a run. It breaks ties between windows or matches that fire together.

use crate::batch::result_rank::ResultRank;
use crate::batch::{Origin, RecordCause, RowTag, Rows, phase};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A record's position in arrival order.
///
/// Packed, because every open run and window stores one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(C, packed)]
pub struct Arrival {
    /// The chunk and index of the causing record.
    record: u64,
    /// The index among the results of that record.
    number: u32,
    origin: Origin,
}

impl Arrival {
    /// Returns the arrival position of a row.
    #[inline]
    pub fn of(chunk: u64, rows: &Rows, row: usize) -> Arrival {
        let record = chunk << 24 | (rows.pos[row] >> phase::BITS).min((1 << 24) - 1);
        let RowTag { number, origin } = rows.tag(row);
        Arrival { record, number, origin }
    }

    /// Returns the chunk and index of the causing record.
    pub fn record(self) -> (u64, u64) {
        (self.record >> 24, self.record & ((1 << 24) - 1))
    }

    /// Returns the [short](crate::batch::RecordCause::short) cause that was stored with the record. Without one, the record
    /// is from a checkpoint of a run whose outputs had no ids, so this position is the same in every run.
    pub fn cause_or_own(self, stored: u64) -> u64 {
        if stored == 0 { RecordCause::of([self.record, self.number.into()]).short(0) } else { stored }
    }

    pub fn tag(self) -> RowTag {
        RowTag { number: self.number, origin: self.origin }
    }

    pub fn with_origin(self, origin: Origin) -> Arrival {
        Arrival { origin, ..self }
    }

    /// Returns the position for a deadline expiry, which sorts after all records with the same time.
    pub fn at_deadline(self) -> Arrival {
        Arrival { record: 1 << 63 | self.record, origin: Origin::Implied, ..self }
    }

    /// Returns the rank of a result whose first record is `self`. `key` is the hash of its key.
    pub fn rank(self, key: u64) -> ResultRank {
        let mut rank = ResultRank::fired(self.record, self.number, key);
        rank.origin = self.origin;
        rank
    }
}

/// Serialized as one integer. If the other fields have their defaults, it is as short as `record`.
impl Serialize for Arrival {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u128((self.origin as u128) << 96 | u128::from(self.number) << 64 | u128::from(self.record))
    }
}

impl<'de> Deserialize<'de> for Arrival {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Arrival, D::Error> {
        let all = u128::deserialize(deserializer)?;
        Ok(Arrival { record: all as u64, number: (all >> 64) as u32, origin: Origin::from_stored((all >> 96) as u8) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnumbered_arrival_serializes_as_record() {
        let plain = Arrival { record: 7 << 24 | 3, ..Arrival::default() };
        let bytes = postcard::to_vec(&plain);
        let record_bytes = postcard::to_vec(&{ plain.record });
        assert_eq!(bytes, record_bytes);
        let numbered = Arrival { number: 5, origin: Origin::Historical, ..plain };
        let bytes = postcard::to_vec(&numbered).expect("numbers can be written");
        assert_eq!(postcard::from_bytes(&bytes), Ok(numbered));
        assert!(plain < numbered && numbered < Arrival { record: plain.record + 1, ..plain });
    }
}
