//! Removes the broker sessions of deleted pipelines.
//!
//! Its few threads exist only while there are sessions to remove.
//!
//! Invariants:
//! - A request is answered by one [`ExecutorEvent::SessionRemoved`], even if it is repeated meanwhile.
//! - When a pipeline has moved to another broker, its session at the old one is removed only if the two are really
//!   different brokers, and not one broker with two names.

use super::{ExecutorSettings, ExecutorShared, order};
use parking_lot::Mutex;
use rarog_connectors::connector::LeftSession;
use rarog_control::agent::executor::ExecutorEvent;
use rarog_model::names;
use rarog_model::state::Tombstone;
use rarog_runtime::support::secrets::Secrets;
use rarog_runtime::support::settings as connector_settings;
use rarog_runtime::wiring::filled_in;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// Maximum number of queued sessions. Further requests are rejected and retried later.
const QUEUE_LIMIT: usize = 10_000;
/// Maximum number of threads. An unreachable broker blocks a thread for each of its sessions.
const THREADS_LIMIT: usize = 4;
/// Timeout for one broker.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct SessionRemover(Mutex<RemovalQueue>);

#[derive(Default)]
struct RemovalQueue {
    waiting: VecDeque<(String, Tombstone)>,
    /// The queued and in-progress sessions.
    known: BTreeSet<String>,
    threads: usize,
}

impl SessionRemover {
    /// Dequeues a session. On `None`, the calling thread must exit.
    fn next(&self) -> Option<(String, Tombstone)> {
        let mut sessions = self.0.lock();
        let next = sessions.waiting.pop_front();
        sessions.threads -= usize::from(next.is_none());
        next
    }
}

/// Queues a session for removal.
pub(super) fn remove(shared: &Arc<ExecutorShared>, session: &str, tombstone: &Tombstone) {
    let refused = {
        let mut sessions = shared.session_remover.0.lock();
        if sessions.known.contains(session) {
            return;
        }
        if sessions.waiting.len() >= QUEUE_LIMIT {
            Some(format!("{QUEUE_LIMIT} sessions are already waiting to be removed"))
        } else {
            sessions.known.insert(session.to_owned());
            sessions.waiting.push_back((session.to_owned(), tombstone.clone()));
            start(shared, &mut sessions);
            None
        }
    };
    if let Some(reason) = refused {
        shared.emit(ExecutorEvent::SessionRemoved { session: session.to_owned(), result: Err(reason) });
    }
}

/// Spawns a thread if below the limit. If no thread can be started, queued sessions wait for the next request.
fn start(shared: &Arc<ExecutorShared>, sessions: &mut RemovalQueue) {
    if sessions.threads >= THREADS_LIMIT {
        return;
    }
    let shared = shared.clone();
    let body = move || {
        while let Some((session, tombstone)) = shared.session_remover.next() {
            let secrets = shared.settings.secrets();
            let result = remove_session(&session, &tombstone, &shared.settings, &secrets)
                .map_err(|error| secrets.redact_text(&error.to_string()));
            shared.session_remover.0.lock().known.remove(&session);
            shared.emit(ExecutorEvent::SessionRemoved { session, result });
        }
    };
    sessions.threads += usize::from(thread::Builder::new().name("session-removal".into()).spawn(body).is_ok());
}

fn remove_session(
    name: &str,
    tombstone: &Tombstone,
    settings: &ExecutorSettings,
    secrets: &Secrets,
) -> Result<(), Box<dyn std::error::Error>> {
    let connector = filled_in::connector(secrets, &order::connector(&tombstone.connector)?)?;
    let (kind, connector) = connector_settings::of_use(&connector, &[])?;
    let session = LeftSession {
        client_id: names::client_of(name),
        moved: &order::filters(secrets, &tombstone.moved),
        expiry: order::SESSION_EXPIRY,
        timeout: BROKER_TIMEOUT,
        policy: &settings.policy,
    };
    if !kind.remove_session(&connector, &session)? {
        tracing::info!(session = name, "its pipeline still uses this broker under another name: nothing to remove");
    }
    Ok(())
}
