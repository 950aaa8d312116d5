//! The overview's routes and handlers, which are served from the latest snapshot.

use super::outline::ProgramOutline;
use super::tracker::{PipelineSnapshot, Snapshot};
use super::{Overview, connectors, merged_lists};
use crate::overview::pipeline_findings;
use axum::Json;
use axum::extract::State;
use rarog_api::auth::Role::Viewer;
use rarog_api::error::ApiError;
use rarog_api::extract::{PathParams, QueryParams};
use rarog_api::page::Page;
use rarog_api::types::{
    Activity, AlarmCounts, AlarmQuery, AlarmScope, ConnectorList, Findings, History, PipelineDetail,
    PipelineLetterCount, PipelineList, PipelineOrder, PipelineQuery, PipelineStatus, PipelineSummary, Problem,
    ProgramText, ServerAlarms, ServerKind, ServerResults, StatusSummary, TableList, TableSummary, WorkerSummary,
};
use rarog_api::{ApiRoute, OVERVIEW_BASE, get, with_prefix};
use rarog_model::ids::Uuid;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of problems listed. The rest are only counted.
const MAX_PROBLEMS: usize = 20;

/// The maximum number of pipelines listed per worker and in the dead letter summary.
const MAX_LISTED: usize = 5;

type OverviewState = State<Arc<Overview>>;

pub(super) fn routes() -> Vec<ApiRoute<Arc<Overview>>> {
    let routes = vec![
        get("", Viewer, status)
            .summary("Get problems, load and servers at a glance")
            .json_response::<StatusSummary>(200),
        get("/history", Viewer, history)
            .summary("Get the rates, lag, dead letters and timeline of the last hour")
            .json_response::<History>(200),
        get("/pipelines", Viewer, pipelines)
            .summary("List pipelines with their rates, those with problems first")
            .query::<PipelineQuery>()
            .query::<Page>()
            .json_response::<PipelineList>(200),
        get("/pipelines/{id}", Viewer, pipeline)
            .summary("Get a pipeline with its checkpoint, connectors and tables")
            .json_response::<PipelineDetail>(200)
            .errors(&[404]),
        get("/pipelines/{id}/history", Viewer, pipeline_history)
            .summary("Get the last hour of a pipeline")
            .json_response::<History>(200)
            .errors(&[404]),
        get("/pipelines/{id}/program", Viewer, program)
            .summary("Get the program of a pipeline, with secrets redacted")
            .json_response::<ProgramText>(200)
            .errors(&[404]),
        get("/alarms", Viewer, merged_lists::alarms)
            .summary("List the alarms of all pipelines")
            .query::<AlarmScope>()
            .query::<AlarmQuery>()
            .json_response::<ServerAlarms>(200)
            .errors(&[404]),
        get("/results", Viewer, merged_lists::results)
            .summary("Get the latest results of all pipelines")
            .json_response::<ServerResults>(200),
        get("/connectors", Viewer, all_connectors)
            .summary("List connectors with their state, rates and last error")
            .query::<Page>()
            .json_response::<ConnectorList>(200),
        get("/tables", Viewer, all_tables)
            .summary("List the tables and views of all pipelines")
            .query::<Page>()
            .json_response::<TableList>(200),
    ];
    with_prefix(OVERVIEW_BASE, routes)
}

impl Overview {
    fn outline<'p>(&self, of: &'p PipelineSnapshot) -> &'p ProgramOutline {
        of.outline.get_or_init(|| ProgramOutline::of(&of.observed.source, self.source.plan(&of.observed).as_deref()))
    }

    fn summary(&self, kind: ServerKind, of: &PipelineSnapshot) -> PipelineSummary {
        let observed = &of.observed;
        let outline = self.outline(of);
        PipelineSummary {
            id: observed.id,
            name: observed.full_name(),
            path: observed.path(kind),
            about: outline.about.clone(),
            reads: outline.reads.clone(),
            writes: outline.writes.clone(),
            worker_id: observed.worker.clone(),
            status: observed.status,
            reason: observed.reason.clone(),
            since: observed.since,
            activity: of.activity,
            events_in: observed.metrics.as_ref().map(|metrics| metrics.events_in),
            events_out: observed.metrics.as_ref().map(|metrics| metrics.events_out),
            alarms: observed.alarms(),
            dead_letters_last_hour: of.dead_letters.0,
            state_bytes: observed.metrics.as_ref().and_then(|metrics| metrics.load.state_bytes),
            checkpoint: observed.checkpoint.clone(),
        }
    }

    fn tables<'p>(&self, kind: ServerKind, of: &'p PipelineSnapshot) -> impl Iterator<Item = TableSummary> + use<'p> {
        self.outline(of).tables.iter().map(move |table| TableSummary {
            table: table.name.clone(),
            is_view: table.is_view,
            key: table.key.clone(),
            pipeline: of.observed.named(),
            path: match kind {
                ServerKind::Coordinator => {
                    format!(
                        "/api/v1/groups/{}/tables/{}?pipeline={}",
                        of.observed.group,
                        table.name,
                        of.observed.url_name()
                    )
                }
                ServerKind::Worker | ServerKind::Run => {
                    format!("/api/v1/pipelines/{}/tables/{}", of.observed.id, table.name)
                }
            },
        })
    }
}

fn find<'s>(snapshot: &'s Snapshot, id: &str) -> Result<&'s PipelineSnapshot, ApiError> {
    let wanted = Uuid::parse_str(id).ok();
    snapshot.pipelines.iter().find(|of| Some(of.observed.id) == wanted).ok_or_else(|| ApiError::no_pipeline(id))
}

async fn status(State(overview): OverviewState) -> Json<StatusSummary> {
    let Snapshot { at, server, pipelines, activity, dead_letters } = &*overview.snapshot();
    let count = |is: fn(PipelineStatus) -> bool| pipelines.iter().filter(|of| is(of.observed.status)).count();
    let problems =
        server.problems.iter().cloned().chain(pipelines.iter().filter_map(|of| of.observed.problem(server.kind)));
    let problems = super::merge_by_cause(problems.collect());
    let warnings = super::merge_by_cause(server.warnings.clone());
    let mut with_dead_letters: Vec<&PipelineSnapshot> = pipelines.iter().filter(|of| of.dead_letters.0 > 0).collect();
    with_dead_letters.sort_by_key(|of| Reverse(of.dead_letters.0));
    let dead_letter_count = |of: &&PipelineSnapshot| {
        let (count, last) = of.dead_letters;
        let example = of.observed.metrics.as_ref().and_then(|metrics| metrics.dead_letter_example.clone());
        PipelineLetterCount { pipeline: of.observed.named(), count, last, example }
    };
    let metrics = || pipelines.iter().filter_map(|of| of.observed.metrics.as_ref());
    let mut alarms = None::<AlarmCounts>;
    for counts in pipelines.iter().filter_map(|of| of.observed.alarms()) {
        *alarms.get_or_insert_default() += counts;
    }
    Json(StatusSummary {
        at: *at,
        kind: server.kind,
        name: server.name.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        has_key: server.has_key,
        problem_count: problems.len(),
        problems: problems.into_iter().take(MAX_PROBLEMS).collect(),
        warning_count: warnings.len(),
        warnings: warnings.into_iter().take(MAX_PROBLEMS).collect(),
        pipeline_count: pipelines.len(),
        distinct_pipeline_count: pipelines
            .iter()
            .map(|of| of.observed.without_replica())
            .collect::<BTreeSet<_>>()
            .len(),
        under_way: count(|status| matches!(status, PipelineStatus::Deploying | PipelineStatus::Moving)),
        activity: *activity,
        events_in: Some(metrics().map(|of| of.events_in).sum()),
        events_out: Some(metrics().map(|of| of.events_out).sum()),
        alarms,
        dead_letters_last_hour: *dead_letters,
        with_dead_letters: with_dead_letters.iter().take(MAX_LISTED).map(dead_letter_count).collect(),
        coordinators: server.coordinators.clone(),
        workers: workers(server.workers.clone(), pipelines),
    })
}

/// Fills in each worker's pipelines and activity. The workers of a pipeline get equal shares.
fn workers(mut workers: Vec<WorkerSummary>, pipelines: &[PipelineSnapshot]) -> Vec<WorkerSummary> {
    let mut by_name: BTreeMap<String, &mut WorkerSummary> = workers.iter_mut().map(|of| (of.id.clone(), of)).collect();
    for PipelineSnapshot { observed, activity, .. } in pipelines {
        let share = 1.0 / (1 + observed.secondaries.len()) as f64;
        let whole @ Activity { events_in_per_second, events_out_per_second, cpu, .. } = activity.unwrap_or_default();
        for name in observed.worker.iter().chain(&observed.secondaries) {
            let Some(worker) = by_name.get_mut(name) else { continue };
            worker.pipeline_count += 1;
            worker.activity += Activity {
                events_in_per_second: events_in_per_second * share,
                events_out_per_second: events_out_per_second * share,
                cpu: cpu * share,
                ..whole
            };
            if worker.pipelines.len() < MAX_LISTED {
                worker.pipelines.push(observed.named());
            }
        }
    }
    workers
}

async fn history(State(overview): OverviewState) -> Json<History> {
    Json(overview.history(None).unwrap_or_default())
}

async fn pipeline_history(
    State(overview): OverviewState,
    PathParams(id): PathParams<String>,
) -> Result<Json<History>, ApiError> {
    let history = Uuid::parse_str(&id).ok().and_then(|id| overview.history(Some(id)));
    history.map(Json).ok_or_else(|| ApiError::no_pipeline(&id))
}

async fn pipelines(
    State(overview): OverviewState,
    QueryParams(page): QueryParams<Page>,
    QueryParams(PipelineQuery { sort, filter, worker }): QueryParams<PipelineQuery>,
) -> Result<Json<PipelineList>, ApiError> {
    let snapshot = overview.snapshot();
    let filter = filter.trim().to_lowercase();
    let matches_query = |PipelineSnapshot { observed, .. }: &&PipelineSnapshot| {
        (filter.is_empty() || observed.full_name().to_lowercase().contains(&filter))
            && worker.as_ref().is_none_or(|name| observed.worker == worker || observed.secondaries.contains(name))
    };
    let rank = |of: &PipelineSnapshot| {
        let Activity { events_in_per_second, events_out_per_second, cpu, .. } = of.activity.unwrap_or_default();
        // Compare only the leading digits, so that rows do not reorder with every reading.
        let rough = |number: f64| (number.max(1e-9).ln() * 25.0).round() as i64;
        Reverse(match sort {
            PipelineOrder::In => rough(events_in_per_second),
            PipelineOrder::Out => rough(events_out_per_second),
            PipelineOrder::Cpu => rough(cpu),
            PipelineOrder::Lag => of.activity.and_then(Activity::busy_lag_ms).unwrap_or(i64::MIN),
            PipelineOrder::Dead => of.dead_letters.0 as i64,
            PipelineOrder::Name => 0,
        })
    };
    let mut matching: Vec<&PipelineSnapshot> = snapshot.pipelines.iter().filter(matches_query).collect();
    // The snapshot is already sorted by name.
    matching.sort_by_cached_key(|of| (!of.observed.status.is_problem(), rank(of)));
    let (pipelines, pagination) = page.of(matching.into_iter(), |of| overview.summary(snapshot.server.kind, of))?;
    Ok(Json(PipelineList { pipelines, total: pagination.total, pagination }))
}

async fn pipeline(
    State(overview): OverviewState,
    PathParams(id): PathParams<String>,
) -> Result<Json<PipelineDetail>, ApiError> {
    let snapshot = overview.snapshot();
    let of = find(&snapshot, &id)?;
    let kind = snapshot.server.kind;
    let outline = overview.outline(of);
    Ok(Json(PipelineDetail {
        at: snapshot.at,
        pipeline: overview.summary(kind, of),
        problem: of.observed.problem(kind).or_else(|| {
            let Findings { problems, warnings } =
                pipeline_findings(&of.observed.full_name(), of.observed.metrics.as_ref());
            problems
                .into_iter()
                .chain(warnings)
                .next()
                .map(|problem| Problem { pipeline_id: Some(of.observed.id), ..problem })
        }),
        note: of.observed.note.clone(),
        is_stateful: outline.is_stateful,
        dead_letters: of.observed.metrics.as_ref().map_or(0, |metrics| metrics.dead_letters),
        connectors: connectors::summaries([(of, outline)].into_iter(), &[]),
        tables: overview.tables(kind, of).collect(),
    }))
}

async fn program(
    State(overview): OverviewState,
    PathParams(id): PathParams<String>,
) -> Result<Json<ProgramText>, ApiError> {
    let snapshot = overview.snapshot();
    Ok(Json(ProgramText { source: overview.outline(find(&snapshot, &id)?).source.clone() }))
}

async fn all_connectors(
    State(overview): OverviewState,
    QueryParams(page): QueryParams<Page>,
) -> Result<Json<ConnectorList>, ApiError> {
    let snapshot = overview.snapshot();
    let pipelines = snapshot.pipelines.iter().map(|of| (of, overview.outline(of)));
    let (connectors, pagination) =
        page.of(connectors::summaries(pipelines, &snapshot.server.registered).into_iter(), |it| it)?;
    Ok(Json(ConnectorList { connectors, total: pagination.total, pagination }))
}

async fn all_tables(
    State(overview): OverviewState,
    QueryParams(page): QueryParams<Page>,
) -> Result<Json<TableList>, ApiError> {
    let snapshot = overview.snapshot();
    let tables: Vec<_> = snapshot.pipelines.iter().flat_map(|of| overview.tables(snapshot.server.kind, of)).collect();
    let (tables, pagination) = page.of(tables.into_iter(), |it| it)?;
    Ok(Json(TableList { tables, total: pagination.total, pagination }))
}
