//! Count windows: each n records of a key in order of arrival, or the last n every k.
//!
//! If accumulators merge in constant time, an overlapping window costs a few merges regardless of its number of panes.
//! Panes are grouped into window-sized blocks, and a window is a suffix of one block plus a prefix of the next, as in
//! [`super::sliding`].

use super::input::EvaluatedRows;
use super::rows::{ColumnAlignment, ReleasedRows, ReleasedTies, WindowRecord, held_columns};
use super::sliding_sets::SlidingSets;
use crate::batch::result_rank::{ResultRank, is_fired};
use crate::batch::{Chunk, Released, Rows};
use crate::clock::Progress;
use crate::interface::{KeyEvaluator, Operator, OperatorContext};
use crate::observe::gauge::StateFootprint;
use crate::operators::aggregate::accumulator::SavedAccumulator;
use crate::operators::aggregate::{AccumulatorSet, AggregateCalls, AggregateResults, GroupResult, Groups};
use crate::operators::keyed::cold_keys::{ColdKeys, SpillingMethods, SpillingOperator};
use crate::order::slice::Cut;
use crate::state::heap_size::{HeapSize, heap_size};
use crate::state::key::{KeyEntry, KeyTable, SavedKey};
use crate::state::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use rarog_plan::plan::{Aggregate, Key};
use rarog_plan::value::Value;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

/// Up to this many panes, merging them directly is just as cheap.
const DIRECT_MERGE_PANES: u64 = 4;

/// A run of consecutive records of a key, as long as the greatest common divisor of size and slide.
struct CountPane {
    count: u64,
    /// The key's representation in the pane's first record.
    key: Arc<[Value]>,
    min: i64,
    max: i64,
    /// One group in slot 0.
    groups: Option<Groups>,
    /// The aggregate from this pane to the end of its block, computed once a window starts in the block.
    suffix: Option<Box<PartialAggregate>>,
    records: Vec<WindowRecord>,
}

#[derive(Default)]
struct KeyPanes {
    panes: VecDeque<CountPane>,
    seen: u64,
    /// The prefix aggregate of the newest block, computed lazily.
    prefix: Option<Box<CountPrefix>>,
}

/// The prefix of a block.
struct CountPrefix {
    /// Number of the first pane; panes are counted from the first one of the key.
    block: u64,
    /// Panes before this one are in it.
    until: u64,
    part: PartialAggregate,
    /// The sets of the key's panes before `until`, including those of the previous block.
    sets: Option<SlidingSets>,
}

/// The merged aggregate of several panes.
struct PartialAggregate {
    min: i64,
    max: i64,
    groups: Groups,
}

heap_size!(CountPane { key, groups, suffix, records });
heap_size!(KeyPanes { panes, prefix });
heap_size!(CountPrefix { part, sets });
heap_size!(PartialAggregate { groups });

impl PartialAggregate {
    fn empty(calls: &AggregateCalls) -> PartialAggregate {
        PartialAggregate { min: i64::MAX, max: i64::MIN, groups: group(calls) }
    }

    fn add(&mut self, pane: &CountPane, skipped: AccumulatorSet) {
        (self.min, self.max) = (self.min.min(pane.min), self.max.max(pane.max));
        self.groups.merge_except(0, pane.groups(), 0, skipped);
    }

    fn reset(&mut self) {
        (self.min, self.max) = (i64::MAX, i64::MIN);
        self.groups.reset(0);
    }

    fn merge(&mut self, part: &PartialAggregate) {
        (self.min, self.max) = (self.min.min(part.min), self.max.max(part.max));
        self.groups.merge(0, &part.groups, 0);
    }
}

struct CountResults<'c> {
    /// With an aggregate, its results and room for merging panes.
    aggregate: Option<(AggregateResults, PartialAggregate)>,
    releases: ReleasedRows<'c>,
}

impl CountResults<'_> {
    fn weight(&self) -> usize {
        self.aggregate.as_ref().map_or(self.releases.len(), |(results, _)| results.weight())
    }
}

pub struct CountWindow {
    size: u64,
    slide: u64,
    pane: u64,
    keys: KeyEvaluator,
    calls: Option<AggregateCalls>,
    table: KeyTable,
    contents: Vec<KeyPanes>,
    cold: ColdKeys,
    /// Set while records with other columns are restored.
    realign: Option<ColumnAlignment>,
    instances: u64,
    /// The latest rank by key, position and end. The ranks of fired rows with different times say nothing about their
    /// order, but these rows can complete windows with the same end.
    fired_ranks: foldhash::HashMap<(u64, u64, i64), ResultRank>,
    ties: ReleasedTies,
    paused_input: Option<Box<EvaluatedRows>>,
}

impl CountWindow {
    /// `0 < slide <= size` records.
    pub fn new(
        size: u64,
        slide: u64,
        key: &[Key],
        aggregate: Option<&Aggregate>,
        context: &OperatorContext,
    ) -> CountWindow {
        let mut pane = size;
        let mut rest = slide;
        while rest != 0 {
            (pane, rest) = (rest, pane % rest);
        }
        CountWindow {
            size,
            slide,
            pane,
            keys: KeyEvaluator::new(key, context),
            calls: aggregate.map(|aggregate| AggregateCalls::new(aggregate, key.len(), context)),
            table: KeyTable::default(),
            contents: Vec::new(),
            cold: ColdKeys::new(context),
            realign: None,
            instances: 0,
            fired_ranks: Default::default(),
            ties: ReleasedTies::default(),
            paused_input: None,
        }
    }

    fn content(&mut self, columns: &crate::state::key::KeyColumns, row: usize) -> usize {
        let (slot, new) = self.table.slot(columns, row);
        if new && slot == self.contents.len() {
            self.contents.push(KeyPanes::default());
        }
        self.table.touch(slot);
        slot
    }

    /// Adds a row, and reports the window that it completes.
    fn add(&mut self, input: &EvaluatedRows, row: usize, chunk: &Chunk, results: &mut CountResults) {
        let EvaluatedRows { rows, columns, arguments, .. } = input;
        let pos = rows.pos[row];
        let time = rows.time[row];
        let slot = self.content(columns, row);
        let key = || columns.like(row, self.table.key(slot));
        let pane = self.contents[slot].pane(self.pane, time, key, self.calls.as_ref());
        match &mut pane.groups {
            Some(groups) => groups.add(0, arguments, row, (0, chunk.seq, pos)),
            None => pane.records.push(WindowRecord::of(rows, row, (time, chunk.seq, pos))),
        }
        if !self.full(slot) {
            return;
        }
        let mut rank_at = |end: i64| {
            let rank = ResultRank::of(rows, row);
            if !is_fired(pos) {
                return rank;
            }
            let latest = self.fired_ranks.entry((columns.hashes[row], pos, end)).or_insert(rank);
            *latest = rank.not_before(*latest);
            *latest
        };
        let content = &mut self.contents[slot];
        if let Some((calls, (results, merged))) = self.calls.as_ref().zip(results.aggregate.as_mut()) {
            content.merge_into(merged, calls, self.pane);
            let &mut PartialAggregate { min, max, ref groups } = merged;
            let key = content.panes.front().map_or(self.table.key(slot), |pane| &pane.key);
            let window = Some(Released::first(min, max));
            results.push(calls, pos, &GroupResult { key, groups, slot: 0, window, time: max, rank: rank_at(max) });
            if let Some(sets) = content.prefix.as_mut().and_then(|prefix| prefix.sets.as_mut()) {
                results.complete(calls, |function, state| sets.result(function, state));
            }
        } else {
            self.instances += 1;
            let (start, end) = content.bounds();
            let released = Released { instance: self.instances, ..Released::first(start, end) };
            results.releases.push(pos, rank_at(end), released, content.panes.iter().flat_map(|pane| &pane.records));
        }
        self.forget(slot);
    }

    /// Returns whether the last record completed a window.
    fn full(&self, slot: usize) -> bool {
        let seen = self.contents[slot].seen;
        seen >= self.size && (seen - self.size).is_multiple_of(self.slide)
    }

    /// Drops panes that no later window of the key will cover.
    fn forget(&mut self, slot: usize) {
        let content = &mut self.contents[slot];
        for _ in 0..self.slide / self.pane {
            let pane = content.panes.pop_front();
            if let Some((pane, sets)) = pane.zip(content.prefix.as_mut().and_then(|prefix| prefix.sets.as_mut())) {
                sets.remove(pane.groups(), 0);
            }
        }
        // The key has no state left, so its next record starts afresh.
        if content.panes.is_empty() {
            self.contents[slot] = KeyPanes::default();
            self.table.remove(slot);
        }
    }
}

impl KeyPanes {
    fn pane(
        &mut self,
        width: u64,
        time: i64,
        key: impl FnOnce() -> Arc<[Value]>,
        calls: Option<&AggregateCalls>,
    ) -> &mut CountPane {
        if self.panes.capacity() == 0 {
            // Many keys never get a second pane.
            self.panes.reserve_exact(1);
        }
        if self.panes.back().is_none_or(|pane| pane.count == width) {
            self.panes.push_back(CountPane {
                count: 0,
                key: key(),
                min: time,
                max: time,
                groups: calls.map(group),
                suffix: None,
                records: Vec::new(),
            });
        }
        self.seen += 1;
        let pane = self.panes.back_mut().expect("a pane was pushed if there was none");
        pane.count += 1;
        pane.min = pane.min.min(time);
        pane.max = pane.max.max(time);
        pane
    }

    fn bounds(&self) -> (i64, i64) {
        let min = self.panes.iter().map(|pane| pane.min).min().unwrap_or(0);
        (min, self.panes.iter().map(|pane| pane.max).max().unwrap_or(0))
    }

    /// Merges the panes, which must be full and form a window. Values that are in sets are left out.
    fn merge_into(&mut self, merged: &mut PartialAggregate, calls: &AggregateCalls, width: u64) {
        merged.reset();
        let panes = self.panes.len() as u64;
        if panes <= DIRECT_MERGE_PANES || !calls.merge_cheaply() {
            for pane in &self.panes {
                merged.add(pane, AccumulatorSet::default());
            }
            return;
        }
        let end = self.seen / width;
        let block = (end - panes).next_multiple_of(panes);
        let before = (block + panes - end) as usize;
        self.build_suffixes(calls, before);
        self.extend_prefix(calls, block, end);
        if let Some(rest) = self.panes.front().and_then(|pane| pane.suffix.as_ref()).filter(|_| before > 0) {
            merged.merge(rest);
        }
        if let Some(prefix) = &self.prefix {
            merged.merge(&prefix.part);
        }
    }

    /// Computes the suffix aggregates of the block that ends after `panes` panes, unless they exist already.
    fn build_suffixes(&mut self, calls: &AggregateCalls, panes: usize) {
        if panes == 0 || self.panes[0].suffix.is_some() {
            return;
        }
        for index in (0..panes).rev() {
            let mut rest = PartialAggregate::empty(calls);
            rest.add(&self.panes[index], calls.sliding());
            if let Some(next) = self.panes.get(index + 1).and_then(|pane| pane.suffix.as_ref()) {
                rest.merge(next);
            }
            self.panes[index].suffix = Some(Box::new(rest));
        }
    }

    /// Extends the prefix of a block up to `end`.
    fn extend_prefix(&mut self, calls: &AggregateCalls, block: u64, end: u64) {
        let first = end - self.panes.len() as u64;
        let prefix = self.prefix.get_or_insert_with(|| {
            let sets = (!calls.sliding().is_empty()).then(|| SlidingSets::new(calls));
            Box::new(CountPrefix { block, until: first, part: PartialAggregate::empty(calls), sets })
        });
        if std::mem::replace(&mut prefix.block, block) != block {
            prefix.part.reset();
        }
        for (number, pane) in (prefix.until..).zip(self.panes.range((prefix.until - first) as usize..)) {
            if number >= block {
                prefix.part.add(pane, calls.sliding());
            }
            if let Some(sets) = &mut prefix.sets {
                sets.add(pane.groups(), 0);
            }
        }
        prefix.until = end;
    }
}

fn group(calls: &AggregateCalls) -> Groups {
    let mut groups = calls.groups();
    groups.grow(1);
    groups
}

/// The serialized form of a pane.
#[derive(Serialize, Deserialize)]
struct SavedPane<'s> {
    count: u64,
    key: Arc<[Value]>,
    min: i64,
    max: i64,
    states: Option<Vec<SavedAccumulator<'s>>>,
    records: Cow<'s, [WindowRecord]>,
}

impl CountPane {
    fn groups(&self) -> &Groups {
        self.groups.as_ref().expect("a window with an aggregate keeps groups")
    }

    fn saved(&self) -> SavedPane<'_> {
        SavedPane {
            count: self.count,
            key: self.key.clone(),
            min: self.min,
            max: self.max,
            states: self.groups.as_ref().map(|groups| groups.saved(0)),
            records: Cow::Borrowed(&self.records),
        }
    }
}

impl CountWindow {
    fn restore_pane(&self, saved: SavedPane<'_>, from: &SnapshotReader<'_>) -> Result<CountPane, SnapshotError> {
        let SavedPane { count, key, min, max, states, records } = saved;
        let mut groups = self.calls.as_ref().map(group);
        if let (Some(groups), Some(states)) = (&mut groups, states) {
            groups.restore(0, states, from)?;
        }
        let mut records = records.into_owned();
        if let Some(realign) = &self.realign {
            records = records.into_iter().map(|held| realign.align(held)).collect();
        }
        Ok(CountPane { count, key, min, max, groups, suffix: None, records })
    }

    /// Adds rows until it pauses, and returns the results.
    fn add_rows(&mut self, evaluated: EvaluatedRows, chunk: &Chunk, context: &OperatorContext) -> Option<Rows> {
        let rows = &evaluated.rows;
        let start = (rows.pos[evaluated.next], rows.time[evaluated.next]);
        self.fired_ranks.retain(|(_, pos, end), _| (*pos, *end) >= start);
        let aggregate = self.calls.as_ref().map(|calls| (AggregateResults::new(calls), PartialAggregate::empty(calls)));
        let mut results = CountResults { aggregate, releases: ReleasedRows::new(context) };
        results.releases.ties = self.ties;
        let mut next = evaluated.next;
        while next < rows.len() && !context.should_pause(results.weight()) {
            self.add(&evaluated, next, chunk, &mut results);
            next += 1;
        }
        if next < rows.len() {
            context.pause(Cut::before(rows, next).of_firings());
            self.paused_input = evaluated.paused_at(next);
        }
        self.ties = results.releases.ties;
        let rows = match (&mut self.calls, results.aggregate) {
            (Some(calls), Some((results, _))) => results.rows(calls, chunk, context),
            _ => results.releases.rows(),
        };
        // A window's result time can be later than that of windows completed after it.
        rows.map(Rows::sorted)
    }
}

impl SpillingOperator for CountWindow {
    type Entry = KeyEntry;

    fn cold(&mut self) -> &mut ColdKeys {
        &mut self.cold
    }

    fn table(&mut self) -> &mut KeyTable {
        &mut self.table
    }

    fn state_bytes(&self, slot: usize) -> usize {
        size_of::<KeyPanes>() + self.contents[slot].heap_bytes()
    }

    fn saved(&self, slot: usize) -> impl Serialize {
        let content = &self.contents[slot];
        (self.table.saved(slot), content.seen, content.panes.iter().map(CountPane::saved).collect::<Vec<_>>())
    }

    fn admit(&mut self, bytes: &mut &[u8], from: &SnapshotReader<'_>) -> Result<Option<usize>, SnapshotError> {
        let (key, seen, saved): (SavedKey, u64, Vec<SavedPane<'_>>) = snapshot::take(bytes)?;
        let mut panes = VecDeque::with_capacity(saved.len());
        for pane in saved {
            panes.push_back(self.restore_pane(pane, from)?);
        }
        let slot = self.table.restore(key);
        self.contents.resize_with(self.table.slots(), KeyPanes::default);
        self.contents[slot] = KeyPanes { panes, seen, prefix: None };
        Ok(Some(slot))
    }

    fn release(&mut self, slot: usize) {
        self.contents[slot] = KeyPanes::default();
    }
}

impl Operator for CountWindow {
    fn has_state(&self) -> bool {
        true
    }

    fn snapshot(&mut self, into: &mut SnapshotWriter, context: &OperatorContext) {
        into.common(&held_columns(context.input_layout(0)));
        self.snapshot_keys(into, context);
    }

    fn restore(&mut self, from: &SnapshotReader<'_>, context: &OperatorContext) -> Result<(), SnapshotError> {
        let columns = from.common()?;
        let layout = context.input_layout(0);
        let is_edited = self.calls.is_none() && (columns != held_columns(layout) || from.changes_entries());
        self.realign = is_edited.then(|| ColumnAlignment::new(&columns, layout, from));
        let restored = self.restore_keys(from, is_edited, context);
        self.realign = None;
        restored
    }

    fn takes_changes(&self) -> bool {
        !self.cold.is_stored()
    }

    fn footprint(&mut self) -> StateFootprint {
        self.key_footprint()
    }

    fn apply(
        &mut self,
        chunk: &Arc<Chunk>,
        _: &Progress,
        mut ports: Vec<Option<Rows>>,
        context: &OperatorContext,
    ) -> Option<Rows> {
        if !context.is_continued() {
            self.fired_ranks = Default::default();
            self.ties = ReleasedTies::default();
        }
        let evaluated = self.paused_input.take().map(|paused| *paused).or_else(|| {
            let rows = ports.pop().flatten()?;
            let evaluated = EvaluatedRows::new(rows, &mut self.keys, self.calls.as_mut(), chunk, context);
            self.load_keys(&evaluated.rows, &evaluated.columns, context);
            Some(evaluated)
        });
        let records = evaluated.as_ref().map_or(0, |evaluated| evaluated.rows.len());
        let results = evaluated.and_then(|evaluated| self.add_rows(evaluated, chunk, context));
        if self.paused_input.is_none() {
            self.limit_memory(records, None, context);
            if let Some(moved) = self.table.compact(records) {
                moved.keep(&mut self.contents);
            }
        }
        context.limit_keys(self.key_count(), ".window of a number of records", "use a key with fewer distinct values");
        results
    }

    fn open(&self) -> u64 {
        (self.table.len() + self.cold.len()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_record_key_is_small() {
        let mut key = KeyPanes::default();
        key.pane(10, 0, || Vec::new().into(), None);
        assert_eq!(key.panes.capacity(), 1);
        assert!(size_of::<KeyPanes>() + size_of::<CountPane>() <= 160);
    }
}
