use std::os::fd::{AsFd, BorrowedFd};
use std::{fmt, io};

use bytes::Bytes;
use klamm_net::write_segments;
use klamm_protocol::Segments;
use klamm_protocol::wire::Gapped;
use tokio::io::{AsyncWrite, AsyncWriteExt, Interest, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

use super::write_timeout::Patient;

/// Bytes read at a time where the system does not send them from the file.
const READ_BYTES: usize = 256 * 1024;

/// The writing half of a transport.
pub(super) trait ResponseSink: AsyncWrite + Unpin {
    /// The socket, if bytes reach it unchanged. Only then may `sendfile` bypass the transport.
    fn plain_socket(&self) -> Option<&TcpStream> {
        None
    }
}

impl ResponseSink for OwnedWriteHalf {
    fn plain_socket(&self) -> Option<&TcpStream> {
        Some(self.as_ref())
    }
}

impl<T: AsyncWrite> ResponseSink for WriteHalf<T> {}

/// Bytes of an answer that are in a file still when it goes out.
pub(crate) trait Run: fmt::Debug + Send + Sync {
    /// How many there are.
    fn len(&self) -> usize;

    /// Has the system send bytes to the socket, from the one at `from` on: how many. None where the file
    /// was cut off meanwhile. An error may be the socket's or the file's.
    fn send(&self, socket: BorrowedFd<'_>, from: usize) -> io::Result<usize>;

    /// Reads at most `max` bytes, from the one at `from` on.
    fn read(&self, from: usize, max: usize) -> io::Result<Bytes>;
}

/// An answer as it goes out.
#[derive(Debug)]
pub(crate) struct Answer {
    /// What is in memory, each with the run that comes after it.
    parts: Vec<(Segments, Box<dyn Run>)>,
    last: Segments,
}

/// Why an answer did not go out, or not all of it.
#[derive(Debug)]
pub(super) enum Unwritten {
    /// The connection broke.
    Gone,
    /// Its reader took nothing for long.
    Idle,
    /// A run cannot be read.
    Unreadable(io::Error),
}

impl From<io::Error> for Unwritten {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::TimedOut => Self::Idle,
            _ => Self::Gone,
        }
    }
}

impl From<Segments> for Answer {
    fn from(last: Segments) -> Self {
        let parts = Vec::new();
        Self { parts, last }
    }
}

impl Answer {
    /// An answer whose gaps these runs fill, in their order.
    pub(crate) fn filled(gapped: Gapped, runs: Vec<Box<dyn Run>>) -> Self {
        let Gapped { gaps, last } = gapped;
        let gap_lens = gaps.iter().map(|(_, len)| *len);
        assert!(
            gap_lens.eq(runs.iter().map(|run| run.len())),
            "a gap is as long as what comes there"
        );
        let before = gaps.into_iter().map(|(before, _)| before);
        let parts = before.zip(runs).collect();
        Self { parts, last }
    }

    /// The header and body of a response that is entirely in memory, for an Envelope.
    pub(crate) fn into_payload(self) -> Bytes {
        assert!(self.parts.is_empty(), "no forwardable API sends from files");
        self.last.into_bytes().slice(size_of::<i32>()..)
    }

    /// Writes it. After an error nothing more can be: the other side waits for the rest of a frame.
    ///
    /// A run goes as soon as it is sent: it keeps a file open.
    pub(super) async fn write(
        self,
        stream: &mut Patient<impl ResponseSink>,
    ) -> Result<(), Unwritten> {
        if self.parts.is_empty() {
            return Ok(write_segments(stream, &self.last).await?);
        }
        set_cork(stream.stream(), true);
        for (before, run) in self.parts {
            write_segments(stream, &before).await?;
            send(stream, &*run).await?;
        }
        write_segments(stream, &self.last).await?;
        set_cork(stream.stream(), false);
        Ok(())
    }
}

/// Sets or clears TCP_CORK. The bytes between file regions are few, and as packets of their own they
/// would wake the reader each time.
#[cfg(target_os = "linux")]
fn set_cork(sink: &impl ResponseSink, cork: bool) {
    if let Some(socket) = sink.plain_socket()
        && let Err(error) = rustix::net::sockopt::set_tcp_cork(socket, cork)
    {
        tracing::debug!(%error, "failed to set TCP_CORK");
    }
}

#[cfg(not(target_os = "linux"))]
fn set_cork(_sink: &impl ResponseSink, _cork: bool) {}

/// Sends a file region with `sendfile` where possible, and through memory otherwise.
async fn send(stream: &mut Patient<impl ResponseSink>, run: &dyn Run) -> Result<(), Unwritten> {
    let mut sent = 0;
    while sent < run.len() {
        let result = match stream.stream().plain_socket() {
            Some(socket) => {
                let attempt = || run.send(socket.as_fd(), sent);
                stream
                    .moved(socket.async_io(Interest::WRITABLE, attempt))
                    .await
            }
            None => Err(io::ErrorKind::Unsupported.into()),
        };
        let count = match result {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error.into()),
            // Not every file system supports `sendfile`. Any other error recurs in the read or in the
            // write, which shows whether the file or the socket failed.
            Err(_) => {
                let bytes = run.read(sent, READ_BYTES).map_err(Unwritten::Unreadable)?;
                stream.write_all(&bytes).await?;
                bytes.len()
            }
        };
        if count == 0 {
            return Err(Unwritten::Unreadable(io::ErrorKind::UnexpectedEof.into()));
        }
        sent += count;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
