//! Selects the part of a backup that one replica resumes from.
//!
//! A replica that divides keys as the backed-up pipeline did gets the copy with its number. Any other gets what it
//! would get from a rescale.
//!
//! Invariant: a replica never silently lacks a key, and never gets one whose records go to another replica.

use super::{Backup, BackupError, replica_list};
use crate::checkpoint::format::Checkpoint;
use crate::checkpoint::manifest::{KeyRouting, ReplicaLayout};
use crate::checkpoint::redistribution::{NewReplica, divide};
use crate::checkpoint::resume::{StateFit, StatefulProgram, describe_operator};
use rarog_dataflow::state::snapshot::peer;
use rarog_plan::plan::{Plan, ReplicaDivision, StateDivision};
use rarog_plan::stable_id::StableId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// If a copy has this many bins and one replica owns them all, it was routed by bins rather than by chance.
const CONCLUSIVE_BINS: usize = 16;

/// The replica that is restored.
pub struct RestoreTarget<'t> {
    pub plan: &'t Arc<Plan>,
    pub layout: &'t ReplicaLayout,
    /// The names of its sources.
    pub sources: &'t [String],
    /// Whether the other replicas are restored from the same backup.
    pub all_replicas: bool,
    /// Whether keys of other replicas may be discarded although those are not restored.
    pub force: bool,
}

/// One replica's share of a backup.
pub struct BackupShare {
    /// `None`: the backup has none of its keys, and it keeps its current state.
    pub checkpoint: Option<Checkpoint>,
    pub fit: StateFit,
    /// Warnings about state that is missing from the restore.
    pub warnings: Vec<String>,
}

impl Backup {
    /// Takes the part that belongs to a replica.
    pub fn share(mut self, target: &RestoreTarget<'_>) -> Result<BackupShare, BackupError> {
        let mut program = StatefulProgram::of(target.plan);
        let stored = self.copies.values().flat_map(|copy| &copy.manifest.operators);
        let stored: BTreeMap<StableId, _> = stored.map(|operator| (operator.id, operator.clone())).collect();
        let stored: Vec<_> = stored.into_values().collect();
        let fit = program.fit(&stored);
        for (node, heir) in program.heirs(&stored) {
            program.operators.entry(node).and_modify(|operator| operator.id = stored[heir.from].id);
        }
        let mut warnings = Vec::from_iter(self.missing_keys_warning());
        let key = self.partition_key(target.layout)?;
        let before = ReplicaDivision { replicas: self.copies.len(), field: key.as_deref() };
        let divisions = divisions(&program, target, before);
        let bins = self.keyed_bins(&divisions);
        let is_alike = self.is_divided_like(target.layout, &bins);
        let own = usize::from(target.layout.replica);
        let checkpoint = if is_alike && self.copies.contains_key(&own) {
            self.copies.remove(&own)
        } else if target.layout.replicas == 1 && self.copies.len() == 1 {
            self.copies.into_values().next()
        } else {
            self.copies.values_mut().try_for_each(Checkpoint::read_spilled)?;
            if self.should_restore(target, &self.keyed_bins(&divisions), is_alike)? {
                warnings.extend(self.undivided(&program, &divisions, target.layout));
                self.redistribute(target, key.as_deref())?
            } else {
                None
            }
        };
        Ok(BackupShare { checkpoint, fit, warnings })
    }

    /// Returns a warning about keys that are or may be missing.
    fn missing_keys_warning(&self) -> Option<String> {
        let held = replica_list(&self.numbers());
        let missing = self.missing();
        let hint = "`rarog checkpoint` with the pipeline's name backs up all replicas";
        let Some(ReplicaLayout { replicas, partition_key, .. }) = &self.layout else {
            return Some(format!(
                "the backup holds the keys of {held}, and lacks those of any other replica that the pipeline had; \
                 {hint}"
            ));
        };
        let keys = partition_key.as_ref().map_or("state".into(), |key| format!("keys (values of {key})"));
        (!missing.is_empty()).then(|| {
            format!(
                "the backup is a copy of {held} of {replicas}, and lacks the {keys} of {}; {hint}",
                replica_list(&missing)
            )
        })
    }

    fn numbers(&self) -> Vec<usize> {
        self.copies.keys().copied().collect()
    }

    /// The key that partitioned the copies. Those that do not record it are assumed to have the target's.
    fn partition_key(&self, target: &ReplicaLayout) -> Result<Option<String>, BackupError> {
        match self.layout.as_ref().unwrap_or(target).partition_key.clone() {
            None if self.layout.is_none() && self.copies.len() > 1 => Err(BackupError::UnknownKey),
            key => Ok(key),
        }
    }

    /// The bins that hold keys of the target's partition key, each with the number of its copy.
    fn keyed_bins(&self, divisions: &BTreeMap<StableId, StateDivision>) -> BTreeSet<(usize, u8)> {
        let mut bins = BTreeSet::new();
        for (replica, copy) in &self.copies {
            let states = copy.manifest.operators.iter().zip(&copy.states);
            let keyed = states.filter(|(operator, _)| divisions.get(&operator.id) == Some(&StateDivision::Keys));
            bins.extend(keyed.flat_map(|(_, state)| state.bins.keys()).map(|bin| (*replica, *bin)));
        }
        bins
    }

    /// Whether each key belongs to the same replica number in the backup as in the target.
    fn is_divided_like(&self, target: &ReplicaLayout, bins: &BTreeSet<(usize, u8)>) -> bool {
        let replicas = usize::from(target.replicas);
        let agrees = match &self.layout {
            Some(layout) => layout.agrees_with(target),
            None => self.replicas() == replicas || (self.copies.len() == 1 && self.replicas() < replicas),
        };
        let is_known = self.layout.as_ref().is_some_and(|layout| layout.routing.is_some());
        if !agrees || is_known || replicas == 1 || target.partition_key.is_none() {
            return agrees;
        }
        // Workers of 0.2.0 do not record their routing. For a target that routes by bins, redistribution is right
        // whatever it was.
        let fits_bins = bins.iter().all(|(replica, bin)| peer(*bin, replicas) == *replica);
        target.has_legacy_routing() && !(fits_bins && bins.len() >= CONCLUSIVE_BINS)
    }

    /// Returns whether to restore a target that has no copy of its own. Fails if that would misroute or discard keys.
    fn should_restore(
        &self,
        target: &RestoreTarget<'_>,
        bins: &BTreeSet<(usize, u8)>,
        is_alike: bool,
    ) -> Result<bool, BackupError> {
        if is_alike && target.all_replicas {
            return Ok(false);
        }
        if target.layout.has_legacy_routing() && !bins.is_empty() {
            return Err(BackupError::LegacyRouting);
        }
        let is_own = |bin: u8| peer(bin, target.layout.replicas.into()) == usize::from(target.layout.replica);
        let has_foreign = is_alike || bins.iter().any(|(_, bin)| !is_own(*bin));
        let is_covered = (0..=u8::MAX).filter(|bin| is_own(*bin)).all(|bin| self.covers(bin, target.layout));
        if is_covered || !has_foreign {
            Ok(true)
        } else if target.all_replicas {
            Ok(bins.iter().any(|(_, bin)| is_own(*bin)))
        } else if target.force {
            Ok(true)
        } else {
            Err(BackupError::ForeignKeys(self.numbers()))
        }
    }

    /// Whether the backup has every key of a bin of the target.
    fn covers(&self, bin: u8, target: &ReplicaLayout) -> bool {
        let by_bins = |layout: &ReplicaLayout| {
            layout.routing == Some(KeyRouting::Bins) && layout.partition_key == target.partition_key
        };
        let has_owner = self.copies.contains_key(&peer(bin, self.replicas()));
        self.missing().is_empty() || (has_owner && self.layout.as_ref().is_some_and(by_bins))
    }

    /// Returns a warning that names the operators whose state cannot be redistributed by key.
    fn undivided(
        &self,
        program: &StatefulProgram,
        divisions: &BTreeMap<StableId, StateDivision>,
        target: &ReplicaLayout,
    ) -> Option<String> {
        let drops_replicas = self.copies.len() > target.replicas.into();
        let is_affected = |id: &StableId| {
            let is_stored = |copy: &Checkpoint| copy.manifest.operators.iter().any(|stored| stored.id == *id);
            matches!(divisions.get(id), Some(StateDivision::Replica { has_keys }) if *has_keys || drops_replicas)
                && self.copies.values().any(is_stored)
        };
        let operators: Vec<String> =
            program.operators.values().filter(|it| is_affected(&it.id)).map(describe_operator).collect();
        (!operators.is_empty()).then(|| {
            format!(
                "state that is not keyed by the partition key cannot be redistributed, so each replica gets only that \
                 of the replica with the same number: {}; to keep all of it, restore into the same number of replicas \
                 with the same partition key",
                operators.join("; ")
            )
        })
    }

    fn redistribute(self, target: &RestoreTarget<'_>, key: Option<&str>) -> Result<Option<Checkpoint>, BackupError> {
        let mut copies = self.copies;
        let division = division(target.layout);
        if copies.len() == 1 {
            // Its unkeyed state needs a replica even if there is none with its number.
            copies = copies.into_iter().map(|(replica, copy)| (replica % division.replicas, copy)).collect();
        }
        let replica = target.layout.replica.into();
        let sources = target.sources;
        let markers = &BTreeMap::new();
        let new = NewReplica { replica, division, field_before: key, sources, markers };
        Ok(divide(copies, target.plan, &new)?.map(|(checkpoint, _)| checkpoint))
    }
}

fn division(layout: &ReplicaLayout) -> ReplicaDivision<'_> {
    ReplicaDivision { replicas: layout.replicas.into(), field: layout.partition_key.as_deref() }
}

/// How the state of each operator that remembers records is divided for the target.
fn divisions(
    program: &StatefulProgram,
    target: &RestoreTarget<'_>,
    before: ReplicaDivision<'_>,
) -> BTreeMap<StableId, StateDivision> {
    let plan = target.plan;
    let now = division(target.layout);
    let operators = program.operators.iter().filter(|(node, _)| plan.nodes[**node as usize].op.remembers_records());
    operators.map(|(node, operator)| (operator.id, plan.state_division(*node, before, now))).collect()
}
