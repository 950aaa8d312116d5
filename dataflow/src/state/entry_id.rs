//! The identity of a key in snapshots and on disk.

use std::hash::{Hash, Hasher};

/// Identifies a state entry across snapshots by two independent hashes of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryId {
    /// The hash that selects the bin.
    pub hash: u64,
    pub check: u64,
}

impl Hash for EntryId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash ^ self.check);
    }
}

impl EntryId {
    /// Derives the id of this key's entry in one part of a state, such as a window.
    pub fn within(self, part: i128) -> EntryId {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        let part = (part as u64).wrapping_add((part >> 64) as u64);
        EntryId { check: (self.check ^ part.wrapping_mul(ODD)).wrapping_mul(ODD), ..self }
    }

    pub(super) fn write(self, bytes: &mut Vec<u8>, length: u32) {
        bytes.extend_from_slice(&self.hash.to_le_bytes());
        bytes.extend_from_slice(&self.check.to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
    }
}
