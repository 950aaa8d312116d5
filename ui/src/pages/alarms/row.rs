//! One entry of the alarm list, with its buttons.

use super::{AlarmVisit, why};
use crate::parts::records::{self, shortened};
use crate::parts::{self, Tone, sentence};
use crate::urls;
use maud::{Html, html};
use rarog_api::auth::Role;
use rarog_api::types::{AlarmView, AlarmViewCause, AlarmViewState, PipelineAlarm};
use rarog_api::units::counted;
use serde_json::{Map, Value};

/// The durations of a shelving that are offered, in VPL and as labels.
const DURATIONS: [(&str, &str); 6] =
    [("15m", "15 min"), ("1h", "1 hour"), ("4h", "4 hours"), ("8h", "8 hours"), ("1d", "1 day"), ("7d", "7 days")];

const NAME_CHARS: usize = 120;
const CURRENT_FIELDS: usize = 8;

/// Returns the key's values, or the stream if it has no key.
pub fn name(alarm: &AlarmView) -> String {
    if alarm.key.is_empty() {
        alarm.stream.to_string()
    } else {
        shortened(&records::key_text(alarm.key.values()), NAME_CHARS)
    }
}

pub fn state(alarm: &AlarmView) -> Html {
    parts::badge(tone(alarm), &alarm.state.to_string())
}

fn tone(alarm: &AlarmView) -> Tone {
    match alarm.state {
        AlarmViewState::Raised => Tone::Bad,
        AlarmViewState::Acknowledged => Tone::Notice,
        AlarmViewState::Cleared => Tone::Good,
        AlarmViewState::Shelved => Tone::Plain,
    }
}

/// Renders when the alarm was raised and what has happened since.
pub fn history(alarm: &AlarmView) -> Html {
    html! {
        @if let Some(since) = &alarm.since {
            "Raised " (parts::time_or_text(since))
            @if alarm.cause == Some(AlarmViewCause::Silent) { " because it stopped reporting" }
            @if alarm.reminders > 0 { ", " (counted(alarm.reminders as usize, "reminder")) }
            ". "
        }
        @if alarm.state != AlarmViewState::Raised {
            (sentence(&alarm.state.to_string())) " " (parts::time_or_text(&alarm.changed))
            @if let Some(by) = alarm.by.as_ref().filter(|_| alarm.state != AlarmViewState::Cleared) { " by " bdi { (shortened(by, NAME_CHARS)) } }
            @if let Some(until) = &alarm.shelved_until { " until " (parts::time_or_text(until)) }
            @if alarm.state == AlarmViewState::Cleared { ", not acknowledged" }
            "."
        }
    }
}

/// Renders the fields at the raise. Those that the condition reads come first, with their current values.
pub fn values(alarm: &AlarmView) -> Html {
    let none = Map::new();
    let at_raise = alarm.record.as_ref().unwrap_or(&none);
    let current = alarm.current.as_ref().map_or(&none, |current| &current.fields);
    let others = at_raise.iter().filter(|(field, _)| !alarm.key.contains_key(*field) && !current.contains_key(*field));
    html! {
        @if !current.is_empty() {
            span.fields.current { @for (field, now) in current.iter().take(CURRENT_FIELDS) { span {
                span.faint { (shortened(field, NAME_CHARS)) } " "
                @if let Some(then) = at_raise.get(field) { bdi { (records::value(then)) } span.faint { " at the raise," } " " }
                span.now { span.faint { "now" } " " strong { (records::value(now)) } }
            } " " } }
        }
        (records::inline(others))
    }
}

pub fn row(of: &AlarmVisit, listed: &PipelineAlarm) -> Html {
    let PipelineAlarm { pipeline_id, alarm, .. } = listed;
    let key = Value::Object(alarm.key.clone()).to_string();
    // The id lets live updates keep a row, and what the user has chosen in it, when the order changes.
    let id = crc32fast::hash(format!("{pipeline_id}{}{key}", alarm.stream).as_bytes());
    let name = name(alarm);
    let button = |command: &str, label: &str, is_primary: bool| {
        html! { button.primary[is_primary] id={ (command) "-" (id) } name="command" value=(command) aria-label={ (label) " " (name) } { (label) } }
    };
    html! {
        li id={ "alarm-" (id) } class=(tone(alarm).class()) {
            div {
                p {
                    (state(alarm)) " " strong { (name) } " " span.faint { (alarm.stream) }
                    @if let (Some(pipeline), None) = (&alarm.pipeline, &of.pipeline) {
                        span.faint { " in " } a href=(urls::pipeline(*pipeline_id)) { @if let Some(group) = &alarm.group { (group) "/" } (pipeline) }
                    }
                }
                p.detail { (history(alarm)) }
                (values(alarm))
            }
            form method="post" action=(of.url) {
                @if of.visit.role >= Role::Operator {
                    input type="hidden" name="token" value=(of.visit.form_token());
                    input type="hidden" name="pipeline" value=(pipeline_id);
                    input type="hidden" name="stream" value=(alarm.stream);
                    input type="hidden" name="key" value=(key);
                    @if let Some(since) = &alarm.since { input type="hidden" name="since" value=(since); }
                    @if matches!(alarm.state, AlarmViewState::Raised | AlarmViewState::Cleared) {
                        (button("acknowledge", "Acknowledge", alarm.state == AlarmViewState::Raised))
                    }
                    @if alarm.state == AlarmViewState::Shelved { (button("unshelve", "Unshelve", false)) } @else {
                        span.shelving id={ "shelving-" (id) } {
                            (button("shelve", "Shelve", false))
                            select name="duration" aria-label={ "How long to shelve " (name) } {
                                @for (duration, label) in DURATIONS { option value=(duration) { (label) } }
                            }
                        }
                    }
                }
                @if alarm.since.is_some() { a id={ "why-" (id) } href=(why::url(*pipeline_id, &alarm.stream, &key)) aria-label={ "Why? " (name) } { "Why?" } }
            }
        }
    }
}
