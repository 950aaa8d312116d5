//! Warns about partition keys that do not fit their programs, input that workers cannot share, and state that a rescale loses.
//!
//! The checks run in the client, so they also work with coordinators of earlier versions.

use super::call::ClusterClient;
use super::losses::Losses;
use super::names::PipelineName;
use super::project::known_connectors;
use crate::args::RescaleArgs;
use crate::failure::Failure;
use crate::ordered_input;
use rarog_api::state_changes::{self, EditAccount, StateChange, StatefulOperator};
use rarog_dataflow::codec;
use rarog_lang::check::suggestion::nearest;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::{Op, Plan};
use rarog_model::group_request::GroupRequest;
use rarog_model::spec::PipelineSpec;
use rarog_server::connector_kinds;
use std::collections::BTreeMap;
use std::sync::Arc;

pub fn warn(warnings: &[String]) {
    for warning in warnings {
        say_line!("warning: {warning}");
    }
}

/// Compiles programs with the cluster's connectors, and omits those that do not compile.
pub fn plans<'s>(
    client: &ClusterClient,
    specs: impl IntoIterator<Item = &'s PipelineSpec>,
) -> Result<BTreeMap<Arc<str>, Plan>, Failure> {
    let known = known_connectors(&client.connectors()?, &[])?;
    Ok(specs.into_iter().filter_map(|spec| Some((spec.name.clone(), plan(&spec.source, &known)?))).collect())
}

/// Compiles a program that is deployed.
pub fn plan(source: &str, cluster_connectors: &[rarog_lang::plan::Connector]) -> Option<Plan> {
    let options = CompileOptions {
        cluster_connectors,
        connector_kinds: connector_kinds::all(),
        codecs: codec::infos(),
        ..CompileOptions::default()
    };
    compile(source, &options).plan
}

/// Returns what a rescale would lose, and the warnings about it.
pub fn check_rescale(
    client: &ClusterClient,
    named: &PipelineName,
    args: &RescaleArgs,
) -> Result<(Losses, Vec<String>), Failure> {
    let PipelineName { group, name, .. } = named;
    let mut losses = Losses::default();
    let Some(view) = group.pipelines.iter().find(|it| it.name == *name) else { return Ok((losses, Vec::new())) };
    let old = PipelineSpec {
        name: name.as_str().into(),
        source: group.sources.get(name).map_or("", String::as_str).into(),
        worker_affinity: None,
        replicas: view.replicas,
        partition_key: view.partition_key.clone(),
        settings: view.settings(),
    };
    let partition_key = args.partition_key.clone().or_else(|| old.partition_key.clone());
    let new = PipelineSpec { replicas: args.replicas.unwrap_or(old.replicas), partition_key, ..old.clone() };
    let pipeline = format!("{}/{name}", group.name);
    let Some((_, plan)) = plans(client, [&old])?.pop_first() else {
        losses.add(&pipeline, EditAccount::unknown().losses(), view.state);
        return Ok((losses, Vec::new()));
    };
    // The coordinator explains why it refuses this.
    if new.replicas > 1 && plan.single_replica_reason().is_some() {
        return Ok((losses, Vec::new()));
    }
    let mut lost = state_changes::of_pipeline(&old, &plan, &new, &plan, !view.settings().is_in_memory());
    lost.retain(StatefulOperator::is_lost);
    losses.add(&pipeline, lost.iter().map(StatefulOperator::name), view.state);
    let mut warnings = key_warnings(&pipeline, &new, &plan);
    warnings.extend(order_warnings(&pipeline, args.parallelism.workers, &plan));
    warnings.extend(lost.iter().map(|operator| loss_warning(&pipeline, operator)));
    Ok((losses, warnings))
}

pub fn loss_warning(pipeline: &str, operator: &StatefulOperator) -> String {
    let reason = match operator.state {
        StateChange::Split => "state is redistributed only if its key is exactly the partition key, before and after",
        _ => "with state = \"memory\", new replicas start empty",
    };
    format!("{pipeline}: {} may lose state: {reason}", operator.name())
}

pub fn warnings_of_group(group: &GroupRequest, plans: &BTreeMap<Arc<str>, Plan>) -> Vec<String> {
    let mut warnings = Vec::new();
    for spec in &group.spec().pipelines {
        let Some(plan) = plans.get(&spec.name) else { continue };
        let pipeline = format!("{}/{}", group.name, spec.name);
        warnings.extend(key_warnings(&pipeline, spec, plan));
        warnings.extend(order_warnings(&pipeline, Some(spec.settings.parallelism.workers), plan));
    }
    warnings
}

fn order_warnings(pipeline: &str, workers: Option<u16>, plan: &Plan) -> Vec<String> {
    let notes = if workers > Some(1) { ordered_input::notes(plan) } else { Vec::new() };
    notes.iter().map(|note| format!("{pipeline}: {note}")).collect()
}

fn key_warnings(pipeline: &str, spec: &PipelineSpec, plan: &Plan) -> Vec<String> {
    let Some(key) = spec.effective_key() else {
        let warning = |format| {
            format!(
                "{pipeline}: format {format} needs every message at every replica; set a partition key, or use one replica"
            )
        };
        return plan.stateful_format().filter(|_| spec.replicas > 1).map(warning).into_iter().collect();
    };
    let not_keyed = state_changes::not_keyed_by(plan, key).into_iter().map(|operator| {
        format!(
            "{operator} is not keyed by the partition key {key}, so each replica computes its results from only a part \
             of the records; key it with .partition_by({key}), change the partition key, or use one replica"
        )
    });
    let warnings = undeclared_key(plan, key).into_iter().chain(shared_subscription(plan)).chain(not_keyed);
    warnings.map(|warning| format!("{pipeline}: {warning}")).collect()
}

/// Warns if streams read only declared events, and none of these has the field.
fn undeclared_key(plan: &Plan, key: &str) -> Option<String> {
    let read = plan.nodes.iter().filter_map(|node| match node.op {
        Op::Input(input) => Some(&plan.inputs[input as usize]),
        _ => None,
    });
    let mut fields: Vec<&str> = Vec::new();
    for input in read.filter(|input| !input.tables_only) {
        fields.extend(input.declared.as_ref()?.iter().map(|(name, _)| &**name));
    }
    if fields.contains(&key) {
        return None;
    }
    let suggestion =
        fields.iter().copied().find(|field| field.eq_ignore_ascii_case(key)).or_else(|| nearest(key, fields));
    let hint =
        suggestion.map_or_else(|| "choose a declared field".into(), |suggestion| format!("did you mean {suggestion}?"));
    Some(format!("no event declares the partition key {key}, and records without it all go to one replica; {hint}"))
}

fn shared_subscription(plan: &Plan) -> Option<String> {
    let mut filters = plan.subscriptions.iter().filter_map(|subscription| Some(subscription.topic.as_ref()?.filter()));
    let filter = filters.find(|filter| filter.starts_with("$share/"))?;
    Some(format!(
        "records are lost: {filter} delivers each message to one replica, which keeps only its own keys; remove $share/… \
         from the topic"
    ))
}
