//! The graph's boxes: connectors, event types, and streams that expand to show their operators' source text.

use super::graph::GraphView;
use super::operators::{GraphReading, OperatorLoad};
use crate::parts::activity::NOTHING;
use crate::parts::records::shortened;
use crate::{parts, urls};
use maud::{Html, html};
use rarog_api::types::{EndpointState, GraphEndpoint, GraphOperator, Moment, PipelineGraph};
use rarog_api::units::{percent, short, size, span};
use rarog_lang::graph::layout::{EDGE, wrap};

/// Box width, characters per line, and maximum lines of operator text.
const WIDTH: f64 = 300.0;
const LINE_CHARS: usize = 38;
const LINES: usize = 4;

/// The heights of a title, of a line, and of the row with the load.
const TITLE: f64 = 26.0;
const LINE: f64 = 16.0;
const ROW: f64 = 28.0;

/// The maximum length of a compact box's name, and the width that a character of it needs.
const COMPACT_CHARS: usize = 20;
const NAME_CHAR_WIDTH: f64 = 10.0;

/// The width of the longest kind and role, `websocket source`.
const ENDPOINT_TEXT_WIDTH: f64 = 108.0;

/// The warning and critical thresholds for utilization and queue time.
const BUSY: [f64; 2] = [0.25, 0.7];
const QUEUED_MS: [f64; 2] = [100.0, 1000.0];

pub struct GraphScene<'s> {
    pub now: &'s PipelineGraph,
    pub before: Option<&'s PipelineGraph>,
    pub at: Moment,
    pub view: &'s GraphView,
    pub url: &'s str,
    /// Whether closed boxes have only a name and a count.
    pub is_compact: bool,
}

/// Html with its top left corner at the origin.
pub struct GraphBox {
    pub markup: Html,
    pub width: f64,
    pub height: f64,
}

fn text_of(operator: &GraphOperator) -> &str {
    operator.written.as_ref().map_or(&operator.operation, |written| &written.text)
}

impl GraphScene<'_> {
    /// Draws a source, or the operators of one stream.
    pub fn draw(&self, ids: &[usize]) -> GraphBox {
        let operators = &self.now.operators;
        let Some(stream) = &operators[ids[0]].stream else { return self.operator(ids[0]) };
        let is_shown = |id: &usize| operators[*id].written.is_some() || self.view.operator == Some(*id);
        let shown = Some(ids.iter().copied().filter(is_shown).collect::<Vec<_>>())
            .filter(|shown| !shown.is_empty())
            .unwrap_or(ids.into());
        let mut open: Vec<&str> = self.view.open.split(',').filter(|name| !name.is_empty()).collect();
        let has_chosen = self.view.operator.is_some_and(|chosen| ids.contains(&chosen));
        let is_open = has_chosen || open.contains(&"*") || open.contains(&&**stream);
        open.retain(|name| *name != "*" && name != stream);
        open.extend((!is_open).then_some(&**stream));
        let url = urls::with_parameter(self.url, "open", (!open.is_empty()).then(|| open.join(",")));
        let url = if has_chosen { urls::with_parameter(&url, "operator", None) } else { url };
        let title = format!("{} {}", if is_open { '▾' } else { '▸' }, shortened(stream, 28));
        let head = if is_open {
            GraphBox {
                markup: html! { rect.operator width=(WIDTH) height=(ROW) rx="7" {} text.name x=(EDGE) y="19" { (title) } },
                width: WIDTH,
                height: ROW,
            }
        } else if self.is_compact {
            self.compact(stream, ids[ids.len() - 1])
        } else {
            let summary: Vec<&str> = shown.iter().map(|id| text_of(&operators[*id])).collect();
            self.card(&title, String::new(), &summary.join(" "), ids)
        };
        let mut height = head.height;
        let mut rows = Vec::new();
        for row in shown.iter().filter(|_| is_open).map(|id| self.operator(*id)) {
            rows.push(html! { g transform={ "translate(0 " (height) ")" } { (row.markup) } });
            height += row.height;
        }
        let markup = html! { a id={ "stream-" (stream) } href={ (url) "#operators" } aria-expanded=(is_open) { (head.markup) } @for row in rows { (row) } };
        GraphBox { markup, width: head.width, height }
    }

    /// Draws a connector with its state, and the pending outputs of a sink.
    pub fn endpoint(&self, endpoint: &GraphEndpoint) -> GraphBox {
        let GraphEndpoint { connector, kind, role, state, error, pending_outputs, .. } = endpoint;
        let (tone, state) = match state {
            Some(state @ EndpointState::Connected) => ("good", state.to_string()),
            Some(state @ EndpointState::Connecting) => ("notice", state.to_string()),
            Some(state @ EndpointState::Disconnected) => ("bad", state.to_string()),
            Some(state @ EndpointState::Closed) => ("plain", state.to_string()),
            None => ("plain", "not open".into()),
        };
        let name = shortened(connector, COMPACT_CHARS);
        let width = (name.chars().count() as f64 * NAME_CHAR_WIDTH).max(ENDPOINT_TEXT_WIDTH) + 2.0 * EDGE;
        let height = TITLE + LINE * if pending_outputs.is_some() { 3.0 } else { 2.0 } + 2.0;
        let markup = html! {
            g id={ (role) "-" (connector) } {
                title { (connector) ": " (endpoint.summary()) @if let Some(error) = error { ": " (shortened(error, 1000)) } }
                rect class={ "endpoint " (tone) } width=(width) height=(height) rx="14" {}
                text.name x=(EDGE) y="18" { (name) }
                text.faint x=(EDGE) y=(18.0 + LINE) { (kind) " " (role) }
                text class=(tone) x=(EDGE) y=(18.0 + 2.0 * LINE) { (state) }
                @if let Some(pending) = pending_outputs { text.faint x=(EDGE) y=(18.0 + 3.0 * LINE) { (parts::total(*pending)) " pending" } }
            }
        };
        GraphBox { markup, width, height }
    }

    fn operator(&self, id: usize) -> GraphBox {
        let operator = &self.now.operators[id];
        let line = operator.written.as_ref().and_then(|written| {
            let file = written.file.as_ref().map(|file| format!(" of {}", shortened(file, 12)));
            Some(format!("line {}{}", written.line?, file.unwrap_or_default()))
        });
        let card = match &operator.stream {
            Some(_) => self.card(action(operator), line.unwrap_or_default(), text_of(operator), &[id]),
            None if self.is_compact => self.compact(text_of(operator), id),
            None => self.card(&shortened(text_of(operator), 28), String::new(), action(operator), &[id]),
        };
        let url = urls::with_parameter(self.url, "operator", Some(id.to_string()));
        let is_chosen = (self.view.operator == Some(id)).then_some("true");
        GraphBox {
            markup: html! { a id={ "operator-" (id) } href={ (url) "#passing" } aria-current=[is_chosen] { (card.markup) } },
            ..card
        }
    }

    /// Sums up the load of operators. The output is that of the last one.
    fn load(&self, ids: &[usize]) -> OperatorLoad {
        let add = |sum: OperatorLoad, of: OperatorLoad| OperatorLoad {
            per_second: of.per_second,
            busy: sum.busy.into_iter().chain(of.busy).reduce(|a, b| a + b),
            queued_ms: sum.queued_ms.into_iter().chain(of.queued_ms).reduce(f64::max),
            state_bytes: sum.state_bytes.into_iter().chain(of.state_bytes).reduce(u64::saturating_add),
            lag_ms: sum.lag_ms.max(of.lag_ms),
            quiet_ms: sum.quiet_ms.max(of.quiet_ms),
        };
        ids.iter().map(|id| self.now.load(*id, self.before)).fold(OperatorLoad::default(), add)
    }

    /// Returns the lines about output and state.
    fn figures(&self, last: &GraphOperator, load: &OperatorLoad) -> Vec<String> {
        let rate = load.per_second.map(|rate| format!("{}/s", short(rate)));
        let total = last.metrics.map(|metrics| format!("{} total", parts::total(metrics.events_emitted)));
        let seen = last
            .metrics
            .and_then(|metrics| metrics.last_emitted)
            .map(|at| format!("last seen {} ago", parts::age(at, self.at)));
        let state = load.state_bytes.map(|bytes| format!("state {}", size(Some(bytes))));
        let lag = match load.quiet_ms {
            Some(quiet) => Some(format!("quiet for {}", span(quiet.try_into().ok()))),
            None => load.lag_ms.map(|lag| format!("watermark lag {}", span(Some(lag)))),
        };
        let lines = [[rate, total, seen], [state, lag, None]]
            .map(|parts| parts.into_iter().flatten().collect::<Vec<_>>().join(" · "));
        lines.into_iter().filter(|line| !line.is_empty()).collect()
    }

    /// Draws a name and the output count of the operator `last`.
    fn compact(&self, name: &str, last: usize) -> GraphBox {
        let title = shortened(name, COMPACT_CHARS);
        let width = title.chars().count().max(6) as f64 * NAME_CHAR_WIDTH + 2.0 * EDGE;
        let height = TITLE + LINE + 2.0;
        let count = self.now.operators[last].metrics.map(|metrics| parts::total(metrics.events_emitted));
        let markup = html! {
            title { (shortened(name, 1000)) }
            rect.operator width=(width) height=(height) rx="7" {}
            text.name x=(EDGE) y="18" { (title) }
            text.faint x=(EDGE) y=(18.0 + LINE) { (count.as_deref().unwrap_or(NOTHING)) }
        };
        GraphBox { markup, width, height }
    }

    fn card(&self, title: &str, corner: String, text: &str, ids: &[usize]) -> GraphBox {
        let last = &self.now.operators[ids[ids.len() - 1]];
        let load = self.load(ids);
        let lines = wrap(&shortened(text, LINES * (LINE_CHARS - 6)), LINE_CHARS);
        let figures = self.figures(last, &load);
        let y = |line: usize| TITLE + 11.0 + line as f64 * LINE;
        let pills = y(lines.len() + figures.len()) - 6.0;
        let queued = |ms: f64| if ms < 10.0 { format!("{ms:.1} ms") } else { span(Some(ms as i64)) };
        let pill = |x: f64, tone: &str, name: &str, value: Option<String>| {
            html! {
                rect class={ "pill " (tone) } x=(x) y=(pills) width="136" height="19" rx="4" {}
                text class=(tone) x=(x + 7.0) y=(pills + 13.5) { (name) " " (value.as_deref().unwrap_or(NOTHING)) }
            }
        };
        let markup = html! {
            title { (shortened(text, 1000)) }
            rect.operator width=(WIDTH) height=(pills + ROW) rx="7" {}
            text.name x=(EDGE) y="18" { (title) }
            text.faint x=(WIDTH - EDGE) y="18" text-anchor="end" { (corner) }
            @for (number, line) in lines.iter().enumerate() { text.code x=(EDGE) y=(y(number)) { (line) } }
            @for (number, line) in figures.iter().enumerate() { text.faint x=(EDGE) y=(y(lines.len() + number) + 3.0) { (line) } }
            (pill(EDGE, tone(load.busy, BUSY), "busy", load.busy.map(percent)))
            @if last.stream.is_some() { (pill(EDGE + 144.0, tone(load.queued_ms, QUEUED_MS), "queued", load.queued_ms.map(queued))) }
        };
        GraphBox { markup, width: WIDTH, height: pills + ROW }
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

/// Returns a short label for an operator's kind.
fn action(operator: &GraphOperator) -> &str {
    match operator.kind.as_str() {
        "source" => "read events",
        "select" => "compute fields",
        "sink" if operator.operation == ".emit" => "emit results",
        "sink" => "send",
        "late" => "late events",
        kind => kind,
    }
}
