//! Compares and merges the input positions of keyed replicas.
//!
//! Invariant: replicas count as having read up to the same message only if their checkpoints show that.

use crate::checkpoint::{Checkpoint, CheckpointError, InputPosition, LivePosition};
use std::collections::BTreeMap;

/// The packet id and the content hash by which a checkpoint lists a message of an MQTT session.
type SeenMessage = [u8; 10];
const PACKET_ID_BYTES: usize = 2;

/// Where a replica has stopped, compared with the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadDistance {
    Same,
    Before(u64),
    After(u64),
    Unknown,
}

pub(super) fn live_position(copy: &Checkpoint) -> Result<&LivePosition, CheckpointError> {
    match &copy.manifest.input {
        InputPosition::Live(position) => Ok(position),
        InputPosition::File(_) => Err(CheckpointError::NotLive),
    }
}

/// Describes what it means for each replica to continue where the first has stopped. `None` if nothing is lost or repeated.
pub(super) fn gap(copies: &BTreeMap<u16, Checkpoint>, replicas: u16) -> Result<Option<String>, CheckpointError> {
    let Some((number, first)) = copies.first_key_value() else { return Ok(None) };
    let mut gaps = Vec::new();
    for replica in (0..replicas).filter(|replica| replica != number) {
        let Some(copy) = copies.get(&replica) else {
            gaps.push(format!("replica {replica} has no checkpoint, so its keys have no state"));
            continue;
        };
        let mut distances = distances(first, copy)?;
        distances.retain(|distance| *distance != ReadDistance::Same);
        gaps.push(match distances[..] {
            [] => continue,
            [ReadDistance::Before(count)] => {
                format!("replica {replica} stopped {count} messages before replica {number}, so its keys may lack them")
            }
            [ReadDistance::After(count)] => format!(
                "replica {replica} stopped {count} messages after replica {number}, so its keys may count them twice"
            ),
            _ => format!(
                "replica {replica} did not stop at the same message as replica {number}, so its keys may lack messages or \
                 count them twice"
            ),
        });
    }
    Ok((!gaps.is_empty()).then(|| gaps.join("; ")))
}

/// Returns the distance in each MQTT session and each partition.
fn distances(first: &Checkpoint, other: &Checkpoint) -> Result<Vec<ReadDistance>, CheckpointError> {
    let own = live_position(first)?;
    let others = live_position(other)?;
    let offsets = |position: &LivePosition| -> BTreeMap<_, u64> {
        let all = position.partitions.iter().flat_map(|(name, of)| of.iter().map(move |partition| (name, partition)));
        all.map(|(name, partition)| ((name.clone(), partition.id.clone()), partition.offset)).collect()
    };
    let own_offsets = offsets(own);
    let other_offsets = offsets(others);
    if own.clients.len() != others.clients.len() || !own_offsets.keys().eq(other_offsets.keys()) {
        return Ok(vec![ReadDistance::Unknown]);
    }
    let sessions = first.attachments.iter().zip(&other.attachments).take(own.clients.len());
    let mut distances: Vec<_> =
        sessions.map(|(own, other)| in_session(own.as_chunks().0, other.as_chunks().0)).collect();
    for (own, other) in own_offsets.values().zip(other_offsets.values()) {
        distances.push(match own.abs_diff(*other) {
            0 => ReadDistance::Same,
            count if other < own => ReadDistance::Before(count),
            count => ReadDistance::After(count),
        });
    }
    Ok(distances)
}

fn in_session(first: &[SeenMessage], other: &[SeenMessage]) -> ReadDistance {
    if first.last() == other.last() {
        return ReadDistance::Same;
    }
    match (messages_after_last(other, first), messages_after_last(first, other)) {
        (Some(0), Some(0)) => ReadDistance::Same,
        (Some(count @ 1..), None) => ReadDistance::Before(count),
        (None, Some(count @ 1..)) => ReadDistance::After(count),
        _ => ReadDistance::Unknown,
    }
}

/// Counts the messages of `longer` after the last one of `session`. Sessions may number their packets differently, so that
/// message is found by its content. Returns `None` unless it occurs exactly once.
fn messages_after_last(session: &[SeenMessage], longer: &[SeenMessage]) -> Option<u64> {
    let content = &session.last()?[PACKET_ID_BYTES..];
    let mut found = (0..).zip(longer.iter().rev()).filter(|(_, message)| message[PACKET_ID_BYTES..] == *content);
    let (count, _) = found.next()?;
    found.next().is_none().then_some(count)
}

/// Returns the index in `other` of each source of `first`. Their names begin with different client ids.
pub(super) fn source_places(first: &LivePosition, other: &LivePosition) -> Vec<Option<usize>> {
    let filter = |name: &str| name.split_once(' ').map(|(_, filter)| filter.to_owned());
    let mut places = Vec::new();
    for source in &first.sources {
        let is_free = |place: &usize| !places.contains(&Some(*place));
        let free = || (0..other.sources.len()).filter(is_free);
        let same = free().find(|place| other.sources[*place].name == source.name);
        let place = same.or_else(|| free().find(|place| filter(&other.sources[*place].name) == filter(&source.name)));
        places.push(place);
    }
    places
}

/// Adds the event times of another replica, and the partitions that only it has read.
pub(super) fn merge_positions(merged: &mut Checkpoint, other: &Checkpoint) -> Result<(), CheckpointError> {
    let other = live_position(other)?;
    let InputPosition::Live(position) = &mut merged.manifest.input else { return Err(CheckpointError::NotLive) };
    let places = source_places(position, other);
    for (source, place) in position.sources.iter_mut().zip(places) {
        let Some(other) = place.map(|place| &other.sources[place]) else { continue };
        if other.clock > source.clock {
            source.clock = other.clock;
            source.is_untimed = other.is_untimed;
        }
        source.time = source.time.max(other.time);
        source.silent_since = source.silent_since.max(other.silent_since);
    }
    for (name, partitions) in &other.partitions {
        let known = position.partitions.entry(name.clone()).or_default();
        for partition in partitions {
            if known.iter().all(|own| own.id != partition.id) {
                known.push(partition.clone());
            }
        }
    }
    Ok(())
}

/// Describes the gap of a checkpoint whose sessions still begin with the messages that earlier replicas have processed.
pub(crate) fn unfinished_rescale(saved: &LivePosition) -> Option<String> {
    let gap = "it was upgraded before a rescale of replicas had finished, so it may count messages of that time twice";
    (!saved.markers.is_empty()).then(|| gap.into())
}
