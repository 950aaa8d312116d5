//! The clock of the benchmarks that run on one thread.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// Returns this thread's CPU time if available, or else the elapsed wall-clock time.
pub fn cpu_time() -> Duration {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    // The scheduler updates the count, which otherwise lags by up to a timer tick of several milliseconds.
    std::thread::yield_now();
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok();
    let nanos = stat.and_then(|stat| stat.split(' ').next()?.parse().ok());
    nanos.map_or_else(|| BEGAN.elapsed(), Duration::from_nanos)
}
