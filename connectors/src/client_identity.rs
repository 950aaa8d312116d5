//! The identity that a pipeline presents to servers, and its permit to use it.
//!
//! `rarog run` derives it from the name of the run; a worker of a cluster sets each part. Invariant: client ids depend
//! on the pipeline, never on the process that runs it.

use crate::client_id::{self, ConnectionEnd};
use crate::random::SplitMix64;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// How long brokers keep the sessions of a disconnected run.
const SESSION_EXPIRY: Duration = Duration::from_hours(1);

/// Builds a client id from a prefix, the connector's name and the connection's role.
pub type ClientIds = Box<dyn Fn(&str, &str, ConnectionEnd) -> String + Send + Sync>;

/// Returns the id of a local process that started using the given client id after this one, if there is one.
pub type SuccessorCheck = Arc<dyn Fn(&str) -> Option<u32> + Send + Sync>;

/// How replicas divide the input.
#[derive(Clone)]
pub enum ReplicaShare {
    /// Every replica receives all messages and discards those of the other replicas.
    Payloads(PayloadFilter),
    /// The broker divides the messages among the members of this shared subscription group.
    Group(String),
}

/// Selects the messages of this replica by payload, or by topic if the topic contains the key.
#[derive(Clone)]
pub struct PayloadFilter {
    payloads: Arc<PayloadPredicate>,
    /// The key field, and a predicate that selects this replica's values.
    topics: Option<(Arc<str>, Arc<TopicPredicate>)>,
}

type PayloadPredicate = dyn Fn(&[u8]) -> bool + Send + Sync;
type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

impl PayloadFilter {
    /// Creates a filter from a predicate on payloads.
    pub fn new(takes: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> PayloadFilter {
        PayloadFilter { payloads: Arc::new(takes), topics: None }
    }

    /// Adds a predicate on the value of `field`, used instead if the topic provides that field.
    pub fn with_topics(self, field: &str, takes: impl Fn(&str) -> bool + Send + Sync + 'static) -> PayloadFilter {
        PayloadFilter { topics: Some((field.into(), Arc::new(takes))), ..self }
    }

    /// Returns whether a message with this payload belongs to this replica.
    pub fn takes(&self, payload: &[u8]) -> bool {
        (self.payloads)(payload)
    }

    /// Returns whether all messages of a topic belong to this replica, or `None` if that depends on their payloads.
    /// `value` looks up a field in the topic.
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

/// The topics of the marker messages at which replicas hand over their input during a rescale.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MarkerTopics {
    /// The marker after which this replica starts processing.
    pub starts_after: Option<String>,
    /// The marker at which this replica stops.
    pub ends_at: Option<String>,
    /// Whether the replica only waits for the start marker.
    pub stands_by: bool,
    /// Whether the replica publishes the start marker after subscribing.
    pub marks: bool,
}

/// The identity of a pipeline at its servers.
pub struct ClientIdentity {
    /// The name of the pipeline, which is the same for all its replicas and deployments.
    pub name: String,
    /// The index of this replica, and the number of replicas.
    pub replica: (u16, u16),
    pub client_id: ClientIds,
    /// The first names of renamed connectors, by their current names.
    pub first_names: BTreeMap<String, String>,
    /// How long brokers keep the sessions while the pipeline is disconnected, unless the program overrides it.
    pub session_expiry: Duration,
    /// Consulted before a connection is made and before it is used.
    pub permit: Option<Arc<dyn Permit>>,
    /// Detects a takeover of the client ids when there is no permit.
    pub successor: Option<SuccessorCheck>,
    /// The topic filters that earlier runs subscribed to, by client id.
    pub subscribed: BTreeMap<String, Vec<String>>,
    /// The client ids whose sessions earlier runs have planned, but may not have created.
    pub unconfirmed: BTreeSet<String>,
    /// Where sources record their topic filters themselves, if nothing provides `subscribed`.
    pub filter_folder: Option<PathBuf>,
    /// This replica's share of the input, if there are several replicas.
    pub share: Option<ReplicaShare>,
    pub markers: MarkerTopics,
    /// Whether unrelated topic filters get connections of their own, so that different workers can read them.
    pub splits_input: bool,
    /// Whether sessions end with their connections, in every protocol version.
    pub is_observer: bool,
}

impl ClientIdentity {
    /// Returns the identity of a `rarog run` with this name.
    pub fn of_run(name: &str) -> ClientIdentity {
        let name = name.to_owned();
        ClientIdentity {
            name: name.clone(),
            replica: (0, 1),
            client_id: Box::new(move |prefix, connector, end| client_id::for_run(prefix, &name, connector, end)),
            first_names: BTreeMap::new(),
            session_expiry: SESSION_EXPIRY,
            permit: None,
            successor: None,
            subscribed: BTreeMap::new(),
            unconfirmed: BTreeSet::new(),
            filter_folder: None,
            share: None,
            markers: MarkerTopics::default(),
            splits_input: false,
            is_observer: false,
        }
    }

    /// Returns the name from which a connector's subscribing sessions and its consumer group derive.
    pub(crate) fn session_name<'c>(&'c self, connector: &'c str) -> &'c str {
        self.first_names.get(connector).map_or(connector, String::as_str)
    }

    /// Returns a unique identity for an observer, which leaves no sessions behind.
    pub fn of_observer() -> ClientIdentity {
        let name = format!("look{:016x}", SplitMix64::from_process().next_u64());
        ClientIdentity { session_expiry: Duration::ZERO, is_observer: true, ..ClientIdentity::of_run(&name) }
    }
}

/// The answer of a [`Permit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    Granted,
    /// Another process owns the client id, permanently.
    Denied,
    /// Ownership cannot be determined now; the request is retried.
    Unknown,
}

/// A pending [`Permission`].
pub type PermissionRequest = Pin<Box<dyn Future<Output = Permission> + Send>>;

/// Decides whether this process may use a client id.
pub trait Permit: Send + Sync {
    /// Requests permission. Runs on a shared tokio runtime, so neither the call nor the future may block. An answer
    /// that takes longer than 1.5 s is treated as [`Permission::Unknown`].
    fn ask(&self) -> PermissionRequest;
}
