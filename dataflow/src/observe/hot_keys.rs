//! Finds the key that sends a large share of an operator's rows to one peer.
//!
//! Each exchange offers a sample of its keys to a Misra-Gries summary, which underestimates the share of a key by at most
//! one part in [`COUNTERS`].

use parking_lot::Mutex;
use rarog_plan::plan::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The sampling interval in rows. It is prime, to avoid aliasing with periodic input.
pub const SAMPLING_STRIDE: usize = 61;
const COUNTERS: usize = 32;
/// Counts are halved at this total, so that recent rows weigh most.
const MAX_SAMPLES: u64 = 4096;
const MIN_SAMPLES: u64 = 32;
/// A key is hot if it gives its peer this much more than the mean load.
const EXCESS_LOAD: f64 = 0.25;
const MIN_SHARE: f64 = 0.1;

#[derive(Debug, Default)]
pub struct HotKeys(Mutex<KeySamples>);

/// The summaries of all keyed operators.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct KeySamples(BTreeMap<NodeId, KeySummary>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct KeySummary {
    total: u64,
    /// Hash, count and text.
    keys: Vec<(u64, u64, String)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct HotKey {
    pub node: NodeId,
    pub key: String,
    /// Its share of the operator's recent input, from 0 to 1.
    pub share: f64,
}

impl KeySummary {
    fn add(&mut self, hash: u64, mut count: u64, text: impl FnOnce() -> String) {
        if let Some((_, known, _)) = self.keys.iter_mut().find(|(known, ..)| *known == hash) {
            *known += count;
            return;
        }
        if self.keys.len() == COUNTERS {
            let least = self.keys.iter().map(|(_, known, _)| *known).fold(count, u64::min);
            self.reduce(|known| known - least);
            count -= least;
        }
        if count > 0 {
            self.keys.push((hash, count, text()));
        }
    }

    fn reduce(&mut self, reduced: impl Fn(u64) -> u64) {
        for (_, count, _) in &mut self.keys {
            *count = reduced(*count);
        }
        self.keys.retain(|(_, count, _)| *count > 0);
    }

    fn count(&mut self, samples: u64) {
        self.total += samples;
        while self.total > MAX_SAMPLES {
            self.total /= 2;
            self.reduce(|count| count / 2);
        }
    }
}

impl HotKeys {
    /// Samples the keys of some `rows`, whose hashes are in `hashes`.
    pub(crate) fn offer(
        &self,
        node: NodeId,
        rows: impl Iterator<Item = usize>,
        hashes: &[u64],
        text: impl Fn(usize) -> String,
    ) {
        let mut samples = self.0.lock();
        let summary = samples.0.entry(node).or_default();
        let count = rows.map(|row| summary.add(hashes[row], 1, || text(row))).count();
        summary.count(count as u64);
    }

    /// Removes the samples, to add them to those of another process.
    pub fn take(&self) -> KeySamples {
        std::mem::take(&mut self.0.lock())
    }

    pub fn add(&self, other: KeySamples) {
        let mut samples = self.0.lock();
        for (node, KeySummary { total, keys }) in other.0 {
            let summary = samples.0.entry(node).or_default();
            for (hash, count, text) in keys {
                summary.add(hash, count, || text);
            }
            summary.count(total);
        }
    }

    /// Returns the key with the largest share, if it skews the load of `peers` peers.
    pub fn hottest(&self, peers: usize) -> Option<HotKey> {
        let threshold = (EXCESS_LOAD / peers.checked_sub(1)? as f64).max(MIN_SHARE);
        let samples = self.0.lock();
        let summaries = samples.0.iter().filter(|(_, summary)| summary.total >= MIN_SAMPLES);
        let hottest = summaries.filter_map(|(node, summary)| {
            let (_, count, key) = summary.keys.iter().max_by_key(|(_, count, _)| *count)?;
            Some(HotKey { node: *node, key: key.clone(), share: *count as f64 / summary.total as f64 })
        });
        hottest.filter(|hot| hot.share >= threshold).max_by(|one, other| one.share.total_cmp(&other.share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sampled(key_of: impl Fn(u64) -> u64) -> HotKeys {
        let keys = HotKeys::default();
        let hashes = (0..20_000).map(key_of).collect::<Vec<_>>();
        for start in (0..hashes.len()).step_by(100) {
            keys.offer(3, start..start + 100, &hashes, |row| format!("k{}", hashes[row]));
        }
        keys
    }

    #[test]
    fn only_skewed_keys_are_hot() {
        assert_eq!(sampled(|row| row % 1000).hottest(4), None);
        let skewed = sampled(|row| if row % 5 == 0 { 7 } else { 1000 + row });
        let hot = skewed.hottest(4).unwrap();
        assert!(hot.node == 3 && hot.key == "k7" && (0.16..=0.21).contains(&hot.share), "{hot:?}");
        assert_eq!((skewed.hottest(2), skewed.hottest(1)), (None, None));
    }

    #[test]
    fn samples_of_processes_add_up() {
        let keys = sampled(|row| row);
        keys.add(sampled(|_| 7).take());
        assert!(keys.hottest(2).is_some_and(|hot| hot.key == "k7" && (0.4..0.6).contains(&hot.share)));
    }
}
