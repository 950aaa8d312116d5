//! Converts the settings of pipelines, which 0.5.0 keeps beside their specs, and the scaling policy.

use super::{recast, v5};
use crate::scaling::{ScaledPipeline, ScalingPolicy};
use crate::settings::{Parallelism, PipelineSettings, StateSetting};
use crate::spec::GroupSpec;
use serde_json::Result;

pub(super) fn add_settings(spec: &mut GroupSpec, stored: &v5::GroupSettings) -> Result<()> {
    for pipeline in &mut spec.pipelines {
        let settings = &mut pipeline.settings;
        for setting in stored.get(&*pipeline.name).into_iter().flatten() {
            match *setting {
                v5::Setting::State(ref state) => settings.state = recast(state)?,
                v5::Setting::CheckpointInterval(interval) => settings.checkpoint_interval = Some(interval),
                v5::Setting::MaxState(bytes) => settings.max_state = Some(bytes),
                v5::Setting::Parallelism { workers, threads } => {
                    settings.parallelism = Parallelism { workers, threads }
                }
                v5::Setting::Paused => settings.is_paused = true,
            }
        }
    }
    Ok(())
}

pub(super) fn spec_from_v5(old: &v5::GroupSpec, settings: &v5::GroupSettings) -> Result<GroupSpec> {
    let mut spec = recast(old)?;
    add_settings(&mut spec, settings)?;
    Ok(spec)
}

pub(super) fn settings_to_v5(spec: &GroupSpec) -> Result<v5::GroupSettings> {
    let mut all = v5::GroupSettings::new();
    for pipeline in &spec.pipelines {
        let PipelineSettings { state, checkpoint_interval, max_state, parallelism, is_paused } = pipeline.settings;
        let mut list = Vec::new();
        if state != StateSetting::default() {
            list.push(v5::Setting::State(recast(state)?));
        }
        list.extend(checkpoint_interval.map(v5::Setting::CheckpointInterval));
        list.extend(max_state.map(v5::Setting::MaxState));
        if parallelism.is_parallel() {
            list.push(v5::Setting::Parallelism { workers: parallelism.workers, threads: parallelism.threads });
        }
        if is_paused {
            list.push(v5::Setting::Paused);
        }
        if !list.is_empty() {
            all.insert(pipeline.name.to_string(), list);
        }
    }
    Ok(all)
}

pub(super) fn policy_from_v5(old: v5::ScalingPolicy) -> ScalingPolicy {
    let scaled = |((group, name), (min_workers, max_workers))| ScaledPipeline { group, name, min_workers, max_workers };
    // JSON has no infinity.
    let finite = |threshold: f64| threshold.clamp(f64::MIN, f64::MAX);
    ScalingPolicy {
        min_workers: old.min_workers,
        max_workers: old.max_workers,
        up_threshold: finite(old.up_threshold),
        down_threshold: finite(old.down_threshold),
        cooldown: old.cooldown,
        webhook_url: old.webhook_url,
        stateful_set: old.stateful_set,
        pipelines: old.pipelines.into_iter().map(scaled).collect(),
    }
}

pub(super) fn policy_to_v5(policy: &ScalingPolicy) -> v5::ScalingPolicy {
    let bounds = |scaled: &ScaledPipeline| {
        ((scaled.group.clone(), scaled.name.clone()), (scaled.min_workers, scaled.max_workers))
    };
    v5::ScalingPolicy {
        min_workers: policy.min_workers,
        max_workers: policy.max_workers,
        up_threshold: policy.up_threshold,
        down_threshold: policy.down_threshold,
        cooldown: policy.cooldown,
        webhook_url: policy.webhook_url.clone(),
        stateful_set: policy.stateful_set.clone(),
        pipelines: policy.pipelines.iter().map(bounds).collect(),
    }
}
