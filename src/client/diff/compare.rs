//! Compares a project with the deployed group.

use super::account::announce;
use crate::client::call::ClusterClient;
use crate::client::losses::Losses;
use crate::client::migrate;
use crate::client::names::base;
use crate::client::plans;
use crate::client::project::known_connectors;
use crate::failure::Failure;
use crate::terminal::unified;
use rarog_api::line_marks::for_diff;
use rarog_api::state_changes::{self, EditAccount, HeldResults};
use rarog_api::types::{ComparisonReport, ConnectorView, GroupView, PipelineSpecView};
use rarog_api::units::counted;
use rarog_lang::edit::Endpoint;
use rarog_lang::plan::Plan;
use rarog_model::group_request::{GroupRequest, PipelineRequest};
use rarog_model::redaction;
use rarog_model::settings::{ByteSize, CheckpointInterval, PipelineSettings, StateSetting};
use rarog_model::spec::{ConnectorSpec, PipelineSpec};
use rarog_model::state::ProgramFacts;
use serde::Serialize;
use std::collections::BTreeMap;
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
    /// See [`migrate::redistributes`].
    #[serde(skip)]
    redistributed: Vec<PipelineSpecView>,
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
    #[serde(flatten)]
    pub account: EditAccount,
    /// A unified diff of the program.
    pub program: String,
    /// With `--since` or `--input`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<ComparisonReport>,
    #[serde(skip)]
    state: StateSetting,
}

/// The deployed version of a pipeline.
struct RunningVersion {
    wanted: PipelineSpecView,
    source: String,
    /// The names of the workers that run it.
    on: String,
    held: Option<HeldResults>,
}

impl GroupDiff {
    /// Computes the diff from the deployed group, if any, to `group` with its own `connectors`. A program without a plan loses all state.
    pub fn of(
        group: &GroupRequest,
        connectors: &[ConnectorSpec],
        plans: &BTreeMap<Arc<str>, Plan>,
        before: Option<GroupView>,
        of_cluster: &[ConnectorView],
    ) -> Result<GroupDiff, Failure> {
        let known = known_connectors(of_cluster, &[])?;
        let planned = |source: &str| plans::plan(source, &known).unwrap_or_default();
        let empty = Plan::default();
        let plan = |name: &str| plans.get(name).unwrap_or(&empty);
        let is_new = before.is_none();
        let routes = before.as_ref().map(|group| group.routes.clone()).unwrap_or_default();
        let mut running = before.map(running).unwrap_or_default();
        let unchecked: Vec<String> = running
            .iter()
            .filter(|old| plans::plan(&old.source, &known).is_none())
            .map(|old| old.wanted.name.clone())
            .collect();
        let is_redistributed = |old: &&PipelineSpecView| {
            let new = group.pipelines.iter().find(|new| *new.name == *old.name);
            new.is_some_and(|new| migrate::redistributes(old, new.replicas, new.partition_key.as_deref()))
        };
        let redistributed = running.iter().map(|old| &old.wanted).filter(is_redistributed).cloned().collect();
        let mut pipelines = Vec::new();
        let state = |name: &str| running.iter().find(|old| old.wanted.name == name).map(|old| old.wanted.state);
        let settings = |name: &str| PipelineSettings { state: state(name).unwrap_or_default(), ..Default::default() };
        let mut wanted = group.clone().keeping(settings);
        for new in &mut wanted.pipelines {
            new.resolve_replicas(&ProgramFacts { stateful: plan(&new.name).needs_checkpoints(), ..Default::default() });
        }
        for new in &wanted.pipelines {
            match running.iter().position(|old| *old.wanted.name == *new.name) {
                None => pipelines.push(started(&new.spec())),
                Some(at) => pipelines.extend(changed(running.remove(at), new, plan(&new.name), planned)),
            }
        }
        let added = pipelines.iter().filter(|diff| diff.change == PipelineChange::New);
        let added: Vec<&Plan> = added.map(|diff| plan(&diff.pipeline)).collect();
        pipelines.extend(running.into_iter().map(|old| removed(old, &added, planned)));
        for diff in pipelines.iter_mut().filter(|diff| unchecked.contains(&diff.pipeline)) {
            diff.account = EditAccount::unknown();
        }
        let connectors = connectors.iter().filter_map(|connector| diff_connector(connector, of_cluster));
        Ok(GroupDiff {
            group: group.name.clone(),
            is_new,
            other_routes: group.routes != routes,
            connectors: connectors.collect(),
            pipelines,
            redistributed,
        })
    }

    pub fn add_losses(&self, client: &ClusterClient, losses: &mut Losses) -> Result<(), Failure> {
        for diff in &self.pipelines {
            losses.add(&format!("{}/{}", self.group, diff.pipeline), diff.account.losses(), diff.state);
        }
        migrate::add_losses(client, &self.group, &self.redistributed, losses)
    }

    /// Prints what is removed, dropped, read again or left cold.
    pub fn announce(&self) {
        for diff in &self.pipelines {
            let pipeline = format!("{}/{}", self.group, diff.pipeline);
            if diff.change == PipelineChange::Removed {
                say_line!("{pipeline} is removed");
            }
            announce(&pipeline, &diff.account);
        }
    }

    /// Returns whether there are no differences.
    pub fn is_empty(&self) -> bool {
        !self.is_new && !self.other_routes && self.connectors.is_empty() && self.pipelines.is_empty()
    }
}

fn running(mut group: GroupView) -> Vec<RunningVersion> {
    let of_pipeline = |wanted: PipelineSpecView| {
        let placements = group.placements.iter().filter(|it| base(&it.pipeline_name) == wanted.name);
        let held = HeldResults::sum(placements.clone().map(|placement| placement.held.clone()));
        let mut workers: Vec<&str> = placements.map(|it| it.worker_id.as_str()).filter(|it| !it.is_empty()).collect();
        workers.dedup();
        let on = if workers.is_empty() { "no worker".into() } else { workers.join(", ") };
        RunningVersion { source: group.sources.remove(&wanted.name).unwrap_or_default(), wanted, on, held }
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
            settings: self.wanted.settings(),
        }
    }
}

fn started(new: &PipelineSpec) -> PipelineDiff {
    PipelineDiff {
        pipeline: new.name.to_string(),
        change: PipelineChange::New,
        effects: vec!["starts on the least loaded worker".into()],
        account: EditAccount::default(),
        program: unified("", &for_diff(&new.source)),
        results: None,
        state: StateSetting::default(),
    }
}

fn removed(old: RunningVersion, added: &[&Plan], planned: impl Fn(&str) -> Plan) -> PipelineDiff {
    PipelineDiff {
        effects: vec![format!("stops on {}, and its broker sessions are removed", old.on)],
        account: EditAccount::of_removal(&planned(&old.source), added.iter().copied(), old.held),
        program: unified(&for_diff(&old.source), ""),
        results: None,
        state: old.wanted.state,
        pipeline: old.wanted.name,
        change: PipelineChange::Removed,
    }
}

fn changed(
    old: RunningVersion,
    new: &PipelineRequest,
    plan: &Plan,
    planned: impl Fn(&str) -> Plan,
) -> Option<PipelineDiff> {
    let mut effects = effects(&old, new);
    let old_plan = planned(&old.source);
    let has_other_ends = Endpoint::all(&old_plan) != Endpoint::all(plan);
    if effects.is_empty() && has_other_ends && old.source == *new.source {
        effects.push(format!("restarts on {} with its changed connector", old.on));
    }
    let state = new.settings.settings().state;
    let before = old.spec();
    let new = &new.spec();
    let operators = if before.divides_like(new) && old.runs(&new.source) {
        Vec::new()
    } else {
        state_changes::of_program(&old_plan, plan)
    };
    (!effects.is_empty()).then(|| PipelineDiff {
        account: EditAccount::of_change(&old_plan, plan, operators, old.held),
        program: unified(&for_diff(&old.source), &for_diff(&new.source)),
        pipeline: old.wanted.name,
        change: PipelineChange::Changed,
        effects,
        results: None,
        state,
    })
}

/// Describes the effects of a change on a pipeline. Empty if nothing changes.
fn effects(old: &RunningVersion, new: &PipelineRequest) -> Vec<String> {
    let new = &new.spec();
    let RunningVersion { wanted, on, .. } = old;
    let settings_before = wanted.settings();
    let settings = new.settings;
    let mut effects = Vec::new();
    let other_key = wanted.partition_key != new.partition_key;
    let is_repartitioned = !old.spec().divides_like(new);
    if is_repartitioned {
        let now = counted(new.replicas.into(), "new replica");
        let before = wanted.replicas;
        effects.push(format!("{now} instead of {before} on {on}"));
    } else if !old.runs(&new.source) {
        effects.push(format!("restarts on {on} with the new program"));
    } else if other_key {
        effects.push("its partition key changes, which affects no results".into());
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
    use rarog_model::group_request::RequestedSettings;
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
        RunningVersion { wanted, source: "a".into(), on: "w".into(), held: None }
    }

    fn new(replicas: u16, key: Option<&str>, source: &str, affinity: Option<&str>) -> PipelineRequest {
        let partition_key = key.map(String::from);
        let worker_affinity = affinity.map(String::from);
        PipelineRequest::of(&PipelineSpec {
            worker_affinity,
            replicas,
            partition_key,
            ..PipelineSpec::new("p", source)
        })
    }

    #[test]
    fn spec_changes_describe_their_effects() {
        assert_eq!(effects(&running(1, None), &new(1, None, "a", None)), Vec::<String>::new());
        for (old, new, expected) in [
            (running(1, None), new(1, None, "b", None), "restarts on w with the new program"),
            (running(1, None), new(2, None, "a", None), "2 new replicas instead of 1 on w"),
            (running(2, None), new(1, None, "b", None), "1 new replica instead of 2 on w"),
            (running(1, None), new(1, Some("k"), "a", None), "affects no results"),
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
