//! `rarog graph --live`: a running pipeline's operators and their current load.

use super::call::ClusterClient;
use super::names::{self, PipelineUrl};
use super::rates::{RateSampler, growth};
use super::show::watch;
use super::spread::{self, SpreadRates};
use super::wording::shown;
use crate::args::{GraphArgs, GraphFormat};
use crate::failure::Failure;
use crate::stdout;
use crate::terminal::{Document, Style, print, table};
use rarog_api::types::{
    EndpointRole, GraphEndpoint, GraphOperator, OperatorFlow, PipelineGraph, PipelineStatus, StreamClock,
};
use rarog_api::units::{percent, short, size, span};
use rarog_lang::graph::Drawing;
use serde::Serialize;

/// Maximum width of an operator's label, in characters.
const WIDTH: usize = 64;

#[derive(Serialize)]
struct LiveGraph {
    pipeline: String,
    worker: Option<String>,
    status: PipelineStatus,
    operators: Vec<LiveOperator>,
    endpoints: Vec<GraphEndpoint>,
    event_times: Option<Vec<StreamClock>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spread: Option<SpreadRates>,
}

#[derive(Serialize)]
struct LiveOperator {
    id: usize,
    stream: Option<String>,
    operation: String,
    inputs: Vec<usize>,
    events_in_per_second: f64,
    events_out_per_second: f64,
    /// The ratio of output to input records.
    selectivity: Option<f64>,
    /// Average time that input waits before it is processed.
    queue_age_ms: Option<f64>,
    /// Fraction of time spent processing.
    busy: f64,
    state_bytes: Option<u64>,
    resident_bytes: Option<u64>,
    spilled_bytes: Option<u64>,
    watermark_lag_ms: Option<i64>,
    quiet_ms: Option<u64>,
}

/// Shows the graph once, or until Ctrl-C.
pub fn graph(args: &GraphArgs) -> Result<(), Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let name = args.program.to_str().ok_or_else(|| Failure::usage("the pipeline name is not valid UTF-8"))?;
    let sampler = RateSampler::new(args.every);
    let read = || read(&client, name, &sampler);
    match args.output_format() {
        GraphFormat::Json => print(&read()?, true),
        GraphFormat::Dot => stdout::print(&read()?.drawing().dot()),
        GraphFormat::Mermaid => stdout::print(&read()?.drawing().mermaid()),
        GraphFormat::Svg => stdout::print(&read()?.drawing().svg()),
        GraphFormat::Ascii if args.once => print(&read()?, false),
        GraphFormat::Ascii => _ = watch(false, args.every, read)?,
    }
    Ok(())
}

fn read(client: &ClusterClient, name: &str, sampler: &RateSampler<PipelineGraph>) -> Result<LiveGraph, Failure> {
    let PipelineUrl { path, pipeline, worker, status, .. } = names::resolve_one(client, name)?;
    let (before, now) = sampler.next(|| client.get(&format!("{path}/topology")))?;
    let Some(at_ns) = now.at_ns else {
        return Err(Failure::failed(format!("{pipeline} is not running: it is {status}")));
    };
    let passed_ns = growth(before.at_ns.unwrap_or(0), at_ns).max(1.0);
    let earlier = |index: usize| before.operators.get(index).and_then(|it| it.metrics).unwrap_or_default();
    let operators =
        now.operators.iter().enumerate().map(|(index, of)| operator(earlier(index), of, &now, passed_ns)).collect();
    let spread = now.spread.map(|now| SpreadRates::between(before.spread.as_ref(), &now, passed_ns));
    Ok(LiveGraph {
        pipeline,
        worker,
        status,
        operators,
        endpoints: now.endpoints,
        event_times: now.event_times,
        spread,
    })
}

fn operator(before: OperatorFlow, now: &GraphOperator, graph: &PipelineGraph, passed_ns: f64) -> LiveOperator {
    let metrics = now.metrics.unwrap_or_default();
    let delta = |counter: fn(OperatorFlow) -> u64| growth(counter(before), counter(metrics));
    let received = delta(|it| it.events_received);
    let emitted = delta(|it| it.events_emitted);
    let batches = delta(|it| it.batches);
    let per_second = |count: f64| count / passed_ns * 1e9;
    let is_source = now.stream.is_none();
    let clock = graph.event_times.iter().flatten().find(|time| Some(&time.stream) == now.stream.as_ref());
    LiveOperator {
        id: now.id,
        stream: now.stream.clone(),
        operation: now.operation.clone(),
        inputs: now.inputs.clone(),
        events_in_per_second: per_second(received),
        events_out_per_second: per_second(emitted),
        selectivity: (received > 0.0 && !is_source).then(|| emitted / received),
        queue_age_ms: (batches > 0.0 && !is_source).then(|| delta(|it| it.queue_time_ns) / batches / 1e6),
        busy: delta(|it| it.processing_time_ns) / passed_ns,
        state_bytes: metrics.state_bytes,
        resident_bytes: metrics.resident_bytes,
        spilled_bytes: metrics.spilled_bytes,
        watermark_lag_ms: clock.and_then(|clock| clock.lag_ms),
        quiet_ms: clock.and_then(|clock| clock.quiet_ms),
    }
}

impl LiveGraph {
    /// Arranges the operators in a tree, each under its first input, and returns their indented labels.
    fn tree(&self) -> Vec<(String, &LiveOperator)> {
        let mut lines = Vec::new();
        for root in self.operators.iter().filter(|it| it.inputs.is_empty()) {
            lines.push((root.operation.clone(), root));
            self.branches(root.id, "", &mut lines);
        }
        lines
    }

    /// Builds a drawing with the operators' load and the rates between them.
    fn drawing(&self) -> Drawing {
        let place = |id: usize| self.operators.iter().position(|it| it.id == id);
        let lines = |it: &LiveOperator| {
            let state = it.state_bytes.map(|bytes| format!(", keeps {}", size(Some(bytes)))).unwrap_or_default();
            vec![it.label(), format!("busy {}{state}", percent(it.busy))]
        };
        let inputs = self.operators.iter().enumerate().flat_map(|(to, it)| it.inputs.iter().map(move |id| (*id, to)));
        let arrow = |(id, to)| {
            let from = place(id)?;
            Some((from, to, format!("{}/s", short(self.operators[from].events_out_per_second))))
        };
        let mut drawing =
            Drawing { boxes: self.operators.iter().map(lines).collect(), arrows: inputs.filter_map(arrow).collect() };
        for of in &self.endpoints {
            let lines = vec![format!("{} {} ({})", of.role, of.connector, of.kind), of.summary()];
            drawing.attach(lines, of.role == EndpointRole::Source, of.operators.iter().filter_map(|id| place(*id)));
        }
        drawing
    }

    fn branches<'o>(&'o self, id: usize, indent: &str, lines: &mut Vec<(String, &'o LiveOperator)>) {
        let readers: Vec<&LiveOperator> = self.operators.iter().filter(|it| it.inputs.first() == Some(&id)).collect();
        for (index, reader) in readers.iter().enumerate() {
            let is_last = index + 1 == readers.len();
            let (branch, below) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            lines.push((format!("{indent}{branch}{}", reader.label()), reader));
            self.branches(reader.id, &format!("{indent}{below}"), lines);
        }
    }
}

impl LiveOperator {
    fn label(&self) -> String {
        let stream = self.stream.as_deref().map(|stream| format!("{stream} ")).unwrap_or_default();
        format!("{stream}{}", self.operation)
    }
}

impl Document for LiveGraph {
    const SCHEMA: &'static str = "rarog.graph-live/1";

    fn text(&self, style: Style) -> String {
        let row = |(name, it): (String, &LiveOperator)| {
            let name = match name.char_indices().nth(WIDTH) {
                Some((end, _)) => format!("{}…", &name[..end]),
                None => name,
            };
            let age = it.queue_age_ms.map_or_else(|| "-".into(), |age| format!("{age:.1} ms"));
            let received = short(it.events_in_per_second);
            let emitted = short(it.events_out_per_second);
            let passes = it.selectivity.map_or_else(|| "-".into(), percent);
            let [state, memory] = [it.state_bytes, it.resident_bytes].map(size);
            let behind = if it.quiet_ms.is_some() { "quiet".into() } else { span(it.watermark_lag_ms) };
            [name, received, emitted, passes, age, percent(it.busy), state, memory, behind]
        };
        let rows: Vec<_> = self.tree().into_iter().map(row).collect();
        let worker = self.worker.as_deref().map(|worker| format!(" on {}", shown(worker))).unwrap_or_default();
        let head = format!("{}{worker}  {}", style.strong(&self.pipeline), style.status(self.status));
        let columns = ["OPERATOR", "IN/s", "OUT/s", "PASSES", "QUEUE", "BUSY", "STATE", "MEMORY", "BEHIND"];
        let workers = spread::text(self.spread.as_ref().map(|spread| (&*self.pipeline, spread)));
        format!("{head}\n\n{}{}{workers}", table(columns, &rows), endpoint_table(&self.endpoints))
    }
}

fn endpoint_table(endpoints: &[GraphEndpoint]) -> String {
    let row = |of: &GraphEndpoint| {
        let state = of.state.map_or_else(|| "-".into(), |state| state.to_string());
        let pending = of.pending_outputs.map_or_else(|| "-".into(), |pending| pending.to_string());
        [shown(&of.connector), of.role.to_string(), of.kind.clone(), state, pending]
    };
    let rows: Vec<_> = endpoints.iter().map(row).collect();
    if rows.is_empty() {
        String::new()
    } else {
        format!("\n{}", table(["CONNECTOR", "ROLE", "KIND", "STATE", "PENDING"], &rows))
    }
}
