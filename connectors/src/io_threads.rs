//! The threads that all connections of this process share.
//!
//! ```text
//!   MqttSource, MqttSink, HttpSource, HttpSink ──> ConnectionTask ──> threads "connections", one per processor
//! ```
//! They start with the first connection and stay. Callbacks run on them, those of one connection one after the other. One that
//! comes with every message must not block: other connections wait behind it. Those that come rarely may write to a file or a
//! terminal ([`may_block`]). A callback may end any connection, its own as well; it does not wait for that.
//!
//! Invariant: nothing on these threads waits for another task of them.

use parking_lot::Mutex;
use std::convert::Infallible;
use std::io;
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{AbortHandle, block_in_place};

/// Threads at the least: one that is busy does not hold up everybody.
const FEWEST_THREADS: usize = 2;
/// Threads at the most, however many processors there are.
const MOST_THREADS: usize = 16;
/// Further threads for callbacks that block and for names that are looked up; they end when they are not needed.
const MOST_HELPERS: usize = 64;

static RUNTIME: OnceLock<Runtime> = OnceLock::new();

/// The runtime, which the first call starts.
fn runtime() -> io::Result<&'static Runtime> {
    static STARTING: Mutex<()> = Mutex::new(());
    let _starting = STARTING.lock();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }
    let threads = thread::available_parallelism().map_or(FEWEST_THREADS, usize::from);
    let threads = threads.clamp(FEWEST_THREADS, MOST_THREADS);
    let mut runtime = Builder::new_multi_thread();
    runtime.worker_threads(threads).max_blocking_threads(MOST_HELPERS).thread_name("connections").enable_all();
    let runtime = runtime.build()?;
    Ok(RUNTIME.get_or_init(|| runtime))
}

/// Runs something on the calling thread that needs the network, and waits for it. Not for callbacks.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> io::Result<T> {
    Ok(runtime()?.block_on(work))
}

/// Is this one of the shared threads, so that a callback is the caller?
pub(crate) fn is_current() -> bool {
    let shared = RUNTIME.get().map(|runtime| runtime.handle().id());
    shared.is_some() && Handle::try_current().ok().map(|handle| handle.id()) == shared
}

/// Until when the caller may wait: a callback not at all, because what it waits for may need its thread.
pub(crate) fn latest(deadline: Instant) -> Instant {
    if is_current() { deadline.min(Instant::now()) } else { deadline }
}

/// Calls back somebody who may take his time; other connections go on meanwhile.
pub(crate) fn may_block<T>(callback: impl FnOnce() -> T) -> T {
    if is_current() && !thread::panicking() { block_in_place(callback) } else { callback() }
}

/// A connection at work.
pub(crate) struct ConnectionTask {
    abort: AbortHandle,
    ended: Mutex<Receiver<Infallible>>,
}

/// Held by everything that belongs to a connection: it has ended when the last one is dropped.
#[derive(Clone)]
pub(crate) struct TaskGuard {
    _alive: Sender<Infallible>,
}

impl ConnectionTask {
    /// Starts a connection. It ends by itself, or is dropped where it stands by [`ConnectionTask::cut`].
    pub(crate) fn spawn<F>(connection: impl FnOnce(TaskGuard) -> F) -> io::Result<ConnectionTask>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (alive, ended) = channel();
        let guard = TaskGuard { _alive: alive };
        // In this order they are dropped, also if it is cut before it has begun.
        let parts = (connection(guard.clone()), guard);
        let task = runtime()?.spawn(async move {
            let (connection, _guard) = parts;
            connection.await;
        });
        Ok(ConnectionTask { abort: task.abort_handle(), ended: Mutex::new(ended) })
    }

    /// Waits until it has ended by itself; false at the deadline.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let deadline = latest(Instant::now() + timeout);
        let ended = self.ended.lock();
        let left = deadline.saturating_duration_since(Instant::now());
        ended.recv_timeout(left) == Err(RecvTimeoutError::Disconnected)
    }

    /// Ends it wherever it stands, and waits until it is gone, unless a callback is the caller.
    pub(crate) fn cut(&self) {
        self.abort.abort();
        if !is_current() {
            // Nothing is ever sent: the answer is that the last guard is gone.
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

    const PATIENCE: Duration = Duration::from_secs(10);

    #[test]
    fn a_task_that_is_cut_is_gone_with_all_that_belongs_to_it() {
        let (dropped, told) = channel::<()>();
        let task = ConnectionTask::spawn(|guard| async move {
            tokio::spawn(async move {
                let _held = (dropped, guard);
                tokio::time::sleep(Duration::from_millis(20)).await;
            });
            pending().await
        });
        let task = task.expect("threads can be started");
        assert!(!task.wait(Duration::ZERO));
        task.cut();
        assert!(told.try_recv() == Err(std::sync::mpsc::TryRecvError::Disconnected));
        assert!(task.wait(PATIENCE));
    }

    #[test]
    fn callbacks_that_block_hold_nobody_up() {
        // As many as there may be threads, each waiting for one that comes later.
        let mut tasks = Vec::new();
        let mut next = None::<Receiver<()>>;
        for _ in 0..MOST_THREADS * 2 {
            let (sender, receiver) = channel();
            let before = next.replace(receiver);
            let wait = move |_| async move {
                may_block(|| before.map(|before| before.recv_timeout(PATIENCE).expect("the one before is through")));
                _ = sender.send(());
            };
            tasks.push(wait);
        }
        let tasks: Vec<_> = tasks.into_iter().rev().map(ConnectionTask::spawn).collect();
        assert!(tasks.into_iter().all(|task| task.expect("threads can be started").wait(PATIENCE)));
    }

    #[test]
    fn a_callback_can_end_its_own_task() {
        let (sender, own) = channel::<ConnectionTask>();
        let (done, ended) = channel();
        let task = ConnectionTask::spawn(|_| async move {
            let own = may_block(|| own.recv_timeout(PATIENCE)).expect("it is sent");
            own.cut();
            assert!(is_current() && !own.wait(PATIENCE));
            done.send(()).expect("the test waits");
            pending().await
        });
        sender.send(task.expect("threads can be started")).expect("the task waits");
        ended.recv_timeout(PATIENCE).expect("it does not wait for itself");
    }
}
