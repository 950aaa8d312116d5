//! `rarog why-stalled`: shows which input holds back a pipeline's watermark, and since when.

use super::call::ClusterClient;
use super::names::{self, PipelineUrl};
use super::wording::because;
use crate::args::WhyStalledArgs;
use crate::failure::Failure;
use crate::terminal::{Document, Style, print};
use rarog_api::types::{PipelineGraph, PipelineStatus, StreamClock};
use rarog_api::units::span;
use serde::Serialize;

/// How long an input's event time may stand still before it counts as stalled.
const STALL_THRESHOLD_MS: u64 = 2000;

#[derive(Serialize)]
struct StalledStreams {
    pipeline: String,
    status: PipelineStatus,
    reason: Option<String>,
    event_times: Vec<StreamClock>,
    /// Set if there are several replicas. The other fields then hold the first problem and all replicas' clocks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replicas: Vec<StalledStreams>,
}

/// Prints the report. Returns `false` if the pipeline is stalled or not running.
pub fn why_stalled(args: &WhyStalledArgs) -> Result<bool, Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let places = names::resolve_all(&client, &args.pipeline)?;
    let has_replicas = places.len() > 1;
    let of_replica = |PipelineUrl { path, pipeline, status, reason, .. }| {
        let event_times = match client.get::<PipelineGraph>(&format!("{path}/topology")) {
            Ok(graph) => graph.event_times.unwrap_or_default(),
            // A replica without a worker must not hide the others, and its status says why it has no clocks.
            Err(_) if has_replicas && status != PipelineStatus::Running => Vec::new(),
            Err(failure) => return Err(failure),
        };
        Ok(StalledStreams { pipeline, status, reason, event_times, replicas: Vec::new() })
    };
    let mut replicas = places.into_iter().map(of_replica).collect::<Result<Vec<_>, _>>()?;
    let found = if has_replicas { StalledStreams::of_replicas(replicas) } else { replicas.remove(0) };
    print(&found, args.json);
    Ok(found.is_healthy())
}

impl StalledStreams {
    fn of_replicas(replicas: Vec<StalledStreams>) -> StalledStreams {
        let worst = replicas.iter().find(|replica| replica.status != PipelineStatus::Running).unwrap_or(&replicas[0]);
        StalledStreams {
            pipeline: names::base(&worst.pipeline).to_owned(),
            status: worst.status,
            reason: worst.reason.clone(),
            event_times: replicas.iter().flat_map(|replica| replica.event_times.clone()).collect(),
            replicas,
        }
    }

    /// Formats the report for one of several replicas.
    fn replica_text(&self, style: Style) -> String {
        let text = self.text(style);
        if text.starts_with(&format!("{} ", self.pipeline)) { text } else { format!("{}:\n{text}", self.pipeline) }
    }
}

fn is_held(clock: &StreamClock) -> bool {
    clock.held_by.is_some() && clock.held_ms > STALL_THRESHOLD_MS
}

fn describe(clock: &StreamClock, style: Style) -> String {
    let name = style.strong(&clock.stream);
    let watermark = match &clock.watermark {
        Some(watermark) => format!("is at {watermark}, {} behind", span(clock.lag_ms)),
        None => "has no event time yet".into(),
    };
    let Some(input) = &clock.held_by else {
        return format!(
            "{name} {watermark}: its inputs are idle or have no timestamps, so it advances with the wall clock\n"
        );
    };
    if !is_held(clock) {
        return format!("{name} {watermark}, and is advancing; the slowest input is {input}\n");
    }
    let since = clock.since.as_deref().unwrap_or("its start");
    let held = span(i64::try_from(clock.held_ms).ok());
    let silence = if clock.disconnected {
        "it is disconnected, and may have a backlog".into()
    } else if clock.backlog && clock.silent_ms > STALL_THRESHOLD_MS {
        "it has a backlog, which waits for its server, another input or a sink".into()
    } else if clock.silent_ms > STALL_THRESHOLD_MS {
        let idle = span(i64::try_from(clock.idle_ms).ok());
        format!("it delivers no records; after {idle} of silence it is ignored (.watermark(idle: …))")
    } else {
        "it delivers records, but none with a later time: check their timestamps".into()
    };
    format!("{name} {watermark}\n  held by {} since {since} ({held}): {silence}\n", style.bad(input))
}

impl Document for StalledStreams {
    const SCHEMA: &'static str = "rarog.why-stalled/1";

    fn text(&self, style: Style) -> String {
        if !self.replicas.is_empty() {
            return self.replicas.iter().map(|replica| replica.replica_text(style)).collect();
        }
        let reason = because(self.reason.as_deref());
        let mut text = match self.status {
            PipelineStatus::Running => String::new(),
            status => format!("{} is {}{reason}\n", self.pipeline, style.status(status)),
        };
        for clock in &self.event_times {
            text += &describe(clock, style);
            if let Some(tolerance) = clock.tolerance_ms {
                let tolerance = span(tolerance.try_into().ok());
                text += &format!("  it waits {tolerance} for records that are out of order, as its input has been\n");
            }
        }
        if text.is_empty() {
            text = format!("{} does not wait for event time, so it cannot stall\n", self.pipeline);
        }
        text
    }

    fn is_healthy(&self) -> bool {
        self.status == PipelineStatus::Running && !self.event_times.iter().any(is_held)
    }
}
