//! A case: a program, its input, and a way to run it.
//!
//! Times are ms from an origin that the runner chooses. A record is published at about its event time.

mod devices;
mod exceptions;
pub mod features;
pub mod fleet;
mod generate;
mod generate_fleet;
pub mod history;
pub mod input;
mod jitter;
pub mod program;
pub mod schedule;

use fleet::Fleet;
use input::Record;
use program::Stage;
use schedule::{Disturbance, Layout};
use serde::{Deserialize, Serialize};

/// Tables have had a second to load by this time. Earlier rows exist before the first start.
pub const FIRST_EVENT: i64 = 10_000;
const KEYS: i64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Connector {
    Mqtt,
    Kafka,
    JetStream,
    /// A topic is a glob, and a partition is a file. All input then exists before the first start.
    Files,
}

/// Topic `i` has the events of type `E<i>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub connector: usize,
    pub partitions: usize,
    pub is_table: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Case {
    pub seed: u64,
    pub connectors: Vec<Connector>,
    /// In the order of their `.from`.
    pub topics: Vec<Topic>,
    /// The topics whose merge the first stage reads.
    pub head: Vec<usize>,
    pub stages: Vec<Stage>,
    pub table_options: String,
    pub out_of_order: i64,
    pub idle: Option<i64>,
    /// Whether payloads have no timestamps. If so, there is a single MQTT connector.
    pub is_untimed: bool,
    /// Whether each key has one partition, and the source says so.
    pub is_partitioned: bool,
    /// Whether the keys have their own producers, with jitter and offsets that their units have shown before.
    pub is_jittered: bool,
    /// Set if each key is a device, and no stage mixes the keys.
    pub fleet: Option<Fleet>,
    /// Only the order within each unit matters; see [`Case::merged`].
    pub records: Vec<Record>,
    /// The records with a lower id are also in the `history:` of their topic.
    pub history_ids: usize,
    /// Whether the brokers have no records from before the first start.
    pub has_gap: bool,
    /// The time of the first start.
    pub start: i64,
    pub layout: Layout,
    /// Records within this interval are published together.
    pub burst: i64,
    pub disturbances: Vec<Disturbance>,
    /// From this time on, each run is recorded and replayed.
    pub recorded_from: Option<i64>,
    /// Whether results also go to a sink, which notes their ids.
    pub has_sink: bool,
}

impl Case {
    pub fn has_end(&self) -> bool {
        self.connectors.iter().all(|connector| *connector == Connector::Files)
    }

    pub fn idle_of(&self, topic: usize) -> i64 {
        match self.idle {
            _ if self.topics[topic].is_table => 1_000,
            Some(idle) if self.command_topic() != Some(topic) => idle,
            _ => 10_000,
        }
    }

    /// Returns the time of the last record.
    pub fn end(&self) -> i64 {
        self.records.iter().map(|record| record.time).fold(FIRST_EVENT, i64::max)
    }

    /// Returns whether the case has what its checks assume. Shrinking must keep that.
    pub fn is_well_formed(&self) -> bool {
        !self.stages.is_empty()
            && !self.head.is_empty()
            && self.fleet_is_well_formed()
            && self.history_is_well_formed()
            && self.jitter_is_well_formed()
    }

    pub fn connector_of(&self, topic: usize) -> Connector {
        self.connectors[self.topics[topic].connector]
    }
}
