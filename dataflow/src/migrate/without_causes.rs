//! Version 4, whose runs and waiting records have no causes.

use super::StateMigration;
use crate::batch::{RecordCause, Released, RowTag};
use crate::operators::sequence::absences::LatestAbsences;
use crate::operators::sequence::assignments::SavedAssignment;
use crate::operators::sequence::forecast::ForecastModel;
use crate::operators::sequence::matches::ReportedMatch;
use crate::operators::sequence::overlaps::SavedOverlaps;
use crate::operators::sequence::saved::{
    FollowerCaptures, SavedCapture, SavedEntry, SavedFollower, SavedPartition, SavedRecord, SavedRun,
};
use crate::operators::sequence::trends::KeyTrends;
use crate::operators::watermark::waiting_records::RecordPlace;
use crate::operators::window::rows::WindowRecord;
use crate::state::arrival::Arrival;
use crate::state::expiring_keys::SavedExpiringKey;
use rarog_plan::plan::Op;
use rarog_plan::value::Value;
use serde::Deserialize;
use std::sync::Arc;

#[derive(Deserialize)]
enum EntryOfV4 {
    Partition(PartitionOfV4),
    Waiting(RecordOfV4),
    Batch(Vec<RecordOfV4>),
    Absences(SavedExpiringKey<LatestAbsences>),
    Trends(SavedExpiringKey<KeyTrends>),
    Context(SavedExpiringKey<Vec<u64>>),
    Model(Box<ForecastModel>),
}

#[derive(Deserialize)]
struct PartitionOfV4 {
    key: Arc<[Value]>,
    runs: Vec<(RunOfV4, Vec<FollowerOfV4>)>,
    reported: Vec<ReportedMatch>,
    overlaps: Vec<SavedOverlaps>,
    assignments: Vec<SavedAssignment>,
    reserves: Vec<(u32, Vec<u64>)>,
}

type RunOfV4 = (u64, Arrival, i64, i64, u64, u32, Option<Arc<[Value]>>, Vec<Vec<SavedCapture>>);
type FollowerOfV4 = (u64, Arrival, i64, u32, Vec<FollowerCaptures>);
type RecordOfV4 = (u32, u64, u64, RowTag, u32, bool, i64, Arc<str>, Vec<Value>, Option<Value>, Option<Released>);

pub fn migration(op: &Op, common: &[u8]) -> StateMigration<'static> {
    let common = common.to_vec();
    match op {
        Op::Sequence(_) => StateMigration::new(common, |old| Ok(entry(old))),
        Op::Reorder { .. } => StateMigration::new(common, |old: (WindowRecord, Option<Released>, RecordPlace)| {
            Ok((old, None::<RecordCause>))
        }),
        Op::Lookup(_) => {
            StateMigration::new(common, |old: (WindowRecord, Option<Released>)| Ok((old, None::<RecordCause>)))
        }
        _ => StateMigration::of_common(common),
    }
}

fn entry(old: EntryOfV4) -> SavedEntry {
    match old {
        EntryOfV4::Partition(PartitionOfV4 { key, runs, reported, overlaps, assignments, reserves }) => {
            let runs = runs
                .into_iter()
                .map(|(leader, followers)| (run(leader), followers.into_iter().map(follower).collect()));
            SavedEntry::Partition(SavedPartition {
                key,
                runs: runs.collect(),
                reported,
                overlaps,
                assignments,
                reserves,
            })
        }
        EntryOfV4::Waiting(old) => SavedEntry::Waiting(record(old)),
        EntryOfV4::Batch(records) => SavedEntry::Batch(records.into_iter().map(record).collect()),
        EntryOfV4::Absences(key) => SavedEntry::Absences(key),
        EntryOfV4::Trends(key) => SavedEntry::Trends(key),
        EntryOfV4::Context(key) => SavedEntry::Context(key),
        EntryOfV4::Model(model) => SavedEntry::Model(model),
    }
}

fn run((creation, began, start, last, filled, state, key, captured): RunOfV4) -> SavedRun {
    SavedRun { creation, began, cause: 0, start, last, filled, state, key, captured }
}

fn follower((creation, began, start, state, captured): FollowerOfV4) -> SavedFollower {
    SavedFollower { creation, began, cause: 0, start, state, captured }
}

fn record(old: RecordOfV4) -> SavedRecord {
    let (port, seq, pos, tag, place, has_waited, time, event, values, whole, released) = old;
    let (cause, mask, lacking) = Default::default();
    SavedRecord { port, seq, pos, tag, place, has_waited, time, event, values, whole, released, cause, mask, lacking }
}
