//! Writes a response, sending records straight from their files where the transport allows it.

use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use klamm_net::write_segments;
use klamm_protocol::Segments;
use klamm_protocol::wire::Gapped;
use tokio::io::{AsyncWrite, AsyncWriteExt, Interest, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;

use super::write_timeout::WriteTimeout;
use crate::metrics::ErrorCounts;

/// The chunk size for copying file contents to a connection when `sendfile` cannot be used.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;

/// The result of [`FileRegion::read`].
pub(crate) type ChunkFuture = Pin<Box<dyn Future<Output = io::Result<Bytes>> + Send>>;

/// The writing half of a transport.
pub(super) trait ResponseSink: AsyncWrite + Unpin {
    /// The underlying TCP socket, if the transport writes bytes to it unchanged. Only then may
    /// `sendfile` bypass the transport.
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

impl<T: ResponseSink + ?Sized> ResponseSink for Box<T> {
    fn plain_socket(&self) -> Option<&TcpStream> {
        (**self).plain_socket()
    }
}

/// A range of a log file that is sent as part of a response, without being buffered first.
pub(crate) trait FileRegion: fmt::Debug + Send + Sync {
    fn len(&self) -> usize;

    /// Calls `sendfile`, starting `from` bytes into the region. Returns the number of bytes sent,
    /// which is 0 if the file was truncated. An error may come from the socket or the file.
    fn send(&self, _socket: BorrowedFd<'_>, _from: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Reads at most `max` bytes, starting `from` bytes into the region.
    fn read(&self, from: usize, max: usize) -> ChunkFuture;
}

/// An encoded response.
#[derive(Debug)]
pub(crate) struct Response {
    /// The response's encoded in-memory pieces, each with the file range that is sent after it.
    parts: Vec<(Segments, Box<dyn FileRegion>)>,
    last: Segments,
    /// How long the connection's next request is delayed after this response.
    pub(super) throttle: Option<Duration>,
    errors: ErrorCounts,
}

/// Why a response was not written in full.
#[derive(Debug)]
pub(super) enum WriteError {
    /// The connection broke.
    Disconnected,
    /// The write timed out because the peer stopped reading.
    Idle,
    /// A file region cannot be read.
    Unreadable(io::Error),
}

impl From<io::Error> for WriteError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::TimedOut => Self::Idle,
            _ => Self::Disconnected,
        }
    }
}

impl From<Segments> for Response {
    fn from(last: Segments) -> Self {
        Self {
            parts: Vec::new(),
            last,
            throttle: None,
            errors: ErrorCounts::new(),
        }
    }
}

impl Response {
    /// Builds a response whose records are sent directly from files. `gapped` is the encoded
    /// response without the record bytes. `regions` lists the file ranges that hold those bytes, in
    /// order.
    pub(crate) fn with_regions(gapped: Gapped, regions: Vec<Box<dyn FileRegion>>) -> Self {
        let Gapped { gaps, last } = gapped;
        let gap_lens = gaps.iter().map(|(_, len)| *len);
        assert!(
            gap_lens.eq(regions.iter().map(|region| region.len())),
            "each region must match the length of its gap"
        );
        let before = gaps.into_iter().map(|(before, _)| before);
        let parts = before.zip(regions).collect();
        Self {
            parts,
            last,
            throttle: None,
            errors: ErrorCounts::new(),
        }
    }

    /// Delays the connection's next request, in case the client ignores the response's
    /// `throttle_time_ms` (KIP-219). Has no effect on a response that goes into an Envelope.
    pub(crate) fn with_throttle(self, throttle_time_ms: i32) -> Self {
        let millis = u64::try_from(throttle_time_ms).ok().filter(|ms| *ms > 0);
        let throttle = millis.map(Duration::from_millis);
        Self { throttle, ..self }
    }

    pub(crate) fn with_errors(self, errors: ErrorCounts) -> Self {
        Self { errors, ..self }
    }

    /// The response's error codes, if its handler has counted them.
    pub(crate) fn errors(&self) -> &ErrorCounts {
        &self.errors
    }

    /// Returns the response's header and body, to embed in an Envelope response. The response must
    /// be entirely in memory.
    pub(crate) fn into_payload(self) -> Bytes {
        assert!(self.parts.is_empty(), "no forwardable API sends from files");
        self.last.into_bytes().slice(size_of::<i32>()..)
    }

    /// Copies the response's header and body into memory, including its file regions.
    pub(crate) async fn read_payload(&self) -> io::Result<Bytes> {
        let mut frame = Vec::new();
        for (before, region) in &self.parts {
            frame.extend_from_slice(&before.clone().into_bytes());
            let start = frame.len();
            while frame.len() - start < region.len() {
                let chunk = region.read(frame.len() - start, CHUNK_BYTES).await?;
                if chunk.is_empty() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                frame.extend_from_slice(&chunk);
            }
        }
        frame.extend_from_slice(&self.last.clone().into_bytes());
        Ok(Bytes::from(frame).slice(size_of::<i32>()..))
    }

    /// Writes the response. After an error the connection must be closed, because the frame is
    /// incomplete.
    ///
    /// Each region is dropped as soon as it is sent, because it keeps a file open.
    pub(super) async fn write(
        self,
        stream: &mut WriteTimeout<impl ResponseSink>,
    ) -> Result<(), WriteError> {
        if self.parts.is_empty() {
            return Ok(write_segments(stream, &self.last).await?);
        }
        set_cork(stream.stream(), true);
        for (before, region) in self.parts {
            write_segments(stream, &before).await?;
            send(stream, &*region).await?;
        }
        write_segments(stream, &self.last).await?;
        set_cork(stream.stream(), false);
        Ok(())
    }
}

/// Sets or clears `TCP_CORK`. Without corking, each small write between two `sendfile` calls would
/// become a separate packet and wake the peer.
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
async fn send(
    stream: &mut WriteTimeout<impl ResponseSink>,
    region: &dyn FileRegion,
) -> Result<(), WriteError> {
    let mut sent = 0;
    while sent < region.len() {
        let result = match stream.stream().plain_socket() {
            Some(socket) => {
                let attempt = || region.send(socket.as_fd(), sent);
                stream
                    .with_timeout(socket.async_io(Interest::WRITABLE, attempt))
                    .await
            }
            None => Err(io::ErrorKind::Unsupported.into()),
        };
        let count = match result {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error.into()),
            // Not every file system supports `sendfile`. Any other error recurs in the read or in
            // the write, which shows whether the file or the socket failed.
            Err(_) => {
                let bytes = region.read(sent, CHUNK_BYTES).await;
                let bytes = bytes.map_err(WriteError::Unreadable)?;
                stream.write_all(&bytes).await?;
                bytes.len()
            }
        };
        if count == 0 {
            return Err(WriteError::Unreadable(io::ErrorKind::UnexpectedEof.into()));
        }
        sent += count;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
