//! The identity of a pipeline towards servers, and its right to use it.
//!
//! `rarog run` derives it from the name of the run; a worker of a cluster sets each part. Invariant: client ids depend
//! on the pipeline, never on the process that runs it.

use crate::client_id::{self, ConnectionEnd};
use crate::mqtt::Permit;
use crate::random::SplitMix64;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long brokers keep the sessions of a run while it is away.
const SESSION_EXPIRY: Duration = Duration::from_secs(3600);

/// Gives the client id of an end of a connector; the first text stands before it.
pub type ClientIds = Box<dyn Fn(&str, &str, ConnectionEnd) -> String + Send + Sync>;

/// Returns the id of a local process that started using the given client id after this one, if there is one.
pub type SuccessorCheck = Arc<dyn Fn(&str) -> Option<u32> + Send + Sync>;

/// Of what comes in, what is for this replica among several that divide the work.
#[derive(Clone)]
pub enum ReplicaShare {
    /// Messages with these payloads: each replica gets all messages and leaves out those of the others.
    Payloads(PayloadFilter),
    /// Whatever the broker gives to this member of the group of this name, as a shared subscription.
    Group(String),
}

/// Says which messages are for this replica, by their payloads, and by their topics if these give the key.
#[derive(Clone)]
pub struct PayloadFilter {
    payloads: Arc<PayloadPredicate>,
    /// The field that is the key, and whose values are for this replica.
    topics: Option<(Arc<str>, Arc<TopicPredicate>)>,
}

type PayloadPredicate = dyn Fn(&[u8]) -> bool + Send + Sync;
type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

impl PayloadFilter {
    /// Those for which this says so.
    pub fn new(takes: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> PayloadFilter {
        PayloadFilter { payloads: Arc::new(takes), topics: None }
    }

    /// If a topic gives this field, its value there decides.
    pub fn with_topics(self, field: &str, takes: impl Fn(&str) -> bool + Send + Sync + 'static) -> PayloadFilter {
        PayloadFilter { topics: Some((field.into(), Arc::new(takes))), ..self }
    }

    /// Is one with this payload among them?
    pub fn takes(&self, payload: &[u8]) -> bool {
        (self.payloads)(payload)
    }

    /// Are all of a topic among them? `None`: their payloads say it. `value`: what the topic gives for a field.
    pub fn takes_topic<'t>(&self, value: impl FnOnce(&str) -> Option<&'t str>) -> Option<bool> {
        let (field, takes) = self.topics.as_ref()?;
        value(field).map(|value| takes(value))
    }
}

impl fmt::Debug for PayloadFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PayloadFilter")
    }
}

/// The topics of messages by which replicas agree on who takes what of the sessions that they read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MarkerTopics {
    /// The one behind which this replica begins.
    pub begins_behind: Option<String>,
    /// The one at which it ends.
    pub ends_at: Option<String>,
    /// Does it only wait for the first of them?
    pub stands_by: bool,
    /// Does it publish that one, once it has subscribed?
    pub marks: bool,
}

/// The identity of one pipeline.
pub struct ClientIdentity {
    pub client_id: ClientIds,
    /// How long brokers keep its sessions while it is away, unless the program says otherwise.
    pub session_expiry: Duration,
    /// Asked before connections are made and used.
    pub permit: Option<Arc<dyn Permit>>,
    /// Tells who has taken the client ids, where nobody gives permits.
    pub successor: Option<SuccessorCheck>,
    /// By client id, topic filters that its sessions have from earlier.
    pub subscribed: BTreeMap<String, Vec<String>>,
    /// What is for this replica, if there are several.
    pub share: Option<ReplicaShare>,
    /// What it goes by where replicas take over from others.
    pub markers: MarkerTopics,
    /// It only looks: its sessions end with their connections, whatever the protocol is.
    pub is_observer: bool,
}

impl ClientIdentity {
    /// A run of this name.
    pub fn of_run(name: &str) -> ClientIdentity {
        let name = name.to_owned();
        ClientIdentity {
            client_id: Box::new(move |prefix, connector, end| client_id::for_run(prefix, &name, connector, end)),
            session_expiry: SESSION_EXPIRY,
            permit: None,
            successor: None,
            subscribed: BTreeMap::new(),
            share: None,
            markers: MarkerTopics::default(),
            is_observer: false,
        }
    }

    /// Somebody who looks at what comes and leaves nothing behind. Nobody else has the name.
    pub fn of_observer() -> ClientIdentity {
        let name = format!("look{:016x}", SplitMix64::from_process().next_u64());
        ClientIdentity { session_expiry: Duration::ZERO, is_observer: true, ..ClientIdentity::of_run(&name) }
    }
}
