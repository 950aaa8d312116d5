//! Reads a pipe on a dedicated thread, so that pulling never blocks.
//!
//! The thread is detached, because a blocking read cannot be cancelled. It exits at the end of the input, or on the
//! first read after the pipe is dropped.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

/// Bytes per read.
const READ_BYTES: usize = 64 * 1024;
/// The maximum number of queued reads.
const QUEUE_READS: usize = 16;

/// The result of polling a pipe.
#[derive(Debug)]
pub enum PipeRead {
    Bytes(Vec<u8>),
    /// No data is available yet.
    Nothing,
    /// The end of the input.
    End,
    Failed(io::Error),
}

type PipeWaker = Box<dyn Fn() + Send + Sync>;

#[derive(Default)]
struct Queue {
    reads: VecDeque<Vec<u8>>,
    /// No more reads follow.
    ended: bool,
    error: Option<io::Error>,
    /// Whether the consumer has been dropped.
    dropped: bool,
    wakers: Vec<PipeWaker>,
}

#[derive(Default)]
struct PipeQueue {
    queue: Mutex<Queue>,
    taken: Condvar,
}

impl PipeQueue {
    /// Updates the queue and wakes the consumer. Returns `false` if the consumer has been dropped.
    fn put(&self, change: impl FnOnce(&mut Queue)) -> bool {
        let mut queue = self.queue.lock();
        while queue.reads.len() >= QUEUE_READS && !queue.dropped {
            self.taken.wait(&mut queue);
        }
        change(&mut queue);
        for wake in &queue.wakers {
            wake();
        }
        !queue.dropped
    }
}

pub struct Pipe {
    shared: Arc<PipeQueue>,
}

impl Pipe {
    /// Starts reading.
    pub fn new(input: impl Read + Send + 'static) -> io::Result<Pipe> {
        let shared = Arc::new(PipeQueue::default());
        let of_thread = shared.clone();
        std::thread::Builder::new().name("pipe".into()).spawn(move || read_all(input, &of_thread))?;
        Ok(Pipe { shared })
    }

    /// Returns whether the queue is empty.
    pub fn is_quiet(&self) -> bool {
        self.shared.queue.lock().reads.is_empty()
    }

    /// Takes the oldest queued read.
    pub fn take(&self) -> PipeRead {
        let mut queue = self.shared.queue.lock();
        if let Some(bytes) = queue.reads.pop_front() {
            self.shared.taken.notify_one();
            return PipeRead::Bytes(bytes);
        }
        match queue.error.take() {
            Some(error) => PipeRead::Failed(error),
            None if queue.ended => PipeRead::End,
            None => PipeRead::Nothing,
        }
    }

    /// Registers a callback to invoke when data is available.
    pub fn on_data(&self, wake: PipeWaker) {
        self.shared.queue.lock().wakers.push(wake);
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.shared.queue.lock().dropped = true;
        self.shared.taken.notify_one();
    }
}

fn read_all(mut input: impl Read, shared: &PipeQueue) {
    loop {
        let mut bytes = vec![0; READ_BYTES];
        let wanted = match input.read(&mut bytes) {
            Ok(0) => {
                shared.put(|queue| queue.ended = true);
                return;
            }
            Ok(count) => {
                bytes.truncate(count);
                shared.put(|queue| queue.reads.push_back(bytes))
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => true,
            Err(error) => {
                shared.put(|queue| (queue.ended, queue.error) = (true, Some(error)));
                return;
            }
        };
        if !wanted {
            return;
        }
    }
}
