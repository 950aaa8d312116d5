//! What the end of a finite input does to event time.

use serde::{Deserialize, Serialize};

/// What becomes of the windows and deadlines that are open when the input ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum InputEnd {
    /// Windows close. An absence whose deadline is after the last event is undecided.
    #[default]
    Close,
    /// Windows close, and all absences fire.
    Flush,
    /// Windows and absences stay open.
    Keep,
}

impl std::str::FromStr for InputEnd {
    type Err = serde::de::value::Error;

    fn from_str(name: &str) -> Result<InputEnd, Self::Err> {
        InputEnd::deserialize(serde::de::value::StrDeserializer::new(name))
    }
}
