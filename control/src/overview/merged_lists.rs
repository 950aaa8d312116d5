//! The alarms and latest results of all pipelines, which are fetched concurrently for each request.
//!
//! Invariant: a pipeline that does not answer delays a response by at most [`ANSWER_TIMEOUT`].

use super::{ObservedPipeline, Overview};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use futures_util::future::join_all;
use rarog_api::error::ApiError;
use rarog_api::extract::QueryParams;
use rarog_api::seams::Pending;
use rarog_api::types::{
    AlarmList, AlarmQuery, AlarmScope, AlarmView, DEFAULT_ALARMS, LatestResults, MAX_ALARMS, PipelineAlarm,
    PipelineResult, ServerAlarms, ServerResults, StreamResults,
};
use rarog_lang::check::suggestion::unknown_name;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

const LISTED_RESULTS: usize = 10;

/// The number of pipelines that are asked for results, starting with those that had one last.
const ASKED_PIPELINES: usize = 20;

/// Fetches lists from the pipelines of a server.
pub trait PipelineLists {
    fn alarms<'a>(&'a self, of: &'a ObservedPipeline, query: AlarmQuery) -> Pending<'a, Result<AlarmList, ApiError>>;
    /// Returns up to `limit` results of each stream.
    fn results<'a>(&'a self, of: &'a ObservedPipeline, limit: usize) -> Pending<'a, Result<LatestResults, ApiError>>;
}

async fn in_time<T>(answer: Pending<'_, Result<T, ApiError>>) -> Result<T, String> {
    let answer = timeout(ANSWER_TIMEOUT, answer).await;
    answer.map_err(|_| format!("no answer within {} s", ANSWER_TIMEOUT.as_secs()))?.map_err(|error| error.to_string())
}

pub(super) async fn alarms(
    State(overview): State<Arc<Overview>>,
    QueryParams(scope): QueryParams<AlarmScope>,
    QueryParams(query): QueryParams<AlarmQuery>,
) -> Result<Json<ServerAlarms>, ApiError> {
    if query.signal.is_some() {
        return Err(ApiError::bad_request("signal applies only to the alarm list of one pipeline"));
    }
    let offset = query.offset.unwrap_or(0);
    let end = offset.saturating_add(checked_limit(&query)?);
    if end > MAX_ALARMS {
        let advice = "narrow the query, or use the alarm list of one pipeline";
        return Err(ApiError::bad_request(format!("offset and limit add up to more than {MAX_ALARMS}: {advice}")));
    }
    // The snapshot lacks pipelines that were deployed within the last second.
    let server = overview.source.observe();
    let mut pipelines = selected(server.pipelines, scope)?;
    // Searching the text first avoids compiling other programs.
    pipelines.retain(|of| {
        let plan = || of.source.contains("alarm").then(|| overview.source.plan(of)).flatten();
        of.alarms().is_some() || plan().is_some_and(|plan| plan.alarms().next().is_some())
    });
    if let Some(stream) = &query.stream {
        let plans: Vec<_> = pipelines.iter().filter_map(|of| overview.source.plan(of)).collect();
        check_stream(stream, plans.iter().flat_map(|plan| plan.alarms()).map(|(_, name, _)| &**name).collect())?;
    }
    let query = AlarmQuery { offset: None, limit: Some(end), ..query };
    let answers = join_all(pipelines.iter().map(|of| in_time(overview.source.alarms(of, query.clone())))).await;
    let mut all = ServerAlarms::default();
    let mut alarms = Vec::new();
    for (pipeline, answer) in pipelines.iter().zip(answers) {
        match answer {
            Ok(list) => {
                all.counts += list.counts;
                all.total += list.total;
                all.incomplete.extend(list.incomplete);
                alarms.extend(list.alarms.into_iter().map(|alarm| (pipeline, alarm)));
            }
            Err(reason) => all.incomplete.push(format!("{}: {reason}", pipeline.full_name())),
        }
    }
    alarms.sort_by(|(_, a), (_, b)| a.state.cmp(&b.state).then_with(|| sortable_since(b).cmp(&sortable_since(a))));
    let listed = alarms.into_iter().take(end).skip(offset).map(|(of, alarm)| PipelineAlarm {
        pipeline_id: of.id,
        path: of.path(server.kind),
        alarm: AlarmView {
            group: (!of.group.is_empty()).then(|| of.group.as_str().into()),
            pipeline: Some(of.name.as_str().into()),
            ..alarm
        },
    });
    Ok(Json(ServerAlarms { alarms: listed.collect(), ..all }))
}

fn selected(mut pipelines: Vec<ObservedPipeline>, scope: AlarmScope) -> Result<Vec<ObservedPipeline>, ApiError> {
    let Some(wanted) = scope.pipeline else { return Ok(pipelines) };
    pipelines.retain(|of| of.name == wanted || of.full_name() == wanted || of.id.to_string() == wanted);
    if pipelines.is_empty() { Err(ApiError::no_pipeline(&wanted)) } else { Ok(pipelines) }
}

/// A misspelt name must not look like the absence of alarms.
fn check_stream(stream: &str, known: BTreeSet<&str>) -> Result<(), ApiError> {
    if known.contains(stream) {
        return Ok(());
    }
    Err(ApiError::new(StatusCode::NOT_FOUND, "no_alarm", unknown_name("alarm stream", stream, known)))
}

/// Without the `Z`, times sort as text whatever their number of decimals.
fn sortable_since(alarm: &AlarmView) -> Option<&str> {
    alarm.since.as_deref().map(|since| since.trim_end_matches('Z'))
}

pub(super) async fn results(State(overview): State<Arc<Overview>>) -> Json<ServerResults> {
    let snapshot = overview.snapshot();
    let mut pipelines: Vec<_> = snapshot.pipelines.iter().filter(|of| of.observed.metrics.is_some()).collect();
    pipelines.sort_by_key(|of| Reverse(of.last_result));
    pipelines.truncate(ASKED_PIPELINES);
    let answers = pipelines.iter().map(|of| in_time(overview.source.results(&of.observed, LISTED_RESULTS)));
    let mut ranked = Vec::new();
    for (of, latest) in pipelines.iter().zip(join_all(answers).await) {
        for StreamResults { stream, results: lines, references, produced, .. } in latest.unwrap_or_default().streams {
            let newest_first = lines.into_iter().enumerate().rev().map(|(index, result)| PipelineResult {
                pipeline: of.observed.named(),
                path: of.observed.path(snapshot.server.kind),
                stream: stream.clone(),
                result,
                reference: references.get(index).cloned(),
                at: produced.get(index).copied().unwrap_or_default(),
            });
            ranked.extend(newest_first.enumerate());
        }
    }
    // Streams take turns, so that a fast one does not fill the list.
    ranked.sort_by_key(|(rank, result)| (*rank, Reverse(result.at)));
    let mut results: Vec<_> = ranked.into_iter().take(LISTED_RESULTS).map(|(_, result)| result).collect();
    results.sort_by_key(|result| Reverse(result.at));
    Json(ServerResults { results })
}

pub(crate) fn checked_limit(query: &AlarmQuery) -> Result<usize, ApiError> {
    ApiError::check_limit(query.limit.unwrap_or(DEFAULT_ALARMS), MAX_ALARMS)
}
