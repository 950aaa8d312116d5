//! Metrics as text, in the exposition format of Prometheus.
//!
//! Invariant: no two samples of a family have the same labels, because scrapers reject duplicates. Replicas of a
//! pipeline on one worker share labels, as do standalone pipelines with the same name, so their counters are summed and
//! their gauges are reduced to one value.

use std::collections::BTreeMap;
use std::fmt::Display;

/// A call count and the calls' total duration.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallDurations {
    pub times: u64,
    pub ns: u64,
}

/// Formats samples in the given order. Their labels must be distinct.
pub fn family(
    name: &str,
    kind: &str,
    help: &str,
    samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
) -> String {
    head(name, kind, help)
        + &samples.into_iter().map(|(labels, value)| line(name, labels.as_ref(), value)).collect::<String>()
}

/// Formats a metric without labels.
pub fn single(name: &str, kind: &str, help: &str, value: impl Display) -> String {
    family(name, kind, help, [("", value)])
}

/// A counter by labels. One whose released name lacks the suffix `_total` is also written with it.
pub fn counter(name: &str, help: &str, samples: impl IntoIterator<Item = (String, u64)>) -> String {
    let samples = merge_samples(samples, |one, other| one + other);
    let named = |name: &str| family(name, "counter", help, &samples);
    if name.ends_with("_total") { named(name) } else { named(name) + &named(&format!("{name}_total")) }
}

/// Formats a gauge. `merge` combines values that have the same labels.
pub fn gauge<V: Display>(
    name: &str,
    help: &str,
    merge: fn(V, V) -> V,
    samples: impl IntoIterator<Item = (String, V)>,
) -> String {
    family(name, "gauge", help, merge_samples(samples, merge))
}

/// Formats durations as a summary without quantiles.
pub fn summary(name: &str, help: &str, samples: impl IntoIterator<Item = (String, CallDurations)>) -> String {
    let sum = |one: CallDurations, other: CallDurations| CallDurations {
        times: one.times + other.times,
        ns: one.ns + other.ns,
    };
    ordered_summary(name, help, merge_samples(samples, sum))
}

/// Formats a summary in the given order. The labels must be distinct.
pub fn ordered_summary(name: &str, help: &str, samples: impl IntoIterator<Item = (String, CallDurations)>) -> String {
    let lines = |(labels, spent): (String, CallDurations)| {
        let seconds = spent.ns as f64 / 1e9;
        line(&format!("{name}_sum"), &labels, seconds) + &line(&format!("{name}_count"), &labels, spent.times)
    };
    head(name, "summary", help) + &samples.into_iter().map(lines).collect::<String>()
}

/// Formats a summary with quantiles, whose labels must include the quantile. Across replicas, the maximum is reported.
pub fn summary_with_quantiles(
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, CallDurations)>,
    quantiles: impl IntoIterator<Item = (String, f64)>,
) -> String {
    let quantiles = merge_samples(quantiles, f64::max);
    summary(name, help, samples)
        + &quantiles.iter().map(|(labels, value)| line(name, labels, value)).collect::<String>()
}

/// Formats a label set.
pub fn labels<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs: Vec<String> = pairs.into_iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

/// Merges samples that have the same labels.
fn merge_samples<V>(samples: impl IntoIterator<Item = (String, V)>, join: fn(V, V) -> V) -> BTreeMap<String, V> {
    let mut joined = BTreeMap::new();
    for (labels, value) in samples {
        let value = match joined.remove(&labels) {
            Some(other) => join(other, value),
            None => value,
        };
        joined.insert(labels, value);
    }
    joined
}

fn head(name: &str, kind: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
}

fn line(name: &str, labels: &str, value: impl Display) -> String {
    format!("{name}{labels} {value}\n")
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
