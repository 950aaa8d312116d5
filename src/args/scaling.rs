//! The `--scaling-*` options of `coordinator`.

use crate::failure::Failure;
use clap::Args;
use rarog_control::coordinator::ScalingOptions;
use rarog_model::scaling::{ScaledPipeline, ScalingPolicy};
use rarog_model::secret::Secret;
use rarog_model::settings::MAX_WORKERS;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug, Args)]
pub struct ScalingArgs {
    /// Set the cluster's scaling policy, with at least this many workers; 0 removes the policy
    #[arg(long, value_name = "N")]
    scaling_min_workers: Option<usize>,
    /// The most workers to recommend [default: 100]
    #[arg(long, value_name = "N")]
    scaling_max_workers: Option<usize>,
    /// Pipelines per worker above which more workers are recommended [default: 5]
    #[arg(long, value_name = "N")]
    scaling_up_threshold: Option<f64>,
    /// Pipelines per worker below which fewer workers are recommended [default: 1]
    #[arg(long, value_name = "N")]
    scaling_down_threshold: Option<f64>,
    /// How long a load must last before workers are added; removing one waits five times as long [default: 60s]
    #[arg(long, value_name = "D", value_parser = super::durations::duration)]
    scaling_cooldown: Option<Duration>,
    /// POST each recommendation to this URL
    #[arg(long, value_name = "URL", hide_env_values = true)]
    scaling_webhook_url: Option<String>,
    /// Proxy for the webhook: a URL, or `env` to use HTTPS_PROXY, HTTP_PROXY and NO_PROXY
    #[arg(long, value_name = "URL", hide_env_values = true, requires = "scaling_webhook_url")]
    pub scaling_webhook_proxy: Option<String>,
    /// Set the replicas of this StatefulSet to the recommended number
    #[arg(long, value_name = "NAME")]
    pub scaling_stateful_set: Option<String>,
    /// Change the workers of this pipeline with its load, for example sensors/hot=1-4
    #[arg(long, value_name = "GROUP/NAME=MIN-MAX", value_delimiter = ',')]
    scaling_pipeline: Vec<String>,
}

impl ScalingArgs {
    pub fn options(&self) -> Result<ScalingOptions, Failure> {
        let default = ScalingPolicy::default();
        let bounds = |text: &String| {
            let parsed = text.split_once('=').and_then(|(name, bounds)| {
                let (group, name) = name.split_once('/')?;
                let (min, max) = bounds.split_once('-')?;
                let min_workers = min.parse().ok()?;
                let max_workers = max.parse().ok()?;
                let scaled = ScaledPipeline { group: group.into(), name: name.into(), min_workers, max_workers };
                (1 <= min_workers && min_workers <= max_workers && max_workers <= MAX_WORKERS).then_some(scaled)
            });
            parsed.ok_or_else(|| {
                Failure::usage(format!(
                    "--scaling-pipeline {text}: expected GROUP/NAME=MIN-MAX, within 1-{MAX_WORKERS}"
                ))
            })
        };
        let policy = ScalingPolicy {
            min_workers: self.scaling_min_workers.unwrap_or(0),
            max_workers: self.scaling_max_workers.unwrap_or(default.max_workers),
            up_threshold: self.scaling_up_threshold.unwrap_or(default.up_threshold),
            down_threshold: self.scaling_down_threshold.unwrap_or(default.down_threshold),
            cooldown: self.scaling_cooldown.unwrap_or(default.cooldown),
            webhook_url: self.scaling_webhook_url.as_deref().map(Secret::new),
            stateful_set: self.scaling_stateful_set.clone(),
            pipelines: self.scaling_pipeline.iter().map(bounds).collect::<Result<_, _>>()?,
        };
        if policy == (ScalingPolicy { min_workers: 0, ..default }) {
            return Ok(self.scaling_min_workers.map_or(ScalingOptions::Keep, |_| ScalingOptions::Set(None)));
        }
        let is_http = |url: url::Url| ["http", "https"].contains(&url.scheme()) && !url.authority().contains('@');
        let has_valid_url = self.scaling_webhook_url.as_ref().is_none_or(|url| url.parse().is_ok_and(is_http));
        let rules = [
            (policy.min_workers > 0, "the --scaling-… options need --scaling-min-workers of at least 1"),
            (policy.min_workers <= policy.max_workers, "--scaling-min-workers must not exceed --scaling-max-workers"),
            (
                (0.0..policy.up_threshold).contains(&policy.down_threshold),
                "--scaling-down-threshold must be at least 0, and below --scaling-up-threshold",
            ),
            (policy.up_threshold.is_finite(), "--scaling-up-threshold must be a finite number"),
            (has_valid_url, "--scaling-webhook-url must be an http or https URL without a user"),
        ];
        match rules.iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err(Failure::usage(*rule)),
            None => Ok(ScalingOptions::Set(Some(Arc::new(policy)))),
        }
    }
}
