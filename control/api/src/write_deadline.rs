//! Disconnects clients that do not read their responses.
//!
//! The timer starts when a write blocks and stops only when the whole buffer is written, so reading an occasional byte
//! does not reset it. Invariant: one write never holds a connection for longer than the limit.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// A stream whose writes have a deadline.
pub(super) struct WriteDeadline<S> {
    stream: S,
    limit: Duration,
    /// Runs while a write is blocked.
    clock: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteDeadline<S> {
    pub(super) fn new(stream: S, limit: Duration) -> WriteDeadline<S> {
        WriteDeadline { stream, limit, clock: None }
    }

    /// Updates the timer from the result of writing `bytes` bytes.
    fn track_write(
        &mut self,
        cx: &mut Context<'_>,
        bytes: usize,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match written {
            Poll::Ready(Ok(taken)) if taken < bytes => {
                // A partial write continues with the next call.
                self.start();
                written
            }
            Poll::Ready(_) => {
                self.clock = None;
                written
            }
            Poll::Pending => self.wait(cx),
        }
    }

    fn start(&mut self) -> &mut Pin<Box<Sleep>> {
        let limit = self.limit;
        self.clock.get_or_insert_with(|| Box::pin(sleep(limit)))
    }

    fn wait<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        match self.start().as_mut().poll(cx) {
            Poll::Ready(()) => {
                Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client is not reading the response")))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteDeadline<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteDeadline<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.track_write(cx, bytes.len(), written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.track_write(cx, parts.iter().map(|part| part.len()).sum(), written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_flush(cx) {
            Poll::Pending => self.wait(cx),
            ready => ready,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Pending => self.wait(cx),
            ready => ready,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::{Instant, timeout};

    const LIMIT: Duration = Duration::from_secs(30);

    /// Writes more than the buffer holds to a reader with the given rate. Returns the result and the elapsed time.
    async fn write_to(bytes_per_second: usize) -> (io::Result<()>, Duration) {
        let (mut reader, writer) = duplex(64);
        let mut writer = WriteDeadline::new(writer, LIMIT);
        let reading = tokio::spawn(async move {
            let mut buffer = vec![0; bytes_per_second.max(1)];
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                if bytes_per_second > 0 && reader.read(&mut buffer).await.is_ok_and(|count| count == 0) {
                    return;
                }
            }
        });
        let began = Instant::now();
        let written = timeout(LIMIT * 10, writer.write_all(&[7; 1000])).await.expect("it ends");
        reading.abort();
        (written, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_reader_times_out() {
        for bytes_per_second in [0, 1] {
            let (written, took) = write_to(bytes_per_second).await;
            assert_eq!(written.expect_err("it is cut off").kind(), io::ErrorKind::TimedOut);
            assert!(took >= LIMIT && took < LIMIT + Duration::from_secs(2), "{took:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_reader_is_served() {
        let (written, took) = write_to(50).await;
        written.expect("the write completes");
        assert!(took > Duration::from_secs(15) && took < LIMIT, "{took:?}");
    }
}
