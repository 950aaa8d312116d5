//! Applies the scaling policy. Every coordinator keeps its own advice; only the leader acts on it.

use super::groups::deploy_with;
use super::history::REPLACE;
use super::summary::pipeline_count;
use super::views::newest;
use super::{RestContext, ok};
use crate::overview::Overview;
use axum::extract::State;
use axum::http::Request;
use axum::response::Response;
use rarog_api::http_client::{ExternalHttp, SkipResponseBody};
use rarog_api::types::{Moment, ScalingAction, ScalingAdvice};
use rarog_model::command::{Change, DeploymentExtras};
use rarog_model::group_request::GroupRequest;
use rarog_model::ids::Uuid;
use rarog_model::scaling::{ClusterLoad, PipelineDemand, ScalingPolicy, ScalingStabilizer};
use rarog_model::state::ClusterState;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(1);
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// How a coordinator's options affect the replicated policy. Only the leader's options apply.
#[derive(Clone, Debug, Default)]
pub enum ScalingOptions {
    #[default]
    Keep,
    Set(Option<Arc<ScalingPolicy>>),
}

pub(super) async fn advice(State(rest): super::RestState) -> Response {
    let state = rest.read().await;
    let stabilized = rest.scaling.lock().clone();
    ok(stabilized.unwrap_or_else(|| {
        let load = counts(&state);
        let (target, reason) = ScalingPolicy { max_workers: usize::MAX, ..ScalingPolicy::default() }.wanted(&load);
        advised(&rest, &load, target, reason)
    }))
}

fn counts(state: &ClusterState) -> ClusterLoad {
    let workers = state.workers.values().filter(|worker| worker.accepts_pipelines()).count();
    let pipelines = state.groups.values().flat_map(|group| newest(group));
    let parts = pipelines.map(|(key, _)| usize::from(state.settings_of(key.group, &key.name).parallelism.workers));
    let parts: Vec<usize> = parts.collect();
    let widest = parts.iter().copied().max().unwrap_or(0);
    ClusterLoad { workers, pipelines: parts.iter().sum(), widest, ..ClusterLoad::default() }
}

fn advised(rest: &RestContext, load: &ClusterLoad, target: usize, reason: String) -> ScalingAdvice {
    ScalingAdvice {
        action: match target.cmp(&load.workers) {
            Ordering::Greater => ScalingAction::ScaleUp,
            Ordering::Less => ScalingAction::ScaleDown,
            Ordering::Equal => ScalingAction::Stable,
        },
        current_workers: load.workers,
        target_workers: target,
        reason,
        avg_pipelines_per_worker: if load.workers == 0 { 0.0 } else { load.pipelines as f64 / load.workers as f64 },
        total_pipelines: pipeline_count(&rest.state()),
        timestamp: Moment(rest.clock.now_ms()),
    }
}

pub struct Autoscaler {
    rest: Arc<RestContext>,
    overview: Arc<Overview>,
    cluster: ScalingStabilizer,
    pipelines: BTreeMap<(String, String), ScalingStabilizer>,
    notified: Option<Instant>,
    webhook_client: Option<Arc<dyn ExternalHttp>>,
}

impl Autoscaler {
    pub async fn run(
        rest: Arc<RestContext>,
        overview: Arc<Overview>,
        options: ScalingOptions,
        webhook_client: Option<Arc<dyn ExternalHttp>>,
    ) {
        let mut states = rest.consensus.watch();
        let (cluster, pipelines, notified) = Default::default();
        let mut scaler = Autoscaler { rest: rest.clone(), overview, cluster, pipelines, notified, webhook_client };
        let is_configured = matches!(options, ScalingOptions::Set(Some(_)));
        while states.wait_for(|state| is_configured || state.scaling.is_some()).await.is_ok() {
            sleep(INTERVAL).await;
            let leads = rest.consensus.watch_leader().borrow().is_self;
            if let ScalingOptions::Set(policy) = &options
                && leads
                && *policy != rest.state().scaling
                && let Err(error) = rest.submit(Change::Scaling { policy: policy.clone() }).await
            {
                tracing::info!(?error, "cannot store the scaling policy");
            }
            let state = rest.state();
            match &state.scaling {
                Some(policy) => scaler.step(&state, policy, leads).await,
                None => *rest.scaling.lock() = None,
            }
        }
    }

    async fn step(&mut self, state: &ClusterState, policy: &ScalingPolicy, leads: bool) {
        let mut load = counts(state);
        let now_ms = self.rest.clock.now_ms();
        let activities = self.overview.activities();
        let cores: u32 =
            state.workers.values().filter(|of| of.accepts_pipelines()).map(|of| of.capacity.cpu_cores).sum();
        for (key, pipeline) in state.pipelines_in_order() {
            let parallelism = state.settings_of(key.group, &key.name).parallelism;
            let (Some(activity), Some(placement)) = (activities.get(&pipeline.id), &pipeline.placement) else {
                continue;
            };
            let busy_workers = activity.cpu / f64::from(parallelism.threads);
            let demand = PipelineDemand { workers: parallelism.workers, busy_workers, lag_ms: activity.lag_ms };
            load.busy_workers += activity.cpu * load.workers as f64 / f64::from(cores.max(1));
            load.is_lagging |= demand.is_lagging();
            load.is_crowded |= demand.is_lagging() && state.placed_on(&placement.worker).len() > 1;
            let name =
                (state.groups.get(&key.group).map(|of| of.spec.name.clone()).unwrap_or_default(), key.name.to_string());
            let Some(scaled) = policy.pipeline(&name.0, &name.1) else { continue };
            let wanted = usize::from(demand.wanted(scaled.min_workers, scaled.max_workers));
            load.widest = load.widest.max(wanted);
            let stabilizer = self.pipelines.entry(name).or_default();
            let workers = usize::from(demand.workers);
            let target = stabilizer.target(now_ms, workers, wanted.min(load.workers.max(workers)), policy.cooldown);
            if leads && target != workers {
                *stabilizer = ScalingStabilizer::default();
                self.set_workers(key.group, &key.name, target).await;
            }
        }
        let (wanted, mut reason) = policy.wanted(&load);
        let target = self.cluster.target(now_ms, load.workers, wanted, policy.cooldown);
        if target == load.workers && wanted != target {
            reason += "; waiting to see whether that lasts";
        }
        let advice = advised(&self.rest, &load, target, reason);
        *self.rest.scaling.lock() = Some(advice.clone());
        let is_due = leads
            && advice.action != ScalingAction::Stable
            && self.notified.is_none_or(|at| at.elapsed() >= policy.cooldown);
        if let Some(url) = policy.webhook_url.as_ref().filter(|_| is_due) {
            self.notified = Some(Instant::now());
            if let Err(why) = self.notify(url.expose(), &advice).await {
                tracing::warn!("the scaling webhook failed: {why}");
            }
        }
    }

    async fn set_workers(&self, id: Uuid, name: &str, workers: usize) {
        let state = self.rest.read().await;
        let Some(mut request) = state.groups.get(&id).map(|group| GroupRequest::of(&group.spec)) else {
            return;
        };
        let action = format!("pipeline {}/{name}: workers = {workers}", request.name);
        for of in request.pipelines.iter_mut().filter(|of| *of.name == *name) {
            of.settings.workers = workers.try_into().ok();
        }
        let audit = Change::Audit { key: "scaling policy".into(), address: String::new(), action: action.clone() };
        match async {
            let extras = DeploymentExtras { is_automatic: true, ..DeploymentExtras::default() };
            deploy_with(&self.rest, state, request, REPLACE, extras).await.map(drop)?;
            self.rest.submit(audit).await
        }
        .await
        {
            Ok(_) => tracing::info!("scaled {action}"),
            Err(error) => tracing::warn!(?error, "cannot scale {action}"),
        }
    }

    /// The error leaves the URL out, because its path can be a secret.
    async fn notify(&self, url: &str, advice: &ScalingAdvice) -> Result<(), String> {
        let client = self.webhook_client.as_ref().ok_or("this coordinator has no client for webhooks")?;
        let request = Request::post(url).extension(SkipResponseBody).header("content-type", "application/json");
        let request = request.body(serde_json::json!(advice).to_string().into()).map_err(|_| "the URL is invalid")?;
        let response = client.send(request, WEBHOOK_TIMEOUT).await;
        let status = response.map_err(|error| error.reason().to_owned())?.status();
        if status.is_success() { Ok(()) } else { Err(format!("it returned {status}")) }
    }
}
