//! The REST request body for a group. Unlike a spec, it tells settings that are omitted from those that are the default.

use crate::settings::{
    ByteSize, CheckpointInterval, MAX_THREADS, MAX_WORKERS, Parallelism, PipelineSettings, StateSetting,
};
use crate::spec::{GroupSpec, NAME_PATTERN, PipelineSpec, REPLICAS, RouteSpec};
use crate::state::ProgramFacts;
use rarog_lang::compile::constants::{self, Constants};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A group of pipelines to deploy together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupSpec")]
pub struct GroupRequest {
    /// Unique within the cluster.
    #[schemars(pattern(NAME_PATTERN))]
    pub name: String,
    /// Placed in this order.
    pub pipelines: Vec<PipelineRequest>,
    /// Where injected events go.
    #[serde(default)]
    pub routes: Vec<RouteSpec>,
    /// Other values for the constants of all programs. They are written into the stored sources.
    #[serde(default, skip_serializing_if = "Constants::is_empty")]
    pub constants: Constants,
}

/// A pipeline to deploy, with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PipelineSpec")]
pub struct PipelineRequest {
    /// Unique within the group.
    #[schemars(pattern(NAME_PATTERN))]
    pub name: Arc<str>,
    /// The VPL program.
    pub source: Arc<str>,
    /// Other values for its constants, which override those of the group. A duration or a timestamp is a string.
    #[serde(default, skip_serializing_if = "Constants::is_empty")]
    pub constants: Constants,
    /// The preferred worker.
    #[serde(default)]
    pub worker_affinity: Option<String>,
    /// 1 by default. With a `partition_key` or a stateful program, it means `workers`.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = REPLICAS))]
    pub replicas: u16,
    /// Makes `replicas` a spelling of `workers`.
    #[serde(default)]
    pub partition_key: Option<String>,
    #[serde(flatten)]
    pub settings: RequestedSettings,
}

fn one() -> u16 {
    1
}

impl PipelineRequest {
    /// Builds the request that would leave a pipeline unchanged.
    pub fn of(spec: &PipelineSpec) -> PipelineRequest {
        let PipelineSpec { name, source, worker_affinity, replicas, partition_key, settings } = spec.clone();
        let settings = RequestedSettings::of(&settings);
        PipelineRequest {
            name,
            source,
            constants: Constants::new(),
            worker_affinity,
            replicas,
            partition_key,
            settings,
        }
    }

    /// Turns `replicas` into `workers` if independent instances would each need the events of the others. A request that
    /// has both stays as it is, and is invalid.
    pub fn resolve_replicas(&mut self, program: &ProgramFacts) {
        let is_one_pipeline = program.stateful || self.partition_key.is_some();
        if is_one_pipeline && self.replicas > 1 && self.settings.workers.is_none_or(|workers| workers == 1) {
            self.settings.workers = Some(std::mem::replace(&mut self.replicas, 1));
        }
    }

    /// Returns the requested spec, with defaults for omitted settings.
    pub fn spec(&self) -> PipelineSpec {
        let PipelineRequest { name, source, worker_affinity, replicas, partition_key, settings, .. } = self.clone();
        PipelineSpec { name, source, worker_affinity, replicas, partition_key, settings: settings.settings() }
    }
}

/// The settings that a request specifies explicitly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestedSettings {
    /// `checkpointed` by default. If omitted, a pipeline that is `required` stays so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateSetting>,
    /// Time between checkpoints, from `100ms` to `10m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub checkpoint_interval: Option<CheckpointInterval>,
    /// State size limit, for example `512MiB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub max_state: Option<ByteSize>,
    /// The number of workers that compute it together; 1 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_WORKERS))]
    pub workers: Option<u16>,
    /// The number of threads on each of them; 1 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_THREADS))]
    pub threads: Option<u16>,
    /// Whether it reads no input. If omitted, a paused pipeline stays so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
}

impl RequestedSettings {
    /// Converts a pipeline's current settings. The default state setting is omitted, as if it was never specified.
    pub fn of(settings: &PipelineSettings) -> RequestedSettings {
        RequestedSettings {
            state: Some(settings.state).filter(|state| *state != StateSetting::default()),
            checkpoint_interval: settings.checkpoint_interval.map(CheckpointInterval),
            max_state: settings.max_state.map(ByteSize),
            workers: Some(settings.parallelism.workers).filter(|workers| *workers > 1),
            threads: Some(settings.parallelism.threads).filter(|threads| *threads > 1),
            paused: settings.is_paused.then_some(true),
        }
    }

    /// Returns the settings, with defaults for omitted values.
    pub fn settings(&self) -> PipelineSettings {
        PipelineSettings {
            state: self.state.unwrap_or_default(),
            checkpoint_interval: self.checkpoint_interval.map(|CheckpointInterval(interval)| interval),
            max_state: self.max_state.map(|ByteSize(size)| size),
            parallelism: Parallelism { workers: self.workers.unwrap_or(1), threads: self.threads.unwrap_or(1) },
            is_paused: self.paused.unwrap_or(false),
        }
    }
}

impl GroupRequest {
    /// Builds the request that would leave a group unchanged.
    pub fn of(spec: &GroupSpec) -> GroupRequest {
        let pipelines = spec.pipelines.iter().map(PipelineRequest::of).collect();
        GroupRequest { name: spec.name.clone(), pipelines, routes: spec.routes.clone(), constants: Constants::new() }
    }

    /// Writes the constants into the programs. Those `given` override the request's, and need not exist. Returns the names
    /// of the programs' constants, if any are set.
    pub fn set_constants(&mut self, given: &Constants) -> Result<Vec<Arc<str>>, String> {
        let of_group = std::mem::take(&mut self.constants);
        let mut declared = Vec::new();
        for PipelineRequest { name, source, constants: own, .. } in &mut self.pipelines {
            let own = std::mem::take(own);
            let all: Constants = of_group.clone().into_iter().chain(own.clone()).chain(given.clone()).collect();
            if !all.is_empty() {
                let in_pipeline = |cause| format!("pipeline {name}: {cause}");
                let names = constants::set(source, &all).map_err(in_pipeline)?;
                constants::check_names(&own, &names).map_err(in_pipeline)?;
                declared.extend(names);
            }
        }
        constants::check_names(&of_group, &declared)?;
        Ok(declared)
    }

    /// Carries over `required` and `paused` from an existing group's settings, unless the request overrides them.
    pub fn keeping(mut self, known: impl Fn(&str) -> PipelineSettings) -> GroupRequest {
        for PipelineRequest { name, settings, .. } in &mut self.pipelines {
            let known = known(name);
            settings.state = settings.state.or(Some(known.state).filter(|state| *state == StateSetting::Required));
            settings.paused = settings.paused.or(known.is_paused.then_some(true));
        }
        self
    }

    /// Returns the requested spec, with defaults for omitted settings.
    pub fn spec(&self) -> GroupSpec {
        let pipelines = self.pipelines.iter().map(PipelineRequest::spec).collect();
        GroupSpec { name: self.name.clone(), pipelines, routes: self.routes.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn settings_are_flattened_into_pipeline() {
        let text = json!({"name": "g", "pipelines": [
            {"name": "a", "source": "", "replicas": 2, "state": "memory", "checkpoint_interval": "5s"},
            {"name": "b", "source": ""},
        ]});
        let request: GroupRequest = serde_json::from_value(text).expect("the input is valid");
        let spec = request.spec();
        assert_eq!((spec.pipelines[0].replicas, spec.pipelines[1].replicas), (2, 1));
        assert!(spec.pipelines[0].settings.is_in_memory());
        assert_eq!(spec.pipelines[1], PipelineSpec::new("b", ""));
        assert_eq!(GroupRequest::of(&spec), request);
        let sent = json!(request);
        assert_eq!(sent["pipelines"][0]["checkpoint_interval"], "5s");
        assert_eq!(sent["pipelines"][1].get("state"), None);
    }
}
