//! What a pipeline may be given beside its [`super::spec::PipelineSpec`].
//!
//! That is stored in a format whose structs cannot get fields. So settings are stored beside it, as a list: it grows by new variants of
//! [`StoredSetting`], and a pipeline without settings has none.

use rarog_lang::describe;
use rarog_lang::eval::time::parse_duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The shortest time between two checkpoints.
pub const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The longest. What came since the last one is read again after a crash.
pub const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// How the operator state of a pipeline is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StateSetting {
    /// In checkpoints on the cluster.
    #[default]
    Checkpointed,
    /// Only in the worker's memory, and lost if the worker fails. Inputs are acknowledged as soon as outputs are confirmed.
    Memory,
    /// Like `checkpointed`, and a deployment that would discard an operator's state is rejected.
    Required,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PipelineSettings {
    /// What becomes of its state.
    pub state: StateSetting,
    /// Time between two checkpoints, unless somebody waits for one; `None`: as the worker has it.
    pub checkpoint_interval: Option<Duration>,
    /// What the state of each replica may take as it is stored, in bytes; `None`: what the worker has.
    pub max_state: Option<u64>,
}

/// By name, the settings of the pipelines of a group that have some.
pub type GroupSettings = BTreeMap<Arc<str>, Vec<StoredSetting>>;

/// One setting, if it is not the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredSetting {
    /// See [`PipelineSettings::state`].
    State(StateSetting),
    /// See [`PipelineSettings::checkpoint_interval`].
    CheckpointInterval(Duration),
    /// See [`PipelineSettings::max_state`].
    MaxState(u64),
}

impl PipelineSettings {
    /// From what is stored.
    pub fn of(stored: &[StoredSetting]) -> PipelineSettings {
        let mut settings = PipelineSettings::default();
        for setting in stored {
            match setting {
                StoredSetting::State(state) => settings.state = *state,
                StoredSetting::CheckpointInterval(interval) => settings.checkpoint_interval = Some(*interval),
                StoredSetting::MaxState(bytes) => settings.max_state = Some(*bytes),
            }
        }
        settings
    }

    /// As it is stored: the same settings are always the same list.
    pub fn stored(&self) -> Vec<StoredSetting> {
        let state = (self.state != StateSetting::default()).then_some(StoredSetting::State(self.state));
        let interval = self.checkpoint_interval.map(StoredSetting::CheckpointInterval);
        [state, interval, self.max_state.map(StoredSetting::MaxState)].into_iter().flatten().collect()
    }

    /// Is its state in memory alone?
    pub fn is_in_memory(&self) -> bool {
        self.state == StateSetting::Memory
    }

    /// Does a worker do the same with both?
    pub fn runs_like(&self, other: &PipelineSettings) -> bool {
        let of_worker = |it: &PipelineSettings| (it.is_in_memory(), it.checkpoint_interval, it.max_state);
        of_worker(self) == of_worker(other)
    }
}

/// A time between two checkpoints as people write it: `5s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CheckpointInterval(pub Duration);

impl TryFrom<String> for CheckpointInterval {
    type Error = String;

    fn try_from(text: String) -> Result<CheckpointInterval, String> {
        let interval = parse_duration(&text).and_then(|ns| u64::try_from(ns).ok()).map(Duration::from_nanos);
        let possible = CHECKPOINT_INTERVAL_MIN..=CHECKPOINT_INTERVAL_MAX;
        interval.filter(|interval| possible.contains(interval)).map(CheckpointInterval).ok_or_else(|| {
            let [least, most] =
                [CHECKPOINT_INTERVAL_MIN, CHECKPOINT_INTERVAL_MAX].map(|it| CheckpointInterval(it).into());
            let (least, most): (String, String) = (least, most);
            format!("{text:?} is not a valid checkpoint interval: use a duration from {least} to {most}, such as 5s")
        })
    }
}

impl From<CheckpointInterval> for String {
    fn from(CheckpointInterval(interval): CheckpointInterval) -> String {
        describe::duration(i64::try_from(interval.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// A size as people write it: `512MiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ByteSize(pub u64);

/// Units of sizes, largest first of each kind.
const SIZE_UNITS: [(&str, u64); 6] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
];

/// The least that a state may be bounded to: what an empty one takes is far less.
const SIZE_MIN: u64 = 1_000_000;

impl TryFrom<String> for ByteSize {
    type Error = String;

    fn try_from(text: String) -> Result<ByteSize, String> {
        let size = SIZE_UNITS.iter().find_map(|(unit, bytes)| {
            let number: u64 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
            number.checked_mul(*bytes)
        });
        size.filter(|size| *size >= SIZE_MIN)
            .map(ByteSize)
            .ok_or_else(|| format!("{text:?} is not a valid state size: use at least 1MB, such as 512MiB or 2GiB"))
    }
}

impl From<ByteSize> for String {
    fn from(ByteSize(size): ByteSize) -> String {
        let whole = SIZE_UNITS.iter().find(|(_, bytes)| size.is_multiple_of(*bytes));
        whole.map_or_else(|| format!("{size} bytes"), |(unit, bytes)| format!("{}{unit}", size / bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_durations_within_bounds() {
        let read = |text: &str| serde_json::from_value::<CheckpointInterval>(text.into());
        for (text, ms) in [("5s", 5_000), ("100ms", 100), ("10m", 600_000)] {
            let interval = read(text).expect(text);
            assert_eq!(interval.0.as_millis(), ms, "{text}");
            assert_eq!(String::from(interval), text);
        }
        for wrong in ["", "5", "-5s", "0s", "99ms", "601s", "1d", "5 s"] {
            let why = read(wrong).expect_err(wrong).to_string();
            assert!(why.contains(&format!("{wrong:?}")) && why.contains("from 100ms to 10m, such as 5s"), "{why}");
        }
    }

    #[test]
    fn settings_are_stored_by_name_and_defaults_are_not() {
        assert_eq!(PipelineSettings::default().stored(), []);
        for state in [StateSetting::Checkpointed, StateSetting::Memory, StateSetting::Required] {
            for checkpoint_interval in [None, Some(Duration::from_secs(5))] {
                for max_state in [None, Some(5 << 30)] {
                    let settings = PipelineSettings { state, checkpoint_interval, max_state };
                    assert_eq!(PipelineSettings::of(&settings.stored()), settings);
                }
            }
        }
    }

    #[test]
    fn sizes_have_units() {
        let read = |text: &str| serde_json::from_value::<ByteSize>(text.into());
        for (text, bytes) in [("512MiB", 512 << 20), ("2GiB", 2 << 30), ("1MB", 1_000_000), ("3TB", 3_000_000_000_000)]
        {
            let size = read(text).expect(text);
            assert_eq!((size.0, String::from(size)), (bytes, text.to_owned()));
        }
        for wrong in ["", "512", "512M", "0GiB", "-1GB", "1.5GiB", "MiB", "99999999999999TiB"] {
            let why = read(wrong).expect_err(wrong).to_string();
            assert!(why.contains(&format!("{wrong:?}")) && why.contains("such as 512MiB"), "{why}");
        }
    }
}
