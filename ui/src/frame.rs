//! The layout shared by all pages: head, navigation and login status.

use crate::access::Visit;
use crate::document::{brand, document};
use crate::{parts, urls};
use axum::http::StatusCode;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::auth::Role;
use rarog_api::types::StatusSummary;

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
