//! The layout shared by all pages: head, navigation and login status.

use crate::access::Visit;
use crate::rest::PageError;
use crate::{assets, parts, urls};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};
use rarog_control::api::auth::Role;
use rarog_control::api::types::StatusSummary;

/// The navigation entries: URL and label.
const SECTIONS: [(&str, &str); 6] = [
    (urls::OVERVIEW, "Overview"),
    (urls::ALARMS, "Alarms"),
    (urls::PIPELINES, "Pipelines"),
    (urls::CONNECTORS, "Connectors"),
    (urls::TABLES, "Tables"),
    (urls::EDITOR, "Editor"),
];

/// A page's title and navigation section.
#[derive(Clone, Copy)]
pub struct Heading<'t> {
    pub title: &'t str,
    /// The URL of the active navigation entry.
    pub section: &'static str,
}

/// Renders a page with the full layout.
pub async fn page(visit: &Visit, Heading { title, section }: Heading<'_>, content: Html) -> Response {
    let server = visit.rest.overview::<StatusSummary>("").await.ok();
    let body = html! {
        a.skip href="#content" { "Skip to content" }
        header.top {
            (brand())
            nav aria-label="Main" {
                @for (url, name) in SECTIONS {
                    a href=(url) aria-current=[(url == section).then_some("true")] { (name) }
                }
            }
            div.visitor {
                (parts::freeze())
                (visitor(visit))
            }
            p #connection role="alert" {}
        }
        main #content { (content) }
        footer {
            @if let Some(server) = &server {
                "Served by " (server.name) ", rarog " (server.version) ". "
                @if !server.has_key { "No login is required. " }
            }
            "Times are in " span #zone { "UTC" } ". "
            "All data shown here is also available from the " a href="/openapi.json" { "REST API" } "."
        }
    };
    document(StatusCode::OK, title, body)
}

fn visitor(visit: &Visit) -> Html {
    html! {
        @if visit.has_session() {
            form method="post" action="/ui/logout" {
                input type="hidden" name="token" value=(visit.form_token());
                button { "Log out (" (visit.role.name()) ")" }
            }
        } @else if visit.role < Role::Operator {
            a href=(urls::with_query("/ui/login", [("next", &visit.url)])) { "Log in" }
        }
    }
}

/// Renders a public page without navigation.
pub fn plain(status: StatusCode, title: &str, content: Html) -> Response {
    document(status, title, html! { header.top { (brand()) } main #content { (content) } })
}

pub fn error_page(error: &PageError) -> Response {
    let title = error.status.canonical_reason().unwrap_or("Error");
    let content = html! {
        div.card.login {
            h1 { (title) }
            p { (parts::sentence(&error.message)) }
            p { a href=(urls::OVERVIEW) { "Back to the overview" } }
        }
    };
    plain(error.status, title, content)
}

fn brand() -> Html {
    html! { a.brand href=(urls::OVERVIEW) { img src=(assets::url("icon.svg")) alt="" width="24" height="24"; "rarog" } }
}

fn document(status: StatusCode, title: &str, body: Html) -> Response {
    let page = html! {
        (DOCTYPE)
        html lang="en" data-version=(*assets::VERSION) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · rarog" }
                link rel="icon" href=(assets::url("icon.svg"));
                link rel="stylesheet" href=(assets::url("style.css"));
                script src=(assets::url("live.js")) defer {}
            }
            body { (body) }
        }
    };
    (status, axum::response::Html(page.into_string())).into_response()
}
