//! Converts commands. 0.5.0 has five for a deployment.

use super::groups::{policy_from_v5, policy_to_v5, settings_to_v5, spec_from_v5};
use super::{level_to_v5, protocol_from_v5, recast, v5};
use crate::command::{Change, Deployment, DeploymentExtras, ModelCommand};
use crate::ids::WorkerId;
use crate::state::ServerZone;
use serde_json::Result;
use std::collections::BTreeMap;

pub fn command_from_v5(old: v5::ModelCommand) -> Result<ModelCommand> {
    Ok(ModelCommand { at_ms: old.at_ms, change: change_from_v5(old.change)? })
}

pub fn command_to_v5(command: &ModelCommand) -> Result<v5::ModelCommand> {
    let change = match &command.change {
        Change::Deploy(deployment) => deployment_to_v5(deployment)?,
        Change::Scaling { policy } => v5::Change::Scaling { policy: policy.as_deref().map(policy_to_v5) },
        Change::Protocol { protocol } => v5::Change::Level { level: level_to_v5(*protocol) },
        other => recast(other)?,
    };
    Ok(v5::ModelCommand { at_ms: command.at_ms, change })
}

/// Converts the commands of a log in their order. 0.5.0 records the zone of a new worker before its registration.
#[derive(Default)]
pub struct LogConverter {
    zones: BTreeMap<WorkerId, Option<ServerZone>>,
}

impl LogConverter {
    pub fn convert(&mut self, old: v5::ModelCommand) -> Result<ModelCommand> {
        let mut command = command_from_v5(old)?;
        match &mut command.change {
            Change::WorkerZone { worker, zone } => _ = self.zones.insert(worker.clone(), zone.clone()),
            Change::Deregister { worker } => _ = self.zones.remove(worker),
            Change::Register { worker, zone, .. } => *zone = self.zones.remove(worker).flatten(),
            _ => {}
        }
        Ok(command)
    }
}

fn change_from_v5(old: v5::Change) -> Result<Change> {
    Ok(match old {
        v5::Change::Deploy { id, spec, replace, facts } => {
            Deployment { replace, ..Deployment::new(id, recast(spec)?, recast(facts)?) }.into()
        }
        v5::Change::Rescale { id, spec, facts, pipelines } => {
            let deployment = Deployment::new(id, recast(spec)?, recast(facts)?);
            Deployment { replace: true, rescaled: recast(pipelines)?, ..deployment }.into()
        }
        v5::Change::DeployWithSettings(old) => deployment_from_v5(old)?.into(),
        v5::Change::DeployWithRecordRouting(old) => {
            Deployment { routes_records: true, ..deployment_from_v5(old)? }.into()
        }
        v5::Change::Deployment { deploy, extras } => match change_from_v5(*deploy)? {
            Change::Deploy(deployment) => Deployment { extras: recast(extras)?, ..*deployment }.into(),
            other => other,
        },
        v5::Change::Register { worker, address, api_key, instance, protocol, capacity } => Change::Register {
            worker,
            address,
            api_key,
            instance,
            protocol: protocol_from_v5(protocol),
            capacity: recast(capacity)?,
            zone: None,
        },
        v5::Change::Scaling { policy } => Change::Scaling { policy: policy.map(|old| policy_from_v5(old).into()) },
        v5::Change::Level { level } => Change::Protocol { protocol: protocol_from_v5(level.into()) },
        other => recast(other)?,
    })
}

fn deployment_from_v5(old: v5::Deployment) -> Result<Deployment> {
    let deployment = Deployment::new(old.id, spec_from_v5(&old.spec, &old.settings)?, recast(old.facts)?);
    Ok(Deployment { replace: old.replace, seen: Some(old.seen), rescaled: recast(old.rescaled)?, ..deployment })
}

fn deployment_to_v5(deployment: &Deployment) -> Result<v5::Change> {
    let Deployment { id, replace, seen, routes_records, .. } = *deployment;
    let settings = settings_to_v5(&deployment.spec)?;
    let spec = recast(&deployment.spec)?;
    let facts = recast(&deployment.facts)?;
    let rescaled = recast(&deployment.rescaled)?;
    let change = match seen {
        Some(seen) => {
            let old = v5::Deployment { id, spec, replace, facts, settings, rescaled, seen };
            if routes_records { v5::Change::DeployWithRecordRouting(old) } else { v5::Change::DeployWithSettings(old) }
        }
        None if deployment.rescaled.is_empty() => v5::Change::Deploy { id, spec, replace, facts },
        None => v5::Change::Rescale { id, spec, facts, pipelines: rescaled },
    };
    if deployment.extras == DeploymentExtras::default() {
        return Ok(change);
    }
    Ok(v5::Change::Deployment { deploy: Box::new(change), extras: recast(&deployment.extras)? })
}
