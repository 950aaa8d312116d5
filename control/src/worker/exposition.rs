//! Metrics as text, in the exposition format of Prometheus.
//!
//! Invariant: no two samples of a family have the same labels, which scrapers refuse. Replicas of one pipeline on one worker have
//! the same, and so have pipelines of one name that were deployed there directly: what they count is added up, and of their
//! gauges one stands for all.

use std::collections::BTreeMap;
use std::fmt::Display;

/// How often something was done, and how long that took in all.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallDurations {
    pub times: u64,
    pub ns: u64,
}

/// A counter by labels. One whose released name lacks the suffix `_total` is also written with it.
pub fn counter(name: &str, help: &str, samples: impl IntoIterator<Item = (String, u64)>) -> String {
    let samples = joined(samples, |one, other| one + other);
    let family = |name: &str| {
        head(name, "counter", help)
            + &samples.iter().map(|(labels, value)| line(name, labels, value)).collect::<String>()
    };
    if name.ends_with("_total") { family(name) } else { family(name) + &family(&format!("{name}_total")) }
}

/// What is so at the moment, by labels; `stands` chooses between two values.
pub fn gauge<V: Display>(
    name: &str,
    help: &str,
    stands: fn(V, V) -> V,
    samples: impl IntoIterator<Item = (String, V)>,
) -> String {
    let samples = joined(samples, stands);
    head(name, "gauge", help) + &samples.iter().map(|(labels, value)| line(name, labels, value)).collect::<String>()
}

/// What takes time, by labels: a summary without quantiles.
pub fn summary(name: &str, help: &str, samples: impl IntoIterator<Item = (String, CallDurations)>) -> String {
    let sum = |one: CallDurations, other: CallDurations| CallDurations {
        times: one.times + other.times,
        ns: one.ns + other.ns,
    };
    let lines = |(labels, spent): (&String, &CallDurations)| {
        let seconds = spent.ns as f64 / 1e9;
        line(&format!("{name}_sum"), labels, seconds) + &line(&format!("{name}_count"), labels, spent.times)
    };
    head(name, "summary", help) + &joined(samples, sum).iter().map(lines).collect::<String>()
}

/// The same with quantiles, whose labels name them; of replicas the longest stands for all.
pub fn summary_with_quantiles(
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (String, CallDurations)>,
    quantiles: impl IntoIterator<Item = (String, f64)>,
) -> String {
    let quantiles = joined(quantiles, f64::max);
    summary(name, help, samples)
        + &quantiles.iter().map(|(labels, value)| line(name, labels, value)).collect::<String>()
}

/// Labels, as they stand behind a name.
pub fn labels<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs: Vec<String> = pairs.into_iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

/// One sample for all that have the same labels.
fn joined<V>(samples: impl IntoIterator<Item = (String, V)>, join: fn(V, V) -> V) -> BTreeMap<String, V> {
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
