//! The HTML document around every page, also those that need no login.

use crate::parts::sentence;
use crate::rest::PageError;
use crate::{assets, urls};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};

/// Renders a public page without navigation.
pub fn plain(status: StatusCode, title: &str, content: Html) -> Response {
    document(status, title, html! { header.top { (brand()) } main #content { (content) } })
}

pub fn error_page(error: &PageError) -> Response {
    let title = error.status.canonical_reason().unwrap_or("Error");
    let content = html! {
        div.card.login {
            h1 { (title) }
            p { (sentence(&error.message)) }
            p { a href=(urls::OVERVIEW) { "Back to the overview" } }
        }
    };
    plain(error.status, title, content)
}

pub(crate) fn brand() -> Html {
    html! { a.brand href=(urls::OVERVIEW) { img src=(assets::url("icon.svg")) alt="" width="24" height="24"; "rarog" } }
}

pub(crate) fn document(status: StatusCode, title: &str, body: Html) -> Response {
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
