//! The REST request body for a group: its spec, with each pipeline's settings flattened into the pipeline.

use crate::settings::{
    ByteSize, CheckpointInterval, GroupSettings, MAX_THREADS, MAX_WORKERS, Parallelism, PipelineSettings, StateSetting,
};
use crate::spec::{GroupSpec, NAME_PATTERN, PipelineSpec, RouteSpec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
}

/// A pipeline to deploy, with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PipelineSpec")]
pub struct PipelineRequest {
    #[serde(flatten)]
    pub spec: PipelineSpec,
    #[serde(flatten)]
    pub settings: RequestedSettings,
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
    /// State size limit per replica, for example `512MiB`.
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
    /// Builds the request that would leave a group with these settings unchanged.
    pub fn of(spec: &GroupSpec, settings: impl Fn(&str) -> PipelineSettings) -> GroupRequest {
        let pipeline = |spec: &PipelineSpec| PipelineRequest {
            spec: spec.clone(),
            settings: RequestedSettings::of(&settings(&spec.name)),
        };
        let pipelines = spec.pipelines.iter().map(pipeline).collect();
        GroupRequest { name: spec.name.clone(), pipelines, routes: spec.routes.clone() }
    }

    /// Carries over `required` and `paused` from an existing group's settings, unless the request overrides them.
    pub fn keeping(mut self, known: impl Fn(&str) -> PipelineSettings) -> GroupRequest {
        for PipelineRequest { spec, settings } in &mut self.pipelines {
            let known = known(&spec.name);
            settings.state = settings.state.or(Some(known.state).filter(|state| *state == StateSetting::Required));
            settings.paused = settings.paused.or(known.is_paused.then_some(true));
        }
        self
    }

    /// Returns the requested spec, without settings.
    pub fn spec(&self) -> GroupSpec {
        let pipelines = self.pipelines.iter().map(|pipeline| pipeline.spec.clone()).collect();
        GroupSpec { name: self.name.clone(), pipelines, routes: self.routes.clone() }
    }

    /// Returns the non-default settings in their stored form, by pipeline.
    pub fn stored_settings(&self) -> GroupSettings {
        let stored = self.pipelines.iter().map(|it| (it.spec.name.clone(), it.settings.settings().stored()));
        stored.filter(|(_, settings)| !settings.is_empty()).collect()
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
        let stored = request.stored_settings();
        assert_eq!(stored.keys().map(|name| &**name).collect::<Vec<_>>(), ["a"]);
        assert!(PipelineSettings::of(&stored["a"]).is_in_memory());
        // A pipeline without settings must stay readable by coordinators that predate them.
        let sent = json!(request);
        assert_eq!(sent["pipelines"][0]["checkpoint_interval"], "5s");
        assert_eq!(sent["pipelines"][1], json!(request.pipelines[1].spec));
    }
}
