//! A record's position in the arrival order of a run. It breaks ties between windows or matches that fire together.
//!
//! Most records correspond to one input record. An input record can also cause many results, which are numbered in
//! arrival order. If an operator is partitioned across peers by key, each peer receives the sort keys of all rows and
//! numbers its own rows among them.

use crate::arrival_order::ArrivalOrder;
use crate::batch::{Origin, RowTag, Rows, phase};
use crate::result_rank::ResultRank;
use rarog_plan::plan::{Distribution, LookupWait, Node, NodeId, Op, Plan, ResultOrder, TimeDependence};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// A record's position in arrival order.
///
/// Packed, because every open run and window stores one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed)]
pub struct Arrival {
    /// The chunk and index of the causing record.
    record: u64,
    /// The index among the results of that record.
    number: u32,
    origin: Origin,
}

impl Arrival {
    /// Returns the arrival position of a row.
    #[inline]
    pub fn of(chunk: u64, rows: &Rows, row: usize) -> Arrival {
        let record = chunk << 24 | (rows.pos[row] >> phase::BITS).min((1 << 24) - 1);
        let RowTag { number, origin } = rows.tag(row);
        Arrival { record, number, origin }
    }

    /// Returns the chunk and index of the causing record.
    pub fn record(self) -> (u64, u64) {
        (self.record >> 24, self.record & ((1 << 24) - 1))
    }

    /// Returns the position for a deadline expiry, which sorts after all records with the same time.
    pub fn at_deadline(self) -> Arrival {
        Arrival { record: 1 << 63 | self.record, origin: Origin::Implied, ..self }
    }

    /// Returns the rank of a result whose first record is `self`. `key` is the hash of its key.
    pub fn rank(self, key: u64) -> ResultRank {
        let mut rank = ResultRank::fired(self.record, self.number, key);
        rank.origin = self.origin;
        rank
    }
}

/// Serialized as one integer. If the other fields have their defaults, it equals `record`, which matches the original format.
impl Serialize for Arrival {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u128((self.origin as u128) << 96 | u128::from(self.number) << 64 | u128::from(self.record))
    }
}

impl<'de> Deserialize<'de> for Arrival {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Arrival, D::Error> {
        let all = u128::deserialize(deserializer)?;
        Ok(Arrival { record: all as u64, number: (all >> 64) as u32, origin: Origin::from_stored((all >> 96) as u8) })
    }
}

/// A row's sort key within a chunk: its position, its time if it was fired, and then its port and rank.
pub type ArrivalKey = (u64, i64, u32, ResultRank);

/// Flags the nodes that number their input rows.
pub struct NumberedRows(Vec<bool>);

impl NumberedRows {
    /// Finds the nodes that split their input by key or process and may receive several rows caused by one record.
    pub fn of(plan: &Plan, has_ties: impl Fn(&Node) -> bool) -> NumberedRows {
        let mut several: Vec<bool> = Vec::with_capacity(plan.nodes.len());
        let mut numbered = Vec::with_capacity(plan.nodes.len());
        for node in &plan.nodes {
            let of = |input: &NodeId| several.get(*input as usize).copied().unwrap_or_default();
            let receives_several = node.inputs.iter().any(of) || has_ties(node);
            let properties = node.op.properties();
            let is_keyed = matches!(properties.distribution, Distribution::ByKey(_));
            numbered.push(match &node.op {
                Op::Lookup(lookup) => lookup.wait != LookupWait::Nothing && of(&node.inputs[0]),
                // Even on one peer, its results of one timestamp can span slices.
                Op::Sequence(_) => receives_several,
                op => receives_several && is_keyed && remembers_arrival(op),
            });
            let fires = matches!(properties.time, TimeDependence::Fires | TimeDependence::Ticks);
            several.push(receives_several || fires || properties.order != ResultOrder::Direct);
        }
        NumberedRows(numbered)
    }

    /// Returns whether `node` numbers its rows.
    pub fn at(&self, node: NodeId) -> bool {
        self.0.get(node as usize).copied().unwrap_or_default()
    }
}

fn remembers_arrival(op: &Op) -> bool {
    matches!(op, Op::Window { .. } | Op::Join(_) | Op::Sequence(_) | Op::Reorder { .. } | Op::Alarm(_))
}

/// Returns the sort keys of a port's rows.
pub fn sort_keys(order: &ArrivalOrder, port: usize, rows: &Rows) -> Vec<ArrivalKey> {
    let sort_key = |row: usize| {
        let pos = rows.pos[row];
        let timed = phase::of(pos) != phase::DIRECT;
        let (port, rank) = order.among_ports(port, rows, row);
        (pos, if timed { rows.time[row] } else { 0 }, port, rank)
    };
    (0..rows.len()).map(sort_key).collect()
}

/// Numbers each row of a chunk among those that the same record caused.
pub struct RowNumbering {
    order: Arc<ArrivalOrder>,
    /// The last record of the chunk's earlier slices, and the number of its rows.
    earlier: (u64, usize),
}

impl RowNumbering {
    pub fn new(order: Arc<ArrivalOrder>) -> RowNumbering {
        RowNumbering { order, earlier: (0, 0) }
    }

    pub fn begin_chunk(&mut self) {
        self.earlier = (0, 0);
    }

    /// `all` holds the sort keys of all peers' rows, unless this peer gets all of them.
    pub fn number(&mut self, ports: &mut [Option<Rows>], all: Option<Vec<ArrivalKey>>) {
        let order = &*self.order;
        let port_keys = |(port, rows): (usize, &Option<Rows>)| rows.as_ref().map(|rows| sort_keys(order, port, rows));
        let own: Vec<Vec<ArrivalKey>> =
            ports.iter().enumerate().map(|port| port_keys(port).unwrap_or_default()).collect();
        let mut all = all.filter(|all| !all.is_empty()).unwrap_or_else(|| own.concat());
        if !all.is_sorted() {
            all.sort_unstable();
        }
        let record_of = |key: &ArrivalKey| if order.numbers_whole_chunk { 0 } else { key.0 >> phase::BITS };
        let first_of = |record: u64| all.partition_point(|other| record_of(other) < record);
        let (last_record, last_rows) = self.earlier;
        let earlier = |record: u64| if record == last_record { last_rows } else { 0 };
        for (rows, own) in ports.iter_mut().zip(own) {
            let Some(rows) = rows else { continue };
            let mut before = None;
            let mut first = 0;
            let number = |sort_key: ArrivalKey| {
                let record = record_of(&sort_key);
                if before != Some(record) {
                    (before, first) = (Some(record), first_of(record));
                }
                (earlier(record) + all[first..].partition_point(|other| *other < sort_key)) as u32
            };
            let tags: Vec<RowTag> =
                own.into_iter().map(number).map(|number| RowTag { number, ..RowTag::default() }).collect();
            rows.tags = if tags.iter().any(|tag| tag.number > 0) { Some(Arc::new(tags)) } else { None };
        }
        if let Some(record) = all.last().map(record_of) {
            self.earlier = (record, earlier(record) + all.len() - first_of(record));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnumbered_arrival_serializes_as_record() {
        let plain = Arrival { record: 7 << 24 | 3, ..Arrival::default() };
        let bytes = postcard::to_vec(&plain);
        let record_bytes = postcard::to_vec(&{ plain.record });
        assert_eq!(bytes, record_bytes);
        let numbered = Arrival { number: 5, origin: Origin::Historical, ..plain };
        let bytes = postcard::to_vec(&numbered).expect("numbers can be written");
        assert_eq!(postcard::from_bytes(&bytes), Ok(numbered));
        assert!(plain < numbered && numbered < Arrival { record: plain.record + 1, ..plain });
    }
}
