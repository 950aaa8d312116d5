//! What timely carries: a batch with the input port it is for and the peer it goes to.

use crate::arrival::ArrivalPlace;
use crate::batch::Batch;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A batch on its way along one edge.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// Input port of the consumer.
    pub port: u32,
    /// Peer that takes it, if the edge is exchanged.
    pub to: u64,
    pub batch: Batch,
    /// Where the rows stand that the sender has for all peers, if their numbers are asked for.
    pub places: Option<Arc<Vec<ArrivalPlace>>>,
}
