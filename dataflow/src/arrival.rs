//! Where a record stands among all of the run: what windows and matches are told apart by that give their results together.
//!
//! Most records are one each of what came from outside. Others are results, of which one record may cause many: they are
//! numbered in the order in which they arrive. Where several peers share the rows of an operator by their keys, each gets the
//! places of all rows, and numbers its own among them.

use crate::arrival_order::ArrivalOrder;
use crate::batch::{Rows, phase};
use crate::result_rank::ResultRank;
use rarog_lang::plan::{Distribution, LookupWait, Node, NodeId, Op, Plan, ResultOrder, TimeDependence};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// Where a record stands.
///
/// Every open run and window has one, so it takes no more room than it needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(4))]
pub struct Arrival {
    /// The record that caused it: its chunk, and its index there.
    record: u64,
    /// Its number among what that caused.
    number: u32,
}

impl Arrival {
    /// Of a row.
    #[inline]
    pub fn of(chunk: u64, rows: &Rows, row: usize) -> Arrival {
        let record = chunk << 24 | (rows.pos[row] >> phase::BITS).min((1 << 24) - 1);
        Arrival { record, number: rows.numbers.as_ref().map_or(0, |numbers| numbers[row]) }
    }

    /// Returns the chunk and the index of the record that has caused it.
    pub fn record(self) -> (u64, u64) {
        (self.record >> 24, self.record & ((1 << 24) - 1))
    }

    /// The same place behind all that come at that time: of what ends by itself.
    pub fn at_deadline(self) -> Arrival {
        Arrival { record: 1 << 63 | self.record, ..self }
    }

    /// The rank of a result by the first record that it is made of, and the hash of its key.
    pub fn rank(self, key: u64) -> ResultRank {
        ResultRank::fired(self.record, self.number, key)
    }
}

/// One number, which is that of the record alone where nothing is numbered: so it has always been written.
impl Serialize for Arrival {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u128(u128::from(self.number) << 64 | u128::from(self.record))
    }
}

impl<'de> Deserialize<'de> for Arrival {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Arrival, D::Error> {
        let both = u128::deserialize(deserializer)?;
        Ok(Arrival { record: both as u64, number: (both >> 64) as u32 })
    }
}

/// Where a row stands among all that arrive with a chunk: its position, the time of what was fired, and the order among these by
/// port and rank.
pub type ArrivalPlace = (u64, i64, u32, ResultRank);

/// Which nodes number their rows.
pub struct NumberedRows(Vec<bool>);

impl NumberedRows {
    /// Those that keep apart, by key or by process, what one record may cause in several.
    pub fn of(plan: &Plan, has_ties: impl Fn(&Node) -> bool) -> NumberedRows {
        let mut several: Vec<bool> = Vec::with_capacity(plan.nodes.len());
        let mut numbered = Vec::with_capacity(plan.nodes.len());
        for node in &plan.nodes {
            let of = |input: &NodeId| several.get(*input as usize).copied().unwrap_or_default();
            let comes = node.inputs.iter().any(of) || has_ties(node);
            let properties = node.op.properties();
            let is_keyed = matches!(properties.distribution, Distribution::ByKey(_));
            numbered.push(match &node.op {
                Op::Lookup(lookup) => lookup.wait != LookupWait::Nothing && of(&node.inputs[0]),
                op => comes && is_keyed && remembers_arrival(op),
            });
            let fires = matches!(properties.time, TimeDependence::Fires | TimeDependence::Ticks);
            several.push(comes || fires || properties.order != ResultOrder::Direct);
        }
        NumberedRows(numbered)
    }

    /// Does this one?
    pub fn at(&self, node: NodeId) -> bool {
        self.0.get(node as usize).copied().unwrap_or_default()
    }
}

fn remembers_arrival(op: &Op) -> bool {
    matches!(op, Op::Window { .. } | Op::Join(_) | Op::Sequence(_) | Op::Reorder { .. })
}

/// The places of the rows of a port.
pub fn places(order: &ArrivalOrder, port: usize, rows: &Rows) -> Vec<ArrivalPlace> {
    let place = |row: usize| {
        let pos = rows.pos[row];
        let timed = pos & ((1 << phase::BITS) - 1) != phase::DIRECT;
        let (port, rank) = order.among_ports(port, rows, row);
        (pos, if timed { rows.time[row] } else { 0 }, port, rank)
    };
    (0..rows.len()).map(place).collect()
}

/// Numbers the rows of all ports among those that one record caused. `all`: the places of the rows of all peers.
pub fn number(order: &ArrivalOrder, ports: &mut [Option<Rows>], all: Option<Vec<ArrivalPlace>>) {
    let of_port = |(port, rows): (usize, &Option<Rows>)| rows.as_ref().map(|rows| places(order, port, rows));
    let own: Vec<Vec<ArrivalPlace>> = ports.iter().enumerate().map(|port| of_port(port).unwrap_or_default()).collect();
    let mut all = all.unwrap_or_else(|| own.concat());
    if !all.is_sorted() {
        all.sort_unstable();
    }
    for (rows, own) in ports.iter_mut().zip(own) {
        let Some(rows) = rows else { continue };
        let mut before = None;
        let mut first = 0;
        let number = |place: ArrivalPlace| {
            let record = place.0 >> phase::BITS;
            if before != Some(record) && !order.numbers_whole_chunk {
                (before, first) = (Some(record), all.partition_point(|other| other.0 >> phase::BITS < record));
            }
            (all[first..].partition_point(|other| *other < place)) as u32
        };
        let numbers: Vec<u32> = own.into_iter().map(number).collect();
        rows.numbers = numbers.iter().any(|number| *number > 0).then(|| Arc::new(numbers));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_numbered_is_written_as_the_number_of_its_record() {
        let plain = Arrival { record: 7 << 24 | 3, number: 0 };
        let bytes = postcard::to_stdvec(&plain);
        let of_record = postcard::to_stdvec(&{ plain.record });
        assert_eq!(bytes, of_record);
        let numbered = Arrival { number: 5, ..plain };
        let bytes = postcard::to_stdvec(&numbered).expect("numbers can be written");
        assert_eq!(postcard::from_bytes(&bytes), Ok(numbered));
        assert!(plain < numbered && numbered < Arrival { record: plain.record + 1, number: 0 });
    }
}
