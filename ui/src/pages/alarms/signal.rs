//! The charts of the values that an alarm's condition compares.

use crate::parts;
use crate::parts::value_chart::{ChartLimit, ChartMark, ValueChart, ValueLine};
use maud::{Html, html};
use rarog_api::types::{Moment, SignalChartView, SignalMark, SignalView};

fn moment(unix_ms: i64) -> Moment {
    Moment(unix_ms.try_into().unwrap_or(0))
}

fn mark(SignalMark { change, time_ms }: &SignalMark) -> ChartMark<'_> {
    let (sign, class) = match &**change {
        "raised" => ("▲", "fault"),
        "acknowledged" => ("◆", "move"),
        "cleared" => ("●", "recovery"),
        _ => ("■", "deployment"),
    };
    ChartMark { at: moment(*time_ms), name: change, sign, class }
}

pub fn charts(signal: &SignalView) -> Html {
    let marks: Vec<ChartMark> = signal.marks.iter().map(mark).collect();
    let figure = |chart: &SignalChartView| {
        let lines = chart.lines.iter().map(|line| ValueLine {
            name: &line.name,
            points: line.points.iter().map(|(time_ms, value)| (moment(*time_ms), *value)).collect(),
        });
        let limits = chart.limits.iter().map(|limit| ChartLimit {
            name: if limit.clears { "clears at" } else { "limit" },
            class: if limit.clears { "recovery" } else { "fault" },
            value: limit.value,
        });
        let title = chart.lines.first().map_or("", |line| &line.name);
        ValueChart { title, by: "", lines: lines.collect(), limits: limits.collect(), marks: &marks, height: 180.0 }
            .figure()
    };
    html! {
        div #signal {
            @for chart in &signal.charts { (figure(chart)) }
            @if !signal.charts.is_empty() {
                ul.legend { @for mark in &marks { li {
                    span class={ "kind " (mark.class) } { span aria-hidden="true" { (mark.sign) " " } (mark.name) } " " (parts::time(mark.at))
                } } }
                @if signal.is_partial { p.detail { "Earlier values are not kept: the pipeline has restarted since, or has too many keys." } }
            }
        }
    }
}
