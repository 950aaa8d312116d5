//! `rarog why` for a running pipeline.

use super::call::ClusterClient;
use super::names;
use crate::args::Cluster;
use crate::failure::Failure;
use rarog_api::types::{Explanation, WhyQuery};

/// Queries every replica, since any of them may have the key's events or the result.
pub fn explain_pipeline(cluster: &Cluster, name: &str, query: &WhyQuery) -> Result<Explanation, Failure> {
    let client = ClusterClient::of(cluster)?;
    let query_text = serde_urlencoded::to_string(query).expect("it has only texts and numbers");
    let mut answers = Vec::new();
    let mut failures = Vec::new();
    for place in names::resolve_all(&client, name)? {
        match client.get::<Explanation>(&format!("{}/why?{query_text}", place.path)) {
            Ok(answer) if query.result.is_some() => return Ok(answer),
            Ok(answer) => answers.push(answer),
            Err(failure) => failures.push((place.pipeline, failure)),
        }
    }
    if answers.iter().any(|answer| !answer.events.is_empty()) {
        answers.retain(|answer| !answer.events.is_empty());
    }
    let merged = answers.into_iter().reduce(|mut all, answer| {
        all.events.extend(answer.events);
        all.omitted += answer.omitted;
        for note in answer.notes {
            all.notes.extend((!all.notes.contains(&note)).then_some(note));
        }
        all
    });
    let mut failures = failures.into_iter();
    let Some(mut merged) = merged else {
        return Err(failures
            .next()
            .map_or_else(|| Failure::failed(format!("{name} has no replica")), |(_, failure)| failure));
    };
    merged.notes.extend(failures.map(|(replica, failure)| format!("{replica}: {}", failure.message)));
    Ok(merged)
}
