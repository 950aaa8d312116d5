//! How a pipeline is run and how its state is kept.

use rarog_connector_kinds::duration;
use rarog_lang::describe;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The shortest time between two checkpoints.
pub const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The longest time between two checkpoints. Input since the last one is read again after a crash.
pub const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_mins(10);

/// How the operator state of a pipeline is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StateSetting {
    /// In checkpoints on the cluster.
    #[default]
    Checkpointed,
    /// Only in the worker's memory, and lost if the worker fails. Inputs are acknowledged as soon as outputs are confirmed.
    Memory,
    /// Like `checkpointed`, and an edit that would lose something is rejected even with `keep_state=false`.
    Required,
}

/// The maximum number of workers per pipeline.
pub const MAX_WORKERS: u16 = 64;

/// The maximum total number of threads per pipeline, which equals the number of key bins.
pub const MAX_THREADS: u16 = 256;

/// On how many workers a pipeline runs, and on how many threads of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Parallelism {
    /// The number of workers that compute it together.
    pub workers: u16,
    /// The number of threads on each of them.
    pub threads: u16,
}

impl Default for Parallelism {
    fn default() -> Parallelism {
        Parallelism { workers: 1, threads: 1 }
    }
}

impl Parallelism {
    pub fn is_parallel(self) -> bool {
        self != Parallelism::default()
    }

    pub fn is_distributed(self) -> bool {
        self.workers > 1
    }

    /// Validates the parallelism for a pipeline with `replicas` replicas.
    pub fn check(self, replicas: u16) -> Result<(), String> {
        let Parallelism { workers, threads } = self;
        if !(1..=MAX_WORKERS).contains(&workers) {
            return Err(format!("workers is {workers}; it must be between 1 and {MAX_WORKERS}"));
        }
        if !(1..=MAX_THREADS / workers).contains(&threads) {
            let most = MAX_THREADS / workers;
            return Err(format!("threads is {threads}; with workers = {workers} it must be between 1 and {most}"));
        }
        if workers > 1 && replicas > 1 {
            return Err("workers and replicas cannot be combined; set replicas to 1".into());
        }
        Ok(())
    }
}

impl fmt::Display for Parallelism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count: u16| if count == 1 { "" } else { "s" };
        let Parallelism { workers, threads } = *self;
        write!(f, "{workers} worker{} × {threads} thread{}", plural(workers), plural(threads))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PipelineSettings {
    pub state: StateSetting,
    /// The time between checkpoints, unless one is requested earlier. `None` uses the worker's default.
    pub checkpoint_interval: Option<Duration>,
    /// The maximum serialized state size per replica, in bytes. `None` uses the worker's default.
    pub max_state: Option<u64>,
    pub parallelism: Parallelism,
    /// Whether its sources stay closed.
    pub is_paused: bool,
}

impl PipelineSettings {
    /// Returns whether the state is kept only in memory.
    pub fn is_in_memory(&self) -> bool {
        self.state == StateSetting::Memory
    }

    /// Returns whether both settings are equivalent for a worker.
    pub fn runs_like(&self, other: &PipelineSettings) -> bool {
        let of_worker = |it: &PipelineSettings| {
            (it.is_in_memory(), it.checkpoint_interval, it.max_state, it.parallelism, it.is_paused)
        };
        of_worker(self) == of_worker(other)
    }
}

/// A checkpoint interval in human-readable form, such as `5s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CheckpointInterval(pub Duration);

impl TryFrom<String> for CheckpointInterval {
    type Error = String;

    fn try_from(text: String) -> Result<CheckpointInterval, String> {
        let interval = duration::parse(&text);
        let possible = CHECKPOINT_INTERVAL_MIN..=CHECKPOINT_INTERVAL_MAX;
        interval.filter(|interval| possible.contains(interval)).map(CheckpointInterval).ok_or_else(|| {
            let [least, most] =
                [CHECKPOINT_INTERVAL_MIN, CHECKPOINT_INTERVAL_MAX].map(|it| CheckpointInterval(it).into());
            let least: String = least;
            let most: String = most;
            format!("{text:?} is not a valid checkpoint interval: use a duration from {least} to {most}, such as 5s")
        })
    }
}

impl From<CheckpointInterval> for String {
    fn from(CheckpointInterval(interval): CheckpointInterval) -> String {
        describe::duration(i64::try_from(interval.as_nanos()).unwrap_or(i64::MAX))
    }
}

/// A size in human-readable form, such as `512MiB`.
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

/// The smallest allowed state limit, which is far above the size of an empty state.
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
    fn parses_bounded_intervals() {
        let read = |text: &str| serde_json::from_value::<CheckpointInterval>(text.into());
        for (text, ms) in [("5s", 5_000), ("100ms", 100), ("10m", 600_000)] {
            let interval = read(text).expect(text);
            assert_eq!(interval.0.as_millis(), ms, "{text}");
            assert_eq!(String::from(interval), text);
        }
        for wrong in ["", "5", "-5s", "0s", "99ms", "601s", "1d", "5 s"] {
            let message = read(wrong).expect_err(wrong).to_string();
            assert!(
                message.contains(&format!("{wrong:?}")) && message.contains("from 100ms to 10m, such as 5s"),
                "{message}"
            );
        }
    }

    #[test]
    fn parallelism_has_limits() {
        let check = |workers, threads, replicas| Parallelism { workers, threads }.check(replicas);
        assert_eq!([check(64, 4, 1), check(1, 256, 3)], [Ok(()), Ok(())]);
        for (refused, cause) in [
            (check(0, 1, 1), "between 1 and 64"),
            (check(65, 1, 1), "between 1 and 64"),
            (check(1, 0, 1), "between 1 and 256"),
            (check(3, 86, 1), "between 1 and 85"),
            (check(2, 1, 2), "cannot be combined"),
        ] {
            assert!(refused.as_ref().is_err_and(|message| message.contains(cause)), "{refused:?}");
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
            let message = read(wrong).expect_err(wrong).to_string();
            assert!(message.contains(&format!("{wrong:?}")) && message.contains("such as 512MiB"), "{message}");
        }
    }
}
