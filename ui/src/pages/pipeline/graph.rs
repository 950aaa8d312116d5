//! The graph of a pipeline as SVG: one box per source, event type, stream and sink, with rates on the edges.

use super::PipelineVisit;
use super::graph_boxes::{GraphBox, GraphScene};
use super::operators::GraphReading;
use crate::live::{self, FAST, Region};
use crate::rest::PageError;
use crate::{parts, urls};
use futures_util::{StreamExt, stream};
use indexmap::IndexMap;
use maud::{Html, html};
use rarog_api::types::{EndpointRole, Moment, PipelineGraph};
use rarog_api::units::short;
use rarog_lang::graph::layout::{EDGE, Rectangle, rightwards};
use serde::Deserialize;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Number of samples over which rates are computed.
const READINGS: usize = 5;

/// Delay between the first two samples, kept short so that rates appear quickly.
const FIRST_SAMPLE_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of boxes drawn.
const BOXES: usize = 200;

/// The width of the gap between two columns of boxes.
const COLUMN_GAP: f64 = 76.0;
const COMPACT_GAP: f64 = 32.0;

/// The widest drawing that is legible when it is scaled down to the page. *Fit* draws a wider graph with compact boxes,
/// and scrolls if that is still too wide.
const FITTING_WIDTH: f64 = 1550.0;

/// In percent.
const ZOOMS: [u16; 3] = [60, 100, 150];

/// The query parameters of the graph.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct GraphView {
    pub operator: Option<usize>,
    /// The streams that show their operators, separated by commas, or `*` for all.
    pub open: String,
    /// In percent. By default the graph is scaled down to fit.
    zoom: Option<u16>,
}

impl GraphView {
    pub fn controls(&self, url: &str) -> Html {
        let link = |name, value: Option<String>, is_current: bool, text: String| {
            html! { a href={ (urls::with_parameter(url, name, value)) "#operators" } aria-current=[is_current.then_some("true")] { (text) } }
        };
        let (open, toggle) = if self.open == "*" { (None, "Close all") } else { (Some("*".into()), "Open all") };
        html! {
            nav.choices aria-label="View of the graph" {
                (link("open", open, false, toggle.into()))
                (link("zoom", None, self.zoom.is_none(), "Fit".into()))
                @for zoom in ZOOMS { (link("zoom", Some(zoom.to_string()), self.zoom == Some(zoom), format!("{zoom} %"))) }
            }
        }
    }
}

pub fn region(of: &PipelineVisit, view: GraphView) -> Region {
    let next = |(of, view, mut readings, pause): (PipelineVisit, GraphView, VecDeque<PipelineGraph>, Duration)| async move {
        live::pause_for(pause).await;
        let mut content = read(&of, &mut readings).await;
        if pause.is_zero() && content.is_ok() {
            live::pause_for(FIRST_SAMPLE_DELAY).await;
            content = read(&of, &mut readings).await;
        }
        let is_unread = readings.len() == READINGS && readings[READINGS - 1].has_read_nothing(&readings[0]);
        let content = content.map(|at| {
            let before = readings.front().filter(|_| readings.len() > 1);
            html! {
                @if is_unread {
                    p #unread.lead.error {
                        "Events are arriving, but none enters the graph: they are dead letters, or of a type that the program does not "
                        "read. In the latter case, the log names the type."
                    }
                }
                @if let Some(now) = readings.back() { (picture(&GraphScene { now, before, at, view: &view, url: &of.visit.url, is_compact: false })) }
            }
        });
        Some((content, (of, view, readings, FAST)))
    };
    Region::from_stream("graph", stream::unfold((of.clone(), view, VecDeque::new(), Duration::ZERO), next).boxed())
}

/// Appends a sample, discarding any from an earlier placement, and returns the current time.
async fn read(of: &PipelineVisit, readings: &mut VecDeque<PipelineGraph>) -> Result<Moment, PageError> {
    let now: PipelineGraph = of.visit.rest.get(&of.path("/topology")).await?;
    if !readings.back().is_some_and(|before| now.follows(before)) {
        readings.clear();
    }
    readings.drain(..readings.len().saturating_sub(READINGS - 1));
    readings.push_back(now);
    Ok(of.now().await?.at)
}

/// Returns the operators of each box.
fn groups(graph: &PipelineGraph) -> Vec<Vec<usize>> {
    let mut groups: IndexMap<Result<&String, usize>, Vec<usize>> = IndexMap::new();
    for (id, operator) in graph.operators.iter().enumerate() {
        groups.entry(operator.stream.as_ref().ok_or(id)).or_default().push(id);
    }
    groups.into_values().collect()
}

fn picture(scene: &GraphScene) -> Html {
    let now = scene.now;
    let groups = groups(scene.now);
    // The layout needs its boxes in topological order.
    let (sources, sinks): (Vec<_>, Vec<_>) =
        now.endpoints.iter().take(BOXES).partition(|of| of.role == EndpointRole::Source);
    let mut boxes: Vec<GraphBox> = sources.iter().map(|source| scene.endpoint(source)).collect();
    let mut box_of: BTreeMap<usize, usize> = BTreeMap::new();
    for operators in groups.iter().take(BOXES) {
        box_of.extend(operators.iter().map(|id| (*id, boxes.len())));
        boxes.push(scene.draw(operators));
    }
    let inputs = box_of.iter().flat_map(|(id, to)| now.operators[*id].inputs.iter().map(move |input| (input, *to)));
    // Maps each pair of connected boxes to the operator whose records the edge carries.
    let edges = inputs.filter_map(|(input, to)| Some(((*box_of.get(input).filter(|from| **from != to)?, to), *input)));
    let mut edges: BTreeMap<(usize, usize), usize> = edges.collect();
    for (from, source) in sources.iter().enumerate() {
        edges.extend(source.operators.iter().filter_map(|id| Some(((from, *box_of.get(id)?), *id))));
    }
    for sink in sinks {
        edges.extend(sink.operators.iter().filter_map(|id| Some(((*box_of.get(id)?, boxes.len()), *id))));
        boxes.push(scene.endpoint(sink));
    }
    let sizes: Vec<_> = boxes.iter().map(|of| (of.width, of.height)).collect();
    let gap = if scene.is_compact { COMPACT_GAP } else { COLUMN_GAP };
    let places = rightwards(&sizes, &edges.keys().copied().collect::<Vec<_>>(), gap);
    let end = |of: fn(&Rectangle) -> f64| (places.iter().map(of).fold(0.0, f64::max) + EDGE).ceil();
    let width = end(|of| of.x + of.width);
    let height = end(|of| of.y + of.height);
    let is_fitted = scene.view.zoom.is_none();
    if is_fitted && width > FITTING_WIDTH && !scene.is_compact {
        return picture(&GraphScene { is_compact: true, ..*scene });
    }
    let scale = f64::from(scene.view.zoom.unwrap_or(100).clamp(10, 400)) / 100.0;
    let svg = html! {
        svg.graph.fit[is_fitted && width <= FITTING_WIDTH].compact[scene.is_compact] viewBox={ "0 0 " (width) " " (height) } width=((width * scale).round()) height=((height * scale).round()) {
            defs { marker #tip viewBox="0 0 8 8" refX="7" refY="4" markerWidth="8" markerHeight="8" markerUnits="userSpaceOnUse" orient="auto" {
                path d="M0 0L8 4L0 8z" {}
            } }
            g aria-hidden="true" { @for ((from, to), input) in &edges { (edge(&places[*from], &places[*to], gap, now.load(*input, scene.before).per_second)) } }
            @for (of, place) in boxes.iter().zip(&places) { g transform={ "translate(" (place.x) " " (place.y) ")" } { (of.markup) } }
        }
    };
    html! {
        @if now.at_ns.is_none() { (parts::empty("The pipeline is not running.")) }
        div #drawing { (parts::scrolling("Streams", svg)) }
        @if groups.len() > BOXES {
            p { "These are the first " (BOXES) " of " (groups.len()) " boxes; " code { "rarog graph --live" } " lists all operators." }
        }
        @if scene.is_compact { p #legend.lead { "Each box has the number of its records since the last start. Choose a zoom to see rates and load." } } @else { (legend()) }
    }
}

fn legend() -> Html {
    html! {
        p #legend.lead {
            "Rates are averaged over four seconds; totals count from the last start. " strong { "state" } ": the size of its state. " strong { "watermark lag" } ": how far its watermark lags the wall clock. "
            strong { "busy" } ": its CPU usage, as a percentage of one core. " strong { "queued" } ": how long events wait before it processes them. "
            "Colours: " span.badge.good { "low" } " " span.badge.notice { "from 25 % or 100 ms" } " " span.badge.bad { "from 70 % or 1 s" }
        }
    }
}

fn edge(from: &Rectangle, to: &Rectangle, gap: f64, per_second: Option<f64>) -> Html {
    let x = from.x + from.width;
    let y = (from.y + from.height / 2.0).round();
    let to_x = to.x;
    let to_y = y.min(to.y + to.height - 20.0).max(to.y + 20.0).round();
    let bend = to_x - gap / 2.0;
    html! {
        path.edge.idle[per_second.is_none_or(|rate| rate == 0.0)] marker-end="url(#tip)"
            d={ "M" (x) " " (y) "H" (to_x - gap) "C" (bend) " " (y) " " (bend) " " (to_y) " " (to_x) " " (to_y) } {}
        @if let Some(rate) = per_second.filter(|_| gap >= COLUMN_GAP) { text.rate x=(x + 5.0) y=(y - 7.0) { (short(rate)) "/s" } }
    }
}
