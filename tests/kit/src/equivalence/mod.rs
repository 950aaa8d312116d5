//! A case: a program, its input, and a way to run it. Uses only `std`, so that the tests on real processes can include it.
//!
//! Times are ms from an origin that the runner chooses. A record is published at about its event time.

mod exceptions;
pub mod features;
mod generate;
pub mod input;
pub mod program;
pub mod schedule;

use input::Record;
use program::Stage;
use schedule::{Disturbance, Layout};

/// Tables have had a second to load by this time. Earlier rows exist before the first start.
pub const FIRST_EVENT: i64 = 10_000;
const KEYS: i64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connector {
    Mqtt,
    Kafka,
    JetStream,
    /// A topic is a glob, and a partition is a file. All input then exists before the first start.
    Files,
}

/// Topic `i` has the events of type `E<i>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic {
    pub connector: usize,
    pub partitions: usize,
    pub is_table: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Case {
    pub seed: u64,
    pub connectors: Vec<Connector>,
    /// In the order of their `.from`.
    pub topics: Vec<Topic>,
    /// The topics whose merge the first stage reads.
    pub head: Vec<usize>,
    pub stages: Vec<Stage>,
    pub table_options: &'static str,
    pub out_of_order: i64,
    pub idle: Option<i64>,
    /// Whether payloads have no timestamps. If so, there is a single MQTT connector.
    pub is_untimed: bool,
    /// Only the order within each unit matters; see [`Case::merged`].
    pub records: Vec<Record>,
    /// The records with a lower id are also in the `history:` of their topic. They are sorted, and all topics end together.
    pub history_ids: usize,
    /// The time of the first start.
    pub start: i64,
    pub layout: Layout,
    /// Records within this interval are published together.
    pub burst: i64,
    pub disturbances: Vec<Disturbance>,
    /// From this time on, each run is recorded and replayed.
    pub recorded_from: Option<i64>,
}

impl Case {
    pub fn has_end(&self) -> bool {
        self.connectors.iter().all(|connector| *connector == Connector::Files)
    }

    pub fn idle_of(&self, topic: usize) -> i64 {
        if self.topics[topic].is_table { 1_000 } else { self.idle.unwrap_or(10_000) }
    }

    pub fn connector_of(&self, topic: usize) -> Connector {
        self.connectors[self.topics[topic].connector]
    }
}
