//! Ctrl-C and SIGTERM end a server gracefully.

use crate::signals::on_first;
use std::sync::Arc;
use tokio::sync::Notify;

/// Returns a `Notify` that fires on the first signal.
pub fn first() -> Result<Arc<Notify>, String> {
    let notify = Arc::new(Notify::new());
    let of_thread = notify.clone();
    on_first(move || {
        tracing::info!("stopping: a second signal exits immediately");
        of_thread.notify_one();
    })?;
    Ok(notify)
}
