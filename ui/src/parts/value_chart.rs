//! SVG charts of the numeric fields of a stream's results over event time, with one line per key.
//!
//! Lines differ in their dashes as well as in colour, and the legend has the latest value of each.

use crate::parts;
use crate::parts::records::{self, ShownRecord, rounded, shortened};
use indexmap::IndexSet;
use maud::{Markup, html};
use rarog_control::overview::Moment;
use rarog_control::units::counted;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of charts per stream, and of lines per chart. The style sheet has a class for each line.
const FIELDS: usize = 6;
const LINES: usize = 6;

/// The points of a line are marked if it has at most this many.
const MARKED_POINTS: usize = 40;

/// Larger values would overflow the computation of the axis.
const LARGEST: f64 = 1e300;

const KEY_CHARS: usize = 40;

/// The height of the plot area, and the margin above and below it.
const HEIGHT: f64 = 120.0;
const MARGIN: f64 = 8.0;

/// The values of one key, in the order of time.
struct ValueLine<'r> {
    key: &'r str,
    class: String,
    points: Vec<(Moment, f64)>,
}

/// Renders the charts of `results`. Only keys that contain `wanted` are drawn.
pub fn charts(results: &[ShownRecord], key_fields: &[String], wanted: &str) -> Markup {
    let key_fields: Vec<&String> =
        if key_fields.is_empty() { label_field(results) } else { key_fields.iter().collect() };
    let mut by_key: BTreeMap<String, Vec<&ShownRecord>> = BTreeMap::new();
    for result in results {
        let key = records::key_text(key_fields.iter().filter_map(|field| result.data.get(*field)));
        by_key.entry(key).or_default().push(result);
    }
    let key_count = by_key.len();
    let wanted = wanted.trim().to_lowercase();
    let keys = by_key.iter().filter(|(key, _)| key_fields.is_empty() || key.to_lowercase().contains(&wanted));
    let keys: Vec<_> = keys.take(LINES).collect();
    let fields = results.iter().flat_map(|result| &result.data);
    let fields: IndexSet<&String> =
        fields.filter(|(name, value)| value.is_number() && !key_fields.contains(name)).map(|(name, _)| name).collect();
    let lines = |field: &String| -> Vec<ValueLine> {
        let lines = keys.iter().enumerate().map(|(place, (key, results))| ValueLine {
            key,
            class: format!("series-{place}"),
            points: points(results, field),
        });
        lines.filter(|line| !line.points.is_empty()).collect()
    };
    let by: Vec<&str> = key_fields.iter().map(|field| field.as_str()).collect();
    html! {
        @if !fields.is_empty() {
            div.charts.values { @for field in fields.iter().take(FIELDS) { (figure(field, &by.join(", "), &lines(field))) } }
            @if keys.len() < key_count { p.detail { "The charts show " (keys.len()) " of " (counted(key_count, "key")) "." } }
            @if fields.len() > FIELDS { p.detail { "Only the first " (FIELDS) " of " (fields.len()) " numeric fields are charted." } }
        }
    }
}

/// Stands in for the key of a stream without one: the first text field whose values repeat.
fn label_field(results: &[ShownRecord]) -> Vec<&String> {
    let repeats = |field: &&String| {
        let texts: Vec<&str> = results.iter().filter_map(|result| result.data.get(*field)?.as_str()).collect();
        let labels: BTreeSet<_> = texts.iter().collect();
        labels.len() < texts.len() && texts.iter().all(|text| parts::moment(text).is_none())
    };
    results.last().and_then(|result| result.data.keys().find(repeats)).into_iter().collect()
}

fn points(results: &[&ShownRecord], field: &String) -> Vec<(Moment, f64)> {
    let point = |result: &&ShownRecord| {
        let value = result.data.get(field).and_then(Value::as_f64).filter(|value| value.abs() < LARGEST)?;
        Some((Moment::parse(result.timestamp.as_deref()?)?, value))
    };
    let mut points: Vec<_> = results.iter().filter_map(point).collect();
    points.sort_by_key(|(at, _)| at.0);
    points
}

/// Returns round, evenly spaced values that enclose a range, with their labels.
fn ticks(lowest: f64, highest: f64) -> Vec<(f64, String)> {
    let size = lowest.abs().max(highest.abs());
    let pad = if highest - lowest > (size * 1e-9).max(1.0 / LARGEST) { 0.0 } else { (size / 100.0).max(1.0) };
    let least = (highest - lowest + 2.0 * pad) / 4.0;
    let power = 10_f64.powf(least.log10().floor());
    let step =
        [1.0, 2.0, 5.0].into_iter().map(|round| round * power).find(|step| *step >= least).unwrap_or(10.0 * power);
    let decimals = (-step.log10()).ceil().max(0.0) as usize;
    let tick = |multiple: i64| {
        let value = multiple as f64 * step;
        (value, if size < 1e15 && decimals < 10 { format!("{value:.decimals$}") } else { format!("{value:.2e}") })
    };
    (((lowest - pad) / step).floor() as i64..=((highest + pad) / step).ceil() as i64).map(tick).collect()
}

fn figure(field: &str, by: &str, lines: &[ValueLine]) -> Markup {
    let points = || lines.iter().flat_map(|line| &line.points);
    let times = || points().map(|(at, _)| at.0);
    let (Some(first), Some(last)) = (times().min(), times().max()) else { return Markup::default() };
    let lowest = points().fold(f64::MAX, |lowest, (_, value)| lowest.min(*value));
    let highest = points().fold(f64::MIN, |highest, (_, value)| highest.max(*value));
    let ticks = ticks(lowest, highest);
    let bottom = ticks[0].0;
    let top = ticks[ticks.len() - 1].0;
    let depth = |value: f64| (top - value) / (top - bottom);
    let y = |value: f64| (MARGIN + HEIGHT * depth(value)).round();
    // The position in a 1000×1000 view box.
    let place = |(at, value): &(Moment, f64)| {
        let x = if last > first { (at.0 - first) as f64 / (last - first) as f64 } else { 1.0 };
        format!("{:.0} {:.0}", x * 1000.0, depth(*value) * 1000.0)
    };
    let axis_width = 10 + 8 * ticks.iter().map(|(_, label)| label.len()).fold(2, usize::max);
    let field = shortened(field, KEY_CHARS);
    let description = format!("{field} over time, between {} and {}", rounded(lowest), rounded(highest));
    html! {
        figure.chart {
            figcaption { span { strong { (field) } @if !by.is_empty() { " by " (shortened(by, KEY_CHARS)) } } }
            div.plot {
                svg.axis width=(axis_width) height=(HEIGHT + 2.0 * MARGIN) aria-hidden="true" {
                    @for (value, label) in &ticks { text x=(axis_width - 8) y=(y(*value) + 4.0) text-anchor="end" { (label) } }
                }
                svg width="100%" height=(HEIGHT + 2.0 * MARGIN) role="img" aria-label=(description) {
                    @for (value, _) in &ticks { line.grid x1="0" x2="100%" y1=(y(*value)) y2=(y(*value)) {} }
                    svg y=(MARGIN) width="100%" height=(HEIGHT) viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                        @for line in lines {
                            @let places: Vec<String> = line.points.iter().map(place).collect();
                            path class={ "line " (line.class) } d={ "M" (places.join(" ")) } {}
                            @if places.len() <= MARKED_POINTS { path class={ "line points " (line.class) } d={ "M" (places.join("h0M")) "h0" } {} }
                        }
                    }
                }
                div.period { @if last > first { (parts::time(Moment(first))) " " } (parts::time(Moment(last))) }
            }
            ul.legend { @for line in lines { li {
                svg width="26" height="8" aria-hidden="true" { path class={ "line " (line.class) } d="M0 4H26" {} }
                @if by.is_empty() { "latest" } @else { bdi { (shortened(line.key, KEY_CHARS)) } }
                @if let Some((_, latest)) = line.points.last() { " " strong { (rounded(*latest).trim_end_matches(".0")) } }
            } } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_enclose_any_range_with_round_labels() {
        let labels = |lowest, highest| ticks(lowest, highest).into_iter().map(|(_, label)| label).collect::<Vec<_>>();
        assert_eq!(labels(-19.5, -17.0), ["-20", "-19", "-18", "-17"]);
        assert_eq!(labels(0.12, 0.39), ["0.1", "0.2", "0.3", "0.4"]);
        assert_eq!(labels(0.0, 0.0), ["-1.0", "-0.5", "0.0", "0.5", "1.0"]);
        for (lowest, highest) in [(-9e299, 9e299), (1e18, 1e18 + 128.0), (0.0, 5e-324), (1e-200, 2e-200)] {
            assert!((2..=7).contains(&ticks(lowest, highest).len()), "{lowest} to {highest}");
        }
    }
}
