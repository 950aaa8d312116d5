//! Merges the slices that several senders have sent of one chunk.
//!
//! It keeps the credit of a slice until its rows have left, which stops a sender that is ahead. If it has to wait for
//! another input, that may depend on the sender, so it returns the credits and lets the rows wait in its queue.

use super::align::AlignedRows;
use super::envelope::SentRows;
use crate::batch::Chunk;
use crate::order::slice::{Credit, Cut, OutputCut, PlaceQueue, SliceDemand, SliceLimits, SliceQueue, SpillError};
use crate::run::OutputRows;
use rarog_plan::plan::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The order of the streams whose rows reach the collector. An operator has the default.
#[derive(Default)]
pub struct StreamOrder {
    /// The first stream of each port, or `None` if it has no rows.
    pub of_ports: Vec<Option<u32>>,
    pub of_nodes: Vec<u32>,
}

impl StreamOrder {
    fn of_port(&self, port: u32) -> Option<u32> {
        self.of_ports.get(port as usize).copied().unwrap_or(Some(0))
    }
}

#[derive(Clone, Copy)]
enum Destination {
    Port(u32),
    Output(NodeId),
}

struct HeldCredit {
    port: u32,
    cut: OutputCut,
    _credit: Arc<dyn Credit>,
}

pub struct SlicedChunk {
    order: Arc<StreamOrder>,
    rows: SliceQueue<Destination>,
    places: PlaceQueue,
    /// By port and peer, the last cut of each sender whose final batch is missing.
    senders: BTreeMap<(u32, u32), OutputCut>,
    credits: Vec<HeldCredit>,
    /// The rows before this point have left.
    popped: Option<OutputCut>,
}

impl SlicedChunk {
    pub fn new(order: Arc<StreamOrder>, limits: Arc<SliceLimits>) -> SlicedChunk {
        SlicedChunk {
            order,
            rows: SliceQueue::new(limits),
            places: PlaceQueue::default(),
            senders: BTreeMap::new(),
            credits: Vec::new(),
            popped: None,
        }
    }

    pub fn open_senders(&self) -> usize {
        self.senders.len()
    }

    /// Notes a slice before its rows are added. `credit` is only needed if it has rows.
    pub fn advance(&mut self, port: u32, peer: u32, cut: Cut, credit: Option<Arc<dyn Credit>>) {
        let before_end = Cut::END.before_position().in_stream(0);
        let cut = self.order.of_port(port).map_or(before_end, |stream| cut.in_stream(stream));
        self.senders.insert((port, peer), cut);
        self.credits.extend(credit.map(|credit| HeldCredit { port, cut, _credit: credit }));
    }

    /// Notes a final batch.
    pub fn finish(&mut self, port: u32, peer: u32) {
        self.senders.remove(&(port, peer));
    }

    pub fn add(&mut self, port: u32, SentRows { rows, places, outputs, .. }: SentRows) {
        if let Some(rows) = rows {
            self.rows.push(Destination::Port(port), self.order.of_port(port).unwrap_or_default(), rows);
        }
        if let Some(places) = places {
            self.places.push(places);
        }
        for OutputRows { node, rows } in outputs {
            self.rows.push(Destination::Output(node), self.order.of_nodes[node as usize], rows);
        }
    }

    pub fn return_credits(&mut self) {
        self.credits.clear();
    }

    /// Returns the next rows that no sender can precede any more. Every sender must have sent something.
    pub fn pop(
        &mut self,
        chunk: &Arc<Chunk>,
        ports: usize,
        demand: SliceDemand,
    ) -> Result<Option<AlignedRows>, SpillError> {
        let slowest = self.senders.iter().map(|((port, _), cut)| (*cut, *port)).min();
        let limit = slowest.map_or_else(OutputCut::end, |(cut, _)| cut);
        let (parts, end) = match demand {
            SliceDemand::Later => return Ok(None),
            SliceDemand::Whole if slowest.is_some() => {
                self.rows.keep_in_memory();
                self.return_credits();
                return Ok(None);
            }
            SliceDemand::Whole => (self.rows.pop_all(limit)?, limit),
            SliceDemand::Slices => self.rows.pop(limit)?,
        };
        self.credits.retain(|credit| credit.cut > end);
        if self.popped.replace(end) == Some(end) && parts.is_empty() {
            self.credits.retain(|credit| slowest.is_some_and(|(_, port)| port == credit.port));
            return Ok(None);
        }
        let chunk = chunk.clone().with_cut(Some(end.cut).filter(|cut| *cut != Cut::END));
        let mut aligned = AlignedRows { places: self.places.pop(end.cut), ..AlignedRows::empty(chunk, ports) };
        for (destination, rows) in parts {
            match destination {
                Destination::Port(port) => aligned.ports[port as usize].push(rows),
                Destination::Output(node) => aligned.outputs.push(OutputRows { node, rows }),
            }
        }
        Ok(Some(aligned))
    }
}
