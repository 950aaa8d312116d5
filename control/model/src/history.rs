//! The earlier revisions of groups, and the audit log. Both are bounded, and shared between states.

use crate::ids::Uuid;
use crate::settings::{GroupSettings, StoredSetting};
use crate::spec::GroupSpec;
use crate::state::{AuditRecord, ClusterState, PastRevision};
use std::sync::Arc;

/// The number of earlier revisions kept per group.
pub const REVISIONS: usize = 10;
/// The maximum total program size of all kept revisions.
const REVISION_BYTES: usize = 16 << 20;
pub const AUDIT_ENTRIES: usize = 2000;

/// Removes the paused flag, because pausing does not create a revision to roll back to.
fn unpaused(settings: &GroupSettings) -> GroupSettings {
    let mut settings = settings.clone();
    for of in settings.values_mut() {
        of.retain(|setting| *setting != StoredSetting::Paused);
    }
    settings.retain(|_, of| !of.is_empty());
    settings
}

impl ClusterState {
    /// Returns the earlier revisions of a group, oldest first.
    pub fn revisions_of(&self, group: Uuid) -> impl DoubleEndedIterator<Item = &PastRevision> {
        self.revisions.iter().filter(move |past| past.group == group)
    }

    /// Keeps the current revision of a group that is about to get this spec and these settings.
    pub(super) fn keep_revision(
        &mut self,
        group: Uuid,
        next_spec: &GroupSpec,
        next_settings: &GroupSettings,
        until_ms: u64,
    ) {
        let Some(current) = self.groups.get(&group) else { return };
        let settings = self.settings.get(&group).map(unpaused).unwrap_or_default();
        if current.spec == *next_spec && settings == unpaused(next_settings) {
            return;
        }
        let past = PastRevision { group, revision: current.revision, until_ms, spec: current.spec.clone(), settings };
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
    use crate::command::{Change, ModelCommand};
    use crate::fixture::{Fixture, pipeline};
    use crate::spec::PipelineSpec;

    #[test]
    fn revisions_and_audit_records_are_bounded() {
        let mut state = Fixture::with_workers(1).state;
        let id = Uuid::from_u128(7);
        let mut deploy = |source: String| {
            let pipelines = vec![PipelineSpec { source: source.into(), ..pipeline("p") }];
            let spec = GroupSpec { name: "g".into(), pipelines, routes: Vec::new() };
            let change = Change::Deploy { id, spec, replace: true, facts: Default::default() };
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
