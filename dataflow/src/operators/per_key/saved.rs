//! The operators and clocks of keys as they are written down.
//!
//! Every peer knows all clocks. A whole state has them in its common part; as changes they lie in the bins of their keys, each written
//! by the peer that has the bin, and are read by all.

use super::clocks::{KeyClock, SavedSourceTime};
use super::{KeyOperator, PerKey};
use crate::operators::{OperatorContext, build_operator};
use crate::snapshot::{EntryId, OperatorState, SnapshotError, SnapshotReader, SnapshotWriter, StateParts};
use serde::{Deserialize, Serialize};

/// Added to the version of the operators that lie in a whole state.
pub const WHOLE: u32 = 1 << 16;
/// The same for a state that is put together from changes.
pub const OF_CHANGES: u32 = 2 << 16;

/// The operator of a key: its hash, the watermark that it was told last, and the parts of its state if it holds something.
type SavedKeyOperator = (u64, i64, Option<StateParts>);

/// An entry among changes.
#[derive(Serialize, Deserialize)]
enum ChangedEntry {
    Operator(SavedKeyOperator),
    /// Source and hash of the key.
    Clock(u32, u64, KeyClock),
}

/// The version of the operators in a state of this one.
pub fn version_of_operators(version: u32) -> Option<u32> {
    matches!(version & !0xffff, WHOLE | OF_CHANGES).then_some(version & 0xffff)
}

/// Names what is written of a key's operator.
pub fn id(key: u64) -> EntryId {
    EntryId { hash: key, check: key }
}

impl KeyOperator {
    /// `state`: one writer for all of them.
    fn saved(&mut self, key: u64, state: &mut SnapshotWriter, context: &OperatorContext) -> SavedKeyOperator {
        let parts = self.operator.as_mut().map(|operator| {
            operator.snapshot(state, context);
            state.take_parts()
        });
        (key, self.watermark, parts)
    }
}

impl PerKey {
    pub(super) fn save(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&self.clocks.saved());
        let mut state = SnapshotWriter::new(self.version.unwrap_or_default());
        for (key, of_key) in &mut self.held {
            into.keyed(*key, &of_key.saved(*key, &mut state, context));
        }
    }

    pub(super) fn save_changes(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        let (sources, clocks) = self.clocks.take_changed(into);
        into.common(&sources);
        for (id, (source, key, clock)) in clocks {
            if into.has_bin_of(key) {
                into.entry(id, &ChangedEntry::Clock(source, key, clock));
            }
        }
        let mut state = SnapshotWriter::new(self.version.unwrap_or_default());
        for place in self.changed.take(self.held.len(), |place| place < self.held.len(), None, into) {
            let Some((key, of_key)) = self.held.get_index_mut(place) else { continue };
            into.entry(id(*key), &ChangedEntry::Operator(of_key.saved(*key, &mut state, context)));
        }
    }

    pub(super) fn take_over(
        &mut self,
        from: &SnapshotReader<'_>,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let mut sources: Vec<SavedSourceTime> = from.common()?;
        let version = version_of_operators(from.version()).ok_or(SnapshotError::Damaged)?;
        let template =
            OperatorState { version, accumulators: from.accumulators().map(Vec::from), ..Default::default() };
        match from.version() & !0xffff {
            WHOLE => from.each(|saved| self.restore_key(saved, &template, context)),
            _ => from.each_of_all(|entry: ChangedEntry, is_own| match entry {
                ChangedEntry::Operator(saved) if is_own => self.restore_key(saved, &template, context),
                ChangedEntry::Operator(_) => Ok(()),
                ChangedEntry::Clock(source, key, clock) => {
                    let (.., keys) = sources.get_mut(source as usize).ok_or(SnapshotError::Damaged)?;
                    keys.push((key, clock));
                    Ok(())
                }
            }),
        }?;
        let were = context.shared.start.sources.as_ref().map(|were| were.as_slice());
        let is_same = |(source, was): (u32, &Option<u32>)| *was == Some(source);
        // The numbers of sources are in what names the clocks.
        let goes_on = were.is_none_or(|were| (0..).zip(were).all(is_same));
        let since = from.goes_on_since().filter(|_| goes_on);
        self.clocks.restore(&sources, were, since);
        self.changed.go_on_since(since);
        Ok(())
    }

    fn restore_key(
        &mut self,
        (key, watermark, parts): SavedKeyOperator,
        template: &OperatorState,
        context: &OperatorContext,
    ) -> Result<(), SnapshotError> {
        let mut operator = None;
        if let Some(parts) = parts {
            let mut state = template.clone();
            for (bin, bytes) in parts {
                state.add_part(bin, bytes)?;
            }
            let mut fresh = build_operator(context).map_err(SnapshotError::Misfit)?;
            fresh.restore(&SnapshotReader::new(&state, 0, 1), context)?;
            operator = Some(fresh);
        }
        self.held.insert(key, KeyOperator { operator, watermark, alarm: None });
        Ok(())
    }
}
