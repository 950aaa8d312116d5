//! Limits how much an unauthenticated client may send.
//!
//! A handler sets a read limit on its connection before it reads from an unauthenticated client, and lifts it after
//! authentication. Invariant: a limited connection yields no more bytes than the limit, which bounds its memory use.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const UNLIMITED: usize = usize::MAX;

/// The remaining read limit of a connection, available as a request extension. Initially unlimited.
#[derive(Clone, Debug)]
pub struct ReadAllowance(Arc<AtomicUsize>);

impl Default for ReadAllowance {
    fn default() -> ReadAllowance {
        ReadAllowance(Arc::new(AtomicUsize::new(UNLIMITED)))
    }
}

impl ReadAllowance {
    /// Allows `bytes` more bytes, after which reads fail.
    pub fn limit(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    /// Removes the limit.
    pub fn lift(&self) {
        self.0.store(UNLIMITED, Ordering::Relaxed);
    }
}

/// A stream that enforces a read allowance.
pub(super) struct AllowedReads<S> {
    stream: S,
    allowance: ReadAllowance,
}

impl<S> AllowedReads<S> {
    pub(super) fn new(stream: S, allowance: ReadAllowance) -> AllowedReads<S> {
        AllowedReads { stream, allowance }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AllowedReads<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let left = self.allowance.0.load(Ordering::Relaxed);
        if left == UNLIMITED {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        // Read one extra byte to distinguish exceeding the limit from reaching it.
        let room = buffer.remaining().min(left + 1);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(room));
        let read = Pin::new(&mut self.stream).poll_read(cx, &mut part);
        let count = part.filled().len();
        if count > left {
            let message = "the client sent too much data before authenticating";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, message)));
        }
        buffer.advance(count);
        // The only concurrent change is the handler lifting the limit, which must be preserved.
        _ = self.allowance.0.compare_exchange(left, left - count, Ordering::Relaxed, Ordering::Relaxed);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AllowedReads<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn reads_are_limited_until_lifted() {
        let sent = [7; 100];
        for (limit, lifted_after, expected) in [
            (None, None, Ok(100)),
            (Some(100), None, Ok(100)),
            (Some(99), None, Err(90)),
            (Some(50), Some(10), Ok(100)),
        ] {
            let allowance = ReadAllowance::default();
            let mut reads = AllowedReads::new(tokio::io::join(&sent[..], tokio::io::sink()), allowance.clone());
            if let Some(limit) = limit {
                allowance.limit(limit);
            }
            let mut read = 0;
            let mut buffer = [0; 10];
            let ended = loop {
                if lifted_after.is_some_and(|after| read >= after) {
                    allowance.lift();
                }
                match reads.read(&mut buffer).await {
                    Ok(0) => break Ok(read),
                    Ok(count) => {
                        assert_eq!(buffer[..count], sent[..count]);
                        read += count;
                    }
                    Err(_) => break Err(read),
                }
            };
            assert_eq!(ended, expected, "{limit:?} {lifted_after:?}");
        }
    }
}
