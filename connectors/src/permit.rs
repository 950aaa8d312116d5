//! The right to use a client id that several processes share: on a cluster, coordinators decide which of them owns it.
//!
//! ```text
//!   ask ── Granted ──> CONNECT ── CONNACK ──> ask ── Granted ──> publish, subscribe, acknowledge
//!    ^ └── Denied ───> the end                 ├──── Denied ───> the end
//!    └──── Unknown, back-off <─────────────────┴──── Unknown: disconnect
//! ```
//! To a client, losing its id to another client looks like a broker failure. A permit lets it check ownership instead
//! of guessing. Invariant: after a CONNACK, nothing is sent until the permit is granted again.

pub use crate::client_identity::{Permission, PermissionRequest, Permit};
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a permit request. The connection is not read meanwhile, so this is far below the minimum keep-alive.
const PERMIT_TIMEOUT_MS: u64 = 1500;

/// The reason reported for a connection that is waiting for its permit.
pub const WAITING_FOR_OWNER: &str = "waiting for owner confirmation";

/// An optional permit that guards a connection.
#[derive(Clone, Default)]
pub(crate) struct PermitCheck(Option<Arc<dyn Permit>>);

impl PermitCheck {
    pub(crate) fn new(permit: Option<Arc<dyn Permit>>) -> Self {
        Self(permit)
    }

    pub(crate) fn has_permit(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether the connection may be opened or used.
    pub(crate) async fn ask(&self) -> Permission {
        let Some(permit) = &self.0 else { return Permission::Granted };
        let answer = tokio::time::timeout(Duration::from_millis(PERMIT_TIMEOUT_MS), permit.ask());
        answer.await.unwrap_or(Permission::Unknown)
    }
}
