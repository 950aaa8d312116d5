//! The request queue and connection pool of a lookup client.
//!
//! ```text
//!   look_up ──> queue ──> at most `concurrency` attempts, a connection each ──> reply
//! ```
//! During an outage, requests return to the queue, which pauses. A connection is opened when all pooled ones are busy.
//! Invariant: a connection is reused only after a complete
//! response.

use super::attempt::{AttemptEnd, KeyServer, attempt};
use super::{OnOutage, Reply, RequestClient, RequestError};
use crate::backoff::Backoff;
use crate::error::{OpenError, TransportError};
use crate::failure_log::{FailureLog, TroubleHook};
use crate::io_threads::ConnectionTask;
use crate::outage::{DENIAL_TIMEOUT, Denials};
use crate::random::SplitMix64;
use bytes::Bytes;
use std::collections::{HashMap, VecDeque};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::{Id, JoinSet};
use tokio::time::sleep_until;

/// The delay after a failed connect, so that a wrong password does not cause a login attempt per key.
const CONNECT_PAUSE: Duration = Duration::from_millis(100);
/// The idle time after which a connection is discarded, because a router may have silently dropped it.
const MAX_IDLE: Duration = Duration::from_secs(60);

/// Starts a client of a server.
pub(crate) fn start<S: KeyServer>(
    server: S,
    concurrency: usize,
    timeout: Duration,
    on_outage: OnOutage,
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
        on_outage,
        denials: Denials::new(DENIAL_TIMEOUT),
        paused_until: None,
        backoff: Backoff::up_to(Backoff::LONGEST_AFTER_REFUSAL),
        random: SplitMix64::from_process(),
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
        _ = self.requests.send(OpenRequest {
            key,
            reply,
            since: Instant::now(),
            was_put_back: false,
            denied_since: None,
        });
    }
}

struct OpenRequest {
    key: String,
    reply: Box<dyn FnOnce(Reply) + Send>,
    /// When it entered the queue, or left it.
    since: Instant,
    /// Whether it was requeued after a failed connect, to wait for an existing connection.
    was_put_back: bool,
    denied_since: Option<tokio::time::Instant>,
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
    on_outage: OnOutage,
    denials: Denials,
    /// No attempt begins before this time.
    paused_until: Option<tokio::time::Instant>,
    backoff: Backoff,
    random: SplitMix64,
}

impl<S: KeyServer> RequestQueue<S> {
    async fn run(mut self, mut arrivals: UnboundedReceiver<OpenRequest>) {
        loop {
            let paused_until = self.paused_until;
            tokio::select! {
                () = sleep_until(paused_until.unwrap_or_else(tokio::time::Instant::now)), if paused_until.is_some() => {
                    self.paused_until = None;
                }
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
        while self.attempts.len() < self.concurrency && self.paused_until.is_none() {
            let refusal = self.refusal.as_ref().filter(|_| self.idle.is_empty());
            // Another connect would be its last chance.
            let awaits_connection = self.idle.is_empty() && self.waiting.front().is_some_and(|next| next.was_put_back);
            if (refusal.is_some() || awaits_connection) && !self.attempts.is_empty() {
                return;
            }
            let Some(request) = self.waiting.pop_front() else { return };
            let request = OpenRequest { since: Instant::now(), ..request };
            if let Some((_, reason)) = refusal {
                self.reply(request, Err(RequestError::unavailable(reason)));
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
                    self.reply(request, Err(RequestError::unavailable(reason)));
                } else {
                    // A server at its connection limit may still serve the existing connections.
                    self.waiting.push_front(OpenRequest { was_put_back: true, ..request });
                }
            }
            AttemptEnd::Broken(
                error @ (TransportError::Io(_)
                | TransportError::Closed
                | TransportError::Http(_)
                | TransportError::Timeout { .. }),
            ) if !matches!(&error, TransportError::Io(error) if error.kind() == ErrorKind::InvalidData) => {
                self.reply(request, Err(RequestError::unavailable(error)));
            }
            AttemptEnd::Broken(error) => self.reply(request, Err(RequestError::Failed(error.to_string()))),
            AttemptEnd::TimedOut => {
                let is_silent = self.last_answer.is_none_or(|at| at <= request.since);
                self.reply(request, Err(RequestError::Timeout));
                if is_silent && self.on_outage == OnOutage::Fail {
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

    /// Answers a request, or queues it again if it waits for its server.
    fn reply(&mut self, mut request: OpenRequest, result: Result<Bytes, RequestError>) {
        let took = request.since.elapsed();
        match &result {
            Ok(_) | Err(RequestError::NotFound) => {
                self.trouble.record_success();
                self.denials.record_success();
                self.backoff.reset();
            }
            Err(RequestError::Timeout) => {
                self.trouble.record_failure(&format!("no answer within {} ms", self.timeout.as_millis()))
            }
            Err(error) => self.trouble.record_failure(&error.to_string()),
        }
        let retry_after = match &result {
            _ if self.on_outage == OnOutage::Fail => None,
            Err(RequestError::Timeout) => Some(None),
            Err(RequestError::Unavailable { retry_after, .. }) => Some(*retry_after),
            Err(RequestError::Denied(_)) if self.denials.is_retried(&mut request.denied_since) => Some(None),
            _ => None,
        };
        let Some(retry_after) = retry_after else { return (request.reply)(Reply { result, took }) };
        if self.paused_until.is_none() {
            let delay = Backoff::honouring(self.backoff.next_delay(self.random.next_u64()), retry_after);
            self.paused_until = Some(tokio::time::Instant::now() + delay);
        }
        self.waiting.push_back(OpenRequest { was_put_back: false, ..request });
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
        let client = start(server, 4, Duration::from_secs(60), OnOutage::Fail, Box::new(|_| ())).unwrap();
        let (sender, replies) = channel();
        for key in 0..4 {
            let sender = sender.clone();
            client.look_up(key.to_string(), Box::new(move |reply| _ = sender.send(reply.result)));
        }
        assert_eq!(replies.iter().take(4).collect::<Vec<_>>(), vec![Ok(Bytes::new()); 4]);
    }
}
