//! The pages, one file or folder each.

mod alarms;
mod connectors;
mod editor;
mod last_hour;
mod overview;
mod pipeline;
mod pipelines;
mod tables;

use crate::access::{Ui, Visit};
use crate::rest::PageError;
use crate::urls;
use axum::Router;
use axum::http::StatusCode;
use axum::response::Redirect;
use axum::routing::{get, post};
use serde::Deserialize;
use std::sync::Arc;

/// The pagination offset of a list.
#[derive(Clone, Copy, Deserialize)]
struct ListOffset {
    #[serde(default)]
    offset: usize,
}

pub fn routes() -> Router<Arc<Ui>> {
    let to_overview = async || Redirect::to(urls::OVERVIEW);
    Router::new()
        .route(urls::OVERVIEW, get(overview::page))
        .route(urls::ALARMS, get(alarms::page).post(alarms::submit))
        .route("/ui/pipelines/{id}/alarms", get(alarms::page).post(alarms::submit))
        .route("/ui/pipelines/{id}/alarms/why", get(alarms::why::page))
        .route(urls::PIPELINES, get(pipelines::page))
        .route("/ui/pipelines/{id}", get(pipeline::page))
        .route("/ui/pipelines/{id}/dead-letters", get(pipeline::letters::page).post(pipeline::resend::replay))
        .route("/ui/pipelines/{id}/why", get(pipeline::why::page))
        .route("/ui/pipelines/{id}/program", get(pipeline::program::page))
        .route("/ui/pipelines/{id}/tables/{name}", get(tables::rows_page))
        .route(urls::CONNECTORS, get(connectors::page))
        .route(urls::TABLES, get(tables::page))
        .route(urls::EDITOR, get(editor::page).post(editor::submit))
        .route(urls::COMPARISON, get(editor::past::page).post(editor::past::cancel))
        .route("/ui/editor/analysis", post(editor::analysis))
        .route("/ui/editor/capture", post(editor::capture::follow))
        .route("/ui/editor/trial", post(editor::trial))
        .route("/ui", get(to_overview))
        .route("/ui/", get(to_overview))
        .route("/ui/{*rest}", get(no_such_page))
}

async fn no_such_page(visit: Visit) -> PageError {
    PageError::new(StatusCode::NOT_FOUND, format!("there is no page {}", visit.url))
}
