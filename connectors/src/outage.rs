//! Tells the failures of a server from those of a request. A client waits for a server, but gives a request up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Load balancers and renewed keys deny requests for a while, but a wrong address or key does so for good.
pub(crate) const DENIAL_TIMEOUT: Duration = Duration::from_secs(60);

/// What an HTTP error status is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blame {
    /// The server cannot answer at the moment.
    Outage,
    /// The server does not admit this client, or does not know the address.
    Denial,
    Request,
}

impl Blame {
    pub fn of_status(status: u16) -> Blame {
        match status {
            408 | 429 | 502..=504 => Blame::Outage,
            401 | 403..=405 => Blame::Denial,
            _ => Blame::Request,
        }
    }
}

/// Decides whether denied requests are repeated. Once one has been denied for the whole timeout, none is until one succeeds.
pub(crate) struct Denials {
    timeout: Duration,
    is_lasting: AtomicBool,
}

impl Denials {
    pub fn new(timeout: Duration) -> Denials {
        Denials { timeout, is_lasting: AtomicBool::new(false) }
    }

    /// Records a denial. `since` belongs to the request, and holds the time of its first one.
    pub fn is_retried(&self, since: &mut Option<Instant>) -> bool {
        let is_over = since.get_or_insert_with(Instant::now).elapsed() >= self.timeout;
        !(self.is_lasting.fetch_or(is_over, Ordering::Relaxed) || is_over)
    }

    pub fn record_success(&self) {
        self.is_lasting.store(false, Ordering::Relaxed);
    }
}
