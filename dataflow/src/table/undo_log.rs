//! What a table was like a few records ago. It takes whole chunks, and may be some of them ahead of a lookup, which has to see it
//! as it was behind its own record: else results would depend on where chunks are cut.

use super::interner::NONE;
use super::versions::{DELETED, Version, Versions};
use foldhash::fast::FixedState;
use std::collections::HashMap;

/// A chunk, and a record in it.
pub type RecordStamp = (u64, u32);

/// How a change of one version is taken back.
#[derive(Clone, Copy, Debug)]
pub struct Undo {
    /// What has caused the change.
    pub stamp: RecordStamp,
    /// The version before it; its row is [`NONE`] if there was none at this time.
    pub old: Version,
    /// The newest version of the slot before it.
    pub newest: Option<Version>,
}

/// By slot, the oldest first.
#[derive(Default)]
pub struct UndoLog(HashMap<u32, Vec<Undo>, FixedState>);

impl UndoLog {
    /// Has nothing changed that a lookup must not see?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A version has changed.
    pub fn push(&mut self, slot: u32, undo: Undo) {
        self.0.entry(slot).or_default().push(undo);
    }

    /// Nobody asks for this chunk or earlier ones any more. `gone` is told the slots and rows of the versions that these replaced.
    pub fn forget(&mut self, chunk: u64, mut gone: impl FnMut(u32, u32)) {
        self.0.retain(|slot, undos| {
            let over = undos.partition_point(|undo| undo.stamp.0 <= chunk);
            undos.drain(..over).for_each(|undo| gone(*slot, undo.old.row));
            !undos.is_empty()
        });
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    /// The version for an event of this time behind a record: the last one that is not later, else the first row.
    pub fn version(&self, versions: &Versions, slot: u32, stamp: RecordStamp, time: i64) -> Option<Version> {
        let undos = self.0.get(&slot).map_or(&[][..], Vec::as_slice);
        let undos = &undos[undos.partition_point(|undo| undo.stamp <= stamp)..];
        let newest = undos.first().map_or_else(|| versions.newest(slot), |undo| undo.newest)?;
        if newest.time <= time {
            return Some(newest);
        }
        // Of several with one time the first counts: what the earliest change has replaced.
        let olds = || undos.iter().map(|undo| undo.old);
        let last = |upper: i64| {
            let candidates = olds().filter(|old| old.time <= upper).chain(versions.at_or_before(slot, upper));
            candidates.min_by_key(|version| std::cmp::Reverse(version.time))
        };
        let first = |lower: i64| {
            olds()
                .filter(|old| old.time >= lower)
                .chain(versions.at_or_after(slot, lower))
                .min_by_key(|version| version.time)
        };
        let search = |mut bound: i64, step: i64, nearest: &dyn Fn(i64) -> Option<Version>, skipped: u32| loop {
            match nearest(bound)? {
                version if version.row == NONE || version.row == skipped => bound = version.time.checked_add(step)?,
                version => return Some(version),
            }
        };
        search(time, -1, &last, NONE).or_else(|| search(time, 1, &first, DELETED))
    }
}
