//! SVG charts of values over event time: the numeric fields of a stream's results, or the signal of an alarm.
//!
//! Lines differ in their dashes as well as in colour, and the legend has the latest value of each.

use crate::parts;
use crate::parts::records::{self, ShownRecord, rounded, shortened};
use indexmap::IndexSet;
use maud::{Html, html};
use rarog_api::types::Moment;
use rarog_api::units::counted;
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

/// The height of the row with the signs of marks.
const MARK_ROW: f64 = 14.0;

/// Fields that rarog adds, or that repeat the event time.
const BOOKKEEPING: [&str; 4] = ["alarm_reminders", "timestamp", "window_start", "window_end"];

pub struct ValueLine<'r> {
    /// Empty for the only line of a stream without keys.
    pub name: &'r str,
    /// In the order of time.
    pub points: Vec<(Moment, f64)>,
}

/// A horizontal line.
pub struct ChartLimit {
    pub name: &'static str,
    pub class: &'static str,
    pub value: f64,
}

/// A vertical line.
pub struct ChartMark<'r> {
    pub at: Moment,
    pub name: &'r str,
    pub sign: &'static str,
    pub class: &'static str,
}

pub struct ValueChart<'r> {
    pub title: &'r str,
    /// The fields of the key.
    pub by: &'r str,
    pub lines: Vec<ValueLine<'r>>,
    pub limits: Vec<ChartLimit>,
    pub marks: &'r [ChartMark<'r>],
    /// The height of the plot area.
    pub height: f64,
}

/// Renders the charts of `results`. Each shows the keys with the highest latest values, of those that contain `wanted`.
pub fn charts(results: &[ShownRecord], key_fields: &[String], wanted: &str, marks: &[ChartMark]) -> Html {
    let key_fields: Vec<&String> =
        if key_fields.is_empty() { label_field(results) } else { key_fields.iter().collect() };
    let mut by_key: BTreeMap<String, Vec<&ShownRecord>> = BTreeMap::new();
    for result in results {
        let key = records::key_text(key_fields.iter().filter_map(|field| result.data.get(*field)));
        by_key.entry(key).or_default().push(result);
    }
    let key_count = by_key.len();
    let wanted = wanted.trim().to_lowercase();
    by_key.retain(|key, _| key_fields.is_empty() || key.to_lowercase().contains(&wanted));
    let is_charted =
        |name: &String| !key_fields.contains(&name) && !name.starts_with('_') && !BOOKKEEPING.contains(&&**name);
    let fields = results.iter().flat_map(|result| &result.data);
    let fields: IndexSet<&String> =
        fields.filter(|(name, value)| value.is_number() && is_charted(name)).map(|(name, _)| name).collect();
    let by = key_fields.iter().map(|field| field.as_str()).collect::<Vec<_>>().join(", ");
    let figure = |field: &String| {
        let lines = by_key.iter().map(|(key, results)| ValueLine { name: key, points: points(results, field) });
        let mut lines: Vec<ValueLine> = lines.filter(|line| !line.points.is_empty()).collect();
        let latest = |line: &ValueLine| line.points[line.points.len() - 1].1;
        lines.sort_by(|a, b| latest(b).total_cmp(&latest(a)));
        lines.truncate(LINES);
        ValueChart { title: field, by: &by, lines, limits: Vec::new(), marks, height: HEIGHT }.figure()
    };
    html! {
        @if !fields.is_empty() {
            div.charts.values { @for field in fields.iter().take(FIELDS) { (figure(field)) } }
            @if by_key.len().min(LINES) < key_count {
                p.detail {
                    "The charts show " (by_key.len().min(LINES)) " of " (counted(key_count, "key"))
                    @if by_key.len() > LINES { ": those with the highest latest values" } "."
                }
            }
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

impl ValueChart<'_> {
    pub fn figure(mut self) -> Html {
        for line in &mut self.lines {
            line.points.retain(|(_, value)| value.abs() < LARGEST);
        }
        self.lines.retain(|line| !line.points.is_empty());
        self.limits.retain(|limit| limit.value.abs() < LARGEST);
        let ValueChart { title, by, lines, limits, marks, height } = &self;
        let points = || lines.iter().flat_map(|line| &line.points);
        let times = || points().map(|(at, _)| at.0).chain(marks.iter().map(|mark| mark.at.0));
        let (Some(first), Some(last), false) = (times().min(), times().max(), lines.is_empty()) else {
            return Html::default();
        };
        let lowest = points().fold(f64::MAX, |lowest, (_, value)| lowest.min(*value));
        let highest = points().fold(f64::MIN, |highest, (_, value)| highest.max(*value));
        let heights = || limits.iter().map(|limit| limit.value);
        let ticks = ticks(heights().fold(lowest, f64::min), heights().fold(highest, f64::max));
        let bottom = ticks[0].0;
        let top = ticks[ticks.len() - 1].0;
        let above = if marks.is_empty() { MARGIN } else { MARGIN + MARK_ROW };
        let depth = |value: f64| (top - value) / (top - bottom);
        let y = |value: f64| (above + height * depth(value)).round();
        let x = |at: Moment| if last > first { (at.0 - first) as f64 / (last - first) as f64 } else { 1.0 };
        // The position in a 1000×1000 view box.
        let place = |(at, value): &(Moment, f64)| format!("{:.0} {:.0}", x(*at) * 1000.0, depth(*value) * 1000.0);
        let axis_width = 10 + 8 * ticks.iter().map(|(_, label)| label.len()).fold(2, usize::max);
        let title = shortened(title, KEY_CHARS);
        let description = format!("{title} over time, between {} and {}", rounded(lowest), rounded(highest));
        let short = |value: f64| rounded(value).trim_end_matches(".0").to_owned();
        html! {
            figure.chart {
                figcaption { span { strong { (title) } @if !by.is_empty() { " by " (shortened(by, KEY_CHARS)) } } }
                div.plot {
                    svg.axis width=(axis_width) height=(above + height + MARGIN) aria-hidden="true" {
                        @for (value, label) in &ticks { text x=(axis_width - 8) y=(y(*value) + 4.0) text-anchor="end" { (label) } }
                    }
                    svg width="100%" height=(above + height + MARGIN) role="img" aria-label=(description) {
                        @for (value, _) in &ticks { line.grid x1="0" x2="100%" y1=(y(*value)) y2=(y(*value)) {} }
                        @for limit in limits { line class={ "limit " (limit.class) } x1="0" x2="100%" y1=(y(limit.value)) y2=(y(limit.value)) {} }
                        svg y=(above) width="100%" height=(height) viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                            @for (number, line) in lines.iter().enumerate() {
                                @let places: Vec<String> = line.points.iter().map(place).collect();
                                path class={ "line series-" (number) } d={ "M" (places.join(" ")) } {}
                                @if places.len() <= MARKED_POINTS { path class={ "line points series-" (number) } d={ "M" (places.join("h0M")) "h0" } {} }
                            }
                        }
                        @for mark in *marks { g class={ "mark " (mark.class) } {
                            @let x = format!("{:.1}%", x(mark.at) * 100.0);
                            title { (mark.name) }
                            line x1=(x) x2=(x) y1=(MARK_ROW + 2.0) y2=(above + height) {}
                            text x=(x) y=(MARK_ROW) text-anchor="middle" { (mark.sign) }
                        } }
                    }
                    div.period { @if last > first { (parts::time(Moment(first))) " " } (parts::time(Moment(last))) }
                }
                ul.legend {
                    @for (number, line) in lines.iter().enumerate() { li {
                        svg width="26" height="8" aria-hidden="true" { path class={ "line series-" (number) } d="M0 4H26" {} }
                        @if by.is_empty() && lines.len() == 1 { "latest" } @else { bdi { (shortened(line.name, KEY_CHARS)) } }
                        " " strong { (short(line.points[line.points.len() - 1].1)) }
                    } }
                    @for limit in limits { li {
                        svg width="26" height="8" aria-hidden="true" { path class={ "limit " (limit.class) } d="M0 4H26" {} }
                        (limit.name) " " strong { (short(limit.value)) }
                    } }
                }
            }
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
