//! The threads that all connections of this process share.
//!
//! ```text
//!   MqttSource, MqttSink, HttpSource, HttpSink ──> ConnectionTask ──> threads "connections", one per processor
//! ```
//! The threads start with the first connection and never exit. Callbacks run on them, sequentially for each connection.
//! Per-message callbacks must not block, because that stalls other connections. Infrequent ones may write to a file or
//! terminal ([`may_block`]). A callback may abort any connection, including its own, but does not wait for it to end.
//!
//! Invariant: no task on these threads blocks on another.

use parking_lot::Mutex;
use std::convert::Infallible;
use std::io;
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{AbortHandle, block_in_place};

/// The minimum number of threads, so that one busy thread does not stall all connections.
const MIN_THREADS: usize = 2;
/// The maximum number of threads, regardless of the CPU count.
const MAX_THREADS: usize = 16;
/// The maximum number of extra threads for blocking callbacks and DNS lookups. They exit when idle.
const MAX_BLOCKING_THREADS: usize = 64;

static RUNTIME: OnceLock<Runtime> = OnceLock::new();

/// The runtime, which the first call starts.
fn runtime() -> io::Result<&'static Runtime> {
    static STARTING: Mutex<()> = Mutex::new(());
    let _starting = STARTING.lock();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }
    let threads = thread::available_parallelism().map_or(MIN_THREADS, usize::from);
    let threads = threads.clamp(MIN_THREADS, MAX_THREADS);
    let mut runtime = Builder::new_multi_thread();
    runtime.worker_threads(threads).max_blocking_threads(MAX_BLOCKING_THREADS).thread_name("connections").enable_all();
    let runtime = runtime.build()?;
    Ok(RUNTIME.get_or_init(|| runtime))
}

/// Runs a future to completion on the calling thread. Must not be called from a callback.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> io::Result<T> {
    Ok(runtime()?.block_on(work))
}

/// Returns whether this is a shared I/O thread, which means that the caller is a callback.
pub(crate) fn is_current() -> bool {
    let shared = RUNTIME.get().map(|runtime| runtime.handle().id());
    shared.is_some() && Handle::try_current().ok().map(|handle| handle.id()) == shared
}

/// Clamps a deadline to now within a callback, where waiting could deadlock.
pub(crate) fn clamp_deadline(deadline: Instant) -> Instant {
    if is_current() { deadline.min(Instant::now()) } else { deadline }
}

/// Runs a callback that may block, without stalling other connections.
pub(crate) fn may_block<T>(callback: impl FnOnce() -> T) -> T {
    if is_current() && !thread::panicking() { block_in_place(callback) } else { callback() }
}

/// A handle to a connection's task.
pub(crate) struct ConnectionTask {
    abort: AbortHandle,
    ended: Mutex<Receiver<Infallible>>,
}

/// Held by all tasks of a connection, which has ended when the last guard is dropped.
#[derive(Clone)]
pub(crate) struct TaskGuard {
    _alive: Sender<Infallible>,
}

impl ConnectionTask {
    /// Spawns a connection task. It runs to completion unless [`ConnectionTask::abort`] cancels it.
    pub(crate) fn spawn<F>(connection: impl FnOnce(TaskGuard) -> F) -> io::Result<ConnectionTask>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (alive, ended) = channel();
        let guard = TaskGuard { _alive: alive };
        // The tuple fixes the drop order, even if the task is aborted before its first poll. Without the box, the
        // task would hold the future twice: captured, and awaited.
        let parts = (Box::pin(connection(guard.clone())), guard);
        let task = runtime()?.spawn(async move {
            let (connection, _guard) = parts;
            connection.await;
        });
        Ok(ConnectionTask { abort: task.abort_handle(), ended: Mutex::new(ended) })
    }

    /// Waits for the task to finish. Returns `false` on timeout.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let deadline = clamp_deadline(Instant::now() + timeout);
        let ended = self.ended.lock();
        let left = deadline.saturating_duration_since(Instant::now());
        ended.recv_timeout(left) == Err(RecvTimeoutError::Disconnected)
    }

    /// Aborts the task and, unless called from a callback, waits until it has ended.
    pub(crate) fn abort(&self) {
        self.abort.abort();
        if !is_current() {
            // Nothing is ever sent: `recv` returns when the last guard is dropped.
            _ = self.ended.lock().recv();
        }
    }
}

impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;

    const TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn abort_waits_for_subtasks() {
        let (dropped, receiver) = channel::<()>();
        let task = ConnectionTask::spawn(|guard| async move {
            tokio::spawn(async move {
                let _held = (dropped, guard);
                tokio::time::sleep(Duration::from_millis(20)).await;
            });
            pending().await
        });
        let task = task.expect("threads can be started");
        assert!(!task.wait(Duration::ZERO));
        task.abort();
        assert!(receiver.try_recv() == Err(std::sync::mpsc::TryRecvError::Disconnected));
        assert!(task.wait(TIMEOUT));
    }

    #[test]
    fn blocking_callbacks_do_not_stall_others() {
        // More tasks than threads, each waiting for a task that is spawned later.
        let mut tasks = Vec::new();
        let mut next = None::<Receiver<()>>;
        for _ in 0..MAX_THREADS * 2 {
            let (sender, receiver) = channel();
            let before = next.replace(receiver);
            let wait = move |_| async move {
                may_block(|| before.map(|before| before.recv_timeout(TIMEOUT).expect("the previous task finishes")));
                _ = sender.send(());
            };
            tasks.push(wait);
        }
        let tasks: Vec<_> = tasks.into_iter().rev().map(ConnectionTask::spawn).collect();
        assert!(tasks.into_iter().all(|task| task.expect("threads can be started").wait(TIMEOUT)));
    }

    #[test]
    fn callback_can_abort_own_task() {
        let (sender, own) = channel::<ConnectionTask>();
        let (done, ended) = channel();
        let task = ConnectionTask::spawn(|_| async move {
            let own = may_block(|| own.recv_timeout(TIMEOUT)).expect("it is sent");
            own.abort();
            assert!(is_current() && !own.wait(TIMEOUT));
            done.send(()).expect("the test waits");
            pending().await
        });
        sender.send(task.expect("threads can be started")).expect("the task waits");
        ended.recv_timeout(TIMEOUT).expect("it does not wait for itself");
    }
}
