//! Renders the [side inputs](crate::clock::keys::side_inputs) of operators.

use super::envelope::SentRows;
use super::exchange::{BatchStream, EnvelopeStream, flat_map, sender};
use crate::batch::{Batch, Rows};
use crate::column::Column;
use crate::run::RunState;
use crate::run::route::InputRouting;
use crate::state::key::KeyColumns;
use crate::state::snapshot::{bin, peer};
use std::sync::Arc;

/// Drops everything but the positions, the times and one column.
fn only_key(rows: Rows, key: u32) -> Rows {
    let count = rows.len();
    let kept = |(index, column)| if index == key { column } else { Column::Null(count) };
    let columns = (0..=key).zip(rows.columns).map(kept).collect();
    Rows { columns, whole: None, ..rows }
}

/// Sends the key and the time of each row to the owner of that key.
pub fn to_owners<'scope>(
    edge: BatchStream<'scope>,
    key: u32,
    port: u32,
    shared: &Arc<RunState>,
) -> EnvelopeStream<'scope> {
    let sender = sender(&edge, port, shared);
    let peers = shared.layout.peers();
    flat_map(edge, "ticks", move |Batch { chunk, rows, .. }, give| {
        let rows = rows.map(|rows| only_key(rows, key));
        if peers == 1 {
            return give(sender.seal(0, &chunk, SentRows::of(rows)));
        }
        let mut parts = vec![Vec::new(); peers];
        if let Some(rows) = &rows {
            for (row, hash) in (0..).zip(KeyColumns::new(vec![rows.columns[key as usize].clone()], rows.len()).hashes) {
                parts[peer(bin(hash), peers)].push(row);
            }
        }
        for (to, part) in parts.iter().enumerate() {
            give(sender.seal(to, &chunk, SentRows::of(rows.clone().and_then(|rows| rows.select(part)))));
        }
    })
}

/// Sends all rows to each peer that runs an operator. With a `key`, they have no other column.
pub fn to_all_peers<'scope>(
    edge: BatchStream<'scope>,
    key: Option<u32>,
    port: u32,
    routing: InputRouting,
    shared: &Arc<RunState>,
) -> EnvelopeStream<'scope> {
    let sender = sender(&edge, port, shared);
    let layout = shared.layout;
    flat_map(edge, "to all", move |Batch { chunk, mut rows, .. }, give| {
        if let Some(key) = key {
            rows = rows.map(|rows| only_key(rows, key));
        }
        for to in routing.peers(layout) {
            give(sender.seal(to, &chunk, SentRows::of(rows.clone())));
        }
    })
}

pub fn fronts(edge: BatchStream<'_>) -> BatchStream<'_> {
    flat_map(edge, "front", |Batch { chunk, front, .. }, give| give(Batch::new(chunk, front)))
}
