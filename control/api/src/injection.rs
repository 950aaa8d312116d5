//! Reads the events of an injection request, on coordinators and workers.
//!
//! Every form becomes an [`InjectedEvent`] whose fields are the object that the pipeline decodes, so `data` and
//! timestamps mean what they mean at a source.

use crate::error::ApiError;
use crate::extract::{QueryParams, RawBody};
use crate::limits::{BATCH_BODY_BYTES, BATCH_EVENTS};
use crate::server::run_blocking;
use crate::types::{InjectOptions, InjectedEvent, InjectionReport, RefusedEvent};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::HeaderMap;
use bytes::Bytes;
use rarog_lang::evt::{LineContent, content, write_event};
use rarog_lang::plan::{Input, Op, Plan};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum nesting depth of an `.evt` event.
const MAX_DEPTH: u32 = 64;

/// The maximum number of event types or members that a message names.
const LISTED_NAMES: usize = 10;

pub const UNREAD_TYPE: &str = "unread_type";

type Object = Map<String, Value>;

/// Returns the event types that a plan reads, as opposed to those that it only declares.
pub fn read_inputs(plan: &Plan) -> impl Iterator<Item = &Input> {
    plan.nodes.iter().filter_map(|node| match node.op {
        Op::Input(input) => Some(&plan.inputs[input as usize]),
        _ => None,
    })
}

/// The event types of the pipelines that a request is for.
#[derive(Default)]
pub struct KnownTypes {
    /// The fields of each type that are declared or read.
    fields: BTreeMap<Arc<str>, BTreeSet<Arc<str>>>,
    read: BTreeSet<Arc<str>>,
}

impl KnownTypes {
    pub fn of<'p>(plans: impl IntoIterator<Item = &'p Plan>) -> KnownTypes {
        let mut known = KnownTypes::default();
        for plan in plans {
            known.read.extend(read_inputs(plan).map(|input| input.event.clone()));
            for input in &plan.inputs {
                let declared = input.declared.iter().flatten().map(|(name, _)| name);
                let columns = plan.layouts[input.layout as usize].columns.iter().map(|column| &column.name);
                known.fields.entry(input.event.clone()).or_default().extend(declared.chain(columns).cloned());
            }
        }
        known
    }

    /// Refuses an event of a type that is neither read nor declared.
    pub fn check(&self, index: usize, event: &InjectedEvent) -> Option<RefusedEvent> {
        let is_known = self.fields.contains_key(event.event_type.as_str());
        (!is_known).then(|| RefusedEvent::new(index, UNREAD_TYPE, self.unread(&event.event_type)))
    }

    /// Returns the error for an event of a type that is not read.
    pub fn unread(&self, event_type: &str) -> String {
        format!("nothing reads events of type {event_type}; {}", self.listed())
    }

    fn listed(&self) -> String {
        let names: Vec<&str> = self.read.iter().map(|name| &**name).take(LISTED_NAMES).collect();
        let more = if self.read.len() > names.len() { ", …" } else { "" };
        format!("the types that are read: {}{more}", if names.is_empty() { "none".into() } else { names.join(", ") })
    }

    fn has_field(&self, event_type: &str, field: &str) -> bool {
        self.fields.get(event_type).is_some_and(|fields| fields.contains(field))
    }

    /// Returns whether an object has a field of this type, which a misspelt request does not.
    fn resembles(&self, event_type: &str, object: &Object) -> bool {
        let data = object.get("data").and_then(Value::as_object);
        data.into_iter().chain([object]).flat_map(Map::keys).any(|name| self.has_field(event_type, name))
    }

    /// Removes the type from an object, by the rules for a source whose type is `default`.
    fn take_type(&self, object: &mut Object, default: Option<&str>) -> Option<String> {
        if let Some(given) = object.remove("event_type") {
            return given.as_str().map(String::from);
        }
        let only = self.read.first().filter(|_| self.read.len() == 1).filter(|only| self.resembles(only, object));
        let default = default.or(only.map(|name| &**name));
        let Some(Value::String(named)) = object.get("type").cloned() else { return default.map(String::from) };
        let is_field = |default: &&str| object.contains_key("specversion") || self.has_field(default, "type");
        if let Some(default) = default.filter(is_field).filter(|_| !self.fields.contains_key(named.as_str())) {
            return Some(default.into());
        }
        if !self.has_field(&named, "type") {
            object.remove("type");
        }
        Some(named)
    }
}

/// The unparsed parts of an injection request.
pub struct InjectionRequest {
    pub headers: HeaderMap,
    options: InjectOptions,
    body: Bytes,
}

impl<S: Send + Sync> FromRequest<S> for InjectionRequest {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let (mut parts, body) = request.into_parts();
        let QueryParams(options) = QueryParams::from_request_parts(&mut parts, state).await?;
        let headers = parts.headers.clone();
        let RawBody(body) = RawBody::<BATCH_BODY_BYTES>::from_request(Request::from_parts(parts, body), state).await?;
        Ok(InjectionRequest { headers, options, body })
    }
}

/// The events of a request.
#[derive(Default)]
pub struct ParsedEvents {
    /// The valid ones, each with its index in the request.
    pub events: Vec<(usize, InjectedEvent)>,
    pub report: InjectionReport,
    /// The number of events, including invalid ones.
    pub count: usize,
    /// The line number of each event of `events_text`.
    pub lines: Vec<usize>,
}

impl InjectionRequest {
    /// Reads the body as an HTTP source does.
    pub fn events(&self, split: BodySplitter, known: &KnownTypes) -> Result<ParsedEvents, ApiError> {
        let uses = |event: &str, field: &str| match known.fields.get(event) {
            Some(fields) => fields.contains(field),
            None => known.fields.values().any(|fields| fields.contains(field)),
        };
        run_blocking(|| match split(&self.headers, self.body.clone(), &uses) {
            Ok(objects) => self.parse(objects.iter().map(|object| serde_json::from_slice(object)), known),
            Err(error) => self.parse(self.mixed_items().ok_or(error)?.into_iter().map(serde_json::from_value), known),
        })
    }

    /// Returns the items of an array or of JSON lines if only some are objects. A source refuses such a body as a whole.
    fn mixed_items(&self) -> Option<Vec<Value>> {
        let lines = |_| serde_json::Deserializer::from_slice(&self.body).into_iter().collect::<Result<_, _>>();
        let items: Vec<Value> = serde_json::from_slice(&self.body).or_else(lines).ok()?;
        (items.iter().any(Value::is_object) && !items.iter().all(Value::is_object)).then_some(items)
    }

    /// Like `events`, but also reads `{"events": […]}` and `{"events_text": "…"}`.
    pub fn batch(&self, split: BodySplitter, known: &KnownTypes) -> Result<ParsedEvents, ApiError> {
        let mut whole = run_blocking(|| serde_json::from_slice::<Object>(&self.body)).unwrap_or_default();
        let is_event = whole.contains_key("event_type");
        match (whole.remove("events_text"), whole.remove("events")) {
            (Some(Value::String(text)), _) if !is_event => run_blocking(|| parse_text(&text)),
            (None, Some(Value::Array(events))) if !is_event => {
                run_blocking(|| self.parse(events.into_iter().map(serde_json::from_value), known))
            }
            (Some(_), _) | (_, Some(_)) if !is_event => {
                Err(ApiError::bad_request("invalid request body: events_text must be a string, and events an array"))
            }
            _ => self.events(split, known),
        }
    }

    fn parse(
        &self,
        objects: impl Iterator<Item = serde_json::Result<Object>>,
        known: &KnownTypes,
    ) -> Result<ParsedEvents, ApiError> {
        let mut parsed = ParsedEvents::default();
        let mut ignored = BTreeSet::new();
        for object in objects {
            let index = parsed.count;
            let object = object.map_err(|error| RefusedEvent::new(index, "invalid", error));
            parsed.add(object.and_then(|object| self.event(index, object, known, &mut ignored)))?;
        }
        if !ignored.is_empty() {
            let names = Vec::from_iter(ignored.into_iter().take(LISTED_NAMES)).join(", ");
            parsed.report.warnings.push(format!("members beside `fields` were ignored; move them into it: {names}"));
        }
        Ok(parsed)
    }

    fn event(
        &self,
        index: usize,
        mut object: Object,
        known: &KnownTypes,
        ignored: &mut BTreeSet<String>,
    ) -> Result<InjectedEvent, RefusedEvent> {
        // Only with `event_type` does `fields` hold the event. Telegraf has an ordinary member of that name.
        let may_wrap = object.contains_key("event_type");
        let event_type = known.take_type(&mut object, self.options.event_type.as_deref()).ok_or_else(|| {
            let error = format!("the event has no type: add the string event_type; {}", known.listed());
            RefusedEvent::new(index, "no_type", error)
        })?;
        match object.get_mut("fields").filter(|_| may_wrap) {
            Some(Value::Object(fields)) => {
                let mut fields = std::mem::take(fields);
                if let Some(time) = object.remove("timestamp") {
                    fields.entry("timestamp").or_insert(time);
                }
                ignored.extend(object.into_iter().map(|(name, _)| name).filter(|name| name != "fields"));
                Ok(InjectedEvent { event_type, fields })
            }
            Some(_) if !known.has_field(&event_type, "fields") => {
                Err(RefusedEvent::new(index, "invalid", "`fields` must be an object"))
            }
            _ => Ok(InjectedEvent { event_type, fields: object }),
        }
    }
}

impl ParsedEvents {
    fn add(&mut self, event: Result<InjectedEvent, RefusedEvent>) -> Result<(), ApiError> {
        if self.count == BATCH_EVENTS {
            return Err(ApiError::too_large("the batch", BATCH_EVENTS, "events"));
        }
        match event {
            Ok(event) => self.events.push((self.count, event)),
            Err(refused) => self.report.refused.push(refused),
        }
        self.count += 1;
        Ok(())
    }

    /// Fails if all events are invalid.
    pub fn require_any(self) -> Result<ParsedEvents, ApiError> {
        match self.report.refused.first().filter(|_| self.events.is_empty()) {
            Some(refused) => Err(ApiError::bad_request(format!("invalid request body: {}", refused.error))),
            None => Ok(self),
        }
    }
}

/// Reads `.evt` lines. Their offsets (`@5s`, `BATCH`) are ignored.
fn parse_text(text: &str) -> Result<ParsedEvents, ApiError> {
    let mut parsed = ParsedEvents::default();
    for (number, line) in (1..).zip(text.lines()) {
        let Some(event) = parse_line(line.trim()).transpose() else { continue };
        parsed.lines.push(number);
        parsed.add(event.map_err(|error| RefusedEvent::new(parsed.count, "invalid", error)))?;
    }
    Ok(parsed)
}

/// Returns `None` for blank lines, comments and BATCH lines.
fn parse_line(line: &str) -> Result<Option<InjectedEvent>, &'static str> {
    let text = match content(line).ok_or("not an event, a BATCH or a comment")? {
        LineContent::Nothing | LineContent::Batch(_) => return Ok(None),
        LineContent::Event(_, text) => text,
    };
    let mut written = String::new();
    match write_event(&mut written, text, MAX_DEPTH) {
        Some(event) if event.too_deep => return Err("nested deeper than 64"),
        Some(_) => {}
        None => return Err("not an event: Type { key: value, … }, Type(value, …) or JSON"),
    }
    let mut fields: Object = serde_json::from_str(&written).map_err(|_| "not a JSON object")?;
    let event_type = fields.remove("event_type").or_else(|| fields.remove("type"));
    let Some(Value::String(event_type)) = event_type else { return Err("event_type is missing") };
    if fields.len() == 1
        && let Some(Value::Object(data)) = fields.get_mut("data")
    {
        fields = std::mem::take(data);
    }
    Ok(Some(InjectedEvent { event_type, fields }))
}

/// Splits a request body into JSON objects, as the HTTP source does. The function tells if an event type uses a field.
pub type BodySplitter = fn(&HeaderMap, Bytes, &dyn Fn(&str, &str) -> bool) -> Result<Vec<Bytes>, ApiError>;

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_testkit::assert_fails;
    use serde_json::json;

    #[test]
    fn parses_event_lines() {
        let event =
            |line: &str| parse_line(line).map(|event| event.map(|it| (it.event_type, Value::Object(it.fields))));
        for (line, fields) in [
            ("A { i: 1, s: \"x\" }", json!({"i": 1, "s": "x"})),
            ("@5s A { i: 1 }", json!({"i": 1})),
            (r#"{"event_type":"A","data":{"i":1}}"#, json!({"i": 1})),
            (r#"{"type":"A","timestamp":5,"data":{"i":1}}"#, json!({"timestamp": 5, "data": {"i": 1}})),
            (r#"{"event_type":"A","i":1,"data":2}"#, json!({"i": 1, "data": 2})),
        ] {
            assert_eq!(event(line), Ok(Some(("A".into(), fields))), "{line}");
        }
        for line in ["", "# no", "// no", "BATCH 100"] {
            assert_eq!(event(line), Ok(None), "{line}");
        }
        for (line, reason) in [
            ("?", "not an event: Type"),
            ("A", "not an event: Type"),
            ("{", "not a JSON object"),
            ("{}", "event_type is missing"),
            (r#"{"event_type":1}"#, "event_type is missing"),
            ("@5x A { }", "not an event, a BATCH"),
            ("A { i: 1 } x", "not an event: Type"),
        ] {
            assert_fails(event(line), reason);
        }
    }
}
