//! The right to use a client id that several processes share: on a cluster, coordinators decide which of them owns it.
//!
//! ```text
//!   ask ── Granted ──> CONNECT ── CONNACK ──> ask ── Granted ──> publish, subscribe, acknowledge
//!    ^ └── Denied ───> the end                 ├──── Denied ───> the end
//!    └──── Unknown, back-off <─────────────────┴──── Unknown: disconnect
//! ```
//! A client that loses its id to another one sees only that the connection ends, as if the broker had gone away. With a
//! permit it asks instead of guessing. Invariant: after a CONNACK nothing is sent before the permit was asked once more
//! and granted.

use super::link::SessionEnd;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// How long one answer may take, ms. The connection is not read meanwhile: much less than the shortest keep-alive.
const ASK_LIMIT_MS: u64 = 1500;

/// The reason reported for a connection that is waiting for its permit.
pub const WAITING_FOR_OWNER: &str = "waiting for owner confirmation";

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

/// What stands before the use of a connection: a permit, or nothing.
#[derive(Clone, Default)]
pub(crate) struct PermitCheck(Option<Arc<dyn Permit>>);

impl PermitCheck {
    pub(crate) fn new(permit: Option<Arc<dyn Permit>>) -> Self {
        Self(permit)
    }

    /// Is there somebody who decides?
    pub(crate) fn has_permit(&self) -> bool {
        self.0.is_some()
    }

    /// What ends a connection that the broker has just accepted, if anything does.
    pub(crate) async fn bars(&self) -> Option<SessionEnd> {
        match self.ask().await {
            Permission::Granted => None,
            Permission::Denied => Some(SessionEnd::Superseded),
            Permission::Unknown => Some(SessionEnd::Unconfirmed),
        }
    }

    /// May the connection be made, or used?
    pub(crate) async fn ask(&self) -> Permission {
        let Some(permit) = &self.0 else { return Permission::Granted };
        let answer = tokio::time::timeout(Duration::from_millis(ASK_LIMIT_MS), permit.ask());
        answer.await.unwrap_or(Permission::Unknown)
    }
}
