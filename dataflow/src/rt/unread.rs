//! Explains messages that no stream reads: what arrived, why it is not read, and how to read it.

use crate::decode::{TypeOrigin, UnreadRecord};
use rarog_plan::plan::{Op, Plan, Subscription, UntypedMessage};

/// The maximum number of characters shown of untrusted text.
const SHOWN_CHARS: usize = 80;

/// Returns the warning for the first record of a run that no stream reads.
pub fn explain_unread(plan: &Plan, record: Option<&UnreadRecord>) -> String {
    let is_read = |index: usize| plan.nodes.iter().any(|node| matches!(node.op, Op::Input(id) if id as usize == index));
    let read = plan.inputs.iter().enumerate().filter(|(index, _)| is_read(*index));
    let names: Vec<&str> = read.map(|(_, input)| &*input.event).collect();
    let names = names.join(", ");
    let Some(UnreadRecord { topic: Some(topic), event, origin: told_by }) = record else {
        let is_type = record.is_some_and(|record| record.origin == TypeOrigin::Type);
        let event = names.split(", ").next().filter(|event| is_type && !event.is_empty());
        let hint = event.map(|event| format!("; if \"type\" is a field, declare it in the event {event}"));
        return format!(
            "received events of a type that no stream reads; the streams read {names}{}",
            hint.unwrap_or_default()
        );
    };
    let of_topic = |of: &&Subscription| of.topic.as_ref().is_some_and(|pattern| pattern.matches(topic));
    let subscription = plan.subscriptions.iter().find(of_topic);
    let hint = match (told_by, subscription) {
        (TypeOrigin::Topic, Some(of)) if of.untyped == UntypedMessage::LastPart => {
            let connector = plan.connectors.get(of.connector as usize).map_or("C", |connector| &connector.name);
            let pattern = of.topic.as_ref().map(|pattern| pattern.with_fields()).unwrap_or_default();
            format!("; to read such messages as {}: .from({connector}, topic: \"{pattern}\")", of.event)
        }
        (TypeOrigin::Type, Some(of)) => format!("; if \"type\" is a field, declare it in the event {}", of.event),
        _ => String::new(),
    };
    let event = shown(event);
    let topic = shown(topic);
    format!(
        "a message at {topic} has the type \"{event}\", which no stream reads from there; the streams read {names}{hint}"
    )
}

/// Truncates and escapes untrusted text to one line.
fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS).flat_map(char::escape_debug).collect()
}
