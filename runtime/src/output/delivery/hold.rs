//! Holds acknowledgements back until a checkpoint covers them, and checkpoints until their outputs are confirmed.
//!
//! Pure: it returns what is released, and the caller acts on it. Invariant: with periodic checkpoints, only
//! [`DeliveryHold::stored`] releases receipts.

use crate::output::delivery::acknowledgements::{OutputTag, PendingAcknowledgements};
use std::collections::VecDeque;

/// `R` is the receipt of a message, `C` a checkpoint that waits for confirmations.
pub struct DeliveryHold<R, C> {
    /// Counts the unconfirmed outputs of each message.
    pub acks: PendingAcknowledgements<R>,
    /// The receipts of the chunks that no stored checkpoint covers, in order. `None`: receipts do not wait for checkpoints.
    receipts: Option<VecDeque<(u64, Vec<R>)>>,
    checkpoints: VecDeque<(u64, C)>,
}

/// The receipts and checkpoints released by an update.
pub struct DeliveryRelease<R, C> {
    /// Messages to acknowledge.
    pub receipts: Vec<R>,
    /// Checkpoints to store.
    pub checkpoints: Vec<C>,
}

impl<R: Copy, C> DeliveryHold<R, C> {
    /// `chunk` is the number of the first chunk. `holds_receipts`: acknowledgements wait for checkpoints.
    pub fn starting_at(chunk: u64, holds_receipts: bool) -> DeliveryHold<R, C> {
        let acks = PendingAcknowledgements::starting_at(chunk);
        DeliveryHold { acks, receipts: holds_receipts.then(VecDeque::new), checkpoints: VecDeque::new() }
    }

    /// Registers the next chunk. `is_awaited` returns whether a source expects an acknowledgement for a receipt.
    pub fn open(&mut self, chunk: u64, receipts: Vec<R>, is_awaited: impl Fn(&R) -> bool) {
        if let Some(held) = &mut self.receipts {
            // The others are not kept, because no limit bounds their number.
            let awaited: Vec<R> = receipts.iter().copied().filter(is_awaited).collect();
            if !awaited.is_empty() {
                held.push_back((chunk, awaited));
            }
        }
        self.acks.open(chunk, receipts);
    }

    /// Marks a chunk as processed, with all its outputs counted.
    pub fn complete(&mut self, chunk: u64) -> DeliveryRelease<R, C> {
        let mut done = Vec::new();
        self.acks.complete(chunk, &mut done);
        self.release(done)
    }

    /// Marks outputs as confirmed or dead-lettered.
    pub fn confirm(&mut self, tags: Vec<OutputTag>) -> DeliveryRelease<R, C> {
        let done = tags.into_iter().filter_map(|tag| self.acks.confirm(tag)).collect();
        self.release(done)
    }

    /// Holds a checkpoint until all chunks up to `chunk` are complete and their outputs confirmed.
    pub fn defer(&mut self, chunk: u64, checkpoint: C) -> DeliveryRelease<R, C> {
        self.checkpoints.push_back((chunk, checkpoint));
        self.release(Vec::new())
    }

    /// Returns the receipts that the stored checkpoint after `chunk` covers.
    pub fn stored(&mut self, chunk: u64) -> Vec<R> {
        let Some(held) = &mut self.receipts else { return Vec::new() };
        let covered = held.partition_point(|(of, _)| *of <= chunk);
        held.drain(..covered).flat_map(|(_, receipts)| receipts).collect()
    }

    fn release(&mut self, done: Vec<R>) -> DeliveryRelease<R, C> {
        let ready = self.checkpoints.iter().take_while(|(chunk, _)| self.acks.is_done_up_to(*chunk)).count();
        DeliveryRelease {
            receipts: if self.receipts.is_some() { Vec::new() } else { done },
            checkpoints: self.checkpoints.drain(..ready).map(|(_, checkpoint)| checkpoint).collect(),
        }
    }
}
