//! Counts panics, including those caught at task and pipeline boundaries.

use std::collections::BTreeMap;
use std::panic;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;

type PanicCounts = Mutex<BTreeMap<Option<String>, u64>>;

/// Keyed by thread name.
static COUNTS: LazyLock<PanicCounts> = LazyLock::new(|| {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        *COUNTS.lock().unwrap_or_else(PoisonError::into_inner).entry(name()).or_default() += 1;
        hook(panic);
    }));
    PanicCounts::default()
});

fn name() -> Option<String> {
    thread::current().name().map(String::from)
}

/// Returns the number of panics on threads with the current thread's name.
pub fn count() -> u64 {
    COUNTS.lock().unwrap_or_else(PoisonError::into_inner).get(&name()).copied().unwrap_or(0)
}
