//! Alarms. Version 1 has the gap after a history, and no clock for shelvings. Later ones store that clock after the key.
//! Up to version 2, the primary stores all keys.

use super::{StateMigration, bytes, whole};
use crate::operators::aggregate::accumulator::Rank;
use crate::operators::alarm::commands::KeyCommand;
use crate::operators::alarm::state::{RaisedAlarm, ShelvingClock};
use crate::operators::window::rows::{WindowColumns, WindowRecord};
use crate::state::arrival::Arrival;
use crate::state::gaps::Gap;
use crate::state::key::SavedKey;
use crate::state::snapshot::SnapshotError;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The rank of a record for which `when:` was null.
const UNDECIDED: Rank = (1, 0, 0);

/// The columns, the last event time, and the end of the history.
type CommonOf050 = (WindowColumns, i64, Option<i64>);

#[derive(Deserialize)]
struct AlarmOf050 {
    key: SavedKey,
    now: i64,
    last_record: Option<i64>,
    true_since: Option<i64>,
    raised: Option<RaisedAlarm>,
    /// Since and until when.
    shelving: Option<(i64, i64)>,
    by: Option<Arc<str>>,
    latest: Option<WindowRecord>,
    waiting: Vec<KeyCommand>,
    began: Arrival,
    emitted: (i64, u32),
}

pub fn migration(version: u32, common: &[u8]) -> Result<StateMigration<'static>, SnapshotError> {
    if version == 1 {
        let (common, _): (CommonOf050, Option<Gap>) = whole(common)?;
        return Ok(StateMigration::new(bytes(&common), |alarm| Ok(entry(alarm, ShelvingClock::Event))));
    }
    Ok(StateMigration::new(common.to_vec(), |(alarm, clock)| Ok(entry(alarm, clock))))
}

/// Returns what serializes like a key and its `AlarmSlot`.
fn entry(mut old: AlarmOf050, clock: ShelvingClock) -> impl Serialize {
    let is_decided = old.latest.as_mut().is_some_and(|latest| std::mem::take(&mut latest.rank) != UNDECIDED);
    let shelving = old.shelving.map(|(since, until)| (since, until, clock));
    let alarm = (old.now, old.last_record, old.true_since, old.raised, shelving, old.by);
    (old.key, (alarm, old.latest, old.waiting, old.began, old.emitted, is_decided))
}
