//! The source positions that belong to a checkpoint barrier.

use super::clocks::SourceClocks;
use super::peers::Peers;
use crate::checkpoint::{Checkpoints, InputPosition, LivePosition};
use crate::output::delivery::progress::DeliveryProgress;
use crossbeam_utils::sync::WaitGroup;
use parking_lot::Mutex;
use rarog_connectors::message::Receipt;
use rarog_dataflow::decode::{LastTime, TopicReadings};
use std::sync::{Arc, Weak};

/// The source positions after a barrier, as far as they are known when its chunk is cut.
pub(super) struct BarrierPositions {
    pub checkpoints: Option<Arc<Checkpoints>>,
    pub member: Option<Weak<dyn Peers>>,
    pub position: PendingPosition,
    pub progress: Arc<DeliveryProgress>,
    pub taken: Vec<Receipt>,
}

/// A position that lacks what the chunks before it will show when they are decoded.
pub(super) struct PendingPosition {
    pub known: LivePosition,
    /// The chunks since the previous barrier, and that barrier.
    pub earlier: WaitGroup,
    /// Its own place in the group of the next barrier.
    pub ongoing: WaitGroup,
    pub last_times: Vec<LastTime>,
    pub clocks: Arc<Mutex<SourceClocks>>,
    pub readings: Arc<TopicReadings>,
}

impl PendingPosition {
    /// Blocks until the earlier chunks are decoded.
    pub fn complete(self) -> LivePosition {
        let PendingPosition { known: mut position, earlier, ongoing, last_times, clocks, readings } = self;
        earlier.wait();
        drop(ongoing);
        position.codecs = readings.save();
        clocks.lock().save(&mut position);
        for (source, last_time) in position.sources.iter_mut().zip(last_times) {
            source.time = last_time.time();
        }
        position
    }
}

/// Completes and publishes the barrier positions. Earlier chunks must not depend on this one to finish decoding.
pub(super) fn settle(positions: BarrierPositions, chunk: u64) {
    let BarrierPositions { checkpoints, member, position, progress, taken } = positions;
    let position = position.complete();
    progress.taken(chunk, taken);
    let Some(member) = member else {
        if let Some(checkpoints) = checkpoints {
            checkpoints.set_input_position(chunk, InputPosition::Live(position));
        }
        return;
    };
    let of_task = Arc::downgrade(&progress);
    let send = move || {
        if let Some((member, progress)) = member.upgrade().zip(of_task.upgrade()) {
            member.send_position(chunk, position, progress.seen(chunk));
        }
    };
    progress.when_done(chunk, Box::new(send));
}
