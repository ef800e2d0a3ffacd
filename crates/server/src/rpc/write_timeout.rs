//! Times out writes to a peer that has stopped reading.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::time::{Sleep, sleep, timeout};

/// A writer that times out when a write stays blocked. Otherwise a peer that stops reading would
/// hold its response's memory and open files forever.
#[derive(Debug)]
pub(super) struct WriteTimeout<W> {
    stream: W,
    /// How long a write may be blocked; `None` disables the timeout.
    max_idle: Option<Duration>,
    /// The timer for the currently blocked write; `None` if no write is blocked.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<W> WriteTimeout<W> {
    pub(super) fn new(stream: W, max_idle: Option<Duration>) -> Self {
        Self {
            stream,
            max_idle,
            deadline: None,
        }
    }

    pub(super) fn stream(&self) -> &W {
        &self.stream
    }

    /// Applies the timeout to a transfer that bypasses [`AsyncWrite`].
    pub(super) async fn with_timeout<T>(
        &self,
        transfer: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        match self.max_idle {
            Some(idle) => timeout(idle, transfer).await?,
            None => transfer.await,
        }
    }

    /// Returns `polled`, or an error if the write has been blocked for too long.
    fn check_timeout<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let (Poll::Pending, Some(idle)) = (&polled, self.max_idle) else {
            self.deadline = None;
            return polled;
        };
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(idle)));
        ready!(deadline.as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.check_timeout(context, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.check_timeout(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.check_timeout(context, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const IDLE: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn write_timeout_tolerates_a_slow_reader_but_not_a_stalled_one() {
        let (mut reader, writer) = duplex(100);
        let mut writer = WriteTimeout::new(writer, Some(IDLE));
        let reads = async {
            for _ in 0..20 {
                sleep(IDLE - Duration::from_secs(1)).await;
                reader.read_exact(&mut [0; 100]).await.unwrap();
            }
        };
        let bytes = [0; 2_100];
        let (written, ()) = tokio::join!(writer.write_all(&bytes), reads);
        written.unwrap();
        // The buffer is full and the reader has stopped.
        let refused = writer.write_all(&bytes).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::TimedOut);
    }
}
