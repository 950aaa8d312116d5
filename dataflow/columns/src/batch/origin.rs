//! Whether a row is a result of a `history:` or of live input.

use serde::{Deserialize, Serialize};

/// Checkpoints store the discriminant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Origin {
    /// Its chunk decides for a direct result, and its time for a fired one.
    #[default]
    Implied,
    Historical,
    Live,
    /// A change of a table after its sinks have got its rows. For all other readers, its time decides.
    LaterChange,
    /// A row of a table at the end of the history, which only sinks get.
    CurrentRow,
}

impl Origin {
    /// Returns the origin of a stored record.
    pub fn from_stored(discriminant: u8) -> Origin {
        let stored = [Origin::Historical, Origin::Live];
        stored.into_iter().find(|origin| *origin as u8 == discriminant).unwrap_or_default()
    }

    pub fn of_record(is_historical: bool) -> Origin {
        if is_historical { Origin::Historical } else { Origin::Live }
    }
}

/// What a stateful operator is told about an input row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowTag {
    /// Its number among the rows that the same record caused, across all peers.
    pub number: u32,
    pub origin: Origin,
}
