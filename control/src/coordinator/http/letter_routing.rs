//! Chooses the replicas that a dead letter is replayed to, if they do not route records themselves. After a rescale, its key
//! may belong to another replica than the one that wrote it.

use super::RestContext;
use rarog_api::types::Letter;
use rarog_lang::plan::{Plan, Subscription};
use rarog_lang::value::Type;
use rarog_model::ids::PipelineKey;
use rarog_model::state::{ClusterState, PipelineState};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// Assigns the dead letters of replica `writer` to `replicas`, and returns them by replica index.
pub(super) fn divide(
    rest: &RestContext,
    state: &ClusterState,
    replicas: &[(&PipelineKey, &PipelineState)],
    writer: u16,
    letters: Vec<Letter>,
) -> BTreeMap<usize, Vec<Letter>> {
    let Some(&(first, _)) = replicas.first() else { return BTreeMap::new() };
    let same = usize::from(writer) % replicas.len();
    let rescaled = state.spec_of(first).filter(|_| first.incarnation > 1 && replicas.len() > 1);
    let Some(program) = rescaled.and_then(|spec| rest.compiler.compile(&spec.source, &state.connectors).ok()) else {
        return BTreeMap::from([(same, letters)]);
    };
    let mut divided: BTreeMap<usize, Vec<Letter>> = BTreeMap::new();
    for dead_letter in letters {
        let targets = if subscriptions(&program.plan, &dead_letter).any(|of| of.table.is_some()) {
            // Every replica has the whole table.
            0..replicas.len()
        } else {
            let fields = state.partition_key(first).and_then(|field| with_key(&program.plan, &dead_letter, field));
            let owner = fields.and_then(|fields| rest.compiler.replica(state, first, None, &fields));
            let owner = owner.map_or(same, usize::from);
            owner..owner + 1
        };
        for target in targets {
            divided.entry(target).or_default().push(dead_letter.clone());
        }
    }
    divided
}

/// Returns the subscriptions that match the dead letter's topic.
fn subscriptions<'p>(plan: &'p Plan, dead_letter: &'p Letter) -> impl Iterator<Item = &'p Subscription> {
    plan.subscriptions.iter().filter(move |of| {
        let connector = plan.connectors.get(of.connector as usize).map(|connector| &*connector.name);
        let matches = of.topic.as_ref().zip(dead_letter.topic.as_deref()).is_some_and(|(of, topic)| of.matches(topic));
        matches && connector == dead_letter.connector.as_deref()
    })
}

/// Returns the fields of a dead letter's record, if the key is among them or in its topic.
fn with_key(plan: &Plan, dead_letter: &Letter, key: &str) -> Option<Map<String, Value>> {
    let patterns = subscriptions(plan, dead_letter).filter_map(|of| of.topic.as_ref());
    let mut levels = patterns.flat_map(|pattern| pattern.fields(dead_letter.topic.as_deref().unwrap_or_default()));
    let Some((_, text)) = levels.find(|(name, _)| **name == *key) else {
        return serde_json::from_str::<Map<String, Value>>(&dead_letter.raw)
            .ok()
            .filter(|fields| fields.contains_key(key));
    };
    let is_number = matches!(plan.type_of_field(key), Some(Type::Int | Type::Float));
    let value = if is_number { serde_json::from_str(text).ok()? } else { Value::from(text) };
    Some(Map::from_iter([(key.to_owned(), value)]))
}
