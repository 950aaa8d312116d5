//! Explains why an alarm was raised: its signal, and then its records. The record that raised it is shown even if `why` cannot answer.

use super::command::parse_key;
use super::{row, signal};
use crate::access::Visit;
use crate::live::{Region, RegionContent, SLOW};
use crate::pages::pipeline::PipelineVisit;
use crate::parts::explanation::explanation;
use crate::parts::records::{self, ShownRecord};
use crate::parts::sentence;
use crate::rest::PageError;
use crate::{live, parts, urls};
use axum::extract::Path;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::types::{AlarmList, AlarmQuery, AlarmView, Explanation, MAX_ALARMS, SignalView};
use rarog_model::ids::Uuid;
use serde::Deserialize;
use serde_json::{Map, Value};

const NOT_RETAINED: &str = "its input is not retained: the pipeline runs on several workers, retains no input, or has \
                            restarted since";

const KEY_CHARS: usize = 120;

#[derive(Deserialize)]
struct AlarmChoice {
    stream: String,
    /// A JSON object.
    key: String,
}

pub fn url(pipeline: Uuid, stream: &str, key: &str) -> String {
    urls::with_query(&format!("{}/why", urls::alarms(pipeline)), [("stream", stream), ("key", key)])
}

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let of = PipelineVisit::of(visit, &id).await?;
    let choice: AlarmChoice = of.visit.query()?;
    let records = if of.visit.wants_changes { Ok(Html::default()) } else { records(&of, &choice).await };
    let layout = |[head, state]: [Html; 2]| {
        html! {
            (head) (of.tabs(urls::alarms))
            section.card aria-labelledby="why" {
                h2 #why { "Why this alarm was raised" }
                (state)
                // The state shows the same error.
                (records.unwrap_or_default())
            }
        }
    };
    Ok(live::page(&of.visit, of.heading(), [of.head(), Region::polled("alarm", SLOW, &of, state)], layout).await)
}

/// Returns the alarm if it is listed, and its signal.
async fn fetch(of: &PipelineVisit, choice: &AlarmChoice) -> Result<(Option<AlarmView>, Option<SignalView>), PageError> {
    let key = parse_key(&choice.key)?;
    let search = key.values().find(|value| value.is_string() || value.is_i64());
    let query = AlarmQuery {
        stream: Some(choice.stream.clone()),
        search: search.map(|value| records::key_text([value].into_iter())),
        limit: Some(MAX_ALARMS),
        signal: Some(choice.key.clone()),
        ..AlarmQuery::default()
    };
    let found: AlarmList = of.visit.rest.get(&urls::with_query(&of.path("/alarms"), query)).await?;
    Ok((found.alarms.into_iter().find(|alarm| alarm.key == key && alarm.since.is_some()), found.signal))
}

async fn state(of: PipelineVisit) -> RegionContent {
    let (alarm, signal) = fetch(&of, &of.visit.query()?).await?;
    Ok(html! {
        @if let Some(alarm) = &alarm {
            p { (row::state(alarm)) " " strong { (row::name(alarm)) } " " span.faint { (alarm.stream) } }
            p.detail { (row::history(alarm)) }
            (row::values(alarm))
        } @else {
            (parts::empty("This alarm is no longer listed: it has cleared, and was acknowledged or shelved."))
        }
        @if let Some(signal) = &signal { (signal::charts(signal)) }
    })
}

async fn records(of: &PipelineVisit, choice: &AlarmChoice) -> Result<Html, PageError> {
    let links = key_links(of.id(), &choice.stream, &parse_key(&choice.key)?);
    let (Some(alarm), _) = fetch(of, choice).await? else { return Ok(links) };
    let record =
        alarm.record.clone().map(|data| ShownRecord { data: data.into_iter().collect(), ..ShownRecord::default() });
    let explained = explain(of, &alarm).await;
    Ok(html! {
        @if let Some(record) = record {
            details #record { summary { "The record that raised it" } (records::table("The record", &[record], None)) }
        }
        details #explanation {
            summary { "What led to it" }
            @match explained {
                Ok(answer) => (explanation(&answer)),
                Err(reason) => { p.lead { "The events that led to it cannot be shown. " (sentence(&reason)) "." } }
            }
        }
        (links)
    })
}

/// Renders a link to the recent events for each part of a key.
fn key_links(pipeline: Uuid, stream: &str, key: &Map<String, Value>) -> Html {
    html! {
        @for (field, value) in key {
            @let pair = format!("{field}={}", value.as_str().map_or_else(|| value.to_string(), String::from));
            @let url = urls::with_query(&urls::why(pipeline), [("key", &*pair), ("stream", stream)]);
            p { a href=(url) { "Follow the events of " bdi { (records::shortened(&pair, KEY_CHARS)) } } }
        }
    }
}

async fn explain(of: &PipelineVisit, alarm: &AlarmView) -> Result<Explanation, String> {
    let reference = alarm.reference.as_ref().ok_or(NOT_RETAINED)?;
    let path = urls::with_query(&of.path("/why"), [("result", reference)]);
    of.visit.rest.get(&path).await.map_err(|error| error.message)
}
