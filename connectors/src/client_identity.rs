//! The identity that a pipeline presents to servers, and its permit to use it.
//!
//! `rarog run` derives it from the name of the run; a worker of a cluster sets each part. Invariant: client ids depend
//! on the pipeline, never on the process that runs it.

use crate::client_id::{self, ConnectionEnd};
use crate::random::SplitMix64;
use std::collections::{BTreeMap, BTreeSet};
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
    /// The shared subscription group through which several replicas divide the input.
    pub share_group: Option<String>,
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
            share_group: None,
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
