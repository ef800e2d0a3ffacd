use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::time::{Sleep, sleep, timeout};

/// The writing half of a connection, which gives up on a reader that takes nothing: what waits for it
/// holds memory and files.
#[derive(Debug)]
pub(super) struct Patient<W> {
    stream: W,
    /// How long a reader may take nothing; `None` is for ever.
    max_idle: Option<Duration>,
    /// When that is over, while a write waits.
    end: Option<Pin<Box<Sleep>>>,
}

impl<W> Patient<W> {
    pub(super) fn new(stream: W, max_idle: Option<Duration>) -> Self {
        Self {
            stream,
            max_idle,
            end: None,
        }
    }

    pub(super) fn stream(&self) -> &W {
        &self.stream
    }

    /// Waits for what moves bytes without being a write.
    pub(super) async fn moved<T>(
        &self,
        moving: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        match self.max_idle {
            Some(idle) => timeout(idle, moving).await?,
            None => moving.await,
        }
    }

    /// An error where nothing has moved for too long, or else what came of a poll.
    fn unless_idle<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let (Poll::Pending, Some(idle)) = (&polled, self.max_idle) else {
            self.end = None;
            return polled;
        };
        let end = self.end.get_or_insert_with(|| Box::pin(sleep(idle)));
        ready!(end.as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Patient<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.unless_idle(context, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.unless_idle(context, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.unless_idle(context, polled)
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
    async fn a_reader_may_be_slow_and_not_idle() {
        let (mut reader, writer) = duplex(100);
        let mut writer = Patient::new(writer, Some(IDLE));
        let reads = async {
            for _ in 0..20 {
                sleep(IDLE - Duration::from_secs(1)).await;
                reader.read_exact(&mut [0; 100]).await.unwrap();
            }
        };
        let bytes = [0; 2_100];
        let (written, ()) = tokio::join!(writer.write_all(&bytes), reads);
        written.unwrap();
        // The other side has a hundred bytes that it does not take.
        let refused = writer.write_all(&bytes).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::TimedOut);
    }
}
