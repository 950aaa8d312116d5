//! The graph of a pipeline as SVG: rates on its edges, load as colour, state and lag on its operators, each of which is a link.

use super::PipelineVisit;
use super::operators::{GraphReading, OperatorLoad};
use crate::live::{self, FAST, Region};
use crate::parts::activity::NOTHING;
use crate::parts::records::shortened;
use crate::rest::PageError;
use crate::{parts, urls};
use futures_util::{StreamExt, stream};
use maud::{Markup, html};
use rarog_control::api::types::{GraphOperator, PipelineGraph};
use rarog_control::units::{percent, short, size, span};
use rarog_lang::graph::layout::{EDGE, Rectangle, downwards, folded};
use std::collections::VecDeque;
use std::time::Duration;

/// Rates are taken between the first and the last of so many readings.
const READINGS: usize = 5;

/// Between the first two, so that there are rates soon.
const SOON: Duration = Duration::from_millis(250);

/// Operators that are drawn.
const OPERATORS: usize = 200;

/// The width of a box, the characters of a line in it, and its lines.
const WIDTH: f64 = 272.0;
const LETTERS: usize = 34;
const LINES: usize = 4;

/// Heights: of the title of a box, of a line, of a row of numbers, and between two boxes.
const TITLE: f64 = 26.0;
const LINE: f64 = 16.0;
const ROW: f64 = 24.0;
const ROOM: f64 = 34.0;

/// From where on a share of the time, and a wait in ms, have the second and the third colour.
const BUSY: [f64; 2] = [0.25, 0.7];
const QUEUED_MS: [f64; 2] = [100.0, 1000.0];

/// The graph, with one operator chosen or none.
pub fn region(of: &PipelineVisit, chosen: Option<usize>) -> Region {
    let next = move |(of, mut readings, pause): (PipelineVisit, VecDeque<PipelineGraph>, Duration)| async move {
        live::pause_for(pause).await;
        let mut content = read(&of, &mut readings).await;
        if pause.is_zero() && content.is_ok() {
            live::pause_for(SOON).await;
            content = read(&of, &mut readings).await;
        }
        let is_unread = readings.len() == READINGS && readings[READINGS - 1].has_read_nothing(&readings[0]);
        let content = content.map(|()| {
            let before = readings.front().filter(|_| readings.len() > 1);
            html! {
                @if is_unread {
                    p #unread.lead.error {
                        "Events are arriving, but none enters the graph: they are dead letters, or of a type that the program does not "
                        "read. In the latter case, the log names the type."
                    }
                }
                @if let Some(now) = readings.back() { (picture(now, before, &urls::pipeline(of.id()), chosen)) }
            }
        });
        Some((content, (of, readings, FAST)))
    };
    Region::of("graph", stream::unfold((of.clone(), VecDeque::new(), Duration::ZERO), next).boxed())
}

/// Adds a reading to those of the same placement.
async fn read(of: &PipelineVisit, readings: &mut VecDeque<PipelineGraph>) -> Result<(), PageError> {
    let now: PipelineGraph = of.visit.rest.get(&of.path("/topology")).await?;
    if !readings.back().is_some_and(|before| now.follows(before)) {
        readings.clear();
    }
    readings.drain(..readings.len().saturating_sub(READINGS - 1));
    readings.push_back(now);
    Ok(())
}

/// An operator as it is drawn.
struct OperatorBox<'r> {
    operator: &'r GraphOperator,
    lines: Vec<String>,
    load: OperatorLoad,
}

impl OperatorBox<'_> {
    /// `state 1.2 kB · lag 2 s`, or nothing.
    fn holding(&self) -> String {
        let state = self.load.state_bytes.map(|bytes| format!("state {}", size(Some(bytes))));
        let lag = self.load.lag_ms.map(|lag| format!("watermark lag {}", span(Some(lag))));
        state.into_iter().chain(lag).collect::<Vec<_>>().join(" · ")
    }

    fn height(&self) -> f64 {
        TITLE + self.lines.len() as f64 * LINE + ROW + if self.holding().is_empty() { 4.0 } else { 4.0 + LINE }
    }
}

fn picture(now: &PipelineGraph, before: Option<&PipelineGraph>, url: &str, chosen: Option<usize>) -> Markup {
    let drawn = now.operators.iter().take(OPERATORS).enumerate().map(|(id, operator)| {
        let lines = folded(&shortened(&operator.operation, LINES * (LETTERS - 6)), LETTERS);
        OperatorBox { operator, lines, load: now.load(id, before) }
    });
    let boxes: Vec<OperatorBox> = drawn.collect();
    let arrows = boxes.iter().enumerate().flat_map(|(to, of)| of.operator.inputs.iter().map(move |from| (*from, to)));
    let arrows: Vec<(usize, usize)> = arrows.filter(|(from, to)| from < to).collect();
    let places = downwards(&boxes.iter().map(|of| (WIDTH, of.height())).collect::<Vec<_>>(), &arrows, ROOM);
    let end = |of: fn(&Rectangle) -> f64| places.iter().map(of).fold(0.0, f64::max) + EDGE;
    let svg = html! {
        svg.graph width=(end(|of| of.x + of.width)) height=(end(|of| of.y + of.height)) {
            defs { marker #tip viewBox="0 0 8 8" refX="7" refY="4" markerWidth="8" markerHeight="8" markerUnits="userSpaceOnUse" orient="auto" {
                path d="M0 0L8 4L0 8z" {}
            } }
            g aria-hidden="true" { @for (from, to) in &arrows { (edge(&places[*from], &places[*to], boxes[*from].load.per_second)) } }
            @for (id, (of, place)) in boxes.iter().zip(&places).enumerate() {
                a id={ "operator-" (id) } href={ (url) "?operator=" (id) "#passing" } aria-current=[(chosen == Some(id)).then_some("true")] {
                    (operator(of, place))
                }
            }
        }
    };
    html! {
        @if now.at_ns.is_none() { (parts::empty("The pipeline is not running.")) }
        div #drawing { (parts::scrolling("Operators", svg)) }
        @if now.operators.len() > OPERATORS {
            p { "These are the first " (OPERATORS) " of " (now.operators.len()) " operators; " code { "rarog graph --live" } " lists all." }
        }
        p #legend.lead {
            "Rates are averaged over four seconds. " strong { "state" } ": the size of the operator's state. " strong { "watermark lag" } ": how far its watermark lags the wall clock. "
            strong { "busy" } ": its CPU usage, as a percentage of one core. " strong { "queued" } ": how long events wait before it processes them. "
            "Colours: " span.badge.good { "low" } " " span.badge.notice { "from 25 % or 100 ms" } " " span.badge.bad { "from 70 % or 1 s" }
        }
    }
}

fn edge(from: &Rectangle, to: &Rectangle, per_second: Option<f64>) -> Markup {
    let (x, y, to_x, to_y) = (from.x + from.width / 2.0, from.y + from.height, to.x + to.width / 2.0, to.y);
    // One that goes to the side comes in at the corner: the middle is for the edge from above.
    let to_x = to_x + (x - to_x).clamp(-WIDTH / 3.0, WIDTH / 3.0);
    let (left, half) = (x + (to_x - x).clamp(-WIDTH / 3.0, WIDTH / 3.0), (y + to_y) / 2.0);
    html! {
        path.edge.idle[per_second.is_none_or(|rate| rate == 0.0)] d={ "M" (left.round()) " " (y) "C" (left.round()) " " (half) " " (to_x.round()) " " (half) " " (to_x.round()) " " (to_y) }
            marker-end="url(#tip)" {}
        @if let Some(rate) = per_second { text.rate x=((to_x + 9.0).round()) y=(to_y - 12.0) { (short(rate)) "/s" } }
    }
}

fn tone(value: Option<f64>, [notice, bad]: [f64; 2]) -> &'static str {
    match value {
        None => "plain",
        Some(value) if value >= bad => "bad",
        Some(value) if value >= notice => "notice",
        Some(_) => "good",
    }
}

/// What an operator does, in a word or two.
fn action(operator: &GraphOperator) -> Markup {
    parts::sentence(match operator.kind.as_deref().unwrap_or_default() {
        "source" => "read events",
        "select" => "compute fields",
        "sink" if operator.operation == ".emit" => "emit results",
        "sink" => "send",
        "late" => "late events",
        kind => kind,
    })
}

fn operator(of: &OperatorBox, place: &Rectangle) -> Markup {
    let OperatorBox { operator, lines, load } = of;
    let numbers = TITLE + lines.len() as f64 * LINE + 2.0;
    let queued = |ms: f64| if ms < 10.0 { format!("{ms:.1} ms") } else { span(Some(ms as i64)) };
    let pill = |x: f64, tone: &str, name: &str, value: Option<String>| {
        html! {
            rect class={ "pill " (tone) } x=(x) y=(numbers) width="122" height="19" rx="4" {}
            text class=(tone) x=(x + 7.0) y=(numbers + 13.5) { (name) " " (value.as_deref().unwrap_or(NOTHING)) }
        }
    };
    html! {
        g transform={ "translate(" (place.x) " " (place.y) ")" } {
            title { (shortened(&operator.operation, 1000)) @if let Some(rate) = load.per_second { ": emits " (short(rate)) " per second" } }
            rect.operator width=(place.width) height=(place.height) rx="7" {}
            text.name x=(EDGE) y="18" { (action(operator)) }
            text.faint x=(WIDTH - EDGE) y="18" text-anchor="end" { (shortened(operator.stream.as_deref().unwrap_or_default(), 18)) }
            @for (number, line) in lines.iter().enumerate() { text.code x=(EDGE) y=(TITLE + 11.0 + number as f64 * LINE) { (line) } }
            (pill(EDGE, tone(load.busy, BUSY), "busy", load.busy.map(percent)))
            @if operator.stream.is_some() { (pill(EDGE + 130.0, tone(load.queued_ms, QUEUED_MS), "queued", load.queued_ms.map(queued))) }
            text x=(EDGE) y=(numbers + ROW + 10.0) { (of.holding()) }
        }
    }
}
