//! `rarog why-stalled`: which input holds the event time of a pipeline, and since when.

use super::answers::because;
use super::call::ClusterClient;
use super::names::{self, PipelineUrl};
use super::show::{Document, print};
use super::style::Style;
use crate::args::WhyStalledArgs;
use crate::failure::Failure;
use rarog_control::units::span;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// For so long an input may bring nothing later before that is called a stall, ms.
const PATIENCE_MS: u64 = 2000;

#[derive(Serialize)]
struct StalledStreams {
    pipeline: String,
    status: String,
    reason: Option<String>,
    event_times: Vec<StalledClock>,
}

/// How far a stream is that waits for event time.
#[derive(Serialize, Deserialize)]
struct StalledClock {
    stream: String,
    watermark: Option<String>,
    lag_ms: Option<i64>,
    held_by: Option<String>,
    since: Option<String>,
    held_ms: u64,
    idle_ms: u64,
    silent_ms: u64,
}

/// Says it; is there nothing that holds it?
pub fn why_stalled(args: &WhyStalledArgs) -> Result<bool, Failure> {
    let client = ClusterClient::of(&args.cluster)?;
    let PipelineUrl { path, pipeline, status, reason, .. } = names::place(&client, &args.pipeline)?;
    let mut graph: Value = client.get(&format!("{path}/topology"))?;
    let event_times = serde_json::from_value(graph["event_times"].take()).unwrap_or_default();
    let found = StalledStreams { pipeline, status, reason, event_times };
    print(&found, args.json);
    Ok(found.is_well())
}

impl StalledClock {
    fn is_held(&self) -> bool {
        self.held_by.is_some() && self.held_ms > PATIENCE_MS
    }

    fn text(&self, style: Style) -> String {
        let name = style.strong(&self.stream);
        let watermark = match &self.watermark {
            Some(watermark) => format!("is at {watermark}, {} behind", span(self.lag_ms)),
            None => "has no event time so far".into(),
        };
        let Some(input) = &self.held_by else {
            return format!("{name} {watermark}: all its inputs are silent, and it goes on with the time of day\n");
        };
        if !self.is_held() {
            return format!("{name} {watermark}, and moves; the slowest input is {input}\n");
        }
        let since = self.since.as_deref().unwrap_or("its start");
        let held = span(i64::try_from(self.held_ms).ok());
        let silence = if self.silent_ms > PATIENCE_MS {
            let idle = span(i64::try_from(self.idle_ms).ok());
            format!("nothing comes from it; after {idle} of silence it does not count (.watermark(idle: …))")
        } else {
            "records come from it, but none with a later time: look at their timestamps".into()
        };
        format!("{name} {watermark}\n  held by {} since {since} ({held}): {silence}\n", style.bad(input))
    }
}

impl Document for StalledStreams {
    const SCHEMA: &'static str = "rarog.why-stalled/1";

    fn text(&self, style: Style) -> String {
        let reason = because(self.reason.as_deref());
        let mut text = match self.status.as_str() {
            "running" => String::new(),
            status => format!("{} is {}{reason}\n", self.pipeline, style.status(status)),
        };
        text.extend(self.event_times.iter().map(|time| time.text(style)));
        if text.is_empty() {
            text = format!("{} does not wait for event time: nothing holds it\n", self.pipeline);
        }
        text
    }

    fn is_well(&self) -> bool {
        self.status == "running" && !self.event_times.iter().any(StalledClock::is_held)
    }
}
