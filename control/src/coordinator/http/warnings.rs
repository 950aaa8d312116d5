//! Warns about a deployment that is valid, but may not do what its user expects.

use super::RestContext;
use super::settings::program;
use rarog_api::types::{DeploymentWarning, DeploymentWarningKind};
use rarog_model::spec::GroupSpec;
use rarog_model::state::ClusterState;

/// Returns the compiler's warnings, and the input that the workers of a pipeline cannot divide.
pub(super) fn of_programs(rest: &RestContext, state: &ClusterState, group: &GroupSpec) -> Vec<DeploymentWarning> {
    let mut warnings = Vec::new();
    for spec in &group.pipelines {
        let Some(program) = program(rest, state, spec) else { continue };
        let mut warn =
            |kind, message| warnings.push(DeploymentWarning { pipeline: spec.name.to_string(), kind, message });
        for diagnostic in &program.warnings {
            let message = format!("{} in line {}: {}", diagnostic.code, diagnostic.line, diagnostic.message);
            warn(DeploymentWarningKind::Program, message);
        }
        if spec.settings.parallelism.is_distributed() {
            for note in (rest.compiler.rules.ordered_inputs)(&program.plan) {
                warn(DeploymentWarningKind::OrderedInput, note);
            }
        }
    }
    warnings
}
