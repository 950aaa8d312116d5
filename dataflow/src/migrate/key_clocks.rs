//! Up to version 6, the clocks of keys were apart from their operators, and followed the time of a fleet.
//!
//! A key's time is taken from its watermark. Its silence counts from the upgrade, as after an outage.

use super::per_key::{KeyPastOfV6, PerKeyEntryOfV6};
use super::{StateMigration, bytes};
use crate::clock::keys::{FileTime, Listening};
use crate::interface::OperatorContext;
use crate::operators::watermark::per_key::key::{ClockedState, KeyDeadlines, KeyPast};
use crate::operators::watermark::per_key::saved::{PerKeyEntry, SavedOperatorTime};
use crate::state::snapshot::{self, SnapshotError};
use crate::state::time::NEVER;
use serde::de::DeserializeOwned;

/// `convert` brings an entry to version 6.
pub fn migration<'c, Old: DeserializeOwned>(
    context: &'c OperatorContext,
    convert: impl Fn(Old) -> Result<PerKeyEntryOfV6, SnapshotError> + 'c,
) -> StateMigration<'c> {
    let out_of_order = context.plan().key_clock(context.node).map_or(0, |(_, operator)| operator.out_of_order);
    let delay = out_of_order.saturating_add(context.producers.lag);
    let state = move |watermark: i64, past: Option<KeyPastOfV6>| ClockedState {
        past: past.map(|(start, epoch, gaps)| Box::new(KeyPast { start, epoch, gaps, ..KeyPast::default() })),
        ..ClockedState::at_time(if watermark == NEVER { NEVER } else { watermark.saturating_add(delay) }, watermark)
    };
    let conversion = move |entry: &mut &[u8], into: &mut Vec<u8>| {
        let entry = match convert(snapshot::take(entry)?)? {
            PerKeyEntryOfV6::Operator((hash, watermark, parts), past) => {
                PerKeyEntry::Resident(hash, state(watermark, past), parts)
            }
            PerKeyEntryOfV6::Spilled(hash, watermark, facts, past) => {
                let deadlines = KeyDeadlines { due: facts.due, silence: facts.due.saturating_sub(1) };
                PerKeyEntry::Spilled(hash, state(watermark, past), facts, deadlines)
            }
            PerKeyEntryOfV6::State(hash, parts) => PerKeyEntry::Operator(hash, parts),
            PerKeyEntryOfV6::Clock(_) => return Ok(()),
        };
        snapshot::write(into, &entry);
        Ok(())
    };
    let common =
        SavedOperatorTime { listening: Listening::new(0), file: FileTime::of_several_clocks(), columns: Vec::new() };
    StateMigration { common: bytes(&common), entries: Some(Box::new(conversion)) }
}
