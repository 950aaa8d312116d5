//! Explains which inputs cannot be read in parallel by several workers, and why.
//!
//! It uses only the plan, because a coordinator lacks the workers' secrets and files.

use rarog_connectors::mqtt::topic::overlap;
use rarog_control::worker::operator_place;
use rarog_lang::connector_kind::{KINDS, parameter_value};
use rarog_lang::plan::{Plan, Subscription};
use rarog_runtime::order::OrderedGroup;
use rarog_runtime::wiring::tables::subscription_relations;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

/// Maximum number of inputs named in a note.
const NAMED_INPUTS: usize = 8;

/// The input of a `.from`.
struct NamedInput {
    connector: u32,
    name: String,
    units: Units,
}

#[derive(PartialEq)]
enum Units {
    /// Only the primary can read it.
    Fixed,
    /// A topic filter in MQTT syntax, which forms one unit with the filters that overlap it.
    Filter(String),
    Several,
}

impl NamedInput {
    fn of(plan: &Plan, subscription: &Subscription) -> NamedInput {
        let connector = &plan.connectors[subscription.connector as usize];
        let kind = KINDS.iter().find(|kind| *kind.name == *connector.kind);
        let value =
            |name| kind.map(|kind| parameter_value(kind, name, &subscription.params, connector)).unwrap_or_default();
        let topic = subscription.topic.as_ref().map_or_else(|| value("topic"), |topic| topic.filter().to_string());
        let named = format!("topic \"{topic}\" of {}", connector.name);
        let (name, units) = match &*connector.kind {
            "kafka" if subscription.table.is_none() => (format!("the partitions of {named}"), Units::Several),
            "mqtt" | "kafka" => (named, Units::Filter(topic)),
            "nats" => (named, Units::Filter(topic.replace('.', "/").replace('*', "+").replace('>', "#"))),
            "file" if value("path").contains(['*', '?', '[']) => {
                (format!("the files \"{}\"", value("path")), Units::Several)
            }
            _ => (format!("connector {}", connector.name), Units::Fixed),
        };
        NamedInput { connector: subscription.connector, name, units }
    }

    /// Returns whether one worker reads both in any case.
    fn stays_with(&self, other: &NamedInput) -> bool {
        match (&self.units, &other.units) {
            (Units::Filter(own), Units::Filter(filter)) => self.connector == other.connector && overlap(own, filter),
            (own, other) => *own == Units::Fixed && *other == Units::Fixed,
        }
    }
}

/// Returns a note for each group of inputs that is confined to one worker only by ordering requirements.
pub fn notes(plan: &Plan) -> Vec<String> {
    subscription_relations(plan).groups.iter().filter_map(|group| note(plan, group)).collect()
}

fn note(plan: &Plan, group: &OrderedGroup) -> Option<String> {
    let subscriptions = group.sources.iter().map(|index| &plan.subscriptions[*index as usize]);
    let mut inputs: Vec<NamedInput> = subscriptions.map(|of| NamedInput::of(plan, of)).collect();
    inputs.sort_by(|one, other| one.name.cmp(&other.name));
    inputs.dedup_by(|one, other| one.name == other.name);
    if inputs.iter().any(|one| inputs.iter().all(|other| one.stays_with(other))) {
        return None;
    }
    let mut names: Vec<String> = inputs.iter().take(NAMED_INPUTS).map(|input| input.name.clone()).collect();
    if inputs.len() > NAMED_INPUTS {
        names.push(format!("{} more", inputs.len() - NAMED_INPUTS));
    }
    let last = names.pop()?;
    let names = if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) };
    let place = operator_place(plan, group.node);
    let operator = place.text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut note = format!(
        "{names} stay in one unit, read by one worker, because `{operator}` in {} depends on their order",
        place.stream
    );
    if group.is_lifted_by_out_of_order {
        note += "; if the events have timestamps, .watermark(out_of_order: …) on the streams that read them lets workers \
                 read in parallel";
    }
    if let Some(field) = partitioning_field(plan, group) {
        _ = write!(
            note,
            "; if all events of one {field} are in one partition or topic filter, .from(…, partitioned_by: {field}) lets \
             workers read in parallel"
        );
    }
    Some(note)
}

/// Returns a field with which `partitioned_by:` would let workers read a group in parallel.
fn partitioning_field(plan: &Plan, group: &OrderedGroup) -> Option<Arc<str>> {
    let columns = plan.inputs.iter().flat_map(|input| &plan.layouts[input.layout as usize].columns);
    let fields: BTreeSet<&Arc<str>> = columns.map(|column| &column.name).collect();
    let lifts = |field: &&Arc<str>| {
        let mut declared = plan.clone();
        for source in &group.sources {
            declared.subscriptions[*source as usize].partitioned_by = Some((*field).clone());
        }
        let relations = subscription_relations(&declared);
        group.sources.iter().all(|source| relations.group_of(*source).is_none())
    };
    fields.into_iter().filter(|field| plan.is_keyed_by(group.node, field)).find(lifts).cloned()
}
