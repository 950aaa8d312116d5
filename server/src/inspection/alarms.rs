//! Lists the alarms of a running pipeline, and applies commands to them.

use super::signal;
use super::why::alarm_reference;
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_api::seams::Pending;
use rarog_api::types::{
    AlarmCommandRequest, AlarmCommandResponse, AlarmCounts, AlarmList, AlarmQuery, AlarmView, AlarmViewCause,
    AlarmViewState, DEFAULT_ALARMS, SignalView,
};
use rarog_dataflow::observe::alarms::{
    AlarmAction, AlarmCause, AlarmCommand, AlarmKey, AlarmState, CommandOutcome, ListedAlarm,
};
use rarog_lang::eval::convert::convert_lenient;
use rarog_lang::plan::{Alarm, Expr, Key, NodeId, Plan};
use rarog_lang::types;
use rarog_lang::value::json::write_json;
use rarog_lang::value::text::to_text;
use rarog_lang::value::time::parse_rfc3339;
use rarog_lang::value::{Type, Value};
use rarog_runtime::intake::alarms::{AlarmBoard, AlarmEntries};
use rarog_runtime::pipeline::LivePipeline;
use serde_json::Value as Json;
use std::sync::Arc;
use std::time::Duration;

/// How long a command waits for its checkpoint.
const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_BY_BYTES: usize = 256;

fn state_view(state: AlarmState) -> AlarmViewState {
    match state {
        AlarmState::Raised => AlarmViewState::Raised,
        AlarmState::Acknowledged => AlarmViewState::Acknowledged,
        AlarmState::Cleared => AlarmViewState::Cleared,
        AlarmState::Shelved => AlarmViewState::Shelved,
    }
}

pub(super) fn json(value: &Value) -> Json {
    let mut text = String::new();
    write_json(&mut text, value);
    serde_json::from_str(&text).unwrap_or_default()
}

/// An entry of the list, copied so that the pipeline need not wait for its conversion.
struct CopiedAlarm {
    key: AlarmKey,
    alarm: ListedAlarm,
    current: Option<(i64, Vec<Value>)>,
}

impl CopiedAlarm {
    fn of(entries: &AlarmEntries, (key, alarm): &(AlarmKey, ListedAlarm)) -> CopiedAlarm {
        let current = entries.signals.get((key.node, key.hash())).and_then(|signal| signal.current.clone());
        CopiedAlarm { key: key.clone(), alarm: alarm.clone(), current }
    }
}

fn view(live: &LivePipeline, CopiedAlarm { key, alarm, current }: &CopiedAlarm) -> Option<AlarmView> {
    let (_, stream, definition) = live.plan().alarms().find(|(node, ..)| *node == key.node)?;
    let time = |ns: i64| to_text(&Value::Time(ns));
    let retained = live.env().retention.as_ref().zip(alarm.chunk);
    Some(AlarmView {
        group: None,
        pipeline: None,
        stream: stream.clone(),
        key: definition.key.iter().zip(key.values.iter()).map(|(part, of)| (part.name.to_string(), json(of))).collect(),
        state: state_view(alarm.state),
        cause: alarm.cause.map(|cause| match cause {
            AlarmCause::Condition => AlarmViewCause::Condition,
            AlarmCause::Silent => AlarmViewCause::Silent,
        }),
        since: alarm.since.map(time),
        changed: time(alarm.changed),
        reminders: alarm.reminders,
        shelved_until: alarm.shelved_until.map(time),
        by: alarm.by.clone(),
        record: if let Json::Object(record) = json(&alarm.record) { Some(record) } else { None },
        current: current.as_ref().and_then(|current| signal::current(live.plan(), key.node, current)),
        reference: retained.map(|(retention, chunk)| alarm_reference(retention.id, key.node, chunk, key.hash())),
    })
}

fn counts_of(entries: &AlarmEntries) -> AlarmCounts {
    let count = |wanted| entries.count(|_, state| state == wanted);
    AlarmCounts {
        raised: count(AlarmState::Raised),
        acknowledged: count(AlarmState::Acknowledged),
        cleared: count(AlarmState::Cleared),
        shelved: count(AlarmState::Shelved),
    }
}

pub fn counts(live: &LivePipeline) -> Option<AlarmCounts> {
    Some(live.alarms.as_ref()?.read(counts_of))
}

pub fn list(live: &LivePipeline, query: &AlarmQuery) -> Result<AlarmList, ApiError> {
    let signal =
        query.signal.as_deref().map(|key| signal_of(live, query.stream.as_deref(), key)).transpose()?.flatten();
    let Some(board) = &live.alarms else { return Ok(AlarmList::default()) };
    let is_wanted = |stream: &str| query.stream.as_deref().is_none_or(|wanted| wanted == stream);
    let nodes: Vec<NodeId> = live.plan().alarms().filter(|(_, stream, _)| is_wanted(stream)).map(|of| of.0).collect();
    let search = query.search.as_deref().filter(|text| !text.is_empty()).map(str::to_lowercase);
    let has_text = |key: &AlarmKey, text: &str| key.values.iter().any(|of| to_text(of).to_lowercase().contains(text));
    let is_selected = |node, state| nodes.contains(&node) && query.state.is_none_or(|of| of == state_view(state));
    let offset = query.offset.unwrap_or(0);
    let limit = query.limit.unwrap_or(DEFAULT_ALARMS);
    let mut list = AlarmList::default();
    let page: Vec<CopiedAlarm> = board.read(|entries| {
        let copy = |entry| CopiedAlarm::of(entries, entry);
        list.counts = counts_of(entries);
        if !entries.is_complete() {
            list.incomplete.push(format!("{}: it is still restoring its alarms", live.name()));
        }
        let Some(text) = &search else {
            list.total = entries.count(is_selected) as usize;
            return entries.select(is_selected).skip(offset).take(limit).map(copy).collect();
        };
        let found: Vec<_> = entries.select(is_selected).filter(|(key, _)| has_text(key, text)).collect();
        list.total = found.len();
        found.into_iter().skip(offset).take(limit).map(copy).collect()
    });
    Ok(AlarmList { alarms: page.iter().filter_map(|entry| view(live, entry)).collect(), signal, ..list })
}

fn signal_of(live: &LivePipeline, stream: Option<&str>, key: &str) -> Result<Option<SignalView>, ApiError> {
    let (node, _, alarm) = find_stream(live.plan(), stream)?;
    let board = live.alarms.as_ref().expect("a pipeline with an alarm lists it");
    let given = serde_json::from_str(key)
        .map_err(|_| ApiError::bad_request(r#"signal must be a key as a JSON object, such as {"room":"attic"}"#))?;
    let key = find_key(live.plan(), board, node, &alarm.key, &given)?;
    let (listed, sampled) = board.read(|entries| {
        (entries.get(&key).map(|(_, alarm)| alarm.clone()), entries.signals.get((node, key.hash())).cloned())
    });
    Ok(signal::view(live.plan(), node, listed.as_ref(), sampled))
}

fn find_stream<'p>(plan: &'p Plan, wanted: Option<&str>) -> Result<(NodeId, &'p Arc<str>, &'p Alarm), ApiError> {
    let names = plan.alarms().map(|(_, stream, _)| &**stream).collect::<Vec<_>>().join(", ");
    let mut found = plan.alarms().filter(|(_, stream, _)| wanted.is_none_or(|wanted| ***stream == *wanted));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (Some(_), Some(_)) => Err(ApiError::bad_request(format!("name the stream; those with alarms are {names}"))),
        (None, _) => {
            let message = match wanted {
                Some(wanted) if !names.is_empty() => {
                    format!("{wanted} has no .alarm; the streams with one are {names}")
                }
                _ => "the pipeline has no .alarm".into(),
            };
            Err(ApiError::new(StatusCode::NOT_FOUND, "no_alarm", message))
        }
    }
}

/// Converts a value of a request to the type of a part of the key.
fn key_part(plan: &Plan, node: NodeId, part: &Key, given: &Json) -> Result<Value, ApiError> {
    let input = &plan.nodes[plan.nodes[node as usize].inputs[0] as usize];
    let ty = match part.value {
        Expr::Column(column) => &plan.layouts[input.layout as usize].columns[column as usize].ty,
        _ => &Type::Any,
    };
    let value = match (given, ty) {
        (Json::Null, _) => return Ok(Value::Null),
        (Json::String(text), Type::Time) => parse_rfc3339(text.as_bytes()).map(Value::Time),
        (Json::String(text), _) => Some(Value::Str(text.as_str().into())),
        (Json::Number(_) | Json::Bool(_), Type::Str) => Some(Value::Str(given.to_string().into())),
        (Json::Number(number), _) => number.as_i64().map(Value::Int).or(number.as_f64().map(Value::Float)),
        (Json::Bool(flag), _) => Some(Value::Bool(*flag)),
        (Json::Array(_) | Json::Object(_), _) => None,
    };
    let invalid =
        || ApiError::bad_request(format!("{given} is not a valid {}, which is of type {}", part.name, types::name(ty)));
    value.and_then(|value| convert_lenient(ty, value)).ok_or_else(invalid)
}

/// Returns the key that a request names. A listed key also matches if only its type differs, as 7 and "7" do.
fn find_key(
    plan: &Plan,
    board: &AlarmBoard,
    node: NodeId,
    key: &[Key],
    given: &serde_json::Map<String, Json>,
) -> Result<AlarmKey, ApiError> {
    let parts: Option<Vec<&Json>> = key.iter().map(|part| given.get(&*part.name)).collect();
    let Some(parts) = parts.filter(|parts| parts.len() == given.len()) else {
        let names: Vec<&str> = key.iter().map(|part| &*part.name).collect();
        return Err(ApiError::bad_request(match names[..] {
            [] => "this alarm has no key; leave it out".into(),
            _ => format!("the key must have exactly these fields: {}", names.join(", ")),
        }));
    };
    let values = key.iter().zip(&parts).map(|(part, given)| key_part(plan, node, part, given));
    let exact = values.collect::<Result<_, _>>().map(|values| AlarmKey { node, values });
    let texts: Vec<String> = parts.iter().map(|of| of.as_str().map_or_else(|| of.to_string(), String::from)).collect();
    let is_like = |other: &AlarmKey| {
        let is_same = |(index, value): (usize, &Value)| match value {
            Value::Array(_) | Value::Map(_) => json(value) == *parts[index],
            value => to_text(value) == texts[index],
        };
        other.node == node && other.values.iter().enumerate().all(is_same)
    };
    let listed = board.read(|entries| {
        let same = exact.as_ref().ok().and_then(|exact| entries.get(exact));
        same.or_else(|| entries.iter().find(|(other, _)| is_like(other))).map(|(key, _)| key.clone())
    });
    listed.map_or(exact, Ok)
}

fn action(request: &AlarmCommandRequest) -> Result<AlarmAction, String> {
    let duration = request.duration.as_deref().map(|text| Value::Str(text.into())).unwrap_or_default();
    let action = AlarmAction::parse(&Value::Str(request.command.to_string().into()), &duration)?;
    match (action, &request.since) {
        _ if request.by.as_ref().is_some_and(|by| by.len() > MAX_BY_BYTES) => {
            Err(format!("by has more than {MAX_BY_BYTES} bytes"))
        }
        (AlarmAction::Acknowledge { .. } | AlarmAction::Unshelve, _) if request.duration.is_some() => {
            Err("only shelve takes a duration".into())
        }
        (AlarmAction::Acknowledge { .. }, Some(since)) => match parse_rfc3339(since.as_bytes()) {
            None => Err("since is not a time in RFC 3339; use the since of the listed alarm".into()),
            since => Ok(AlarmAction::Acknowledge { since }),
        },
        // The pages send `since` with every command.
        (action, _) => Ok(action),
    }
}

pub fn command(
    live: &Arc<LivePipeline>,
    request: AlarmCommandRequest,
) -> Pending<'static, Result<AlarmCommandResponse, ApiError>> {
    let live = live.clone();
    Box::pin(async move {
        let (node, stream, alarm) = find_stream(live.plan(), request.stream.as_deref())?;
        let board = live.alarms.as_ref().expect("a pipeline with an alarm lists it");
        let action = action(&request).map_err(ApiError::bad_request)?;
        let key = find_key(live.plan(), board, node, &alarm.key, &request.key)?;
        let by = request.by.map(Into::into);
        let command =
            AlarmCommand { id: 0, stream: stream.clone(), key: key.values.to_vec(), action, by, issued: None };
        let unavailable = |code, message| Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, code, message));
        match tokio::time::timeout(TIMEOUT, live.command_alarm(command)).await {
            Err(_) => unavailable(
                "not_confirmed",
                "no checkpoint has confirmed the command yet; check the alarm and rarog status, and repeat the command if needed",
            ),
            Ok(None) => {
                unavailable("not_running", "the pipeline accepts no commands at the moment; check rarog status")
            }
            Ok(Some(CommandOutcome::Stale)) => {
                let message = "this alarm has been raised again since; look at the new one before you acknowledge it";
                Err(ApiError::new(StatusCode::CONFLICT, "stale_alarm", message))
            }
            Ok(Some(outcome)) => {
                let listed = board.read(|entries| entries.get(&key).map(|entry| CopiedAlarm::of(entries, entry)));
                let alarm = listed.and_then(|entry| view(&live, &entry));
                Ok(AlarmCommandResponse {
                    changed: outcome == CommandOutcome::Changed,
                    durable: live.coverage().is_some(),
                    alarm,
                })
            }
        }
    })
}
