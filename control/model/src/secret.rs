//! A wrapper for keys and passwords.
//!
//! Invariant: `Debug` never reveals the value. It leaves the process only through deliberate serialization (Raft,
//! orders to workers).

use serde::{Deserialize, Serialize};
use std::fmt;

/// A key or password. `Debug` shows `***`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// Returns the plain value. Call this only where it is used.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
