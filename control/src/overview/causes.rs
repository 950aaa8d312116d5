//! Lists one cause as one problem, however many pipelines it affects.
//!
//! Reasons are text in the replicated state and in the REST API, so this module both writes and reads their form.

use rarog_api::types::Problem;
use std::collections::BTreeMap;

const SERVER: &str = "; server ";
const NAMED_PIPELINES: usize = 5;

/// Reduces a URL to its host. Redaction would take the separator after a URL for a part of it.
fn host(server: &str) -> String {
    if !server.contains("://") {
        return server.into();
    }
    let url = server.rsplit('@').next().unwrap_or_default();
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    rest.split(['/', '?', ',']).next().unwrap_or_default().to_owned()
}

/// `input` says whether input is being read.
pub fn degraded_reason(cause: &str, server: Option<String>, input: &str) -> String {
    let server = server.map(|server| format!("{SERVER}{}", host(&server))).unwrap_or_default();
    format!("{cause}{server}; {input}")
}

/// Returns whether a [`degraded_reason`] says that all input is being read.
pub fn reads_all_input(reason: &str) -> bool {
    reason.ends_with("; input is read")
}

/// Returns the pipeline of a problem, and its server or else the rest of its description.
fn split(problem: &Problem) -> Option<(&str, &str)> {
    let (name, rest) = problem.what.strip_prefix("pipeline ")?.split_once(' ')?;
    Some((name, rest.rsplit_once(SERVER).and_then(|(_, server)| server.split("; ").next()).unwrap_or(rest)))
}

pub fn merge_by_cause(problems: Vec<Problem>) -> Vec<Problem> {
    let mut merged: Vec<(Problem, Vec<&str>)> = Vec::new();
    let mut places = BTreeMap::new();
    for problem in &problems {
        if let Some((name, cause)) = split(problem)
            && let Some((_, others)) = {
                let next = merged.len();
                merged.get_mut(*places.entry((problem.check, cause)).or_insert(next))
            }
        {
            others.push(name);
        } else {
            merged.push((problem.clone(), Vec::new()));
        }
    }
    for (problem, others) in merged.iter_mut().filter(|(_, others)| !others.is_empty()) {
        let named = others[..others.len().min(NAMED_PIPELINES)].join(", ");
        let more = if others.len() > NAMED_PIPELINES { ", …" } else { "" };
        problem.what += &format!(". This affects {} pipelines; the others: {named}{more}", others.len() + 1);
    }
    merged.into_iter().map(|(problem, _)| problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_by_server_whatever_the_connector() {
        let ends = [("a", "x (in)", "one:1"), ("b", "x (in)", "two:1"), ("c", "y (out)", "one:1")];
        let problems = ends.map(|(name, end, server)| {
            let reason = degraded_reason(&format!(": {end}: refused"), Some(server.into()), "input is read");
            Problem::of_pipeline(name, "degraded", &reason)
        });
        let merged = merge_by_cause(problems.to_vec());
        assert!(merged[0].what.ends_with("2 pipelines; the others: c"), "{merged:?}");
        assert_eq!(merged[1..], problems[1..2]);
    }
}
