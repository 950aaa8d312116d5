//! Compares a project with the deployed group.

use crate::client::names::base;
use crate::client::project::{DeployGroup, known_connectors};
use crate::failure::Failure;
use crate::terminal::unified;
use rarog_control::api::types::{ConnectorView, GroupView, PipelineSpecView};
use rarog_control::line_marks::for_diff;
use rarog_control::model::group_request::PipelineRequest;
use rarog_control::model::redaction;
use rarog_control::model::settings::{ByteSize, CheckpointInterval, PipelineSettings, StateSetting};
use rarog_control::model::spec::{ConnectorSpec, PipelineSpec};
use rarog_control::state_changes::{self, StatefulOperator};
use rarog_control::units::counted;
use rarog_lang::compile::{CompileOptions, compile};
use rarog_lang::plan::Plan;
use rarog_runtime::source::history::START_AFRESH;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The kind of change to a pipeline or connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PipelineChange {
    New,
    Changed,
    Removed,
}

/// The changes to a group.
#[derive(Debug, Serialize)]
pub struct GroupDiff {
    pub group: String,
    pub is_new: bool,
    /// Whether the routes for injected events change.
    pub other_routes: bool,
    pub connectors: Vec<ConnectorDiff>,
    pub pipelines: Vec<PipelineDiff>,
}

#[derive(Debug, Serialize)]
pub struct ConnectorDiff {
    pub connector: String,
    pub change: PipelineChange,
}

/// The changes to a pipeline.
#[derive(Debug, Serialize)]
pub struct PipelineDiff {
    pub pipeline: String,
    pub change: PipelineChange,
    /// The effects on the running pipeline.
    pub effects: Vec<String>,
    /// The stateful operators and the effect on their state.
    pub operators: Vec<StatefulOperator>,
    /// A unified diff of the program.
    pub program: String,
    /// Whether state loss is forbidden (`state = "required"`).
    #[serde(skip)]
    is_required: bool,
    /// Some of the effects, which `apply` repeats.
    #[serde(skip)]
    pub skipped_histories: Vec<String>,
}

/// The deployed version of a pipeline.
struct RunningVersion {
    wanted: PipelineSpecView,
    source: String,
    /// The names of the workers that run it.
    on: String,
}

impl GroupDiff {
    /// Computes the diff from the deployed group, if any, to the project.
    pub fn of(
        project: &DeployGroup,
        plans: &BTreeMap<Arc<str>, Plan>,
        before: Option<GroupView>,
        of_cluster: &[ConnectorView],
    ) -> Result<GroupDiff, Failure> {
        let known = known_connectors(of_cluster, &[])?;
        let planned = |source: &str| {
            let options = CompileOptions { cluster_connectors: &known, ..CompileOptions::default() };
            compile(source, &options).plan.unwrap_or_default()
        };
        let is_new = before.is_none();
        let routes = before.as_ref().map(|group| group.routes.clone()).unwrap_or_default();
        let mut running = before.map(running).unwrap_or_default();
        let mut pipelines = Vec::new();
        let state = |name: &str| running.iter().find(|old| old.wanted.name == name).map(|old| old.wanted.state);
        let settings = |name: &str| PipelineSettings { state: state(name).unwrap_or_default(), ..Default::default() };
        let wanted = project.group.clone().keeping(settings);
        for new in &wanted.pipelines {
            match running.iter().position(|old| *old.wanted.name == *new.spec.name) {
                None => pipelines.push(started(&new.spec)),
                Some(at) => pipelines.extend(changed(running.remove(at), new, &plans[&new.spec.name], planned)),
            }
        }
        pipelines.extend(running.into_iter().map(|old| removed(old, planned)));
        let connectors = project.connectors.iter().filter_map(|connector| diff_connector(connector, of_cluster));
        Ok(GroupDiff {
            group: project.group.name.clone(),
            is_new,
            other_routes: project.group.routes != routes,
            connectors: connectors.collect(),
            pipelines,
        })
    }

    /// Returns the operators that would lose state, each with its pipeline. Unless `all` is set, only pipelines with
    /// required state are included.
    pub fn lost(&self, all: bool) -> impl Iterator<Item = (&str, &StatefulOperator)> {
        let kept = self.pipelines.iter().filter(move |it| all || it.is_required);
        let operators = kept.flat_map(|it| it.operators.iter().map(|operator| (it.pipeline.as_str(), operator)));
        operators.filter(|(_, operator)| operator.is_lost())
    }

    /// Returns whether there are no differences.
    pub fn is_empty(&self) -> bool {
        !self.is_new && !self.other_routes && self.connectors.is_empty() && self.pipelines.is_empty()
    }
}

fn running(mut group: GroupView) -> Vec<RunningVersion> {
    let of_pipeline = |wanted: PipelineSpecView| {
        let placements = group.placements.iter().filter(|it| base(&it.pipeline_name) == wanted.name);
        let mut workers: Vec<&str> = placements.map(|it| it.worker_id.as_str()).filter(|it| !it.is_empty()).collect();
        workers.dedup();
        let on = if workers.is_empty() { "no worker".into() } else { workers.join(", ") };
        RunningVersion { source: group.sources.remove(&wanted.name).unwrap_or_default(), wanted, on }
    };
    group.pipelines.into_iter().map(of_pipeline).collect()
}

impl RunningVersion {
    /// Returns whether `source` is the deployed program. Viewers receive that with its secrets redacted.
    fn runs(&self, source: &str) -> bool {
        self.source == source || self.source == redaction::program(source)
    }

    fn spec(&self) -> PipelineSpec {
        let PipelineSpecView { name, replicas, partition_key, worker_affinity, .. } = self.wanted.clone();
        PipelineSpec {
            name: name.into(),
            source: self.source.as_str().into(),
            worker_affinity,
            replicas,
            partition_key,
        }
    }
}

fn started(new: &PipelineSpec) -> PipelineDiff {
    PipelineDiff {
        pipeline: new.name.to_string(),
        change: PipelineChange::New,
        effects: vec!["starts on the least loaded worker".into()],
        operators: Vec::new(),
        program: unified("", &for_diff(&new.source)),
        is_required: false,
        skipped_histories: Vec::new(),
    }
}

fn removed(old: RunningVersion, planned: impl Fn(&str) -> Plan) -> PipelineDiff {
    PipelineDiff {
        effects: vec![format!("stops on {}, and its broker sessions are removed", old.on)],
        operators: state_changes::of_program(&planned(&old.source), &Plan::default()),
        program: unified(&for_diff(&old.source), ""),
        is_required: old.wanted.state == StateSetting::Required,
        pipeline: old.wanted.name,
        change: PipelineChange::Removed,
        skipped_histories: Vec::new(),
    }
}

fn changed(
    old: RunningVersion,
    new: &PipelineRequest,
    plan: &Plan,
    planned: impl Fn(&str) -> Plan,
) -> Option<PipelineDiff> {
    let mut effects = effects(&old, new);
    let skipped_histories =
        if old.runs(&new.spec.source) { Vec::new() } else { skipped_histories(&planned(&old.source), plan) };
    effects.extend(skipped_histories.iter().cloned());
    let can_rescale = !old.wanted.settings().is_in_memory() && !new.settings.settings().is_in_memory();
    let is_required = new.settings.state == Some(StateSetting::Required);
    let before = old.spec();
    let new = &new.spec;
    let operators = if before.divides_like(new) && old.runs(&new.source) {
        Vec::new()
    } else {
        state_changes::of_pipeline(&before, &planned(&old.source), new, plan, can_rescale)
    };
    (!effects.is_empty()).then(|| PipelineDiff {
        operators,
        program: unified(&for_diff(&old.source), &for_diff(&new.source)),
        pipeline: old.wanted.name,
        change: PipelineChange::Changed,
        effects,
        is_required,
        skipped_histories,
    })
}

/// Returns a note for each `history:` that `new` adds.
pub(super) fn skipped_histories(old: &Plan, new: &Plan) -> Vec<String> {
    let histories = |plan: &Plan| -> BTreeSet<Arc<str>> {
        plan.subscriptions.iter().filter_map(|of| Some(plan.connectors[of.history? as usize].name.clone())).collect()
    };
    let note = |name| format!("history {name} is not read, because the pipeline has state; {START_AFRESH}");
    histories(new).difference(&histories(old)).map(note).collect()
}

/// Describes the effects of a change on a pipeline. Empty if nothing changes.
fn effects(old: &RunningVersion, PipelineRequest { spec: new, settings }: &PipelineRequest) -> Vec<String> {
    let RunningVersion { wanted, on, .. } = old;
    let settings_before = wanted.settings();
    let settings = settings.settings();
    let mut effects = Vec::new();
    let other_key = wanted.partition_key != new.partition_key;
    let is_repartitioned = !old.spec().divides_like(new);
    if is_repartitioned {
        let key = new.partition_key.as_ref().filter(|_| new.replicas > 1);
        let key = key.map(|key| format!(" partitioned by {key}")).unwrap_or_default();
        let now = counted(new.replicas.into(), "new replica");
        let before = wanted.replicas;
        effects.push(format!("{now}{key} instead of {before} on {on}"));
    } else if !old.runs(&new.source) {
        effects.push(format!("restarts on {on} with the new program; brokers queue its messages meanwhile"));
    } else if other_key {
        effects.push("the partition key takes effect only with several replicas".into());
    }
    if !is_repartitioned && old.runs(&new.source) && !settings_before.runs_like(&settings) {
        effects.push(format!("restarts on {on} with its state"));
    }
    if settings_before.parallelism != settings.parallelism {
        effects.push(format!("runs on {} instead of {}", settings.parallelism, settings_before.parallelism));
    }
    if settings_before.state != settings.state {
        effects.push(describe_state_setting(settings.state).into());
    }
    if settings_before.checkpoint_interval != settings.checkpoint_interval && !settings.is_in_memory() {
        let interval = settings.checkpoint_interval.map(|it| String::from(CheckpointInterval(it)));
        effects.push(match interval {
            Some(interval) => format!("its state is checkpointed every {interval}"),
            None => "its state is checkpointed at the default interval".into(),
        });
    }
    if settings_before.max_state != settings.max_state {
        let limit = settings.max_state.map(|it| String::from(ByteSize(it)));
        effects.push(match limit {
            Some(limit) => format!("its state is limited to {limit}"),
            None => "its state is limited only by its worker's memory".into(),
        });
    }
    if wanted.worker_affinity != new.worker_affinity {
        let to = new.worker_affinity.as_deref().unwrap_or("no worker");
        effects.push(format!("prefers {to} from its next placement on; `rarog migrate` moves it now"));
    }
    effects
}

fn describe_state_setting(state: StateSetting) -> &'static str {
    match state {
        StateSetting::Checkpointed => "its state is checkpointed on the cluster from now on",
        StateSetting::Memory => "its state is only in its worker's memory from now on, and is lost if the worker fails",
        StateSetting::Required => "no deployment may discard its state from now on",
    }
}

/// Clusters redact secrets, so connectors that differ only in secrets compare equal.
fn diff_connector(new: &ConnectorSpec, of_cluster: &[ConnectorView]) -> Option<ConnectorDiff> {
    let connector = new.name.clone();
    let Some(old) = of_cluster.iter().find(|old| old.name == new.name) else {
        return Some(ConnectorDiff { connector, change: PipelineChange::New });
    };
    let shown = new.redacted();
    let is_same = (&old.connector_type, &old.params, &old.description)
        == (&shown.connector_type, &shown.params, &shown.description);
    (!is_same).then_some(ConnectorDiff { connector, change: PipelineChange::Changed })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rarog_control::model::group_request::RequestedSettings;
    use std::time::Duration;

    fn running(replicas: u16, key: Option<&str>) -> RunningVersion {
        let wanted = PipelineSpecView {
            name: "p".into(),
            replicas,
            partition_key: key.map(String::from),
            worker_affinity: None,
            stateful: false,
            connectors: Default::default(),
            state: StateSetting::Checkpointed,
            checkpoint_interval: None,
            max_state: None,
            parallelism: Default::default(),
        };
        RunningVersion { wanted, source: "a".into(), on: "w".into() }
    }

    fn new(replicas: u16, key: Option<&str>, source: &str, affinity: Option<&str>) -> PipelineRequest {
        let partition_key = key.map(String::from);
        let worker_affinity = affinity.map(String::from);
        let spec = PipelineSpec { name: "p".into(), source: source.into(), worker_affinity, replicas, partition_key };
        PipelineRequest { spec, settings: RequestedSettings::default() }
    }

    #[test]
    fn spec_changes_describe_their_effects() {
        assert_eq!(effects(&running(1, None), &new(1, None, "a", None)), Vec::<String>::new());
        for (old, new, expected) in [
            (running(1, None), new(1, None, "b", None), "restarts on w with the new program"),
            (running(1, None), new(2, Some("k"), "a", None), "2 new replicas partitioned by k instead of 1 on w"),
            (running(2, Some("k")), new(2, Some("l"), "a", None), "2 new replicas partitioned by l instead of 2 on w"),
            (running(2, Some("k")), new(1, Some("k"), "b", None), "1 new replica instead of 2 on w"),
            (running(1, None), new(1, Some("k"), "a", None), "takes effect only with several"),
            (running(1, None), new(1, None, "a", Some("v")), "prefers v from its next placement on"),
        ] {
            let effects = effects(&old, &new);
            assert!(effects.len() == 1 && effects[0].contains(expected), "{expected}: {effects:?}");
        }
    }

    #[test]
    fn settings_changes_report_restarts() {
        let given = |state, seconds: Option<u64>| {
            let checkpoint_interval = seconds.map(|seconds| CheckpointInterval(Duration::from_secs(seconds)));
            let settings = RequestedSettings { state, checkpoint_interval, ..RequestedSettings::default() };
            PipelineRequest { settings, ..new(1, None, "a", None) }
        };
        let mut bounded = given(None, None);
        bounded.settings.max_state = Some(ByteSize(5 << 30));
        let restarts = "restarts on w with its state";
        for (new, expected) in [
            (given(Some(StateSetting::Checkpointed), None), vec![]),
            (given(Some(StateSetting::Required), None), vec!["no deployment may discard its state from now on"]),
            (given(Some(StateSetting::Memory), None), vec![restarts, describe_state_setting(StateSetting::Memory)]),
            (given(None, Some(5)), vec![restarts, "its state is checkpointed every 5s"]),
            (bounded, vec![restarts, "its state is limited to 5GiB"]),
        ] {
            assert_eq!(effects(&running(1, None), &new), expected);
        }
    }
}
