//! The status of a `PipelineGroup` resource, as merge patches.

use super::objects::GroupResource;
use super::whole_second;
use rarog_api::types::{ErrorBody, GroupView, PipelineStatus};
use serde_json::{Value, json};

const NOT_APPLIED: &str = "NotApplied";

/// Returns whether its status says that its current generation is applied.
pub(super) fn is_applied(resource: &GroupResource) -> bool {
    let mut conditions = resource.status["conditions"].as_array().into_iter().flatten();
    resource.status["observedGeneration"] == resource.metadata.generation
        && conditions.all(|of| of["reason"] != NOT_APPLIED)
}

fn condition(resource: &GroupResource, kind: &str, status: &str, reason: &str, message: &str) -> Value {
    let mut before = resource.status["conditions"].as_array().into_iter().flatten();
    let unchanged = before.find(|before| before["type"] == kind && before["status"] == status);
    json!({
        "type": kind, "status": status, "reason": reason, "message": message,
        "lastTransitionTime": unchanged.map_or_else(|| json!(whole_second()), |of| of["lastTransitionTime"].clone()),
        "observedGeneration": resource.metadata.generation,
    })
}

pub(super) fn of_group(resource: &GroupResource, refusal: Option<&ErrorBody>, group: Option<&GroupView>) -> Value {
    let (ready, reason, message) = match (refusal, group) {
        (Some(refusal), _) => ("False", NOT_APPLIED, refusal.error.clone()),
        (None, None) => ("False", "Unknown", "the group cannot be read".into()),
        (None, Some(GroupView { status, placements, findings, .. })) => {
            let reasons =
                placements.iter().filter_map(|of| Some(format!("{}: {}", of.pipeline_name, of.reason.as_ref()?)));
            let message =
                reasons.chain(findings.problems.iter().map(|of| of.what.clone())).collect::<Vec<_>>().join("; ");
            match status {
                _ if !findings.problems.is_empty() => ("False", "Degraded", message),
                PipelineStatus::Running => ("True", "Running", message),
                PipelineStatus::Paused => ("True", "Paused", message),
                PipelineStatus::Deploying | PipelineStatus::Moving => ("False", "Progressing", message),
                _ => ("False", "Degraded", message),
            }
        }
    };
    // Their details contain counts, which would rewrite the status every second.
    let warnings = group.iter().flat_map(|group| &group.findings.warnings);
    let warnings: Vec<&str> = warnings.filter_map(|warning| warning.what.split(": ").next()).collect();
    let warning = match warnings[..] {
        [] => condition(resource, "Warning", "False", "None", ""),
        _ => condition(resource, "Warning", "True", "Recent", &format!("{}; see `rarog status`", warnings.join("; "))),
    };
    json!({
        "observedGeneration": resource.metadata.generation,
        "phase": group.map(|group| group.status),
        "revision": group.map(|group| group.revision),
        "diagnostics": refusal.and_then(|refusal| refusal.diagnostics.as_ref()),
        "conditions": [condition(resource, "Ready", ready, reason, &message), warning],
    })
}

pub(super) fn released(resource: &GroupResource) -> Value {
    let ready = condition(resource, "Ready", "Unknown", "Released", "its coordinators were uninstalled");
    json!({"phase": null, "conditions": [ready]})
}
