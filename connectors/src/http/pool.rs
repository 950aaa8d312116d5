//! Provides the connections of hyper-util's pool, and limits their number.
//!
//! The pool starts to connect whenever no connection is idle, even if one is just being returned. At the limit, such an
//! attempt waits, and is dropped if its request gets another connection.

use super::config::HttpTarget;
use crate::error::TransportError;
use crate::server_login::ServerStream;
use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// After this wait the limit is exceeded, because a connection that cannot flush may never close.
const SLOT_WAIT: Duration = Duration::from_secs(2);

tokio::task_local! {
    /// Set while a request is polled. The pool moves attempts that no request waits for to other tasks.
    pub(super) static IN_REQUEST: ();
}

/// Whether a connection has carried a response.
#[derive(Clone, Default)]
pub(super) struct WasUsed(pub(super) Arc<AtomicBool>);

#[derive(Clone)]
pub(super) struct TargetConnector {
    pub(super) target: Arc<HttpTarget>,
    pub(super) slots: Arc<Semaphore>,
}

impl tower_service::Service<Uri> for TargetConnector {
    type Response = PooledStream;
    type Error = Arc<TransportError>;
    type Future = BoxFuture<'static, Result<PooledStream, Self::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let TargetConnector { target, slots } = self.clone();
        Box::pin(async move {
            let slot = {
                let mut slot = pin!(timeout(SLOT_WAIT.min(target.timeout / 2), slots.acquire_owned()));
                let while_wanted = poll_fn(|cx| match IN_REQUEST.try_with(|()| ()) {
                    Ok(()) => slot.as_mut().poll(cx).map(Ok),
                    Err(_) => Poll::Ready(Err(TransportError::Closed)),
                });
                while_wanted.await?.ok().and_then(Result::ok)
            };
            // Requests time out earlier. This ends the attempts that outlive theirs.
            let limit = target.timeout.saturating_mul(2);
            let stream = timeout(limit, target.connect()).await;
            let stream = stream.unwrap_or(Err(TransportError::Timeout { awaited: "connection", limit }))?;
            Ok(PooledStream { io: TokioIo::new(stream), is_proxy: target.forwarding_proxy().is_some(), _slot: slot })
        })
    }
}

pub(super) struct PooledStream {
    io: TokioIo<Box<dyn ServerStream>>,
    is_proxy: bool,
    _slot: Option<OwnedSemaphorePermit>,
}

impl Connection for PooledStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxy).extra(WasUsed::default())
    }
}

impl Read for PooledStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for PooledStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
