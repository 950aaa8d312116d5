//! An HTTP/1.1 server with upgrade support.
//!
//! It runs over any [`Listener`], including simulated sockets. Invariants: the connection limit is never exceeded, not
//! counting worker WebSockets, which the gateway owns. Clients that stop sending or reading are disconnected.

use crate::limits::{CONNECTIONS, HEAD_TIMEOUT, RESPONSE_TIMEOUT};
use crate::read_allowance::{AllowedReads, ReadAllowance};
use crate::seams::{BoxStream, Listener};
use crate::write_deadline::WriteDeadline;
use axum::Router;
use axum::body::Body;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinSet, block_in_place};
use tower::ServiceExt;

/// The backoff after a failed accept, which usually means too many open files.
const ACCEPT_PAUSE_MS: u64 = 50;

/// The client's address, available as a request extension.
#[derive(Clone, Debug)]
pub struct ClientAddress(Arc<str>);

impl ClientAddress {
    /// `host:port`.
    pub fn new(address: &str) -> ClientAddress {
        ClientAddress(address.into())
    }

    /// The address without its port.
    pub fn ip(&self) -> &str {
        self.0.rsplit_once(':').map_or(&self.0, |(ip, _)| ip)
    }
}

/// Serves until `stop` is true, then gives in-flight requests up to `grace` to finish.
pub async fn serve(mut listener: Box<dyn Listener>, router: Router, mut stop: watch::Receiver<bool>, grace: Duration) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        // Accept a connection only when a slot is free.
        let permit = tokio::select! {
            permit = slots.clone().acquire_owned() => permit.expect("it is never closed"),
            () = stopped(&mut stop) => break,
        };
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopped(&mut stop) => break,
        };
        match accepted {
            Ok((stream, peer)) => {
                let router = router.clone();
                let stop = stop.clone();
                connections.spawn(async move {
                    connection(stream, ClientAddress::new(&peer), router, stop).await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_PAUSE_MS)).await;
            }
        }
        while connections.try_join_next().is_some() {}
    }
    drop(listener);
    let all = async { while connections.join_next().await.is_some() {} };
    // Dropping the set aborts the remaining connections.
    _ = tokio::time::timeout(grace, all).await;
}

/// Waits until a stop is requested or the sender is dropped.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    _ = stop.wait_for(|stop| *stop).await;
}

async fn connection(stream: BoxStream, peer: ClientAddress, router: Router, mut stop: watch::Receiver<bool>) {
    let allowance = ReadAllowance::default();
    let stream = AllowedReads::new(WriteDeadline::new(stream, RESPONSE_TIMEOUT), allowance.clone());
    let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(peer.clone());
        request.extensions_mut().insert(allowance.clone());
        router.clone().oneshot(request)
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
    tokio::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stopped(&mut stop) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended");
    }
}

/// Runs slow work on the calling thread after moving its other tasks away, so that compiling does not delay heartbeats
/// and probes. A single-threaded runtime, as in simulations, simply blocks.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => block_in_place(work),
        _ => work(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seams::Pending;
    use axum::routing::get;
    use std::io;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::Instant;

    /// A listener that accepts a single connection.
    struct Once(Option<DuplexStream>);

    impl Listener for Once {
        fn accept(&mut self) -> Pending<'_, io::Result<(BoxStream, String)>> {
            match self.0.take() {
                Some(stream) => Box::pin(async move { Ok((Box::new(stream) as BoxStream, "peer:1".to_owned())) }),
                None => Box::pin(std::future::pending()),
            }
        }

        fn address(&self) -> io::Result<String> {
            Ok("here:1".into())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reader_is_disconnected() {
        let (mut client, server) = duplex(4096);
        let router = Router::new().route("/", get(|| async { "x".repeat(1 << 20) }));
        let (_running, stop) = watch::channel(false);
        let serving = tokio::spawn(serve(Box::new(Once(Some(server))), router, stop, Duration::ZERO));
        client.write_all(b"GET / HTTP/1.1\r\nhost: here\r\n\r\n").await.expect("the write succeeds");
        let began = Instant::now();
        // Writing fails once the other end is gone.
        while client.write_all(b" ").await.is_ok() {
            assert!(began.elapsed() < RESPONSE_TIMEOUT * 2, "it is still held");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert!(began.elapsed() >= RESPONSE_TIMEOUT);
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.expect("it is closed");
        assert!(answer.len() <= 4096);
        serving.abort();
    }
}
