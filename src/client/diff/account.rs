//! Prints what an edit costs.

use rarog_api::state_changes::{EditAccount, EditImpact, StateChange};
use rarog_api::types::{DeploymentWarning, DeploymentWarningKind, GroupView};

/// Prints the coordinator's warnings about a deployment, except those about programs and losses, which its preview shows.
pub fn warn(group: &GroupView) {
    for DeploymentWarning { pipeline, kind, message } in &group.deployment_warnings {
        if !matches!(kind, DeploymentWarningKind::Program | DeploymentWarningKind::Loss) {
            say_line!("warning: {}/{pipeline}: {message}", group.name);
        }
    }
}

/// Prints everything that an edit does not simply keep.
pub fn announce(pipeline: &str, account: &EditAccount) {
    for operator in &account.operators {
        let name = operator.name();
        match operator.state {
            StateChange::Lost => say_line!("warning: {pipeline}: {name} loses its state"),
            StateChange::New => say_line!("{pipeline}: {name} is new and starts without state"),
            StateChange::Kept if operator.notes.is_empty() => {}
            StateChange::Kept => say_line!("{pipeline}: {name} keeps its state; {}", operator.notes.join("; ")),
        }
    }
    for EditImpact { kind, detail, is_loss } in &account.impacts {
        say_line!("{}{pipeline}: {detail}", if *is_loss || kind == "unread_history" { "warning: " } else { "" });
    }
}
