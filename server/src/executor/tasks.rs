//! The threads on which supervisors and their blocking work run.

use super::PIPELINES_LIMIT;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::LazyLock;
use std::task::Poll;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, spawn_blocking};

/// The runtime for all supervisors: one worker thread and a blocking pool.
pub(super) static THREADS: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    let mut threads = Builder::new_multi_thread();
    // All pipelines may block on a broker simultaneously while stopping.
    threads.worker_threads(1).max_blocking_threads(PIPELINES_LIMIT).thread_name("supervisor").enable_time().build()
});

/// Spawns a background task on the supervisors' runtime.
pub(super) fn spawn_task(watch: impl Future<Output = ()> + Send + 'static) {
    // Without the runtime no pipeline can start either, and the error is reported there.
    if let Ok(threads) = THREADS.as_ref() {
        threads.spawn(watch);
    }
}

/// Runs blocking or slow work on the blocking pool.
pub(super) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    join_blocking(spawn_blocking(work)).await
}

pub(super) async fn join_blocking<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // The task is cancelled only when the process exits.
        Err(Err(_)) => pending().await,
    }
}

/// Awaits a future, returning `None` if it panics.
pub(super) async fn catch_panic<T>(work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    let poll = poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(poll) => poll.map(Some),
        Err(_) => Poll::Ready(None),
    });
    poll.await
}
