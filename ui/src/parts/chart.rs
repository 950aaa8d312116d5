//! SVG time-series charts with markers for timeline events.
//!
//! A chart fills the available width. Lines are stretched, while labels and markers are positioned in percent and keep
//! their size.

use maud::{Html, html};
use rarog_api::types::{History, Moment, TimelineEntry, TimelineKind};
use rarog_api::units::span;
use std::fmt::Write;

/// Time axis lengths in minutes. The shortest one that fits the history is used.
const SPANS: [u64; 6] = [2, 4, 10, 20, 30, 60];

/// Maximum number of markers. The newest are drawn.
const MARKS: usize = 60;

/// The margins above and below the plot. The lower one holds the time labels.
const ABOVE: u32 = 10;
const BELOW: u32 = 20;

/// The height of a marker row. There are two rows, because a fault and its failover coincide.
const ROW: u32 = 11;

/// A series with one value per history step.
pub struct ChartLine<'h> {
    /// The legend label.
    pub name: &'static str,
    /// The CSS class that sets the colour.
    pub class: &'static str,
    /// `None` is a gap.
    pub values: &'h [Option<f32>],
}

pub struct Chart<'h> {
    pub title: &'h str,
    /// Provides the time axis.
    pub history: &'h History,
    /// The area under the first line is filled.
    pub lines: Vec<ChartLine<'h>>,
    /// The timeline events to mark.
    pub marks: &'h [TimelineEntry],
    /// Formats a value.
    pub unit: fn(f64) -> String,
    /// The minimum upper bound of the y axis.
    pub least: f64,
    /// The height of the plot area.
    pub height: u32,
    /// The length of the time axis in minutes; by default, enough for the history.
    pub range: Option<u64>,
}

/// Returns the symbol, CSS class and label for a timeline entry kind.
pub fn sign(kind: TimelineKind) -> (&'static str, &'static str, &'static str) {
    match kind {
        TimelineKind::Fault => ("▲", "fault", "fault"),
        TimelineKind::Recovery => ("●", "recovery", "recovery"),
        TimelineKind::Move => ("◆", "move", "move"),
        TimelineKind::Deployment => ("■", "deployment", "deployment"),
    }
}

/// Rounds up to a round number whose half is also round.
fn ceiling(value: f64) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    [1.0, 1.2, 1.6, 2.0, 3.0, 4.0, 6.0, 8.0]
        .into_iter()
        .map(|round| round * power)
        .find(|top| *top >= value)
        .unwrap_or(10.0 * power)
}

impl Chart<'_> {
    fn span_ms(&self) -> u64 {
        let known = self.history.until.0.saturating_sub(self.history.from.0);
        let fitting = SPANS.into_iter().find(|minutes| minutes * 60_000 >= known);
        self.range.or(fitting).unwrap_or(60).clamp(1, 60) * 60_000
    }

    /// Returns the number of steps that end before the axis begins.
    fn hidden_steps(&self) -> usize {
        let History { from, until, step_ms, .. } = self.history;
        (until.0.saturating_sub(from.0).saturating_sub(self.span_ms()) / step_ms.max(&1)) as usize
    }

    fn visible<'v>(&self, values: &'v [Option<f32>]) -> &'v [Option<f32>] {
        values.get(self.hidden_steps()..).unwrap_or_default()
    }

    /// Returns a clock time on the axis, in UTC. The script converts it to the browser's time zone.
    fn clock(&self, x: &str, anchor: &str, y: u32, ago_ms: u64) -> Html {
        let at = Moment(self.history.until.0.saturating_sub(ago_ms) / 1000 * 1000).to_string();
        html! { text x=(x) y=(y) text-anchor=(anchor) data-time=(at) { (at.get(11..19).unwrap_or_default()) } }
    }

    /// Returns a time's position on the axis from 0 to 1, or `None` if it precedes the axis.
    fn position(&self, at: Moment) -> Option<f64> {
        let ago = self.history.until.0.saturating_sub(at.0);
        (ago <= self.span_ms()).then(|| 1.0 - ago as f64 / self.span_ms() as f64)
    }

    /// Returns the SVG paths of a line and of the area under it, in a 1000×1000 view box.
    fn paths(&self, values: &[Option<f32>], top: f64) -> (String, String) {
        let History { from, step_ms, .. } = self.history;
        let x = |ms: u64| (self.position(Moment(ms)).unwrap_or(0.0) * 1000.0).round() as u32;
        let mut line = String::new();
        let mut area = String::new();
        let mut step = self.hidden_steps() as u64;
        for run in self.visible(values).chunk_by(|a, b| a.is_some() == b.is_some()) {
            let begins = from.0 + step * step_ms;
            let heights = run.iter().flatten();
            step += run.len() as u64;
            let heights: Vec<u32> =
                heights.map(|value| (1000.0 - f64::from(*value) / top * 1000.0).round() as u32).collect();
            let Some(first) = heights.first() else { continue };
            let mut points = format!("{} {first}", x(begins));
            for (number, y) in (0..).zip(&heights) {
                // Writing to a string cannot fail.
                _ = write!(points, " {} {y}", x(begins + number * step_ms + step_ms / 2));
            }
            _ = write!(line, "M{points}H{}", x(from.0 + step * step_ms));
            _ = write!(area, "M{points}H{}V1000H{}Z", x(from.0 + step * step_ms), x(begins));
        }
        (line, area)
    }

    /// Returns a description for screen readers.
    fn description(&self) -> String {
        let mut text = format!("{} over the last {}.", self.title, span(Some(self.span_ms() as i64)));
        for ChartLine { name, values, .. } in &self.lines {
            let known = || self.visible(values).iter().flatten().map(|value| f64::from(*value));
            if let (Some(last), Some(highest)) = (known().next_back(), known().reduce(f64::max)) {
                _ = write!(text, " {name}: latest {}, maximum {}.", (self.unit)(last), (self.unit)(highest));
            }
        }
        text
    }

    /// Renders the chart with its caption.
    pub fn figure(&self) -> Html {
        let highest =
            self.lines.iter().flat_map(|line| self.visible(line.values)).flatten().fold(0.0, |a: f32, b| a.max(*b));
        let top = ceiling((f64::from(highest) * 1.02).max(self.least));
        let bottom = self.above() + self.height;
        let marks = &self.marks[self.marks.len().saturating_sub(MARKS)..];
        html! {
            figure.chart {
                figcaption {
                    span { strong { (self.title) } @if self.lines.len() > 1 { ", last " (span(Some(self.span_ms() as i64))) } }
                    @if self.lines.len() > 1 { @for line in &self.lines { span class={ "key " (line.class) } { (line.name) } } }
                }
                div.plot {
                    svg.axis width="52" height=(bottom + BELOW) aria-hidden="true" {
                        @for share in [0, 1, 2] {
                            text x="46" y=(bottom + 4 - self.height * share / 2) text-anchor="end" { ((self.unit)(top * f64::from(share) / 2.0)) }
                        }
                    }
                    svg width="100%" height=(bottom + BELOW) role="img" aria-label=(self.description()) {
                        @for share in [0, 1, 2] { @let y = bottom - self.height * share / 2; line.grid x1="0" x2="100%" y1=(y) y2=(y) {} }
                        svg y=(self.above()) width="100%" height=(self.height) viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                            @for (place, line) in self.lines.iter().enumerate() {
                                @let (stroke, area) = self.paths(line.values, top);
                                @if place == 0 { path class={ "area " (line.class) } d=(area) {} }
                                path class={ "line " (line.class) } d=(stroke) {}
                            }
                        }
                        @for entry in marks { (self.mark(entry)) }
                        (self.clock("0", "start", bottom + 16, self.span_ms()))
                        (self.clock("50%", "middle", bottom + 16, self.span_ms() / 2))
                        (self.clock("100%", "end", bottom + 16, 0))
                    }
                }
            }
        }
    }

    /// The plot's top margin.
    fn above(&self) -> u32 {
        if self.marks.is_empty() { ABOVE } else { ABOVE + 2 * ROW }
    }

    fn mark(&self, entry: &TimelineEntry) -> Html {
        let foot =
            if matches!(entry.kind, TimelineKind::Fault | TimelineKind::Recovery) { ROW + 2 } else { 2 * ROW + 3 };
        let (sign, class, _) = sign(entry.kind);
        let x = self.position(entry.at).map(|place| format!("{:.1}%", place * 100.0));
        html! {
            @if let Some(x) = x {
                g class={ "mark " (class) } {
                    title { (entry.what) }
                    line x1=(x) x2=(x) y1=(foot + 2) y2=(self.above() + self.height) {}
                    text x=(x) y=(foot) text-anchor="middle" { (sign) }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_api::units::short;

    #[test]
    fn axes_end_at_round_numbers() {
        assert_eq!([1.0, 7.0, 1001.0, 1450.0, 8200.0].map(ceiling), [1.0, 8.0, 1200.0, 1600.0, 10_000.0]);
    }

    #[test]
    fn lines_align_with_time_axis_and_show_gaps() {
        let history = History { from: Moment(60_000), until: Moment(120_000), step_ms: 12_000, ..History::default() };
        let chart = Chart {
            title: "",
            history: &history,
            lines: Vec::new(),
            marks: &[],
            unit: short,
            least: 1.0,
            height: 10,
            range: None,
        };
        let (line, area) = chart.paths(&[Some(5.0), Some(10.0), None, None, Some(0.0)], 10.0);
        assert_eq!(line, "M500 500 550 500 650 0H700M900 1000 950 1000H1000");
        assert!(area.starts_with("M500 500 550 500 650 0H700V1000H500Z"), "{area}");
        let history = History { from: Moment(0), step_ms: 30_000, ..history.clone() };
        let last_minute = Chart { history: &history, range: Some(1), ..chart };
        assert_eq!(
            last_minute.paths(&[Some(9.0), Some(9.0), Some(5.0), Some(0.0)], 10.0).0,
            "M0 500 250 500 750 1000H1000"
        );
    }
}
