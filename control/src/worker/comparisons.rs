//! The comparisons of a worker. They run one at a time, and only while somebody asks for them.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use parking_lot::Mutex;
use rarog_api::auth::Role::Operator;
use rarog_api::error::ApiError;
use rarog_api::extract::{JsonBody, PathParams};
use rarog_api::seams::Entropy;
use rarog_api::types::{Comparison, ComparisonProgress, ComparisonReport, ComparisonState, ProgramPair};
use rarog_api::{ApiRoute, Operation, RouteTable, delete, get, post, with_prefix};
use rarog_model::ids::Uuid;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of comparisons that a worker remembers.
const KEPT: usize = 32;
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

pub trait ComparisonRunner: Debug + Send + Sync {
    /// Blocks until the comparison has ended. Calls `on_progress` several times per second, and stops if that breaks.
    fn run(
        &self,
        pair: ProgramPair,
        memory_bytes: u64,
        on_progress: &dyn Fn(ComparisonProgress) -> ControlFlow<()>,
    ) -> Result<ComparisonReport, String>;
}

pub struct Comparisons {
    runner: Arc<dyn ComparisonRunner>,
    /// Returns the memory that the worker can spare.
    spare_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    entropy: Arc<dyn Entropy>,
    /// The oldest first.
    jobs: Mutex<VecDeque<Arc<Mutex<ComparisonJob>>>>,
    turn: tokio::sync::Mutex<()>,
}

struct ComparisonJob {
    comparison: Comparison,
    asked_at: Instant,
}

impl ComparisonJob {
    fn advance(&mut self, progress: ComparisonProgress) -> ControlFlow<()> {
        if self.comparison.state.has_ended() || self.asked_at.elapsed() > ABANDONED_AFTER {
            self.cancel();
            return ControlFlow::Break(());
        }
        self.comparison.state = ComparisonState::Running;
        self.comparison.progress = progress;
        ControlFlow::Continue(())
    }

    fn cancel(&mut self) {
        if !self.comparison.state.has_ended() {
            self.comparison.state = ComparisonState::Cancelled;
        }
    }

    fn end(&mut self, outcome: Result<ComparisonReport, String>) {
        let comparison = &mut self.comparison;
        match outcome {
            _ if comparison.state.has_ended() => {}
            Ok(report) => (comparison.state, comparison.report) = (ComparisonState::Done, Some(report)),
            Err(error) => (comparison.state, comparison.error) = (ComparisonState::Failed, Some(error)),
        }
    }
}

impl Comparisons {
    pub fn routes(
        runner: Arc<dyn ComparisonRunner>,
        spare_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
        entropy: Arc<dyn Entropy>,
    ) -> RouteTable {
        let comparisons =
            Comparisons { runner, spare_bytes, entropy, jobs: Mutex::default(), turn: Default::default() };
        RouteTable::new(routes(), Arc::new(comparisons))
    }

    fn job(&self, id: &str) -> Result<Arc<Mutex<ComparisonJob>>, ApiError> {
        let found = self.jobs.lock().iter().find(|job| job.lock().comparison.id.to_string() == id).cloned();
        let message = || format!("there is no comparison {id}; its worker may have restarted");
        found.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "comparison_not_found", message()))
    }

    async fn run(self: Arc<Self>, job: Arc<Mutex<ComparisonJob>>, pair: ProgramPair) {
        let _turn = self.turn.lock().await;
        if job.lock().advance(ComparisonProgress::default()).is_break() {
            return;
        }
        // The other half is left for the pipelines to grow into.
        let memory_bytes = (self.spare_bytes)() / 2;
        let runner = self.runner.clone();
        let running = job.clone();
        let run = move || runner.run(pair, memory_bytes, &|progress| running.lock().advance(progress));
        let outcome = tokio::task::spawn_blocking(run).await;
        job.lock().end(outcome.unwrap_or_else(|_| Err("internal error in rarog".into())));
    }
}

fn routes() -> Vec<ApiRoute<Arc<Comparisons>>> {
    let routes = vec![
        post("/comparisons", Operator, start)
            .summary("Start to compare the results of two programs on the past of their sources")
            .body::<ProgramPair>()
            .json_response::<Comparison>(202)
            .errors(&[409]),
        get("/comparisons/{id}", Operator, show)
            .summary("Get the progress or the report of a comparison")
            .json_response::<Comparison>(200)
            .errors(&[404]),
        delete("/comparisons/{id}", Operator, cancel)
            .summary("Cancel a comparison")
            .json_response::<Comparison>(200)
            .errors(&[404]),
    ];
    with_prefix("/api/v1", routes)
}

pub(super) fn calls() -> impl Iterator<Item = Operation> {
    routes().into_iter().map(|route| route.call)
}

async fn start(
    State(all): State<Arc<Comparisons>>,
    JsonBody(pair): JsonBody<ProgramPair>,
) -> Result<(StatusCode, Json<Comparison>), ApiError> {
    let mut jobs = all.jobs.lock();
    if jobs.len() >= KEPT {
        let busy =
            || ApiError::new(StatusCode::CONFLICT, "conflict", format!("{KEPT} comparisons are waiting already"));
        let ended = jobs.iter().position(|job| job.lock().comparison.state.has_ended()).ok_or_else(busy)?;
        jobs.remove(ended);
    }
    let comparison = Comparison {
        id: Uuid::from_u64_pair(all.entropy.next_u64(), all.entropy.next_u64()),
        worker_id: None,
        state: ComparisonState::Queued,
        progress: ComparisonProgress::default(),
        report: None,
        error: None,
    };
    let job = Arc::new(Mutex::new(ComparisonJob { comparison: comparison.clone(), asked_at: Instant::now() }));
    jobs.push_back(job.clone());
    tokio::spawn(all.clone().run(job, pair));
    Ok((StatusCode::ACCEPTED, Json(comparison)))
}

async fn show(
    State(all): State<Arc<Comparisons>>,
    PathParams(id): PathParams<String>,
) -> Result<Json<Comparison>, ApiError> {
    let job = all.job(&id)?;
    let mut job = job.lock();
    job.asked_at = Instant::now();
    Ok(Json(job.comparison.clone()))
}

async fn cancel(
    State(all): State<Arc<Comparisons>>,
    PathParams(id): PathParams<String>,
) -> Result<Json<Comparison>, ApiError> {
    let job = all.job(&id)?;
    let mut job = job.lock();
    job.cancel();
    Ok(Json(job.comparison.clone()))
}
