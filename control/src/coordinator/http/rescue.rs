//! Fails a pipeline over if its worker cannot reach its servers or the holders of its checkpoints, but another can.
//!
//! Invariant: the new worker has passed every test that the old one has, and one that it has failed. So a pipeline stays
//! where it is while its server is down for all.

use super::RestContext;
use super::settings::program;
use super::worker_call::WorkerCall;
use axum::http::HeaderMap;
use rarog_api::types::{ConnectorStep, ConnectorTest, ConnectorView};
use rarog_api::wire::CheckpointSource;
use rarog_lang::plan::Connector;
use rarog_lang::value::text::to_text;
use rarog_model::command::{Change, Relocation};
use rarog_model::ids::{PipelineKey, WorkerId};
use rarog_model::placement::Occupancy;
use rarog_model::state::{ClusterState, MigrationReason, Phase, Placement};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(5);
/// How long a pipeline must have been degraded.
const PATIENCE_MS: u64 = 10_000;
/// How many other workers are tested for a pipeline.
const MAX_CANDIDATES: usize = 4;

pub async fn run(rest: Arc<RestContext>) {
    loop {
        sleep(INTERVAL).await;
        if !rest.consensus.watch_leader().borrow().is_self {
            continue;
        }
        let state = rest.state();
        let mut tests = WorkerTests { rest: &rest, state: &state, outcomes: BTreeMap::new() };
        for (key, pipeline) in state.pipelines_in_order() {
            let Some(placement) = &pipeline.placement else { continue };
            let is_degraded = matches!(placement.phase, Phase::Degraded { .. });
            let is_lasting = rest.clock.now_ms().saturating_sub(placement.since_ms) >= PATIENCE_MS;
            // A failover would lose state that is only in memory.
            if is_degraded && is_lasting && !state.settings_of(key.group, &key.name).is_in_memory() {
                tests.rescue(key, placement).await;
            }
        }
    }
}

/// A request with which a worker tests something that a pipeline needs.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum WorkerTest {
    Connector(String),
    Holders(String),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TestOutcome {
    Passed,
    Unreachable,
    /// The test cannot be run, or has failed for a reason that another worker would meet too.
    Inconclusive,
}

/// The tests of one round. Pipelines that share a server share its tests.
struct WorkerTests<'r> {
    rest: &'r RestContext,
    state: &'r ClusterState,
    outcomes: BTreeMap<(WorkerId, WorkerTest), TestOutcome>,
}

impl WorkerTests<'_> {
    async fn rescue(&mut self, key: &PipelineKey, placement: &Placement) {
        let mut own = Vec::new();
        for test in self.tests_of(key, &placement.worker) {
            own.push((self.outcome(&placement.worker, &test).await, test));
        }
        let mut tried = vec![placement.worker.clone()];
        while own.iter().any(|(outcome, _)| *outcome == TestOutcome::Unreachable) && tried.len() <= MAX_CANDIDATES {
            let Some(other) = Occupancy::of(&self.rest.state()).target(key, &|id| !tried.contains(id)) else { return };
            if self.does_better(&other, &own).await {
                return self.fail_over(key, placement, other).await;
            }
            tried.push(other);
        }
    }

    async fn does_better(&mut self, other: &WorkerId, own: &[(TestOutcome, WorkerTest)]) -> bool {
        for (before, test) in own {
            match (before, self.outcome(other, test).await) {
                (_, TestOutcome::Passed) | (TestOutcome::Inconclusive, TestOutcome::Inconclusive) => {}
                _ => return false,
            }
        }
        true
    }

    async fn fail_over(&self, key: &PipelineKey, placement: &Placement, to: WorkerId) {
        // The tests have taken time, in which its server may have come back.
        let state = self.rest.state();
        let now = state.pipeline(key).and_then(|pipeline| pipeline.placement.as_ref());
        let mut again = WorkerTests { outcomes: BTreeMap::new(), ..*self };
        let mut is_cut_off = false;
        for test in self.tests_of(key, &placement.worker) {
            is_cut_off |= again.outcome(&placement.worker, &test).await == TestOutcome::Unreachable;
        }
        if !is_cut_off || !now.is_some_and(|now| matches!(now.phase, Phase::Degraded { .. })) {
            return;
        }
        tracing::warn!(pipeline = %key, from = %placement.worker, %to, "moving a pipeline whose worker is cut off");
        let migration = Some((self.rest.new_id(), MigrationReason::Failover));
        let moves = vec![Relocation { pipeline: key.clone(), seen: placement.epoch, to: Some(to), migration }];
        if let Err(error) = self.rest.submit(Change::Place { moves }).await {
            tracing::info!(pipeline = %key, ?error, "cannot move the pipeline yet");
        }
    }

    fn tests_of(&self, key: &PipelineKey, worker: &WorkerId) -> Vec<WorkerTest> {
        let health = self.rest.monitor.health();
        let metrics =
            health.workers.get(worker).and_then(|of| of.metrics.pipelines.iter().find(|of| of.pipeline == *key));
        let program = self.state.spec_of(key).and_then(|spec| program(self.rest, self.state, spec));
        let (Some(metrics), Some(program)) = (metrics, program) else { return Vec::new() };
        let is_used = |connector: &&Connector| {
            metrics.connectors.iter().chain(&metrics.requests).any(|used| used.connector_name == *connector.name)
        };
        let of_connector = |connector: &Connector| {
            let view = ConnectorView {
                name: connector.name.to_string(),
                connector_type: connector.kind.to_string(),
                params: connector
                    .params
                    .iter()
                    .map(|(name, value)| (name.to_string(), to_text(value).to_string()))
                    .collect(),
                description: None,
            };
            WorkerTest::Connector(json!(view).to_string())
        };
        let of_holders = self.state.checkpoints.get(key).map(|committed| {
            WorkerTest::Holders(
                json!((key, CheckpointSource { id: committed.id, copies: committed.copies.clone() })).to_string(),
            )
        });
        program.plan.connectors.iter().filter(is_used).map(of_connector).chain(of_holders).collect()
    }

    async fn outcome(&mut self, worker: &WorkerId, test: &WorkerTest) -> TestOutcome {
        let asked = (worker.clone(), test.clone());
        if let Some(outcome) = self.outcomes.get(&asked) {
            return *outcome;
        }
        let headers = HeaderMap::new();
        let outcome = match test {
            WorkerTest::Connector(body) => {
                let call = WorkerCall::post("/api/v1/connector-tests", &headers, body.clone());
                let answer = call.ask::<ConnectorTest>(self.rest, self.state, worker.as_str()).await;
                match answer.map(|test| test.failed.map(|failed| failed.step)) {
                    Ok(None) => TestOutcome::Passed,
                    Ok(Some(ConnectorStep::Name | ConnectorStep::Connection)) => TestOutcome::Unreachable,
                    Ok(Some(_)) | Err(_) => TestOutcome::Inconclusive,
                }
            }
            WorkerTest::Holders(body) => {
                let call = WorkerCall::post("/api/v1/holder-tests", &headers, body.clone());
                match call.ask::<bool>(self.rest, self.state, worker.as_str()).await {
                    Ok(true) => TestOutcome::Passed,
                    Ok(false) => TestOutcome::Unreachable,
                    Err(_) => TestOutcome::Inconclusive,
                }
            }
        };
        self.outcomes.insert(asked, outcome);
        outcome
    }
}
