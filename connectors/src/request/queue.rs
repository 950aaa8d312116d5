//! The request queue and connection pool of a lookup client.
//!
//! ```text
//!   look_up ──> queue ──> at most `concurrency` attempts, a connection each ──> reply
//! ```
//! A connection is opened when all pooled ones are busy. Invariant: a connection is reused only after a complete
//! response.

use super::attempt::{AttemptEnd, KeyServer, attempt};
use super::{Reply, RequestClient, RequestError};
use crate::error::{OpenError, TransportError};
use crate::failure_log::{FailureLog, TroubleHook};
use crate::io_threads::ConnectionTask;
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{Id, JoinSet};

/// The delay after a failed connect, so that a wrong password does not cause a login attempt per key.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The idle time after which a connection is discarded, because a router may have silently dropped it.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Starts a client of a server.
pub(crate) fn start<S: KeyServer>(
    server: S,
    concurrency: usize,
    timeout: Duration,
    trouble: TroubleHook,
) -> Result<Box<dyn RequestClient>, OpenError> {
    let (requests, arrivals) = unbounded_channel();
    let queue = RequestQueue {
        server: Arc::new(server),
        concurrency,
        timeout,
        trouble: FailureLog::new(trouble),
        waiting: VecDeque::new(),
        attempts: JoinSet::new(),
        in_flight: HashMap::new(),
        idle: Vec::new(),
        last_answer: None,
        refusal: None,
    };
    let task = ConnectionTask::spawn(|_| queue.run(arrivals));
    let task = task.map_err(OpenError::Spawn)?;
    Ok(Box::new(QueueingClient { requests, _task: task }))
}

struct QueueingClient {
    requests: UnboundedSender<OpenRequest>,
    _task: ConnectionTask,
}

impl RequestClient for QueueingClient {
    fn look_up(&self, key: String, reply: Box<dyn FnOnce(Reply) + Send>) {
        // The queue lives as long as this client.
        _ = self.requests.send(OpenRequest { key, reply, since: Instant::now(), was_put_back: false });
    }
}

struct OpenRequest {
    key: String,
    reply: Box<dyn FnOnce(Reply) + Send>,
    /// When it entered the queue, or left it.
    since: Instant,
    /// Whether it was requeued after a failed connect, to wait for an existing connection.
    was_put_back: bool,
}

struct RequestQueue<S: KeyServer> {
    server: Arc<S>,
    concurrency: usize,
    timeout: Duration,
    trouble: FailureLog,
    waiting: VecDeque<OpenRequest>,
    attempts: JoinSet<AttemptEnd<S::Connection>>,
    in_flight: HashMap<Id, OpenRequest>,
    /// The idle connections with the time of their last response, newest last.
    idle: Vec<(S::Connection, Instant)>,
    last_answer: Option<Instant>,
    /// The time and reason of the last failed connect.
    refusal: Option<(Instant, String)>,
}

impl<S: KeyServer> RequestQueue<S> {
    async fn run(mut self, mut arrivals: UnboundedReceiver<OpenRequest>) {
        loop {
            tokio::select! {
                request = arrivals.recv() => match request {
                    Some(request) => self.waiting.push_back(request),
                    None => return,
                },
                Some(ended) = self.attempts.join_next_with_id() => match ended {
                    Ok((id, end)) => self.ended(id, end),
                    Err(error) => self.ended(error.id(), AttemptEnd::Broken(TransportError::Io(std::io::Error::other(error)))),
                },
            }
            self.begin_attempts();
        }
    }

    fn begin_attempts(&mut self) {
        let stale = self.idle.partition_point(|(_, since)| since.elapsed() >= MAX_IDLE);
        self.idle.drain(..stale);
        self.refusal.take_if(|(at, _)| at.elapsed() >= CONNECT_PAUSE);
        while self.attempts.len() < self.concurrency {
            let refusal = self.refusal.as_ref().filter(|_| self.idle.is_empty());
            // Another connect would be its last chance.
            let awaits_connection = self.idle.is_empty() && self.waiting.front().is_some_and(|next| next.was_put_back);
            if (refusal.is_some() || awaits_connection) && !self.attempts.is_empty() {
                return;
            }
            let Some(request) = self.waiting.pop_front() else { return };
            let request = OpenRequest { since: Instant::now(), ..request };
            if let Some((_, reason)) = refusal {
                self.reply(request, Err(RequestError::Failed(reason.clone())));
                continue;
            }
            let kept = self.idle.pop().map(|(connection, _)| connection);
            let task = self.attempts.spawn(attempt(self.server.clone(), kept, request.key.clone(), self.timeout));
            self.in_flight.insert(task.id(), request);
        }
    }

    fn ended(&mut self, id: Id, end: AttemptEnd<S::Connection>) {
        let request = self.in_flight.remove(&id).expect("every attempt has its request");
        match end {
            AttemptEnd::Answered(connection, result) => {
                self.last_answer = Some(Instant::now());
                self.idle.push((connection, Instant::now()));
                self.reply(request, result);
            }
            AttemptEnd::Unconnected(error) => {
                let reason = error.to_string();
                self.refusal = Some((Instant::now(), reason.clone()));
                if request.was_put_back {
                    self.reply(request, Err(RequestError::Failed(reason)));
                } else {
                    // A server at its connection limit may still serve the existing connections.
                    self.waiting.push_front(OpenRequest { was_put_back: true, ..request });
                }
            }
            AttemptEnd::Broken(error) => self.reply(request, Err(RequestError::Failed(error.to_string()))),
            AttemptEnd::TimedOut => {
                let is_silent = self.last_answer.is_none_or(|at| at <= request.since);
                self.reply(request, Err(RequestError::Timeout));
                if is_silent {
                    self.give_up_overdue();
                }
            }
        }
    }

    /// Fails the requests that have been queued for a full timeout. Called when the server is unresponsive.
    fn give_up_overdue(&mut self) {
        let now = Instant::now();
        for request in std::mem::take(&mut self.waiting) {
            if now.duration_since(request.since) >= self.timeout {
                self.reply(request, Err(RequestError::Timeout));
            } else {
                self.waiting.push_back(request);
            }
        }
    }

    fn reply(&self, request: OpenRequest, result: Result<Bytes, RequestError>) {
        let took = request.since.elapsed();
        match &result {
            Ok(_) | Err(RequestError::NotFound) => self.trouble.record_success(),
            Err(RequestError::Timeout) => {
                self.trouble.record_failure(&format!("no answer within {} ms", self.timeout.as_millis()))
            }
            Err(RequestError::Failed(reason)) => self.trouble.record_failure(reason),
        }
        (request.reply)(Reply { result, took });
    }
}

#[cfg(test)]
mod tests {
    use super::super::attempt::KeyAnswer;
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
    use std::sync::mpsc::channel;

    /// Accepts one connection, and responds after the pause between connects.
    struct SlowServer {
        is_full: AtomicBool,
    }

    impl KeyServer for SlowServer {
        type Connection = ();

        async fn connect(&self) -> Result<(), TransportError> {
            if self.is_full.swap(true, SeqCst) { Err(TransportError::Closed) } else { Ok(()) }
        }

        async fn look_up(&self, (): &mut (), _: &str) -> Result<KeyAnswer, TransportError> {
            tokio::time::sleep(2 * CONNECT_PAUSE).await;
            Ok(Ok(Bytes::new()))
        }
    }

    #[test]
    fn slow_server_at_its_connection_limit_answers_all_requests() {
        let server = SlowServer { is_full: AtomicBool::new(false) };
        let client = start(server, 4, Duration::from_secs(60), Box::new(|_| ())).unwrap();
        let (sender, replies) = channel();
        for key in 0..4 {
            let sender = sender.clone();
            client.look_up(key.to_string(), Box::new(move |reply| _ = sender.send(reply.result)));
        }
        assert_eq!(replies.iter().take(4).collect::<Vec<_>>(), vec![Ok(Bytes::new()); 4]);
    }
}
