//! The routes behind the editor of the web UI. Coordinators, workers and `rarog run --ui` serve them.

use crate::compile::{ConnectorRules, problems};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use rarog_api::auth::Role::{Operator, Viewer};
use rarog_api::error::ApiError;
use rarog_api::extract::JsonBody;
use rarog_api::limits::{BATCH_BODY_BYTES, PROGRAM_BYTES};
use rarog_api::types::{AnalysisRequest, ProgramAnalysis, TrialReport, TrialRequest, WHY_LIMIT};
use rarog_api::{ApiRoute, EDITOR_BASE, Operation, RouteTable, post, with_prefix};
use rarog_lang::analysis::{Completion, analyze, complete, word_before};
use rarog_lang::compile::CompileOptions;
use rarog_lang::plan::Connector;
use std::fmt::Debug;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// The maximum number of concurrent trials, and separately of analyses.
const PARALLEL: usize = 2;

/// Runs programs in a process that has limits on time and memory.
pub trait TrialRunner: Debug + Send + Sync {
    /// Blocks until the trial has ended. The program may name these `connectors`; none is opened.
    fn run(&self, request: &TrialRequest, connectors: &[Connector]) -> Result<TrialReport, ApiError>;
}

/// Returns the connectors that programs can use without declaring them, with their secrets redacted.
pub type ConnectorLookup = Box<dyn Fn() -> Vec<Connector> + Send + Sync>;

pub struct Editor {
    rules: ConnectorRules,
    connectors: ConnectorLookup,
    trials: Option<Arc<dyn TrialRunner>>,
    trial_permits: Arc<Semaphore>,
    analysis_permits: Arc<Semaphore>,
}

impl Editor {
    pub fn routes(
        rules: ConnectorRules,
        connectors: ConnectorLookup,
        trials: Option<Arc<dyn TrialRunner>>,
    ) -> RouteTable {
        let [trial_permits, analysis_permits] = [(); 2].map(|()| Arc::new(Semaphore::new(PARALLEL)));
        RouteTable::new(routes(), Arc::new(Editor { rules, connectors, trials, trial_permits, analysis_permits }))
    }
}

fn routes() -> Vec<ApiRoute<Arc<Editor>>> {
    let routes = vec![
        post("/analysis", Viewer, analysis)
            .summary("Check a program that may have syntax errors, and complete it at a cursor")
            .body::<AnalysisRequest>()
            .json_response::<ProgramAnalysis>(200)
            .errors(&[500]),
        post("/trials", Operator, trial)
            .summary("Run a program on sample events, without connectors")
            .body::<TrialRequest>()
            .json_response::<TrialReport>(200)
            .errors(&[409, 500]),
    ];
    with_prefix(EDITOR_BASE, routes)
}

pub(crate) fn calls() -> impl Iterator<Item = Operation> {
    routes().into_iter().map(|route| route.call)
}

/// The permit is held until the work has ended, even if the client goes away.
async fn blocking<T: Send + 'static>(
    permits: Arc<Semaphore>,
    source_bytes: usize,
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<Json<T>, ApiError> {
    if source_bytes > PROGRAM_BYTES {
        return Err(ApiError::too_large("the program", PROGRAM_BYTES, "bytes"));
    }
    let permit = permits.acquire_owned().await;
    let done = spawn_blocking(move || (work(), permit).0).await;
    done.map_err(|error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, "editor_failed", error.to_string()))?
        .map(Json)
}

async fn analysis(
    State(editor): State<Arc<Editor>>,
    JsonBody(AnalysisRequest { source, cursor }): JsonBody<AnalysisRequest>,
) -> Result<Json<ProgramAnalysis>, ApiError> {
    let cursor = cursor.map(|cursor| cursor as usize);
    if cursor.is_some_and(|cursor| !source.is_char_boundary(cursor)) {
        return Err(ApiError::bad_request("cursor must be the byte offset of a character in source, or its length"));
    }
    blocking(editor.analysis_permits.clone(), source.len(), move || {
        let connectors = (editor.connectors)();
        let options = CompileOptions {
            cluster_connectors: &connectors,
            connector_kinds: editor.rules.kinds,
            codecs: editor.rules.codecs,
            ..CompileOptions::default()
        };
        let completions = cursor.into_iter().flat_map(|cursor| {
            let typed = word_before(&source, cursor);
            complete(&source, cursor, &options).into_iter().filter(move |completion| completion.name.starts_with(typed))
        });
        let analysis = analyze(&source, &options);
        Ok(ProgramAnalysis {
            diagnostics: problems(&analysis.diagnostics, &analysis.sources),
            completions: completions.map(|completion| Completion::text(&completion)).collect(),
        })
    })
    .await
}

async fn trial(
    State(editor): State<Arc<Editor>>,
    JsonBody(request): JsonBody<TrialRequest, BATCH_BODY_BYTES>,
) -> Result<Json<TrialReport>, ApiError> {
    if request.why.as_ref().and_then(|why| why.limit).is_some_and(|limit| !(1..=WHY_LIMIT).contains(&limit)) {
        return Err(ApiError::bad_request(format!("why.limit must be between 1 and {WHY_LIMIT}")));
    }
    let trials = editor.trials.clone().ok_or_else(|| ApiError::unsupported("trials"))?;
    blocking(editor.trial_permits.clone(), request.source.len(), move || trials.run(&request, &(editor.connectors)()))
        .await
}
