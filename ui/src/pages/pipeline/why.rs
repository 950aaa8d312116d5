//! Explains a pipeline's result, or traces the events of a key.

use super::PipelineVisit;
use crate::access::Visit;
use crate::parts::explanation::explanation;
use crate::rest::PageError;
use crate::{live, urls};
use axum::extract::Path;
use axum::response::Response;
use maud::{Html, html};
use rarog_api::types::WhyQuery;
use rarog_model::ids::Uuid;

/// Renders the link to the explanation of a result.
pub fn link(pipeline: Uuid, reference: &str) -> Html {
    html! { a href=(urls::with_query(&urls::why(pipeline), [("result", reference)])) { "Why?" } }
}

pub async fn page(visit: Visit, Path(id): Path<String>) -> Result<Response, PageError> {
    let mut query: WhyQuery = visit.query()?;
    let of = PipelineVisit::of(visit, &id).await?;
    for field in [&mut query.key, &mut query.result, &mut query.stream, &mut query.from, &mut query.to] {
        field.take_if(|text| text.trim().is_empty());
    }
    let answer = if (query.key.is_some() || query.result.is_some()) && !of.visit.wants_changes {
        Some(of.visit.rest.get(&urls::with_query(&of.path("/why"), &query)).await.map(|answer| explanation(&answer)))
    } else {
        None
    };
    let field = |name: &str, label: &str, value: &Option<String>, example: &str| {
        html! {
            label for=(name) { (label) }
            input id=(name) name=(name) value=[value] placeholder=(example) autocapitalize="off" spellcheck="false";
        }
    };
    let layout = |[head]: [Html; 1]| {
        html! {
            (head) (of.tabs(urls::why))
            section.card aria-labelledby="why" {
                h2 #why { "Why, and why not" }
                p.lead { "Follow the recent events of one key to see what has stopped them, or enter the " code { "rarog-id" } " of a result." }
                form.search action=(urls::why(of.id())) {
                    (field("key", "Key", &query.key, "user=bob")) (field("stream", "Stream", &query.stream, "all"))
                    (field("from", "From", &query.from, "2026-01-31T08:00:00Z"))
                    button { "Follow the key" }
                }
                form.search action=(urls::why(of.id())) { (field("result", "Result", &query.result, "last")) button { "Explain the result" } }
                @if let Some(answer) = answer { div #explanation { (live::content_or_error(answer)) } }
            }
        }
    };
    Ok(live::page(&of.visit, of.heading(), [of.head()], layout).await)
}
