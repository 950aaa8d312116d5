//! Prometheus remote write 1.0, for outputs in the text format: `name{label="value"} 1.5 1767225600000`.
//!
//! Prometheus refuses a request with a sample that is older than its series, but silently drops one that is older than
//! another in the same request. Invariant: the samples of a series are sent in the order of their timestamps.

use super::batch::RequestBody;
use super::order::PendingOutput;
use crate::message::Output;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) const VERSION_HEADER: (&str, &str) = ("x-prometheus-remote-write-version", "0.1.0");

/// At least this many of the most recently written series are remembered.
const REMEMBERED_SERIES: usize = 500_000;

/// Prometheus refuses samples that are an hour older than its newest of any series. Recent versions have this limit too.
const MAX_AHEAD_MS: u128 = 600_000;

const NAME_LABEL: &str = "__name__";

/// The samples of one output.
#[derive(Debug, Default)]
pub(super) struct Samples {
    /// A `WriteRequest`. Concatenating two of them merges them.
    encoded: Vec<u8>,
    samples: Vec<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The hash of the labels.
    series: u64,
    time_ms: i64,
    value: f64,
}

impl Samples {
    pub fn parse(payload: &[u8]) -> Result<Samples, String> {
        let text = str::from_utf8(payload).map_err(|_| "the body is not UTF-8")?;
        let mut all = Samples::default();
        let latest_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() + MAX_AHEAD_MS;
        for line in sample_lines(text) {
            let (labels, value, time_ms) = parse_line(line)
                .ok_or("the body is not in the text format of Prometheus, with timestamps and distinct labels")?;
            if u128::try_from(time_ms).is_ok_and(|time_ms| time_ms >= latest_ms) {
                return Err(
                    "its time is 10 minutes or more ahead of this machine's clock, which can make Prometheus refuse \
                     the samples of other series; correct the clock of its device"
                        .into(),
                );
            }
            let mut hasher = DefaultHasher::new();
            labels.hash(&mut hasher);
            all.samples.push(Sample { series: hasher.finish(), time_ms, value });
            encode_series(&mut all.encoded, &labels, value, time_ms);
        }
        all.samples.sort_unstable_by_key(|sample| sample.series);
        if all.samples.array_windows().any(|[sample, next]| sample.series == next.series) {
            return Err("two of its fields are written to the same series".into());
        }
        Ok(all)
    }

    /// Returns `None` if there are no samples.
    pub fn time_ms(&self) -> Option<i64> {
        self.samples.iter().map(|sample| sample.time_ms).min()
    }
}

fn sample_lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').map(str::trim_ascii).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// A query for the samples of an output.
pub(super) struct SampleQuery<'o> {
    pub path: String,
    samples: Vec<(Labels<'o>, f64, i64)>,
}

impl<'o> SampleQuery<'o> {
    /// Returns `None` unless `write_path` is that of Prometheus, whose query API is next to it.
    pub fn new(write_path: &str, output: &'o Output) -> Option<SampleQuery<'o>> {
        let prefix = write_path.strip_suffix("/api/v1/write")?;
        let lines = sample_lines(str::from_utf8(&output.payload).ok()?);
        let samples: Vec<_> = lines.map(parse_line).collect::<Option<_>>()?;
        let all_labels = || samples.iter().map(|(labels, ..)| labels);
        let names: Vec<&str> =
            all_labels().flatten().filter(|(label, _)| *label == NAME_LABEL).map(|(_, name)| &**name).collect();
        let mut matchers = vec![format!("{NAME_LABEL}=~\"{}\"", names.join("|"))];
        for label @ (name, value) in all_labels().next()? {
            if *name != NAME_LABEL && all_labels().all(|labels| labels.contains(label)) {
                matchers.push(format!("{name}={}", Value::from(&**value)));
            }
        }
        let times = || samples.iter().map(|(.., time_ms)| *time_ms);
        let last_ms = times().max()?;
        let range_ms = last_ms.abs_diff(times().min()?).saturating_add(1);
        let selector = format!("{{{}}}[{range_ms}ms]", matchers.join(","));
        let query = utf8_percent_encode(&selector, NON_ALPHANUMERIC);
        let path = format!("{prefix}/api/v1/query?time={:.3}&query={query}", last_ms as f64 / 1e3);
        Some(SampleQuery { path, samples })
    }

    /// Returns whether a response has all the samples, or `None` if it is not the result of a query.
    pub fn is_found(&self, response: &[u8]) -> Option<bool> {
        let response: Value = serde_json::from_slice(response).ok()?;
        let found = response["data"]["result"].as_array()?;
        let is_found = |(labels, value, time_ms): &(Labels<'_>, f64, i64)| {
            // The selector also matches series with further labels.
            let is_series = |series: &&Value| {
                series["metric"].as_object().is_some_and(|metric| metric.len() == labels.len())
                    && labels.iter().all(|(name, value)| series["metric"][name] == **value)
            };
            let is_sample = |pair: &Value| {
                let stored = pair[1].as_str().and_then(|text| text.parse::<f64>().ok());
                pair[0].as_f64().is_some_and(|seconds| (seconds * 1e3).round() as i64 == *time_ms)
                    && stored.is_some_and(|stored| stored == *value || stored.is_nan() && value.is_nan())
            };
            found.iter().filter(is_series).filter_map(|series| series["values"].as_array()).flatten().any(is_sample)
        };
        Some(self.samples.iter().all(is_found))
    }
}

type Labels<'l> = Vec<(&'l str, Cow<'l, str>)>;

/// Returns the sorted labels without the empty ones, the value and the timestamp.
fn parse_line(line: &str) -> Option<(Labels<'_>, f64, i64)> {
    let (name, mut rest) = split_name(line, "_:")?;
    let mut labels = vec![(NAME_LABEL, Cow::from(name))];
    if let Some(mut list) = rest.strip_prefix('{') {
        while !list.starts_with('}') {
            let (label, after) = split_name(list, "_")?;
            let (value, after) = split_quoted(after.strip_prefix("=\"")?)?;
            labels.push((label, value));
            list = after.strip_prefix(',').unwrap_or(after).trim_ascii_start();
        }
        rest = &list[1..];
    }
    labels.retain(|(_, value)| !value.is_empty());
    labels.sort_unstable();
    let (value, time_ms) = rest.strip_prefix(' ')?.trim_ascii().split_once(' ')?;
    if labels.array_windows().any(|[(name, _), (next, _)]| name == next) {
        return None;
    }
    Some((labels, value.parse().ok()?, time_ms.trim_ascii().parse().ok()?))
}

fn split_name<'t>(text: &'t str, symbols: &str) -> Option<(&'t str, &'t str)> {
    let end = text.find(|char: char| !char.is_ascii_alphanumeric() && !symbols.contains(char))?;
    (end > 0 && !text.as_bytes()[0].is_ascii_digit()).then(|| text.split_at(end))
}

/// Unescapes a label value, and returns the text after its closing quote.
fn split_quoted(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let (plain, rest) = text.split_at(text.find(['"', '\\'])?);
    let mut value = Cow::from(plain);
    let mut chars = rest.chars();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.to_mut().push(chars.next().map(|char| if char == 'n' { '\n' } else { char })?),
            char => value.to_mut().push(char),
        }
    }
}

fn encode_series(out: &mut Vec<u8>, labels: &Labels<'_>, value: f64, time_ms: i64) {
    let mut series = Vec::new();
    let mut part = Vec::new();
    for (name, value) in labels {
        part.clear();
        write_field(&mut part, 1, name.as_bytes());
        write_field(&mut part, 2, value.as_bytes());
        write_field(&mut series, 1, &part);
    }
    // A sample has the value as a double in field 1, and the timestamp as a varint in field 2.
    part.clear();
    part.push(1 << 3 | 1);
    part.extend_from_slice(&value.to_le_bytes());
    part.push(2 << 3);
    write_varint(&mut part, time_ms.cast_unsigned());
    write_field(&mut series, 2, &part);
    write_field(out, 1, &series);
}

/// Appends a length-delimited Protobuf field.
fn write_field(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(number << 3 | 2);
    write_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(super) fn body(batch: &[PendingOutput]) -> RequestBody {
    let request = batch.iter().map(|pending| &*pending.samples.encoded).collect::<Vec<_>>().concat();
    let bytes = snap::raw::Encoder::new().compress_vec(&request).expect("a batch is far smaller than 4 GiB");
    RequestBody { bytes: bytes.into(), content_type: "application/x-protobuf", encoding: Some("snappy") }
}

/// What to do with an output, given the samples before it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SampleOrder {
    Send,
    /// It depends on the response to the request that is being filled.
    Later,
    /// It has no samples, or the newest of their series.
    Redundant,
    Refuse(&'static str),
}

#[derive(Clone, Copy)]
struct NewestSample {
    time_ms: i64,
    value: f64,
    /// Whether the server has accepted it, as opposed to having a newer one.
    is_accepted: bool,
}

/// The newest sample of each series that this sink has sent.
#[derive(Default)]
pub(super) struct SeriesTimes {
    recent: HashMap<u64, NewestSample>,
    older: HashMap<u64, NewestSample>,
}

impl SeriesTimes {
    fn newest(&self, sample: &Sample) -> Option<&NewestSample> {
        self.recent.get(&sample.series).or_else(|| self.older.get(&sample.series))
    }

    /// `in_request` has the newest timestamp of each series in the request that is being filled.
    /// The server decides on a replayed dead letter, because it may accept samples out of order by now.
    pub fn order(&self, pending: &PendingOutput, in_request: &mut HashMap<u64, i64>) -> SampleOrder {
        let samples = &pending.samples.samples;
        let checked = if pending.output.metadata().is_resent { &[] } else { &samples[..] };
        let mut unchanged = 0;
        for sample in checked {
            let Some(newest) = self.newest(sample).filter(|newest| newest.time_ms >= sample.time_ms) else { continue };
            if newest.time_ms > sample.time_ms {
                return SampleOrder::Refuse(
                    "its series already has a later sample; write the results of a window, or add the tags that tell \
                     its records apart; a null tag equals an empty one",
                );
            }
            if newest.value.to_bits() != sample.value.to_bits() {
                return SampleOrder::Refuse(
                    "its series already has another value in this millisecond; leave out revisions, or add the tags \
                     that tell its records apart",
                );
            }
            unchanged += 1;
        }
        if unchanged == samples.len() {
            return SampleOrder::Redundant;
        }
        if samples.iter().any(|sample| in_request.get(&sample.series).is_some_and(|time| *time >= sample.time_ms)) {
            return SampleOrder::Later;
        }
        in_request.extend(samples.iter().map(|sample| (sample.series, sample.time_ms)));
        SampleOrder::Send
    }

    /// Returns whether an earlier run can have written later samples. It cannot once a series has accepted one of this run.
    pub fn may_be_replayed(&self, Samples { samples, .. }: &Samples) -> bool {
        samples.iter().any(|sample| self.newest(sample).is_none_or(|newest| !newest.is_accepted))
    }

    pub fn record(&mut self, Samples { samples, .. }: &Samples, is_accepted: bool) {
        if self.recent.len() >= REMEMBERED_SERIES {
            self.older = std::mem::take(&mut self.recent);
        }
        for sample @ Sample { series, time_ms, value } in samples {
            if self.newest(sample).is_none_or(|newest| newest.time_ms <= *time_ms) {
                self.recent.insert(*series, NewestSample { time_ms: *time_ms, value: *value, is_accepted });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;

    #[test]
    fn labels_are_unescaped_and_sorted() {
        let (labels, value, time_ms) = parse_line(r#"a:b{z="\\\"}\n", e="",Z="é"} -1.5e3 -7"#).expect("it is valid");
        assert_eq!(labels, [("Z", "é".into()), ("__name__", "a:b".into()), ("z", "\\\"}\n".into())]);
        assert_eq!((value, time_ms), (-1500.0, -7));
    }

    #[test]
    fn invalid_lines_are_rejected() {
        for line in ["a", "a 1", "1a 1 1", "a{ 1 1", "a{b=\"\\", "a{b=\"1\",b=\"2\"} 1 1", "a x 1", "é 1 1"] {
            assert_fails(Samples::parse(line.as_bytes()), "not in the text format");
        }
        assert_fails(Samples::parse(b"a 1 1\na 2 2"), "the same series");
    }
}
