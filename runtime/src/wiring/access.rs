//! Checks a program's endpoints against the worker's access policy.

use super::Wiring;
use crate::support::error::PolicyViolations;
use rarog_connectors::access::AccessPolicy;

impl Wiring {
    /// Checks all endpoints against the policy and reports every violation. Also restricts host names to the addresses
    /// that the policy allows.
    pub fn restrict(&mut self, policy: &AccessPolicy) -> Result<(), PolicyViolations> {
        let sources = self.sources.iter_mut().map(|end| (&end.name.connector, end.setup.resources()));
        let sinks = self.sinks.iter_mut().map(|end| (&end.name.connector, end.setup.resources()));
        let requests = self.requests.iter_mut().map(|end| (&end.name.connector, end.setup.resources()));
        let mut refusals = Vec::new();
        for (connector, resources) in sources.chain(sinks).chain(requests) {
            let is_declared = self.plan.connectors.iter().any(|of_plan| of_plan.name == *connector);
            // The sink of a statement without a connector is named after the statement.
            let end = if is_declared { format!("connector {connector}") } else { format!(".{connector}") };
            for refusal in resources.into_iter().filter_map(|resource| policy.check(resource).err()) {
                let refusal = (end.clone(), refusal);
                if !refusals.contains(&refusal) {
                    refusals.push(refusal);
                }
            }
        }
        if refusals.is_empty() { Ok(()) } else { Err(PolicyViolations(refusals)) }
    }
}
