//! Numbers the rows of a chunk in arrival order.
//!
//! Most records correspond to one input record. An input record can also cause many results, which are numbered in
//! arrival order. If an operator is partitioned across peers by key, each peer receives the sort keys of all rows and
//! numbers its own rows among them.

use crate::batch::result_rank::ResultRank;
use crate::batch::{RowTag, Rows, phase};
use crate::order::arrival_order::ArrivalOrder;
use rarog_plan::plan::{Distribution, LookupWait, Node, NodeId, Op, Plan, ResultOrder, TimeDependence};
use std::sync::Arc;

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
