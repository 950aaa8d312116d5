//! The earlier revisions of groups, and the audit log. Both are bounded, and shared between states.

use crate::ids::Uuid;
use crate::spec::GroupSpec;
use crate::state::{AuditRecord, ClusterState, PastRevision};
use std::sync::Arc;

/// The number of earlier revisions kept per group.
pub const REVISIONS: usize = 10;
/// The maximum total program size of all kept revisions.
const REVISION_BYTES: usize = 16 << 20;
pub const AUDIT_ENTRIES: usize = 2000;

/// Removes the paused flag, because pausing does not create a revision to roll back to.
fn unpaused(spec: &GroupSpec) -> GroupSpec {
    let mut spec = spec.clone();
    for pipeline in &mut spec.pipelines {
        pipeline.settings.is_paused = false;
    }
    spec
}

impl ClusterState {
    /// Returns the earlier revisions of a group, oldest first.
    pub fn revisions_of(&self, group: Uuid) -> impl DoubleEndedIterator<Item = &PastRevision> {
        self.revisions.iter().filter(move |past| past.group == group)
    }

    /// Keeps the current revision of a group that is about to get this spec.
    pub(super) fn keep_revision(&mut self, group: Uuid, next: &GroupSpec, until_ms: u64) {
        let Some(current) = self.groups.get(&group) else { return };
        let spec = unpaused(&current.spec);
        if spec == unpaused(next) {
            return;
        }
        let past = PastRevision { group, revision: current.revision, until_ms, spec };
        let oldest = self.revisions_of(group).rev().nth(REVISIONS - 1).map_or(0, |past| past.revision);
        let revisions = Arc::make_mut(&mut self.revisions);
        revisions.retain(|past| past.group != group || past.revision > oldest);
        revisions.push_back(past);
        let size = |past: &PastRevision| past.spec.pipelines.iter().map(|of| of.source.len()).sum::<usize>();
        let mut bytes: usize = revisions.iter().map(size).sum();
        while bytes > REVISION_BYTES {
            bytes -= revisions.pop_front().as_ref().map_or(bytes, size);
        }
    }

    pub(super) fn add_audit_record(&mut self, record: AuditRecord) {
        let audit = Arc::make_mut(&mut self.audit);
        if audit.len() == AUDIT_ENTRIES {
            audit.pop_front();
        }
        audit.push_back(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::apply;
    use crate::command::{Change, Deployment, ModelCommand};
    use crate::fixture::{Fixture, pipeline};
    use crate::spec::PipelineSpec;

    #[test]
    fn revisions_and_audit_records_are_bounded() {
        let mut state = Fixture::with_workers(1).state;
        let id = Uuid::from_u128(7);
        let mut deploy = |source: String| {
            let pipelines = vec![PipelineSpec { source: source.into(), ..pipeline("p") }];
            let spec = GroupSpec { name: "g".into(), pipelines, routes: Vec::new() };
            let change = Deployment { replace: true, ..Deployment::new(id, spec, Default::default()) }.into();
            apply(&mut state, &ModelCommand { at_ms: 1, change });
            state.revisions_of(id).map(|past| past.revision).collect::<Vec<_>>()
        };
        assert_eq!((1..=15).map(|number| deploy(number.to_string())).last(), Some((5..=14).collect()));
        assert_eq!(["a", "b", "c", "d"].map(|text| deploy(text.repeat(REVISION_BYTES / 2)))[3], [17, 18]);
        apply(&mut state, &ModelCommand { at_ms: 2, change: Change::Delete { group: id } });
        assert!(state.revisions.is_empty());
        for at_ms in 0..AUDIT_ENTRIES as u64 + 5 {
            let (key, address, action) = Default::default();
            apply(&mut state, &ModelCommand { at_ms, change: Change::Audit { key, address, action } });
        }
        assert_eq!((state.audit.len(), state.audit[0].at_ms), (AUDIT_ENTRIES, 5));
    }
}
