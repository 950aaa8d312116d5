//! Sequences. All three versions have the same entries: a partition in the first of four forms that fits, and records with
//! several facts in their position.

use super::{StateMigration, bytes, tail};
use crate::batch::{Origin, Released, RowTag};
use crate::interface::OperatorContext;
use crate::operators::sequence::absences::LatestAbsences;
use crate::operators::sequence::assignments::SavedAssignment;
use crate::operators::sequence::forecast::ForecastModel;
use crate::operators::sequence::matches::ReportedMatch;
use crate::operators::sequence::overlaps::SavedOverlaps;
use crate::operators::sequence::saved::{
    FollowerCaptures, SavedCapture, SavedColumns, SavedEntry, SavedFollower, SavedPartition, SavedRecord, SavedRun,
    SavedSequence,
};
use crate::operators::sequence::trends::KeyTrends;
use crate::state::arrival::Arrival;
use crate::state::expiring_keys::SavedExpiringKey;
use crate::state::snapshot::{self, SnapshotError};
use rarog_plan::value::Value;
use serde::Deserialize;
use std::sync::Arc;

/// From this bit on, a position has a byte with the record's origin. Before 0.5.0 it is 0.
const ORIGIN_SHIFT: u32 = 56;
const NUMBER_SHIFT: u32 = 64;
const HAS_WAITED: u128 = 1 << 96;
/// From this bit on, a position has the record's place plus one. Before 0.4.0 it is 0.
const PLACE_SHIFT: u32 = 97;

#[derive(Deserialize)]
enum EntryOf050 {
    Partition(Arc<[Value]>, Vec<RunOf050>, Vec<ReportedMatch>),
    Waiting(RecordOf050),
    Following(PartitionOf050),
    Batch(Vec<RecordOf050>),
    Absences(SavedExpiringKey<LatestAbsences>),
    Trends(SavedExpiringKey<KeyTrends>),
    Context(SavedExpiringKey<Vec<u64>>),
    Model(Box<ForecastModel>),
    Overlapping(PartitionOf050, Vec<OverlapsOf050>),
    Undecided(PartitionOf050, Vec<OverlapsOf050>, Vec<AssignmentOf050>, Vec<(u32, Vec<u64>)>),
}

#[derive(Deserialize)]
struct PartitionOf050 {
    key: Arc<[Value]>,
    runs: Vec<(RunOf050, Vec<FollowerOf050>)>,
    reported: Vec<ReportedMatch>,
}

#[derive(Deserialize)]
struct RunOf050 {
    creation: u64,
    began: Arrival,
    start: i64,
    last: i64,
    filled: u64,
    state: u32,
    key: Option<Arc<[Value]>>,
    captured: Vec<Vec<CaptureOf050>>,
}

#[derive(Deserialize)]
struct FollowerOf050 {
    creation: u64,
    began: Arrival,
    start: i64,
    state: u32,
    captured: Vec<FollowerCapturesOf050>,
}

#[derive(Deserialize)]
enum FollowerCapturesOf050 {
    Own(Vec<CaptureOf050>),
    Behind(u32),
}

#[derive(Deserialize)]
struct OverlapsOf050 {
    slot: u32,
    records: Vec<(u32, CaptureOf050)>,
    chains: Vec<Option<(u32, u32)>>,
}

#[derive(Deserialize)]
struct AssignmentOf050 {
    run: u32,
    last: i64,
    records: Vec<Option<CaptureOf050>>,
    excluded_prefixes: Vec<bool>,
}

#[derive(Deserialize)]
struct CaptureOf050 {
    event: u64,
    time: i64,
    /// One per column of the slot. An additional value marks an excluded prefix.
    values: Vec<Value>,
    whole: Value,
}

#[derive(Deserialize)]
struct RecordOf050 {
    port: u32,
    seq: u64,
    pos: u128,
    time: i64,
    event: Arc<str>,
    values: Vec<Value>,
    whole: Option<Value>,
    released: Option<Released>,
}

/// The common part has the time of a lost history only if there is one.
pub fn migration<'c>(mut common: &[u8], context: &'c OperatorContext) -> Result<StateMigration<'c>, SnapshotError> {
    let columns: SavedColumns = snapshot::take(&mut common)?;
    let converter = SequenceConverter { widths: columns.1.iter().map(Vec::len).collect(), context };
    let common = bytes(&SavedSequence { columns, history_lost: tail(common)? });
    Ok(StateMigration::new(common, move |entry| converter.entry(entry)))
}

struct SequenceConverter<'c> {
    /// The number of stored columns of each slot.
    widths: Vec<usize>,
    context: &'c OperatorContext,
}

impl SequenceConverter<'_> {
    fn entry(&self, entry: EntryOf050) -> Result<SavedEntry, SnapshotError> {
        Ok(match entry {
            EntryOf050::Partition(key, runs, reported) => {
                let runs = runs.into_iter().map(|run| (run, Vec::new())).collect();
                SavedEntry::Partition(self.partition(PartitionOf050 { key, runs, reported }, Vec::new()))
            }
            EntryOf050::Following(partition) => SavedEntry::Partition(self.partition(partition, Vec::new())),
            EntryOf050::Overlapping(partition, overlaps) => SavedEntry::Partition(self.partition(partition, overlaps)),
            EntryOf050::Undecided(partition, overlaps, assignments, reserves) => {
                let assignments = assignments.into_iter().map(assignment).collect();
                SavedEntry::Partition(SavedPartition { assignments, reserves, ..self.partition(partition, overlaps) })
            }
            EntryOf050::Waiting(record) => SavedEntry::Waiting(self.record(record)?),
            EntryOf050::Batch(records) => {
                SavedEntry::Batch(records.into_iter().map(|record| self.record(record)).collect::<Result<_, _>>()?)
            }
            EntryOf050::Absences(key) => SavedEntry::Absences(key),
            EntryOf050::Trends(key) => SavedEntry::Trends(key),
            EntryOf050::Context(key) => SavedEntry::Context(key),
            EntryOf050::Model(model) => SavedEntry::Model(model),
        })
    }

    fn partition(&self, partition: PartitionOf050, overlaps: Vec<OverlapsOf050>) -> SavedPartition {
        let PartitionOf050 { key, runs, reported } = partition;
        let runs = runs.into_iter().map(|(leader, followers)| {
            (self.run(leader), followers.into_iter().map(|follower| self.follower(follower)).collect())
        });
        let overlaps = overlaps.into_iter().map(|overlaps| self.overlaps(overlaps)).collect();
        SavedPartition { key, runs: runs.collect(), reported, overlaps, assignments: Vec::new(), reserves: Vec::new() }
    }

    fn run(&self, run: RunOf050) -> SavedRun {
        let RunOf050 { creation, began, start, last, filled, state, key, captured } = run;
        let captured = captured.into_iter().enumerate().map(|(slot, records)| self.captures(slot, records)).collect();
        SavedRun { creation, began, cause: 0, start, last, filled, state, key, captured }
    }

    fn follower(&self, follower: FollowerOf050) -> SavedFollower {
        let FollowerOf050 { creation, began, start, state, captured } = follower;
        let captured = captured.into_iter().enumerate().map(|(slot, captured)| match captured {
            FollowerCapturesOf050::Own(records) => FollowerCaptures::Own(self.captures(slot, records)),
            FollowerCapturesOf050::Behind(count) => FollowerCaptures::Behind(count),
        });
        SavedFollower { creation, began, cause: 0, start, state, captured: captured.collect() }
    }

    fn overlaps(&self, overlaps: OverlapsOf050) -> SavedOverlaps {
        let OverlapsOf050 { slot, records, chains } = overlaps;
        let records = records.into_iter().map(|(previous, record)| (previous, self.capture(slot as usize, record)));
        SavedOverlaps { slot, records: records.collect(), chains }
    }

    fn captures(&self, slot: usize, records: Vec<CaptureOf050>) -> Vec<SavedCapture> {
        records.into_iter().map(|record| self.capture(slot, record)).collect()
    }

    fn capture(&self, slot: usize, capture: CaptureOf050) -> SavedCapture {
        let CaptureOf050 { event, time, mut values, whole } = capture;
        let width = self.widths.get(slot).copied().unwrap_or(0);
        let is_excluded = values.len() > width;
        values.truncate(width);
        SavedCapture { event, time, values, whole, is_excluded }
    }

    fn record(&self, record: RecordOf050) -> Result<SavedRecord, SnapshotError> {
        let RecordOf050 { port, seq, pos, time, event, values, whole, released } = record;
        if port as usize >= self.context.node().inputs.len() {
            return Err(SnapshotError::Damaged);
        }
        let origin = Origin::from_stored((pos >> ORIGIN_SHIFT) as u8);
        let tag = RowTag { number: (pos >> NUMBER_SHIFT) as u32, origin };
        let tag = RowTag { origin: super::origin(tag, self.context), ..tag };
        let place = match (pos >> PLACE_SHIFT) as u32 {
            0 => self.context.arrival_order().assumed_place(port as usize),
            stored => stored - 1,
        };
        let has_waited = pos & HAS_WAITED != 0;
        let pos = pos as u64 % (1 << ORIGIN_SHIFT);
        let (cause, mask, lacking) = Default::default();
        Ok(SavedRecord {
            port,
            seq,
            pos,
            tag,
            place,
            has_waited,
            time,
            event,
            values,
            whole,
            released,
            cause,
            mask,
            lacking,
        })
    }
}

fn assignment(assignment: AssignmentOf050) -> SavedAssignment {
    let AssignmentOf050 { run, last, records, excluded_prefixes } = assignment;
    // The members of an AND are not Kleene steps, so they have no prefixes.
    let member =
        |CaptureOf050 { event, time, values, whole }| SavedCapture { event, time, values, whole, is_excluded: false };
    let records = records.into_iter().map(|record| record.map(member)).collect();
    SavedAssignment { run, last, records, excluded_prefixes }
}
