//! Refuses an edit of a group or a connector that would lose something, unless the request accepts that.

use super::RestContext;
use super::reported_problems::held;
use super::settings::program;
use axum::http::StatusCode;
use rarog_api::error::ApiError;
use rarog_api::state_changes::{self, EditAccount, StatefulOperator};
use rarog_api::types::{DeploymentWarning, DeploymentWarningKind};
use rarog_lang::plan::Plan;
use rarog_model::migrate;
use rarog_model::settings::StateSetting;
use rarog_model::spec::{GroupSpec, PipelineSpec};
use rarog_model::state::{ClusterState, PipelineGroup};
use std::sync::Arc;

pub(super) struct ClusterEdit<'e> {
    pub before: &'e ClusterState,
    /// `before` with the edit's connectors.
    pub after: &'e ClusterState,
    /// The group that it deploys.
    pub group: Option<&'e GroupSpec>,
}

impl ClusterEdit<'_> {
    /// Returns the losses that are accepted. Those of pipelines whose state is or becomes `required` never are.
    pub fn check_losses(&self, rest: &RestContext, keep_state: bool) -> Result<Vec<DeploymentWarning>, ApiError> {
        let mut accepted = Vec::new();
        let mut lost = String::new();
        let mut is_required = false;
        for group in self.before.groups.values() {
            let request = self.request_for(group);
            for old in &group.spec.pipelines {
                let new = request.map_or(Some(old), |request| request.pipeline(&old.name));
                let state = new.unwrap_or(old).settings.state;
                let is_same = new.is_some_and(|new| *old == PipelineSpec { settings: old.settings, ..new.clone() });
                let is_edited = !is_same || self.changes_connector_of(group, &old.name);
                if !is_edited {
                    continue;
                }
                for loss in self.account(rest, group, old, new).losses() {
                    if !keep_state && state != StateSetting::Required {
                        let pipeline = old.name.to_string();
                        accepted.push(DeploymentWarning { pipeline, kind: DeploymentWarningKind::Loss, message: loss });
                        continue;
                    }
                    lost += &format!("\n  {}/{}: {loss}", group.spec.name, old.name);
                    is_required |= state == StateSetting::Required;
                }
            }
        }
        if lost.is_empty() {
            return Ok(accepted);
        }
        let (code, hint) = if is_required {
            ("state_required", "state is set to required; first deploy with state set to checkpointed")
        } else {
            ("state_loss", "accept the loss with keep_state=false, or --no-keep-state")
        };
        let message = format!("nothing was changed, because this would be lost:{lost}\n{hint}");
        Err(ApiError::new(StatusCode::CONFLICT, code, message))
    }

    fn request_for(&self, group: &PipelineGroup) -> Option<&GroupSpec> {
        self.group.filter(|request| request.name == group.spec.name)
    }

    fn changes_connector_of(&self, group: &PipelineGroup, pipeline: &str) -> bool {
        let mut used = group.facts.get(pipeline).into_iter().flat_map(|facts| &facts.connectors);
        used.any(|name| {
            let [before, after] = [self.before, self.after].map(|state| state.connectors.get(name).map(|of| &of.spec));
            before != after
        })
    }

    /// `new` is `None` if the pipeline is removed.
    fn account(
        &self,
        rest: &RestContext,
        group: &PipelineGroup,
        old: &PipelineSpec,
        new: Option<&PipelineSpec>,
    ) -> EditAccount {
        let Some(old_plan) = program(rest, self.before, old).map(|program| program.plan.clone()) else {
            return EditAccount::unknown();
        };
        let plan = |spec| program(rest, self.after, spec).map_or_else(Arc::default, |program| program.plan.clone());
        let held = held(group, &old.name, &rest.monitor.health());
        let Some(new) = new else {
            let requested = self.request_for(group).into_iter().flat_map(|request| &request.pipelines);
            let added = requested.filter(|new| group.spec.pipelines.iter().all(|old| old.name != new.name));
            let added: Vec<Arc<Plan>> = added.map(&plan).collect();
            return EditAccount::of_removal(&old_plan, added.iter().map(|plan| &**plan), held);
        };
        let new_plan = plan(new);
        EditAccount::of_change(&old_plan, &new_plan, operators(Some(group), &old.name, &old_plan, &new_plan), held)
    }
}

/// Returns what an edit does to the state of a pipeline. `group` is `None` if it is new.
pub(super) fn operators(group: Option<&PipelineGroup>, name: &str, old: &Plan, new: &Plan) -> Vec<StatefulOperator> {
    if group.is_some_and(|group| migrate::has_earlier_state(group, name)) {
        state_changes::of_earlier_state(old, new)
    } else {
        state_changes::of_program(old, new)
    }
}
