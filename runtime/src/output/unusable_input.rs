//! The error for a run in which no input record was usable. It shows the received and the expected input.

use rarog_plan::plan::{Input, Op, Plan};
use rarog_plan::types;
use std::fmt::Write;

/// The maximum numbers of event types and fields to list.
const EVENTS_SHOWN: usize = 5;
const FIELDS_SHOWN: usize = 20;

/// A record that could not be used.
#[derive(Clone, Debug)]
pub struct UnusableRecord {
    /// The reason.
    pub detail: String,
    /// The start of the record.
    pub text: String,
}

/// Formats the error for `count` unusable records. `example` has the most frequent reason.
pub fn message(plan: &Plan, count: u64, example: &UnusableRecord) -> String {
    let what = if count == 1 { "the event received".into() } else { format!("any of the {count} events received") };
    let detail = &example.detail;
    let text = in_one_line(&example.text);
    format!("cannot use {what}: {detail}\n  received: {text}\n  expected: {}", expected(plan))
}

fn in_one_line(text: &str) -> String {
    let shown = |char: char| if char.is_control() { char.escape_default().to_string() } else { char.to_string() };
    text.chars().map(shown).collect()
}

/// Describes the events that a program reads, with their declared fields. Falls back to the declared events.
fn expected(plan: &Plan) -> String {
    let is_read = |id: usize| plan.nodes.iter().any(|node| matches!(node.op, Op::Input(input) if input as usize == id));
    let (read, declared): (Vec<_>, Vec<_>) = plan.inputs.iter().enumerate().partition(|(id, _)| is_read(*id));
    let inputs: Vec<&Input> =
        if read.is_empty() { declared } else { read }.into_iter().map(|(_, input)| input).collect();
    let events: Vec<String> = inputs.iter().take(EVENTS_SHOWN).map(|input| event(input)).collect();
    let more =
        if inputs.len() > events.len() { format!(", or {} more", inputs.len() - events.len()) } else { String::new() };
    if events.is_empty() { "nothing: the program reads no event".into() } else { events.join(", or ") + &more }
}

fn event(input: &Input) -> String {
    let fields = input.declared.as_deref().unwrap_or_default();
    let mut text = input.event.to_string();
    for (number, (name, ty)) in fields.iter().take(FIELDS_SHOWN).enumerate() {
        // Writing to memory does not fail.
        _ = write!(text, "{} {name}: {}", if number == 0 { " with" } else { "," }, types::name(ty));
    }
    if fields.len() > FIELDS_SHOWN {
        text += ", …";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_plan::value::Type;
    use std::sync::Arc;

    fn input(event: &str, declared: Option<&[(&str, Type)]>) -> Input {
        let field = |(name, ty): &(&str, Type)| (Arc::from(*name), ty.clone());
        let declared = declared.map(|fields| fields.iter().map(field).collect());
        Input { event: event.into(), declared, ..Input::default() }
    }

    #[test]
    fn message_lists_events_and_fields() {
        let fields = [("at", Type::Time), ("celsius", Type::Float)];
        let inputs = vec![input("Reading", Some(&fields)), input("Other", None)];
        let plan = Plan { inputs, ..Plan::default() };
        assert_eq!(expected(&plan), "Reading with at: timestamp, celsius: float, or Other");
        let many = Plan { inputs: vec![input("E", None); 7], ..Plan::default() };
        assert_eq!(expected(&many), "E, or E, or E, or E, or E, or 2 more");
        assert!(expected(&Plan::default()).contains("no event"));
        let example = UnusableRecord { detail: "it is no object".into(), text: "[\n1]".into() };
        let text = message(&plan, 2, &example);
        assert!(
            text.starts_with("cannot use any of the 2 events received: it is no object\n") && text.contains(r"[\n1]"),
            "{text}"
        );
    }
}
